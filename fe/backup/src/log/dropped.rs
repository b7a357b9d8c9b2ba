//! Logs DROP REPOSITORY, with the part of the repository's log that no other repository has.

use super::gaps::{PATIENCE, entries, try_open};
use super::{by_user, propose, write};
use crate::context::Context;
use crate::submit::simulate;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::backup_log::{DroppedLog, Entry, drop_key, kind};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::command::{Command, Extension, LogChange};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_fe_schema::text::time;
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use tokio::time::timeout;

/// The newest batches of a copy's log in which the last entry from an unreadable repository is sought.
const MAX_SEARCHED_BATCHES: usize = 500;

/// Removes the repository from the catalog. Returns a warning if entries are lost with it.
pub(crate) async fn drop_repository(context: &Context, repository: RepositoryId) -> Result<Option<String>> {
    let (command, record) = (Command::DropRepository { repository, leave: true }, context.repository(repository)?);
    let is_flushed = write::flush(context, repository).await;
    let state = context.meta.view(State::clone);
    if state.rules < CLAIMS {
        context.meta.propose(command).await?;
        return Ok((!is_flushed).then(|| "the newest entries of its log could not be stored, and are lost".to_owned()));
    }
    simulate(&mut state.clone(), &command)?;
    let open = try_open(context, &record).await;
    let (key, entry) = (drop_key(repository), describe(context, &state, &record, open.as_ref()).boxed().await);
    preparatory(context.propose(Extension::Log(LogChange::Begin { key: key.clone(), repository, entry }))).await?;
    if let Err(refusal) = context.meta.propose(command).await {
        propose(context, LogChange::End { key, repository, entry: None }).await;
        return Err(refusal);
    }
    let logged = context.meta.view(|state| {
        state
            .extensions()
            .backup_log
            .dropped_repositories
            .values()
            .rfind(|entry| entry.repository == record.name)
            .cloned()
    });
    if let Some((open, entry)) = open.zip(logged).filter(|_| !record.read_only) {
        let append = open.append_log(&state.cluster_id, vec![entry], |entry| entry.at_ms);
        if !matches!(timeout(PATIENCE, append.boxed()).await, Ok(Ok(()))) {
            tracing::warn!(repository = %record.name, "DROP REPOSITORY is only in the logs of the other repositories");
        }
    }
    Ok(None)
}

async fn describe(
    context: &Context,
    state: &State,
    record: &Repository,
    open: Option<&coffer_repo::Repository>,
) -> Entry {
    let others = Vec::from_iter(
        state.repositories.values().filter(|other| other.id != record.id).map(|other| try_open(context, other)),
    );
    let others = Vec::from_iter(join_all(others).await.into_iter().flatten());
    let mut log = DroppedLog::default();
    (log.location, log.remote_name) = (record.location.clone(), record.remote_name.clone());
    log.created_ms = open.map(|open| open.info().created_ms).filter(|ms| *ms > 0);
    // Everything counts as missing until it is found, so a failure only widens the gap.
    let mut missing = (log.created_ms.unwrap_or(record.created_ms), now_ms());
    let search = match open {
        Some(open) => narrow(state, open, &others, &mut missing).boxed(),
        None => narrow_to_last_copy(record, &others, &mut missing.0).boxed(),
    };
    let is_complete = within("the repository", search).await.unwrap_or(false);
    log.missing_ms = (!is_complete).then_some(missing);
    let mut entry = by_user(kind::DROP_REPOSITORY, &record.name);
    entry.detail = format!("DROP REPOSITORY {} at {}", record.name, record.location);
    // The log of a READ ONLY repository is that of other clusters, so its absence is no gap.
    if is_complete || !record.read_only {
        entry
            .detail
            .extend(log.missing_ms.map(|(first_ms, _)| format!("; its log since {} was not copied", time(first_ms))));
        entry.dropped_log = Some(Box::new(log));
    }
    entry
}

/// Narrows `missing` to the time from the first entry that `others` lack to the end of the log. True if they lack none.
async fn narrow(
    state: &State,
    open: &coffer_repo::Repository,
    others: &[coffer_repo::Repository],
    missing: &mut (u64, u64),
) -> Result<bool> {
    let identity = |(cluster, entry): &(String, Entry)| (cluster.clone(), entry.id, entry.at_ms);
    let waiting = state.extensions().backup_log.outboxes.values().flat_map(|outbox| outbox.entries.values());
    let waiting = BTreeSet::from_iter(waiting.map(|entry| (state.cluster_id.clone(), entry.id, entry.at_ms)));
    let days = open.log_days().await?;
    for day in &days {
        let (mut own, mut elsewhere) = (open.log_batches(day).await?, Vec::new());
        missing.0 = own.iter().map(|name| name.first_ms).min().unwrap_or(missing.0);
        for other in others {
            let names = other.log_batches(day).await?;
            let copied = BTreeSet::from_iter(names.iter().map(|name| name.checksum));
            own.retain(|name| !copied.contains(&name.checksum));
            elsewhere.push((other, names));
        }
        own.sort_by_key(|name| name.first_ms);
        // An entry that concerns two repositories is in a different batch in each.
        for name in own {
            missing.0 = name.first_ms;
            let mut known = BTreeSet::new();
            for (other, names) in &elsewhere {
                let near = Vec::from_iter(
                    names.iter().filter(|one| one.first_ms <= name.last_ms && one.last_ms >= name.first_ms).cloned(),
                );
                known.extend(entries(other, near).await?.iter().map(identity));
            }
            let found = entries(open, vec![name]).await?;
            if found.is_empty()
                || found.iter().map(identity).any(|one| !known.contains(&one) && !waiting.contains(&one))
            {
                let newest = open.log_batches(days.last().unwrap_or(day)).await?;
                missing.1 = newest.iter().map(|name| name.last_ms).max().unwrap_or(missing.1);
                return Ok(false);
            }
        }
    }
    open.check_there().await.map(|()| true)
}

/// For a repository that cannot be read: moves `since_ms` to its last backup whose entry a copy has brought to `others`.
async fn narrow_to_last_copy(
    record: &Repository,
    others: &[coffer_repo::Repository],
    since_ms: &mut u64,
) -> Result<bool> {
    let mut copied_ms = None;
    for other in others {
        let (mut days, mut names) = (other.log_days().await?, Vec::new());
        while names.len() < MAX_SEARCHED_BATCHES
            && let Some(day) = days.pop()
        {
            names.extend(other.log_batches(&day).await?);
        }
        names.sort_by_key(|name| std::cmp::Reverse(name.last_ms));
        names.truncate(MAX_SEARCHED_BATCHES);
        for (_, entry) in entries(other, names).await? {
            if entry.repository == record.name && entry.kind == kind::BACKUP {
                copied_ms = copied_ms.max(Some(entry.at_ms));
            }
        }
    }
    *since_ms = copied_ms.unwrap_or(*since_ms);
    Ok(false)
}
