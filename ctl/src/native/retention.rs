//! Decides which snapshots of one database stay, both in the source and in the vault. Pure.
//!
//! Users back up single tables and partitions, so a newer snapshot does not simply replace an older one. Each table and
//! each partition keeps its newest sound snapshot. They are matched by name, because TRUNCATE and INSERT OVERWRITE change ids.

use coffer_repo::TableSummary;
use coffer_repo::period::Period;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::fmt;

/// A snapshot that is dated further ahead of this machine's clock replaces no other.
const MAX_SKEW_MS: u64 = 3_600_000;

#[derive(Debug, Clone)]
pub(super) struct Policy {
    /// Each rule keeps the newest snapshot of each table in each of the last N periods that have one.
    pub(super) rules: Vec<(Period, u32)>,
    /// How long a dropped partition keeps a snapshot, counted from the last backup that names it.
    pub(super) release_after_ms: Option<u64>,
    pub(super) zone: TimeZone,
    pub(super) now_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) time_ms: u64,
    pub(super) is_sound: bool,
    /// False for METADATA_ONLY, which holds tables but no partitions.
    pub(super) has_data: bool,
    pub(super) tables: &'a [TableSummary],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Keep(Reason),
    Replace(Replaced),
}

/// Why a snapshot may go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Replaced {
    /// The positions of the snapshots that take its place, provided that they really are sound.
    pub(super) by: BTreeSet<usize>,
    /// Its partitions that count as dropped, as `table.partition`.
    pub(super) released: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reason {
    Rule(Period),
    /// It is unsound or has no rows, and a rule would keep it otherwise.
    Recent,
    InFuture,
    /// No later sound snapshot exists at all, or none without tables if this one has none.
    Newest,
    Table(String),
    Partition {
        table: String,
        partition: String,
        looks_dropped: bool,
    },
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Rule(period) => write!(f, "--keep-{}", period.rule_suffix()),
            Reason::Recent => {
                f.write_str("it is as recent as others that stay, but does not count: it is unsound or has no rows")
            }
            Reason::InFuture => f.write_str("its backup time is in the future; check the clocks"),
            Reason::Newest => f.write_str("no later sound snapshot replaces it"),
            Reason::Table(table) => write!(f, "no later sound snapshot has table {table}"),
            Reason::Partition { table, partition, looks_dropped } => {
                write!(f, "no later sound snapshot has partition {partition} of table {table}; ")?;
                f.write_str(match looks_dropped {
                    true => "if that was dropped, --release-dropped-after limits how long this stays",
                    false => "later ones are smaller, so they may be backups of single partitions",
                })
            }
        }
    }
}

/// A rule's progress from the newest snapshot to the oldest.
struct Rule<'a> {
    period: Period,
    periods_left: u32,
    current: Option<i64>,
    /// By table, the most partitions in one snapshot of the current period.
    tables: HashMap<&'a str, usize>,
}

impl<'a> Rule<'a> {
    /// A snapshot that does not count is kept as long as any other would be, but takes no other's place.
    fn keeps(&mut self, one: &Candidate<'a>, period: i64, counts: bool) -> bool {
        let is_new = self.current != Some(period);
        if is_new && self.periods_left == 0 {
            return false;
        }
        let is_kept =
            is_new || one.tables.iter().any(|table| !seems_whole(&self.tables, table, table.partitions.len()));
        if counts && is_new {
            (self.current, self.periods_left) = (Some(period), self.periods_left - 1);
            self.tables.clear();
        }
        if counts {
            note_sizes(&mut self.tables, one);
        }
        is_kept
    }
}

/// What the later sound snapshots hold. The values are the positions of the newest that hold it.
#[derive(Default)]
struct Later<'a> {
    without_tables: Option<usize>,
    tables: HashMap<&'a str, usize>,
    partitions: HashMap<(&'a str, &'a str), usize>,
    /// By table, the most partitions in one snapshot.
    most_partitions: HashMap<&'a str, usize>,
    /// When each partition still existed according to a later snapshot that is not sound.
    seen_ms: HashMap<(&'a str, &'a str), u64>,
}

impl<'a> Later<'a> {
    fn add(&mut self, at: usize, one: &Candidate<'a>) {
        for table in one.tables {
            for key in table.partitions.iter().map(|partition| (&*table.name, &*partition.name)) {
                match one.is_sound && one.has_data {
                    true => _ = self.partitions.entry(key).or_insert(at),
                    false => _ = self.seen_ms.entry(key).or_insert(one.time_ms),
                }
            }
        }
        if one.is_sound {
            self.without_tables = self.without_tables.or(one.tables.is_empty().then_some(at));
            one.tables.iter().for_each(|table| _ = self.tables.entry(&table.name).or_insert(at));
            note_sizes(&mut self.most_partitions, one);
        }
    }

    /// Whether the partitions of `table` that no later snapshot has were probably dropped. It once had `largest` partitions.
    fn shows_drops(&self, table: &TableSummary, largest: usize) -> bool {
        let shares = || table.partitions.iter().any(|one| self.partitions.contains_key(&(&*table.name, &*one.name)));
        let is_as_large = self.most_partitions.get(&*table.name).is_some_and(|later| *later >= largest);
        is_as_large || seems_whole(&self.most_partitions, table, largest) && shares()
    }

    /// `largest` has, for each of its tables, the most partitions in it or an earlier snapshot.
    fn replace(&self, one: &Candidate<'a>, largest: &[usize], policy: &Policy) -> Result<Replaced, Reason> {
        let mut replaced = Replaced::default();
        if one.tables.is_empty() || self.tables.is_empty() {
            replaced.by.insert(self.without_tables.filter(|_| one.tables.is_empty()).ok_or(Reason::Newest)?);
        }
        let is_old = |seen_ms: u64| {
            policy.release_after_ms.is_some_and(|age_ms| policy.now_ms.saturating_sub(seen_ms) >= age_ms)
        };
        for (table, largest) in one.tables.iter().zip(largest) {
            replaced.by.insert(*self.tables.get(&*table.name).ok_or_else(|| Reason::Table(table.name.clone()))?);
            let looks_dropped = self.shows_drops(table, *largest);
            for partition in &table.partitions {
                let key = (&*table.name, &*partition.name);
                // A snapshot without rows stays while it is the proof that a partition existed recently.
                let is_proof =
                    policy.release_after_ms.is_some() && !is_old(one.time_ms) && !self.seen_ms.contains_key(&key);
                match self.partitions.get(&key) {
                    found if !one.has_data && (found.is_some() || !is_proof) => {}
                    Some(at) => _ = replaced.by.insert(*at),
                    None if looks_dropped && is_old(self.seen_ms.get(&key).copied().unwrap_or(one.time_ms)) => {
                        replaced.released.push(format!("{}.{}", table.name, partition.name));
                    }
                    None => {
                        let (table, partition) = (table.name.clone(), partition.name.clone());
                        return Err(Reason::Partition { table, partition, looks_dropped });
                    }
                }
            }
        }
        Ok(replaced)
    }
}

/// Whether one of the later snapshots probably has the whole table, which once had `partitions`. An info does not say so,
/// and a snapshot with fewer than half as many is taken for a backup of single partitions.
fn seems_whole(most_partitions: &HashMap<&str, usize>, table: &TableSummary, partitions: usize) -> bool {
    most_partitions.get(&*table.name).is_some_and(|later| 2 * later >= partitions)
}

fn note_sizes<'a>(most_partitions: &mut HashMap<&'a str, usize>, one: &Candidate<'a>) {
    for table in one.tables.iter().filter(|_| one.has_data) {
        let most = most_partitions.entry(&table.name).or_default();
        *most = table.partitions.len().max(*most);
    }
}

/// One decision for each snapshot of a database, in the same order. Of two with the same time, the later one is newer.
pub(super) fn decide(series: &[Candidate<'_>], policy: &Policy) -> Vec<Decision> {
    let mut order: Vec<usize> = (0..series.len()).collect();
    order.sort_by_key(|at| Reverse((series[*at].time_ms, series[*at].is_sound, *at)));
    let (mut largest, mut so_far) = (vec![Vec::new(); series.len()], HashMap::new());
    for at in order.iter().rev() {
        note_sizes(&mut so_far, &series[*at]);
        largest[*at] = series[*at].tables.iter().map(|table| so_far.get(&*table.name).copied().unwrap_or(0)).collect();
    }
    let rule = |&(period, periods_left)| Rule { period, periods_left, current: None, tables: HashMap::new() };
    let mut rules: Vec<Rule<'_>> = policy.rules.iter().map(rule).collect();
    let (mut decisions, mut later) = (vec![Decision::Keep(Reason::InFuture); series.len()], Later::default());
    for at in order.into_iter().filter(|at| series[*at].time_ms <= policy.now_ms.saturating_add(MAX_SKEW_MS)) {
        let (one, mut kept_by) = (&series[at], None);
        let counts = one.is_sound && one.has_data;
        for rule in &mut rules {
            let period = period_of(rule.period, one.time_ms, &policy.zone).unwrap_or(at as i64);
            let keeps = rule.keeps(one, period, counts);
            kept_by = kept_by.or(keeps.then_some(rule.period));
        }
        decisions[at] = match kept_by {
            Some(period) => Decision::Keep(if counts { Reason::Rule(period) } else { Reason::Recent }),
            None => later.replace(one, &largest[at], policy).map_or_else(Decision::Keep, Decision::Replace),
        };
        later.add(at, one);
    }
    decisions
}

/// The positions of the snapshots that replace those which `may_go`.
pub(super) fn relied_on(decisions: &[Decision], may_go: impl Fn(usize) -> bool) -> BTreeSet<usize> {
    let replacing = decisions.iter().enumerate().filter_map(|(at, decision)| match decision {
        Decision::Replace(replaced) if may_go(at) => Some(&replaced.by),
        _ => None,
    });
    replacing.flatten().copied().collect()
}

/// A number that is equal for times in the same period. `None` if the snapshot is a period of its own.
fn period_of(period: Period, time_ms: u64, zone: &TimeZone) -> Option<i64> {
    let time = Timestamp::from_millisecond(time_ms.try_into().ok()?).ok()?;
    period.number(time.as_second(), zone.to_offset(time).seconds().into())
}

#[cfg(test)]
mod tests;
