//! Plants each fault in turn, and runs seeds until the invariant that is meant for it fails.

use crate::arguments::Arguments;
use crate::lock;
use crate::planted::Plant;
use crate::runner::{self, Outcome};
use crate::tally::Tally;
use anyhow::Result;
use clap::ValueEnum;
use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Mutex;

struct Proof<'a> {
    arguments: &'a Arguments,
    /// The outcomes of seeds without a planted fault. A seed that fails anyway proves nothing.
    controls: Mutex<BTreeMap<u64, Outcome>>,
}

/// Returns whether all were found. No `plants` means all of them.
pub(crate) fn run(arguments: &Arguments, plants: &[Plant]) -> Result<bool> {
    let plants = if plants.is_empty() { Plant::value_variants() } else { plants };
    let (proof, missed) = (Proof { arguments, controls: Mutex::default() }, Mutex::new(0));
    writeln!(std::io::stdout(), "{:<28} seeds  found as", "planted fault")?;
    runner::on_each_core(arguments.jobs, plants.iter(), |plant| {
        let found = proof.search(*plant)?;
        *lock(&missed) += usize::from(found.is_none());
        let (last, why) = found.unwrap_or_else(|| (arguments.seeds.end - 1, "NOT FOUND".to_owned()));
        Ok(writeln!(std::io::stdout(), "{plant:<28} {:>5}  {why:.100}", last + 1 - arguments.seeds.start)?)
    })?;
    let missed = *lock(&missed);
    writeln!(std::io::stdout(), "found {} of {} planted faults", plants.len() - missed, plants.len())?;
    Ok(missed == 0)
}

fn simulate(arguments: &Arguments, seed: u64) -> Result<Outcome> {
    runner::simulate(arguments, seed, tempfile::NamedTempFile::new()?.path())
}

impl Proof<'_> {
    /// The first seed that finds the fault, and its message.
    fn search(&self, plant: Plant) -> Result<Option<(u64, String)>> {
        let (planted, mut tally) = (Arguments { plant: Some(plant), ..self.arguments.clone() }, Tally::default());
        let is_meant = |why: &String| why.starts_with(&format!("{}:", plant.invariant()));
        let mut passed = Vec::new();
        for seed in planted.seeds.clone() {
            match simulate(&planted, seed)? {
                Err(why) if is_meant(&why) && self.pass_without_fault(&[seed])? => return Ok(Some((seed, why))),
                Err(_) => continue,
                Ok(report) => tally.0.push(report.counts),
            }
            passed.push(seed);
            if let Some(why) = tally.shortfalls().into_iter().find(is_meant)
                && self.pass_without_fault(&passed)?
            {
                return Ok(Some((seed, why)));
            }
        }
        Ok(None)
    }

    fn pass_without_fault(&self, seeds: &[u64]) -> Result<bool> {
        let mut tally = Tally::default();
        for seed in seeds {
            if !lock(&self.controls).contains_key(seed) {
                let outcome = simulate(self.arguments, *seed)?;
                lock(&self.controls).insert(*seed, outcome);
            }
            match &lock(&self.controls)[seed] {
                Ok(report) => tally.0.push(report.counts.clone()),
                Err(_) => return Ok(false),
            }
        }
        Ok(tally.shortfalls().is_empty())
    }
}
