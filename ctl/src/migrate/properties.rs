//! Validates `--restore-property` before the backup starts. Does no I/O.
//!
//! The rules mirror `fe/backup/src/submit/restore/properties.rs`, which is authoritative.

type Properties = [(String, String)];

const NUMBER: &str = "replication_num";
const ALLOCATION: &str = "replication_allocation";
const MIN_TIMEOUT_S: u64 = 600;
const SWITCHES: [&str; 9] = [
    "allow_load",
    "atomic_restore",
    "clean_partitions",
    "clean_tables",
    "force_download",
    "force_replace",
    "reserve_colocate",
    "reserve_dynamic_partition_enable",
    "reserve_replica",
];

fn get<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.iter().rfind(|(given, _)| given.eq_ignore_ascii_case(key)).map(|(_, value)| value.as_str())
}

fn is_on(properties: &Properties, key: &str) -> bool {
    get(properties, key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

fn number(value: &str) -> Option<u64> {
    value.trim().parse().ok().filter(|number| *number > 0)
}

fn allocation(value: &str) -> Option<u64> {
    value.split_once(':').filter(|(tag, _)| tag.trim() == "tag.location.default").and_then(|(_, count)| number(count))
}

/// The replica count that RESTORE requires for a partition backed up with `backed_up` replicas; `None` if RESTORE
/// adapts the count to the available backends.
pub(super) fn replicas(properties: &Properties, backed_up: u64) -> Option<u64> {
    if is_on(properties, "reserve_replica") {
        return Some(backed_up);
    }
    get(properties, NUMBER).and_then(number).or_else(|| get(properties, ALLOCATION).and_then(allocation))
}

/// Errors in the properties that do not depend on the target.
pub(super) fn objections(properties: &Properties) -> Vec<String> {
    let said =
        |(key, value): &(String, String)| Some(format!("--restore-property {key}: {}", property_error(key, value)?));
    let mut found: Vec<String> = properties.iter().filter_map(said).collect();
    if get(properties, NUMBER).is_some() && get(properties, ALLOCATION).is_some() {
        found.push(format!("only one of {NUMBER} and {ALLOCATION} may be given"));
    }
    if is_on(properties, "force_replace") && !is_on(properties, "atomic_restore") {
        found.push("force_replace can only be used with atomic_restore".to_owned());
    }
    found
}

fn property_error(key: &str, value: &str) -> Option<String> {
    let must = |good: bool, be: &str| (!good).then(|| format!("the value has to be {be}, not {value:?}"));
    let among = |known: &[&str]| must(known.iter().any(|one| one.eq_ignore_ascii_case(value)), &known.join(" or "));
    match key.to_ascii_lowercase().as_str() {
        NUMBER => must(number(value).is_some(), "a number from 1"),
        ALLOCATION => must(allocation(value).is_some(), "like \"tag.location.default: 3\""),
        "timeout" => must(number(value) >= Some(MIN_TIMEOUT_S), &format!("{MIN_TIMEOUT_S} seconds or more")),
        "meta_version" => must(value.parse::<i64>().is_ok(), "a number"),
        "is_being_synced" => among(&["false"]),
        "medium_allocation_mode" => among(&["strict", "adaptive"]),
        "storage_medium" => among(&["hdd", "ssd", "same_with_upstream"]),
        "backup_timestamp" | "mirror" | "purge_replaced" | "standby_owner" => Some("the migration sets it".to_owned()),
        key if SWITCHES.contains(&key) => among(&["true", "false"]),
        _ => Some("RESTORE takes no such property; HELP RESTORE lists them".to_owned()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn given(text: &str) -> Vec<(String, String)> {
        text.split(' ').filter_map(|one| one.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
    }

    #[test]
    fn invalid_restore_properties_are_reported() {
        assert!(
            objections(&given("Replication_Num=2 timeout=600 reserve_colocate=TRUE storage_medium=ssd")).is_empty()
        );
        for (text, said) in [
            ("replicaton_num=1", "no such property"),
            ("replication_num=0", "a number from 1"),
            ("replication_allocation=3", "tag.location.default"),
            ("replication_num=1 replication_allocation=tag.location.default:1", "only one of"),
            ("timeout=5", "600 seconds"),
            ("allow_load=yes", "true or false"),
            ("force_replace=true", "with atomic_restore"),
            ("backup_timestamp=x", "the migration sets it"),
        ] {
            let found = objections(&given(text));
            assert!(found.len() == 1 && found[0].contains(said), "{text}: {found:?}");
        }
    }

    #[test]
    fn replicas_are_asked_for_in_three_ways() {
        assert_eq!(replicas(&[], 3), None);
        assert_eq!(replicas(&given("replication_num=2"), 3), Some(2));
        assert_eq!(replicas(&given("replication_allocation=tag.location.default:4"), 3), Some(4));
        assert_eq!(replicas(&given("replication_num=2 reserve_replica=true"), 3), Some(3));
    }
}
