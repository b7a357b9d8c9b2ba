//! Parses and validates the PROPERTIES of BACKUP and RESTORE. Pure.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Properties;

pub(crate) const MIN_TIMEOUT_S: u64 = 600;

/// Parses a `timeout` property, in seconds.
pub fn timeout(value: Option<String>, default: u64) -> Result<u64> {
    let Some(value) = value else { return Ok(default) };
    let seconds: u64 = value.trim().parse().map_err(|_| Error::invalid(format!("Invalid timeout format: {value}")))?;
    if seconds < MIN_TIMEOUT_S {
        return Err(Error::invalid("timeout must be at least 10 min"));
    }
    Ok(seconds)
}

/// Lower-cases the keys, which are case-insensitive.
pub fn lower_keys(properties: &Properties) -> Properties {
    properties.iter().map(|(key, value)| (key.to_ascii_lowercase(), value.clone())).collect()
}

/// Fails if any properties remain, reporting them as unknown.
pub fn none_left(kind: &str, properties: &Properties) -> Result<()> {
    if properties.is_empty() {
        return Ok(());
    }
    let keys: Vec<&str> = properties.keys().map(String::as_str).collect();
    Err(Error::invalid(format!("Unknown {kind} job properties: [{}]", keys.join(", "))))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupOptions {
    pub timeout_s: u64,
    /// Back up table definitions without their rows.
    pub metadata_only: bool,
    /// Reuse data that is already in the repository.
    pub incremental: bool,
}

/// Removes the property `purpose`, and returns whether the backup is a migration's.
pub(crate) fn take_purpose(properties: &mut Properties) -> Result<bool> {
    match properties.extract_if(.., |key, _| key.eq_ignore_ascii_case("purpose")).last() {
        Some((_, value)) if !value.eq_ignore_ascii_case("migration") => {
            Err(Error::invalid(format!("Invalid purpose '{value}'; use migration, or leave the property out")))
        }
        given => Ok(given.is_some()),
    }
}

pub fn for_backup(properties: &Properties, default_timeout_s: u64) -> Result<BackupOptions> {
    let mut left = lower_keys(properties);
    let incremental = match left.remove("type").map(|value| (value.to_ascii_lowercase(), value)) {
        None => false,
        Some((kind, _)) if kind == "full" => false,
        Some((kind, _)) if kind == "incremental" => true,
        Some((_, value)) => return Err(Error::invalid(format!("Invalid backup job type: {value}"))),
    };
    let timeout_s = timeout(left.remove("timeout"), default_timeout_s)?;
    let metadata_only = match left.remove("content").map(|value| (value.to_ascii_lowercase(), value)) {
        None => false,
        Some((content, _)) if content == "all" => false,
        Some((content, _)) if content == "metadata_only" => true,
        Some((_, value)) => return Err(Error::invalid(format!("Invalid backup job content:{value}"))),
    };
    none_left("backup", &left)?;
    Ok(BackupOptions { timeout_s, metadata_only, incremental })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<BackupOptions, String> {
        let properties = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        for_backup(&properties, 86_400).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn known_properties_are_case_insensitive() {
        let options = |timeout_s, metadata_only| Ok(BackupOptions { timeout_s, metadata_only, incremental: false });
        assert_eq!(read(&[]), options(86_400, false));
        assert_eq!(read(&[("TYPE", "FULL"), ("Timeout", "600"), ("content", "All")]), options(600, false));
        assert_eq!(read(&[("content", "METADATA_ONLY")]), options(86_400, true));
        assert!(read(&[("type", "Incremental")]).unwrap().incremental);
    }

    #[test]
    fn invalid_properties_are_rejected_with_the_expected_messages() {
        for (key, value, text) in [
            ("type", "x", "Invalid backup job type: x"),
            ("timeout", "599", "timeout must be at least 10 min"),
            ("timeout", "1h", "Invalid timeout format: 1h"),
            ("content", "some", "Invalid backup job content:some"),
            ("colour", "blue", "Unknown backup job properties: [colour]"),
        ] {
            assert_eq!(read(&[(key, value)]), Err(text.to_owned()));
        }
    }
}
