//! Stores the waiting entries in their repositories. After a crash an entry may be stored twice; readers skip the second.

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::backup_log::{Entry, Outbox, kind, outcome};
use coffer_fe_meta::command::{Extension, LogChange};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_fe_raft::preparatory;
use coffer_proto::ids::RepositoryId;
use coffer_repo::log::day_of;
use coffer_stdx::Result;
use futures::FutureExt;
use std::time::Duration;

/// How long an entry waits for others to share its batch.
const BATCH_DELAY_MS: u64 = 30_000;
const BATCH_ENTRIES: usize = 1_000;
/// The database names that fit into a batch beside its entries.
const BATCH_DATABASES: usize = 20_000;
/// A deletion that has not ended after this long was interrupted.
const MAX_DELETION_MS: u64 = 3_600_000;
/// How long a statement waits for the entries to be stored.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Batches(pub(crate) Context);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Store(RepositoryId),
    /// Ends the interrupted deletion with this key.
    GiveUp(String),
}

impl Duty for Batches {
    type Key = Step;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Step>) {
        // A time far in the future comes from a wrong clock.
        let is_due = |plan: &mut Plan<'_, Step>, entry: &Entry, wait_ms| {
            entry.at_ms > plan.now_ms() + wait_ms || plan.has_reached(entry.at_ms + wait_ms)
        };
        let log = &state.extensions().backup_log;
        for (repository, outbox) in log.outboxes.iter() {
            if outbox.entries.len() >= BATCH_ENTRIES
                || outbox.entries.values().next().is_some_and(|oldest| is_due(plan, oldest, BATCH_DELAY_MS))
            {
                plan.start(Step::Store(*repository));
            }
        }
        for (key, (_, entry)) in log.unfinished.iter() {
            if is_due(plan, entry, MAX_DELETION_MS) {
                plan.start(Step::GiveUp(key.clone()));
            }
        }
    }

    async fn run(self, step: Step, _: u64) -> Result<()> {
        let Self(context) = self;
        match step {
            Step::Store(repository) => store(&context, repository).await.map(drop),
            Step::GiveUp(key) => {
                let found = context.meta.view(|state| state.extensions().backup_log.unfinished.get(&key).cloned());
                let Some((repository, entry)) = found else { return Ok(()) };
                let end = LogChange::End { key, repository, entry: Some(interrupted(entry)) };
                context.propose(Extension::Log(end)).await.map(drop)
            }
        }
    }
}

fn interrupted(mut entry: Entry) -> Entry {
    entry.dropped_log = None;
    (entry.outcome, entry.detail) = (outcome::UNKNOWN.to_owned(), "It was interrupted; see SHOW SNAPSHOT".to_owned());
    entry
}

/// Stores all waiting entries now, if the repository answers in time. Returns whether it has them all.
pub(crate) async fn flush(context: &Context, repository: RepositoryId) -> bool {
    let all = async {
        while preparatory(store(context, repository).boxed()).await? {}
        Ok::<_, coffer_stdx::Error>(())
    };
    matches!(tokio::time::timeout(FLUSH_TIMEOUT, all).await, Ok(Ok(())))
}

/// The entry that tells of discarded ones.
pub(super) fn gap(outbox: &Outbox, repository: &str) -> Option<Entry> {
    let mut entry = Entry::new(kind::GAP, repository);
    (entry.at_ms, entry.outcome) = (outbox.entries.values().next()?.at_ms, outcome::FAILED.to_owned());
    entry.detail =
        format!("{} earlier entries were discarded, because the repository did not take them", outbox.dropped);
    (outbox.dropped > 0).then_some(entry)
}

/// Stores the oldest entries of one day. Returns false if none was waiting.
async fn store(context: &Context, repository: RepositoryId) -> Result<bool> {
    let (cluster_id, outbox) = context
        .meta
        .view(|state| (state.cluster_id.clone(), state.extensions().backup_log.outboxes.get(&repository).cloned()));
    let Some(outbox) = outbox else { return Ok(false) };
    let (record, day) =
        (context.repository(repository)?, outbox.entries.values().next().map(|first| day_of(first.at_ms)));
    let of_day = outbox.entries.values().take(BATCH_ENTRIES).take_while(|entry| Some(day_of(entry.at_ms)) == day);
    let mut names = 0;
    let of_day = of_day.take_while(move |entry| {
        names += entry.databases.as_ref().map_or(0, |all| all.len());
        names <= BATCH_DATABASES
    });
    let mut entries: Vec<Entry> = gap(&outbox, &record.name).into_iter().chain(of_day.cloned()).collect();
    let through = entries.last().map_or(0, |last| last.id);
    let lasting = Vec::from_iter(entries.iter().filter(|entry| entry.dropped_log.is_some()).cloned());
    if let Some(first) = entries.first_mut() {
        first.follows_ms = context.meta.view(|state| state.extensions().backup_log.stored_ms.get(&repository).copied());
    }
    let append = async {
        let open = context.open(&record).await?;
        for entry in &lasting {
            open.append_lasting(&cluster_id, entry, entry.at_ms).await?;
        }
        open.append_log(&cluster_id, entries, |entry| entry.at_ms).await
    };
    within("the repository", append.boxed()).await?;
    context
        .propose(Extension::Log(LogChange::Stored { repository, through, dropped: outbox.dropped }))
        .await
        .map(|_| true)
}
