//! Brings each new record of an archive to its schedule's second repository. This is no job, since it runs every few seconds.

use super::backends::{BackendMover, Route};
use crate::context::Context;
use crate::repository::weakening::locks;
use coffer_fe_cluster::repositories::within;
use coffer_fe_cluster::segments;
use coffer_fe_meta::catalog::copy::{ArchiveCopy, CopyProgress};
use coffer_fe_meta::command::{ArchiveCopyStep, Extension};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::copy::Copier;
use coffer_stdx::error::Context as _;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Maximum archives of one schedule that are copied at once.
const MAX_ROUNDS: usize = 16;

#[derive(Clone)]
pub(crate) struct ArchiveCopies(pub(crate) Context);

/// A schedule id and a database.
type Key = (String, DbId);

impl Duty for ArchiveCopies {
    type Key = Key;

    /// Starts the archives that have waited longest.
    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        let mut due = Vec::new();
        for (id, copies) in state.extensions().schedule_copies.iter() {
            if state.ledgers.get(id).is_some_and(|ledger| ledger.is_paused_by_recovery())
                || state.find_repository(&copies.target).is_none_or(|target| target.read_only)
            {
                continue;
            }
            for (db, copy) in copies.archives.iter().filter(|(_, copy)| !copy.is_current()) {
                let (key, awaits_first) =
                    ((id.clone(), *db), !copies.newest.contains_key(db) && state.databases.contains_key(db));
                if !awaits_first && plan.is_ready(&key) {
                    due.push((copy.behind_ms.unwrap_or(u64::MAX), key));
                }
            }
        }
        due.sort();
        let mut rounds: BTreeMap<String, usize> = BTreeMap::new();
        plan.running().for_each(|(id, _)| *rounds.entry(id.clone()).or_default() += 1);
        for (_, key) in due {
            let count = rounds.entry(key.0.clone()).or_default();
            if *count < MAX_ROUNDS {
                *count += 1;
                plan.start(key);
            }
        }
    }

    async fn run(self, (id, db): Key, _: u64) -> Result<()> {
        let (context, state) = (&self.0, self.0.meta.view(State::clone));
        let Some((schedule, copies)) = state.schedules.get(&id).zip(state.extensions().schedule_copies.get(&id)) else {
            return Ok(());
        };
        let Some(copy) = copies.archives.get(&db) else { return Ok(()) };
        let propose = |step| {
            context.propose(Extension::ArchiveCopy { schedule: id.clone(), target: copies.target.clone(), db, step })
        };
        let has_ended = state.history.archive(db, &id).is_none() && !copies.pending.contains_key(&db);
        let has_later_copy =
            copies.newest.get(&db).is_some_and(|(newest, _)| newest.finished_ms > copy.wanted.until_ms);
        let is_superseded = has_later_copy || !state.databases.contains_key(&db);
        let target = state.repository(&copies.target)?.id;
        match follow(context, [schedule.spec.repository, target], db, copy).boxed().await {
            Ok(true) => propose(ArchiveCopyStep::Reached(copy.wanted.clone())).await.map(drop),
            Ok(false) if has_ended => propose(ArchiveCopyStep::Abandoned).await.map(drop),
            Ok(false) => Err(Error::conflict("the copy has no snapshot that leads to these changes yet")),
            Err(error) if has_ended && is_superseded && !error.kind().is_transient() && copy.error.is_some() => {
                propose(ArchiveCopyStep::Abandoned).await.map(drop)
            }
            Err(error) => {
                if copy.error.is_none() {
                    propose(ArchiveCopyStep::Failed(error.to_string())).await?;
                }
                Err(error)
            }
        }
    }

    fn backoff(_: &Key) -> Policy {
        Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 10_000 }
    }
}

async fn follow(context: &Context, [source, target]: [RepositoryId; 2], db: DbId, copy: &ArchiveCopy) -> Result<bool> {
    let open = async |id, lists_archive: bool| {
        let record = context.repository(id)?;
        let opening = if lists_archive { context.open(&record).boxed() } else { context.open_to_add(&record).boxed() };
        within("it", opening).await.context(|| format!("open repository {}", record.name))
    };
    let (route, progress) =
        (Route { context, job: JobId(0), source, target }, watch::Sender::new(CopyProgress::default()));
    let mover = BackendMover { route, progress: &progress, turn: copy.wanted.anchor.job.0 };
    let copied = copy.copied.as_ref().map(segments::last_record).transpose()?;
    let wanted = segments::last_record(&copy.wanted)?;
    if let Some(copied) = copied.filter(|_| copy.error.is_none()) {
        let (from, to) = (open(source, false).await?, open(target, false).await?);
        let has_arrived = Copier::new(&from, &to, None).follow_closely(copied, wanted, &mover).await?;
        locks::record_refusal(context, target, db, &to).await?;
        if has_arrived {
            return Ok(true);
        }
    }
    let (from, to) = (open(source, true).await?, open(target, true).await?);
    let has_arrived = Copier::new(&from, &to, None).follow_archive(copied, wanted, &mover).await?;
    locks::record_refusal(context, target, db, &to).await.map(|()| has_arrived)
}
