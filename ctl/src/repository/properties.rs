//! Collects properties from files, the environment and arguments. Errors never contain a value.

use super::pasted::{self, pair};
use crate::cli::LocationArgs;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// The properties of CREATE REPOSITORY that concern only that statement or its cluster.
const OF_THE_CLUSTER: [&str; 5] = [
    "delete_if_exists",
    "encryption.in_global_snapshots",
    "max_bytes_per_second",
    "max_upload_bytes_per_second",
    "max_download_bytes_per_second",
];

#[derive(Default)]
pub(super) struct Given {
    pub(super) properties: BTreeMap<String, String>,
    /// By key; see [`pasted::Property::former_value`].
    pub(super) former_values: BTreeMap<String, String>,
    /// The file and line of each key that comes from a file.
    places: BTreeMap<String, String>,
}

impl Given {
    fn set(&mut self, key: String, value: String) {
        self.former_values.remove(&key);
        self.places.remove(&key);
        self.properties.insert(key, value);
    }

    /// Replaces an unknown key of a file by its line. A secret that ends in `=` looks like a key.
    pub(super) fn without_unknown_key(&self, error: Error) -> Error {
        if error.reason() != Some(Reason::UnknownProperty) {
            return error;
        }
        let hide = |text: String, (key, place): (&String, &String)| {
            text.replace(&format!("property '{key}'"), &format!("the property in {place}"))
        };
        Error::new(error.kind(), self.places.iter().fold(error.message().to_owned(), hide))
    }
}

/// `--property` overrides `--property-env`, which overrides `--property-file`.
pub(super) fn collect(args: &LocationArgs) -> Result<Given> {
    let mut given = Given::default();
    for path in &args.property_files {
        for pasted::Property { key, value, former_value, line } in parse_file(&read(path)?, path)? {
            given.set(key.clone(), value);
            given.former_values.extend(former_value.map(|value| (key.clone(), value)));
            given.places.insert(key, format!("{}, line {line},", path.display()));
        }
    }
    for text in &args.property_variables {
        let (key, variable) = pair(text).ok_or_else(|| Error::invalid("write --property-env as KEY=VARIABLE"))?;
        let unset = |_| Error::invalid(format!("--property-env {key}: the variable is not set, or is not UTF-8"));
        let value = std::env::var(variable).map_err(unset)?;
        given.set(key, value);
    }
    for text in &args.properties {
        let (key, value) = pair(text).ok_or_else(|| Error::invalid("write --property as KEY=VALUE"))?;
        given.set(key, value);
    }
    given.properties.retain(|key, _| !OF_THE_CLUSTER.contains(&key.as_str()));
    Ok(given)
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

fn parse_file(text: &str, path: &Path) -> Result<Vec<pasted::Property>> {
    pasted::parse(text).map_err(|number| {
        Error::invalid(format!("{}, line {number}: write it as KEY=VALUE, or as \"key\" = \"value\"", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_line_is_named_by_its_number_only() {
        let error = parse_file("a=1\nhunter2\n", Path::new("f")).unwrap_err();
        assert_eq!(error.message(), r#"f, line 2: write it as KEY=VALUE, or as "key" = "value""#);
    }

    #[test]
    fn an_unknown_key_is_named_by_its_line_only() {
        let mut given = Given::default();
        given.places.insert("c2VjcmV0".to_owned(), "f, line 3,".to_owned());
        let unknown = Error::invalid("property 'c2VjcmV0' is unknown").with_reason(Reason::UnknownProperty);
        assert_eq!(given.without_unknown_key(unknown).message(), "the property in f, line 3, is unknown");
    }

    #[test]
    fn an_oversized_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(MAX_FILE_BYTES + 1).unwrap();
        assert!(read(file.path()).unwrap_err().message().contains("more than"));
    }
}
