//! The first step of a verification: checks the metadata and lists the packs to read.

use super::baseline::{Baseline, fingerprint};
use super::check::PackContents;
use super::metadata::{Inherited, Part, Reading, SnapshotHead, Source};
use super::references::{DatabaseUse, Referenced, References, SelectedPack};
use super::report::{Finding, MISSING};
use super::request::{Depth, Request, Scope, Verified};
use super::segments::ArchiveFindings;
use super::unread::{Tracker, Unread};
use crate::format::layout::{PackId, SnapshotId};
use crate::format::pack::FOOTER_BYTES;
use crate::format::part_summary::Visited;
use crate::format::stray::Stray;
use crate::format::summary::SnapshotSummary;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::Packs;
use crate::repository::pack_listing::Listing;
use crate::repository::shelf;
use crate::verdict;
use coffer_stdx::{Error, Result};
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// How often an inventory is taken again because it is outdated. After that, its findings stand.
const MAX_RETAKES: usize = 2;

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
    /// Whether the scope is one snapshot, whose label other native snapshots may have too.
    pub(super) is_part_of_label: bool,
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
    pub(super) archive: ArchiveFindings,
    /// The snapshots whose metadata was only compared with the baseline, and not read in full.
    pub(super) only_listed: BTreeSet<SnapshotId>,
    /// `Some` for a job of a continuous verification.
    pub(super) baseline: Option<Baseline>,
    /// The snapshots that the baseline lacks, so that the earlier jobs of this pass may not have covered them.
    pub(super) newcomers: BTreeSet<SnapshotId>,
    /// The snapshots that are verified once `packs` have been read, each with [`Unread::rest_since_ms`].
    pub(super) completed: BTreeMap<SnapshotId, Option<u64>>,
    pub(super) databases: BTreeMap<Source, DatabaseUse>,
    /// Whether a snapshot with findings has changed since it was listed. It may have been dropped and copied back meanwhile.
    is_outdated: bool,
}

/// Why an inventory is taken.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Statement,
    /// One job of a continuous verification, with the pass that it ends, and the most bytes that it adds to its share.
    Turn(Option<Verified>, Inherited<'a>, u64),
}

impl Inventory {
    /// Whether the heads of the segments that it has not read may come from the cache.
    pub(super) fn trust(&self) -> shelf::Source {
        if self.is_single_label || self.baseline.is_some() { shelf::Source::Known } else { shelf::Source::Storage }
    }

    /// Adds the unread packs of each database's newest snapshot, as far as they are due. Returns those packs.
    fn complete(
        &mut self,
        newest: Vec<(&SnapshotHead, Unread)>,
        bounds: (u64, u64),
        stored: &Packs,
        mut max_bytes: u64,
    ) -> BTreeSet<PackId> {
        let (listed, mut added) =
            (BTreeSet::from_iter(self.packs.iter().map(|pack| pack.contents.id)), BTreeSet::new());
        for (head, mut unread) in newest.into_iter().filter(|(head, _)| head.damage.is_empty()) {
            unread.packs.retain(|pack, _| !listed.contains(pack) && !self.suspects.contains(pack));
            let bytes: u64 = unread.packs.keys().filter_map(|pack| Some(stored.get(pack)?.bytes)).sum();
            if !unread.packs.is_empty() && (!unread.is_due(bounds.1) || bytes > max_bytes) {
                continue;
            }
            max_bytes -= bytes;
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

impl Repository {
    /// Checks the metadata in the request's scope, and lists the selected packs from position `from` on.
    pub async fn inventory(&self, request: &Request, from: u64) -> Result<Inventory> {
        self.whole_inventory(request, from, Purpose::Statement).await
    }

    /// Like [`Repository::inventory`], for one job of a continuous verification; `completes` is the pass that it ends. The
    /// job's last inventory also has the unread packs of each database's newest snapshot, if they are few or the pass ends.
    ///
    /// It reads the metadata of the snapshots and segments that are selected, new, changed or suspect, and lists the others.
    pub async fn inventory_of_turn(
        &self,
        request: &Request,
        from: u64,
        completes: Option<Verified>,
    ) -> Result<Inventory> {
        self.inventory_of_schedule(request, from, completes, &|_| false, u64::MAX).await
    }

    /// Like [`Repository::inventory_of_turn`]. It also covers the snapshots with the scope's label prefix that the schedule has
    /// `inherited` from one with another id, and the archive after them. It adds at most `max_added_bytes` of unread packs.
    pub async fn inventory_of_schedule(
        &self,
        request: &Request,
        from: u64,
        completes: Option<Verified>,
        inherited: &(dyn Fn(&SnapshotSummary) -> bool + Sync),
        max_added_bytes: u64,
    ) -> Result<Inventory> {
        self.whole_inventory(request, from, Purpose::Turn(completes, inherited, max_added_bytes)).await
    }

    async fn whole_inventory(&self, request: &Request, from: u64, purpose: Purpose<'_>) -> Result<Inventory> {
        let mut inventory = Box::pin(self.take_inventory(request, from, purpose)).await?;
        for _ in 0..MAX_RETAKES {
            if inventory.is_outdated {
                drop(inventory);
                inventory = Box::pin(self.take_inventory(request, from, purpose)).await?;
            }
        }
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
            problem:
                "earlier verification results are lost, with any record of wrong rows. After a recovery, first hold \
                      the snapshots that you need. A full VERIFY REPOSITORY replaces the results"
                    .to_owned(),
            ..Finding::default()
        };
        health.corrupt.iter().map(finding).collect()
    }

    /// Like [`Repository::inventory`], without the repository's own objects.
    async fn take_inventory(&self, request: &Request, from: u64, purpose: Purpose<'_>) -> Result<Inventory> {
        let (mut heads, strays) = match purpose {
            Purpose::Statement => self.heads(&request.scope, shelf::Source::Storage).await?,
            Purpose::Turn(_, inherited, _) => self.heads_with(&request.scope, inherited, shelf::Source::Known).await?,
        };
        let health = &self.health().await?;
        SnapshotHead::sort(&mut heads);
        let (mut baseline, mut listing, mut tracker) = (None, Listing::default(), None);
        if let Purpose::Turn(completes, ..) = purpose {
            let baseline = baseline.insert(self.read_baseline(&request.scope).await?);
            listing = Box::pin(self.choose_readings(&mut heads, request.selection, baseline, health)).await?;
            tracker = (request.depth == Depth::Full).then(|| Tracker::new(health, completes, &mut heads));
        }
        self.check_metas(&mut heads).await?;
        let mut references = References::new(request.selection, from);
        self.references(&mut heads, &mut references, &mut tracker).await?;
        references.stored =
            self.extend_listing(listing, &references.packs.keys().map(PackId::prefix).collect()).await?.packs;
        let mut inventory = Inventory { baseline, ..self.describe(&heads, strays, &request.scope).await? };
        let is_new = |head: &&SnapshotHead| inventory.baseline.as_ref().is_some_and(|known| !known.has(head.folder));
        inventory.newcomers = heads.iter().filter(is_new).map(|head| head.id.clone()).collect();
        heads.iter_mut().for_each(SnapshotHead::release_names);
        let segments = &self.list_segments(inventory.trust()).await?;
        inventory.archive = Box::pin(self.check_archive(
            segments,
            &heads,
            &request.scope,
            &mut references,
            inventory.baseline.as_mut(),
        ))
        .await?;
        let is_short = |pack, found: &Referenced| {
            references.stored.get(pack).is_none_or(|stat| stat.bytes <= found.end.saturating_add(FOOTER_BYTES))
        };
        let suspects =
            references.packs.iter().filter(|(pack, found)| is_short(*pack, found) || health.packs.contains_key(*pack));
        inventory.suspects =
            suspects.map(|(pack, _)| *pack).chain(std::mem::take(&mut inventory.archive.suspects)).collect();
        Box::pin(self.renew_baseline(&heads, &references, &mut inventory)).await?;
        inventory.is_part_of_pass = inventory.baseline.is_some() && request.selection.bounds() != (0, u64::MAX);
        let newest = tracker.map(|tracker| tracker.finish(&heads)).unwrap_or_default();
        Ok(select(inventory, request, from, references, newest, purpose))
    }

    /// Checks the footers of the snapshots' packs that the baseline lacks, and adds what is intact to the next one.
    async fn renew_baseline(
        &self,
        heads: &[SnapshotHead],
        references: &References,
        inventory: &mut Inventory,
    ) -> Result<()> {
        let Inventory { baseline: Some(baseline), suspects, .. } = inventory else { return Ok(()) };
        let listed = references.stored.iter().filter(|(id, _)| !id.is_archived() && !suspects.contains(id));
        let (mut all, mut unknown) = (Vec::new(), Vec::new());
        for (id, stat) in listed {
            let Some(found) = references.packs.get(id) else { continue };
            let fingerprint = fingerprint(id, stat);
            all.push((*id, fingerprint));
            if !baseline.has(fingerprint) && !references.selection.has_pack(id) {
                unknown.push((*id, stat.bytes, found.end));
            }
        }
        suspects.extend(self.without_footer(unknown).await?);
        baseline
            .next
            .extend(heads.iter().filter(|head| head.is_listed_whole && head.damage.is_empty()).map(|head| head.folder));
        baseline
            .next
            .extend(all.into_iter().filter(|(id, _)| !suspects.contains(id)).map(|(_, fingerprint)| fingerprint));
        Ok(())
    }

    /// Adds the packs that the manifests reference. Records damaged parts in their `SnapshotHead`.
    async fn references(
        &self,
        heads: &mut [SnapshotHead],
        references: &mut References,
        tracker: &mut Option<Tracker<'_>>,
    ) -> Result<()> {
        let mut visited = Visited::default();
        for head in heads.iter_mut() {
            head.uses.iter().flat_map(|part| visited.new_uses(part)).for_each(|one| _ = references.add_pack(one.pack));
            head.uses.retain(|_| head.reading == Reading::Nothing);
            let Some(source) = head.source.clone() else { continue };
            let database = references.databases.entry(source).or_default();
            database.name.clone_from(&head.database);
            database.snapshots.push(head.id.clone());
        }
        let plan = Tracker::plan(tracker.as_ref(), heads);
        let mut parts = self.planned_parts(heads, Some(&plan));
        while let Some((index, path, part)) = parts.try_next().await? {
            let part = part.unwrap_or_else(|problem| Part { lost: Some(problem), ..Part::default() });
            heads[index]
                .uses
                .extend(tracker.as_ref().filter(|tracker| tracker.seems_unchanged(index)).and(part.summary.clone()));
            heads[index].damage.extend(part.lost.clone().map(|problem| (path, problem)));
            part.files.iter().for_each(|file| references.add(file));
            let with_data = || part.files.iter().filter(|file| file.partition.is_some()).map(|file| file.pack);
            let database = heads[index].source.as_ref().and_then(|source| references.databases.get_mut(source));
            database.into_iter().for_each(|database| database.packs.extend(with_data()));
            tracker.iter_mut().for_each(|tracker| tracker.add(index, &heads[index], &part));
        }
        Ok(())
    }

    /// Builds an inventory that holds the snapshots and the metadata findings, but no packs yet.
    async fn describe(&self, heads: &[SnapshotHead], strays: Vec<Stray>, scope: &Scope) -> Result<Inventory> {
        let mut inventory = Inventory { is_single_label: matches!(scope, Scope::Label { .. }), ..Inventory::default() };
        let is_own = |head: &SnapshotHead| {
            head.source.as_ref().is_some_and(|(cluster, _)| !cluster.starts_with(crate::NATIVE_CLUSTER_PREFIX))
        };
        inventory.is_part_of_label =
            matches!(scope, Scope::Label { timestamp: Some(_), .. }) && !heads.iter().any(is_own);
        for head in heads {
            if !head.damage.is_empty() {
                let findings = self.findings_of(head).await?;
                if self.verdict(&head.id, verdict::Depth::Folder).await?.is_removed() {
                    continue;
                }
                inventory.is_outdated = inventory.is_outdated || self.has_changed(head).await?;
                inventory.metadata_damage.extend(findings.first().map(|finding| (head.id.clone(), finding.summary())));
                inventory.findings.extend(findings);
            }
            inventory.only_listed.extend((head.reading < Reading::All).then(|| head.id.clone()));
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

/// Adds the packs to read from position `from` on, and the totals of the selection. Pure.
fn select(
    mut inventory: Inventory,
    request: &Request,
    from: u64,
    references: References,
    newest: Vec<(&SnapshotHead, Unread)>,
    purpose: Purpose<'_>,
) -> Inventory {
    let References { window, packs: referenced, stored, mut databases, .. } = references;
    let ((first, last), size) =
        (request.selection.bounds(), |pack: &PackId| stored.get(pack).map_or(0, |stat| stat.bytes));
    inventory.referenced_packs = referenced.len() as u64 + inventory.archive.other_packs;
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
    let max_added_bytes = if let Purpose::Turn(.., bytes) = purpose { bytes } else { 0 };
    let newest = if inventory.next.is_none() { newest } else { Vec::new() };
    let added = inventory.complete(newest, (first, last), &stored, max_added_bytes);
    let is_selected = |pack: &&PackId| {
        added.contains(pack) || highest.is_some_and(|highest| (first..=highest).contains(&referenced[pack].position))
    };
    for database in databases.values_mut() {
        database.selected_bytes = std::mem::take(&mut database.packs).iter().filter(is_selected).map(size).sum();
    }
    Inventory { databases, ..inventory }
}
