//! Object path rules: relative, `/`-separated, with no empty, `.` or `..` segment, so that no path escapes its
//! location. Names may contain spaces, `%2F` and leading dots.

use coffer_stdx::{Error, Result};

/// The prefix of temporary file names. No segment of an object path may start with it.
pub const TEMPORARY: &str = ".coffer-tmp-";

/// Maximum path length in bytes. S3 allows 1024 for location and path together.
pub const MAX_PATH_BYTES: usize = 900;
/// Maximum segment length in bytes, safely below Linux's file name limit of 255.
pub const MAX_SEGMENT_BYTES: usize = 200;

/// Validates an object path.
pub fn check(path: &str) -> Result<()> {
    fault(path).map_or(Ok(()), |fault| Err(Error::invalid(format!("object path '{}' {fault}", path.escape_debug()))))
}

/// The reason why `path` is not a valid object path, or `None` if it is valid.
pub(crate) fn fault(path: &str) -> Option<&'static str> {
    if path.is_empty() {
        Some("is empty")
    } else if path.len() > MAX_PATH_BYTES {
        Some("is longer than 900 bytes")
    } else if path.chars().any(char::is_control) {
        Some("has a control character")
    } else {
        path.split('/').find_map(segment_fault)
    }
}

/// Validates a folder path: a valid object path, or `""` for the location itself.
pub fn check_prefix(prefix: &str) -> Result<()> {
    if prefix.is_empty() { Ok(()) } else { check(prefix) }
}

/// Returns `prefix/name`, or just `name` if `prefix` is empty.
pub fn join(prefix: &str, name: &str) -> String {
    if prefix.is_empty() { name.to_owned() } else { format!("{prefix}/{name}") }
}

fn segment_fault(segment: &str) -> Option<&'static str> {
    match segment {
        "" => Some("has an empty segment"),
        "." | ".." => Some("has a '.' or '..' segment"),
        temporary if temporary.starts_with(TEMPORARY) => Some("has a segment that is reserved for temporary files"),
        long if long.len() > MAX_SEGMENT_BYTES => Some("has a segment longer than 200 bytes"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_names_are_fine() {
        for path in ["a", "a/b", "a b/ü/%2F", ".hidden/..x", "a\\b", "C:", &"x".repeat(200)] {
            check(path).unwrap();
        }
        check_prefix("").unwrap();
    }

    #[test]
    fn paths_that_could_leave_the_location_are_refused() {
        let long = vec!["x".repeat(100); 10].join("/");
        for path in [
            "",
            "/",
            "/a",
            "a/",
            "a//b",
            ".",
            "..",
            "a/../b",
            "a/./b",
            "a\0",
            "a\nb",
            "a/.coffer-tmp-1",
            &"x".repeat(201),
            &long,
        ] {
            assert!(check(path).is_err(), "{path}");
        }
    }

    #[test]
    fn joining_to_an_empty_prefix_adds_no_slash() {
        assert_eq!(join("", "a"), "a");
        assert_eq!(join("a", "b/c"), "a/b/c");
    }
}
