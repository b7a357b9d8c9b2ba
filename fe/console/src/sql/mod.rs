//! Builds statements from form fields. Every value is quoted, and no form carries SQL.

pub(crate) mod deleted;
pub(crate) mod moment;
pub(crate) mod undo;

use crate::fields::Fields;
use coffer_mysql::{quote, quote_identifier as name};
use coffer_stdx::{Error, Result};
use std::collections::HashMap;

const ALL_KINDS: &str = "BACKUP,RESTORE,VERIFY,REPAIR,COPY";
/// The properties with which restored tables take the place of existing ones, whatever their columns.
const REPLACE_WHOLE: &str = "'atomic_restore' = 'true', 'force_replace' = 'true'";

/// Prefix of the form field that holds a table's target name. The table's name follows it.
pub(crate) const TARGET_PREFIX: &str = "as:";

pub(crate) fn snapshots(repository: &str) -> String {
    format!("SHOW SNAPSHOT ON {}", name(repository))
}

pub(crate) fn snapshot(fields: &Fields) -> Result<String> {
    let (label, timestamp) = (quote(fields.required("label")?), quote(fields.required("timestamp")?));
    Ok(format!("{} WHERE SNAPSHOT = {label} AND TIMESTAMP = {timestamp}", snapshots(fields.required("repository")?)))
}

/// SHOW PROC for the path with these segments.
pub(crate) fn proc(segments: &[&str]) -> Result<String> {
    match segments.iter().find(|segment| segment.contains('/')) {
        Some(segment) => Err(Error::invalid(format!("'{segment}' is not a name, because it contains '/'"))),
        None => Ok(format!("SHOW PROC {}", quote(&format!("/{}", segments.join("/"))))),
    }
}

pub(crate) fn recovery_points(repository: &str, database: &str) -> String {
    format!("SHOW RECOVERY POINTS ON {} FOR DATABASE {}", name(repository), name(database))
}

/// The newest `limit` entries from the first to the last of `days`.
pub(crate) fn log(repository: &str, days: [&str; 2], only_weakening: bool, limit: usize) -> String {
    format!(
        "SHOW BACKUP LOG ON {} WHERE Time >= {} AND Time <= {}{} ORDER BY Time DESC, EntryId DESC LIMIT {limit}",
        name(repository),
        quote(days[0]),
        quote(&format!("{} 23:59:59", days[1])),
        if only_weakening { " AND Weakens = 'true'" } else { "" },
    )
}

pub(crate) fn copy(fields: &Fields) -> Result<String> {
    let (source, target) = (name(fields.required("repository")?), name(fields.required("target")?));
    Ok(match fields.get("label") {
        "" => format!("COPY REPOSITORY {source} TO {target}"),
        label => format!("COPY SNAPSHOT {} FROM {source} TO {target}", name(label)),
    })
}

pub(crate) fn restore_lost_tablets(repository: &str, database: &str, allow_empty: bool) -> String {
    let properties = if allow_empty { "\nPROPERTIES ('allow_empty' = 'true')" } else { "" };
    format!("RESTORE LOST TABLETS FROM {} FOR DATABASE {}{properties}", name(repository), name(database))
}

pub(crate) fn test_notification(fields: &Fields) -> Result<String> {
    Ok(format!("TEST NOTIFICATION {}", name(fields.required("name")?)))
}

pub(crate) fn verifications(repository: &str) -> String {
    format!("SHOW VERIFY ON {}", name(repository))
}

pub(crate) fn archive(repository: &str) -> String {
    format!("SHOW ARCHIVE ON {}", name(repository))
}

pub(crate) fn tables(database: &str) -> String {
    format!("SHOW TABLES FROM {}", name(database))
}

pub(crate) fn backups(database: &str) -> String {
    format!("SHOW BACKUP FROM {}", name(database))
}

/// The statement that lists the jobs of all databases. Filters with an empty value are left out.
pub(crate) fn job_list(filters: &[(&str, &str)]) -> Result<String> {
    let mut path = "/jobs/list".to_owned();
    let given = || filters.iter().filter(|(_, value)| !value.trim().is_empty());
    // Unless they are asked for, the list leaves out copies.
    let all_kinds = given().all(|(filter, _)| !["kind", "id"].contains(filter)).then_some(&("kind", ALL_KINDS));
    for (filter, value) in given().chain(all_kinds) {
        if value.contains('/') {
            return Err(Error::invalid(format!("The {filter} filter cannot contain '/'")));
        }
        path += &format!("/{filter}={}", value.trim());
    }
    Ok(format!("SHOW PROC {}", quote(&path)))
}

pub(crate) fn job_id(text: &str) -> Result<u64> {
    text.parse().map_err(|_| Error::invalid("The job id must be a number"))
}

pub(crate) fn backup(fields: &Fields) -> Result<String> {
    Ok(format!(
        "BACKUP SNAPSHOT {}.{} TO {} PROPERTIES ('type' = {})",
        name(fields.required("database")?),
        name(fields.required("label")?.trim()),
        name(fields.required("repository")?),
        quote(fields.required("type")?),
    ))
}

pub(crate) fn verify(fields: &Fields) -> Result<String> {
    let (repository, mode) = (name(fields.required("repository")?), quote(fields.required("mode")?));
    let subject = match fields.get("label") {
        "" => format!("REPOSITORY {repository}"),
        label => {
            format!(
                "SNAPSHOT {} ON {repository} WHERE TIMESTAMP = {}",
                name(label),
                quote(fields.required("timestamp")?)
            )
        }
    };
    Ok(format!("VERIFY {subject} PROPERTIES ('mode' = {mode})"))
}

pub(crate) fn repair(fields: &Fields) -> Result<String> {
    Ok(format!(
        "REPAIR SNAPSHOT {} ON {} WHERE TIMESTAMP = {}",
        name(fields.required("label")?),
        name(fields.required("repository")?),
        quote(fields.required("timestamp")?),
    ))
}

/// Names a job by its label or id, so that a stale page cannot act on a newer job.
fn job(fields: &Fields) -> Result<String> {
    match fields.get("kind") {
        kind @ ("BACKUP" | "RESTORE") => {
            let (database, label) = (name(fields.required("database")?), quote(fields.required("label")?));
            Ok(format!("{kind} FROM {database} WHERE LABEL = {label}"))
        }
        "VERIFY" | "REPAIR" => Ok(format!("VERIFY WHERE JobId = {}", job_id(fields.get("job"))?)),
        "COPY" => Ok(format!("COPY WHERE JobId = {}", job_id(fields.get("job"))?)),
        _ => Err(Error::invalid("The kind of job must be BACKUP, RESTORE, VERIFY, REPAIR or COPY")),
    }
}

pub(crate) fn cancel(fields: &Fields) -> Result<String> {
    Ok(format!("CANCEL {}", job(fields)?))
}

pub(crate) fn pause_or_resume(fields: &Fields) -> Result<String> {
    match (fields.get("verb"), fields.get("minutes").parse::<u32>()) {
        ("PAUSE", Ok(minutes)) => Ok(format!("PAUSE {} FOR {minutes} MINUTE", job(fields)?)),
        ("RESUME", _) => Ok(format!("RESUME {}", job(fields)?)),
        _ => Err(Error::invalid("The action must be RESUME, or PAUSE with a number of minutes")),
    }
}

/// Sets all of a repository's rate properties. An empty field removes its property.
pub(crate) fn rate(fields: &Fields) -> Result<String> {
    let value = |field: &str| fields.get(field).trim();
    let properties = [
        ("max_upload_bytes_per_second", value("upload")),
        ("max_download_bytes_per_second", value("download")),
        ("rate_limit_hours", value("hours")),
        ("rate_limit_time_zone", if value("hours").is_empty() { "" } else { value("zone") }),
    ];
    let properties = properties.map(|(key, value)| format!("'{key}' = {}", quote(value))).join(", ");
    Ok(format!("ALTER REPOSITORY {} SET PROPERTIES ({properties})", name(fields.required("repository")?)))
}

pub(crate) fn schedule(fields: &Fields) -> Result<String> {
    match fields.get("verb") {
        verb @ ("PAUSE" | "RESUME" | "RUN") => Ok(format!("{verb} BACKUP SCHEDULE {}", name(fields.required("name")?))),
        _ => Err(Error::invalid("The action must be PAUSE, RESUME or RUN")),
    }
}

pub(crate) fn restore(fields: &Fields) -> Result<String> {
    let targets: HashMap<&str, &str> =
        fields.iter().filter_map(|(key, target)| Some((key.strip_prefix(TARGET_PREFIX)?, target.trim()))).collect();
    let tables: Vec<String> = fields
        .all("table")
        .map(|table| match targets.get(table).filter(|target| !target.is_empty() && **target != table) {
            Some(target) => format!("{} AS {}", name(table), name(target)),
            None => name(table),
        })
        .collect();
    if tables.is_empty() {
        return Err(Error::invalid("Select at least one table or view to restore"));
    }
    let replace = match fields.get("replace") {
        "" => "",
        _ => &format!(", {REPLACE_WHOLE}"),
    };
    Ok(format!(
        "RESTORE SNAPSHOT {}.{} FROM {}\nON ({})\nPROPERTIES ('backup_timestamp' = {}{replace})",
        name(fields.required("database")?.trim()),
        name(fields.required("label")?),
        name(fields.required("repository")?),
        tables.join(", "),
        quote(fields.required("timestamp")?),
    ))
}
