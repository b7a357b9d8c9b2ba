//! Copies snapshots and the archive between repositories.
//!
//! Objects keep their names and plaintext, so the target's content is the only checkpoint: a repeated copy moves what
//! is still missing. A copy deletes nothing but its leases and markers.
//!
//! Modules, bottom to top: `report`, `leases`, `log`, `packs`, `snapshot` | `round`, `segment` | `archive`.

mod archive;
mod leases;
mod log;
mod packs;
mod report;
mod round;
mod segment;
mod snapshot;

pub use leases::Leases;
pub use packs::{Damaged, LocalMover, Mover, PackCopy};
pub use report::{ArchiveEntry, Entry, Report};

use crate::format::layout::SnapshotId;
use crate::format::record::Link;
use crate::read::snapshots::SnapshotStatus;
use crate::repository::Repository;
use crate::verdict::{DamageKind, Depth};
use crate::verify::UsedPacks;
use archive::Archives;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use round::{Queue, Round};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const RENEWALS_PER_LEASE: u32 = 6;
/// The waits for a deletion in the target to finish, in seconds.
const CONFLICT_WAITS: [u64; 5] = [1, 2, 4, 8, 16];

/// A copy from one repository to another.
#[derive(Debug, Clone, Copy)]
pub struct Copier<'a> {
    source: &'a Repository,
    target: &'a Repository,
    labels: Option<&'a [String]>,
    is_scheduled: bool,
}

impl<'a> Copier<'a> {
    /// Copies the snapshots with these labels, or all and the archive.
    pub fn new(source: &'a Repository, target: &'a Repository, labels: Option<&'a [String]>) -> Copier<'a> {
        Copier { source, target, labels, is_scheduled: false }
    }

    /// Makes this one of a schedule's copies. Those also bring the holds of snapshots that were copied earlier, and do not
    /// repeat the warnings about the schedule's definition.
    pub fn for_schedule(self) -> Copier<'a> {
        Copier { is_scheduled: true, ..self }
    }

    /// What a copy would do. Reads no blob and writes nothing.
    pub async fn estimate(self) -> Result<Report> {
        let ((mut queue, mut report), mut counted) = (self.select().await?, BTreeSet::new());
        while !queue.is_empty() {
            let mut round = Round::read(self.source, self.target, &mut queue).await?;
            round.compare(&mut counted, false).boxed().await?;
            report.entries.extend(round.into_entries());
        }
        if self.labels.is_none() {
            let copied = report.entries.iter().filter(|entry| entry.error.is_none());
            let expected =
                copied.map(|entry| SnapshotId::new(&entry.label, &entry.timestamp)).collect::<Result<_>>()?;
            report.archive = self.archives().estimate(&expected).boxed().await?;
        }
        self.conclude(report, false).await
    }

    /// Copies, renews the leases, and waits for deletions in the target that are in the way. The caller releases the
    /// leases, and may repeat the call after a transient error.
    pub async fn run(self, mover: &dyn Mover, leases: &Leases) -> Result<Report> {
        let copy = async {
            let (queue, mut report) = self.select().await?;
            report.entries.extend(self.copy(queue, mover, leases).await?);
            for seconds in CONFLICT_WAITS {
                let contested = report.entries.extract_if(.., |entry| entry.failed_with(ErrorKind::Conflict));
                let queue = contested
                    .map(|entry| Ok((SnapshotId::new(&entry.label, &entry.timestamp)?, None)))
                    .collect::<Result<Queue>>()?;
                if !queue.is_empty() {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    report.entries.extend(self.copy(queue, mover, leases).await?);
                }
            }
            self.finish(report, mover).await
        };
        let renew = async {
            loop {
                tokio::time::sleep(Duration::from_millis(leases.duration_ms) / RENEWALS_PER_LEASE).await;
                if let Err(error) = coffer_stdx::progress::muted(leases.renew(self.source, self.target)).await {
                    tracing::warn!(%error, "cannot renew the lease of a copy");
                }
            }
        };
        futures::future::select(copy.boxed(), renew.boxed()).await.factor_first().0
    }

    /// Like [`Copier::run`], without timers: it neither renews nor waits.
    pub async fn run_once(self, mover: &dyn Mover, leases: &Leases) -> Result<Report> {
        let (queue, mut report) = self.select().await?;
        report.entries.extend(self.copy(queue, mover, leases).await?);
        self.finish(report, mover).await
    }

    /// Brings one database's archive in the target up to the record `wanted`. `copied` is where the last call ended.
    /// Returns false if no snapshot of the target leads to that record yet.
    pub async fn follow_archive(self, copied: Option<Link>, wanted: Link, mover: &dyn Mover) -> Result<bool> {
        self.archives().follow(copied, wanted, mover).boxed().await
    }

    /// Like [`Copier::follow_archive`], in the usual case that only a few records are missing. That takes no listing, so the
    /// handles need not know the open segments. Returns false in any other case.
    pub async fn follow_closely(self, copied: Link, wanted: Link, mover: &dyn Mover) -> Result<bool> {
        self.archives().follow_closely(copied, wanted, mover).boxed().await
    }

    fn archives(self) -> Archives<'a> {
        Archives { source: self.source, target: self.target }
    }

    /// Copies what follows the snapshots.
    async fn finish(self, mut report: Report, mover: &dyn Mover) -> Result<Report> {
        if self.labels.is_none() {
            report.archive = self.archives().copy_all(mover).boxed().await?;
        }
        self.archives().bring_marks().boxed().await?;
        if self.labels.is_none() || self.is_scheduled {
            match log::bring(self.source, self.target, self.is_scheduled).boxed().await {
                Err(error) if error.kind().is_transient() && !self.is_scheduled => return Err(error),
                brought => report
                    .warnings
                    .extend(brought.err().map(|error| format!("Part of the log was not copied: {error}"))),
            }
        }
        let unlocked = |why| {
            format!(
                "The copies lack the target's Object Lock: {why}. Allow locking or set object_lock.retention, and copy again"
            )
        };
        report.warnings.extend(self.target.lock_refusal().map(unlocked));
        self.conclude(report, true).await
    }

    /// The snapshots to copy, newest first, and a report of those that cannot be found.
    async fn select(self) -> Result<(Queue, Report)> {
        let ((mut listed, mut infos), strays) = match self.labels {
            Some(labels) => (self.source.names_of(labels.to_vec()).await?, Vec::new()),
            None => self.source.overview(None).await.map(|(listed, strays)| ((listed, BTreeMap::new()), strays))?,
        };
        self.source.check_there().await?;
        let mut report = Report::default();
        let failure = |label: &String, error| Entry { label: label.clone(), error: Some(error), ..Entry::default() };
        let mut incomplete = 0;
        for one in Vec::from_iter(listed.extract_if(.., |one| one.entry.status == SnapshotStatus::Incomplete)) {
            let (label, timestamp) = (&one.entry.label, &one.entry.timestamp);
            let id = SnapshotId::new(label, timestamp)?;
            if self.labels.is_none() && self.source.verdict(&id, Depth::Folder).await?.is(DamageKind::LostInfo) {
                report.entries.push(failure(label, round::lost_info()));
            } else {
                incomplete += 1;
            }
        }
        if incomplete > 0 && self.labels.is_none() {
            report.warnings.push(format!("Skipped {incomplete} incomplete snapshot(s); see SHOW SNAPSHOT"));
        }
        report.entries.extend(strays.iter().map(|stray| failure(&stray.name, Error::corrupt(&*stray.problem))));
        let found: BTreeSet<&String> = listed.iter().map(|one| &one.entry.label).collect();
        for label in self.labels.into_iter().flatten().filter(|label| !found.contains(label)) {
            report
                .entries
                .push(failure(label, Error::not_found("the source has no complete snapshot with this label")));
        }
        listed.sort_by(|a, b| b.entry.timestamp.cmp(&a.entry.timestamp));
        let ids = listed.iter().map(|one| SnapshotId::new(&one.entry.label, &one.entry.timestamp));
        let mut with_info = |id: SnapshotId| (id.clone(), infos.remove(&id).map(|(info, _)| info));
        Ok((ids.map(|id| id.map(&mut with_info)).collect::<Result<_>>()?, report))
    }

    async fn copy(self, mut queue: Queue, mover: &dyn Mover, leases: &Leases) -> Result<Vec<Entry>> {
        let (Copier { source, target, .. }, mut entries, mut used) = (self, Vec::new(), UsedPacks::default());
        leases.inherit(target).boxed().await?;
        while !queue.is_empty() {
            let next: Vec<_> = queue.iter().take(round::MAX_SNAPSHOTS).map(|(id, _)| id.clone()).collect();
            leases.take_source(source, next.clone()).await;
            let mut round = Round::read(source, target, &mut queue).await?;
            leases.take_target(source, target, round.snapshots(), round.copying()).await?;
            if !target.exists(&target.layout.copy_probe()).await? {
                target.put_small(&target.layout.copy_probe(), b"copies\n".to_vec()).await?;
            }
            round.compare(&mut BTreeSet::new(), self.is_scheduled).boxed().await?;
            round.refuse_announced().boxed().await?;
            round.find_lost_packs(&mut used, self.is_scheduled).boxed().await?;
            round.plan_locks(&leases.target_path(target)).boxed().await?;
            round.transfer(mover, &used).boxed().await?;
            // The markers precede their snapshots, because the copy may never reach its end.
            self.archives().bring_marks().boxed().await?;
            leases.take_over(target, &round.snapshots()).boxed().await?;
            round.commit().boxed().await?;
            leases.note_published(&round.snapshots()).await;
            entries.extend(round.into_entries());
            let is_queued = |id: &SnapshotId| queue.iter().any(|(queued, _)| queued == id);
            let tried = Vec::from_iter(next.into_iter().filter(|id| !is_queued(id)));
            for (id, error) in self.bring_holds(&tried).boxed().await? {
                let (label, timestamp) = (id.label().to_owned(), id.timestamp().to_owned());
                match entries.iter_mut().find(|entry| entry.label == label && entry.timestamp == timestamp) {
                    Some(entry) => _ = entry.error.get_or_insert(error),
                    None if is_queued(&id) => {}
                    None => entries.push(Entry {
                        label,
                        timestamp,
                        was_present: true,
                        error: Some(error),
                        ..Entry::default()
                    }),
                }
            }
        }
        leases.end_last_round(target).boxed().await?;
        Ok(entries)
    }

    /// Holds those of `snapshots` that are or may be held in the source, if the target has them, and returns the refusals. It
    /// releases no hold, so that one mistake cannot unprotect both sides.
    async fn bring_holds(self, snapshots: &[SnapshotId]) -> Result<Vec<(SnapshotId, Error)>> {
        let mut refused = Vec::new();
        let wanted = if self.is_scheduled {
            // A search for renamed holds lists every label. A schedule leaves that to the retention of its copies.
            let holds = self.source.holds().await?;
            self.source.check_there().await?;
            holds
        } else {
            self.source.possibly_held(snapshots).await?.into_iter().filter(|id| snapshots.contains(id)).collect()
        };
        if !wanted.is_empty() {
            for id in &wanted - &self.target.holds().await? {
                match self.target.set_hold(&id, true).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) if error.kind() == ErrorKind::Conflict => {
                        refused.push((id, Error::conflict(format!("its hold cannot be set in the target: {error}"))))
                    }
                    held => held?,
                }
            }
        }
        Ok(refused)
    }

    async fn conclude(self, mut report: Report, may_write: bool) -> Result<Report> {
        let mut warn = |is_due: bool, text: &str| report.warnings.extend(is_due.then(|| text.to_owned()));
        warn(
            self.source.is_encrypted() && !self.target.is_encrypted(),
            "The target is not encrypted, so all data is stored decrypted. Global snapshots arrive there without repository credentials",
        );
        warn(
            !self.is_scheduled
                && self.source.is_encrypted()
                && self.target.is_encrypted()
                && report.entries.iter().any(|entry| entry.is_global && entry.action() == "COPY"),
            "Global snapshots are copied with the repository keys that they hold, so the target's passphrase opens those repositories too",
        );
        warn(
            report.entries.iter().any(|entry| entry.damaged_metadata),
            "Snapshot metadata was found damaged in the target; check its storage",
        );
        warn(
            report.entries.iter().any(|entry| entry.may_lack_mark),
            "The source's verification results are unreadable, so the copies do not show whether a drill found wrong rows in them. Drill the copies that you rely on",
        );
        let health = self.target.health().await?;
        warn(
            !health.packs.is_empty() || health.snapshots.values().any(|known| known.damage().is_some()),
            "The target has recorded damage; run VERIFY REPOSITORY on it to see what remains",
        );
        let lacks_lock = self.target.lacks_lock_settings().await?;
        warn(
            lacks_lock && self.target.lock_refusal().is_none(),
            "The target has snapshots under Object Lock, but these copies get no lock. To lock them, set object_lock.retention on it in a cluster, and copy again there",
        );
        if self.labels.is_none() {
            warn(
                self.source.object_lock.is_some() && self.target.object_lock.is_none() && !lacks_lock,
                "The target has no Object Lock, unlike the source; set object_lock.retention on it and copy again to lock the copies",
            );
            report.entries.retain(|entry| !entry.failed_with(ErrorKind::NotFound));
        }
        let missing = self.target.finish_rewrites(&health, may_write).boxed().await?;
        report.missing_lock = missing.refused.first_key_value().map(|(path, error)| {
            Error::new(error.kind(), format!("'{path}' lacks its Object Lock in the target: {error}"))
        });
        report.warnings.extend(report.missing_lock.iter().map(Error::to_string).chain(missing.warning));
        Ok(report)
    }
}
