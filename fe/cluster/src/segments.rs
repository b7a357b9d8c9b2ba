//! Describes the archive segments of the replicated state in the repository's terms.

use coffer_fe_meta::catalog::archive::{Anchor, OpenSegment};
use coffer_fe_meta::catalog::schedule::{CONTINUOUS_RETENTION, DEFAULT_CONTINUOUS_RETENTION, Schedule};
use coffer_fe_meta::duration::duration_ms;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::SnapshotId;
use coffer_repo::archive::{Link, SegmentHead};
use coffer_stdx::Result;

pub fn head(state: &State, schedule: &Schedule, db: DbId, anchor: &Anchor) -> Result<SegmentHead> {
    let mut head = SegmentHead::new(anchor.pack_prefix.parse()?, SnapshotId::new(&anchor.label, &anchor.timestamp)?);
    (head.job, head.start_ms) = (anchor.job.0, anchor.at_ms);
    (head.database, head.database_id, head.cluster_id) = (anchor.database.clone(), db.0, state.cluster_id.clone());
    head.retention_ms = retention_ms(schedule)?;
    head.is_promised = schedule.spec.properties.contains_key(CONTINUOUS_RETENTION);
    head.schedule_id.clone_from(&schedule.id);
    Ok(head)
}

/// The schedule's `continuous_retention`, or its default.
pub fn retention_ms(schedule: &Schedule) -> Result<u64> {
    duration_ms(schedule.spec.properties.get(CONTINUOUS_RETENTION).map_or(DEFAULT_CONTINUOUS_RETENTION, String::as_str))
}

pub fn last_record(segment: &OpenSegment) -> Result<Link> {
    Ok(Link::new(segment.anchor.pack_prefix.parse()?, segment.number, segment.checksum.parse()?))
}

/// The segments that this cluster is writing or copying to a repository.
pub(crate) fn open_in(state: &State, repository: RepositoryId) -> Result<Vec<(SegmentHead, Link)>> {
    let mut open: Vec<_> = state
        .archives_in(repository)
        .filter_map(|(db, schedule, archive)| Some((db, schedule, archive.segment.as_ref()?)))
        .collect();
    let name = state.repositories.get(&repository).map(|found| &found.name);
    for (id, copies) in state.extensions().schedule_copies.iter().filter(|(_, copies)| Some(&copies.target) == name) {
        let copied = copies
            .archives
            .iter()
            .filter_map(|(db, copy)| Some((*db, state.schedules.get(id)?, copy.copied.as_ref()?)));
        open.extend(copied);
    }
    open.into_iter()
        .map(|(db, schedule, segment)| Ok((head(state, schedule, db, &segment.anchor)?, last_record(segment)?)))
        .collect()
}
