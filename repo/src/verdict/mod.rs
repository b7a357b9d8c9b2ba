//! The verdict on a snapshot: whole, damaged, being dropped or gone. Pure.
//!
//! [`Repository::verdict`](crate::Repository::verdict) gathers the evidence, and everything that deletes or restores a
//! snapshot asks it. A listing has only the info and the recorded damage; see [`Listed::verdict`](crate::Listed::verdict).
//! The rules of this file apply in three steps.
//!
//! 1. The names in the snapshot's folder decide whether there is a snapshot. A job writes its manifest parts, its meta and
//!    last its info; a drop writes a marker, and then deletes the info before anything else (`FORMAT.md`, sections 10 and 11).
//!
//!    | info | drop marker | verdict |
//!    |---|---|---|
//!    | yes | no | [`Verdict::Whole`], unless step 2 finds damage |
//!    | yes | yes | [`Verdict::BeingDropped`], unless step 2 finds damage. That drop has deleted nothing yet |
//!    | no | yes | [`Verdict::BeingDropped`] |
//!    | no | no | [`DamageKind::LostInfo`] if there is a meta that no lease explains, otherwise [`Verdict::Gone`] |
//!
//!    A lease, even an expired one, explains the meta if it says that its backup or copy has not written the info yet. A job
//!    takes that statement back before it reports success, and a verification that has seen the info overrules it.
//!    With two infos, there is no verdict beyond [`Depth::Folder`] until one of their jobs has withdrawn.
//! 2. The [`Depth`] says how much of the snapshot is read, and [`DamageKind`] lists all that can be wrong with it. The
//!    verdict names the most serious damage. A damaged snapshot may still restore, for example if it only lacks a lock.
//! 3. Before it reports damage, it lists the folder again and checks that the storage is mounted. A concurrent drop and an
//!    unmounted file system both make objects disappear.
//!
//! Any other failed read, such as an outage, a refusal or a newer format, is no evidence of damage. It fails the examination.
//!
//! Damage that only a full read can find is stored in the repository's health record, which users know as its verification
//! results. It stays there until a check that would have found it again has passed; `Check::rechecks` says which. While that
//! record is unreadable, a verdict lacks its damage, so health reports the repository and nothing expires there.
//!
//! SHOW SNAPSHOT has the state UNREADABLE for a corrupt info, INCOMPLETE for a lost one, and DAMAGED for any other known damage.

pub(crate) mod stored;

use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject};
use coffer_stdx::{Error, ErrorKind};
use std::fmt;

/// How much of a snapshot is examined. Each depth includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Depth {
    /// Lists the snapshot's folder. That tells whether the snapshot exists, but not whether it restores.
    Folder,
    /// Reads the info, the meta and the manifests from the storage, and checks that each pack is listed and long enough.
    Objects,
    /// Adds the damage in the health record, and what the cluster of this handle remembers.
    Records,
    /// Reads the footer of each pack. Only a verification reads their content.
    Footers,
}

/// What an examination says of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// Nothing is wrong, as far as the [`Depth`] can tell.
    Whole,
    /// The snapshot needs a repair or a drop.
    Damaged(Damage),
    /// A drop has begun. It may have been interrupted, and anybody may finish it, so it takes no other snapshot's place.
    BeingDropped {
        /// Whether the info is still there. Then so are all other objects.
        has_info: bool,
    },
    /// There is no such snapshot: it was dropped, or its job has not finished it.
    Gone,
}

/// What can be wrong with a snapshot, most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DamageKind {
    /// A drill restored it and found wrong rows. Its checksums are right, so only a drop ends this.
    WrongRows,
    /// Its meta is there, but its info is not. A job that fails between writing the two leaves a lease, and a drop leaves a
    /// marker. With neither, the info was lost, and PRUNE keeps the other objects until somebody repairs or drops them.
    LostInfo,
    /// Its meta, a manifest part or a pack is absent.
    Missing,
    /// One of its objects is too short or fails its checksum.
    Corrupt,
    /// The health record says that its info, its meta or a manifest part was unreadable.
    RecordedMetadata,
    /// The health record says that one of its packs is damaged.
    RecordedPack,
    /// A job of this cluster could not read it, and no health record says so. The repository may be full or READ ONLY.
    Remembered,
    /// A drop or prune on full storage, which cannot announce its deletions, has taken objects that it needs.
    ObjectsDeleted,
    /// A deletion was under way when a copy brought it, so the copy could not confirm that it has all objects.
    Unconfirmed,
    /// A copy could not give it the repository's Object Lock.
    UnlockedCopy,
    /// A cancelled backup left it complete, and could not give it the repository's Object Lock.
    UnlockedLeftover,
    /// A copy has published it and not locked it. That copy may still be running.
    NotLockedYet,
}

/// One thing that is wrong with a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// What callers decide by.
    pub kind: DamageKind,
    /// A description for people.
    pub problem: String,
    /// The path of the damaged object, if it is known.
    pub object: Option<String>,
    /// Whether the object is a metadata pack whose mirror is intact, so that the snapshot still restores.
    pub has_mirror: bool,
}

impl Verdict {
    /// The damage, if the snapshot is damaged.
    pub fn damage(&self) -> Option<&Damage> {
        if let Verdict::Damaged(damage) = self { Some(damage) } else { None }
    }

    /// Whether the snapshot may take the place of another one, which is then deleted.
    pub fn is_reliable(&self) -> bool {
        *self == Verdict::Whole || self.damage().is_some_and(|damage| damage.has_mirror)
    }

    /// Whether the snapshot no longer exists, so that a missing object of it is no damage.
    pub fn is_removed(&self) -> bool {
        matches!(self, Verdict::Gone | Verdict::BeingDropped { has_info: false })
    }

    /// Whether the snapshot's most serious damage is of this kind.
    pub fn is(&self, kind: DamageKind) -> bool {
        self.damage().is_some_and(|damage| damage.kind == kind)
    }
}

impl Damage {
    pub(crate) fn new(kind: DamageKind, problem: impl Into<String>) -> Damage {
        Damage { kind, problem: problem.into(), object: None, has_mirror: false }
    }

    /// The damage that a failed read of `object` shows, or else the error.
    pub(crate) fn of_read(object: String, error: Error) -> Result<Damage, Error> {
        let kind = match error.kind() {
            ErrorKind::NotFound => DamageKind::Missing,
            _ if is_damage(&error) => DamageKind::Corrupt,
            _ => return Err(error),
        };
        Ok(Damage { object: Some(object), ..Damage::new(kind, error.message()) })
    }

    /// The most serious of several. Of equals, it is the first.
    pub(crate) fn worst(all: impl IntoIterator<Item = Damage>) -> Option<Damage> {
        all.into_iter().min_by_key(|one| (one.has_mirror, one.kind))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)
    }
}

/// Whether a failed read shows that the object is missing or corrupt. It is damage to a snapshot only if the snapshot
/// [was not removed](Verdict::is_removed) meanwhile.
pub fn is_damage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt)
}

/// What the names in a label's folder say about one snapshot.
#[derive(Debug, Clone, Default)]
pub(crate) struct Folder {
    pub(crate) infos: Vec<SnapshotObject>,
    pub(crate) has_marker: bool,
    pub(crate) has_meta: bool,
}

impl Folder {
    pub(crate) fn of<'a>(id: &SnapshotId, objects: impl IntoIterator<Item = &'a SnapshotObject>) -> Folder {
        let mut folder = Folder::default();
        for object in objects.into_iter().filter(|object| object.timestamp == id.timestamp()) {
            match object.kind {
                ObjectKind::Info => folder.infos.push(object.clone()),
                ObjectKind::Drop => folder.has_marker = true,
                ObjectKind::Meta => folder.has_meta = true,
                ObjectKind::Manifest(_) => {}
            }
        }
        folder
    }

    /// The verdict of step 1. `None` for a meta with neither info nor marker, which only the leases can explain.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        match (!self.infos.is_empty(), self.has_marker) {
            (has_info, true) => Some(Verdict::BeingDropped { has_info }),
            (true, false) => Some(Verdict::Whole),
            (false, false) => (!self.has_meta).then_some(Verdict::Gone),
        }
    }

    pub(crate) fn may_have_lost_info(&self) -> bool {
        self.verdict().is_none()
    }
}

/// Work that looks at a snapshot, and then updates its entry in the health record.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Check {
    /// A reader has met damage, and has checked nothing else.
    Read,
    /// A copy has checked that all objects are in its target, and has locked them.
    Copy,
    /// The cleanup of a cancelled backup has locked the snapshot.
    Cleanup,
    /// A verification has read all metadata. It does not look at locks, which matter only while the repository asks for them.
    Verification { wants_locks: bool },
}

impl Check {
    /// Whether the check would have found this kind of damage again. Then what it has found replaces the recorded damage.
    pub(crate) fn rechecks(self, kind: DamageKind) -> bool {
        use DamageKind::{ObjectsDeleted, Unconfirmed, UnlockedCopy, UnlockedLeftover, WrongRows};
        match self {
            Check::Read => false,
            Check::Copy => matches!(kind, ObjectsDeleted | Unconfirmed | UnlockedCopy),
            Check::Cleanup => kind == UnlockedLeftover,
            Check::Verification { .. } if kind == WrongRows => false,
            Check::Verification { wants_locks } => !(wants_locks && matches!(kind, UnlockedCopy | UnlockedLeftover)),
        }
    }
}
