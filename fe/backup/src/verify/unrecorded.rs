//! Decides how a job changes the cluster's list of [`UnrecordedDamage`]. Pure.

use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::job_condition::ConditionChange;
use coffer_fe_meta::catalog::verify::{DamagedObject, UnrecordedDamage, VerifyJob, VerifyResult, VerifyTarget};
use coffer_fe_meta::command::Command;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_repo::archive::Point;
use coffer_repo::layout::timestamp_text;
use coffer_repo::{PackId, SnapshotId};

/// The pack that a path or an error names. Errors from backends carry it only as text.
fn pack_in(text: &str) -> Option<String> {
    let (_, rest) = text.split_once("/packs/")?;
    rest.split(|c: char| !c.is_ascii_alphanumeric()).find(|word| word.parse::<PackId>().is_ok()).map(str::to_owned)
}

/// `None` for a READ ONLY repository, where no verification could ever record the damage.
fn change(state: &State, job: JobId, found: Vec<UnrecordedDamage>, recorded: Vec<UnrecordedDamage>) -> Option<Command> {
    let is_writable = !state.repositories.get(&state.job(job)?.repository())?.read_only;
    (is_writable && state.rules >= feature_version::UNATTENDED && found.len() + recorded.len() > 0)
        .then_some(Command::JobCondition { job, change: ConditionChange::Damage { found, recorded } })
}

/// What to record before a job fails with `error`.
pub(crate) fn of_failure(state: &State, id: JobId, error: &JobError) -> Option<Command> {
    let job = state.restores.get(&id).filter(|_| error.message.starts_with(crate::job::runtime_state::BAD_SNAPSHOT))?;
    // Damage in the archive says nothing against the snapshot.
    let is_in_archive =
        job.manifests.iter().any(|name| Point::parse(name).is_some()) && error.message.contains("/archive/");
    let (labels, timestamp) = (Vec::from_iter((!is_in_archive).then(|| job.label.clone())), job.timestamp.clone());
    change(state, id, vec![UnrecordedDamage { pack: pack_in(&error.message), labels, timestamp }], Vec::new())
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
pub(crate) fn of_unstored(state: &State, id: JobId, result: &VerifyResult, now_ms: u64) -> Option<Command> {
    let entry = |object: &DamagedObject| UnrecordedDamage {
        pack: pack_in(&object.object),
        labels: object.snapshots.clone(),
        timestamp: timestamp_text(now_ms),
    };
    change(state, id, result.damage.iter().map(entry).collect(), Vec::new())
}

/// What to record if this verification, concluding now, stores its result. It rechecks every listed pack, but other
/// objects only within its scope.
pub(crate) fn of_stored(state: &State, job: &VerifyJob) -> Option<Command> {
    let is_rechecked = |known: &&UnrecordedDamage| {
        known.pack.is_some() || job.spec.target == VerifyTarget::Repository || known.labels == [job.label()]
    };
    let known = state.unrecorded_damage.get(&job.spec.repository)?;
    change(state, job.id, Vec::new(), known.iter().filter(is_rechecked).cloned().collect())
}
