//! What the steps of one `native vault` run share.

use super::report::{Entry, Report, Taken};
use crate::native::finding::Status;
use crate::native::format::info::Backup;
use crate::native::retention::{Candidate, Extent, Policy};
use crate::native::source::{Head, Source};
use crate::native::vault::{Catalog, Declarations, Packs, ReadBack};
use coffer_repo::log::Note;
use coffer_repo::{Remover, Repository};
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The labels to store and delete; all if empty.
    pub(crate) labels: Vec<String>,
    pub(crate) policy: Policy,
    /// With `--delete-source`, the minimum age.
    pub(crate) delete_after_ms: Option<u64>,
    pub(crate) dry_run: bool,
    pub(crate) declared: Declarations,
    /// The period in which runs read back the whole vault.
    pub(crate) read_back_ms: Option<u64>,
    pub(crate) max_age_ms: Option<u64>,
    /// The databases whose age is not monitored.
    pub(crate) ignored: Vec<String>,
    /// What `native backup` has just done.
    pub(crate) taken: Vec<Taken>,
    /// Whether every byte of those backups is read in the source.
    pub(crate) verifies_taken: bool,
}

impl Options {
    pub(super) fn has_taken(&self, head: &Head) -> bool {
        self.taken.iter().any(|one| one.snapshot.as_ref() == Some(&head.label) && one.error.is_none())
    }
}

/// A label of the source.
#[derive(Debug)]
pub(super) struct Item<'a> {
    pub(super) head: &'a Head,
    pub(super) is_selected: bool,
    pub(super) entry: Entry,
    /// The position in the catalog of a copy with exactly its files.
    pub(super) copy: Option<usize>,
    /// What it is a backup of, if that was read and the vault does not hold it.
    pub(super) unheld: Option<Backup>,
    /// When its newest file was written, once it has been listed.
    pub(super) modified_ms: Option<u64>,
    /// Whether this run has read all its files.
    pub(super) is_verified: bool,
}

#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) source: &'a Source,
    pub(super) vault: &'a Repository,
    pub(super) options: &'a Options,
    pub(super) catalog: Catalog,
    pub(super) markers: BTreeSet<String>,
    pub(super) read_back: ReadBack<'a>,
    pub(super) items: Vec<Item<'a>>,
    /// The first entry of the source that is not understood.
    pub(super) unrecognised: Option<String>,
    pub(super) has_unlisted_label: bool,
    /// The positions of the copies whose source is still to be deleted.
    pub(super) awaited: BTreeSet<usize>,
    /// The leases of this run's failed attempts.
    pub(super) ended_leases: BTreeSet<String>,
    pub(super) report: Report,
}

impl Run<'_> {
    pub(super) fn remover(&self) -> Remover {
        Remover { now_ms: coffer_stdx::time::now_ms(), ended_leases: self.ended_leases.clone() }
    }

    /// Whether the copy at this position in the catalog is intact. A dry run goes by what is recorded.
    pub(super) async fn check_copy(&mut self, at: usize, packs: Packs<'_>) -> Result<bool> {
        let stored = &mut self.catalog.stored[at];
        if self.options.dry_run {
            return Ok(stored.damage.is_none());
        }
        let checked = self.read_back.check(stored, packs).await;
        // A concurrent drop may have made the check fail.
        stored.is_dropped |= !stored.is_present(self.vault).await?;
        if stored.is_dropped { Ok(false) } else { checked.map(|()| stored.is_intact()) }
    }

    /// The positions in the catalog of this source's snapshots, by database.
    pub(super) fn stored_series(&self) -> BTreeMap<(String, u64), Vec<usize>> {
        let (mut all, source) = (BTreeMap::<_, Vec<_>>::new(), self.source.id());
        for (at, stored) in self.catalog.stored.iter().enumerate() {
            if stored.info.cluster_id == source && !stored.is_dropped {
                all.entry(stored.database()).or_default().push(at);
            }
        }
        // Of two copies of one snapshot, retention keeps the later one.
        for series in all.values_mut() {
            series.sort_by_key(|at| std::cmp::Reverse(self.catalog.stored[*at].rank()));
        }
        all
    }

    /// The snapshots of a database that the vault does not hold. They replace nothing, but show which partitions exist.
    pub(super) fn unheld(&self, database: &(String, u64)) -> impl Iterator<Item = Candidate<'_>> {
        let backups = self.items.iter().filter_map(|item| Some((item.head, item.unheld.as_ref()?)));
        let own = backups.filter(move |(_, backup)| backup.database == database.0 && backup.database_id == database.1);
        own.map(|(head, backup)| Candidate { is_sound: false, ..head.candidate(backup, Extent::Unknown) })
    }

    /// The positions in the catalog of the copies of a label.
    pub(super) fn copies_of(&self, head: &Head) -> Vec<usize> {
        self.catalog.copies_of(self.source, head).collect()
    }

    /// Reads every byte of a snapshot in the source. Storing it has read only its new files.
    pub(super) async fn verify_in_source(&mut self, at: usize) -> Result<()> {
        let head = self.items[at].head;
        if std::mem::replace(&mut self.items[at].is_verified, true) {
            return Ok(());
        }
        match self.source.unless_deleted(head, self.source.check(head, true).await).await? {
            Some(snapshot) => {
                let entry = &mut self.items[at].entry;
                entry.found(snapshot.findings);
                entry.reason =
                    (entry.status != Status::Ok).then(|| "this concerns the source, not the vault's copy".to_owned());
            }
            None => self.note_deletion(at),
        }
        Ok(())
    }

    pub(super) fn note_deletion(&mut self, at: usize) {
        let item = &mut self.items[at];
        let reason = Some("it was deleted during this run".to_owned());
        (item.entry, item.copy) = (Entry { status: Status::Unfinished, reason, ..Entry::new(item.head) }, None);
    }

    pub(super) async fn log(&mut self, note: Note) {
        self.report.warnings.extend(crate::repository::log(self.vault, note).await);
    }
}
