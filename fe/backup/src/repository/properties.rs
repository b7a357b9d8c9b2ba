//! Repository and broker properties that Coffer interprets itself, and the Doris and StarRocks broker's aliases for
//! storage properties. No I/O.

use coffer_fe_meta::catalog::rate::{RateChange, RateLimits};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Properties;

/// Rate limit for both directions.
const BOTH: &str = "max_bytes_per_second";
/// Upload rate limit; overrides [`BOTH`].
pub(super) const UPLOAD: &str = "max_upload_bytes_per_second";
/// Download rate limit; overrides [`BOTH`].
pub(super) const DOWNLOAD: &str = "max_download_bytes_per_second";
/// The repository's name at its location, which another cluster may have chosen.
pub const REMOTE_NAME: &str = "remote_name";
/// Whether to delete an existing repository at the location before creating the new one.
pub(super) const DELETE_IF_EXISTS: &str = "delete_if_exists";
/// Pairs of (Doris and StarRocks broker name, Coffer name) for S3 and Baidu BOS properties.
const BROKER_PROPERTY_ALIASES: [(&str, &str); 9] = [
    ("fs.s3a.endpoint", "s3.endpoint"),
    ("fs.s3a.endpoint.region", "s3.region"),
    ("fs.s3a.access.key", "s3.access_key"),
    ("fs.s3a.secret.key", "s3.secret_key"),
    ("fs.s3a.session.token", "s3.session_token"),
    ("fs.s3a.path.style.access", "use_path_style"),
    ("fs.bos.endpoint", "bos_endpoint"),
    ("fs.bos.access.key", "bos_accesskey"),
    ("fs.bos.secret.access.key", "bos_secret_accesskey"),
];

/// Splits the rate limits from the remaining properties.
pub fn limits(mut properties: Properties) -> Result<(RateChange, Properties)> {
    let mut take = |key: &str| properties.remove(key).map(|text| bytes_per_second(key, &text)).transpose();
    let (both, upload, download) = (take(BOTH)?, take(UPLOAD)?, take(DOWNLOAD)?);
    Ok((RateChange { upload: upload.or(both), download: download.or(both) }, properties))
}

/// Replaces property aliases with the canonical names, which every Coffer version understands.
pub(super) fn translated(location: &str, properties: Properties) -> Result<Properties> {
    let scheme = location.split_once("://").map_or("", |(scheme, _)| scheme);
    if !coffer_store::s3::SCHEMES.contains(&scheme) {
        return Ok(properties);
    }
    let mut found = Properties::new();
    for (given, value) in properties {
        let mut names = BROKER_PROPERTY_ALIASES.into_iter();
        let ours = names.find(|(classic, _)| classic.eq_ignore_ascii_case(&given)).map(|(_, ours)| ours.to_owned());
        let name = ours.unwrap_or(given);
        if found.get(&name).is_some_and(|other| *other != value) {
            return Err(Error::invalid(format!("property {name} is given twice, with different values")));
        }
        found.insert(name, value);
    }
    Ok(found)
}

/// Parses a broker's properties, which may only be rate limits.
pub fn of_broker(properties: Properties) -> Result<RateChange> {
    let (limits, rest) = limits(properties)?;
    match rest.keys().next() {
        None => Ok(limits),
        Some(key) => Err(Error::invalid(format!(
            "property '{key}' of a broker is unknown; known are {BOTH}, {UPLOAD}, {DOWNLOAD}"
        ))),
    }
}

pub fn limit_properties(limits: Option<RateLimits>) -> Properties {
    let pairs = limits.map(|limits| [(UPLOAD, limits.upload), (DOWNLOAD, limits.download)]);
    pairs.into_iter().flatten().map(|(key, limit)| (key.to_owned(), limit.to_string())).collect()
}

/// Removes `delete_if_exists` from `properties` and returns its value.
pub(super) fn take_delete_if_exists(properties: &mut Properties) -> Result<bool> {
    match properties.remove(DELETE_IF_EXISTS) {
        None => Ok(false),
        Some(value) if value.trim().eq_ignore_ascii_case("false") => Ok(false),
        Some(value) if value.trim().eq_ignore_ascii_case("true") => Ok(true),
        Some(value) => Err(Error::invalid(format!("Invalid {DELETE_IF_EXISTS}: '{value}' is not true or false"))),
    }
}

/// Parses a rate such as `1048576`, `512K`, `100M` or `2G` (powers of 1024). 0 means unlimited.
fn bytes_per_second(key: &str, text: &str) -> Result<u64> {
    let text = text.trim();
    // An empty value removes the limit, as it does for any other property.
    if text.is_empty() {
        return Ok(0);
    }
    bytes(text).ok_or_else(|| {
        Error::invalid(format!(
            "Invalid {key}: '{text}'; write bytes per second as a whole number, optionally with K, M or G; 0 means \
             unlimited"
        ))
    })
}

/// A whole number, optionally with K, M, G or T.
fn bytes(text: &str) -> Option<u64> {
    let unit = text.chars().next_back().and_then(|last| "KMGT".find(last.to_ascii_uppercase()));
    let (digits, shift) = unit.map_or((text, 0), |unit| (&text[..text.len() - 1], 10 * (unit + 1)));
    digits.trim().parse::<u64>().ok()?.checked_mul(1 << shift)
}

/// The disk space that a restore drill may use.
pub(crate) fn space_limit(text: &str) -> Result<u64> {
    let limit = bytes(text.trim()).filter(|limit| *limit > 0);
    limit.ok_or_else(|| Error::invalid("use a positive number of bytes, optionally with K, M, G or T"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::secret::is_secret_key;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn limits_are_extracted_and_a_directional_limit_wins() {
        let (change, rest) = limits(properties(&[("max_bytes_per_second", "2K"), ("s3.region", "x")])).unwrap();
        assert_eq!(change, RateChange { upload: Some(2_048), download: Some(2_048) });
        assert_eq!(rest, properties(&[("s3.region", "x")]));
        let pairs = [("max_bytes_per_second", "1m"), ("max_upload_bytes_per_second", "0")];
        assert_eq!(limits(properties(&pairs)).unwrap().0, RateChange { upload: Some(0), download: Some(1 << 20) });
        assert!(limits(properties(&[])).unwrap().0.is_empty());
        assert_eq!(limits(properties(&[(DOWNLOAD, "")])).unwrap().0.download, Some(0));
        for wrong in ["x", "-1", "1P", "1.5M", "18446744073709551615K", "K", "é"] {
            let error = limits(properties(&[(DOWNLOAD, wrong)])).unwrap_err();
            assert!(error.message().starts_with("Invalid max_download_bytes_per_second"), "{error}");
        }
    }

    #[test]
    fn broker_aliases_are_translated_for_s3_locations_only() {
        let given =
            [("fs.s3a.endpoint", "h"), ("FS.S3A.ACCESS.KEY", "a"), ("fs.s3a.secret.key", "s"), ("provider", "x")];
        let ours = [("s3.endpoint", "h"), ("s3.access_key", "a"), ("s3.secret_key", "s"), ("provider", "x")];
        assert_eq!(translated("s3a://b/p", properties(&given)), Ok(properties(&ours)));
        assert_eq!(translated("hdfs://n/p", properties(&given)), Ok(properties(&given)));
        let given = [("fs.bos.endpoint", "h"), ("fs.bos.access.key", "a"), ("fs.bos.secret.access.key", "s")];
        let ours = [("bos_endpoint", "h"), ("bos_accesskey", "a"), ("bos_secret_accesskey", "s")];
        assert_eq!(translated("bos://b/p", properties(&given)), Ok(properties(&ours)));
        let twice = [("fs.s3a.secret.key", "hunter2"), ("s3.secret_key", "hunter3")];
        let error = translated("s3://b", properties(&twice)).unwrap_err();
        assert!(
            error.message().contains("s3.secret_key is given twice") && !error.message().contains("hunter"),
            "{error}"
        );
        // An alias of a secret property must be masked too.
        for (classic, ours) in BROKER_PROPERTY_ALIASES {
            assert_eq!(is_secret_key(classic), is_secret_key(ours), "{classic}");
        }
    }

    #[test]
    fn a_broker_has_limits_only() {
        assert!(of_broker(properties(&[(UPLOAD, "1G")])).is_ok());
        assert!(of_broker(properties(&[("speed", "1")])).unwrap_err().message().contains("'speed'"));
    }

    #[test]
    fn limits_round_trip() {
        let limits_now = RateLimits { upload: 5, download: 0 };
        let change = limits(limit_properties(Some(limits_now))).unwrap().0;
        assert_eq!(change.applied_to(RateLimits { upload: 1, download: 1 }), limits_now);
        assert!(limit_properties(None).is_empty());
    }

    #[test]
    fn delete_if_exists_accepts_only_true_or_false() {
        let read = |value: &str| take_delete_if_exists(&mut properties(&[("delete_if_exists", value)]));
        assert_eq!(
            (read("false"), read("FALSE"), read("true"), read("True")),
            (Ok(false), Ok(false), Ok(true), Ok(true))
        );
        assert_eq!(take_delete_if_exists(&mut properties(&[])), Ok(false));
        assert!(read("yes").unwrap_err().message().contains("delete_if_exists: 'yes'"));
    }
}
