//! SHOW PROC `/jobs/list`: the jobs of all kinds and databases, filtered and bounded.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{backup, copy, privilege, restore, verify};
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::job_summary::{JobSummary, Kind};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::RowFilter;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

const DEFAULT_ROWS: usize = 100;
const MAX_ROWS: usize = 1_000;
const KINDS: [&str; 6] = ["BACKUP", "RESTORE", "VERIFY", "REPAIR", "DRILL", "COPY"];
const ACTIVITIES: [&str; 8] = ["RUNNING", "PAUSED", "STALLED", "FINISHED", "DAMAGED", "FAILED", "CANCELLED", "YIELDED"];
const OWN_COLUMNS: [&str; 8] = ["JobId", "Kind", "DbName", "Label", "Repository", "Schedule", "Activity", "Cause"];
/// The columns that are copied from the job's row in SHOW BACKUP, SHOW RESTORE, SHOW VERIFY or SHOW COPY.
const COPIED_COLUMNS: [&str; 23] = [
    "State",
    "Status",
    "CreateTime",
    "FinishedTime",
    "BytesDone",
    "BytesTotal",
    "Rate",
    "TimeLeft",
    "NewBytes",
    "DownloadedBytes",
    "PeerCopiedBytes",
    "ReusedBytes",
    "UnfinishedTasks",
    "Progress",
    "TaskErrMsg",
    "Warnings",
    "Mode",
    "RowsRestored",
    "RowsCompared",
    "Source",
    "Copied",
    "Unchanged",
    "Failed",
];

#[derive(Debug, Default)]
struct Filter<'a> {
    id: Option<u64>,
    database: Option<&'a str>,
    repository: Option<&'a str>,
    /// Part of the label, in lower case.
    label: String,
    kinds: Vec<&'static str>,
    activities: Vec<&'static str>,
    offset: usize,
    limit: usize,
}

impl<'a> Filter<'a> {
    /// Parses path segments of the form `name=value`.
    fn parse(segments: &[&'a str]) -> Result<Filter<'a>> {
        let mut filter = Filter { limit: DEFAULT_ROWS, ..Filter::default() };
        for segment in segments {
            let invalid = |advice: &str| Error::invalid(format!("Invalid job filter '{segment}': {advice}"));
            let not_a_number = |_| invalid("the value must be a whole number");
            let choose = |names: &[&'static str], value: &str| -> Result<Vec<&'static str>> {
                let find = |one: &str| names.iter().copied().find(|name| name.eq_ignore_ascii_case(one.trim()));
                let found: Option<Vec<_>> = value.split(',').map(find).collect();
                found.ok_or_else(|| invalid(&format!("use one or more of {}", names.join(","))))
            };
            match segment.split_once('=').unwrap_or_default() {
                ("id", value) => filter.id = Some(value.parse().map_err(not_a_number)?),
                ("database", value) => filter.database = Some(value),
                ("repository", value) => filter.repository = Some(value),
                ("label", value) => filter.label = value.to_lowercase(),
                ("kind", value) => filter.kinds = choose(&KINDS, value)?,
                ("activity", value) => filter.activities = choose(&ACTIVITIES, value)?,
                ("offset", value) => filter.offset = value.parse().map_err(not_a_number)?,
                ("limit", "all") => filter.limit = usize::MAX,
                ("limit", value) => filter.limit = value.parse().map_err(not_a_number)?,
                _ => {
                    return Err(invalid(
                        "use id=, database=, repository=, label=, kind=, activity=, offset= or limit=",
                    ));
                }
            }
            if (MAX_ROWS + 1..usize::MAX).contains(&filter.limit) {
                return Err(invalid(&format!("the limit is at most {MAX_ROWS}; use offset= for more")));
            }
        }
        Ok(filter)
    }

    fn accepts(&self, listed: &Listed<'_>) -> bool {
        let job = &listed.job;
        let is_of_kind = match self.kinds.is_empty() {
            // Programs written against 0.2.0 do not expect copies.
            true => job.kind != Kind::Copy || self.id.is_some(),
            false => self.kinds.iter().any(|kind| *kind == listed.kind || kind.eq_ignore_ascii_case(job.kind.name())),
        };
        let uses = |name| job.source.into_iter().chain([job.repository]).any(|(_, used)| used == name);
        is_of_kind
            && self.id.is_none_or(|id| id == job.id.0)
            && self.database.is_none_or(|name| Some(name) == listed.database)
            && self.repository.is_none_or(uses)
            && (self.activities.is_empty() || self.activities.contains(&listed.activity))
            && job.label.to_lowercase().contains(&self.label)
    }
}

struct Listed<'a> {
    job: JobSummary<'a>,
    kind: String,
    /// The database's current name, which statements about the job need.
    database: Option<&'a str>,
    activity: &'static str,
}

impl<'a> Listed<'a> {
    /// `None` for a job whose database was dropped.
    fn of(state: &'a State, job: JobSummary<'a>) -> Option<Listed<'a>> {
        let database = match job.database {
            Some((id, _)) => Some(state.databases.get(&id).filter(|found| !found.is_hidden())?.name.as_str()),
            // A drill restores into a hidden database, and belongs to that of its snapshot.
            None => state
                .extensions()
                .drills
                .get(&job.id)
                .and_then(|drill| Some(state.databases.get(&drill.db?)?.name.as_str())),
        };
        let kind = if job.kind == Kind::Drill { Kind::Verify } else { job.kind }.name().to_uppercase();
        let activity = if job.damaged_objects > 0 { "DAMAGED" } else { job.activity().name() };
        Some(Listed { job, kind, database, activity })
    }
}

/// The matching jobs: stalled ones, then other unfinished ones, then ended ones, each newest first.
fn select<'a>(state: &'a State, filter: &Filter<'_>) -> Vec<Listed<'a>> {
    let mut jobs: Vec<_> =
        state.all_jobs().filter_map(|job| Listed::of(state, job)).filter(|one| filter.accepts(one)).collect();
    jobs.sort_by_key(|one| (one.activity != Activity::Stalled.name(), !one.job.is_active, Reverse(one.job.id)));
    jobs.into_iter().skip(filter.offset).take(filter.limit).collect()
}

/// The result of the SHOW statement that lists this job.
fn source(context: &Context, session: &Session, listed: &Listed<'_>) -> Result<RowSet> {
    let all = RowFilter::default();
    match listed.job.kind {
        Kind::Backup => backup::show::rows(context, session, listed.database, &all),
        Kind::Restore => restore::show::rows(context, session, listed.database, false, &all),
        Kind::Copy => copy::rows(context, None),
        _ => match verify::show(context, None, &all)? {
            Answer::Rows(set) => Ok(set),
            Answer::Done(_) | Answer::Stream(_) => Err(Error::bug("SHOW VERIFY returned no rows")),
        },
    }
}

pub(super) fn show(context: &Context, session: &Session, state: &State, segments: &[&str]) -> Result<RowSet> {
    privilege::need_admin(context, session)?;
    let mut set = RowSet::new(OWN_COLUMNS.into_iter().chain(COPIED_COLUMNS));
    let mut sources = HashMap::new();
    for listed in select(state, &Filter::parse(segments)?) {
        let source: &RowSet = match sources.entry((listed.job.kind.family(), listed.job.database.map(|(db, _)| db))) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(match source(context, session, &listed) {
                // The database was dropped or renamed after `state` was read.
                Err(error) if error.kind() == ErrorKind::NotFound => RowSet::default(),
                read => read?,
            }),
        };
        let id = listed.job.id.to_string();
        let copied = source.rows.iter().find(|row| row[0].as_deref() == Some(id.as_str()));
        let cell = |name: &str| copied?[source.columns.iter().position(|column| column == name)?].clone();
        let cause = backup::show::cause(&listed.job);
        let own = [
            Some(id.as_str()),
            Some(listed.kind.as_str()),
            listed.database,
            Some(listed.job.label),
            Some(listed.job.repository.1),
            listed.job.schedule,
            Some(listed.activity),
            Some(cause.as_str()),
        ];
        set.rows.push(own.map(|cell| cell.map(str::to_owned)).into_iter().chain(COPIED_COLUMNS.map(cell)).collect());
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_meta::catalog::job::BackupState;
    use coffer_proto::ids::JobId;

    #[test]
    fn unfinished_jobs_come_first_and_filters_combine() {
        let mut state = sample::state();
        let running = sample::backup(&mut state, "Sunday");
        for (step, label) in [(1, "monday"), (2, "tuesday")] {
            let mut job = state.backups[&running].clone();
            (job.id, job.label, job.state) = (JobId(running.0 + step), label.to_owned(), BackupState::Finished);
            state.backups.insert(job.id, job);
        }
        let labels = |segments: &[&str]| {
            let jobs = select(&state, &Filter::parse(segments).unwrap());
            jobs.iter().map(|one| one.job.label).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(labels(&[]), "Sunday tuesday monday");
        assert_eq!(labels(&["offset=1", "limit=1"]), "tuesday");
        assert_eq!(labels(&["activity=finished,FAILED", "label=N", "database=db", "repository=r"]), "monday");
        assert_eq!(labels(&[&format!("id={running}"), "kind=backup"]), "Sunday");
        for nothing in ["kind=restore", "database=empty", "repository=other", "activity=stalled"] {
            assert_eq!(labels(&[nothing]), "", "{nothing}");
        }
    }

    #[test]
    fn a_bad_filter_is_refused() {
        for bad in ["x", "colour=red", "kind=load", "activity=", "id=x", "offset=-1", "limit=1001"] {
            assert!(Filter::parse(&[bad]).unwrap_err().message().contains(bad), "{bad}");
        }
    }
}
