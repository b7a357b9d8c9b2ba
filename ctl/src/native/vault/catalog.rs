//! The native snapshots in a vault, as section 18 of `repo/FORMAT.md` describes them.

use crate::native::finding::Status;
use crate::native::format::info::Product;
use crate::native::format::layout;
use crate::native::retention::{Candidate, Extent};
use crate::native::source::{Footers, Head, Source};
use crate::repository::backups::{SUFFIX_DIGITS, suffixed_label_start};
use coffer_repo::verdict::{DamageKind, Depth, Verdict};
use coffer_repo::verify::Report;
use coffer_repo::view::Scope;
use coffer_repo::{
    Checksum, Content, FileRecord, Listed, Repository, SnapshotId, SnapshotInfo, SnapshotStatus, TabletRecord,
};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const CONCURRENT_READS: usize = 16;

/// What the vault knows of a native snapshot, beyond its tables and files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) product: Product,
    pub(crate) version: Option<String>,
    /// The folder of the repository that it came from.
    pub(crate) root: String,
    /// The content of that repository's `__repo_info`.
    pub(crate) repo_info: Option<Vec<u8>>,
    pub(crate) label: String,
    /// The file name of the native info.
    pub(crate) info: String,
    /// The digest of its paths and sizes.
    pub(crate) listing: String,
    /// What the check found when it was stored.
    pub(crate) status: Status,
    pub(crate) problem: Option<String>,
    pub(crate) footers: Footers,
    pub(crate) self_contained: bool,
    /// The file name of the native meta. Releases up to 0.3.0 store neither this field nor the next two.
    #[serde(default)]
    pub(crate) meta: Option<String>,
    /// Whether `native backup` took it, so that it has the whole database.
    #[serde(default)]
    pub(crate) whole: bool,
    /// Whether it was stored with `--encrypted-segments`.
    #[serde(default)]
    pub(crate) encrypted: bool,
}

impl Description {
    pub(crate) fn timestamp(&self) -> &str {
        layout::info_timestamp(&self.info).unwrap_or_default()
    }

    pub(super) fn properties(&self) -> Result<BTreeMap<String, String>> {
        let json = serde_json::to_string(self).map_err(|error| Error::bug(format!("write JSON: {error}")))?;
        Ok([(coffer_repo::NATIVE_PROPERTY.to_owned(), json)].into())
    }

    /// The description of a listed snapshot, if it is a native one. Its names are safe to use as path segments.
    fn of(listed: &Listed) -> Option<Description> {
        let found: Description = serde_json::from_str(listed.summary.as_ref()?.native_description()?).ok()?;
        let is_segment = |name: &str| !name.contains('/') && coffer_store::path::check(name).is_ok();
        let is_valid = layout::repository_name(&found.root).is_some() && layout::info_timestamp(&found.info).is_some();
        (is_valid && is_segment(&found.root) && is_segment(&format!("_{}", found.label))).then_some(found)
    }
}

/// A native snapshot in the vault.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) id: SnapshotId,
    pub(crate) info: SnapshotInfo,
    pub(crate) native: Description,
    pub(crate) is_held: bool,
    /// Unknown until [`super::Declarations::apply`].
    pub(crate) extent: Extent,
    /// The known damage to the vault's copy.
    pub(crate) damage: Option<String>,
    /// Whether it was dropped after the catalog was read.
    pub(crate) is_dropped: bool,
}

impl Stored {
    pub(crate) fn is_intact(&self) -> bool {
        self.damage.is_none() && !self.is_dropped
    }

    pub(crate) fn is_sound(&self) -> bool {
        self.native.status == Status::Ok && self.is_intact()
    }

    /// Orders the copies of one native snapshot, the best first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (!self.is_intact(), self.native.status, std::cmp::Reverse(self.info.totals.files))
    }

    /// The source, label and info, which all copies of one backup share.
    pub(crate) fn backup(&self) -> (&str, &str, &str) {
        (&self.info.cluster_id, &self.native.label, &self.native.info)
    }

    pub(crate) fn is_copy_of(&self, source: &Source, head: &Head) -> bool {
        self.native.label == head.label
            && Some(&*self.native.info) == head.info_name()
            && source.is_origin_of(&self.info.cluster_id)
    }

    /// Two clusters that share a repository may both have a database of this name.
    pub(crate) fn database(&self) -> (String, u64) {
        (self.info.database.clone(), self.info.database_id)
    }

    pub(crate) fn candidate(&self) -> Candidate<'_> {
        let (time_ms, has_data) = (self.info.backup_time_ms, self.info.content == Content::All);
        let (backup, meta) = ((&*self.native.label, &*self.native.info), self.native.meta.as_deref());
        Candidate {
            backup,
            meta,
            extent: self.extent,
            time_ms,
            is_sound: self.is_sound(),
            has_data,
            tables: &self.info.tables,
        }
    }

    /// Whether it still has its info, and no drop has begun.
    pub(crate) async fn is_present(&self, vault: &Repository) -> Result<bool> {
        Ok(vault.verdict(&self.id, Depth::Folder).await? == Verdict::Whole)
    }

    /// The records of one manifest part, which can be trusted only once all are read. A missing part is `Corrupt`.
    pub(crate) async fn records(&self, vault: &Repository, part: &str) -> Result<Vec<TabletRecord>> {
        let (mut reader, mut records) = (vault.manifest(&self.id, part).await.map_err(missing_as_damage)?, Vec::new());
        while let Some(record) = reader.next().await? {
            records.push(record);
        }
        Ok(records)
    }

    /// Visits each file, except those of a damaged manifest part.
    pub(crate) async fn visit_files(&self, vault: &Repository, mut visit: impl FnMut(&FileRecord)) -> Result<()> {
        for part in &self.info.manifests {
            match self.records(vault, &part.name).await {
                Err(error) if error.kind() == ErrorKind::Corrupt => {}
                records => records?.iter().flat_map(TabletRecord::files).for_each(&mut visit),
            }
        }
        Ok(())
    }

    /// Reads the snapshot's info; `None` if it is not a native one, or was dropped meanwhile.
    async fn read(vault: &Repository, listed: &Listed) -> Result<Option<Stored>> {
        let Some(native) = Description::of(listed) else { return Ok(None) };
        let id = SnapshotId::new(&listed.entry.label, &listed.entry.timestamp)?;
        let damage = listed.health.damage().map(str::to_owned);
        match vault.read_info(&id).await {
            Ok(info) => Ok(Some(Stored {
                id,
                info,
                native,
                is_held: listed.held,
                extent: Extent::Unknown,
                damage,
                is_dropped: false,
            })),
            // With `Conflict`, two runs have just committed it, and one is about to withdraw.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Conflict) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

pub(crate) fn missing_as_damage(error: Error) -> Error {
    if error.kind() == ErrorKind::NotFound { Error::corrupt(error.message()) } else { error }
}

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) stored: Vec<Stored>,
    /// The snapshots that still have their info, although a drop has begun. They are not in `stored`.
    pub(crate) half_dropped: Vec<Stored>,
    /// The labels in which a drop has left its marker. The marker would also apply to a new copy of the same backup.
    pub(crate) unpruned: BTreeSet<String>,
    /// The labels of all committed snapshots, Coffer's own too.
    labels: BTreeSet<String>,
    /// Whether an interrupted run has left objects behind.
    pub(crate) has_leftovers: bool,
    /// Each entry that cannot be read, and why.
    pub(crate) unreadable: Vec<String>,
    /// The timestamps of the held snapshots whose info is unreadable or lost.
    unreadable_holds: BTreeSet<String>,
}

impl Catalog {
    pub(crate) async fn read(vault: &Repository) -> Result<Catalog> {
        let (listed, strays, infos) = vault.begin_listing().await?.with_infos(&Scope::ALL).await?;
        let mut catalog = Catalog::default();
        catalog.unreadable.extend(strays.iter().map(|stray| format!("{}: {}", stray.path, stray.problem)));
        catalog.add(vault, &listed, |id| infos.has_drop_marker(id)).await?;
        Ok(catalog)
    }

    /// Adds what the vault has under a label that was free.
    pub(crate) async fn read_label(&mut self, vault: &Repository, label: &str) -> Result<()> {
        self.add(vault, &vault.summaries(vec![label.to_owned()]).await?, |_| true).await
    }

    /// Costs a further listing for each snapshot that `may_be_marked` for a drop.
    async fn add(
        &mut self,
        vault: &Repository,
        listed: &[Listed],
        may_be_marked: impl Fn(&SnapshotId) -> bool,
    ) -> Result<()> {
        for one in listed {
            self.unreadable_holds.extend((one.held && one.summary.is_none()).then(|| one.entry.timestamp.clone()));
            match one.entry.status {
                SnapshotStatus::Incomplete => self.add_incomplete(vault, one).await?,
                SnapshotStatus::Complete | SnapshotStatus::Contested => _ = self.labels.insert(one.entry.label.clone()),
            }
            self.unreadable.extend(one.damage.as_ref().map(|error| format!("{}: {error}", one.entry.label)));
        }
        let read = async |one| -> Result<_> {
            let Some(stored) = Stored::read(vault, one).await? else { return Ok(None) };
            let verdict = if may_be_marked(&stored.id) {
                vault.verdict(&stored.id, Depth::Folder).await?
            } else {
                Verdict::Whole
            };
            Ok(Some((verdict, stored)))
        };
        let mut reads = stream::iter(listed).map(read).buffered(CONCURRENT_READS);
        while let Some(found) = reads.try_next().await? {
            match found {
                Some((Verdict::Whole, stored)) => self.stored.push(stored),
                Some((Verdict::BeingDropped { .. }, stored)) => self.half_dropped.push(stored),
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds a snapshot that is listed without an info.
    async fn add_incomplete(&mut self, vault: &Repository, listed: &Listed) -> Result<()> {
        let label = &listed.entry.label;
        match vault.verdict(&SnapshotId::new(label, &listed.entry.timestamp)?, Depth::Folder).await? {
            verdict if verdict.is(DamageKind::LostInfo) => {
                // A new copy gets another label, so that dropping the remains leaves it alone.
                self.labels.insert(label.clone());
                self.unreadable
                    .push(format!("{label}: its info is missing. Repair it from a second vault, or drop it"));
            }
            Verdict::BeingDropped { .. } => {
                self.unpruned.insert(label.clone());
                self.has_leftovers = true;
            }
            _ => self.has_leftovers = true,
        }
        Ok(())
    }

    /// Adds a snapshot that this run has stored, or would store. Returns its position.
    pub(crate) fn push(&mut self, stored: Stored) -> usize {
        self.labels.insert(stored.id.label().to_owned());
        self.stored.push(stored);
        self.stored.len() - 1
    }

    /// The positions of the copies of a native snapshot.
    pub(crate) fn copies_of<'a>(&'a self, source: &'a Source, head: &'a Head) -> impl Iterator<Item = usize> + 'a {
        (0..self.stored.len()).filter(|at| self.stored[*at].is_copy_of(source, head))
    }

    /// Whether a held snapshot that cannot be read may be a copy of the backup with this time.
    pub(crate) fn may_be_held(&self, time_ms: u64) -> bool {
        self.unreadable_holds.contains(&coffer_repo::layout::timestamp_text(time_ms))
    }

    /// A hold on one copy covers all.
    pub(crate) fn is_held(&self, one: &Stored) -> bool {
        let half_dropped = self.half_dropped.iter().filter(|other| other.backup() == one.backup());
        self.may_be_held(one.info.backup_time_ms) || self.siblings(one).chain(half_dropped).any(|copy| copy.is_held)
    }

    /// The copies of the same backup as `one`, itself included.
    pub(crate) fn siblings<'a>(&'a self, one: &'a Stored) -> impl Iterator<Item = &'a Stored> {
        self.stored.iter().filter(|other| !other.is_dropped && other.backup() == one.backup())
    }

    /// Takes over the result of a verification of the whole vault, which a full vault could not record.
    pub(crate) async fn update_damage(&mut self, vault: &Repository, report: &Report) -> Result<()> {
        let (listed, _) = vault.overview(None).await?;
        let recorded = BTreeMap::from_iter(
            listed.iter().map(|one| ((&*one.entry.label, &*one.entry.timestamp), one.health.damage())),
        );
        for one in &mut self.stored {
            let known = recorded.get(&(one.id.label(), one.id.timestamp())).copied().flatten().map(str::to_owned);
            let found =
                report.findings.iter().find(|found| found.truncated || found.snapshots.contains(one.id.label()));
            let unrecorded = one.damage.take().or(found.map(|found| format!("{}: {}", found.object, found.problem)));
            one.damage = known.or(unrecorded.filter(|_| report.is_unrecorded()));
        }
        Ok(())
    }

    /// The native label if it is free and valid here. Otherwise one with a suffix, the same in concurrent runs.
    pub(crate) fn free_label(&self, head: &Head) -> String {
        let is_free = |label: &String| {
            !self.labels.contains(label)
                && !self.unpruned.contains(label)
                && coffer_repo::layout::check_label(label).is_ok()
        };
        let with_suffix = |attempt: u32| {
            let hash =
                Checksum::of(format!("{}/{}/{attempt}", head.label, head.info_name().unwrap_or_default()).as_bytes());
            suffixed_label_start(&head.label) + &hash.to_string()[..SUFFIX_DIGITS]
        };
        std::iter::once(head.label.clone()).chain((0..).map(with_suffix)).find(is_free).unwrap_or_default()
    }
}
