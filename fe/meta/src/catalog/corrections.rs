//! The corrections of the leader's clock, and which repositories have the markers for them; see
//! `docs/design/recovery-points.md`. Unlike the [`Clock`](super::clock::Clock), this forgets nothing after a day.

use super::cluster::Repository;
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
    /// How often all repositories became due.
    round: u64,
    /// How often each became due alone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    repeats: BTreeMap<RepositoryId, u64>,
    /// Those that lacked markers, or could not be listed, since their last complete listing.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    missing: BTreeSet<RepositoryId>,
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

    /// Whether [`UndoChange::MarkersMissing`](crate::command::UndoChange::MarkersMissing) would change anything.
    pub fn is_missing_unlogged(&self, repository: RepositoryId) -> bool {
        !self.is_empty() && !self.missing.contains(&repository)
    }

    /// Grows whenever more markers may be due in the repository, so that the result of an earlier listing does not count.
    /// Read it before the listing, for [`UndoChange::MarkersStored`](crate::command::UndoChange::MarkersStored).
    pub fn round(&self, repository: RepositoryId) -> u64 {
        self.round + self.repeats.get(&repository).unwrap_or(&0)
    }

    pub(crate) fn add(&mut self, correction: Correction) {
        self.all.push(correction);
        self.all.drain(..self.all.len().saturating_sub(MAX_CORRECTIONS));
        self.make_all_due();
    }

    pub(crate) fn note_missing(&mut self, repository: RepositoryId) {
        if !self.is_empty() && self.missing.insert(repository) && self.marked.contains_key(&repository) {
            self.make_due(repository);
        }
    }

    /// While a repository lacks markers, a paused COPY or `cofferctl repository copy` may take misdated backups from it. So the
    /// others are due again once it has them.
    pub(crate) fn note_marked(&mut self, repository: RepositoryId, round: u64, is_final: bool, next_id: u64) {
        let is_current = !self.is_empty() && round == self.round(repository);
        if self.missing.remove(&repository) {
            self.make_all_due();
        }
        if is_current {
            self.marked.entry(repository).or_insert(Marked { next_id, is_final }).is_final |= is_final;
        }
    }

    /// If it may lack markers, so may the copies of its backups in the others.
    pub(crate) fn note_dropped(&mut self, repository: &Repository) {
        if !repository.read_only && !self.unmarked_in(repository.id).is_empty() {
            self.make_all_due();
        }
        self.marked.remove(&repository.id);
        self.repeats.remove(&repository.id);
        self.missing.remove(&repository.id);
    }

    fn make_due(&mut self, repository: RepositoryId) {
        self.marked.remove(&repository);
        *self.repeats.entry(repository).or_default() += 1;
    }

    fn make_all_due(&mut self) {
        self.marked.clear();
        self.round += 1;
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
