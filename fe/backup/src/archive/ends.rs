//! Records the last record of a timeline in its repository as soon as this cluster stops writing or copying it there.
//!
//! What a leader has not recorded when its term ends is recorded by the next verification or prune.

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_cluster::segments;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_repo::PackPrefix;
use coffer_repo::archive::SegmentHead;
use coffer_stdx::Result;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum ends that wait to be recorded.
const MAX_PENDING: usize = 10_000;

/// By repository and segment: its head, and the number of its last record.
type Pending = BTreeMap<(RepositoryId, PackPrefix), (SegmentHead, u64)>;

#[derive(Clone)]
pub(crate) struct Ends {
    context: Context,
    /// The metadata at the last plan.
    before: State,
    pending: Arc<Mutex<Pending>>,
}

impl Ends {
    pub(crate) fn new(context: Context) -> Ends {
        Ends { context, before: State::default(), pending: Arc::default() }
    }
}

/// The last segments of the timelines that were being written or copied `before`, and no longer are. A copy that goes on
/// with a later timeline records the end itself. Pure.
fn ended(before: &State, now: &State) -> Pending {
    let written = before.history.archives().filter_map(|(db, id, archive)| {
        let goes_on = now.history.archive(db, id).is_some_and(|same| same.first_job == archive.first_job);
        let open = archive.segment.as_ref().filter(|_| !goes_on)?;
        Some((before.schedules.get(id)?.spec.repository, id, db, open))
    });
    let copied = before.extensions().schedule_copies.iter().flat_map(|(id, copies)| {
        let same = now.extensions().schedule_copies.get(id).filter(|same| same.target == copies.target);
        let left = copies
            .archives
            .iter()
            .filter(move |(db, _)| same.and_then(|same| same.archives.get(db)?.copied.as_ref()).is_none());
        left.filter_map(move |(db, copy)| {
            Some((before.find_repository(&copies.target)?.id, id, *db, copy.copied.as_ref()?))
        })
    });
    let all = written.chain(copied).filter_map(|(repository, id, db, open)| {
        let head = segments::head(before, before.schedules.get(id)?, db, &open.anchor).ok()?;
        Some(((repository, head.id), (head, open.number)))
    });
    all.collect()
}

impl Duty for Ends {
    type Key = RepositoryId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, RepositoryId>) {
        // A commit must copy each map that is shared with this clone, so it omits the large ones that `ended` does not read.
        let mut kept = state.clone();
        (kept.databases, kept.transactions, kept.bin) = Default::default();
        let before = std::mem::replace(&mut self.before, kept);
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let room = MAX_PENDING - pending.len();
        pending.extend(ended(&before, state).into_iter().take(room));
        let is_writable = |id: &RepositoryId| state.repositories.get(id).is_some_and(|one| !one.read_only);
        pending.retain(|(id, _), _| is_writable(id));
        plan.stop(|id| !is_writable(id));
        pending.keys().for_each(|(id, _)| plan.start(*id));
    }

    async fn run(self, id: RepositoryId, _: u64) -> Result<()> {
        let pending = || self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let due = Vec::from_iter(pending().iter().filter(|((of, _), _)| *of == id).map(|(_, end)| end.clone()));
        let open = within("the repository", self.context.open(&self.context.repository(id)?)).await?;
        for (head, number) in due {
            within("the repository", open.mark_ended(&head, number)).await?;
            pending().remove(&(id, head.id));
        }
        Ok(())
    }
}
