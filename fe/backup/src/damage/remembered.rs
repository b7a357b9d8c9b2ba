//! The entries of the cluster's list of [`UnrecordedDamage`], and how jobs change that list. No I/O.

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
use coffer_stdx::time::now_ms;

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

/// What an entry says about where the damage is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Location {
    Pack,
    /// In the metadata of the snapshots that it names.
    Snapshots,
    /// The repository records where. The entry only makes health report it.
    Recorded,
    Unknown,
}

impl Location {
    pub(super) fn of(entry: &UnrecordedDamage) -> Location {
        match entry {
            UnrecordedDamage { pack: Some(_), .. } => Location::Pack,
            UnrecordedDamage { timestamp, .. } if timestamp.is_empty() => Location::Recorded,
            UnrecordedDamage { labels, .. } if labels.is_empty() => Location::Unknown,
            _ => Location::Snapshots,
        }
    }
}

/// An entry with [`Location::Recorded`] or [`Location::Unknown`].
pub(super) fn without_location(is_recorded: bool) -> UnrecordedDamage {
    let timestamp = if is_recorded { String::new() } else { timestamp_text(now_ms()) };
    UnrecordedDamage { pack: None, labels: Vec::new(), timestamp }
}

pub(crate) fn of_snapshot(id: &SnapshotId) -> UnrecordedDamage {
    UnrecordedDamage { pack: None, labels: vec![id.label().to_owned()], timestamp: id.timestamp().to_owned() }
}

/// The entries for the damage in a result that the repository does not record.
pub(crate) fn of_result(layout: &Layout, result: &VerifyResult) -> Vec<UnrecordedDamage> {
    let entry = |object: &DamagedObject| UnrecordedDamage {
        pack: layout.parse_pack(&object.object).map(|pack| pack.to_string()),
        labels: object.snapshots.clone(),
        timestamp: timestamp_text(now_ms()),
    };
    result.damage.iter().map(entry).collect()
}

/// The command that adds the `found` entries and removes the `rechecked` ones, if it is needed and the cluster knows it.
pub(crate) fn change(
    state: &State,
    job: JobId,
    found: Vec<UnrecordedDamage>,
    rechecked: Vec<UnrecordedDamage>,
) -> Option<Command> {
    let needed = match state.repositories.get(&state.job(job)?.repository())?.read_only {
        true => feature_version::READ_ONLY_DAMAGE,
        false => feature_version::UNATTENDED,
    };
    (state.rules >= needed && found.len() + rechecked.len() > 0)
        .then_some(Command::JobCondition { job, change: ConditionChange::Damage { found, recorded: rechecked } })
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
    change(state, id, bases.map(of_snapshot).collect(), Vec::new())
}

/// The entries that this verification, concluding now, replaces with its own result. It reads every remembered pack, but other
/// objects only within its scope. In a READ ONLY repository, the result has only the damage within that scope.
pub(crate) fn rechecked_by(state: &State, job: &VerifyJob, is_read_only: bool) -> Vec<UnrecordedDamage> {
    let is_rechecked = |known: &&UnrecordedDamage| match Location::of(known) {
        _ if job.spec.target == VerifyTarget::Repository => true,
        Location::Recorded => true,
        Location::Pack => !is_read_only || known.labels.iter().any(|label| label == job.label()),
        Location::Snapshots | Location::Unknown => known.labels == [job.label()],
    };
    state.unrecorded_damage.get(&job.spec.repository).into_iter().flatten().filter(is_rechecked).cloned().collect()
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
