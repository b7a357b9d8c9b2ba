//! Sums up the outcomes of a batch of seeds. The invariant `coverage`: the batch has checked enough, and excused little.

use crate::checks::{QUOTAS, Quota};
use std::collections::BTreeMap;
use std::fmt;

/// Beyond its share, a check may be excused in this many whole seeds, so that a small batch does not fail by chance.
const SPARE_SEEDS: f64 = 3.0;

/// How often each outcome occurred in one seed.
pub(crate) type Counts = BTreeMap<String, u64>;

#[derive(Debug, Default)]
pub(crate) struct Tally(pub(crate) Vec<Counts>);

impl Tally {
    fn seeds_with(&self, outcome: &str) -> u64 {
        self.0.iter().filter(|counts| counts.contains_key(outcome)).count() as u64
    }

    /// The share of excuses in each seed that attempted a check.
    fn excused_shares(&self, name: &str) -> Vec<f64> {
        let (checked, excused) = (format!("checked: {name}"), format!("excused: {name}:"));
        let share = |counts: &Counts| {
            let excuses: u64 = counts.iter().filter(|(outcome, _)| outcome.starts_with(&excused)).map(|(_, n)| n).sum();
            let attempts = excuses + counts.get(&checked).unwrap_or(&0);
            (attempts > 0).then(|| excuses as f64 / attempts as f64)
        };
        self.0.iter().filter_map(share).collect()
    }

    /// The quotas that the batch has missed.
    pub(crate) fn shortfalls(&self) -> Vec<String> {
        let (seeds, mut found) = (self.0.len() as u64, Vec::new());
        for Quota { name, one_in, excused_percent } in QUOTAS {
            let (made, needed) = (self.seeds_with(&format!("checked: {name}")), seeds / one_in);
            if made < needed {
                found.push(format!("coverage: {made} of {seeds} seeds checked that {name}; at least {needed} must"));
            }
            let shares = self.excused_shares(name);
            let (excused, attempted) = (shares.iter().sum::<f64>(), shares.len() as f64);
            if excused > attempted * *excused_percent as f64 / 100.0 + SPARE_SEEDS {
                let percent = 100.0 * excused / attempted;
                found.push(format!(
                    "coverage: {percent:.0}% of the checks that {name} were excused; the limit is {excused_percent}%"
                ));
            }
        }
        found
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut totals = BTreeMap::<&str, u64>::new();
        for (outcome, count) in self.0.iter().flatten() {
            *totals.entry(outcome).or_default() += count;
        }
        writeln!(to, "   times  seeds  outcome")?;
        for (outcome, count) in totals {
            write!(to, "{count:>8} {:>6}  {outcome}", self.seeds_with(outcome))?;
            if let Some(shares) = outcome.strip_prefix("checked: ").map(|name| self.excused_shares(name)) {
                write!(to, " ({:.0}% excused)", 100.0 * shares.iter().sum::<f64>() / shares.len() as f64)?;
            }
            writeln!(to)?;
        }
        Ok(())
    }
}
