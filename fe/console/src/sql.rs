//! Builds statements from form fields. Every value is quoted, and no form carries SQL.

use crate::fields::Fields;
use coffer_mysql::{quote, quote_identifier as name};
use coffer_stdx::{Error, Result};
use std::collections::HashMap;

/// Prefix of the form field that holds a table's target name. The table's name follows it.
pub(crate) const TARGET_PREFIX: &str = "as:";

pub(crate) fn snapshots(repository: &str) -> String {
    format!("SHOW SNAPSHOT ON {}", name(repository))
}

pub(crate) fn snapshot(fields: &Fields) -> Result<String> {
    let (label, timestamp) = (quote(fields.required("label")?), quote(fields.required("timestamp")?));
    Ok(format!("{} WHERE SNAPSHOT = {label} AND TIMESTAMP = {timestamp}", snapshots(fields.required("repository")?)))
}

/// The statement that lists a database's jobs. `kind` is BACKUP or RESTORE.
pub(crate) fn jobs(kind: &str, database: &str) -> String {
    format!("SHOW {kind} FROM {}", name(database))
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

/// The CANCEL statement. It names the job by label or id, so that a stale page cannot cancel a newer job.
pub(crate) fn cancel(fields: &Fields) -> Result<String> {
    match fields.get("kind") {
        kind @ ("BACKUP" | "RESTORE") => {
            let (database, label) = (name(fields.required("database")?), quote(fields.required("label")?));
            Ok(format!("CANCEL {kind} FROM {database} WHERE LABEL = {label}"))
        }
        "VERIFY" => {
            let id: u64 = fields.get("job").parse().map_err(|_| Error::invalid("The job id must be a number"))?;
            Ok(format!("CANCEL VERIFY WHERE JobId = {id}"))
        }
        _ => Err(Error::invalid("The kind of job must be BACKUP, RESTORE or VERIFY")),
    }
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
        .iter()
        .filter(|(key, _)| *key == "table")
        .map(|(_, table)| match targets.get(table).filter(|target| !target.is_empty() && **target != table) {
            Some(target) => format!("{} AS {}", name(table), name(target)),
            None => name(table),
        })
        .collect();
    if tables.is_empty() {
        return Err(Error::invalid("Select at least one table or view to restore"));
    }
    let replace = match fields.get("replace") {
        "" => "",
        _ => ", 'atomic_restore' = 'true', 'force_replace' = 'true'",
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
