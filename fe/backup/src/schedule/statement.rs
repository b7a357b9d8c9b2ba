//! Conversions between schedule records and statements: CREATE to a record and back, and the backup request of a run.

pub use crate::compat::in_statement::*;

pub use crate::backup::label::label_part;
pub(crate) use coffer_fe_sql::quote_identifier as identifier;

use super::properties::Options;
use crate::backup::submit::BackupRequest;
use crate::backup::submit::properties::BackupOptions;
use coffer_fe_meta::catalog::schedule::{Schedule, ScheduleSpec, Selection, Timing};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_TEXT_BYTES;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::quoted;
use coffer_fe_sql::ast::{Objects, Properties, ScheduleTiming, ScheduleUnit, TableRef};
use coffer_repo::ScheduleTag;
use coffer_repo::layout::timestamp_text;

/// The stored form of CRON or EVERY.
pub fn stored_timing(timing: &ScheduleTiming) -> Timing {
    match timing {
        ScheduleTiming::Cron(text) => Timing::Cron(text.clone()),
        ScheduleTiming::Every { count, unit } => {
            let unit = match unit {
                ScheduleUnit::Second => "SECOND",
                ScheduleUnit::Minute => "MINUTE",
                ScheduleUnit::Hour => "HOUR",
                ScheduleUnit::Day => "DAY",
                ScheduleUnit::Week => "WEEK",
            };
            Timing::Every { count: *count, unit: unit.to_owned() }
        }
    }
}

/// The stored form of ON or EXCLUDE.
pub fn stored_selection(objects: &Objects) -> Result<Selection> {
    let (mut selection, named) = match objects {
        Objects::All => return Ok(Selection::default()),
        Objects::On(named) => (Selection::default(), named),
        Objects::Exclude(named) => (Selection { exclude: true, ..Selection::default() }, named),
        Objects::OnKinds { tables, views, named } => {
            (Selection { all_tables: *tables, all_views: *views, ..Selection::default() }, named)
        }
    };
    if named.iter().any(|one| one.alias.is_some()) {
        return Err(Error::invalid("A backup schedule cannot rename tables; use AS in RESTORE instead"));
    }
    selection.named = named.iter().map(|one| (one.table.clone(), one.partitions.clone())).collect();
    if selection_text(&selection).len() > MAX_TEXT_BYTES {
        return Err(Error::limit(format!(
            "ON or EXCLUDE of a schedule has at most {MAX_TEXT_BYTES} bytes; name fewer tables and partitions"
        )));
    }
    Ok(selection)
}

pub(super) fn objects(selection: &Selection) -> Objects {
    let named = selection.named.iter().cloned().map(|(table, partitions)| TableRef { table, partitions, alias: None });
    if *selection == Selection::default() {
        Objects::All
    } else if selection.exclude {
        Objects::Exclude(named.collect())
    } else {
        Objects::OnKinds { tables: selection.all_tables, views: selection.all_views, named: named.collect() }
    }
}

/// The request for a run, or `None` if the database is skipped. `nonce` is random and makes the label unique.
pub(crate) fn request(
    state: &State,
    schedule: &Schedule,
    database: &str,
    now_ms: u64,
    nonce: u32,
    default_timeout_s: u64,
) -> Result<Option<BackupRequest>> {
    let spec = &schedule.spec;
    let Some(target) = schedule.targets.get(database) else { return Ok(None) };
    if spec.database.is_none()
        && state.find_database(database).is_none_or(|db| db.tables.is_empty() && db.views.is_empty())
    {
        return Ok(None);
    }
    // Refuse to back up an emptied database: retention would then expire the snapshots needed to restore it.
    if state.database(database)?.tables.is_empty() && target.success.as_ref().is_some_and(|success| success.had_tables)
    {
        return Err(Error::invalid(
            "the database is empty but had tables at its last backup; restore it or create a table",
        ));
    }
    let options = Options::parse(&spec.properties)?;
    Ok(Some(BackupRequest {
        is_for_migration: false,
        database: Some(database.to_owned()),
        label: label(&spec.name, database, now_ms, nonce),
        is_label_random: true,
        repository: repository_name(state, spec),
        objects: objects(&spec.selection),
        options: BackupOptions {
            timeout_s: options.timeout_s.unwrap_or(default_timeout_s),
            metadata_only: false,
            incremental: !options.needs_full(target, now_ms),
        },
    }))
}

/// The label and tag of a run's global snapshot.
pub fn global(schedule: &Schedule, now_ms: u64, nonce: u32) -> (String, ScheduleTag) {
    let (id, name, sequence) = (schedule.id.clone(), schedule.spec.name.clone(), now_ms.max(schedule.sequence + 1));
    (label(&name, "_global", now_ms, nonce), ScheduleTag { id, name, sequence })
}

pub(super) fn label(schedule: &str, database: &str, now_ms: u64, nonce: u32) -> String {
    let digits = timestamp_text(now_ms).replace('-', "");
    let (date, time) = digits.split_at(digits.len() - "hhmmss".len());
    format!("{}{}{date}T{time}Z_{nonce:08x}", label_part(schedule), label_part(database))
}

/// The name of a schedule's repository, which exists as long as the schedule does.
pub fn repository_name(state: &State, spec: &ScheduleSpec) -> String {
    state.repositories.get(&spec.repository).map(|repository| repository.name.clone()).unwrap_or_default()
}

pub fn create_text(state: &State, spec: &ScheduleSpec) -> String {
    let scope = match &spec.database {
        Some(database) => format!("DATABASE {}", identifier(database)),
        None => "ALL DATABASES".to_owned(),
    };
    let (name, repository) = (identifier(&spec.name), identifier(&repository_name(state, spec)));
    let mut lines = vec![format!("CREATE BACKUP SCHEDULE {name} FOR {scope} TO {repository}")];
    if spec.selection != Selection::default() {
        lines.push(selection_text(&spec.selection));
    }
    lines.push(timing_text(&spec.timing));
    if !spec.properties.is_empty() {
        lines.push(format!("PROPERTIES ({})", properties_text(&spec.properties)));
    }
    lines.join("\n")
}

/// The CRON or EVERY clause.
pub fn timing_text(timing: &Timing) -> String {
    match timing {
        Timing::Cron(text) => format!("CRON {}", quoted(text)),
        Timing::Every { count, unit } => format!("EVERY {count} {unit}"),
    }
}

/// Formats properties as `"key" = "value", ...`.
pub fn properties_text(properties: &Properties) -> String {
    properties.iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value))).collect::<Vec<_>>().join(", ")
}

fn selection_text(selection: &Selection) -> String {
    let kinds = [(selection.all_tables, "ALL TABLES"), (selection.all_views, "ALL VIEWS")];
    let mut items: Vec<String> = kinds.into_iter().filter(|(on, _)| *on).map(|(_, text)| text.to_owned()).collect();
    for (table, partitions) in &selection.named {
        let names: Vec<String> = partitions.iter().map(|name| identifier(name)).collect();
        let table = identifier(table);
        items.push(if names.is_empty() { table } else { format!("{table} PARTITION ({})", names.join(", ")) });
    }
    format!("{} ({})", if selection.exclude { "EXCLUDE" } else { "ON" }, items.join(", "))
}
