//! Compares the standby with the source, reading each version of a partition only once.
//!
//! After each restore, every standby partition is compared with the same version on the source, which may have newer
//! ones. Later rounds read only new versions, also in another process, so a cutover does not grow with the database.

use super::catalog::{Catalog, Table};
use super::compared::{self, Comparison, Comparisons, EMPTY_VERSION};
use super::link::Link;
use crate::migrate::checksums::{self, MAX_PARTITIONS, Span};
use crate::migrate::compare::differences;
use crate::migrate::plan::Partition;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The bytes of whole partitions after which results are saved. A follower takes fewer, because its next pass waits.
const CUTOVER_STEP_BYTES: u64 = 1 << 40;
const FOLLOWER_STEP_BYTES: u64 = 32 << 30;
/// How many partitions a round may leave to the next one, because the source no longer has their version.
const MAX_OVERTAKEN: u32 = 3;
/// How long a follower waits before it reads a differing partition again.
const RECHECK_AFTER: Duration = Duration::from_secs(3_600);

/// What a round must achieve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Compare the new loads, and at least one step of whole partitions. Start no further step after this time.
    Follow { until: Instant },
    /// Compare everything but the partitions that the source has replaced, altered or compacted since the backup.
    CatchUp,
    /// The source is read-only, and everything must be equal.
    Final,
}

#[derive(Debug, Clone, Default, serde::Serialize)]
pub(super) struct Round {
    /// Number of partitions known to be equal after this round of comparisons.
    pub(super) partitions: u64,
    /// Number of partitions that are left to later rounds.
    pub(super) pending: u64,
    pub(super) rows_read: u64,
    /// Number of partitions with rows that only an earlier process has compared.
    pub(super) compared_earlier: u64,
    /// Floating-point SUM columns, which were not compared, as `table.column`.
    pub(super) inexact_columns: Vec<String>,
}

/// The source before a backup.
pub(super) struct Before {
    catalog: Catalog,
    /// The ids of its cluster and database, and its recovery epoch.
    identity: String,
}

impl Before {
    pub(super) async fn read(link: &mut Link) -> Result<Before> {
        let name = &link.request.database;
        // Without an epoch, no other process can rely on the results.
        let epoch = compared::epoch(&mut link.source).await?.unwrap_or_else(|| link.claim.run.clone());
        let identity = format!("{}/{epoch}", link.source.identity(name).await?);
        Ok(Before { catalog: Catalog::read(&mut link.source, name).await?, identity })
    }
}

/// A partition with versions to compare.
#[derive(Clone)]
struct Due<'a> {
    key: String,
    table: (&'a str, &'a Table),
    columns: Arc<[String]>,
    name: &'a str,
    source: &'a Partition,
    target: &'a Partition,
    /// The newest version that was equal.
    known: u64,
    /// Whether all rows are read, instead of those that were loaded after `known`.
    is_whole: bool,
}

impl Due<'_> {
    fn span(&self) -> Span<'_> {
        let (version, after) = (Some(self.target.version), (!self.is_whole).then_some(self.known));
        Span { table: self.table.0, columns: &self.columns, partition: self.name, version, after }
    }

    /// The source's partition, if that still has the same id and columns.
    fn unchanged<'c>(&self, source: &'c Catalog) -> Option<&'c Partition> {
        let table = source.tables.get(self.table.0).filter(|table| table.definition == self.table.1.definition)?;
        table.partitions.get(self.name).filter(|now| now.id == self.source.id)
    }

    fn result(&self, differences: &[String]) -> (String, Comparison) {
        let version = if differences.is_empty() { self.target.version } else { self.known };
        let name = format!("{}.{}", self.table.0, self.name);
        (
            self.key.clone(),
            Comparison { partition_id: self.target.id, name, version, differences: differences.join(", ") },
        )
    }
}

/// The results of earlier rounds.
#[derive(Debug, Default)]
pub(super) struct Verified {
    known: Comparisons,
    /// Whether the target keeps them. If so, only its records count.
    is_kept: bool,
    /// When this process last found a difference, by key.
    differed: BTreeMap<String, Instant>,
    /// The keys that have differed once in a follower. DDL since the backup may be the cause, so the next pass decides.
    suspected: BTreeSet<String>,
    /// The keys of the partitions that this process has read whole.
    read_whole: BTreeSet<String>,
    /// Whether a cutover has checked the files of the partitions that it does not read.
    has_checked_files: bool,
}

impl Verified {
    /// Compares the standby with the source after a pass. Fails with `Corrupt` if they differ.
    pub(super) async fn round(&mut self, link: &mut Link, source: &Before, goal: Goal) -> Result<Round> {
        let database = link.request.database.clone();
        let target = Catalog::read(&mut link.target, &database).await?;
        if let Some(name) = source.catalog.first_difference(&target).filter(|_| goal == Goal::Final) {
            return Err(Error::corrupt(format!("{name} has another definition or other versions on the target")));
        }
        let kept = compared::load(&mut link.target, &database).await?;
        self.is_kept = kept.is_some();
        self.known = kept.unwrap_or_else(|| std::mem::take(&mut self.known));
        let (due, mut round) = self.plan(source, &target, goal);
        if goal == Goal::CatchUp && !self.has_checked_files {
            self.check_files(link, &target).boxed().await?;
        }
        let compared = self.compare_all(link, steps(due, goal), goal, &mut round).boxed().await;
        self.read_whole.retain(|key| self.known.contains_key(key));
        round.compared_earlier = (self.known.len() - self.read_whole.len()) as u64;
        match compared::differing(self.known.values()) {
            Some(text) => Err(Error::corrupt(format!(
                "{text}. To download the standby again, run once with --restore-property force_download=true"
            ))),
            None if goal == Goal::Final && compared.is_ok() && round.pending > 0 => {
                Err(Error::conflict(format!("{} partition(s) were changed while they were compared", round.pending)))
            }
            None => compared.map(|()| round),
        }
    }

    /// Fails if a partition that an earlier process has compared has since lost a file, or has a changed one. The backend
    /// then reports its replica as bad, so that the next pass downloads it again.
    async fn check_files(&mut self, link: &mut Link, target: &Catalog) -> Result<()> {
        let (compared, mut spans) = (BTreeSet::from_iter(self.known.values().map(|one| one.partition_id)), Vec::new());
        for (table, copy) in &target.tables {
            for (partition, one) in copy.partitions.iter().filter(|(_, one)| compared.contains(&one.id)) {
                spans.push(Span {
                    table,
                    columns: &[],
                    partition,
                    version: Some(one.version),
                    after: Some(one.version),
                });
            }
        }
        checksums::of(&mut link.target, &link.request.database, &spans).await?;
        self.has_checked_files = true;
        Ok(())
    }

    /// The partitions to read. Forgets the results that no longer apply.
    fn plan<'a>(&mut self, source: &'a Before, target: &'a Catalog, goal: Goal) -> (Vec<Due<'a>>, Round) {
        let (mut due, mut round, mut earlier) = (Vec::new(), Round::default(), std::mem::take(&mut self.known));
        self.differed.retain(|_, at| at.elapsed() < RECHECK_AFTER && matches!(goal, Goal::Follow { .. }));
        for (table_name, table) in &source.catalog.tables {
            round.pending += table.partitions.len() as u64;
            let Some(copy) = target.tables.get(table_name).filter(|copy| copy.columns == table.columns) else {
                continue;
            };
            round.inexact_columns.extend(table.inexact.iter().map(|column| format!("{table_name}.{column}")));
            let columns =
                Arc::from_iter(table.columns.keys().filter(|column| !table.inexact.contains(*column)).cloned());
            for (name, partition) in &table.partitions {
                let Some(there) = copy.partitions.get(name) else { continue };
                let key = compared::key(&source.identity, partition.id, &table.definition);
                let applies =
                    |one: &Comparison| one.version <= there.version && (!self.is_kept || one.partition_id == there.id);
                let last = earlier.remove(&key).filter(applies);
                let known = last.as_ref().map_or(EMPTY_VERSION, |last| last.version);
                let waits =
                    last.as_ref().is_some_and(|last| !last.differences.is_empty()) && self.differed.contains_key(&key);
                // A difference that is not confirmed now must not fail the round.
                self.known
                    .extend(last.filter(|last| waits || last.differences.is_empty()).map(|last| (key.clone(), last)));
                if known == there.version {
                    (round.partitions, round.pending) = (round.partitions + 1, round.pending - 1);
                } else if !waits {
                    let (table, columns, is_whole) =
                        ((table_name.as_str(), table), Arc::clone(&columns), known == EMPTY_VERSION);
                    due.push(Due { key, table, columns, name, source: partition, target: there, known, is_whole });
                }
            }
        }
        (due, round)
    }

    /// A step that fails is halved until the partition at fault is alone. If its new loads cannot be read by themselves, as
    /// after a DELETE, or if they differ, the whole partition decides.
    async fn compare_all(
        &mut self,
        link: &mut Link,
        mut steps: VecDeque<Vec<Due<'_>>>,
        goal: Goal,
        round: &mut Round,
    ) -> Result<()> {
        let (mut overtaken, mut has_read_whole, mut again) = (0, false, Vec::new());
        loop {
            if steps.is_empty() {
                steps = self::steps(std::mem::take(&mut again), goal);
            }
            let Some(mut step) = steps.pop_front() else { return Ok(()) };
            if matches!(goal, Goal::Follow { until } if has_read_whole && Instant::now() >= until) {
                return Ok(());
            }
            match read(link, &step).boxed().await {
                Ok(results) => {
                    has_read_whole |= step.iter().any(|one| one.is_whole);
                    self.settle(link, step.into_iter().zip(results).collect(), goal, round, &mut again).await?;
                }
                Err(error) if error.kind().is_transient() => return Err(error),
                Err(_) if step.len() > 1 => {
                    steps.push_front(step.split_off(step.len() / 2));
                    steps.push_front(step);
                }
                // The first is tried at once, so that an outage ends the round early. The others are read together.
                Err(_) if !step[0].is_whole && has_read_whole => again.push(Due { is_whole: true, ..step.remove(0) }),
                Err(_) if !step[0].is_whole => steps.push_front(vec![Due { is_whole: true, ..step.remove(0) }]),
                Err(error) if goal == Goal::Final => return Err(error),
                Err(error) => {
                    let source = Catalog::read(&mut link.source, &link.request.database).await?;
                    match step[0].unchanged(&source) {
                        Some(now) if now.version > step[0].target.version && overtaken < MAX_OVERTAKEN => {
                            overtaken += 1
                        }
                        Some(_) => return Err(error),
                        None => {}
                    }
                    steps.iter_mut().for_each(|step| step.retain(|one| one.unchanged(&source).is_some()));
                    steps.retain(|step| !step.is_empty());
                }
            }
        }
    }

    /// Records the results of a step. Adds to `again` the partitions that must be read whole.
    async fn settle<'a>(
        &mut self,
        link: &mut Link,
        results: Vec<(Due<'a>, Option<Found>)>,
        goal: Goal,
        round: &mut Round,
        again: &mut Vec<Due<'a>>,
    ) -> Result<()> {
        let (name, mut settled, mut source) = (&link.request.database, Comparisons::new(), None);
        for (due, found) in results {
            let Some(Found { rows, differences }) = found else { continue };
            if differences.is_empty() {
                self.suspected.remove(&due.key);
                self.read_whole.extend(due.is_whole.then(|| due.key.clone()));
                (round.partitions, round.pending, round.rows_read) =
                    (round.partitions + 1, round.pending - 1, round.rows_read + rows);
            } else if due.is_whole {
                if source.is_none() {
                    source = Some(Catalog::read(&mut link.source, name).await?);
                }
                if source.as_ref().and_then(|source| due.unchanged(source)).is_none()
                    || matches!(goal, Goal::Follow { .. }) && self.suspected.insert(due.key.clone())
                {
                    continue;
                }
                self.differed.insert(due.key.clone(), Instant::now());
            } else {
                again.push(Due { is_whole: true, ..due });
                continue;
            }
            settled.extend([due.result(&differences)]);
        }
        self.known.extend(settled.clone());
        if self.is_kept && !settled.is_empty() {
            compared::save(&mut link.target, name, &settled).await?;
        }
        Ok(())
    }
}

/// Divides the partitions into statements. New loads come first, because the source keeps their versions only briefly.
fn steps(mut due: Vec<Due<'_>>, goal: Goal) -> VecDeque<Vec<Due<'_>>> {
    let max_bytes = if matches!(goal, Goal::Follow { .. }) { FOLLOWER_STEP_BYTES } else { CUTOVER_STEP_BYTES };
    let (mut steps, mut bytes) = (VecDeque::<Vec<Due<'_>>>::new(), 0_u64);
    due.sort_by_key(|one| one.is_whole);
    for one in due {
        let more = if one.is_whole { one.source.bytes } else { 0 };
        match steps.back_mut().filter(|step| step.len() < MAX_PARTITIONS && bytes.saturating_add(more) <= max_bytes) {
            Some(step) => step.push(one),
            None => {
                steps.push_back(vec![one]);
                bytes = 0;
            }
        }
        bytes = bytes.saturating_add(more);
    }
    steps
}

/// The rows that were read on the target, and what differs.
struct Found {
    rows: u64,
    differences: Vec<String>,
}

/// Reads both sides at once. A result is `None` if another partition has taken the name on either side.
async fn read(link: &mut Link, step: &[Due<'_>]) -> Result<Vec<Option<Found>>> {
    let (name, spans) = (&link.request.database, Vec::from_iter(step.iter().map(Due::span)));
    let (source, target) = futures::try_join!(
        checksums::of(&mut link.source, name, &spans),
        checksums::of(&mut link.target, name, &spans)
    )?;
    let found = step.iter().zip(source.iter().zip(&target)).map(|(due, (source, target))| {
        let ids = [(source.partition_id, due.source.id), (target.partition_id, due.target.id)];
        let is_same = ids.iter().all(|(read, wanted)| read.is_none_or(|id| id == *wanted));
        is_same.then(|| Found { rows: target.rows, differences: differences(source, target) })
    });
    Ok(found.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::tests::partitions;

    fn catalog(id: u64, version: u64, definition: &str) -> Catalog {
        let mut table =
            Table { partitions: partitions(&[("p", version)]), definition: definition.to_owned(), ..Table::default() };
        table.partitions.values_mut().for_each(|partition| partition.id = id);
        let mut catalog = Catalog::default();
        catalog.tables.insert("t".to_owned(), table);
        catalog
    }

    /// What a round reads of the standby's partition, if the one with id 20 was equal to partition 10 of `c/1/0` at version 5.
    fn due(source: (&str, u64, &str), target: (u64, u64), differences: &str) -> Option<Option<u64>> {
        let earlier =
            Comparison { partition_id: 20, name: String::new(), version: 5, differences: differences.to_owned() };
        let known = [(compared::key("c/1/0", 10, "k int"), earlier)].into();
        let before = Before { catalog: catalog(source.1, 9, source.2), identity: source.0.to_owned() };
        let (mut verified, target) =
            (Verified { known, is_kept: true, ..Verified::default() }, catalog(target.0, target.1, source.2));
        let (due, round) = verified.plan(&before, &target, Goal::CatchUp);
        assert_eq!((round.partitions + round.pending, round.pending), (1, due.len() as u64));
        due.first().map(|one| one.span().after)
    }

    #[test]
    fn a_result_counts_only_for_the_same_source_partitions_and_columns() {
        let same = ("c/1/0", 10, "k int");
        assert_eq!(
            [due(same, (20, 5), ""), due(same, (20, 7), ""), due(same, (20, 7), "k")],
            [None, Some(Some(5)), Some(Some(5))]
        );
        for source in
            [("other/1/0", 10, "k int"), ("c/1/1", 10, "k int"), ("c/1/0", 11, "k int"), ("c/1/0", 10, "k bigint")]
        {
            assert_eq!(due(source, (20, 5), ""), Some(None), "{source:?}");
        }
        assert_eq!([due(same, (21, 5), ""), due(same, (20, 4), "")], [Some(None); 2]);
    }
}
