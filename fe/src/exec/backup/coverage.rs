//! SHOW PROC "/protection": each database's newest backup, confirmed in its repository.

use super::show::time;
use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{privilege, repository};
use coffer_fe_backup::schedule::timing;
use coffer_fe_backup::status::coverage::{self, Candidate, Newest, Status};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{Listed, SnapshotStatus};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A repository that takes longer, plus [`PER_LABEL`], is reported as unreadable.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(5);
const PER_LABEL: Duration = Duration::from_millis(20);
const COLUMNS: [&str; 13] = [
    "DbName",
    "Status",
    "LastBackup",
    "AgeSeconds",
    "Repository",
    "Snapshot",
    "Timestamp",
    "NextRun",
    "LastChecked",
    "LastVerified",
    "DataBytes",
    "SnapshotBytes",
    "Detail",
];

/// Whether SHOW PROC asks for this page.
pub(in crate::exec) fn is_path(path: &str) -> bool {
    path.trim().trim_matches('/') == "protection"
}

/// One row per database, most urgent first.
pub(in crate::exec) async fn show(context: &Context, session: &Session) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let state = context.meta.view(State::clone);
    let newest = find_newest(context, &state).await;
    let mut rows: Vec<_> = state.databases.values().map(|db| row(context, &state, db, newest.get(&db.id))).collect();
    rows.sort();
    let mut set = RowSet::new(COLUMNS);
    set.rows = rows.into_iter().map(|(_, cells)| cells).collect();
    Ok(Answer::Rows(set))
}

/// Looks for each database's newest backup, then for the next older one of those that were dropped, and so on.
async fn find_newest(context: &Context, state: &State) -> BTreeMap<DbId, Newest> {
    let mut open: BTreeMap<DbId, _> =
        state.databases.values().map(|db| (db.id, coverage::candidates(state, db).into_iter())).collect();
    let mut newest = BTreeMap::new();
    loop {
        let round: Vec<(DbId, Candidate)> =
            open.iter_mut().filter_map(|(db, left)| Some((*db, left.next()?))).collect();
        if round.is_empty() {
            return newest;
        }
        let mut labels: BTreeMap<RepositoryId, BTreeSet<String>> = BTreeMap::new();
        for (_, backup) in &round {
            labels.entry(backup.repository).or_default().insert(backup.label.clone());
        }
        let lookups = labels.into_iter().map(async |(id, labels)| (id, look_up(context, state, id, labels).await));
        let listings: BTreeMap<_, _> = join_all(lookups).await.into_iter().collect();
        for (db, backup) in round {
            let is_it = |listed: &&Listed| {
                let entry = &listed.entry;
                entry.label == backup.label
                    && entry.timestamp == backup.timestamp
                    && entry.status == SnapshotStatus::Complete
            };
            let listed = match &listings[&backup.repository] {
                Ok(listing) => listing.iter().find(is_it).cloned().map(Ok),
                Err(error) => Some(Err(error.to_string())),
            };
            if let Some(listed) = listed {
                open.remove(&db);
                newest.insert(db, Newest { backup, listed });
            }
        }
    }
}

async fn look_up(context: &Context, state: &State, id: RepositoryId, labels: BTreeSet<String>) -> Result<Vec<Listed>> {
    let found = state.repositories.get(&id).ok_or_else(|| Error::bug(format!("no repository {id}")))?;
    let limit = REPOSITORY_TIMEOUT + PER_LABEL * u32::try_from(labels.len()).unwrap_or(u32::MAX);
    let read = async { repository::open(context, found).await?.summaries(labels.into_iter().collect()).await };
    let late = |_| Error::timeout(format!("no answer within {} s; see SHOW REPOSITORIES", limit.as_secs()));
    tokio::time::timeout(limit, read).await.map_err(late)?
}

fn row(
    context: &Context,
    state: &State,
    database: &Database,
    newest: Option<&Newest>,
) -> (Status, Vec<Option<String>>) {
    let now_ms = coffer_stdx::time::now_ms();
    let findings = coverage::findings(state, database, newest, now_ms);
    let status = findings.first().map_or(Status::Ok, |(status, _)| *status);
    let backup = newest.map(|newest| &newest.backup);
    let listed = newest.and_then(|newest| newest.listed.as_ref().ok());
    let next_run = coverage::schedules(state, database).filter(|one| !one.paused).filter_map(timing::next_slot).min();
    let tablets = database.tables.values().flat_map(Table::tablets).map(|(_, tablet)| tablet);
    let cells = vec![
        Some(database.name.clone()),
        Some(status.name().to_owned()),
        backup.and_then(|backup| time(backup.finished_ms)),
        backup.map(|backup| (now_ms.saturating_sub(backup.finished_ms) / 1_000).to_string()),
        backup.and_then(|backup| Some(state.repositories.get(&backup.repository)?.name.clone())),
        backup.map(|backup| backup.label.clone()),
        backup.map(|backup| backup.timestamp.clone()),
        next_run.and_then(time),
        listed.and_then(|listed| time(listed.health.checked_ms)),
        listed.and_then(|listed| time(listed.health.verified_ms)),
        Some(context.backends.tablet_sums(tablets).bytes.to_string()),
        listed.and_then(|listed| listed.summary.as_ref()).map(|one| (one.new_bytes + one.reused_bytes).to_string()),
        Some(findings.into_iter().map(|(_, text)| text).collect::<Vec<_>>().join("\n")),
    ];
    (status, cells)
}
