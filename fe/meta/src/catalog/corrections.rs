//! The corrections of the leader's clock, and which repositories have the markers for them; see
//! `docs/design/recovery-points.md`. Unlike the [`Clock`](super::clock::Clock), this forgets nothing after a day.

use super::copy::CopyJob;
use coffer_proto::ids::RepositoryId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The entry of a snapshot's database properties that says where in the log it was taken: the id of its job or, for a
/// global snapshot, the cluster's next id. The prefix keeps every release from restoring it as a property.
pub const LOG_ID: &str = "cofferctl.log_id";
const MAX_CORRECTIONS: usize = 256;

/// A step of the clock that has undone an error of over ten minutes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Correction {
    /// The true time of the step.
    pub corrected_ms: u64,
    /// The ids of the backups that the wrong clock may have dated.
    pub ids: Range<u64>,
    /// If the clock was ahead, the latest right time that any of them can have. If it was behind, none has a right time.
    pub right_until_ms: Option<u64>,
}

/// A repository has all the markers that were due when it was listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Marked {
    /// The cluster's next id when that was first logged.
    next_id: u64,
    /// Whether no write from under a wrong clock could still be in flight.
    is_final: bool,
}

/// Empty before feature version 20.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Corrections {
    /// Oldest first.
    all: Vec<Correction>,
    marked: BTreeMap<RepositoryId, Marked>,
    /// Grows whenever more markers may be due, so that the result of an earlier listing does not count.
    round: u64,
}

impl Corrections {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Oldest first.
    pub fn all(&self) -> &[Correction] {
        &self.all
    }

    /// Those for which the repository may lack markers. A new repository may be an old one under another name, so it lacks all.
    pub fn unmarked_in(&self, repository: RepositoryId) -> &[Correction] {
        if self.marked.get(&repository).is_some_and(|marked| marked.is_final) { &[] } else { &self.all }
    }

    /// Whether the repository has yet to get its markers for the first time.
    pub fn is_unchecked(&self, repository: RepositoryId) -> bool {
        !self.is_empty() && !self.marked.contains_key(&repository)
    }

    /// For [`UndoChange::MarkersStored`](crate::command::UndoChange::MarkersStored). Read it before the listing.
    pub fn round(&self) -> u64 {
        self.round
    }

    pub(crate) fn add(&mut self, correction: Correction) {
        self.all.push(correction);
        self.all.drain(..self.all.len().saturating_sub(MAX_CORRECTIONS));
        self.marked.clear();
        self.round += 1;
    }

    pub(crate) fn note_marked(&mut self, repository: RepositoryId, round: u64, is_final: bool, next_id: u64) {
        if round == self.round && !self.is_empty() {
            self.marked.entry(repository).or_insert(Marked { next_id, is_final }).is_final |= is_final;
        }
    }

    pub(crate) fn retain_repositories(&mut self, exists: impl Fn(&RepositoryId) -> bool) {
        self.marked.retain(|id, _| exists(id));
    }

    /// A copy brings the source's markers last. If the source had none, or the job stopped early and no schedule repeats it,
    /// the target may have misdated backups without markers.
    pub(crate) fn note_ended_copy(&mut self, job: &CopyJob) {
        let had_markers = self.marked.get(&job.spec.source).is_some_and(|marked| marked.next_id <= job.id.0);
        let brings_markers = had_markers && (job.result.is_some() || job.spec.schedule.is_some());
        if !brings_markers && !self.is_empty() {
            self.marked.remove(&job.spec.target);
            self.round += 1;
        }
    }
}
