//! Finds out what an explicit `continuous_retention` promises for one database, and adds that to its plan. Writes nothing.

use super::plan::{ArchivedRun, Bases, Decision, Plan, Reason, Window};
use super::series::Candidate;
use crate::dating::Dating;
use crate::schedule::destination::Destination;
use coffer_fe_cluster::repositories::within;
use coffer_proto::ids::DbId;
use coffer_repo::points::{AgedSegment, Archives, SegmentEnd};
use coffer_repo::{PackPrefix, Repository, SnapshotId};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// Room for the changes that have not yet reached an open segment. A snapshot is requested at half of this.
const UNWRITTEN_ITEMS: u64 = 200_000;

pub(super) struct Promise<'a> {
    pub(super) destination: Destination<'a>,
    pub(super) open: &'a Repository,
    pub(super) archives: &'a Archives,
    /// The segments that may be damaged; `None` if any may be.
    pub(super) doubtful: Option<&'a BTreeSet<PackPrefix>>,
    pub(super) retention_ms: u64,
    /// The time of the database's newest backup.
    pub(super) newest_ms: u64,
    /// Gets the first error from reading a record.
    pub(super) refusal: &'a OnceLock<Error>,
}

impl Promise<'_> {
    /// Returns the snapshots from which the promised changes are restored in place of an expiring one.
    pub(super) async fn keep(&self, plan: &mut Plan) -> Result<Bases> {
        let dating = Dating::by_log(self.destination.state);
        let window = Window { retention_ms: self.retention_ms, with_jumps_ms: dating.with_jumps(self.retention_ms) };
        let horizon_ms = dating.before(self.newest_ms, self.retention_ms);
        plan.keep_for_pending_segments(horizon_ms, |one| self.awaits_segment(one));
        let mut bases = Bases::default();
        for archive in self.archives.of(plan.decisions.iter().filter(|(one, _)| !one.is_guest).map(|(one, _)| &one.id))
        {
            let expiring = BTreeSet::from_iter(plan.expiring().map(|one| &one.id));
            let is_expiring = Vec::from_iter(archive.iter().map(|one| expiring.contains(&one.head().snapshot)));
            if is_expiring.contains(&true) && !self.has_lapsed(archive, horizon_ms).await? {
                let mut runs = self.runs(archive, &is_expiring).await?;
                self.count_items(archive, plan, &mut runs).boxed().await?;
                plan.keep_for_archive(&runs, window, &mut bases);
            }
        }
        Ok(bases)
    }

    /// Whether the snapshot starts a segment that is yet to be written or copied to this repository.
    fn awaits_segment(&self, one: &Candidate) -> bool {
        let (Destination { state, schedule, copies, .. }, label) = (self.destination, one.id.label());
        let Some(db) = one.own_database else { return false };
        let archive = state.history.archive(db, &schedule.id);
        let is_uncopied = copies.and_then(|copies| copies.archives.get(&db)).is_some_and(|copy| match &copy.copied {
            Some(copied) => copied.anchor.at_ms < one.time_ms && copied.anchor.label != label && !copy.is_current(),
            // Older snapshots have no segment if the archive has only just begun.
            None => {
                copy.wanted.anchor.label == label
                    || archive.is_none_or(|own| own.first_job != Some(copy.wanted.anchor.job))
            }
        });
        is_uncopied || archive.is_some_and(|own| own.anchors.iter().any(|anchor| anchor.label == label))
    }

    /// Whether the archive has ended, and its last record is older than the promise.
    async fn has_lapsed(&self, archive: &[AgedSegment], horizon_ms: u64) -> Result<bool> {
        let (state, Some(last)) = (self.destination.state, archive.last()) else { return Ok(true) };
        let head = last.head();
        let is_live = head.cluster_id == state.cluster_id
            && state.history.archive(DbId(head.database_id), &head.schedule_id).is_some();
        Ok(!is_live
            && head.start_ms < horizon_ms
            && self.end_of(last).await?.is_some_and(|end| end.last_ms < horizon_ms))
    }

    /// `None` if the storage refuses to deliver a record. That must keep the segment's base, but not all other snapshots.
    async fn end_of(&self, segment: &AgedSegment) -> Result<Option<SegmentEnd>> {
        match within("the repository", self.open.segment_end(segment)).await {
            Err(error) if !error.kind().is_transient() => {
                self.refusal.get_or_init(|| error.while_doing("read an archived change, so its snapshot was kept"));
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Counts the files in the segments between two snapshots that stay, if one between them expires.
    async fn count_items(&self, archive: &[AgedSegment], plan: &Plan, runs: &mut [ArchivedRun]) -> Result<()> {
        let own = plan.decisions.iter().filter(|(one, _)| one.is_intact() && !one.is_guest);
        let expires = BTreeMap::from_iter(own.map(|(one, decision)| (&one.id, *decision == Decision::Expire)));
        let (all, expires) =
            (Vec::from_iter(0..archive.len()), |at: &usize| expires.get(&archive[*at].head().snapshot).copied());
        let groups = all.chunk_by(|_, next| expires(next) != Some(false));
        for at in
            Vec::from_iter(groups.filter(|group| group.iter().any(|at| expires(at) == Some(true))).flatten().copied())
        {
            let may_grow = at + 1 == archive.len();
            runs[at].items = match within("the repository", self.open.segment_items(&archive[at])).await {
                Err(error) if !error.kind().is_transient() => {
                    self.refusal.get_or_init(|| error.while_doing("read an archived change, so its snapshot was kept"));
                    u64::MAX
                }
                counted => counted?.saturating_add(if may_grow { UNWRITTEN_ITEMS } else { 0 }),
            };
        }
        Ok(())
    }

    /// A segment with damage leads to no later one. This checks the segment before each expiring snapshot, and the earlier
    /// ones that are doubtful.
    async fn runs(&self, archive: &[AgedSegment], is_expiring: &[bool]) -> Result<Vec<ArchivedRun>> {
        let is_doubtful = |at: usize| self.doubtful.is_none_or(|ids| ids.contains(&archive[at].head().id));
        let mut runs = Vec::new();
        for (at, one) in archive.iter().enumerate() {
            let follows_damage = match one
                .previous
                .filter(|before| is_expiring[at] || is_doubtful(*before) && is_expiring[at..].contains(&true))
            {
                Some(before) => self.end_of(&archive[before]).await?.is_none_or(|end| !end.is_intact),
                None => false,
            };
            let (snapshot, previous) = (one.head().snapshot.clone(), one.previous);
            runs.push(ArchivedRun { snapshot, previous, follows_damage, age_ms: one.age_ms, items: 0 });
        }
        Ok(runs)
    }
}

/// The snapshots that stay only because they are attached or the last verified. Like held ones,
/// they do not keep the archive for ever.
pub(super) fn lingering(plans: &[Plan]) -> BTreeSet<SnapshotId> {
    let all = plans.iter().flat_map(|plan| &plan.decisions);
    all.filter(|(_, decision)| matches!(decision, Decision::Keep(Reason::Attached | Reason::LastVerified)))
        .map(|(one, _)| one.id.clone())
        .collect()
}
