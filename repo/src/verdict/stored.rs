//! The sentences that stand for kinds of damage in a health record. No other code writes or compares them.
//!
//! Released versions compare them too, so they are part of the format and cannot be reworded.

use super::{Check, Damage, DamageKind};
use crate::format::health::SnapshotHealth;
use crate::format::info::SnapshotInfo;
use crate::format::layout::SnapshotId;

/// The whole `metadata_damage` of these kinds. Any other text is [`DamageKind::RecordedMetadata`], or wrong rows.
const SENTENCES: [(DamageKind, &str); 5] = [
    (DamageKind::ObjectsDeleted, "objects that it needs have been deleted; copy it again, or take a new backup"),
    (DamageKind::Unconfirmed, "objects were being deleted when it was copied here; copy it again"),
    (DamageKind::UnlockedCopy, "it could not be locked when it was copied here; copy it again"),
    (
        DamageKind::UnlockedLeftover,
        "its backup was cancelled, and the storage refuses to lock it; allow locking, or drop it",
    ),
    (DamageKind::NotLockedYet, "it is not locked yet; unless its copy is still running, copy it again"),
];
/// How the text of [`DamageKind::WrongRows`] begins.
const WRONG_ROWS: &str = "a drill found wrong rows";
/// These two precede the ids at the end of that text.
const DATABASE: &str = " (database ";
const CLUSTER: &str = " of cluster ";

/// The kind of a `metadata_damage`.
pub(crate) fn decode(text: &str) -> DamageKind {
    match SENTENCES.iter().find(|(_, sentence)| *sentence == text) {
        Some((kind, _)) => *kind,
        None if text.starts_with(WRONG_ROWS) => DamageKind::WrongRows,
        None => DamageKind::RecordedMetadata,
    }
}

impl Damage {
    /// Damage of a kind that is stored as a fixed sentence.
    pub(crate) fn of_kind(kind: DamageKind) -> Damage {
        let sentence = SENTENCES.iter().find(|(other, _)| *other == kind).map(|(_, sentence)| *sentence);
        Damage::new(kind, sentence.unwrap_or("its metadata cannot be read"))
    }

    /// The damage that a `metadata_damage` describes.
    pub(crate) fn of_stored(text: &str) -> Damage {
        Damage::new(decode(text), text)
    }
}

impl SnapshotHealth {
    /// The most serious of the recorded damage.
    pub(crate) fn recorded(&self) -> Option<Damage> {
        let of_packs = self.data_damage.as_ref().map(|text| Damage::new(DamageKind::RecordedPack, text));
        Damage::worst(self.metadata_damage.as_deref().map(Damage::of_stored).into_iter().chain(of_packs))
    }

    pub(crate) fn has(&self, kind: DamageKind) -> bool {
        self.metadata_damage.as_deref().map(decode) == Some(kind)
    }

    pub(crate) fn wrong_rows(&self) -> Option<String> {
        self.metadata_damage.clone().filter(|_| self.has(DamageKind::WrongRows))
    }

    /// Records what `check` has found in the metadata, unless more serious damage is recorded that it has not rechecked.
    /// Returns whether that changed anything.
    pub(crate) fn update(&mut self, check: Check, found: Option<Damage>) -> bool {
        let known = self.metadata_damage.as_deref().map(Damage::of_stored).filter(|known| !check.rechecks(known.kind));
        let found = found.map(|found| Damage::of_stored(&found.problem));
        let text = Damage::worst(known.into_iter().chain(found)).map(|damage| damage.problem);
        std::mem::replace(&mut self.metadata_damage, text) != self.metadata_damage
    }

    /// Adds the entry that a concurrent writer has stored for the same snapshot.
    pub(crate) fn merge(&mut self, other: SnapshotHealth) {
        self.checked_ms = self.checked_ms.max(other.checked_ms);
        self.verified_ms = self.verified_ms.max(other.verified_ms);
        self.update(Check::Read, other.metadata_damage.as_deref().map(Damage::of_stored));
        self.data_damage = self.data_damage.take().or(other.data_damage);
    }
}

/// A drill's finding about one snapshot and its copies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrongRows {
    pub(crate) id: SnapshotId,
    pub(crate) identity: String,
    pub(crate) problem: String,
}

impl WrongRows {
    /// `identity` comes from [`WrongRows::identity_of`], and `problem` from [`WrongRows::problem_in`].
    pub fn new(id: SnapshotId, identity: String, problem: String) -> WrongRows {
        WrongRows { id, identity, problem }
    }

    /// The mark that repositories store for this finding.
    pub fn mark(&self) -> Option<Mark> {
        Mark::parse(&self.id, &self.problem)
    }

    /// Tells a snapshot's copies from other snapshots with the same label and timestamp.
    pub fn identity_of(info: &SnapshotInfo) -> String {
        format!("{}/{}", info.pack_prefix, info.meta.name)
    }

    /// The text of the mark. It ends with the snapshot's source, because the snapshot's info may get lost.
    pub fn problem_in(info: &SnapshotInfo, partition: &str) -> String {
        format!(
            "{WRONG_ROWS} in {partition}, which REPAIR cannot correct. Take a full backup, drill that, and drop this \
             snapshot{DATABASE}{}{CLUSTER}{})",
            info.database_id, info.cluster_id
        )
    }
}

/// What a repository's mark of wrong rows says, even after its snapshot is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mark {
    /// The marked snapshot.
    pub id: SnapshotId,
    /// The id of the cluster that took the snapshot.
    pub cluster_id: String,
    /// The database's id in that cluster.
    pub database_id: u64,
}

impl Mark {
    /// `problem` comes from [`WrongRows::problem_in`].
    pub(crate) fn parse(id: &SnapshotId, problem: &str) -> Option<Mark> {
        let (database, cluster) = problem.rsplit_once(DATABASE)?.1.strip_suffix(')')?.split_once(CLUSTER)?;
        Some(Mark { id: id.clone(), cluster_id: cluster.to_owned(), database_id: database.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELETED: &str = "objects that it needs have been deleted; copy it again, or take a new backup";
    const UNCONFIRMED: &str = "objects were being deleted when it was copied here; copy it again";
    const UNLOCKED: &str = "it could not be locked when it was copied here; copy it again";
    const LEFTOVER: &str = "its backup was cancelled, and the storage refuses to lock it; allow locking, or drop it";
    const WRONG: &str = "a drill found wrong rows in d.t.p, which REPAIR cannot correct";
    const ROTTEN: &str = "'__meta_x' is damaged: the content does not match the BLAKE3 in its name";

    #[test]
    fn the_sentences_of_released_versions_keep_their_meaning() {
        use DamageKind::{ObjectsDeleted, Unconfirmed, UnlockedCopy, UnlockedLeftover};
        for (text, kind) in [
            (DELETED, ObjectsDeleted),
            (UNCONFIRMED, Unconfirmed),
            (UNLOCKED, UnlockedCopy),
            (LEFTOVER, UnlockedLeftover),
        ] {
            assert_eq!((decode(text), Damage::of_kind(kind).problem.as_str()), (kind, text));
        }
        assert_eq!([WRONG, ROTTEN].map(decode), [DamageKind::WrongRows, DamageKind::RecordedMetadata]);
    }

    #[test]
    fn recorded_damage_gives_way_only_to_worse_damage_or_to_a_check_that_would_find_it() {
        let verification = |wants_locks| Check::Verification { wants_locks };
        for (known, check, found, expected) in [
            (UNLOCKED, Check::Read, Some(ROTTEN), Some(ROTTEN)),
            (ROTTEN, Check::Read, Some(DELETED), Some(ROTTEN)),
            (WRONG, Check::Read, Some(ROTTEN), Some(WRONG)),
            (DELETED, Check::Copy, None, None),
            (UNCONFIRMED, Check::Copy, Some(UNLOCKED), Some(UNLOCKED)),
            (ROTTEN, Check::Copy, None, Some(ROTTEN)),
            (LEFTOVER, Check::Copy, None, Some(LEFTOVER)),
            (LEFTOVER, Check::Cleanup, None, None),
            (ROTTEN, Check::Cleanup, Some(LEFTOVER), Some(ROTTEN)),
            (ROTTEN, verification(true), None, None),
            (UNLOCKED, verification(true), None, Some(UNLOCKED)),
            (UNLOCKED, verification(true), Some(ROTTEN), Some(ROTTEN)),
            (UNLOCKED, verification(false), None, None),
            (WRONG, verification(false), None, Some(WRONG)),
        ] {
            let mut health = SnapshotHealth { metadata_damage: Some(known.to_owned()), ..SnapshotHealth::default() };
            let has_changed = health.update(check, found.map(Damage::of_stored));
            assert_eq!(
                (health.metadata_damage.as_deref(), has_changed),
                (expected, expected != Some(known)),
                "{check:?}"
            );
        }
    }

    #[test]
    fn a_stored_mark_names_its_source_whatever_the_partition_is_called() {
        let id = SnapshotId::new("s", "2026-01-01-00-00-00").unwrap();
        let stored = "a drill found wrong rows in d.t (database 1 of cluster x), which REPAIR cannot correct. Take a full \
                      backup, drill that, and drop this snapshot (database 10004 of cluster 7f3a)";
        let mark = Mark::parse(&id, stored).unwrap();
        assert_eq!((mark.cluster_id.as_str(), mark.database_id), ("7f3a", 10004));
    }
}
