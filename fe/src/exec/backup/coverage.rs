//! SHOW PROC "/protection" and "/status": each database's newest backup, checked against the repository that should hold it.

use super::show::time;
use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::privilege;
use crate::exec::session::Session;
use coffer_fe_backup::repository::windows;
use coffer_fe_backup::schedule::timing;
use coffer_fe_backup::status::cause::Cause;
use coffer_fe_backup::status::coverage::{self, Health, Status};
use coffer_fe_backup::status::{copies, drills, unsaved, verdict};
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use futures::FutureExt;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long `/status` waits for the repositories if it has an earlier result, and if it has none.
const PATIENCE: Duration = Duration::from_millis(700);
const FIRST_PATIENCE: Duration = Duration::from_secs(25);
/// An older check of the newest backups counts as none.
const MAX_CACHED_AGE: Duration = Duration::from_secs(600);

const COLUMNS: [&str; 31] = [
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
    "Cause",
    "CopyRepository",
    "CopyLag",
    "LastDrill",
    "DrillStatus",
    "RecoverySeconds",
    "LossSeconds",
    "ArchiveRepository",
    "CopyStatus",
    "LastPassedDrill",
    "Verdict",
    "Advice",
    "UnreadableTablets",
    "LeavesRowsOut",
    "FormerName",
    "LastReadBack",
    "ArchiveCheckAge",
    "SameProblemAs",
];

/// One row per database, most urgent first, or only that of the database `name` if it is not empty.
pub(in crate::exec) async fn show(context: &Context, session: &Session, name: &str) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let (state, monitor, backup) = (context.meta.view(State::clone), context.jobs.monitor(), context.backup());
    let health = match name {
        "" => monitor.fresh(&backup, &state).await,
        _ => monitor.fresh_of(&backup, &state, state.database(name)?).await,
    };
    Ok(Answer::Rows(rows(context, &state, &health)))
}

/// Like [`show`], from what the leader has cached, with its age and each database's recovery window.
pub(in crate::exec) async fn status(context: &Context, session: &Session) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let (state, monitor, backup) = (&context.meta.view(State::clone), context.jobs.monitor(), &context.backup());
    let used = BTreeSet::from_iter(state.databases.values().flat_map(|db| coverage::recent_repositories(state, db)));
    let listings = used.iter().filter_map(|id| state.repositories.get(id)).map(|one| {
        windows::recent(backup, one, PATIENCE, FIRST_PATIENCE).map(|found| (one.name.clone(), found)).boxed()
    });
    let (listings, is_recent) =
        (join_all(Vec::from_iter(listings)), monitor.lookup_age(state).is_some_and(|age| age < MAX_CACHED_AGE));
    let (health, listings) = futures::join!(
        monitor.current_within(backup, state, if is_recent { PATIENCE } else { FIRST_PATIENCE }),
        listings
    );
    let (mut set, listings) = (rows(context, state, &health), BTreeMap::from_iter(listings));
    let ids = BTreeMap::from_iter(state.databases.values().map(|db| (&db.name, db.id)));
    let check_age = monitor.lookup_age(state).map(|age| age.as_secs().to_string());
    set.columns.extend(["CheckAge", "OldestPoint", "ContinuousSince", "WindowAge", "WindowError"].map(str::to_owned));
    for row in &mut set.rows {
        let cell = |name| row[COLUMNS.iter().position(|column| *column == name)?].as_ref();
        let listing = cell("ArchiveRepository").or(cell("Repository")).and_then(|name| listings.get(name)?.as_ref());
        let window = listing.and_then(|one| one.by_database.as_ref().ok()?.get(ids.get(cell("DbName")?)?));
        let added = [
            check_age.clone(),
            window.and_then(|one| time(one.oldest_ms)),
            cell("ArchiveRepository").and(window).and_then(|one| time(one.continuous_ms?)),
            listing.map(|one| one.read_at.elapsed().as_secs().to_string()),
            listing.and_then(|one| Some(one.by_database.as_ref().err()?.to_string())),
        ];
        row.extend(added);
    }
    Ok(Answer::Rows(set))
}

fn rows(context: &Context, state: &State, health: &BTreeMap<DbId, Health>) -> RowSet {
    let mut rows: Vec<_> =
        state.databases.values().filter_map(|db| Some(row(context, state, db, health.get(&db.id)?))).collect();
    rows.sort();
    let mut set = RowSet::new(COLUMNS);
    let mut first_with = BTreeMap::new();
    for (_, mut cells, signature) in rows {
        let first =
            signature.and_then(|signature| first_with.entry(signature).or_insert_with(|| cells[0].clone()).clone());
        cells.push(first.filter(|first| Some(first) != cells[0].as_ref()));
        set.rows.push(cells);
    }
    set
}

/// The status, all cells but the last, and the signature of the problems.
fn row(
    context: &Context,
    state: &State,
    database: &Database,
    health: &Health,
) -> (Status, Vec<Option<String>>, Option<String>) {
    let now_ms = coffer_stdx::time::now_ms();
    let (status, newest) = (health.status(), health.newest.as_ref());
    let backup = newest.map(|newest| &newest.backup);
    let listed = newest.and_then(|newest| newest.listed.as_ref().ok());
    let next_run = coverage::schedules(state, database).filter(|one| !one.paused).filter_map(timing::next_slot).min();
    let tablets = database.tables.values().flat_map(Table::tablets).map(|(_, tablet)| tablet);
    let copy = coverage::schedules(state, database).filter_map(|schedule| {
        Some((copies::copy_lag_ms(state, schedule, Some(database.id), now_ms)?, schedule.spec.properties.get(COPY_TO)?))
    });
    let (copy, drill) = (copy.max(), drills::last_drill(state, database.id));
    let unsaved = unsaved::of(state, database, health, now_ms);
    let (verdict, advice) = verdict::of(health);
    let drilled =
        state.extensions().drilled.get(&database.id).into_iter().flat_map(|all| all.values()).map(|one| one.passed_ms);
    let verified = listed.filter(|listed| listed.health.damage().is_none()).map(|listed| listed.health.verified_ms);
    let read_back_ms = drilled.chain(verified).chain(state.extensions().read_back.get(&database.id).copied()).max();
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
        Some(health.findings.iter().map(|finding| finding.text.as_str()).collect::<Vec<_>>().join("\n")),
        Some(health.causes().into_iter().map(Cause::name).collect::<Vec<_>>().join(",")),
        copy.map(|(_, repository)| repository.clone()),
        copy.map(|(lag_ms, _)| lag_ms.div_ceil(1_000).to_string()),
        drill.and_then(|drill| time(drill.error.as_ref().map_or(drill.passed_ms, |error| error.at_ms))),
        drill.map(|drill| if drill.error.is_some() { "FAILED" } else { "OK" }.to_owned()),
        drill.and_then(|drill| Some(drill.recovery_ms.filter(|_| drill.error.is_none())?.div_ceil(1_000).to_string())),
        unsaved.map(|unsaved| unsaved.age_ms.div_ceil(1_000).to_string()),
        unsaved.and_then(|unsaved| Some(state.repositories.get(&unsaved.archive?)?.name.clone())),
        health.copy.map(|copy| copy.name().to_owned()),
        drill.and_then(|drill| time(drill.passed_ms)),
        Some(verdict.name().to_owned()),
        Some(advice.to_owned()),
        Some(health.unreadable_tablets().to_string()),
        Some(health.leaves_rows_out.to_string()),
        health.former_name.clone(),
        read_back_ms.and_then(time),
        health.archive_check_age.map(|age| age.as_secs().to_string()),
    ];
    (status, cells, verdict::signature(state, database, health))
}
