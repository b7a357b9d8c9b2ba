//! Encodes rows as JSON lines for a stream load into Doris or StarRocks, whose CSV quoting rules differ. No I/O.

use super::canonical::Kind;
use super::table::{Column, Product};
use coffer_stdx::{Error, Result};

/// The load headers that describe the body. `ignore_json_size` lifts StarRocks' limit on the size of a JSON body.
pub(super) const HEADERS: [(&str, &str); 4] =
    [("format", "json"), ("read_json_by_line", "true"), ("ignore_json_size", "true"), ("strict_mode", "true")];

/// Appends a row. Nested values must be JSON already. All others become strings, so that no parser rounds a number,
/// except for JSON documents, which StarRocks would store as JSON strings.
pub(super) fn write_row<'a>(
    out: &mut Vec<u8>,
    columns: &[Column],
    target: Product,
    values: impl Iterator<Item = Option<&'a [u8]>>,
) -> Result<()> {
    for (at, (column, value)) in columns.iter().zip(values).enumerate() {
        out.push(if at == 0 { b'{' } else { b',' });
        write_string(out, &column.name)?;
        out.push(b':');
        let not_text = |_| Error::not_supported(format!("column {} has a value that is not UTF-8", column.name));
        match value {
            None => out.extend_from_slice(b"null"),
            Some(json) if column.kind == Kind::Nested || column.kind == Kind::Json && target == Product::StarRocks => {
                out.extend_from_slice(json)
            }
            Some(text) => write_string(out, std::str::from_utf8(text).map_err(not_text)?)?,
        }
    }
    out.extend_from_slice(b"}\n");
    Ok(())
}

fn write_string(out: &mut Vec<u8>, text: &str) -> Result<()> {
    serde_json::to_writer(out, text).map_err(|error| Error::bug(format!("encode a string as JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starrocks_gets_documents_unquoted_and_doris_as_text() {
        let columns = [Column { name: "j".to_owned(), kind: Kind::Json, select: String::new(), shape: None }];
        for (target, wanted) in [(Product::StarRocks, r#"{"j":{"a":1}}"#), (Product::Doris, r#"{"j":"{\"a\":1}"}"#)] {
            let mut out = Vec::new();
            write_row(&mut out, &columns, target, [Some(&br#"{"a":1}"#[..])].into_iter()).unwrap();
            assert_eq!(String::from_utf8(out).unwrap().trim_end(), wanted);
        }
    }
}
