//! The corrections of the leader's clock, and which repositories have the markers for them; see
//! `docs/design/recovery-points.md`. Unlike the [`Clock`](super::clock::Clock), this forgets nothing after a day.

use super::copy::CopyJob;
use coffer_proto::ids::RepositoryId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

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
    /// The number of corrections so far.
    round: u64,
    /// How often each repository was due again, because a copy may have brought misdated backups without markers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    repeats: BTreeMap<RepositoryId, u64>,
    /// The repositories that have been marked at least once since the last correction.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    once_marked: BTreeSet<RepositoryId>,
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

    /// Whether the repository has not been listed since markers last became due in it.
    pub fn is_unchecked(&self, repository: RepositoryId) -> bool {
        !self.is_empty() && !self.marked.contains_key(&repository)
    }

    /// Grows whenever more markers may be due in the repository, so that the result of an earlier listing does not count.
    /// Read it before the listing, for [`UndoChange::MarkersStored`](crate::command::UndoChange::MarkersStored).
    pub fn round(&self, repository: RepositoryId) -> u64 {
        self.round + self.repeats.get(&repository).unwrap_or(&0)
    }

    pub(crate) fn add(&mut self, correction: Correction) {
        self.all.push(correction);
        self.all.drain(..self.all.len().saturating_sub(MAX_CORRECTIONS));
        self.marked.clear();
        self.once_marked.clear();
        self.round += 1;
    }

    /// Until a repository first has its markers, a paused COPY or `cofferctl repository copy` may take backups from it without
    /// them. So the others are then due again.
    pub(crate) fn note_marked(&mut self, repository: RepositoryId, round: u64, is_final: bool, next_id: u64) {
        if round != self.round(repository) || self.is_empty() {
            return;
        }
        if self.once_marked.insert(repository) {
            Vec::from_iter(self.marked.keys().copied()).into_iter().for_each(|other| self.make_due(other));
        }
        self.marked.entry(repository).or_insert(Marked { next_id, is_final }).is_final |= is_final;
    }

    fn make_due(&mut self, repository: RepositoryId) {
        self.marked.remove(&repository);
        *self.repeats.entry(repository).or_default() += 1;
    }

    pub(crate) fn retain_repositories(&mut self, exists: impl Fn(&RepositoryId) -> bool) {
        self.marked.retain(|id, _| exists(id));
        self.repeats.retain(|id, _| exists(id));
        self.once_marked.retain(exists);
    }

    /// Only a copy that has a result is known to have brought the source's markers. After any other, or if the source had none,
    /// the target may have misdated backups without markers.
    pub(crate) fn note_ended_copy(&mut self, job: &CopyJob) {
        let had_markers = self.marked.get(&job.spec.source).is_some_and(|marked| marked.next_id <= job.id.0);
        let brought_markers = had_markers && job.result.is_some();
        if !brought_markers && !self.is_empty() {
            self.make_due(job.spec.target);
        }
    }
}
