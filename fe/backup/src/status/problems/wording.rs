//! How each culprit is named and described, and what the operator has to do about it. Pure.

use super::Scene;
use super::culprit::Culprit;
use super::outages::NodeFault;
use super::symptom::Symptom;
use crate::status::cause::Cause;
use crate::status::newest::{DamagedSnapshot, MAX_NAMED_SNAPSHOTS};
use coffer_fe_meta::catalog::cluster::Access;
use coffer_proto::ids::RepositoryId;
use coffer_stdx::ErrorKind;
use std::collections::BTreeSet;

/// The kind of a problem that makes rows missing or unreadable, unless a node is to blame.
const ROWS: &str = "ROWS";
const MAX_SUMMARY_CHARS: usize = 300;
const MAX_DETAIL_CHARS: usize = 2_000;
/// The nodes or snapshots that a sentence names.
const MAX_NAMED: usize = 3;
const SAME_STEPS: &str = "The steps of an earlier problem end this one too";
const IF_REPLACED: &str =
    "If it is lost for good, or was added again under a new address, use ALTER SYSTEM DROPP BACKEND";
const IF_LOST: &str = "If its data is lost for good, see EXPLAIN RESTORE LOST TABLETS";

pub(super) struct Words {
    pub(super) kind: &'static str,
    pub(super) misses_rows: bool,
    pub(super) subject: String,
    /// Its first sentence is the summary.
    pub(super) text: String,
    /// Without a full stop. It is empty if the steps are all that is needed.
    pub(super) advice: String,
    /// The affected databases, if they are not those of the symptoms.
    pub(super) databases: Option<BTreeSet<String>>,
}

fn words(kind: &'static str, subject: impl Into<String>, text: impl Into<String>, advice: &str) -> Words {
    Words {
        kind,
        misses_rows: kind == ROWS,
        subject: subject.into(),
        text: text.into(),
        advice: advice.to_owned(),
        databases: None,
    }
}

pub(super) fn of(scene: Scene<'_>, culprit: &Culprit, symptoms: &[Symptom]) -> Words {
    let (state, first) = (scene.state, symptoms.first());
    let (text, cause) = (first.map_or("", |one| one.text.as_str()), first.map(|one| one.cause));
    let schedule =
        |id: &String| format!("schedule {}", state.schedules.get(id).map_or("", |one| one.spec.name.as_str()));
    let drills = |id: &RepositoryId| format!("drills of {}", repository(scene, *id));
    let (kind, subject, text) = match culprit {
        Culprit::DownBackends | Culprit::CutOffBackends | Culprit::FailedDisks | Culprit::FullDisks => {
            return of_backends(scene, culprit, symptoms);
        }
        Culprit::Repository(id) => return of_repository(scene, *id, text),
        Culprit::Damage(id) => return of_damage(scene, *id, symptoms),
        Culprit::SetAside => (ROWS, "missing rows".to_owned(), before(text, "; ").to_owned()),
        Culprit::LostTablets => {
            let text = symptoms.iter().find(|one| one.cause == Cause::Damaged).map_or(text, |one| one.text.as_str());
            (ROWS, "lost tablets".to_owned(), before(text, "; ").to_owned())
        }
        Culprit::WrongRows(id) => {
            ("DAMAGE", repository(scene, *id), "A drill restored other rows than were backed up".to_owned())
        }
        Culprit::Replicas => (ROWS, "tablets".to_owned(), text.to_owned()),
        Culprit::Brokers(name) => {
            let down = scene.outages.down_brokers.get(name).map_or(&[][..], Vec::as_slice);
            let subject = format!("broker {name} {}", first_few(down.iter().map(|(address, _)| address.as_str())));
            ("BROKER", subject, format!("It is down: {}", first_fault(down)))
        }
        Culprit::Cutover(_) => ("CUTOVER", "cutover".to_owned(), before(text, ". ").to_owned()),
        Culprit::Job(id) => {
            let kind = state.job_summary(*id).map_or("", |job| job.kind.name()).to_uppercase();
            ("JOB", format!("{kind} job {id}"), text.to_owned())
        }
        Culprit::Schedule(id) | Culprit::SlowPass(id) => ("SCHEDULE", schedule(id), text.to_owned()),
        Culprit::Drills(id) => ("DRILL", drills(id), text.to_owned()),
        Culprit::DrillLimit(id) => ("DRILL", drills(id), before(text, "; ").to_owned()),
        Culprit::Lock(id) => ("LOCK", repository(scene, *id), text.to_owned()),
        Culprit::LostCopies(id) => ("COPY", repository(scene, *id), before(text, "; ").to_owned()),
        Culprit::Recovery => ("BACKUPS", "recovery".to_owned(), text.to_owned()),
        Culprit::Backups(_) => ("BACKUPS", databases(scene, symptoms), text.to_owned()),
        Culprit::Standby(_) => ("STANDBY", format!("standby of {}", databases(scene, symptoms)), text.to_owned()),
        Culprit::Clock => ("CLOCK", "clock".to_owned(), text.to_owned()),
        Culprit::Unmarked(id) => {
            ("CLOCK", repository(scene, *id), "Times that a wrong clock gave may not be marked there yet".to_owned())
        }
        Culprit::FailingNotification(name) | Culprit::OverflowedNotification(name) => {
            let hook = state.notifications.find(name);
            let text = match (culprit, hook.and_then(|hook| hook.error.as_ref())) {
                (Culprit::FailingNotification(_), Some(error)) => {
                    format!("Events cannot be delivered: {}", error.message)
                }
                _ => format!("{} event(s) were dropped", hook.map_or(0, |hook| hook.dropped)),
            };
            ("NOTIFICATION", format!("notification {name}"), text)
        }
    };
    words(kind, subject, text, advice(scene, culprit, cause))
}

/// `cause` is that of the most telling symptom.
fn advice(scene: Scene<'_>, culprit: &Culprit, cause: Option<Cause>) -> &'static str {
    match culprit {
        Culprit::LostTablets => {
            "Make sure that their disks cannot come back. EXPLAIN RESTORE LOST TABLETS shows which changes a restore would lose"
        }
        Culprit::WrongRows(_) => {
            "Check the live rows first, because an older snapshot may be the only place that has the right ones. See SHOW VERIFY"
        }
        Culprit::Replicas => "Check the replicas with SHOW TABLETS. If they are lost, see EXPLAIN RESTORE LOST TABLETS",
        Culprit::Brokers(_) => {
            "Run systemctl status coffer-broker on its host and start it, or repair the link that SHOW PROC \"/links\" lists"
        }
        Culprit::Cutover(_) => "Make sure that cofferctl migrate --cutover is no longer running",
        Culprit::DrillLimit(_) => "Raise drill_space_limit with ALTER BACKUP SCHEDULE",
        Culprit::Lock(_) => "Let the cluster lock objects, or set object_lock.retention with ALTER REPOSITORY",
        Culprit::Recovery => "Remove the cause that SHOW RESTORE gives, and repeat RESTORE ALL DATABASES",
        Culprit::Backups(_) if scene.state.repositories.values().all(|one| one.read_only) => {
            "Create a repository that can be written; see HELP CREATE REPOSITORY"
        }
        Culprit::Standby(_) if cause == Some(Cause::Failing) => {
            "Run one pass of cofferctl migrate with --restore-property force_download=true"
        }
        Culprit::Standby(_) => "Start cofferctl migrate --follow, or remove the cause that it prints",
        Culprit::SlowPass(_) => "Make sure that the repository cannot get more bandwidth",
        Culprit::Clock => "Check the time on every frontend. If it is right, this ends within a day",
        Culprit::Unmarked(_) => {
            "Check again in a few minutes, or when the backups that began under that clock have ended"
        }
        Culprit::FailingNotification(_) | Culprit::OverflowedNotification(_) => "Check the receiver",
        _ => of_cause(cause),
    }
}

/// The advice for work whose culprit is only the work itself.
fn of_cause(cause: Option<Cause>) -> &'static str {
    match cause {
        Some(Cause::Unwritable) => "Free space in the repository, or restore write access to it",
        Some(Cause::Stalled) => "Remove the cause that this error names. The work then continues by itself",
        Some(Cause::Failing) => "Make sure that the cause of this error is gone",
        Some(Cause::Paused) => "Make sure that the reason for the pause is gone",
        Some(Cause::Clock) => "Check the time on every frontend",
        _ => "",
    }
}

fn of_backends(scene: Scene<'_>, culprit: &Culprit, symptoms: &[Symptom]) -> Words {
    let outages = scene.outages;
    let (faults, kind, lead, advice) = match culprit {
        Culprit::DownBackends => (
            &outages.down_backends,
            "BACKEND",
            "It is down: ",
            "Run systemctl status coffer-be on its host and start it, or check the network with SHOW PROC \"/links\"",
        ),
        Culprit::CutOffBackends => (
            &outages.cut_off_backends,
            "BACKEND",
            "It is running, but the leader cannot reach it: ",
            "Keep the backend, and repair the links that SHOW PROC \"/links\" lists",
        ),
        Culprit::FailedDisks => (
            &outages.failed_disks,
            "DISK",
            "",
            "Repair or replace the disk, or remove it from data_dirs. Tablets that have another replica are rebuilt",
        ),
        _ => (
            &outages.full_disks,
            "DISK",
            "",
            "Free space on that disk, add a disk to data_dirs, or add a backend. Do not delete Coffer's files by hand",
        ),
    };
    let addresses = BTreeSet::from_iter(faults.iter().map(|(address, _)| address.as_str()));
    let subject = format!("backend {}", first_few(addresses.into_iter()));
    let unavailable = symptoms.iter().filter(|one| one.cause == Cause::Unavailable);
    match unavailable.filter_map(|one| scene.health.get(&one.db?)).map(|health| health.unreadable.tablets).sum() {
        0_u64 if *culprit == Culprit::DownBackends && faults.len() < scene.state.backends.len() => {
            words(kind, subject, format!("{lead}{}", first_fault(faults)), &format!("{advice}. {IF_REPLACED}"))
        }
        0 => words(kind, subject, format!("{lead}{}", first_fault(faults)), advice),
        count => {
            let text = format!("{count} tablet(s) cannot be read without it: {}", first_fault(faults));
            let if_lost = if *culprit == Culprit::CutOffBackends { String::new() } else { format!(". {IF_LOST}") };
            Words { misses_rows: true, ..words(kind, subject, text, &format!("{advice}{if_lost}")) }
        }
    }
}

fn of_repository(scene: Scene<'_>, id: RepositoryId, symptom: &str) -> Words {
    let (record, error) = (scene.state.repositories.get(&id), scene.outages.repositories.get(&id));
    let hosts = match record.map(|record| &record.access) {
        Some(Access::Broker(name)) => format!("the hosts of broker {name}"),
        _ => "the frontends and backends".to_owned(),
    };
    let folder = record.and_then(|record| record.location.strip_prefix("file://"));
    let advice = match (error.map(coffer_stdx::Error::kind), folder) {
        (Some(ErrorKind::NotFound), Some(path)) => format!("Mount {path} on {hosts}, or move that folder back"),
        (Some(ErrorKind::Denied), Some(path)) => format!("Let Coffer's account read and write {path} on {hosts}"),
        (Some(ErrorKind::NotFound), None) => {
            "Check that its location exists, and that the storage expires none of its objects".to_owned()
        }
        (Some(ErrorKind::Denied), None) => "Renew its credentials, or give them their permissions back".to_owned(),
        _ => format!("Check that the storage works, and that {hosts} can reach it"),
    };
    words("REPOSITORY", repository(scene, id), error.map_or(symptom, coffer_stdx::Error::message), &advice)
}

fn of_damage(scene: Scene<'_>, id: RepositoryId, symptoms: &[Symptom]) -> Words {
    let (subject, known) = (repository(scene, id), scene.outages.damaged.get(&id).map_or(&[][..], Vec::as_slice));
    let found = symptoms.iter().find(|one| one.cause == Cause::Damaged).map_or("", |one| one.text.as_str());
    if known.is_empty() {
        return words("DAMAGE", subject, found, "Hold the snapshots that you need");
    }
    let describe = |one: &DamagedSnapshot| match &one.database {
        Some(database) => format!("{} of database {database}", one.label),
        None => one.label.clone(),
    };
    let (names, more) =
        (Vec::from_iter(known.iter().map(describe)), if known.len() < MAX_NAMED_SNAPSHOTS { "" } else { " or more" });
    let listed = first_few(names.iter().map(String::as_str));
    let text = format!("{}{more} damaged snapshot(s): {listed}. The first: {}", known.len(), known[0].problem);
    let advice = if scene.state.repositories.get(&id).is_some_and(|one| one.read_only) {
        "The repository is READ ONLY here, so repair it where it is writable, and then run VERIFY REPOSITORY here"
    } else if known.iter().any(DamagedSnapshot::may_be_repaired) {
        "A repair needs the files on the backends or a copy. Where it fails, take a full backup and drop the snapshot"
    } else if known.iter().all(DamagedSnapshot::has_wrong_rows) {
        "They have wrong rows, which no repair can mend. Drop them once you no longer need them"
    } else {
        "Copy them back with COPY SNAPSHOT if another repository has them. Otherwise take a full backup, and then drop them"
    };
    let databases = BTreeSet::from_iter(known.iter().filter_map(|one| one.database.clone()));
    Words { databases: Some(databases).filter(|all| !all.is_empty()), ..words("DAMAGE", subject, text, advice) }
}

fn repository(scene: Scene<'_>, id: RepositoryId) -> String {
    scene
        .state
        .repositories
        .get(&id)
        .map_or_else(|| "a dropped repository".to_owned(), |one| format!("repository {}", one.name))
}

fn databases(scene: Scene<'_>, symptoms: &[Symptom]) -> String {
    let ids = BTreeSet::from_iter(symptoms.iter().filter_map(|one| one.db));
    match ids.first().filter(|_| ids.len() == 1).and_then(|db| scene.state.databases.get(db)) {
        Some(database) => format!("database {}", database.name),
        None => format!("{} databases", ids.len()),
    }
}

fn first_fault(faults: &[NodeFault]) -> &str {
    faults.first().map(|(_, text)| text.as_str()).filter(|text| !text.is_empty()).unwrap_or("it has not answered yet")
}

fn first_few<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = names.len().saturating_sub(MAX_NAMED);
    let listed = Vec::from_iter(names.take(MAX_NAMED)).join(", ");
    if more > 0 { format!("{listed} and {more} more") } else { listed }
}

/// A finding's text without the advice that follows `stop`.
fn before<'a>(text: &'a str, stop: &str) -> &'a str {
    text.split_once(stop).map_or(text, |(start, _)| start)
}

/// The summary of a text, and the text itself if it is longer.
pub(super) fn first_sentence(text: &str) -> (String, Option<String>) {
    let text = text.trim_end_matches('.');
    let sentence = before(text, ". ");
    let summary = match sentence.char_indices().nth(MAX_SUMMARY_CHARS) {
        Some((end, _)) => format!("{}…", &sentence[..end]),
        None => sentence.to_owned(),
    };
    let detail = (summary != text).then(|| text.chars().take(MAX_DETAIL_CHARS).collect());
    (summary, detail)
}

/// The advice as whole sentences. `had_steps` says whether it had any before those of earlier problems were left out.
pub(super) fn before_steps(advice: &str, had_steps: bool, has_steps: bool) -> String {
    match (advice, had_steps, has_steps) {
        ("", _, true) => "Run:".to_owned(),
        (_, _, true) => format!("{advice}. Next, run:"),
        ("", true, false) => format!("{SAME_STEPS}."),
        (_, true, false) => format!("{advice}. {SAME_STEPS}."),
        ("", false, false) => "See SHOW PROC \"/protection\".".to_owned(),
        (_, false, false) => format!("{advice}."),
    }
}
