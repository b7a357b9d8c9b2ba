//! Collects properties from files, the environment and arguments. Errors never contain a value.

use super::pasted;
use crate::cli::LocationArgs;
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// `--property` overrides `--property-env`, which overrides `--property-file`.
pub(super) fn collect(args: &LocationArgs) -> Result<BTreeMap<String, String>> {
    let mut properties = BTreeMap::new();
    for path in &args.property_files {
        properties.extend(parse_file(&read(path)?, path)?);
    }
    for text in &args.property_variables {
        let (key, variable) = pair(text).ok_or_else(|| Error::invalid("write --property-env as KEY=VARIABLE"))?;
        let unset = |_| Error::invalid(format!("--property-env {key}: the variable is not set, or is not UTF-8"));
        let value = std::env::var(variable).map_err(unset)?;
        properties.insert(key, value);
    }
    for text in &args.properties {
        let (key, value) = pair(text).ok_or_else(|| Error::invalid("write --property as KEY=VALUE"))?;
        properties.insert(key, value);
    }
    // A statement of Doris may have this property, which concerns only its own CREATE REPOSITORY.
    properties.remove("delete_if_exists");
    Ok(properties)
}

fn read(path: &Path) -> Result<String> {
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text));
    let bytes = read.map_err(|error| Error::invalid(format!("read --property-file {}: {error}", path.display())))?;
    if bytes as u64 > MAX_FILE_BYTES {
        let path = path.display();
        return Err(Error::invalid(format!("--property-file {path} has more than {MAX_FILE_BYTES} bytes")));
    }
    Ok(text)
}

/// A file may have both KEY=VALUE lines and text from CREATE REPOSITORY. The former win.
fn parse_file(text: &str, path: &Path) -> Result<Vec<(String, String)>> {
    let (mut plain, mut sql) = (Vec::new(), String::new());
    let is_bare = |key: &str| !key.starts_with(['#', '-']) && !key.contains(['"', '\'', '(', ' ']);
    for line in text.trim_start_matches('\u{feff}').lines().flat_map(|line| line.split('\r')) {
        match pair(line).filter(|(key, _)| is_bare(key)) {
            Some(property) => plain.push(property),
            None => sql.push_str(line),
        }
        sql.push('\n');
    }
    let malformed = |number| {
        Error::invalid(format!("{}, line {number}: write it as KEY=VALUE, or as \"key\" = \"value\"", path.display()))
    };
    Ok([pasted::parse(&sql).map_err(malformed)?, plain].concat())
}

/// Parses `KEY=VALUE`. The value is not trimmed, because a passphrase may begin or end with a space.
fn pair(text: &str) -> Option<(String, String)> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
    Some((key.trim().to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_comments_and_verbatim_values() {
        let found = parse_file("\u{feff}# S3\n\na=1\r\nb = x=y #z \n", Path::new("f")).unwrap();
        assert_eq!(found, [("a".to_owned(), "1".to_owned()), ("b".to_owned(), " x=y #z ".to_owned())]);
    }

    #[test]
    fn a_malformed_line_is_named_by_its_number_only() {
        let error = parse_file("a=1\nhunter2\n", Path::new("f")).unwrap_err();
        assert_eq!(error.message(), r#"f, line 2: write it as KEY=VALUE, or as "key" = "value""#);
    }

    #[test]
    fn an_oversized_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(MAX_FILE_BYTES + 1).unwrap();
        assert!(read(file.path()).unwrap_err().message().contains("more than"));
    }
}
