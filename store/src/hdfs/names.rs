//! Escapes object paths for HDFS, which does not allow `:`. A `:` becomes `%3A`. A `%` is escaped only where it could
//! be mistaken for an escape, so ordinary names are unchanged.

/// Converts an object path to an HDFS file path.
pub(super) fn encoded(object: &str) -> String {
    let mut file = String::with_capacity(object.len());
    for (at, c) in object.char_indices() {
        match c {
            ':' => file.push_str("%3A"),
            '%' if looks_like_escape(&object[at + 1..]) => file.push_str("%25"),
            other => file.push(other),
        }
    }
    file
}

/// Converts an HDFS file path back to an object path.
pub(super) fn decoded(file: &str) -> String {
    let mut object = String::with_capacity(file.len());
    let mut rest = file;
    while let Some(c) = rest.chars().next() {
        let (decoded, length) = match rest.strip_prefix("%25") {
            _ if rest.starts_with("%3A") => (':', 3),
            Some(after) if looks_like_escape(after) => ('%', 3),
            _ => (c, c.len_utf8()),
        };
        object.push(decoded);
        rest = &rest[length..];
    }
    object
}

/// Whether a `%` followed by `after` would be decoded as an escape.
fn looks_like_escape(after: &str) -> bool {
    after.trim_start_matches("25").starts_with("3A")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_ordinary_names_are_unchanged() {
        for name in ["a", "a b/ü", "per%2Fcent", "100%", "%25", "%3a", "%252F"] {
            assert_eq!(encoded(name), name);
            assert_eq!(decoded(name), name);
        }
        let odd = [":", "a:b/c::", "%3A", "%253A", "%25253A", ":%3A:", "%:3A", "%%3A", "%2525", "%25:", "25:3A%253A"];
        for name in odd {
            let file = encoded(name);
            assert!(!file.contains(':'), "{file}");
            assert_eq!(decoded(&file), name, "{file}");
        }
        let files: std::collections::BTreeSet<String> = odd.iter().map(|name| encoded(name)).collect();
        assert_eq!(files.len(), odd.len());
    }
}
