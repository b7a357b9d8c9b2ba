//! Compares the health of each database with the problems last reported, and logs the differences. The state machine
//! turns those into events. The reported problems are replicated, so a new leader continues where the last one stopped.

use crate::context::Context;
use crate::status::cause::Cause;
use crate::status::coverage;
use crate::status::health::Monitor;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::notification::{EventKind, Problems};
use coffer_fe_meta::command::{Command, NotificationChange};
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::limits::MAX_EVENT_CHARS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::DbId;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;
use std::time::Duration;

/// A check waits this long, to cover a burst of changes and to let a new leader reach its brokers.
const CHECK_DELAY: Duration = Duration::from_secs(2);
/// The time between checks without a log entry. A backup can become overdue, and another cluster can drop it.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a check waits for repositories, so that one that hangs does not delay the other reports.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// A table that cannot be read is announced after this long, so that a quick restart of a backend is not.
const OUTAGE_DELAY: Duration = Duration::from_secs(5);
/// The causes that are announced as `damaged`.
const DAMAGE: [Cause; 4] = [Cause::Damaged, Cause::Unavailable, Cause::SetAside, Cause::Unlocked];
const CAUSES: &str = ". Causes: ";
const MAX_DATABASES_PER_ENTRY: usize = 100;

#[derive(Clone)]
pub(crate) struct Transitions {
    pub(crate) context: Context,
    pub(crate) monitor: Monitor,
    /// The index of the last log entry when the last check started.
    pub(crate) checked: u64,
}

impl Duty for Transitions {
    type Key = ();

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, ()>) {
        let applied = *self.context.meta.applied().borrow();
        let interval = if applied == self.checked { IDLE_INTERVAL } else { Duration::ZERO };
        if !state.notifications.is_empty() && plan.has_waited(&(), interval) {
            self.checked = applied;
            plan.start(());
        }
    }

    async fn run(self, (): (), _: u64) -> Result<()> {
        let Transitions { context, monitor, .. } = self;
        tokio::time::sleep(CHECK_DELAY).await;
        let state = context.meta.view(State::clone);
        let health = monitor.current_within(&context, &state, LOOKUP_TIMEOUT).await;
        let (reported, failed, none) = (&state.notifications.reported, with_failure(&state), Problems::new());
        let dropped = reported.keys().filter(|db| !state.databases.contains_key(db));
        let mut changes: Vec<(DbId, Problems)> = dropped.map(|db| (*db, Problems::new())).collect();
        let faults = monitor.problems(&context, &state, &health);
        let lines = Vec::from_iter(faults.iter().map(|problem| (problem, problem.line())));
        for (db, health) in &health {
            let before = reported.get(db).unwrap_or(&none);
            let findings = health.causes().into_iter().filter_map(|cause| {
                lines.iter().find(|(problem, _)| problem.explains(*db, cause)).map(|(_, line)| (cause, line.as_str()))
            });
            let is_brief = health.unreadable.lasted < OUTAGE_DELAY && !before.contains_key(&EventKind::Damaged);
            let findings = findings.filter(|(cause, _)| !(is_brief && *cause == Cause::Unavailable));
            let schedules = || coverage::schedules(&state, &state.databases[db]);
            let jobs = Jobs {
                has_failed: failed.contains(db) || schedules().any(|schedule| schedule.retention_error.is_some()),
                is_halted: health.unreadable_tablets() > 0
                    || coverage::halted_jobs(&state, &state.databases[db]).next().is_some()
                    || schedules().next().is_some() && schedules().all(|schedule| schedule.paused),
            };
            let findings = Vec::from_iter(findings);
            changes.extend(
                updates(&findings, problems(&findings, jobs, before), before).into_iter().map(|now| (*db, now)),
            );
        }
        for databases in changes.chunks(MAX_DATABASES_PER_ENTRY) {
            let change = NotificationChange::Health { databases: databases.to_vec(), now_ms: now_ms() };
            context.meta.propose(Command::Notification(change)).await?;
        }
        Ok(())
    }
}

/// The databases whose newest backup job or scheduled run failed, which has been announced as `failed`.
fn with_failure(state: &State) -> BTreeSet<DbId> {
    let mut failed = BTreeSet::new();
    for job in state.backups.values().filter(|job| !job.is_for_migration()) {
        match state.job_activity(JobRef::Backup(job)) {
            Activity::Failed if !state.summarize(JobRef::Backup(job)).is_continued => drop(failed.insert(job.db)),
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
    /// Whether the running job is stalled or paused, all schedules are paused, or a table cannot be read.
    is_halted: bool,
}

/// The reports that lead from `before` to `now`. Pure.
///
/// Several causes share the event `damaged`, and one that lasts for days must not silence another. So the reported text
/// ends with the causes, unless that is only DAMAGED, and a new cause first withdraws the old report.
fn updates(findings: &[(Cause, &str)], mut now: Problems, before: &Problems) -> Vec<Problems> {
    let damage = Vec::from_iter(findings.iter().filter(|(cause, _)| DAMAGE.contains(cause)));
    let reported = before
        .get(&EventKind::Damaged)
        .map(|text| text.rsplit_once(CAUSES).map_or(Cause::Damaged.name(), |(_, names)| names));
    let known = BTreeSet::from_iter(reported.into_iter().flat_map(|names| names.split(", ")));
    let current = BTreeSet::from_iter(damage.iter().map(|(cause, _)| cause.name()));
    let new = damage.iter().find(|(cause, _)| !known.contains(cause.name()));
    if let Some((_, text)) = new.or(damage.first()) {
        let names = Vec::from_iter(current.iter().copied()).join(", ");
        let suffix = if names == Cause::Damaged.name() { String::new() } else { format!("{CAUSES}{names}") };
        now.insert(EventKind::Damaged, format!("{text:.MAX_EVENT_CHARS$}{suffix}"));
    }
    if new.is_some() && reported.is_some() {
        let mut withdrawn = before.clone();
        withdrawn.remove(&EventKind::Damaged);
        withdrawn.entry(EventKind::Failed).or_default();
        return vec![withdrawn, now];
    }
    let has_changed = !now.keys().eq(before.keys()) || !current.is_empty() && current != known;
    Vec::from_iter(has_changed.then_some(now))
}

/// The problems to report for these findings, given those reported before. Pure.
fn problems(findings: &[(Cause, &str)], jobs: Jobs, before: &Problems) -> Problems {
    let mut now = Problems::new();
    let mut is_in_doubt = jobs.is_halted;
    for (cause, text) in findings {
        let kind = match cause {
            Cause::Damaged | Cause::Unavailable | Cause::SetAside | Cause::Unlocked => EventKind::Damaged,
            Cause::Stalled => EventKind::Stalled,
            Cause::Overdue | Cause::StandbyBehind => EventKind::Overdue,
            Cause::Failing | Cause::Unwritable if jobs.has_failed => EventKind::Failed,
            // Whether damage persists is unknown while the repository cannot be read.
            Cause::Unreadable if before.contains_key(&EventKind::Damaged) => EventKind::Damaged,
            Cause::Failing | Cause::Unwritable | Cause::Unreadable | Cause::Unprotected | Cause::Cancelled => {
                is_in_doubt = true;
                continue;
            }
            Cause::Incomplete | Cause::Paused | Cause::Clock | Cause::Slow => continue,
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

    #[test]
    fn a_lasting_cause_of_damage_does_not_silence_a_new_one() {
        let (aside, dead) = ((Cause::SetAside, "aside"), (Cause::Unavailable, "dead"));
        let (mut reported, mut announced) = (Problems::new(), Vec::new());
        for findings in [&[aside][..], &[aside], &[aside, dead], &[aside, dead], &[aside], &[aside, dead]] {
            for now in updates(findings, problems(findings, Jobs::default(), &reported), &reported) {
                assert!(!now.is_empty(), "that would announce a recovery");
                let text = now.get(&EventKind::Damaged).filter(|_| !reported.contains_key(&EventKind::Damaged));
                announced.extend(text.and_then(|text| text.split('.').next()).map(str::to_owned));
                reported = now;
            }
        }
        assert_eq!(announced, ["aside", "dead", "dead"]);
    }
}
