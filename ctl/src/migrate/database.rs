//! Parses and formats database properties, and decides which of them a migration copies. No I/O.

use coffer_ddl::properties::{REPLICATION_ALLOCATION, REPLICATION_NUM, allocated_replicas, quoted};
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;

pub(super) type Properties = BTreeMap<String, String>;

// These keys must match `fe/meta/src/catalog/database.rs`.
pub(super) const READ_ONLY: &str = "read_only";
pub(super) const STANDBY: &str = "standby";
pub(super) const STANDBY_OWNER: &str = "standby_owner";
pub(super) const STANDBY_SNAPSHOT: &str = "standby_snapshot";
pub(super) const STANDBY_TIMESTAMP: &str = "standby_timestamp";
const MIGRATION_PREFIX: &str = "cofferctl.";

/// Whether a property is copied to the target. Read-only, standby and migration state is specific to one cluster.
pub(super) fn is_portable(key: &str) -> bool {
    let roles = [READ_ONLY, STANDBY, STANDBY_OWNER, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP];
    !roles.iter().any(|role| role.eq_ignore_ascii_case(key)) && !key.starts_with(MIGRATION_PREFIX)
}

/// The value of a property; empty if it is not set.
pub(super) fn get<'a>(properties: &'a Properties, key: &str) -> &'a str {
    properties.get(key).map_or("", String::as_str)
}

pub(super) fn is_on(properties: &Properties, key: &str) -> bool {
    get(properties, key).eq_ignore_ascii_case("true")
}

/// The property that sets the replicas of new tables, and their number.
pub(super) fn default_replicas(properties: &Properties) -> Option<(&'static str, u64)> {
    let number = get(properties, REPLICATION_NUM).trim().parse().ok().map(|count| (REPLICATION_NUM, count));
    number
        .or_else(|| Some((REPLICATION_ALLOCATION, allocated_replicas(get(properties, REPLICATION_ALLOCATION))?.into())))
}

pub(super) fn of(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// The properties to set on the target so that its [`is_portable`] ones equal the source's. An empty value removes one.
pub(super) fn changes(source: &Properties, target: &Properties) -> Properties {
    let keys =
        source.keys().chain(target.keys()).filter(|key| is_portable(key) && source.get(*key) != target.get(*key));
    keys.map(|key| (key.clone(), get(source, key).to_owned())).collect()
}

/// A PROPERTIES clause with a leading space. An empty list is written too, because `SET ... IF ...` needs both clauses.
pub(super) fn clause(properties: &Properties) -> String {
    let pairs: Vec<String> =
        properties.iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value))).collect();
    format!(" PROPERTIES ({})", pairs.join(", "))
}

/// Reads the output of SHOW CREATE DATABASE, in which only keys and values are in double quotes.
pub(super) fn parse(statement: &str) -> Result<Properties> {
    let malformed =
        || Error::not_supported("cannot read SHOW CREATE DATABASE; use the same release for cofferctl and the cluster");
    let (mut chars, mut properties) = (statement.chars(), Properties::new());
    while chars.any(|next| next == '"') {
        let key = rest_of_string(&mut chars).ok_or_else(malformed)?;
        let value = chars.find(|next| *next == '"').and_then(|_| rest_of_string(&mut chars));
        properties.insert(key, value.ok_or_else(malformed)?);
    }
    Ok(properties)
}

fn rest_of_string(chars: &mut std::str::Chars<'_>) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match chars.next()? {
            '"' => return Some(text),
            '\\' => chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?,
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_property_text_round_trips() {
        let properties = of(&[("a\"b", "two\nlines, \\n = \"x\\"), ("键", ")")]);
        assert_eq!(parse(&format!("CREATE DATABASE `d`{}", clause(&properties))).unwrap(), properties);
        assert!(parse("CREATE DATABASE `d`").unwrap().is_empty());
        assert!(parse("PROPERTIES (\"key\" = \"cut").is_err());
    }

    #[test]
    fn role_properties_are_not_copied() {
        let source = of(&[("same", "1"), ("changed", "2"), (READ_ONLY, "true"), ("cofferctl.cutover", "x")]);
        let target = of(&[("same", "1"), ("changed", "1"), ("removed", "1"), (STANDBY, "true")]);
        assert_eq!(changes(&source, &target), of(&[("changed", "2"), ("removed", "")]));
    }
}
