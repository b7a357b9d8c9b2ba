//! Compares the health of each database with the problems last reported, and logs the differences. The state machine
//! turns those into events. The reported problems are replicated, so a new leader continues where the last one stopped.

use crate::context::Context;
use crate::status::cause::Cause;
use crate::status::coverage::{self, Finding};
use crate::status::health::Monitor;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::notification::{EventKind, Problems};
use coffer_fe_meta::command::{Command, NotificationChange};
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::limits::MAX_EVENT_CHARS;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a poll waits for repositories, so that one that hangs does not delay the other reports.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_DATABASES_PER_ENTRY: usize = 100;

pub(super) async fn lead(context: &Context, monitor: &Monitor) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(state) = context.meta.view(|state| (!state.notifications.is_empty()).then(|| state.clone())) else {
            continue;
        };
        let health = monitor.current_within(context, &state, LOOKUP_TIMEOUT).await;
        let (reported, failed, none) = (&state.notifications.reported, with_failure(&state), Problems::new());
        let dropped = reported.keys().filter(|db| !state.databases.contains_key(db));
        let mut changes: Vec<(DbId, Problems)> = dropped.map(|db| (*db, Problems::new())).collect();
        for (db, health) in &health {
            let before = reported.get(db).unwrap_or(&none);
            let findings =
                health.findings.iter().filter_map(|Finding { cause, text, .. }| Some(((*cause)?, text.as_str())));
            let schedules = || coverage::schedules(&state, &state.databases[db]);
            let jobs = Jobs {
                has_failed: failed.contains(db) || schedules().any(|schedule| schedule.retention_error.is_some()),
                is_halted: state.halted_job(*db).is_some()
                    || schedules().next().is_some() && schedules().all(|schedule| schedule.paused),
            };
            let now = problems(&findings.collect::<Vec<_>>(), jobs, before);
            if !now.keys().eq(before.keys()) {
                changes.push((*db, now));
            }
        }
        for databases in changes.chunks(MAX_DATABASES_PER_ENTRY) {
            let change = NotificationChange::Health { databases: databases.to_vec(), now_ms: now_ms() };
            if let Err(error) = context.meta.propose(Command::Notification(change)).await {
                tracing::warn!(%error, "cannot record a change in the health of backups; the next check tries again");
            }
        }
    }
}

/// The databases whose newest backup job or scheduled run failed, which has been announced as `failed`.
fn with_failure(state: &State) -> BTreeSet<DbId> {
    let mut failed = BTreeSet::new();
    for job in state.backups.values() {
        match state.job_activity(JobRef::Backup(job)) {
            Activity::Failed => drop(failed.insert(job.db)),
            Activity::Finished => drop(failed.remove(&job.db)),
            _ => {}
        }
    }
    let targets = state.schedules.values().flat_map(|schedule| &schedule.targets);
    let names: BTreeSet<&String> = targets.filter(|(_, target)| target.error.is_some()).map(|(name, _)| name).collect();
    failed
        .extend(state.databases.values().filter(|database| names.contains(&database.name)).map(|database| database.id));
    failed
}

/// The state of a database's jobs.
#[derive(Clone, Copy, Default)]
struct Jobs {
    has_failed: bool,
    /// Whether the running job is stalled or paused, or all schedules are paused.
    is_halted: bool,
}

/// The problems to report for these findings, given those reported before. Pure.
fn problems(findings: &[(Cause, &str)], jobs: Jobs, before: &Problems) -> Problems {
    let mut now = Problems::new();
    let mut is_in_doubt = jobs.is_halted;
    for (cause, text) in findings {
        let kind = match cause {
            Cause::Damaged => EventKind::Damaged,
            Cause::Stalled => EventKind::Stalled,
            Cause::Overdue => EventKind::Overdue,
            Cause::Failing | Cause::Unwritable if jobs.has_failed => EventKind::Failed,
            // Whether damage persists is unknown while the repository cannot be read.
            Cause::Unreadable if before.contains_key(&EventKind::Damaged) => EventKind::Damaged,
            Cause::Failing | Cause::Unwritable | Cause::Unreadable | Cause::Unprotected | Cause::Cancelled => {
                is_in_doubt = true;
                continue;
            }
            Cause::Incomplete | Cause::Paused | Cause::Clock => continue,
        };
        now.entry(kind).or_insert_with(|| text.chars().take(MAX_EVENT_CHARS).collect());
    }
    // Cancelling or pausing a stalled job, for example, is no recovery. `Failed` defers that without an event.
    if now.is_empty() && !before.is_empty() && is_in_doubt {
        now.insert(EventKind::Failed, String::new());
    }
    now
}

#[cfg(test)]
mod tests {
    use super::*;
    use EventKind::{Damaged, Failed, Stalled};

    fn after(before: &[EventKind], causes: &[Cause], jobs: Jobs) -> Vec<EventKind> {
        let findings: Vec<_> = causes.iter().map(|cause| (*cause, "why")).collect();
        problems(&findings, jobs, &before.iter().map(|kind| (*kind, String::new())).collect()).into_keys().collect()
    }

    #[test]
    fn only_a_healthy_database_has_recovered() {
        let idle = Jobs::default();
        assert_eq!(after(&[Stalled], &[Cause::Incomplete], idle), []);
        for doubt in [Cause::Cancelled, Cause::Unreadable, Cause::Unprotected, Cause::Unwritable] {
            assert_eq!(after(&[Stalled], &[doubt], idle), [Failed]);
            assert_eq!(after(&[], &[doubt], idle), [], "no recovery may follow what was never announced");
        }
        assert_eq!(after(&[Stalled], &[Cause::Paused], Jobs { is_halted: true, ..idle }), [Failed]);
        assert_eq!(after(&[Damaged], &[Cause::Unreadable], idle), [Damaged]);
        assert_eq!(
            after(&[], &[Cause::Unwritable, Cause::Stalled], Jobs { has_failed: true, ..idle }),
            [Failed, Stalled]
        );
    }
}
