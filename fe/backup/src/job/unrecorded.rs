//! Decides how a job changes the cluster's list of [`UnrecordedDamage`]. Pure.

use coffer_fe_meta::catalog::job_condition::ConditionChange;
use coffer_fe_meta::catalog::verify::{DamagedObject, UnrecordedDamage, VerifyJob, VerifyResult, VerifyTarget};
use coffer_fe_meta::command::Command;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_repo::Layout;
use coffer_repo::archive::Point;
use coffer_repo::layout::timestamp_text;
use coffer_repo::{PackId, SnapshotId};
use coffer_stdx::Error;
use coffer_stdx::error::{Damaged, Reason};

/// The object that made a restore fail, decoded from the job's error.
enum DamagedPart {
    Pack(PackId),
    ArchiveRecord,
    /// The snapshot's metadata, or an object that the error does not name.
    Other,
}

impl DamagedPart {
    /// `None` if the error is not about damage.
    fn decode(error: &Error) -> Option<DamagedPart> {
        (error.reason() == Some(Reason::SnapshotDamaged)).then(|| match error.damaged() {
            Some(Damaged::Pack(pack)) => pack.parse().map_or(DamagedPart::Other, DamagedPart::Pack),
            Some(Damaged::ArchiveRecord) => DamagedPart::ArchiveRecord,
            _ => DamagedPart::Other,
        })
    }
}

/// `None` for a READ ONLY repository, where no verification could ever record the damage.
fn change(state: &State, job: JobId, found: Vec<UnrecordedDamage>, recorded: Vec<UnrecordedDamage>) -> Option<Command> {
    let is_writable = !state.repositories.get(&state.job(job)?.repository())?.read_only;
    (is_writable && state.rules >= feature_version::UNATTENDED && found.len() + recorded.len() > 0)
        .then_some(Command::JobCondition { job, change: ConditionChange::Damage { found, recorded } })
}

/// What to record before a job fails with `error`.
pub(crate) fn of_failure(state: &State, id: JobId, error: &Error) -> Option<Command> {
    let job = state.restores.get(&id)?;
    let reads_archive = job.manifests.iter().any(|name| Point::parse(name).is_some());
    change(state, id, vec![found_by(error, &job.label, &job.timestamp, reads_archive)?], Vec::new())
}

/// The damage that `error` shows, if it ends the restore of this snapshot.
fn found_by(error: &Error, label: &str, timestamp: &str, reads_archive: bool) -> Option<UnrecordedDamage> {
    let (pack, is_in_archive) = match DamagedPart::decode(error)? {
        DamagedPart::Pack(pack) => (Some(pack.to_string()), pack.is_archived()),
        DamagedPart::ArchiveRecord => (None, true),
        DamagedPart::Other => (None, false),
    };
    Some(UnrecordedDamage {
        pack,
        // Damage in the archive says nothing against the snapshot.
        labels: Vec::from_iter((!(reads_archive && is_in_archive)).then(|| label.to_owned())),
        timestamp: timestamp.to_owned(),
    })
}

/// What to record after a backup could not read the manifests of these bases.
pub(crate) fn of_bases<'a>(state: &State, id: JobId, bases: impl Iterator<Item = &'a SnapshotId>) -> Option<Command> {
    let entry = |base: &SnapshotId| UnrecordedDamage {
        pack: None,
        labels: vec![base.label().to_owned()],
        timestamp: base.timestamp().to_owned(),
    };
    change(state, id, bases.map(entry).collect(), Vec::new())
}

/// What to record after a verification could not store its result.
pub(crate) fn of_unstored(
    state: &State,
    id: JobId,
    layout: &Layout,
    result: &VerifyResult,
    now_ms: u64,
) -> Option<Command> {
    let entry = |object: &DamagedObject| UnrecordedDamage {
        pack: layout.parse_pack(&object.object).map(|pack| pack.to_string()),
        labels: object.snapshots.clone(),
        timestamp: timestamp_text(now_ms),
    };
    change(state, id, result.damage.iter().map(entry).collect(), Vec::new())
}

/// What to record if this verification, concluding now, stores its result. It rechecks every listed pack, but other
/// objects only within its scope.
pub(crate) fn of_stored(state: &State, job: &VerifyJob) -> Option<Command> {
    let is_rechecked = |known: &&UnrecordedDamage| {
        // Without a timestamp, the repository has recorded the damage, and every verification counts it.
        known.timestamp.is_empty()
            || known.pack.is_some()
            || job.spec.target == VerifyTarget::Repository
            || known.labels == [job.label()]
    };
    let known = state.unrecorded_damage.get(&job.spec.repository)?;
    change(state, job.id, Vec::new(), known.iter().filter(is_rechecked).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_repo::PackPrefix;

    #[test]
    fn a_failed_restore_blames_the_typed_object_whatever_the_message_says() {
        let pack = PackId::random(PackPrefix::random(), 0).to_string();
        let archived = PackId::archived(PackPrefix::random(), 0).to_string();
        let error = Error::corrupt(format!("r/archive/1/packs/00/{archived}"));
        assert!(found_by(&error, "l", "t", true).is_none());
        for (damaged, expected, blames_snapshot) in [
            (None, None, true),
            (Some(Damaged::Pack(pack.clone())), Some(pack), true),
            (Some(Damaged::Pack(archived.clone())), Some(archived), false),
            (Some(Damaged::ArchiveRecord), None, false),
        ] {
            let error = error.clone().with_reason(Reason::SnapshotDamaged).with_damaged(damaged);
            let found = found_by(&error, "l", "t", true).unwrap();
            assert_eq!((found.pack, found.labels == ["l"]), (expected, blames_snapshot), "{error:?}");
        }
    }
}
