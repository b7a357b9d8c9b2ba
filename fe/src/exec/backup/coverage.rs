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
use coffer_fe_backup::status::verdict::Verdict;
use coffer_fe_backup::status::{copies, drills, runs, unsaved, verdict};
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

/// How long `/status` waits for the repositories.
const PATIENCE: Duration = Duration::from_secs(25);
/// How long it waits for a listing that is known to take longer than that, if it has a recent one.
const SHORT_PATIENCE: Duration = Duration::from_millis(700);
/// How long it waits for a new check of a repository that has failed.
const RECHECK_PATIENCE: Duration = Duration::from_secs(2);
const NOT_READ: &str = "Its newest backup has not been read yet, because the repositories answer slowly";
const NOT_READ_ADVICE: &str =
    "ask again, because the leader goes on reading; SHOW PROC \"/protection\" waits for the answer";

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

/// Whether the newest backups were looked up recently enough to vouch for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookups {
    Current,
    /// The lookups that were due have not ended, so the health rests on older ones or on none.
    Pending,
}

/// One row per database, most urgent first, or only that of the database `name` if it is not empty.
pub(in crate::exec) async fn show(context: &Context, session: &Session, name: &str) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let (state, monitor, backup) = (context.meta.view(State::clone), context.jobs.monitor(), context.backup());
    let health = match name {
        "" => monitor.fresh(&backup, &state).await,
        _ => monitor.fresh_of(&backup, &state, state.database(name)?).await,
    };
    Ok(Answer::Rows(with_own_damage(context, rows(context, &state, &health, Lookups::Current))))
}

/// Like [`show`], but reuses the leader's recent lookups. Adds their age and each database's recovery window.
pub(in crate::exec) async fn status(context: &Context, session: &Session) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let (state, monitor, backup) = (&context.meta.view(State::clone), context.jobs.monitor(), &context.backup());
    let recent = state.databases.values().flat_map(|db| coverage::recent_repositories(state, db));
    let archives = state.schedules.values().filter(|one| one.spec.is_continuous()).map(|one| one.spec.repository);
    let used = BTreeSet::from_iter(recent.chain(archives));
    let listings = used.iter().filter_map(|id| state.repositories.get(id)).map(|one| {
        windows::recent(backup, one, SHORT_PATIENCE, PATIENCE).map(|found| (one.name.clone(), found)).boxed()
    });
    let ((health, lookups), listings) =
        futures::join!(health_in_time(context, state).boxed(), join_all(Vec::from_iter(listings)));
    let (mut set, listings) = (rows(context, state, &health, lookups), BTreeMap::from_iter(listings));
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
            cell("ArchiveRepository").and(window).and_then(|one| time(one.continuous_ms?.next_multiple_of(1_000))),
            listing.map(|one| one.read_at.elapsed().as_secs().to_string()),
            listing.and_then(|one| Some(one.by_database.as_ref().err()?.to_string())),
        ];
        row.extend(added);
    }
    Ok(Answer::Rows(with_own_damage(context, set)))
}

/// Appends how many of each database's own snapshots are damaged, because `Verdict` counts any damage in its repository.
fn with_own_damage(context: &Context, mut set: RowSet) -> RowSet {
    let (counts, causes) =
        (context.jobs.monitor().damaged_snapshots(), COLUMNS.iter().position(|name| *name == "Cause"));
    set.columns.push("DamagedSnapshots".to_owned());
    for row in &mut set.rows {
        let is_damaged = causes.and_then(|at| row[at].as_ref()).is_some_and(|all| all.contains(Cause::Damaged.name()));
        let known = counts.as_ref().filter(|counts| !is_damaged || !counts.is_empty());
        let count = known.zip(row[0].as_ref()).map(|(counts, name)| counts.get(name).copied().unwrap_or(0));
        row.push(count.map(|count| count.to_string()));
    }
    set
}

/// Checks the repositories that have failed their last check, a schedule or a job, which is otherwise done once a minute. An
/// operator who has just mounted one again would else still be told to mount it.
async fn recheck_suspects(context: &Context, state: &State) {
    let failing = state.schedules.values().filter(|one| runs::has_problem(state, one)).map(|one| one.spec.repository);
    let stalled = state
        .job_conditions
        .keys()
        .filter_map(|job| state.job_summary(*job))
        .filter(|job| job.is_active && job.stall.is_some());
    let failing = BTreeSet::from_iter(failing.chain(stalled.flat_map(|job| job.repositories())));
    let is_suspect = |id| failing.contains(&id) || context.backends.repository_fault(id).is_some();
    let suspects = Vec::from_iter(state.repositories.values().filter(|one| is_suspect(one.id)).cloned());
    if tokio::time::timeout(RECHECK_PATIENCE, context.backends.check_repositories(&context.meta, &suspects))
        .await
        .is_err()
    {
        tracing::debug!("reporting the last check of a repository that does not answer");
    }
}

/// Waits up to [`PATIENCE`] for the lookups that are due. After that they continue for the next caller.
pub(super) async fn health_in_time(context: &Context, state: &State) -> (BTreeMap<DbId, Health>, Lookups) {
    let (monitor, backup) = (context.jobs.monitor(), &context.backup());
    recheck_suspects(context, state).boxed().await;
    if let Ok(health) = tokio::time::timeout(PATIENCE, monitor.current_within(backup, state, Duration::MAX)).await {
        return (health, Lookups::Current);
    }
    let mut all = monitor.current_within(backup, state, Duration::ZERO).await;
    for (db, health) in &mut all {
        // An outdated lookup proves neither that a repository is unreadable now, nor that a later backup is missing.
        let latest = coverage::candidates(state, &state.databases[db]).into_iter().next();
        let is_behind = health.newest.as_ref().is_some_and(|found| Some(&found.backup) != latest.as_ref());
        health.findings.retain(|finding| match finding.cause {
            Some(Cause::Unreadable) => false,
            Some(Cause::Overdue) => !is_behind,
            _ => true,
        });
    }
    (all, Lookups::Pending)
}

/// The verdict and advice for a database whose newest backup has not been read yet. A known problem still counts.
fn while_unread((verdict, advice): (Verdict, &'static str)) -> (Verdict, &'static str) {
    if verdict < Verdict::Unknown { (verdict, advice) } else { (Verdict::Unknown, NOT_READ_ADVICE) }
}

fn rows(context: &Context, state: &State, health: &BTreeMap<DbId, Health>, lookups: Lookups) -> RowSet {
    let mut rows: Vec<_> =
        state.databases.values().filter_map(|db| Some(row(context, state, db, health.get(&db.id)?, lookups))).collect();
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
    lookups: Lookups,
) -> (Status, Vec<Option<String>>, Option<String>) {
    let now_ms = coffer_stdx::time::now_ms();
    let newest = health.newest.as_ref();
    let unread = (lookups == Lookups::Pending && newest.is_some()).then_some(NOT_READ);
    let (status, (verdict, advice)) = match unread {
        Some(_) => (health.status().min(Status::Unknown), while_unread(verdict::of(health))),
        None => (health.status(), verdict::of(health)),
    };
    let backup = newest.map(|newest| &newest.backup);
    let listed = newest.and_then(|newest| newest.listed.as_ref().ok());
    let next_run = coverage::schedules(state, database).filter(|one| !one.paused).filter_map(timing::next_slot).min();
    let tablets = database.tables.values().flat_map(Table::tablets).map(|(_, tablet)| tablet);
    let copy = coverage::schedules(state, database).filter_map(|schedule| {
        Some((copies::copy_lag_ms(state, schedule, Some(database.id), now_ms)?, schedule.spec.properties.get(COPY_TO)?))
    });
    let (copy, drill) = (copy.max(), drills::last_drill(state, database.id));
    let unsaved = unsaved::of(state, database, health, now_ms);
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
        Some(health.findings.iter().map(|finding| finding.text.as_str()).chain(unread).collect::<Vec<_>>().join("\n")),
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
    (status, cells, verdict::signature(state, database, health).or(unread.map(str::to_owned)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_has_not_been_read_is_not_safe_and_hides_no_known_problem() {
        for verdict in [Verdict::Safe, Verdict::Check, Verdict::Moved] {
            assert_eq!(while_unread((verdict, "")), (Verdict::Unknown, NOT_READ_ADVICE));
        }
        assert_eq!(while_unread((Verdict::AtRisk, "repair it")), (Verdict::AtRisk, "repair it"));
    }
}
