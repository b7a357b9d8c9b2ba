//! Records what a listing or a read of recovery points reveals about a repository.

use crate::context::Context;
use crate::damage::{self, remembered};
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::command::{ArchiveStep, Command, UndoChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::points::{DatabasePoints, Markers, RecoveryPoint, RecoveryPoints};
use coffer_repo::verdict::is_damage;
use coffer_repo::{Listed, SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

/// Added to the repository timeout for writing the markers of one listing, which may be thousands.
const MARKERS_TIMEOUT: Duration = Duration::from_secs(600);
/// The corrupt infos of one listing that the cluster remembers if the repository cannot. It has room for 2,000 objects in all.
const MAX_REMEMBERED_INFOS: usize = 1_000;

/// Damage, gaps and misdated backups that were found but are not recorded yet.
#[derive(Default)]
#[must_use = "findings must be recorded"]
pub(crate) struct Findings {
    /// For the snapshots and segments that a wrong clock dated.
    markers: Vec<Markers>,
    /// The databases whose archives were replayed or have an unreadable record. Each knows the records and snapshots that proved unreadable.
    replayed: Vec<DatabasePoints>,
    /// Snapshots whose metadata cannot be read, with the error.
    damaged_snapshots: BTreeMap<SnapshotId, String>,
    /// Whether there is damage that only a verification can locate or confirm.
    has_other_damage: bool,
    /// By database and schedule id.
    gaps: BTreeMap<(DbId, String), Gap>,
}

/// An archive of this cluster whose new records could not be restored.
struct Gap {
    newest_job: JobId,
    reason: String,
    warning: String,
}

#[derive(Default)]
pub(crate) struct Recorded {
    /// One for each gap.
    pub(crate) warnings: Vec<String>,
    /// The last error from writing a finding. Statements ignore it, because a restore must work from full storage.
    pub(crate) unstored: Option<Error>,
}

impl Findings {
    /// `state` must predate the listing.
    pub(super) fn of_listing(state: &State, repository: RepositoryId, points: &RecoveryPoints) -> Findings {
        let mut findings = Findings { markers: vec![points.new_markers().clone()], ..Findings::default() };
        points.databases().for_each(|database| findings.add_gaps(state, repository, database));
        findings.replayed.extend(points.databases().filter(|one| one.has_unreadable_records()).cloned());
        findings
    }

    /// Adds what a restore has learnt about a database since it was listed. `state` must predate that listing.
    pub(crate) fn add_replay(&mut self, state: &State, repository: RepositoryId, database: DatabasePoints) {
        self.add_gaps(state, repository, &database);
        self.replayed.push(database);
    }

    pub(crate) fn add_damaged_snapshot(&mut self, id: &SnapshotId, error: &Error) {
        self.damaged_snapshots.insert(id.clone(), error.message().to_owned());
    }

    /// Reads a snapshot's catalog objects, and adds the damage if they are missing or corrupt.
    pub(crate) async fn read_meta(
        &mut self,
        open: &coffer_repo::Repository,
        info: &SnapshotInfo,
    ) -> Result<SnapshotMeta> {
        self.note_read(open, info, open.read_meta(info).boxed().await).await
    }

    /// The same for the content of a global snapshot.
    pub(crate) async fn read_global<T: DeserializeOwned + Send>(
        &mut self,
        open: &coffer_repo::Repository,
        info: &SnapshotInfo,
    ) -> Result<T> {
        self.note_read(open, info, open.read_global(info).await).await
    }

    async fn note_read<T: Send>(
        &mut self,
        open: &coffer_repo::Repository,
        info: &SnapshotInfo,
        read: Result<T>,
    ) -> Result<T> {
        let error = match read {
            Ok(content) => return Ok(content),
            Err(error) => error,
        };
        let id = info.id()?;
        if damage::shown_by(open, &id, Some(&error)).boxed().await?.is_none() {
            return Err(error);
        }
        self.add_damaged_snapshot(&id, &error);
        Err(Error::new(error.kind(), format!("{error}. The snapshot is damaged; use another one, or a copy of it")))
    }

    pub(crate) fn add_refusal(&mut self, error: &Error) {
        self.has_other_damage |= error.kind() == ErrorKind::Corrupt;
    }

    pub(crate) fn add(&mut self, other: Findings) {
        self.markers.extend(other.markers);
        self.replayed.extend(other.replayed);
        self.damaged_snapshots.extend(other.damaged_snapshots);
        self.gaps.extend(other.gaps);
        self.has_other_damage |= other.has_other_damage;
    }

    fn add_gaps(&mut self, state: &State, repository: RepositoryId, database: &DatabasePoints) {
        let source = database.archived_source();
        for (db, schedule, archive) in
            state.archives_in(repository).filter(|(db, ..)| source == Some((&state.cluster_id, db.0)))
        {
            let Some((anchor, reason)) = archive.newest_anchor().zip(gap(archive, database)) else { continue };
            let warning = format!(
                "The continuous backup of database '{}' has a gap: {reason}. Schedule '{}' takes a new snapshot unless it is paused",
                anchor.database, schedule.spec.name
            );
            self.gaps.insert((db, schedule.id.clone()), Gap { newest_job: anchor.job, reason, warning });
        }
    }

    /// Stores markers and damage in the repository, so that no listing shows those points as OK. Logs each gap, so that
    /// health reports it and the schedule takes a snapshot. Makes no request if nothing was found.
    pub(crate) async fn record(
        mut self,
        context: &Context,
        repository: &Repository,
        open: &coffer_repo::Repository,
    ) -> Result<Recorded> {
        let (mut recorded, mut writes) = (Recorded::default(), Vec::new());
        if !repository.read_only {
            for database in &mut self.replayed {
                if let Err(error) = within("the repository", open.confirm_lost_records(database).boxed()).await {
                    tracing::warn!(repository = %repository.name, %error, "cannot recheck an unreadable archive record");
                    self.has_other_damage = true;
                    break;
                }
            }
            writes.extend(
                self.replayed.iter().map(|database| (Duration::ZERO, open.record_discovered_damage(database).boxed())),
            );
            let snapshots = self.damaged_snapshots.iter();
            writes.extend(
                snapshots.map(|(id, problem)| (Duration::ZERO, open.record_metadata_damage(id, problem).boxed())),
            );
            let new = self.markers.iter().filter(|new| !new.is_empty());
            writes.extend(new.map(|new| (MARKERS_TIMEOUT, open.store_markers(new).boxed())));
        }
        for (more_time, write) in writes {
            if let Err(error) = within_more("the repository", more_time, write).await {
                tracing::warn!(repository = %repository.name, %error, "cannot record that backups are damaged or misdated");
                if recorded.unstored.insert(error).kind().is_transient() {
                    break;
                }
            }
        }
        if self.has_other_damage
            || !self.damaged_snapshots.is_empty()
            || self.replayed.iter().any(DatabasePoints::has_discovered_damage)
        {
            let is_stored = !repository.read_only && recorded.unstored.is_none();
            damage::report_in_health(context, repository.id, is_stored && !self.has_other_damage).await?;
            let bases = self.replayed.iter().flat_map(DatabasePoints::unreadable_snapshots);
            let unstored = self.damaged_snapshots.keys().chain(bases).filter(|_| !is_stored);
            damage::remember(context, repository.id, unstored.map(remembered::of_snapshot).collect()).await?;
        }
        for ((db, schedule), Gap { newest_job, reason, warning }) in self.gaps {
            let change = UndoChange::Archive {
                db,
                schedule,
                step: ArchiveStep::BaseLost { newest_job, reason },
                now_ms: now_ms(),
            };
            match context.propose_apart(Command::Undo(change)).await {
                Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
                _ => recorded.warnings.push(warning),
            }
        }
        Ok(recorded)
    }
}

/// Records the corrupt infos of a listing that are not known yet, so that health reports them. Only logs a failure, because
/// the listing shows the damage anyway.
pub async fn record_corrupt_infos(
    context: &Context,
    repository: &Repository,
    open: &coffer_repo::Repository,
    listed: &[Listed],
) {
    let is_new = |one: &&Listed| one.health.damage().is_none();
    let corrupt = Vec::from_iter(listed.iter().filter(is_new).filter_map(|one| {
        let error = one.damage.as_ref().filter(|error| is_damage(error))?;
        Some((SnapshotId::new(&one.entry.label, &one.entry.timestamp).ok()?, error.message()))
    }));
    if corrupt.is_empty() {
        return;
    }
    if !repository.read_only
        && within("the repository", open.record_all_metadata_damage(&corrupt).boxed()).await.is_ok()
    {
        return;
    }
    let unstored = corrupt.iter().take(MAX_REMEMBERED_INFOS).map(|(id, _)| remembered::of_snapshot(id)).collect();
    if let Err(error) = damage::remember(context, repository.id, unstored).boxed().await {
        tracing::warn!(repository = %repository.name, %error, "cannot record that snapshots are damaged");
    }
}

/// Why the archive's latest changes cannot be restored, although the metadata says that they can.
pub(super) fn gap(archive: &Archive, database: &DatabasePoints) -> Option<String> {
    let open = archive.segment.as_ref().filter(|_| archive.has_base)?;
    // A segment that is yet to be opened needs only its own snapshot.
    let starts_anew = |point: &RecoveryPoint| {
        point.damage.is_none() && archive.anchors.iter().any(|anchor| anchor.label == point.snapshot.label())
    };
    if database.points().iter().any(starts_anew) {
        return None;
    }
    database.problem_at_end_of(open.anchor.pack_prefix.parse().ok()?)
}
