//! Finds the tables that lost most of their rows between two runs, and tracks how long ago. Pure.

use coffer_fe_meta::catalog::clock::{Clock, LONG_STEP_MS, Step};
use coffer_fe_meta::catalog::ledger::{Kept, KeptLoss};
use coffer_fe_meta::catalog::partition_retention;
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_fe_schema::dynamic::{plan, spec};
use coffer_proto::ids::PartitionId;
use coffer_repo::{Loss, PartitionMeta, Run, Tally};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// With this many losses, a run adds only one more, which is enough to keep the snapshot before it.
const MAX_LOSSES: usize = 10_000;
const MAX_NAMED_TABLES: usize = 5;
/// Maximum snapshots per database for which SHOW SNAPSHOT has a reason.
const MAX_REASONS: usize = 256;

/// A table of the earlier run, and what has become of it.
#[derive(Debug)]
pub(crate) struct Compared {
    pub(crate) table: String,
    pub(crate) rows: u64,
    /// Its name and rows in the later run.
    pub(crate) now: Option<(String, u64)>,
}

impl Compared {
    pub(super) fn is_loss(&self) -> bool {
        self.rows > self.now.as_ref().map_or(0, |(_, rows)| rows.saturating_mul(2))
    }
}

/// The losses that are still within `keep_ms` after the time from one run to the next. Long steps of the clock do not
/// count, and a short step back takes back what the step forward added.
pub(crate) fn aged(mut losses: Vec<Loss>, from_ms: u64, to_ms: u64, clock: &Clock, keep_ms: u64) -> Vec<Loss> {
    let is_between = |jump: &&Step| jump.is_long() && from_ms < jump.to_ms && jump.to_ms <= to_ms;
    let forward_ms =
        to_ms.saturating_sub(from_ms + clock.jumps.iter().filter(is_between).map(Step::size_ms).sum::<u64>());
    let back_ms = from_ms.checked_sub(to_ms).filter(|ms| *ms <= LONG_STEP_MS).unwrap_or(0);
    losses.iter_mut().for_each(|loss| loss.age_ms = loss.age_ms.saturating_add(forward_ms).saturating_sub(back_ms));
    losses.retain(|loss| loss.age_ms < keep_ms);
    losses
}

/// Like [`aged`], from the start of the run `previous`. The losses that it found age only from its end, when they were
/// announced: a backup that is paused for a week must not use up their time.
pub(super) fn carried(losses: Vec<Loss>, previous: Range<u64>, to_ms: u64, clock: &Clock, keep_ms: u64) -> Vec<Loss> {
    let (new, old) = losses.into_iter().partition(|loss| loss.age_ms == 0);
    // They age at least a little, or the next run would take them for new again.
    let announced_ms = previous.end.min(to_ms.saturating_sub(1)).max(previous.start);
    [aged(old, previous.start, to_ms, clock, keep_ms), aged(new, announced_ms, to_ms, clock, keep_ms)].concat()
}

/// Adds the losses since the run `before`, except for tables that already have one.
pub(crate) fn add(losses: &mut Vec<Loss>, before: &Run, tables: &[Compared]) {
    let names: BTreeMap<_, _> = tables.iter().filter_map(|one| Some((&one.table, &one.now.as_ref()?.0))).collect();
    let known: BTreeSet<String> = losses.iter().map(|loss| loss.table.clone()).collect();
    let room = MAX_LOSSES.saturating_sub(losses.len()).max(1);
    for one in tables.iter().filter(|one| one.is_loss() && !known.contains(&one.table)).take(room) {
        let mut loss = Loss::default();
        (loss.table, loss.before) = (one.table.clone(), before.clone());
        (loss.rows_before, loss.rows_after) = (one.rows, one.now.as_ref().map(|(_, rows)| *rows));
        losses.push(loss);
    }
    for loss in losses {
        if let Some(name) = names.get(&loss.table) {
            loss.table.clone_from(name);
        }
    }
}

/// The ids of the `earlier` partitions that `table` no longer has, and that its own properties expire.
pub(super) fn expired_partitions(table: &Table, earlier: &[PartitionMeta], now_ms: u64) -> BTreeSet<u64> {
    let present: Vec<_> = table.partitions.values().map(|partition| &partition.range).collect();
    // Another cluster's ids may collide with this one's, so the partitions that are gone get new ones.
    let unused = (0..u64::MAX).rev().map(PartitionId);
    let gone: BTreeMap<_, _> = unused.zip(earlier.iter().filter(|old| !present.contains(&&old.range))).collect();
    let mut all = table.clone();
    for (id, old) in &gone {
        let partition = Partition {
            id: *id,
            name: old.name.clone(),
            range: old.range.clone(),
            replication_num: old.replication_num,
            visible_version: old.visible_version,
            visible_ms: 0,
            committed_version: old.visible_version,
            tablets: Vec::new(),
        };
        all.partitions.insert(*id, partition);
    }
    let too_old = spec::read(&table.properties).ok().flatten().filter(|spec| spec.enable).and_then(|spec| {
        Some(plan::too_old(&spec, *table.partition_kinds().first()?, all.partitions.values(), spec.local(now_ms).ok()?))
    });
    let expired = partition_retention::expired(&all, now_ms).into_iter().chain(too_old.into_iter().flatten());
    expired.filter_map(|id| Some(gone.get(&id)?.id)).collect()
}

pub(super) fn expires_partitions(table: &Table) -> bool {
    spec::is_on(&table.properties) || partition_retention::limit(&table.properties).is_some()
}

/// The snapshots that `tally` keeps, newest first, with the reasons.
pub(super) fn kept(tally: &Tally) -> Vec<Kept> {
    let uncounted = tally.baseline.iter().map(|run| {
        let mut kept = Kept::default();
        (kept.label, kept.reason) = (run.label.clone(), "the rows of later snapshots could not be counted".to_owned());
        kept
    });
    let runs = tally.losses.chunk_by(|left, right| left.before == right.before).rev().map(|losses| {
        let (mut kept, mut loss, first) = (Kept::default(), KeptLoss::default(), losses[0].clone());
        (loss.sequence, loss.table) = (first.before.sequence, first.table);
        (loss.rows_before, loss.rows_after) = (first.rows_before, first.rows_after);
        (kept.label, kept.reason, kept.age_ms, kept.loss) =
            (first.before.label, describe(losses), first.age_ms, Some(loss));
        kept
    });
    uncounted.chain(runs).take(MAX_REASONS).collect()
}

/// Adds a loss for each snapshot that the ledger has `kept`, but that `losses` would release.
pub(super) fn recall<'a>(losses: &mut Vec<Loss>, kept: impl Iterator<Item = &'a Kept>) {
    for (kept, known) in kept.filter_map(|kept| Some((kept, kept.loss.clone()?))) {
        if losses.iter().all(|loss| loss.before.label != kept.label) {
            let mut loss = Loss::default();
            (loss.before.label, loss.before.sequence, loss.age_ms) = (kept.label.clone(), known.sequence, kept.age_ms);
            (loss.table, loss.rows_before, loss.rows_after) = (known.table, known.rows_before, known.rows_after);
            losses.push(loss);
        }
    }
}

pub(super) fn describe(losses: &[Loss]) -> String {
    let one = |Loss { table, rows_before, rows_after, .. }: &Loss| match rows_after {
        Some(rows) => format!("table '{table}' went from {rows_before} to {rows} rows"),
        None => format!("table '{table}' vanished with {rows_before} rows"),
    };
    let more = (losses.len() > MAX_NAMED_TABLES).then(|| format!("and {} more", losses.len() - MAX_NAMED_TABLES));
    losses.iter().take(MAX_NAMED_TABLES).map(one).chain(more).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_ages_from_the_end_of_the_run_that_found_it() {
        let ages = |previous: Range<u64>, to_ms| -> Vec<u64> {
            let losses = [5, 0].map(|age_ms| {
                let mut loss = Loss::default();
                loss.age_ms = age_ms;
                loss
            });
            carried(losses.into(), previous, to_ms, &Clock::default(), 70).iter().map(|loss| loss.age_ms).collect()
        };
        assert_eq!(ages(100..110, 130), [35, 20]);
        assert_eq!(ages(100..190, 200), [10], "the run took longer than a loss is kept");
        assert_eq!(ages(100..130, 130), [35, 1], "the next run follows at once");
        assert_eq!(ages(100..100, 130), [35, 30], "its end is unknown");
    }
}
