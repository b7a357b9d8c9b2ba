//! Reads a repository's log, together with this cluster's entries that are not stored yet.

use super::traces::Traces;
use super::{gaps, write};
use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::backup_log::{Entry, kind, outcome};
use coffer_fe_meta::state::State;
use coffer_repo::log::{BatchName, day_of};
use coffer_stdx::{ErrorKind, Result};
use futures::{FutureExt, StreamExt, stream};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const PARALLEL_READS: usize = 8;

/// An entry and where it comes from.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Logged {
    pub entry: Entry,
    pub cluster_id: String,
    /// Whether the repository has it. Otherwise only this cluster does.
    pub is_stored: bool,
}

/// Passes the entries to `take` in batches, day by day. Batches that lie outside `period` are not read.
pub async fn read(
    context: &Context,
    repository: &str,
    period: RangeInclusive<u64>,
    take: &mut (dyn FnMut(Vec<Logged>) -> Result<()> + Send),
) -> Result<()> {
    let record = context.meta.view(|state| state.repository(repository).cloned())?;
    let open = within("the repository", context.open(&record)).await?;
    write::flush(context, record.id).await;
    // Taken before the listing, so that an entry which is being stored is in one of the two.
    let state = context.meta.view(State::clone);
    let log = &state.extensions().backup_log;
    let outbox = log.outboxes.get(&record.id).or(log.unassigned.as_ref()).cloned().unwrap_or_default();
    let mut waiting = outbox.entries.clone();
    let days = day_of(*period.start())..=day_of(*period.end());
    let logged = within("the repository", open.log_days()).await?;
    let mut traces = Traces::default();
    for day in logged.clone().into_iter().filter(|day| days.contains(day)) {
        let mut names = within("the repository", open.log_batches(&day)).await?;
        names.retain(|name| name.first_ms <= *period.end() && name.last_ms >= *period.start());
        names.sort_by_key(|name| name.first_ms);
        let (open, mut seen) = (&open, BTreeSet::new());
        let read_one = |name: BatchName| async move { read_batch(open, repository, &name).await }.boxed();
        let mut batches = stream::iter(names).map(read_one).buffered(PARALLEL_READS).boxed();
        while let Some(batch) = batches.next().await {
            let mut batch = batch?;
            for (from_end, one) in batch.iter_mut().rev().enumerate() {
                traces.add(&one.cluster_id, &one.entry, from_end == 0);
                one.entry.follows_ms = None;
            }
            batch.retain(|one| seen.insert((one.cluster_id.clone(), one.entry.id, one.entry.at_ms)));
            for one in batch.iter().filter(|one| one.cluster_id == state.cluster_id) {
                if waiting.get(&one.entry.id) == Some(&one.entry) {
                    waiting.remove(&one.entry.id);
                }
            }
            take(batch)?;
        }
    }
    let gaps =
        gaps::Search { context, state: &state, record: &record, open: &open, days: &logged, traces, period: &period }
            .all()
            .boxed()
            .await?;
    take(gaps.into_iter().map(|entry| Logged { entry, cluster_id: String::new(), is_stored: true }).collect())?;
    // An unmounted folder would look like an empty log.
    within("the repository", open.check_there()).await?;
    let waiting = write::gap(&outbox, repository).into_iter().chain(waiting.into_values());
    take(waiting.map(|entry| Logged { entry, cluster_id: state.cluster_id.clone(), is_stored: false }).collect())
}

/// A batch that cannot be read becomes an entry that says so.
async fn read_batch(open: &coffer_repo::Repository, repository: &str, name: &BatchName) -> Result<Vec<Logged>> {
    let (cluster_id, entries) = match within("the repository", open.read_log::<Entry>(name)).await {
        Ok(batch) => batch.map(|batch| (batch.cluster_id, batch.entries)).unwrap_or_default(),
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Denied | ErrorKind::NotSupported) => {
            let mut gap = Entry::new(kind::GAP, repository);
            (gap.at_ms, gap.outcome, gap.detail) = (name.first_ms, outcome::DAMAGED.to_owned(), error.to_string());
            (String::new(), vec![gap])
        }
        Err(error) => return Err(error),
    };
    Ok(entries.into_iter().map(|entry| Logged { entry, cluster_id: cluster_id.clone(), is_stored: true }).collect())
}
