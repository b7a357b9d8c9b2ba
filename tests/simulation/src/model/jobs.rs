//! Why a backup, copy or verification may end without finishing.
//!
//! Lost processes, links and requests are no reason: a job must retry until its time is up.

use super::Model;
use super::damage::Damage;
use super::history::has_rows;
use super::snapshots::Snapshot;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Backup { database: usize },
    Copy { target: &'static str },
    Verification,
}

/// A job that has ended as CANCELLED.
#[derive(Debug)]
pub(crate) struct Failure<'a> {
    pub(crate) kind: Kind,
    pub(crate) cluster: &'static str,
    /// For a copy, the source.
    pub(crate) repository: &'static str,
    /// `None` if it covers several snapshots.
    pub(crate) label: Option<&'a str>,
    pub(crate) activity: &'a str,
    /// The first word of its status, such as `NO_SPACE`.
    pub(crate) code: &'a str,
    pub(crate) message: &'a str,
    /// It began no earlier.
    pub(crate) began_ms: u64,
}

impl Model {
    /// The repository to which a manual or scheduled backup writes.
    pub(crate) fn destination_of(&self, label: &str) -> &'static str {
        match label.split_once('_') {
            Some((schedule, _)) => self.schedules[schedule].repository,
            None => self.requests[label].repository,
        }
    }

    /// Whether a backup had begun at `at_ms`, and had not been seen to end.
    pub(crate) fn may_be_running(&self, label: &str, at_ms: u64) -> bool {
        self.requests.contains_key(label)
            && self.original(label).and_then(|one| one.seen_ms).is_none_or(|ms| ms >= at_ms)
    }

    /// Whether a repository has had the intent or marker of an unfinished deletion at any time since `since_ms`.
    pub(crate) fn was_deleting(&self, repository: &str, since_ms: u64) -> bool {
        ["deleting/", "/__drop_", "/expired"].iter().any(|part| self.has_had(repository, part, since_ms))
    }

    /// The snapshots that the job or its error names, or else all of its repository.
    fn subjects(&self, job: &Failure<'_>) -> Vec<&Snapshot> {
        let all = self.snapshots.iter().filter(|one| one.repository == job.repository);
        let is_named =
            |one: &&Snapshot| job.label == Some(&one.label) || job.message.contains(&format!("'{}'", one.label));
        match job.label.is_some() || all.clone().any(|one| is_named(&one)) {
            true => all.filter(is_named).collect(),
            false => all.filter(|one| one.existed_since(job.began_ms)).collect(),
        }
    }

    /// The statement or fault, other than damage, that explains a failure.
    pub(crate) fn cause_of(&self, job: &Failure<'_>) -> Option<&'static str> {
        let Failure { kind, cluster, repository, began_ms, .. } = *job;
        let (subjects, says) = (self.subjects(job), |words| job.message.contains(words));
        let was_sent = |part| self.was_sent(cluster, part, began_ms);
        let is_removed = subjects.iter().any(|one| !one.is_whole() || one.drop_sent());
        let has_jumped = self.time_has_jumped() && self.storms.disturbed(began_ms, u64::MAX);
        let cancel = match kind {
            Kind::Backup { .. } => "CANCEL BACKUP",
            Kind::Copy { .. } => "CANCEL COPY",
            Kind::Verification => "CANCEL VERIFY",
        };
        let (applies, cause) = match (job.code, kind) {
            _ if says("metadata") && says("recover") => (self.has_rolled_back, "a metadata import cancelled it"),
            _ if job.activity == "YIELDED" => (
                was_sent("'mirror'") || self.has_lost_tablets || self.storms.disturbed(began_ms, u64::MAX),
                "it gave way",
            ),
            ("COMMON_ERROR", _) if says("its schedule") => {
                (was_sent("'copy_to' = ''") || was_sent("DROP BACKUP SCHEDULE"), "its schedule was changed")
            }
            ("COMMON_ERROR", _) => (job.activity != "FAILED" && was_sent(cancel), "it was cancelled"),
            ("NO_SPACE", _) => (self.was_full_since(began_ms), "the storage was full"),
            ("TIMEOUT", _) => (has_jumped, "its time ran out"),
            ("CORRUPT" | "CONFLICT", Kind::Backup { .. }) if says("repository_lease_s") && has_jumped => {
                (true, "its lease ran out")
            }
            ("CORRUPT" | "CONFLICT", Kind::Backup { .. }) if says("commit") => {
                (subjects.iter().any(|one| one.drop_sent()), "its snapshot was removed")
            }
            ("NOT_FOUND" | "CONFLICT", Kind::Backup { database }) => {
                let has_changed = self.databases[database].during(began_ms, u64::MAX).len() > 1;
                (
                    has_changed && ["DROP TABLE", "DROP PARTITION", "TRUNCATE"].into_iter().any(was_sent),
                    "a table or partition was dropped",
                )
            }
            ("CONFLICT", Kind::Copy { target }) if says("in the target is deleting") => {
                let is_deleting = self.was_deleting(target, began_ms);
                (is_deleting || self.has_lost_objects_since(target, began_ms), "the target was deleting")
            }
            ("NOT_FOUND", Kind::Copy { .. }) if says("these changes") => {
                (self.has_lost_objects_since(repository, began_ms), "its archive expired")
            }
            ("NOT_FOUND", Kind::Verification) if says("read the restored partition") && !is_removed => (
                self.disk_lost_ms.get(cluster).is_some_and(|lost_ms| *lost_ms >= began_ms),
                "a lost disk had the only replica that the drill had restored",
            ),
            ("NOT_FOUND", _) => (is_removed, "its snapshot was removed"),
            ("CONFLICT", Kind::Verification) if says("was dropped while its restore began") => {
                (is_removed, "its snapshot was removed")
            }
            ("INVALID", Kind::Verification) if says("no rows to restore") => {
                let may_be_empty =
                    |one: &&Snapshot| self.contents_of(&one.label).is_none_or(|all| !all.iter().all(has_rows));
                (subjects.iter().any(may_be_empty), "its snapshot has no rows to drill")
            }
            _ => return None,
        };
        applies.then_some(cause)
    }

    /// The damaged object that explains a failure: one that the error names, or that the job's snapshots need.
    pub(crate) fn damage_behind(&self, job: &Failure<'_>) -> Option<&Damage> {
        let (subjects, target) =
            (self.subjects(job), if let Kind::Copy { target } = job.kind { target } else { job.repository });
        let mut all = self.damage_in(job.repository, job.began_ms).chain(self.damage_in(target, job.began_ms));
        all.find(|damage| {
            // The second part of a path is the prefix of a job or segment.
            let is_named = damage.path.split('/').nth(1).is_some_and(|part| job.message.contains(part));
            is_named || subjects.iter().any(|one| one.needs.contains(&damage.path))
        })
    }
}
