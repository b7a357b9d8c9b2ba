//! Encodes rows as lossless CSV for a stream load. No I/O.

/// The load headers that describe the body. `strict_mode` keeps an empty value from becoming NULL.
pub(super) const HEADERS: [(&str, &str); 4] =
    [("format", "csv"), ("column_separator", ","), ("enclose", "\""), ("strict_mode", "true")];

/// 4 KiB of blank lines to start a body with. The backend skips them. Without them, binary values could make the first
/// 4 KiB look like UTF-16 or an archive, which the backend rejects.
pub(super) fn preamble() -> Vec<u8> {
    vec![b'\n'; 4 << 10]
}

/// Append a row. Every value is quoted, so only NULL is a bare `\N`.
pub(super) fn write_row<'a>(out: &mut Vec<u8>, values: impl Iterator<Item = Option<&'a [u8]>>) {
    for (at, value) in values.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        let Some(value) = value else {
            out.extend_from_slice(b"\\N");
            continue;
        };
        out.push(b'"');
        if value.contains(&b'"') {
            for part in value.split_inclusive(|byte| *byte == b'"') {
                out.extend_from_slice(part);
                out.extend(part.last().filter(|last| **last == b'"'));
            }
        } else {
            out.extend_from_slice(value);
        }
        out.push(b'"');
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_is_the_only_unquoted_value() {
        let mut out = Vec::new();
        let values: [Option<&[u8]>; 5] = [None, Some(b"\\N"), Some(b""), Some(b"\"a\",\"\"\r\n"), Some(b"\xff\\")];
        write_row(&mut out, values.into_iter());
        assert_eq!(out, b"\\N,\"\\N\",\"\",\"\"\"a\"\",\"\"\"\"\r\n\",\"\xff\\\"\n");
    }
}
