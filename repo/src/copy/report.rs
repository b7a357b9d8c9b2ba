//! What a copy did, or would do, with each snapshot.

use crate::format::layout::PackId;
use coffer_stdx::{Error, ErrorKind};

/// The result of a copy or of its estimate.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Report {
    /// One entry per snapshot.
    pub entries: Vec<Entry>,
    /// What the operator should know, although no snapshot failed because of it.
    pub warnings: Vec<String>,
    /// The archive of continuous backups, which only the copy of a whole repository brings.
    pub archive: ArchiveEntry,
    /// Why a rewritten object in the target cannot be locked. `warnings` has it too.
    pub(super) missing_lock: Option<Error>,
}

/// The result for the archive.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ArchiveEntry {
    /// The segments that a snapshot of the target leads to.
    pub segments: u64,
    /// The records to move.
    pub records: u64,
    /// The packs to move.
    pub packs: u64,
    /// The size of those packs.
    pub pack_bytes: u64,
    /// Why the first segment that failed is incomplete in the target.
    pub error: Option<Error>,
}

impl ArchiveEntry {
    /// What happens to the archive: COPY, UNCHANGED or FAIL. `None` if there is none.
    pub fn action(&self) -> Option<&'static str> {
        match self.error {
            Some(_) => Some("FAIL"),
            None if self.records + self.packs > 0 => Some("COPY"),
            None => (self.segments > 0).then_some("UNCHANGED"),
        }
    }

    pub(super) fn fail(&mut self, error: Error) {
        self.error.get_or_insert(error);
    }

    pub(super) fn add(&mut self, other: ArchiveEntry) {
        (self.segments, self.records) = (self.segments + other.segments, self.records + other.records);
        (self.packs, self.pack_bytes) = (self.packs + other.packs, self.pack_bytes + other.pack_bytes);
        self.error = self.error.take().or(other.error);
    }
}

/// The result for one snapshot.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Entry {
    /// The snapshot's label.
    pub label: String,
    /// Its timestamp; empty if it is unknown.
    pub timestamp: String,
    /// Whether the target had the snapshot before.
    pub was_present: bool,
    /// The packs to move for this snapshot. A shared pack counts for the newest snapshot that uses it.
    pub packs: u64,
    /// The size of these packs.
    pub bytes: u64,
    /// Why it was not copied: `Corrupt` for damage in the source, `NotFound` if the source does not have it,
    /// `AlreadyExists` if its label is taken, and `Conflict` if the target is deleting something that it needs. Other kinds
    /// come from the target's Object Lock.
    pub error: Option<Error>,
    /// Its packs that are damaged in the source.
    pub damaged_packs: Vec<PackId>,
    /// Whether the target had the snapshot with a damaged info, meta or manifest part.
    pub(super) damaged_metadata: bool,
    pub(super) is_global: bool,
    /// Whether an unreadable health record of the source may have a mark of wrong rows for it.
    pub(super) may_lack_mark: bool,
    /// The ids of its cluster and database, if this copy has stored it or was to lock it.
    pub stored_for: Option<(String, u64)>,
}

impl Entry {
    /// Whether the snapshot failed with this kind of error.
    pub fn failed_with(&self, kind: ErrorKind) -> bool {
        self.error.as_ref().is_some_and(|error| error.kind() == kind)
    }

    /// What happens to the snapshot: COPY, REPAIR (of a snapshot that the target has), UNCHANGED or FAIL.
    pub fn action(&self) -> &'static str {
        match (&self.error, self.was_present, self.packs) {
            (Some(_), ..) => "FAIL",
            (None, false, _) => "COPY",
            (None, true, 0) if !self.damaged_metadata => "UNCHANGED",
            (None, true, _) => "REPAIR",
        }
    }
}

impl Report {
    /// One error for all snapshots that were not copied. Damage comes first. Otherwise the archive's error, or a missing lock.
    pub fn error(&self) -> Option<Error> {
        let of_archive =
            |error: &Error| Error::new(error.kind(), format!("part of the archive was not copied: {error}"));
        self.snapshot_error()
            .or_else(|| self.archive.error.as_ref().map(of_archive))
            .or_else(|| self.missing_lock.clone())
    }

    fn snapshot_error(&self) -> Option<Error> {
        let failed = || self.entries.iter().filter_map(|entry| Some((&entry.label, entry.error.as_ref()?)));
        let (label, error) = failed().min_by_key(|(_, error)| error.kind() != ErrorKind::Corrupt)?;
        let subject = match failed().count() {
            1 => format!("snapshot '{label}' was not copied"),
            count => format!("{count} snapshots were not copied, such as '{label}'"),
        };
        Some(Error::new(error.kind(), format!("{subject}: {error}")))
    }
}
