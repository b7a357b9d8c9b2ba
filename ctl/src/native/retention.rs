//! Decides which snapshots of one database stay, both in the source and in the vault. Pure.
//!
//! Users back up single tables and partitions, so a newer snapshot does not simply replace an older one. Each table and
//! each partition keeps its newest sound snapshot. They are matched by name, because TRUNCATE and INSERT OVERWRITE change ids.

use coffer_repo::TableSummary;
use coffer_repo::period::Period;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

/// A snapshot that is dated further ahead of this machine's clock replaces no other.
pub(super) const MAX_SKEW_MS: u64 = 3_600_000;

#[derive(Debug, Clone)]
pub(super) struct Policy {
    /// Each rule keeps the newest snapshot of each table in each of the last N periods that have one.
    pub(super) rules: Vec<(Period, u32)>,
    /// How long a dropped partition keeps a snapshot, counted from the last backup that names it.
    pub(super) release_after_ms: Option<u64>,
    pub(super) zone: TimeZone,
    pub(super) now_ms: u64,
}

impl Policy {
    fn may_release(&self, seen_ms: u64) -> bool {
        self.release_after_ms.is_some_and(|age_ms| self.now_ms.saturating_sub(seen_ms) >= age_ms)
    }
}

/// What a backup is known to cover. Its info does not say so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    Unknown,
    /// Each of its tables has all its partitions.
    WholeTables,
    WholeDatabase,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    /// Its label and the name of its info, which all copies of one backup share.
    pub(super) backup: (&'a str, &'a str),
    /// The name of its meta, with the MD5.
    pub(super) meta: Option<&'a str>,
    pub(super) extent: Extent,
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
    /// No later sound snapshot has tables.
    Newest,
    /// It has no tables, and no later sound snapshot has the same meta.
    Definitions,
    Table(String),
    Partition {
        table: String,
        partition: String,
        is_dropped: bool,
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
            Reason::Definitions => {
                f.write_str("no later sound snapshot is known to have the same functions or catalogs")
            }
            Reason::Table(table) => write!(f, "no later sound snapshot has table {table}"),
            Reason::Partition { table, partition, is_dropped } => {
                write!(f, "no later sound snapshot has partition {partition} of table {table}; ")?;
                f.write_str(match is_dropped {
                    true => "that was dropped, and --release-dropped-after limits how long this stays",
                    false => "none is known to have the whole table, so the partition may still exist",
                })
            }
        }
    }
}

/// A rule's progress for one table, from the newest snapshot to the oldest.
#[derive(Default)]
struct Progress<'a> {
    periods: u32,
    current: Option<i64>,
    /// The partitions that the current period's snapshots have, and whether those are known to be all.
    partitions: HashSet<&'a str>,
    is_whole: bool,
}

struct Rule<'a> {
    period: Period,
    limit: u32,
    /// By table. The key `None` is for what is counted per database.
    progress: HashMap<Option<&'a str>, Progress<'a>>,
}

impl<'a> Rule<'a> {
    /// A snapshot that does not count is kept as long as any other would be, but takes no other's place.
    fn keeps(&mut self, table: Option<&'a TableSummary>, extent: Extent, period: i64, counts: bool) -> bool {
        let progress = self.progress.entry(table.map(|table| &*table.name)).or_default();
        let names = || table.into_iter().flat_map(|table| &table.partitions).map(|partition| &*partition.name);
        let is_new = progress.current != Some(period);
        let is_kept = match is_new {
            true => progress.periods < self.limit,
            false => !progress.is_whole && names().any(|name| !progress.partitions.contains(name)),
        };
        if counts && is_new && is_kept {
            *progress = Progress { periods: progress.periods + 1, current: Some(period), ..Progress::default() };
        }
        if counts && progress.current == Some(period) {
            progress.partitions.extend(names());
            progress.is_whole |= extent >= Extent::WholeTables;
        }
        is_kept
    }
}

/// A table, or with a second name one of its partitions.
type Object<'a> = (&'a str, Option<&'a str>);

/// What the later snapshots show.
#[derive(Default)]
struct Later<'a> {
    /// The position of the newest sound snapshot with each object, and with each meta.
    holders: HashMap<Object<'a>, usize>,
    metas: HashMap<&'a str, usize>,
    /// When a snapshot, sound or not, last named each object.
    seen_ms: HashMap<Object<'a>, u64>,
    /// The time of the newest sound backup of each whole table, and under `None` of the whole database.
    whole_ms: HashMap<Option<&'a str>, u64>,
}

impl<'a> Later<'a> {
    fn add(&mut self, at: usize, one: &Candidate<'a>) {
        for table in one.tables {
            for partition in table.partitions.iter().map(|partition| Some(&*partition.name)).chain([None]) {
                self.seen_ms.entry((&table.name, partition)).or_insert(one.time_ms);
                if one.is_sound && (one.has_data || partition.is_none()) {
                    self.holders.entry((&table.name, partition)).or_insert(at);
                }
            }
        }
        if let Some(meta) = one.meta.filter(|_| one.is_sound) {
            self.metas.entry(meta).or_insert(at);
        }
        if one.is_sound && one.has_data && one.extent >= Extent::WholeTables && !one.tables.is_empty() {
            let database = (one.extent == Extent::WholeDatabase).then_some(None);
            for whole in one.tables.iter().map(|table| Some(&*table.name)).chain(database) {
                self.whole_ms.entry(whole).or_insert(one.time_ms);
            }
        }
    }

    /// When an object of `one` was last seen, if a whole backup has shown since then that it is gone.
    fn dropped_after_ms(&self, object @ (table, partition): Object<'a>, one: &Candidate<'a>) -> Option<u64> {
        let seen_ms = self.seen_ms.get(&object).copied().unwrap_or(one.time_ms);
        (*self.whole_ms.get(&partition.and(Some(table)))? > seen_ms).then_some(seen_ms)
    }

    fn is_released(&self, object: Object<'a>, one: &Candidate<'a>, policy: &Policy) -> bool {
        self.dropped_after_ms(object, one).is_some_and(|seen_ms| policy.may_release(seen_ms))
    }

    fn replace(&self, one: &Candidate<'a>, policy: &Policy) -> Result<Replaced, Reason> {
        let mut replaced = Replaced::default();
        if one.tables.is_empty() {
            replaced.by.insert(*one.meta.and_then(|meta| self.metas.get(meta)).ok_or(Reason::Definitions)?);
        } else if self.holders.is_empty() {
            return Err(Reason::Newest);
        }
        // A snapshot without rows stays while it is the proof that a partition existed recently.
        let is_recent = policy.release_after_ms.is_some() && !policy.may_release(one.time_ms);
        for table in one.tables {
            replaced
                .by
                .insert(*self.holders.get(&(&*table.name, None)).ok_or_else(|| Reason::Table(table.name.clone()))?);
            for partition in &table.partitions {
                let object = (&*table.name, Some(&*partition.name));
                match self.holders.get(&object) {
                    _ if !one.has_data && (!is_recent || self.seen_ms.contains_key(&object)) => {}
                    Some(at) => _ = replaced.by.insert(*at),
                    None if self.is_released(object, one, policy) => {
                        replaced.released.push(format!("{}.{}", table.name, partition.name))
                    }
                    None => {
                        let is_dropped = self.dropped_after_ms(object, one).is_some();
                        return Err(Reason::Partition {
                            table: table.name.clone(),
                            partition: partition.name.clone(),
                            is_dropped,
                        });
                    }
                }
            }
        }
        Ok(replaced)
    }
}

/// One decision for each snapshot of a database, in the same order. Of two with the same time, the later one is newer.
pub(super) fn decide(series: &[Candidate<'_>], policy: &Policy) -> Vec<Decision> {
    let mut order: Vec<usize> = (0..series.len()).collect();
    order.sort_by_key(|at| Reverse((series[*at].time_ms, series[*at].is_sound, *at)));
    let mut rules =
        Vec::from_iter(policy.rules.iter().map(|&(period, limit)| Rule { period, limit, progress: HashMap::new() }));
    let (mut decisions, mut later) = (vec![Decision::Keep(Reason::InFuture); series.len()], Later::default());
    let (has_tables, mut best_copies) = (series.iter().any(|one| !one.tables.is_empty()), HashMap::new());
    for at in order.into_iter().filter(|at| series[*at].time_ms <= policy.now_ms.saturating_add(MAX_SKEW_MS)) {
        let (one, mut kept_by) = (&series[at], None);
        let best = *best_copies.entry(one.backup).or_insert(at);
        if best != at {
            decisions[at] = match &decisions[best] {
                Decision::Keep(_) if series[best].is_sound => {
                    Decision::Replace(Replaced { by: [best].into(), released: Vec::new() })
                }
                same => same.clone(),
            };
            continue;
        }
        let counts = one.is_sound && one.has_data;
        for rule in &mut rules {
            let period = period_of(rule.period, one.time_ms, &policy.zone).unwrap_or(at as i64);
            let mut keeps = false;
            if rule.period == Period::Snapshot || one.tables.is_empty() {
                // Backups of functions must not push out those of tables.
                let is_aside = rule.period == Period::Snapshot && has_tables && one.tables.is_empty();
                keeps = rule.keeps(None, one.extent, period, counts && !is_aside);
            } else {
                for table in one.tables.iter().filter(|table| !later.is_released((&table.name, None), one, policy)) {
                    keeps |= rule.keeps(Some(table), one.extent, period, counts);
                }
            }
            kept_by = kept_by.or(keeps.then_some(rule.period));
        }
        decisions[at] = match kept_by {
            Some(period) => Decision::Keep(if counts { Reason::Rule(period) } else { Reason::Recent }),
            None => later.replace(one, policy).map_or_else(Decision::Keep, Decision::Replace),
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
