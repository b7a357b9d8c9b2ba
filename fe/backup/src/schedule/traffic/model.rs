//! Calculates the table data that a schedule moves in a month, once its repositories have filled. Pure.
//!
//! Each database keeps its size, so what a backup uploads replaces as many older bytes. Those stay in the repository, and are
//! verified, for as long as a snapshot needs them.

use super::change::Change;
use crate::schedule::policy::Period;
use crate::schedule::properties::share_of;

pub(super) const DAY_MS: f64 = 86_400_000.0;
pub(super) const MONTH_MS: f64 = 30.0 * DAY_MS;

#[derive(Debug, Clone, Copy)]
pub(super) struct Database {
    /// The size of one snapshot.
    pub(super) bytes: u64,
    /// `None` if it is not known yet. It then counts as unchanging.
    pub(super) change: Option<Change>,
}

impl Database {
    pub(super) fn change_in(self, ms: f64) -> f64 {
        self.change.map_or(0.0, |change| change.bytes as f64 * ms / change.ms as f64)
    }
}

/// What the traffic depends on, apart from the databases and the `keep_` rules.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    /// The mean time between two runs.
    pub(super) interval_ms: u64,
    /// One in this many runs is a full backup.
    pub(super) full_every_runs: Option<u64>,
    pub(super) archive: Option<Archive>,
    pub(super) verify_every_ms: Option<u64>,
    pub(super) drills: Option<Drills>,
    /// The time since CREATE. A repository without rules has everything since then.
    pub(super) age_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Archive {
    pub(super) retention_ms: u64,
    /// Whether `continuous_retention` is set, so that it overrides the `keep_` rules.
    pub(super) is_promised: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Drills {
    pub(super) every_ms: u64,
    /// The millionths of a database that one drill restores, instead of `max_bytes`.
    pub(super) share: Option<u32>,
    /// The most that one drill restores.
    pub(super) max_bytes: u64,
}

/// How one repository expires its snapshots.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retention<'a> {
    pub(super) policy: &'a [(Period, u64)],
    /// False for a first repository without rules, whose archive stays too.
    pub(super) is_pruned: bool,
}

/// A month's bytes in one repository. The second gets its `backups` and `archive` by reading them from the first.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Month {
    pub(super) backups: f64,
    pub(super) archive: f64,
    pub(super) verification: f64,
    pub(super) drills: f64,
    /// What one pass of the verification reads.
    pub(super) stored: f64,
    /// The part of `verification` that reads new data ahead of its pass.
    pub(super) read_ahead: f64,
}

/// The snapshots that one rule keeps beyond those of the finer rules: one per `step_ms`, for `span_ms`.
struct Tier {
    step_ms: f64,
    span_ms: f64,
}

impl Settings {
    pub(super) fn runs(&self) -> f64 {
        MONTH_MS / self.interval_ms as f64
    }

    pub(super) fn full_backups(&self) -> f64 {
        self.runs() * self.full_share()
    }

    fn full_share(&self) -> f64 {
        self.full_every_runs.map_or(0.0, |runs| 1.0 / runs as f64)
    }

    /// The jobs of one pass. A job follows each run, and a pass takes as many as fit in the period; see `rotation`.
    fn jobs_per_pass(&self) -> Option<u64> {
        Some((self.verify_every_ms? / self.interval_ms).max(1))
    }

    pub(super) fn passes(&self) -> f64 {
        self.jobs_per_pass().map_or(0.0, |jobs| self.runs() / jobs as f64)
    }

    pub(super) fn drills_per_database(&self) -> f64 {
        self.drills.map_or(0.0, |drills| MONTH_MS / drills.every_ms as f64)
    }

    /// What the backups of a database upload in this time, on average.
    fn uploads(&self, database: Database, ms: f64) -> f64 {
        let full_backups = ms / self.interval_ms as f64 * self.full_share();
        full_backups * database.bytes as f64 + database.change_in(ms) * (1.0 - self.full_share())
    }

    /// The snapshots that stay, and how far back the archive reaches.
    fn kept(&self, retention: Retention<'_>) -> (Vec<Tier>, f64) {
        let interval_ms = self.interval_ms as f64;
        let rule = |(period, count): &(Period, u64)| {
            let step_ms = length_ms(*period).max(interval_ms);
            (step_ms, step_ms * *count as f64)
        };
        let mut rules = Vec::from_iter(retention.policy.iter().map(rule));
        rules.sort_by(|left, right| left.0.total_cmp(&right.0));
        if rules.is_empty() {
            // The repository grows, so this is its content in the middle of the month.
            rules.push((interval_ms, self.age_ms as f64 + MONTH_MS / 2.0));
        }
        let reach_ms = rules.iter().map(|rule| rule.1).fold(0.0, f64::max);
        let archive_ms = match self.archive.map(|archive| (archive.retention_ms as f64, archive.is_promised)) {
            None => 0.0,
            Some(_) if !retention.is_pruned => reach_ms,
            // Retention keeps extra snapshots, one period apart, and the archive reaches back one to two periods.
            Some((period_ms, true)) if period_ms > reach_ms && !retention.policy.is_empty() => {
                rules.push((period_ms, 1.5 * period_ms));
                1.5 * period_ms
            }
            Some((period_ms, _)) => period_ms.min(reach_ms),
        };
        let (mut tiers, mut covered_ms) = (Vec::new(), 0.0_f64);
        for (step_ms, until_ms) in rules {
            tiers.push(Tier { step_ms, span_ms: (until_ms - covered_ms).max(0.0) });
            covered_ms = covered_ms.max(until_ms);
        }
        (tiers, archive_ms)
    }
}

fn length_ms(period: Period) -> f64 {
    match period {
        Period::Run => 0.0,
        Period::Hour => DAY_MS / 24.0,
        Period::Day => DAY_MS,
        Period::Week => 7.0 * DAY_MS,
        Period::Month => MONTH_MS,
        Period::Year => 365.0 * DAY_MS,
    }
}

pub(super) fn month(settings: &Settings, retention: Retention<'_>, databases: &[Database]) -> Month {
    let (mut sum, (tiers, archive_ms)) = (Month::default(), settings.kept(retention));
    let reach_ms: f64 = tiers.iter().map(|tier| tier.span_ms).sum();
    for database in databases.iter().copied() {
        let (size, archived) = (database.bytes as f64, settings.archive.map_or(0.0, |_| database.change_in(MONTH_MS)));
        // An older snapshot differs from the next by what was uploaded between them, and at most by its whole size.
        let older = |tier: &Tier| tier.span_ms / tier.step_ms * settings.uploads(database, tier.step_ms).min(size);
        sum.backups += settings.uploads(database, MONTH_MS);
        sum.archive += archived;
        sum.stored += size + tiers.iter().map(older).sum::<f64>() + database.change_in(archive_ms);
        if settings.jobs_per_pass().is_some_and(|jobs| jobs > 1) {
            let pass_ms = MONTH_MS / settings.passes();
            let added = settings.uploads(database, pass_ms);
            sum.read_ahead += settings.passes() * added.min(size) + archived;
            if added > size {
                // Only the last job of a pass then verifies a snapshot, and retention keeps that one until the next pass ends.
                sum.stored += size * (1.0 - reach_ms / pass_ms).max(0.0);
            }
        }
        let drilled = settings.drills.map_or(0, |drills| {
            drills.share.map_or(drills.max_bytes.min(database.bytes), |share| share_of(database.bytes, share))
        });
        sum.drills += settings.drills_per_database() * drilled as f64;
    }
    Month { verification: settings.passes() * sum.stored + sum.read_ahead, ..sum }
}
