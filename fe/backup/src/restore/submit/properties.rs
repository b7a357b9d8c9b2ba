//! Parses and validates the PROPERTIES of RESTORE. Pure.

use crate::backup::submit::properties::{lower_keys, none_left, timeout};
use coffer_fe_meta::catalog::database::STANDBY_OWNER;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_REPLICAS;
use coffer_fe_sql::ast::Properties;

const DEFAULT_TAG: &str = "tag.location.default";
/// Doris's flag for cross-cluster replication. Only `false` is accepted.
const IS_BEING_SYNCED: &str = "is_being_synced";
/// Storage medium properties and their valid values. They have no effect, since Coffer treats all disks alike.
const MEDIA: [(&str, &[&str]); 2] =
    [("medium_allocation_mode", &["strict", "adaptive"]), ("storage_medium", &["hdd", "ssd", "same_with_upstream"])];
/// A recognized property that is rejected as unsupported.
const STORAGE_VAULT_NAME: &str = "storage_vault_name";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replicas {
    /// The backup's count, capped at the number of backends.
    AsBackedUp,
    /// Exactly the backup's count, or the restore fails (`reserve_replica`).
    Reserved,
    /// An explicit count (`replication_num`, `replication_allocation`).
    Number(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overwrite {
    /// The table receives the restored partitions and keeps its others.
    Partitions,
    /// The table is replaced if its columns and partitions match (`atomic_restore`).
    Table,
    /// The table is replaced even if it differs (`atomic_restore` with `force_replace`).
    Anything,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Selects one backup of the label; empty if `backup_timestamp` was not given.
    pub timestamp: String,
    pub replicas: Replicas,
    /// Keep `dynamic_partition.enable` as it was.
    pub reserve_dynamic: bool,
    /// Keep `colocate_with` of new tables.
    pub reserve_colocate: bool,
    /// Allow loads into overwritten tables until COMMIT.
    pub allow_load: bool,
    /// Drop the tables of the database that are not restored.
    pub clean_tables: bool,
    /// Drop the partitions of restored tables that are not restored.
    pub clean_partitions: bool,
    pub overwrite: Overwrite,
    /// Make the database contain exactly the restored objects.
    pub mirror: bool,
    /// Erase replaced and dropped objects instead of moving them to the recycle bin.
    pub purge_replaced: bool,
    /// Reuse no local files.
    pub force_download: bool,
    pub timeout_s: u64,
    pub without_effect: Vec<&'static str>,
}

pub fn read(properties: &Properties, default_timeout_s: u64) -> Result<Options> {
    let mut left = lower_keys(properties);
    let timestamp = left.remove("backup_timestamp");
    // An empty value often comes from an unset script variable, and must not select a snapshot.
    if timestamp.as_deref() == Some("") {
        return Err(Error::invalid("backup_timestamp is empty: take it from SHOW SNAPSHOT, or omit the property"));
    }
    let number = left.remove("replication_num").map(|value| replicas("replication_num", &value)).transpose()?;
    let allocation = left.remove("replication_allocation").map(|value| allocation(&value)).transpose()?;
    if number.is_some() && allocation.is_some() {
        return Err(Error::invalid("only one of replication_num and replication_allocation may be given"));
    }
    let reserve_replica = parse_bool("reserve_replica", left.remove("reserve_replica"))?;
    let reserve_dynamic =
        parse_bool("reserve_dynamic_partition_enable", left.remove("reserve_dynamic_partition_enable"))?;
    let timeout_s = timeout(left.remove("timeout"), default_timeout_s)?;
    if let Some(value) = left.remove("meta_version")
        && value.parse::<i64>().is_err()
    {
        return Err(Error::invalid(format!("Invalid meta version format: {value}")));
    }
    // Accept this key without parsing it: the state machine reads and validates it from the job's properties.
    left.remove(STANDBY_OWNER);
    let mut flag = |key: &str| parse_bool(key, left.remove(key));
    let (allow_load, reserve_colocate) = (flag("allow_load")?, flag("reserve_colocate")?);
    let (clean_tables, clean_partitions) = (flag("clean_tables")?, flag("clean_partitions")?);
    let (mirror, purge_replaced, force_download) = (flag("mirror")?, flag("purge_replaced")?, flag("force_download")?);
    let overwrite = match (flag("atomic_restore")? || mirror, flag("force_replace")? || mirror) {
        (false, false) => Overwrite::Partitions,
        (true, false) => Overwrite::Table,
        (true, true) => Overwrite::Anything,
        (false, true) => {
            return Err(Error::invalid(
                "force_replace can only be used with atomic_restore, which replaces the whole table and drops \
                 the partitions that are not restored",
            ));
        }
    };
    if flag(IS_BEING_SYNCED)? {
        return Err(Error::not_supported(format!("restore property {IS_BEING_SYNCED} is not supported")));
    }
    if left.contains_key(STORAGE_VAULT_NAME) {
        return Err(Error::not_supported(format!("restore property {STORAGE_VAULT_NAME} is not supported")));
    }
    let mut without_effect = Vec::new();
    for (key, values) in MEDIA {
        let Some(value) = left.remove(key) else { continue };
        if !values.iter().any(|known| known.eq_ignore_ascii_case(value.trim())) {
            return Err(Error::invalid(format!("Invalid {key} value: {value}; use {}", values.join(", "))));
        }
        without_effect.push(key);
    }
    if reserve_replica {
        without_effect.extend(number.map(|_| "replication_num").or(allocation.map(|_| "replication_allocation")));
    }
    none_left("restore", &left)?;
    let replicas = match number.or(allocation) {
        _ if reserve_replica => Replicas::Reserved,
        Some(number) => Replicas::Number(number),
        None => Replicas::AsBackedUp,
    };
    Ok(Options {
        timestamp: timestamp.unwrap_or_default(),
        replicas,
        reserve_dynamic: reserve_dynamic || mirror,
        reserve_colocate: reserve_colocate || mirror,
        allow_load,
        clean_tables: clean_tables || mirror,
        clean_partitions,
        overwrite,
        mirror,
        purge_replaced,
        force_download,
        timeout_s,
        without_effect,
    })
}

pub(crate) fn parse_bool(key: &str, value: Option<String>) -> Result<bool> {
    match value {
        None => Ok(false),
        Some(value) if value.eq_ignore_ascii_case("true") => Ok(true),
        Some(value) if value.eq_ignore_ascii_case("false") => Ok(false),
        Some(value) => Err(Error::invalid(format!("Invalid boolean property {key} value: {value}"))),
    }
}

fn replicas(key: &str, value: &str) -> Result<u32> {
    let number = value.trim().parse().ok().filter(|number| (1..=MAX_REPLICAS).contains(number));
    number.ok_or_else(|| Error::invalid(format!("Invalid {key} value: {value}; use a number from 1 to {MAX_REPLICAS}")))
}

fn allocation(value: &str) -> Result<u32> {
    match value.split_once(':') {
        Some((tag, number)) if tag.trim() == DEFAULT_TAG => replicas("replication_allocation", number),
        _ => {
            Err(Error::invalid(format!("Invalid replication_allocation value: {value}; write it as {DEFAULT_TAG}: 3")))
        }
    }
}

/// Removes the property `exact` from `left`, whose keys are in lower case, and returns its value.
pub(crate) fn take_exact(left: &mut Properties, has_time: bool) -> Result<bool> {
    match parse_bool("exact", left.remove("exact"))? {
        true if !has_time => {
            Err(Error::invalid("The property exact needs a time; add AS OF, or leave the property out"))
        }
        is_exact => Ok(is_exact),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Options, String> {
        let mut properties: Properties =
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        properties.insert("backup_timestamp".to_owned(), "t".to_owned());
        read(&properties, 86_400).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn known_properties_are_accepted() {
        let plain = with(&[]).unwrap();
        assert_eq!((plain.replicas, plain.reserve_dynamic, plain.timeout_s), (Replicas::AsBackedUp, false, 86_400));
        assert_eq!(with(&[("replication_num", "2")]).unwrap().replicas, Replicas::Number(2));
        let tagged = with(&[("replication_allocation", "tag.location.default: 3")]).unwrap();
        assert_eq!(tagged.replicas, Replicas::Number(3));
        let all = [("Reserve_Replica", "TRUE"), ("replication_num", "2"), ("reserve_dynamic_partition_enable", "true")];
        let reserved = with(&all).unwrap();
        assert_eq!((reserved.replicas, reserved.reserve_dynamic), (Replicas::Reserved, true));
        assert_eq!(reserved.without_effect, ["replication_num"]);
        let switches = [("allow_load", "true"), ("clean_tables", "TRUE"), ("clean_partitions", "true")];
        let set = with(&switches).unwrap();
        assert!(set.allow_load && set.clean_tables && set.clean_partitions && !set.reserve_colocate);
        assert_eq!(set.overwrite, Overwrite::Partitions);
        assert!(with(&[("reserve_colocate", "true")]).unwrap().reserve_colocate);
        assert_eq!(with(&[("atomic_restore", "true")]).unwrap().overwrite, Overwrite::Table);
        let forced = with(&[("atomic_restore", "true"), ("force_replace", "true")]).unwrap();
        assert_eq!(forced.overwrite, Overwrite::Anything);
        let mirror = with(&[("mirror", "true"), ("purge_replaced", "true"), ("force_download", "true")]).unwrap();
        assert!(mirror.clean_tables && mirror.reserve_dynamic && mirror.reserve_colocate);
        assert!(mirror.overwrite == Overwrite::Anything && mirror.purge_replaced && mirror.force_download);
        let media = with(&[("storage_medium", "SSD"), ("medium_allocation_mode", "strict")]).unwrap();
        assert_eq!(media.without_effect, ["medium_allocation_mode", "storage_medium"]);
        assert!(with(&[("meta_version", "-1"), ("allow_load", "false"), ("timeout", "700")]).is_ok());
    }

    #[test]
    fn the_timestamp_may_be_absent_but_not_empty() {
        assert_eq!(read(&Properties::new(), 1).unwrap().timestamp, "");
        assert!(read(&Properties::from([("backup_timestamp".to_owned(), String::new())]), 1).is_err());
    }

    #[test]
    fn invalid_properties_are_rejected_with_the_expected_messages() {
        for (key, value, text) in [
            ("replication_num", "0", "Invalid replication_num value: 0"),
            ("replication_num", "x", "Invalid replication_num value: x"),
            ("replication_allocation", "tag.location.east: 3", "Invalid replication_allocation value"),
            ("reserve_replica", "yes", "Invalid boolean property reserve_replica value: yes"),
            ("timeout", "1", "timeout must be at least 10 min"),
            ("meta_version", "x", "Invalid meta version format: x"),
            ("clean_tables", "1", "Invalid boolean property clean_tables value: 1"),
            ("force_replace", "true", "force_replace can only be used with atomic_restore"),
            ("is_being_synced", "true", "restore property is_being_synced is not supported"),
            ("storage_medium", "tape", "Invalid storage_medium value: tape; use hdd, ssd, same_with_upstream"),
            ("storage_vault_name", "v", "restore property storage_vault_name is not supported"),
            ("colour", "blue", "Unknown restore job properties: [colour]"),
        ] {
            let error = with(&[(key, value)]).unwrap_err();
            assert!(error.starts_with(text), "{error}");
        }
    }
}
