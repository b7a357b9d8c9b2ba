//! Records the last record of a timeline in its repository as soon as this cluster stops writing or copying it there.
//!
//! What a leader has not recorded when its term ends is recorded by the next verification or prune.

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::archive::OpenSegment;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::PackPrefix;
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum ends that wait to be recorded.
const MAX_PENDING: usize = 10_000;

/// A segment, and the number of its last record.
type End = (PackPrefix, u64);

/// Identifies a timeline within a repository and database.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timeline {
    /// By its first backup.
    Written(Option<JobId>),
    /// By its schedule. The copy itself records where one timeline ends when it goes on with the next.
    Copied(String),
}

#[derive(Clone)]
pub(crate) struct Ends {
    context: Context,
    open: BTreeMap<(RepositoryId, DbId, Timeline), End>,
    pending: Arc<Mutex<BTreeSet<(RepositoryId, End)>>>,
}

impl Ends {
    pub(crate) fn new(context: Context) -> Ends {
        Ends { context, open: BTreeMap::new(), pending: Arc::default() }
    }
}

fn open_timelines(state: &State) -> BTreeMap<(RepositoryId, DbId, Timeline), End> {
    let end = |open: &OpenSegment| Some((open.anchor.pack_prefix.parse().ok()?, open.number));
    let written = state.history.archives().filter_map(|(db, id, archive)| {
        let repository = state.schedules.get(id)?.spec.repository;
        Some(((repository, db, Timeline::Written(archive.first_job)), end(archive.segment.as_ref()?)?))
    });
    let copied = state.extensions().schedule_copies.iter().flat_map(|(id, copies)| {
        let target = state.find_repository(&copies.target).map(|found| found.id);
        copies.archives.iter().filter_map(move |(db, copy)| {
            Some(((target?, *db, Timeline::Copied(id.clone())), end(copy.copied.as_ref()?)?))
        })
    });
    written.chain(copied).collect()
}

impl Duty for Ends {
    type Key = RepositoryId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, RepositoryId>) {
        let before = std::mem::replace(&mut self.open, open_timelines(state));
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let (ended, room) =
            (before.into_iter().filter(|(key, _)| !self.open.contains_key(key)), MAX_PENDING - pending.len());
        pending.extend(ended.map(|((repository, ..), end)| (repository, end)).take(room));
        let is_writable = |id: &RepositoryId| state.repositories.get(id).is_some_and(|one| !one.read_only);
        pending.retain(|(id, _)| is_writable(id));
        plan.stop(|id| !is_writable(id));
        pending.iter().for_each(|(id, _)| plan.start(*id));
    }

    async fn run(self, id: RepositoryId, _: u64) -> Result<()> {
        let pending = || self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let due = Vec::from_iter(pending().iter().filter(|(of, _)| *of == id).map(|(_, end)| *end));
        let open = within("the repository", self.context.open(&self.context.repository(id)?)).await?;
        for (segment, number) in due {
            within("the repository", open.mark_ended(segment, number)).await?;
            pending().remove(&(id, (segment, number)));
        }
        Ok(())
    }
}
