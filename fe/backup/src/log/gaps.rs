//! Finds the parts of a period that have no log: those of dropped or unattached repositories, and days or batches
//! that have expired or are lost.

use super::traces::Traces;
use crate::context::Context;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::backup_log::{DroppedLog, Entry, kind, outcome};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::time;
use coffer_repo::log::{BatchName, KEPT_DAYS, LASTING, day_of};
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

const REPOSITORY: &str = "the repository";
const DAY_MS: u64 = 86_400_000;
/// Another cluster's entry of a backup is stored within this time, unless that cluster is lost.
const STORING_MS: u64 = 600_000;
const PARALLEL_READS: usize = 8;
/// How long a statement waits for a repository that may be lost.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
/// The extra time for listing the snapshots of a period with days that have no log.
const LISTING_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Search<'a> {
    pub(super) context: &'a Context,
    pub(super) state: &'a State,
    pub(super) record: &'a Repository,
    pub(super) open: &'a coffer_repo::Repository,
    /// The days that have a log, oldest first.
    pub(super) days: &'a [String],
    pub(super) traces: Traces,
    pub(super) period: &'a RangeInclusive<u64>,
}

/// The entries of those batches that can be read, each with the id of its cluster.
pub(super) async fn entries(open: &coffer_repo::Repository, names: Vec<BatchName>) -> Result<Vec<(String, Entry)>> {
    let read = |name: BatchName| {
        async move {
            match open.read_log::<Entry>(&name).await {
                Ok(Some(batch)) => Ok(Vec::from_iter(std::iter::repeat(batch.cluster_id).zip(batch.entries))),
                Err(error)
                    if !matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Denied | ErrorKind::NotSupported) =>
                {
                    Err(error)
                }
                _ => Ok(Vec::new()),
            }
        }
        .boxed()
    };
    stream::iter(names).map(read).buffered(PARALLEL_READS).boxed().try_concat().await
}

pub(super) async fn try_open(context: &Context, record: &Repository) -> Option<coffer_repo::Repository> {
    tokio::time::timeout(PATIENCE, context.open(record).boxed()).await.ok()?.ok()
}

/// Whether the first or the second of `days` has the entry of this backup.
async fn has_backup(open: &coffer_repo::Repository, days: &[String], label: &str) -> Result<bool> {
    for day in days.iter().take(2) {
        let found = entries(open, open.log_batches(day).await?).await?;
        if found.iter().any(|(_, entry)| entry.kind == kind::BACKUP && entry.label == label) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the repository at `location` is the one that was dropped at `at_ms`, and not a new one in its place.
fn is_same(dropped: &DroppedLog, at_ms: u64, location: &str, created_ms: u64) -> bool {
    dropped.created_ms.map_or(dropped.location == location && created_ms < at_ms, |known| known == created_ms)
}

impl Search<'_> {
    /// One entry for each gap, dated at its first time within the period.
    pub(super) async fn all(self) -> Result<Vec<Entry>> {
        let mut gaps = self.of_dropped().await?;
        let mut since_ms = self.open.info().created_ms.max(*self.period.start());
        if self.days.len() >= KEPT_DAYS && day_of(since_ms) < self.days[0] {
            gaps.push(self.gap(&self.record.name, since_ms, format!("The log before {} has expired", self.days[0])));
            while day_of(since_ms) < self.days[0] && since_ms <= *self.period.end() {
                since_ms += DAY_MS - since_ms % DAY_MS;
            }
        }
        gaps.extend(within_more(REPOSITORY, LISTING_TIMEOUT, self.of_lost_days(since_ms).boxed()).await?);
        gaps.extend(within(REPOSITORY, self.of_lost_batches().boxed()).await?);
        Ok(gaps)
    }

    fn gap(&self, repository: &str, first_ms: u64, detail: String) -> Entry {
        let mut entry = Entry::new(kind::GAP, repository);
        (entry.at_ms, entry.outcome, entry.detail) =
            (first_ms.max(*self.period.start()), outcome::FAILED.to_owned(), detail);
        entry
    }

    async fn of_dropped(&self) -> Result<Vec<Entry>> {
        let mut names = within(REPOSITORY, self.open.log_batches(LASTING)).await?;
        names.retain(|name| name.last_ms >= *self.period.start());
        let (count, stored) = (names.len(), within(REPOSITORY, entries(self.open, names)).await?);
        let unreadable = "The record of a dropped repository cannot be read";
        let mut gaps =
            Vec::from_iter((stored.len() < count).then(|| self.gap(&self.record.name, 0, unreadable.to_owned())));
        let own = self.state.extensions().backup_log.dropped_repositories.values().cloned();
        let all = BTreeMap::from_iter(
            stored.into_iter().map(|(_, entry)| entry).chain(own).map(|entry| ((entry.at_ms, entry.id), entry)),
        );
        for (key, entry) in &all {
            let Some((dropped, (first_ms, last_ms))) =
                entry.dropped_log.as_deref().and_then(|log| Some((log, log.missing_ms?)))
            else {
                continue;
            };
            // A later drop of the same repository knows better what is missing.
            let is_superseded =
                all.range(key..).skip(1).filter_map(|(_, later)| later.dropped_log.as_deref()).any(|later| {
                    later.remote_name == dropped.remote_name
                        && later.created_ms.is_some_and(|ms| is_same(dropped, entry.at_ms, &later.location, ms))
                });
            let overlaps = first_ms <= *self.period.end() && last_ms >= *self.period.start();
            if overlaps && !is_superseded && !self.is_attached(dropped, entry.at_ms).await {
                let detail = format!(
                    "It was dropped, and its log from {} to {} is missing. Attach it again to include that",
                    time(first_ms),
                    time(last_ms)
                );
                gaps.push(self.gap(&entry.repository, first_ms, detail));
            }
        }
        let dropped = BTreeSet::from_iter(all.values().map(|entry| &entry.repository));
        gaps.extend(within_more(REPOSITORY, LISTING_TIMEOUT, self.of_sources(&dropped).boxed()).await?);
        Ok(gaps)
    }

    /// Whether the cluster has a repository of this name that existed at `ms`. One that does not open fails its own report.
    async fn has_source(&self, name: &str, ms: u64) -> bool {
        for one in
            Vec::from_iter(self.state.repositories.values().filter(|one| one.name == name || one.remote_name == name))
        {
            let opened = tokio::time::timeout(PATIENCE, self.context.open(one)).await;
            if opened.is_ok_and(|opened| opened.ok().is_none_or(|open| open.info().created_ms <= ms)) {
                return true;
            }
        }
        false
    }

    /// The gaps for the repositories that were copied into this one and are not attached. A copy includes its source's
    /// log, so the entries that the source got after the last copied backup may be missing here.
    async fn of_sources(&self, dropped: &BTreeSet<&String>) -> Result<Vec<Entry>> {
        let mut sources = Vec::new();
        for (key @ (cluster, name), ms) in self.traces.sources() {
            if *cluster != self.state.cluster_id && !dropped.contains(name) && !self.has_source(name, ms).await {
                sources.push((key, ms));
            }
        }
        if sources.is_empty() || !self.open.has_copies().await? {
            return Ok(Vec::new());
        }
        let (end_ms, end_day) = (*self.period.end(), day_of(*self.period.end()));
        let later_days = &self.days[self.days.partition_point(|day| *day < end_day)..];
        for day in later_days.iter().take(2) {
            let mut names = self.open.log_batches(day).await?;
            names.retain(|name| name.last_ms > end_ms);
            for (by, later) in entries(self.open, names).await? {
                sources.retain(|((cluster, name), _)| (cluster, name) != (&by, &later.repository));
            }
        }
        let text = |ms| {
            format!("It is not attached, and its copy may lack its log after {}. Attach it to include that", time(ms))
        };
        Ok(sources.into_iter().map(|((_, name), ms)| self.gap(name, ms, text(ms))).collect())
    }

    /// Each batch names the one before it. If that ended before the period, its listing must have it.
    async fn of_lost_batches(&self) -> Result<Vec<Entry>> {
        let mut gaps = Vec::new();
        for ms in self.traces.unseen_batches(self.open.info().created_ms) {
            let has_expired = self.days.len() >= KEPT_DAYS && day_of(ms) < self.days[0];
            if has_expired {
                continue;
            }
            let names = if self.period.contains(&ms) { Vec::new() } else { self.open.log_batches(&day_of(ms)).await? };
            if !names.iter().any(|name| (name.first_ms..=name.last_ms).contains(&ms)) {
                gaps.push(self.gap(
                    &self.record.name,
                    ms,
                    format!("The entries that were stored up to {} are missing", time(ms)),
                ));
            }
        }
        Ok(gaps)
    }

    async fn is_attached(&self, dropped: &DroppedLog, at_ms: u64) -> bool {
        for record in self.state.repositories.values() {
            if record.remote_name == dropped.remote_name
                && let Ok(open) = within(REPOSITORY, self.context.open(record)).await
                && is_same(dropped, at_ms, &record.location, open.info().created_ms)
            {
                return true;
            }
        }
        false
    }

    /// A day without entries of backups is a gap if a snapshot of that day is here, unless its source has the log.
    async fn of_lost_days(&self, since_ms: u64) -> Result<Vec<Entry>> {
        let until_ms = now_ms().min(*self.period.end());
        let is_empty = |ms: u64| !self.traces.with_backups.contains(&day_of(ms));
        let has_others = self.traces.backups.keys().any(|(cluster, _)| *cluster != self.state.cluster_id);
        if since_ms > until_ms
            || !has_others && !(since_ms / DAY_MS..=until_ms / DAY_MS).any(|day| is_empty(day * DAY_MS))
        {
            return Ok(Vec::new());
        }
        let waiting = self.state.extensions().backup_log.outboxes.values().flat_map(|outbox| outbox.entries.values());
        let running = self.state.all_jobs().filter(|job| job.is_active).map(|job| job.label);
        let expected = BTreeSet::from_iter(waiting.map(|entry| entry.label.as_str()).chain(running));
        let mut witnesses = BTreeMap::new();
        for one in self.open.begin_listing().await?.unchecked().await? {
            let ms = one.backup_time_ms;
            // A lost cluster takes its waiting entries with it.
            let is_after_last = one.cluster_id != self.state.cluster_id
                && self.traces.last_backup_ms(&one.cluster_id).is_some_and(|last_ms| last_ms < ms)
                && (self.state.extensions().predecessors.contains_key(&one.cluster_id) || ms + STORING_MS < now_ms());
            if (since_ms..=until_ms).contains(&ms)
                && (is_empty(ms) || is_after_last)
                && !one.is_native()
                && !expected.contains(one.id.label())
            {
                let first = witnesses.entry(day_of(ms)).or_insert((ms, one.id.clone()));
                *first = first.clone().min((ms, one.id));
            }
        }
        if !witnesses.is_empty() && self.open.has_copies().await? {
            for other in self.state.repositories.values() {
                if other.id != self.record.id
                    && let Some(open) = try_open(self.context, other).await
                {
                    let days = open.log_days().await?;
                    for (day, (_, id)) in witnesses.clone() {
                        if has_backup(&open, &days[days.partition_point(|earlier| *earlier < day)..], id.label())
                            .await?
                        {
                            witnesses.remove(&day);
                        }
                    }
                }
            }
        }
        let mut gaps = Vec::new();
        for (day, (at_ms, id)) in witnesses {
            // A backup is logged when it ends, which may be after the period or on the next day.
            if !has_backup(self.open, &self.days[self.days.partition_point(|earlier| *earlier < day)..], id.label())
                .await?
            {
                gaps.push(self.gap(
                    &self.record.name,
                    at_ms,
                    format!("Entries of {day} are missing, although snapshot '{}' was taken then", id.label()),
                ));
            }
        }
        Ok(gaps)
    }
}
