//! The first step of a verification: checks the metadata and lists the packs to read.

use super::check::PackContents;
use super::metadata::{FileUse, Part, SnapshotHead, Source};
use super::report::{Finding, MISSING};
use super::request::{Depth, Request, Scope, Selection, Verified};
use super::unread::{Tracker, Unread};
use crate::archive::segment::Segments;
use crate::format::checksum::Checksum;
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::pack::{BlobEntry, FOOTER_BYTES};
use crate::format::stray::Stray;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::Packs;
use coffer_stdx::{Error, Result};
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum blobs per inventory (about 100 MB of memory). Larger repositories need several inventories.
const MAX_BLOBS: usize = 1_000_000;

/// The result of checking a scope's metadata, plus the next batch of packs to check.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The selected packs from the requested position on, in order.
    pub packs: Vec<SelectedPack>,
    /// The `from` position of the next inventory, if packs remain.
    pub next: Option<u64>,
    /// The size of all selected packs.
    pub selected_bytes: u64,
    /// Total size of the selected packs before the requested position.
    pub skipped_bytes: u64,
    /// When the newest snapshot was committed, by the store's clock.
    pub newest_ms: u64,
    pub(super) selected_packs: u64,
    pub(super) referenced_packs: u64,
    /// Whether the scope is a single label.
    pub(super) is_single_label: bool,
    /// Whether it is for a job of a continuous verification that reads only a share of the packs.
    pub(super) is_part_of_pass: bool,
    /// Each snapshot and when it was committed.
    pub(super) snapshots: BTreeMap<SnapshotId, u64>,
    /// Findings about objects other than packs.
    pub(super) findings: Vec<Finding>,
    /// A summary of the first metadata finding for each affected snapshot.
    pub(super) metadata_damage: BTreeMap<SnapshotId, String>,
    /// Packs to recheck in full: they are missing or too short, or an earlier verification found them damaged.
    pub(super) suspects: BTreeSet<PackId>,
    /// Segments of the archive to recheck: a record is unreadable, or an earlier verification found damage.
    pub(super) doubtful_segments: BTreeSet<PackPrefix>,
    /// The packs with manifest layers, each of which has a mirror.
    pub(super) mirrored: BTreeSet<PackId>,
    /// The snapshots that are verified once `packs` have been read, each with [`Unread::rest_since_ms`].
    pub(super) completed: BTreeMap<SnapshotId, Option<u64>>,
    pub(super) databases: BTreeMap<Source, DatabaseUse>,
}

/// What one database has in a verification's scope.
#[derive(Debug, Default)]
pub(super) struct DatabaseUse {
    pub(super) name: String,
    pub(super) snapshots: Vec<SnapshotId>,
    /// The packs with its table data. Emptied once `selected_bytes` is known.
    packs: BTreeSet<PackId>,
    pub(super) selected_bytes: u64,
}

/// Why an inventory is taken.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    Statement,
    /// One job of a continuous verification, with the pass that it ends.
    Turn(Option<Verified>),
    /// The check of one snapshot before an expiry.
    Expiry(Surroundings<'a>),
}

impl Inventory {
    /// Adds the unread packs of each database's newest snapshot, as far as they are due. Returns those packs.
    fn complete(
        &mut self,
        newest: Vec<(&SnapshotHead, Unread)>,
        bounds: (u64, u64),
        stored: &Packs,
    ) -> BTreeSet<PackId> {
        let (listed, mut added) =
            (BTreeSet::from_iter(self.packs.iter().map(|pack| pack.contents.id)), BTreeSet::new());
        for (head, mut unread) in newest.into_iter().filter(|(head, _)| head.damage.is_empty()) {
            unread.packs.retain(|pack, _| !listed.contains(pack) && !self.suspects.contains(pack));
            if !unread.packs.is_empty() && !unread.is_due(bounds.1) {
                continue;
            }
            self.completed.insert(head.id.clone(), unread.rest_since_ms);
            for (id, blob) in unread.packs.into_iter().filter(|(id, _)| added.insert(*id)) {
                let bytes = stored.get(&id).map_or(0, |stat| stat.bytes);
                (self.selected_packs, self.selected_bytes) = (self.selected_packs + 1, self.selected_bytes + bytes);
                self.packs
                    .push(SelectedPack { position: bounds.1, contents: PackContents { id, bytes, blobs: vec![blob] } });
            }
        }
        added
    }
}

/// What an inventory needs to know about the rest of the repository, if the caller has read it already.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a> {
    pub(super) segments: &'a Segments,
    pub(super) health: &'a Health,
}

/// A pack to check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectedPack {
    /// The pack's pseudo-random position in the check order; see [`Selection`].
    pub position: u64,
    /// The expected contents of the pack.
    pub contents: PackContents,
}

/// A blob's offset, length and hash, which sort in that order.
type BlobKey = (u64, u64, Checksum);

/// Collects the distinct blobs of the packs with positions in `first..=last`. Lowers `last` to stay within `limit`.
pub(super) struct Window {
    first: u64,
    /// The highest position accepted. Lowered when the blob limit evicts a pack.
    pub(super) last: u64,
    limit: usize,
    count: usize,
    packs: BTreeMap<(u64, PackId), BTreeSet<BlobKey>>,
}

impl Window {
    pub(super) fn new(first: u64, last: u64) -> Window {
        Window { first, last, limit: MAX_BLOBS, count: 0, packs: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, position: u64, file: &FileUse) {
        if !(self.first..=self.last).contains(&position) {
            return;
        }
        let BlobEntry { offset, length, checksum } = file.blob;
        self.count +=
            usize::from(self.packs.entry((position, file.pack)).or_default().insert((offset, length, checksum)));
        if self.count > self.limit
            && self.packs.len() > 1
            && let Some(((evicted, _), blobs)) = self.packs.pop_last()
        {
            (self.last, self.count) = (evicted.saturating_sub(1), self.count - blobs.len());
        }
    }

    pub(super) fn into_packs(self) -> impl Iterator<Item = SelectedPack> {
        self.packs.into_iter().map(|((position, id), blobs)| {
            let blobs = blobs.into_iter().map(|(offset, length, checksum)| BlobEntry { checksum, offset, length });
            SelectedPack { position, contents: PackContents { id, bytes: 0, blobs: blobs.collect() } }
        })
    }
}

struct Referenced {
    position: u64,
    /// End offset of the pack's last referenced blob.
    end: u64,
}

/// Collects the referenced packs, and the blobs of those in the window.
struct References<'a> {
    selection: Selection,
    window: &'a mut Window,
    packs: BTreeMap<PackId, Referenced>,
    mirrored: BTreeSet<PackId>,
    databases: BTreeMap<Source, DatabaseUse>,
}

impl References<'_> {
    fn add(&mut self, file: &FileUse) {
        let new = || Referenced { position: self.selection.position(&file.pack), end: 0 };
        let found = self.packs.entry(file.pack).or_insert_with(new);
        found.end = found.end.max(file.blob.offset.saturating_add(file.blob.length));
        self.window.add(found.position, file);
    }
}

impl Repository {
    /// Checks the metadata in the request's scope, and lists the selected packs from position `from` on.
    pub async fn inventory(&self, request: &Request, from: u64) -> Result<Inventory> {
        self.whole_inventory(request, from, Purpose::Statement).await
    }

    /// Like [`Repository::inventory`], for one job of a continuous verification; `completes` is the pass that it ends. The
    /// job's last inventory also has the unread packs of each database's newest snapshot, if they are few or the pass ends.
    pub async fn inventory_of_turn(
        &self,
        request: &Request,
        from: u64,
        completes: Option<Verified>,
    ) -> Result<Inventory> {
        self.whole_inventory(request, from, Purpose::Turn(completes)).await
    }

    async fn whole_inventory(&self, request: &Request, from: u64, purpose: Purpose<'_>) -> Result<Inventory> {
        let mut inventory = Box::pin(self.take_inventory(request, from, purpose)).await?;
        for found in self.damaged_keys().await? {
            // A damaged key object may keep the passphrase from opening any snapshot, so mark all as affected.
            for id in inventory.snapshots.keys() {
                inventory.metadata_damage.entry(id.clone()).or_insert_with(|| found.summary());
            }
            inventory.findings.push(found);
        }
        inventory.findings.extend(self.missing_repo_info().await?);
        self.check_there().await.map(|()| inventory)
    }

    pub(super) async fn damaged_keys(&self) -> Result<Vec<Finding>> {
        let finding =
            |(object, error): (_, Error)| Finding { object, problem: error.message().to_owned(), ..Finding::default() };
        Ok(self.check_keys().await?.into_iter().map(finding).collect())
    }

    pub(super) async fn missing_repo_info(&self) -> Result<Option<Finding>> {
        let object = self.layout.repo_info();
        Ok((!self.exists(&object).await?).then(|| Finding {
            object,
            problem: MISSING.to_owned(),
            ..Finding::default()
        }))
    }

    pub(super) fn corrupt_health_records(&self, health: &Health) -> Vec<Finding> {
        let finding = |name| Finding {
            object: self.layout.health_record(name),
            problem: "earlier verification results are lost; a full VERIFY REPOSITORY replaces them".to_owned(),
            ..Finding::default()
        };
        health.corrupt.iter().map(finding).collect()
    }

    /// Like [`Repository::inventory`], without the repository's own objects.
    pub(super) async fn take_inventory(&self, request: &Request, from: u64, purpose: Purpose<'_>) -> Result<Inventory> {
        let (first, last) = request.selection.bounds();
        let (mut heads, strays) = self.heads(&request.scope).await?;
        self.check_metas(&mut heads).await?;
        let mut window = Window::new(first.max(from), last);
        let known = if let Purpose::Expiry(known) = purpose { Some(known) } else { None };
        let health = if let Some(known) = known { known.health } else { &self.health().await? };
        SnapshotHead::sort(&mut heads);
        let mut tracker = match purpose {
            Purpose::Turn(completes) if request.depth == Depth::Full => Some(Tracker::new(health, completes, &heads)),
            _ => None,
        };
        let (packs, mirrored, databases) = Default::default();
        let mut references =
            References { selection: request.selection, window: &mut window, packs, mirrored, databases };
        self.references(&mut heads, &mut references, &mut tracker).await?;
        let mut stored = self.packs_of(&references.packs.keys().map(PackId::prefix).collect()).await?;
        let segments = if let Some(known) = known { known.segments } else { &self.segments().await? };
        let doubtful_segments =
            Box::pin(self.archive_references(segments, &heads, &request.scope, &mut references, &mut stored)).await?;
        let References { packs: referenced, mirrored, mut databases, .. } = references;
        let size = |pack: &PackId| stored.get(pack).map_or(0, |stat| stat.bytes);

        let mut inventory = self.describe(&heads, strays, &request.scope).await?;
        inventory.doubtful_segments = doubtful_segments;
        inventory.referenced_packs = referenced.len() as u64;
        let is_short = |pack, found: &Referenced| size(pack) <= found.end.saturating_add(FOOTER_BYTES);
        let suspects =
            referenced.iter().filter(|(pack, found)| is_short(*pack, found) || health.packs.contains_key(*pack));
        inventory.suspects = suspects.map(|(pack, _)| *pack).collect();

        let positions = referenced.iter().map(|(pack, found)| (found.position, size(pack)));
        let mut selected: Vec<(u64, u64)> = positions.filter(|(at, _)| (first..=last).contains(at)).collect();
        selected.sort_unstable();
        selected.truncate(request.selection.share_of(selected.len()));
        inventory.selected_packs = selected.len() as u64;
        inventory.selected_bytes = selected.iter().map(|(_, bytes)| bytes).sum();
        inventory.skipped_bytes = selected.iter().filter(|(at, _)| *at < from).map(|(_, bytes)| bytes).sum();
        inventory.next = selected.iter().map(|(at, _)| *at).find(|at| *at > window.last);
        let highest = selected.last().map(|(at, _)| *at);
        for mut pack in window.into_packs().filter(|pack| Some(pack.position) <= highest) {
            let PackContents { id, bytes, blobs } = &mut pack.contents;
            *bytes = size(id);
            if request.depth == Depth::Quick {
                // Keep only the last blob, because a quick check just compares its end with the footer.
                *blobs = blobs.last().copied().into_iter().collect();
            }
            // Skip packs that already look damaged: `conclude` reads them anyway.
            if !inventory.suspects.contains(id) {
                inventory.packs.push(pack);
            }
        }
        let newest = tracker.filter(|_| inventory.next.is_none()).into_iter().flat_map(|tracker| tracker.newest);
        let added =
            inventory.complete(newest.map(|(at, unread)| (&heads[at], unread)).collect(), (first, last), &stored);
        let is_selected = |pack: &&PackId| {
            added.contains(pack)
                || highest.is_some_and(|highest| (first..=highest).contains(&referenced[pack].position))
        };
        for database in databases.values_mut() {
            database.selected_bytes = std::mem::take(&mut database.packs).iter().filter(is_selected).map(size).sum();
        }
        let is_part_of_pass = matches!(purpose, Purpose::Turn(_)) && (first, last) != (0, u64::MAX);
        Ok(Inventory { is_part_of_pass, mirrored, databases, ..inventory })
    }

    /// Adds the packs that the manifests reference. Records damaged parts in their `SnapshotHead`.
    async fn references(
        &self,
        heads: &mut [SnapshotHead],
        references: &mut References<'_>,
        tracker: &mut Option<Tracker<'_>>,
    ) -> Result<()> {
        for head in heads.iter() {
            let Some(source) = head.source.clone() else { continue };
            let database = references.databases.entry(source).or_default();
            database.name.clone_from(&head.database);
            database.snapshots.push(head.id.clone());
        }
        let mut parts = self.parts(heads);
        while let Some((index, path, part)) = parts.try_next().await? {
            let part = part.unwrap_or_else(|problem| Part { lost: Some(problem), ..Part::default() });
            heads[index].damage.extend(part.lost.map(|problem| (path, problem)));
            part.files.iter().for_each(|file| references.add(file));
            let packs = |has_data| {
                part.files.iter().filter(move |file| file.partition.is_some() == has_data).map(|file| file.pack)
            };
            references.mirrored.extend(packs(false));
            let database = heads[index].source.as_ref().and_then(|source| references.databases.get_mut(source));
            database.into_iter().for_each(|database| database.packs.extend(packs(true)));
            tracker.iter_mut().for_each(|tracker| tracker.add(index, &heads[index], &part.files));
        }
        Ok(())
    }

    /// Adds the packs of the archive after these snapshots, and lists them in `stored`. Returns the segments to recheck.
    async fn archive_references(
        &self,
        segments: &Segments,
        heads: &[SnapshotHead],
        scope: &Scope,
        references: &mut References<'_>,
        stored: &mut Packs,
    ) -> Result<BTreeSet<PackPrefix>> {
        let is_single = matches!(scope, Scope::Label { .. });
        let snapshots: BTreeSet<&SnapshotId> = heads.iter().map(|head| &head.id).collect();
        let reachable = segments.reachable(|segment| snapshots.contains(&segment.head.snapshot));
        let mut doubtful = segments.unreadable.clone();
        doubtful.retain(|id| !is_single || heads.iter().any(|head| head.segment == Some(*id)));
        for segment in &segments.readable {
            let id = segment.head.id;
            if !reachable.contains(&id) || is_single && !snapshots.contains(&segment.head.snapshot) {
                continue;
            }
            let contents = self.segment_contents(segment).await?;
            if contents.unreadable.is_some() || self.segment_damage(id).await?.is_some() {
                doubtful.insert(id);
            }
            let source = (segment.head.cluster_id.clone(), segment.head.database_id);
            references.databases.entry(source).and_modify(|database| database.packs.extend(contents.packs.keys()));
            for (pack, (_, blobs)) in contents.packs {
                blobs.into_iter().for_each(|blob| references.add(&FileUse { pack, blob, partition: None }));
            }
            stored.extend(self.packs_in(vec![self.layout.segment_packs(id)]).await?);
        }
        Ok(doubtful)
    }

    /// Builds an inventory that holds the snapshots and the metadata findings, but no packs yet.
    async fn describe(&self, heads: &[SnapshotHead], strays: Vec<Stray>, scope: &Scope) -> Result<Inventory> {
        let mut inventory = Inventory { is_single_label: matches!(scope, Scope::Label { .. }), ..Inventory::default() };
        for head in heads {
            if !head.damage.is_empty() {
                let findings = self.findings_of(head).await?;
                if self.was_dropped(head).await? {
                    continue;
                }
                inventory.metadata_damage.extend(findings.first().map(|finding| (head.id.clone(), finding.summary())));
                inventory.findings.extend(findings);
            }
            inventory.snapshots.insert(head.id.clone(), head.committed_ms);
            inventory.newest_ms = inventory.newest_ms.max(head.committed_ms);
        }
        let finding = |object, problem| Finding { object, problem, ..Finding::default() };
        let has_strays = !strays.is_empty();
        let of_stray = |stray: Stray| Finding { snapshots: [stray.name].into(), ..finding(stray.path, stray.problem) };
        inventory.findings.extend(strays.into_iter().map(of_stray));
        if *scope == Scope::Repository {
            for (held, problem) in
                self.lost_holds(&self.holds().await?, |id| inventory.snapshots.contains_key(id)).await?
            {
                let snapshots = [held.label().to_owned()].into();
                inventory.findings.push(Finding { snapshots, ..finding(self.layout.hold(&held), problem) });
            }
        }
        // Check that the repository is still mounted: an unmounted file system lists as empty.
        self.check_there().await?;
        match scope {
            Scope::Label { label, .. } if inventory.snapshots.is_empty() && !has_strays => {
                Err(Error::not_found(format!(
                    "snapshot '{label}' does not exist in repository '{}', or is not complete: see SHOW SNAPSHOT",
                    self.info().name
                )))
            }
            _ => Ok(inventory),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::layout::PackPrefix;

    #[test]
    fn full_windows_together_hold_every_blob_once() {
        let packs: Vec<PackId> = (0..40).map(|lane| PackId::random(PackPrefix::random(), lane)).collect();
        let (mut first, mut seen) = (Some(0), Vec::new());
        while let Some(from) = first {
            let mut window = Window { limit: 25, ..Window::new(from, u64::MAX) };
            for offset in (0..10).chain(0..10) {
                for pack in &packs {
                    let blob = BlobEntry { checksum: Checksum::of(b""), offset, length: 1 };
                    window.add(Selection::All.position(pack), &FileUse { pack: *pack, blob, partition: Some(1) });
                }
            }
            assert!(window.count <= 25);
            first = window.last.checked_add(1);
            seen.extend(window.into_packs().map(|pack| (pack.contents.id, pack.contents.blobs.len())));
        }
        seen.sort();
        let mut all: Vec<_> = packs.iter().map(|pack| (*pack, 10)).collect();
        all.sort();
        assert_eq!(seen, all);
    }
}
