//! The last step of a verification: rechecks the packs that failed, describes the damage and records the result.

use super::check::{Examiner, PackContents};
use super::impact::Impact;
use super::inventory::Inventory;
use super::metadata::Source;
use super::references::{DatabaseUse, Window};
use super::report::{Finding, MAX_FINDINGS, NOT_STORED, Report};
use super::request::{Selection, Verified};
use super::wrong_rows;
use crate::format::health::PackDamage;
use crate::format::layout::{PackId, SnapshotId};
use crate::format::pack::HEADER_BYTES;
use crate::read::health::{Health, MAX_RECORDED_SEGMENTS, Wanted};
use crate::read::snapshots::SnapshotStatus;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::verdict::{Check, Damage, DamageKind};
use coffer_stdx::{Error, Result};
use futures::{FutureExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};

/// The times to record for the snapshots in scope, in milliseconds since 1970 UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// When the verification began.
    pub checked_ms: u64,
    /// `Some` if every pack has been read in full once this verification ends.
    pub verified: Option<Verified>,
}

/// How a verification ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct Conclusion {
    /// What it found.
    pub report: Report,
    /// Whether the repository refused to store some of the result.
    pub was_refused: bool,
    /// The databases that have a readable snapshot in its scope.
    pub databases: Vec<DatabaseRead>,
}

/// What a verification has done for one database.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatabaseRead {
    /// The cluster that took its snapshots.
    pub cluster_id: String,
    /// Its id in that cluster.
    pub database_id: u64,
    /// Its name in one of the newest snapshots. Empty for global snapshots.
    pub database: String,
    /// The size of the selected packs that hold its table data. A quick verification reads only their footers.
    pub read_bytes: u64,
    /// Whether one of these snapshots, or the archive after them, is damaged.
    pub is_damaged: bool,
}

impl Repository {
    /// The report of [`Repository::conclusion`].
    pub async fn conclude(
        &self,
        inventory: &Inventory,
        suspects: BTreeSet<PackId>,
        examiner: &dyn Examiner,
        stamp: Option<Stamp>,
    ) -> Result<Report> {
        Ok(self.conclusion(inventory, suspects, examiner, stamp).await?.report)
    }

    /// Ends a verification. `inventory` is its last inventory, and `suspects` are the packs that failed their check.
    /// Without a `stamp` nothing is written. Idempotent. `NotFound` if its only snapshot was dropped before it was read.
    pub async fn conclusion(
        &self,
        inventory: &Inventory,
        mut suspects: BTreeSet<PackId>,
        examiner: &dyn Examiner,
        stamp: Option<Stamp>,
    ) -> Result<Conclusion> {
        suspects.extend(&inventory.suspects);
        // Unrecorded damage outside the scope is rechecked for the health record, but not reported.
        let all = suspects.iter().chain(self.suspect_packs.iter()).copied();
        let (archived, all): (BTreeSet<PackId>, _) = all.partition(PackId::is_archived);
        let examined = self.examine_suspects(&all, examiner).await?;
        let mut health = self.health().await?;
        let (mut warnings, unlocked) = (Vec::new(), take_unlocked(&mut health));
        health.packs.retain(|pack, _| !examined.contains_key(pack));
        let confirmed: BTreeSet<PackId> =
            examined.values().flatten().map(|damage| damage.pack).filter(|pack| suspects.contains(pack)).collect();
        health.packs.extend(examined.into_values().flatten().map(|damage| (damage.pack, damage)));
        if stamp.is_some() && !confirmed.is_empty() {
            // Write the health record before looking for affected snapshots. A backup commits and then reads the
            // record, so either the backup sees the damage or `impact` sees the backup. A permanent error is ignored
            // here, because the final write reports it.
            unless_transient(self.write_health(&mut health).await)?.ok();
        }
        let mut impact = self.impact(&health.packs, &confirmed).await?;
        let top = self.top_level().await?;
        if !self.strays_among(&top.foreign).await?.is_empty() {
            // An unrecognized entry may be a renamed snapshot, so keep the health records of unlisted labels.
            let is_unlisted =
                |id: &&SnapshotId| top.labels.binary_search_by(|label| label.as_str().cmp(id.label())).is_err();
            impact.unreadable.extend(health.snapshots.keys().filter(is_unlisted).cloned());
        }
        if impact.unreadable.is_empty() {
            health.packs.retain(|pack, _| impact.referenced.contains(pack));
        }
        update(&mut health, inventory, &impact, &top.labels, stamp, self.object_lock.is_some());
        self.check_there().await?;

        let mut findings = inventory.findings.clone();
        // The missing packs of a dropped snapshot are no damage, but they were not read either.
        let dropped = if suspects.is_subset(&confirmed) { Vec::new() } else { self.dropped(inventory).await? };
        warnings.extend(dropped.first().map(|first| {
            format!(
                "Snapshots that were dropped during the verification are not counted: {}, such as {first}",
                dropped.len()
            )
        }));
        warnings.extend(settle_unreadable(&mut health, inventory, stamp));
        findings.extend(self.corrupt_health_records(&health));
        findings.extend(wrong_rows::findings(inventory, &health));
        let mut report = Report {
            snapshots: (inventory.snapshots.len() - dropped.len()) as u64,
            packs: inventory.referenced_packs,
            checked_packs: inventory.selected_packs,
            checked_bytes: inventory.selected_bytes,
            damaged_objects: (findings.len() + confirmed.intersection(&impact.referenced).count()) as u64,
            findings: findings.into_iter().chain(impact.findings.into_values()).take(MAX_FINDINGS).collect(),
            damaged_snapshots: health.snapshots.values().filter(|known| known.damage().is_some()).count() as u64,
            warnings,
        };
        let mut was_refused = false;
        if stamp.is_some()
            && let Err(error) = unless_transient(self.write_health(&mut health).await)?
        {
            report.warnings.push(format!("{NOT_STORED}, so other clusters do not know it: {error}"));
            was_refused = true;
        }
        health.snapshots.retain(|_, known| known.damage().is_some());
        let archive = self.conclude_archive(inventory, &archived, examiner, stamp.is_some(), &mut report);
        let archive = Box::pin(archive).await?;
        was_refused |= archive.was_refused;
        let newest = Vec::from_iter(archive.segments.iter().rev().take(MAX_RECORDED_SEGMENTS).copied());
        if stamp.is_some() && !was_refused && health.segments != newest.iter().copied().collect() {
            // Each segment has its own record of the damage, so a refusal here loses no result.
            unless_transient(self.record_segments(&newest, &health.segments).await)?.ok();
        }
        let databases = databases(inventory, &health, &archive.databases);
        if !archived.is_empty() || !inventory.archive.doubtful.is_empty() {
            // The examiner may have rewritten packs of the archive.
            health = self.stored_health(Wanted::Only(&BTreeSet::new())).await?;
        }
        self.conclude_rewrites(&health, unlocked, stamp.is_some(), &mut report).boxed().await?;
        if let Some(baseline) = inventory.baseline.as_ref().filter(|_| stamp.is_some()) {
            self.keep_baseline(baseline, was_refused && report.damaged_objects > 0).boxed().await;
        }
        match dropped.first() {
            Some(snapshot) if inventory.is_single_label && report.snapshots == 0 && report.damaged_objects == 0 => {
                Err(Error::not_found(format!("snapshot {} was dropped while it was being verified", snapshot.label())))
            }
            _ => Ok(Conclusion { report, was_refused, databases }),
        }
    }

    /// Locks the objects that repairs have left without a lock, and adds those that still lack one to `report`.
    /// `unlocked` is the earlier result of [`take_unlocked`].
    async fn conclude_rewrites(
        &self,
        health: &Health,
        mut unlocked: Option<String>,
        may_write: bool,
        report: &mut Report,
    ) -> Result<()> {
        let missing = self.finish_rewrites(health, may_write).await?;
        if unlocked.is_some() && !health.rewrites.is_empty() {
            unlocked = take_unlocked(&mut self.health().await?);
        }
        report.warnings.extend(unlocked.into_iter().chain(missing.warning));
        if !missing.refused.is_empty() {
            report.warnings.push(
                "Objects that cannot be locked count as damaged, although their data may be intact. Allow locking, and run \
                 VERIFY REPOSITORY before you drop a snapshot"
                    .to_owned(),
            );
        }
        for (object, error) in missing.refused {
            (report.damaged_objects, report.damaged_snapshots) =
                (report.damaged_objects + 1, report.damaged_snapshots.max(1));
            report.findings.push(Finding { object, problem: error.message().to_owned(), ..Finding::default() });
        }
        report.findings.truncate(MAX_FINDINGS);
        Ok(())
    }

    /// The snapshots of `inventory` that are gone.
    async fn dropped<'a>(&self, inventory: &'a Inventory) -> Result<Vec<&'a SnapshotId>> {
        let labels = BTreeSet::from_iter(inventory.snapshots.keys().map(|id| id.label().to_owned()));
        let (listed, _) = self.names_of(labels.into_iter().collect()).await?;
        let complete = listed.iter().map(|one| &one.entry).filter(|one| one.status != SnapshotStatus::Incomplete);
        let present = BTreeSet::from_iter(complete.map(|one| (one.label.as_str(), one.timestamp.as_str())));
        // A snapshot that has lost its info is not listed as complete either.
        let undamaged = inventory.snapshots.keys().filter(|id| !inventory.metadata_damage.contains_key(id));
        Ok(undamaged.filter(|id| !present.contains(&(id.label(), id.timestamp()))).collect())
    }

    /// Rechecks each pack in `suspects` against the blobs that any snapshot expects in it. Skips packs that no readable
    /// manifest references. Known damage to other blobs stays while a snapshot that may need them is unreadable.
    async fn examine_suspects(
        &self,
        suspects: &BTreeSet<PackId>,
        examiner: &dyn Examiner,
    ) -> Result<BTreeMap<PackId, Option<PackDamage>>> {
        let heads = self.users_of(suspects.iter()).await?;
        let positions: BTreeMap<PackId, u64> =
            suspects.iter().map(|pack| (*pack, Selection::All.position(pack))).collect();
        let (mut first, mut damage) = ((!heads.is_empty()).then_some(0), BTreeMap::new());
        while let Some(from) = first {
            let (mut window, mut parts) = (Window::new(from, u64::MAX), self.parts(&heads));
            let mut is_complete = heads.iter().all(|head| head.damage.is_empty());
            while let Some((_, _, part)) = parts.try_next().await? {
                is_complete &= part.as_ref().is_ok_and(|part| part.lost.is_none());
                for file in part.unwrap_or_default().files {
                    positions.get(&file.pack).into_iter().for_each(|position| window.add(*position, &file));
                }
            }
            first = window.last.checked_add(1);
            let packs: Vec<PackContents> = window.into_packs().map(|pack| pack.contents).collect();
            if is_complete {
                damage.extend(packs.iter().map(|pack| (pack.id, None)));
            } else {
                let mut known = self.health().await?.packs;
                for pack in &packs {
                    damage.insert(pack.id, self.unchecked_damage(pack, known.remove(&pack.id)).await?);
                }
            }
            for mut found in examiner.examine(packs).await? {
                found.lost.extend(damage.remove(&found.pack).flatten().into_iter().flat_map(|kept| kept.lost));
                found.lost.sort_unstable();
                damage.insert(found.pack, Some(found));
            }
        }
        Ok(damage)
    }

    /// The damage to files that only an unreadable manifest may name. A repair would give their wrong bytes a new checksum.
    async fn unchecked_damage(&self, pack: &PackContents, known: Option<PackDamage>) -> Result<Option<PackDamage>> {
        let mut lost = known.map(|known| known.lost).unwrap_or_default();
        match unless_transient(self.pack_entries(&pack.id).await)? {
            Ok(blobs) => {
                let found = unless_transient(self.diagnose(&PackContents { blobs, ..pack.clone() }).await)?;
                lost.extend(found.ok().flatten().into_iter().flat_map(|found| found.lost));
            }
            Err(_) => lost.push((HEADER_BYTES, u64::MAX)),
        }
        lost.sort_unstable();
        lost.dedup_by(|next, kept| {
            let overlaps = next.0 < kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        let problem =
            "it may have lost files that only an unreadable snapshot names; repair or drop that snapshot".to_owned();
        Ok(PackDamage { pack: pack.id, problem, lost }.outside(&pack.blobs))
    }
}

/// Discards corrupt health records if this verification may replace them. Returns the warning about unreadable ones.
fn settle_unreadable(health: &mut Health, inventory: &Inventory, stamp: Option<Stamp>) -> Option<String> {
    if health.corrupt.is_empty() {
        let error = health.unreadable.as_ref()?;
        return Some(format!(
            "Known damage may not be shown, because earlier verification results cannot be read: {error}"
        ));
    }
    // They may be the only trace of wrong rows, so a schedule leaves the decision to an operator.
    let is_scheduled = inventory.baseline.is_some();
    if is_scheduled || inventory.is_single_label || stamp?.verified.is_none() {
        return None;
    }
    health.discard_corrupt();
    Some(
        "Earlier verification results were damaged, and this one replaces them. If they recorded wrong rows, only the \
         cluster that ran the drill still knows that; after a recovery, hold the snapshots that you need"
            .to_owned(),
    )
}

/// A running copy may be about to lock its snapshots, so they get a warning and do not count as damaged.
fn take_unlocked(health: &mut Health) -> Option<String> {
    let mut warning = None;
    for (id, kind) in health.derived.iter().filter(|(_, kind)| **kind == DamageKind::NotLockedYet) {
        health.snapshots.entry(id.clone()).or_default().metadata_damage = None;
        warning = Some(format!("Snapshot {id}: {}", Damage::of_kind(*kind)));
    }
    warning
}

fn databases(inventory: &Inventory, health: &Health, damaged_archives: &BTreeSet<Source>) -> Vec<DatabaseRead> {
    let is_damaged = |id| health.snapshots.get(id).is_some_and(|known| known.damage().is_some());
    let mut all = Vec::new();
    for (source, DatabaseUse { name, snapshots, selected_bytes, .. }) in &inventory.databases {
        all.push(DatabaseRead {
            cluster_id: source.0.clone(),
            database_id: source.1,
            database: name.clone(),
            read_bytes: *selected_bytes,
            is_damaged: damaged_archives.contains(source) || snapshots.iter().any(is_damaged),
        });
    }
    all
}

/// Updates each snapshot's health. `labels` lists all existing labels, sorted.
fn update(
    health: &mut Health,
    inventory: &Inventory,
    impact: &Impact,
    labels: &[String],
    stamp: Option<Stamp>,
    wants_locks: bool,
) {
    let assessed = health.snapshots.iter_mut().filter(|(id, _)| !impact.unreadable.contains(*id));
    assessed.for_each(|(_, known)| known.data_damage = None);
    for (id, text) in &impact.snapshots {
        health.snapshots.entry(id.clone()).or_default().data_damage = Some(text.clone());
    }
    for (id, committed_ms) in &inventory.snapshots {
        let known = health.snapshots.entry(id.clone()).or_default();
        if inventory.metadata_damage.contains_key(id) || !inventory.only_listed.contains(id) {
            let found = inventory.metadata_damage.get(id).map(|text| Damage::of_stored(text));
            known.update(Check::Verification { wants_locks }, found);
            known.checked_ms = stamp.map_or(known.checked_ms, |stamp| stamp.checked_ms);
        }
        let Some(stamp) = stamp else { continue };
        if inventory.metadata_damage.contains_key(id) {
            // Its packs may not have been listed, so the pass that is under way does not cover it.
            health.covered_ms.remove(id);
            continue;
        }
        let was_verified = known.verified_ms > 0;
        if let Some(rest_since_ms) = inventory.completed.get(id) {
            known.verified_ms = known.verified_ms.max(rest_since_ms.unwrap_or(u64::MAX).min(stamp.checked_ms));
        }
        // An adopted snapshot may have been verified long ago, and joins the pass only now.
        if inventory.is_part_of_pass && (!was_verified || inventory.newcomers.contains(id)) {
            health.covered_ms.entry(id.clone()).or_insert(stamp.checked_ms);
        }
        let joined_ms = health.covered_ms.get(id).copied().unwrap_or(0);
        // If this job has just verified a snapshot that is newer than the pass, or an earlier job of the pass did, it has only
        // blobs that the pass has read, or that were read after the pass began.
        let is_current = known.verified_ms > 0 && (!was_verified || known.verified_ms >= joined_ms);
        let covered_ms = if inventory.is_part_of_pass { joined_ms } else { 0 };
        if let Some(pass) = stamp.verified.filter(|pass| pass.covers(*committed_ms, covered_ms) || is_current) {
            known.verified_ms = known.verified_ms.max(pass.since_ms);
            known.checked_ms = known.checked_ms.max(pass.since_ms);
        }
        if known.verified_ms > 0 {
            health.drilled.remove(id);
            if is_current || known.verified_ms >= joined_ms {
                health.covered_ms.remove(id);
            }
        }
    }
    // Forget dropped snapshots. A verified label may have been dropped and reused, so compare its full ids.
    let in_scope: BTreeSet<&str> = inventory.snapshots.keys().map(SnapshotId::label).collect();
    health.snapshots.retain(|id, _| match in_scope.contains(id.label()) {
        true => inventory.is_part_of_label || inventory.snapshots.contains_key(id),
        false => {
            impact.unreadable.contains(id) || labels.binary_search_by(|label| label.as_str().cmp(id.label())).is_ok()
        }
    });
}
