//! Changes to notifications, and the events that jobs and schedules queue for them.
//!
//! An event is queued by the same log entry that causes it, so a fail-over cannot lose it.

use crate::catalog::backup_log::{Entry, kind};
use crate::catalog::notification::{Event, EventKind, Notification, Notifications, Problems, Subject};
use crate::catalog::schedule::{Failure, GLOBAL};
use crate::command::{NotificationChange, Outcome};
use crate::error::{Error, ErrorKind, Result};
use crate::job_summary::{JobSummary, Kind};
use crate::jobs::JobRef;
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{DbId, JobId};

pub(super) fn change(state: &mut State, change: &NotificationChange) -> Result<Outcome> {
    match change {
        NotificationChange::Create { id, name, origin, secrets, events, now_ms } => {
            let (id, name, origin) = (id.clone(), name.clone(), origin.clone());
            let (secrets, events, created_ms) = (secrets.clone(), events.clone(), *now_ms);
            create(state, Notification { id, name, origin, secrets, events, created_ms, ..Notification::default() })?;
        }
        NotificationChange::Drop { name } => {
            let hook = state.notifications.find(name).ok_or_else(|| crate::error::unknown_notification(name))?;
            let id = hook.id.clone();
            state.notifications.hooks.remove(&id);
            if state.notifications.is_empty() {
                state.notifications = Notifications::default();
            }
        }
        NotificationChange::Reseal { id, secrets } => known(state, id)?.secrets.clone_from(secrets),
        NotificationChange::Delivered { id, sequence, dropped, now_ms } => {
            let hook = known(state, id)?;
            hook.delivered += u64::from(hook.outbox.remove(sequence).is_some());
            hook.dropped_reported = hook.dropped_reported.max(*dropped);
            (hook.delivered_ms, hook.error) = (*now_ms, None);
        }
        NotificationChange::Undelivered { id, error, now_ms } => {
            known(state, id)?.error = Some(Failure::new(error, *now_ms));
        }
        NotificationChange::Health { databases, now_ms } => {
            databases.iter().for_each(|(db, problems)| report(state, *db, problems, *now_ms));
        }
    }
    Ok(Outcome::Done)
}

/// Adds a notification, and tells it about the problems that already exist.
fn create(state: &mut State, mut hook: Notification) -> Result<()> {
    if state.notifications.find(&hook.name).is_some() {
        let name = &hook.name;
        return Err(Error::already_exists(format!(
            "Notification '{name}' already exists; drop it or choose another name"
        )));
    }
    if state.notifications.hooks.len() >= limits::MAX_NOTIFICATIONS {
        let most = limits::MAX_NOTIFICATIONS;
        return Err(Error::limit(format!("a cluster has at most {most} notifications; drop one first")));
    }
    for (db, problems) in state.notifications.reported.iter() {
        let Some(database) = state.databases.get(db) else { continue };
        let now_ms = hook.created_ms;
        problem_events(state, &database.name, problems, &Problems::new(), now_ms)
            .iter()
            .for_each(|event| hook.offer(event));
    }
    state.notifications.hooks.insert(hook.id.clone(), hook);
    Ok(())
}

fn known<'a>(state: &'a mut State, id: &String) -> Result<&'a mut Notification> {
    state.notifications.hooks.get_mut(id).ok_or_else(|| Error::not_found("The notification was dropped"))
}

fn publish(state: &mut State, event: &Event) {
    state.notifications.hooks.values_mut().for_each(|hook| hook.offer(event));
}

/// Records a database's problems. Announces the new ones, or a recovery if the last one is gone.
fn report(state: &mut State, db: DbId, problems: &Problems, now_ms: u64) {
    let before = state.notifications.reported.remove(&db).unwrap_or_default();
    let database = state.databases.get(&db).filter(|_| !state.notifications.is_empty());
    let Some(name) = database.map(|database| database.name.clone()) else { return };
    problem_events(state, &name, problems, &before, now_ms).iter().for_each(|event| publish(state, event));
    if !problems.is_empty() {
        state.notifications.reported.insert(db, problems.clone());
    } else if !before.is_empty() {
        let text = format!("Backups of database {name} are healthy again");
        publish(state, &Event::new(EventKind::Recovered, now_ms, &text, of_database(&name)));
    }
}

/// The events for the problems that are not in `before`. A failure gets none here, because its job announced it.
fn problem_events(state: &State, database: &str, problems: &Problems, before: &Problems, now_ms: u64) -> Vec<Event> {
    let new = problems.iter().filter(|(kind, _)| **kind != EventKind::Failed && !before.contains_key(kind));
    let event = |(kind, detail): (&EventKind, &String)| {
        let text = match kind {
            // This event also stands for unreadable tablets, missing rows and missing locks.
            EventKind::Damaged if state.rules >= feature_version::COMPARISONS => {
                format!("Database {database} is at risk: {detail}")
            }
            _ => format!("Backups of database {database} are {}: {detail}", kind.name()),
        };
        Event::new(*kind, now_ms, &text, of_database(database))
    };
    new.map(event).collect()
}

fn of_database(name: &str) -> Subject {
    Subject { database: Some(name.to_owned()), ..Subject::default() }
}

/// Call after a job changed state. Announces its end, unless it was cancelled on purpose.
pub(super) fn after_job_step(state: &mut State, id: JobId) {
    let job = state.job_summary(id).filter(|job| !job.is_active && !state.notifications.is_empty());
    let Some(event) = job.and_then(|job| end_of(state, &job, false)) else { return };
    // Damage must not pass unnoticed by a notification that asks only for failures.
    let as_failure = Event { kind: EventKind::Failed, ..event.clone() };
    for hook in state.notifications.hooks.values_mut() {
        let wants_failure = event.kind == EventKind::Damaged && !hook.events.contains(&EventKind::Damaged);
        hook.offer(if wants_failure { &as_failure } else { &event });
    }
}

/// Announces that a metadata recovery cancelled a job.
pub(super) fn job_interrupted(state: &mut State, id: JobId) {
    if let Some(event) = state.job_summary(id).and_then(|job| end_of(state, &job, true)) {
        publish(state, &event);
    }
}

/// Announces a stall, unless the health of a database covers it, as it does for backups, restores and scheduled copies.
pub(super) fn job_stalled(state: &mut State, id: JobId) {
    let is_covered = |job: &JobSummary<'_>| job.database.is_some() || job.kind == Kind::Copy && job.schedule.is_some();
    let Some((job, stall)) =
        state.job_summary(id).filter(|job| !is_covered(job)).and_then(|job| Some((job, job.stall?)))
    else {
        return;
    };
    let text = format!("{} is stalled: {}", title(&job), stall.error.message);
    let event = Event::new(EventKind::Stalled, stall.since_ms, &text, subject(state, &job));
    publish(state, &event);
}

fn end_of(state: &State, job: &JobSummary<'_>, cancel_is_failure: bool) -> Option<Event> {
    let (what, damaged) = (title(job), job.damaged_objects);
    let warning = job.warnings.first().filter(|_| job.kind != Kind::Copy || state.rules >= feature_version::LIFE_CYCLE);
    let (kind, text) = match (job.error, warning) {
        _ if job.parent.is_some() || job.is_continued => return None,
        (Some(error), _) if error.kind == ErrorKind::Cancelled.name() && !cancel_is_failure => return None,
        (Some(error), _) => (EventKind::Failed, format!("{what} failed: {}", error.message)),
        (None, _) if state.backups.get(&job.id).is_some_and(|backup| backup.is_for_migration()) => return None,
        (None, _) if damaged > 0 => {
            (EventKind::Damaged, format!("{what} found {damaged} damaged object(s); see SHOW VERIFY"))
        }
        (None, Some(warning)) => (EventKind::Finished, format!("{what} finished with a warning: {warning}")),
        (None, None) => (EventKind::Finished, format!("{what} finished")),
    };
    Some(Event::new(kind, job.finished_ms, &text, subject(state, job)))
}

fn title(job: &JobSummary<'_>) -> String {
    let (id, label, (_, repository)) = (job.id, job.label, job.repository);
    let (database, source) = (job.database.map_or("", |(_, name)| name), job.source.map_or("", |(_, name)| name));
    match job.kind {
        Kind::Backup => format!("Backup {label} of database {database} to repository {repository}"),
        Kind::Restore => format!("Restore of {label} from repository {repository} into database {database}"),
        Kind::Verify | Kind::Repair => format!("Verification {id} of repository {repository}"),
        Kind::Drill => format!("Restore drill {id} of repository {repository}"),
        Kind::Copy => format!("Copy {id} from repository {source} to {repository}"),
    }
}

fn subject(state: &State, job: &JobSummary<'_>) -> Subject {
    let verified = state.verifications.get(&job.id).and_then(|job| job.schedule());
    let is_dropped = verified.is_some_and(|schedule| !state.schedules.contains_key(schedule));
    Subject {
        database: job.database.map(|(_, name)| name.to_owned()),
        repository: Some(job.repository.1.to_owned()),
        schedule: job.schedule.filter(|_| !is_dropped).map(str::to_owned),
        job_kind: Some(job.kind.family().name().to_owned()),
        job_id: Some(job.id),
        label: Some(job.label.to_owned()).filter(|label| !label.is_empty()),
    }
}

/// Announces the losses that a scheduled backup has found.
pub(super) fn shrunk(state: &mut State, id: JobId, news: &str) {
    let Some(job) = state.backups.get(&id) else { return };
    let subject = subject(state, &state.summarize(JobRef::Backup(job)));
    let text = format!("Database {} has shrunk: {news}", job.db_name);
    let event = Event::new(EventKind::Shrunk, job.times.created, &text, subject);
    publish(state, &event);
}

/// Announces that a scheduled database has been dropped, or has lost its last table, since the snapshot `label`.
pub(super) fn vanished(state: &mut State, schedule: &String, database: &str, label: String, now_ms: u64) {
    let Some(spec) = state.schedules.get(schedule).map(|found| &found.spec) else { return };
    let what = if state.find_database(database).is_some() { "lost all its tables" } else { "was dropped" };
    let text = format!("Database {database} has shrunk: after snapshot {label}, it {what}");
    let repository = state.repositories.get(&spec.repository).map(|found| found.name.clone());
    let subject =
        Subject { repository, schedule: Some(spec.name.clone()), label: Some(label), ..of_database(database) };
    publish(state, &Event::new(EventKind::Shrunk, now_ms, &text, subject));
}

/// Announces a log entry that reduces what can be restored.
pub(super) fn weakened(state: &mut State, entry: &Entry) {
    let Entry { user, label, repository, schedule, detail, .. } = entry;
    let text = match entry.kind.as_str() {
        kind::DROP if label.is_empty() => format!("User {user} deleted all snapshots in repository {repository}"),
        kind::DROP => format!("User {user} dropped snapshot {label} in repository {repository}"),
        kind::RELEASE => format!("User {user} released the hold on snapshot {label} in repository {repository}"),
        _ if schedule.is_empty() => format!("User {user} weakened repository {repository}: {detail}"),
        _ => format!("User {user} weakened schedule {schedule}: {detail}"),
    };
    let [database, repository, schedule, label] =
        [&entry.database, repository, schedule, label].map(|name| Some(name.clone()).filter(|name| !name.is_empty()));
    let subject = Subject { database, repository, schedule, label, ..Subject::default() };
    publish(state, &Event::new(EventKind::Weakened, entry.at_ms, &text, subject));
}

/// Announces that replicas of replaced tablets have been set aside.
pub(super) fn replicas_returned(state: &mut State, db: DbId, news: &str, now_ms: u64) {
    let subject = state.databases.get(&db).map(|database| of_database(&database.name)).unwrap_or_default();
    publish(state, &Event::new(EventKind::Damaged, now_ms, &format!("Lost replicas have returned: {news}"), subject));
}

/// Announces a failed retention pass, unless the previous one failed too.
pub(super) fn retention_failed(state: &mut State, id: &str, error: &Failure) {
    let Some(schedule) = state.schedules.get(&id.to_owned()).filter(|one| one.retention_error.is_none()) else {
        return;
    };
    let subject = Subject {
        database: schedule.spec.database.clone(),
        repository: state.repositories.get(&schedule.spec.repository).map(|repository| repository.name.clone()),
        schedule: Some(schedule.spec.name.clone()),
        ..Subject::default()
    };
    let text = format!("Retention of schedule {} failed: {}", schedule.spec.name, error.message);
    publish(state, &Event::new(EventKind::Failed, error.at_ms, &text, subject));
}

/// Announces that a scheduled run could not start, once however often the run is retried.
pub(super) fn run_not_started(state: &mut State, id: &str, database: &str, ticket: u64, error: &str, now_ms: u64) {
    let id = id.to_owned();
    let Some(schedule) = state.schedules.get(&id).filter(|_| !state.notifications.is_empty()) else { return };
    let unstarted = &mut state.notifications.unstarted;
    unstarted.retain(|id, _| state.schedules.contains_key(id));
    let mut tickets = unstarted.remove(&id).unwrap_or_default();
    let is_new = tickets.insert(database.to_owned(), ticket) != Some(ticket);
    if tickets.len() > schedule.targets.len() {
        tickets.retain(|name, _| schedule.targets.contains_key(name));
    }
    unstarted.insert(id, tickets);
    if !is_new {
        return;
    }
    let name = &schedule.spec.name;
    let what = if database == GLOBAL { "global snapshot".to_owned() } else { format!("backup of database {database}") };
    let subject = Subject {
        database: (database != GLOBAL).then(|| database.to_owned()),
        repository: state.repositories.get(&schedule.spec.repository).map(|repository| repository.name.clone()),
        schedule: Some(name.clone()),
        ..Subject::default()
    };
    let text = format!("Schedule {name} could not start its {what}: {error}");
    publish(state, &Event::new(EventKind::Failed, now_ms, &text, subject));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::catalog::job::JobError;
    use crate::catalog::verify::{Share, VerifyMode, VerifyResult, VerifySpec, VerifyTarget};
    use crate::command::{Command, VerifyChange};
    use EventKind::{Damaged, Failed, Finished, Overdue, Recovered, Stalled};

    fn create(name: &str, events: &[EventKind]) -> Command {
        Command::Notification(NotificationChange::Create {
            id: name.to_owned(),
            name: name.to_owned(),
            origin: "http://h".to_owned(),
            secrets: Default::default(),
            events: events.iter().copied().collect(),
            now_ms: 1,
        })
    }

    fn queued(sample: &Sample, name: &str) -> Vec<EventKind> {
        sample.state.notifications.find(name).unwrap().outbox.values().map(|event| event.kind).collect()
    }

    fn health(sample: &mut Sample, kinds: &[EventKind]) {
        let databases = vec![(sample.db, kinds.iter().map(|kind| (*kind, "why".to_owned())).collect())];
        sample.ok(&Command::Notification(NotificationChange::Health { databases, now_ms: 2 }));
    }

    #[test]
    fn a_failure_is_announced_once_and_a_cancel_is_not() {
        let mut sample = Sample::new();
        sample.ok(&create("all", &EventKind::ALL));
        sample.ok(&create("good", &[Finished]));
        for kind in ["CANCELLED", "TIMEOUT"] {
            let error = JobError { kind: kind.to_owned(), message: "x".repeat(5_000) };
            let cancel = Command::CancelJob { job: sample.backup(), error, now_ms: 1 };
            sample.ok(&cancel);
            sample.refused(&cancel);
        }
        assert_eq!((queued(&sample, "all"), queued(&sample, "good")), (vec![Failed], vec![]));
        assert_eq!(sample.state.notifications.find("all").unwrap().outbox[&1].text.len(), limits::MAX_EVENT_CHARS);
        sample.backup();
        crate::apply::begin_epoch(&mut sample.state, 1_000_000);
        assert_eq!(queued(&sample, "all"), [Failed, Failed], "nobody asked for the recovery to cancel the job");
    }

    #[test]
    fn a_verification_that_finds_damage_is_never_reported_as_finished() {
        let mut sample = Sample::new();
        sample.ok(&create("all", &EventKind::ALL));
        sample.ok(&create("jobs", &[Failed, Finished]));
        for damaged_objects in [0, 2] {
            let (repository, target) = (sample.repository, VerifyTarget::Repository);
            let spec = VerifySpec { repository, target, mode: VerifyMode::Repair, share: Share::All, timeout_s: 1 };
            let job = JobId(sample.create(&Command::Verify { change: VerifyChange::Create(spec), now_ms: 1 }));
            let result = VerifyResult { damaged_objects, ..VerifyResult::default() };
            sample.ok(&Command::Verify { change: VerifyChange::Finish { job, result }, now_ms: 2 });
        }
        assert_eq!(
            (queued(&sample, "all"), queued(&sample, "jobs")),
            (vec![Finished, Damaged], vec![Finished, Failed])
        );
    }

    #[test]
    fn each_change_of_health_is_announced_once() {
        let mut sample = Sample::new();
        sample.ok(&create("first", &EventKind::ALL));
        for kinds in [&[][..], &[Stalled], &[Stalled], &[Stalled, Overdue], &[Failed, Overdue]] {
            health(&mut sample, kinds);
        }
        sample.ok(&create("late", &EventKind::ALL));
        for kinds in [&[Failed][..], &[], &[]] {
            health(&mut sample, kinds);
        }
        assert_eq!(queued(&sample, "first"), [Stalled, Overdue, Recovered]);
        assert_eq!(queued(&sample, "late"), [Overdue, Recovered]);
        let json = serde_json::to_string(&sample.state.notifications).unwrap();
        assert_eq!(serde_json::from_str::<Notifications>(&json).unwrap(), sample.state.notifications);
    }

    #[test]
    fn a_full_outbox_drops_routine_events_first_and_counts_them() {
        let mut hook = Notification { events: EventKind::ALL.into(), ..Notification::default() };
        let event = |kind| Event::new(kind, 1, "", Subject::default());
        [Failed, Finished].into_iter().for_each(|kind| hook.offer(&event(kind)));
        (1..limits::MAX_OUTBOX_EVENTS).for_each(|_| hook.offer(&event(Stalled)));
        assert_eq!((hook.dropped, hook.outbox.contains_key(&1), hook.outbox.contains_key(&2)), (1, true, false));
        hook.offer(&event(Stalled));
        assert_eq!(
            (hook.dropped, hook.outbox.contains_key(&1), hook.outbox.len()),
            (2, false, limits::MAX_OUTBOX_EVENTS)
        );
    }

    #[test]
    fn names_are_unique_and_the_number_is_limited() {
        let mut sample = Sample::new();
        (0..limits::MAX_NOTIFICATIONS).for_each(|number| drop(sample.ok(&create(&format!("n{number}"), &[Failed]))));
        sample.refuses(&create("n0", &[Failed]), ErrorKind::AlreadyExists, "already exists");
        sample.refuses(&create("more", &[Failed]), ErrorKind::Limit, "at most 32");
        let drop = Command::Notification(NotificationChange::Drop { name: "more".to_owned() });
        sample.refuses(&drop, ErrorKind::NotFound, "'more' does not exist");
    }
}
