//! Asks a continuous schedule for a snapshot when a database's archive needs one.

use super::{Key, propose};
use crate::context::Context;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::command::ArchiveStep;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_stdx::Result;
use coffer_stdx::retry::Policy;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Delay before a request is repeated for the same reason, for example because the snapshot failed.
const SAME_REASON: Duration = Duration::from_secs(300);
/// Delays before a request for a new reason. They grow, so that a timeline that keeps ending causes few snapshots.
const NEW_REASON: Policy = Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 300_000 };

/// Tells one need for a snapshot from the next. A plan does not see every state, so a snapshot may have been taken,
/// and its timeline may have ended, between two plans that both find a need.
#[derive(Clone, PartialEq)]
struct Reason {
    gap_ms: Option<u64>,
    database: String,
}

#[derive(Clone)]
struct Asked {
    reason: Reason,
    times: u32,
}

/// The last request of each archive that still needs a snapshot.
type Requests = BTreeMap<Key, Asked>;

#[derive(Clone)]
pub(crate) struct SnapshotRequests {
    context: Context,
    requests: Arc<Requests>,
}

impl SnapshotRequests {
    pub(crate) fn new(context: Context) -> SnapshotRequests {
        SnapshotRequests { context, requests: Arc::default() }
    }
}

impl Duty for SnapshotRequests {
    type Key = Key;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        self.requests = Arc::new(start_due(needs(state), &self.requests, plan));
    }

    async fn run(self, key: Key, _: u64) -> Result<()> {
        propose(&self.context, &key, ArchiveStep::RequestSnapshot).await
    }
}

fn needs(state: &State) -> Vec<(Key, Reason)> {
    let mut needs = Vec::new();
    for schedule in state.schedules.values().filter(|schedule| schedule.spec.is_continuous() && !schedule.paused) {
        let covered = state.databases.values();
        for db in covered.filter(|db| schedule.spec.database.as_ref().is_none_or(|name| *name == db.name)) {
            let archive = state.history.archive(db.id, &schedule.id);
            // A snapshot that lacks tablets starts no archive, so one is enough.
            let has_snapshot = schedule.targets.get(&db.name).is_some_and(|target| target.success.is_some());
            if archive.is_none_or(|archive| needs_snapshot(archive, &db.name))
                && state.has_own_objects(db)
                && !(has_snapshot && state.extensions().lost.tablets.contains_key(&db.id))
            {
                let gap_ms = archive.and_then(|archive| Some(archive.gap.as_ref()?.at_ms));
                needs.push(((db.id, schedule.id.clone()), Reason { gap_ms, database: db.name.clone() }));
            }
        }
    }
    needs
}

fn needs_snapshot(archive: &Archive, name: &str) -> bool {
    // RESTORE DATABASE finds a database by the name in its snapshots.
    let is_renamed = archive.newest_anchor().is_some_and(|anchor| anchor.database != name);
    !archive.has_base || is_renamed || archive.has_long_segment() && archive.anchors.is_empty()
}

/// Starts the requests that have waited long enough, and returns those to remember.
fn start_due(needs: Vec<(Key, Reason)>, before: &Requests, plan: &mut Plan<'_, Key>) -> Requests {
    let mut requests = Requests::new();
    for (key, reason) in needs {
        let last = before.get(&key);
        let times = last.map_or(0, |last| last.times).saturating_add(1);
        let is_same = last.is_some_and(|last| last.reason == reason);
        if plan.has_waited(&key, if is_same { SAME_REASON } else { NEW_REASON.ceiling(times) }) {
            plan.start(key.clone());
            requests.insert(key, Asked { reason, times });
        } else if let Some(last) = last {
            requests.insert(key, last.clone());
        }
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_raft::duty::Agenda;
    use coffer_proto::ids::DbId;

    /// The seconds of 15 minutes at which a snapshot is requested, given the last gap's time at each second.
    fn requests_at(gap_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let (mut agenda, mut requests, key) = (Agenda::default(), Requests::new(), (DbId(1), "id".to_owned()));
        let is_requested = |second: &u64| {
            let needs = vec![(key.clone(), Reason { gap_ms: Some(gap_at(*second)), database: "shop".to_owned() })];
            let decision = agenda.plan(0, second * 1000, |plan| requests = start_due(needs, &requests, plan));
            agenda.ended(&key, None, second * 1000);
            !decision.start.is_empty()
        };
        (0..900).filter(is_requested).collect()
    }

    #[test]
    fn a_timeline_that_ends_soon_after_a_request_gets_its_own_snapshot_at_once() {
        assert_eq!(requests_at(|second| u64::from(second >= 2)), [0, 2, 302, 602]);
    }

    #[test]
    fn a_timeline_that_keeps_ending_gets_a_snapshot_every_five_minutes_in_the_end() {
        assert_eq!(requests_at(|second| second), [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811]);
    }
}
