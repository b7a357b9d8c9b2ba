//! SHOW PROC `/jobs`: job counts and job lists for all databases.

mod list;

use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{backup, restore};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::jobs::{JobKind, JobRef};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::RowFilter;
use coffer_proto::ids::DbId;
use std::collections::BTreeMap;

/// The rows for a path below `/jobs`, or `None` if the path does not exist.
pub(super) fn show(context: &Context, session: &Session, state: &State, parts: &[&str]) -> Option<Result<RowSet>> {
    let database = |id: &str| state.databases.get(&DbId(id.parse().ok()?));
    Some(match parts {
        [] => Ok(databases(state)),
        ["list", filters @ ..] => list::show(context, session, state, filters),
        [db] => Ok(counts(state, database(db)?.id)),
        [db, name] => match JobKind::IN_DATABASE.into_iter().find(|kind| kind.name() == *name)? {
            JobKind::Backup => backup::show::rows(context, session, Some(&database(db)?.name), &RowFilter::default()),
            JobKind::Restore => {
                restore::show::rows(context, session, Some(&database(db)?.name), false, &RowFilter::default())
            }
            JobKind::Verify => return None,
        },
        _ => return None,
    })
}

/// One row per database, with its job counts and its running job.
fn databases(state: &State) -> RowSet {
    let mut set = RowSet::new(["DbId", "DbName", "Backups", "Restores", "Running"]);
    let mut by_database: BTreeMap<Option<DbId>, Vec<JobRef<'_>>> = BTreeMap::new();
    state.jobs().for_each(|job| by_database.entry(job.database()).or_default().push(job));
    for database in state.databases.values() {
        let jobs = by_database.remove(&Some(database.id)).unwrap_or_default();
        let [backups, restores] = JobKind::IN_DATABASE.map(|kind| jobs.iter().filter(|job| job.kind() == kind).count());
        let (id, name) = (database.id.to_string(), database.name.clone());
        set.push([id, name, backups.to_string(), restores.to_string(), running(&jobs)]);
    }
    set
}

/// Describes the running job, such as `BACKUP sunday: UPLOADING`. Empty if there is none.
fn running(jobs: &[JobRef<'_>]) -> String {
    let Some(job) = jobs.iter().find(|job| job.is_active()) else { return String::new() };
    format!("{} {}: {}", job.kind().name().to_ascii_uppercase(), job.label(), job.state_name())
}

fn states(state: &State, db: DbId, kind: JobKind) -> Vec<&'static str> {
    state.jobs().filter(|job| job.database() == Some(db) && job.kind() == kind).map(JobRef::state_name).collect()
}

fn counts(state: &State, db: DbId) -> RowSet {
    let mut set = RowSet::new(["JobType", "Pending", "Running", "Finished", "Cancelled", "Total"]);
    for kind in JobKind::IN_DATABASE {
        let states = states(state, db, kind);
        let count = |wanted: &str| states.iter().filter(|state| **state == wanted).count();
        let (pending, finished, cancelled) = (count("PENDING"), count("FINISHED"), count("CANCELLED"));
        let running = states.len() - pending - finished - cancelled;
        let numbers = [pending, running, finished, cancelled, states.len()].map(|number| number.to_string());
        set.push([kind.name().to_owned()].into_iter().chain(numbers));
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;

    #[test]
    fn jobs_of_all_databases_are_listed() {
        let mut state = sample::state();
        sample::backup(&mut state, "sunday");
        let shown = |state: &State| -> Vec<Vec<String>> {
            let rows = databases(state).rows.into_iter();
            rows.map(|row| row.into_iter().skip(1).map(Option::unwrap_or_default).collect()).collect()
        };
        assert_eq!(shown(&state), [["db", "1", "0", "BACKUP sunday: PENDING"], ["empty", "0", "0", ""]]);
        let of_db = counts(&state, state.find_database("db").unwrap().id);
        let pending: Vec<Option<&str>> = of_db.rows.iter().map(|row| row[1].as_deref()).collect();
        assert_eq!(pending, [Some("1"), Some("0")]);
    }
}
