//! The command line.

use crate::planted::Plant;
use anyhow::{Context, Result, ensure};
use std::ops::Range;
use std::path::PathBuf;

/// Simulates two clusters under faults, and checks them against a model.
#[derive(Debug, Clone, clap::Parser)]
#[command(name = "tests/simulate", bin_name = "tests/simulate")]
pub(crate) struct Arguments {
    /// One seed, or a range without its end such as 0..200.
    #[arg(value_parser = parse_seeds)]
    pub(crate) seeds: Range<u64>,
    /// Simulate this many days with daily backups, instead of a few busy minutes.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=3_660))]
    pub(crate) days: u64,
    /// Lose the leader in each state of a job instead. Even seeds freeze it, and odd seeds cut it off.
    #[arg(long, conflicts_with = "days")]
    pub(crate) fail_overs: bool,
    /// Migrate all databases to the other cluster instead, and in some seeds back.
    #[arg(long, conflicts_with_all = ["days", "fail_overs", "prove"])]
    pub(crate) migrations: bool,
    /// Break some links instead, and check how soon the work goes on. The seeds take the faults in turn.
    #[arg(long, conflicts_with_all = ["days", "fail_overs", "migrations", "prove"])]
    pub(crate) links: bool,
    /// Take a first backup, copy, verify and recover it over links that need days for each. Odd seeds add faults.
    #[arg(long, conflicts_with_all = ["days", "fail_overs", "migrations", "links", "prove"])]
    pub(crate) long_jobs: bool,
    /// Plant these faults in turn, or all of them, and report the seeds needed to find each. Give the seeds first.
    #[arg(long, value_name = "FAULT", num_args = 0.., hide_possible_values = true)]
    #[arg(conflicts_with_all = ["plant", "trace", "twice", "recommended", "fail_overs", "days"])]
    pub(crate) prove: Option<Vec<Plant>>,
    /// Run the seeds with this fault planted.
    #[arg(long, value_name = "FAULT")]
    pub(crate) plant: Option<Plant>,
    /// Run only the recommended schedule for those days, without faults, and check what the manual says about it.
    #[arg(long, requires = "days")]
    pub(crate) recommended: bool,
    /// Write the trace of one seed to this file, or those of all seeds into this existing directory.
    #[arg(long, value_name = "PATH")]
    pub(crate) trace: Option<PathBuf>,
    /// Run each seed twice, and fail if the traces differ.
    #[arg(long)]
    pub(crate) twice: bool,
    /// The most seeds to run at once; each takes a core.
    #[arg(long, default_value_t = 64, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1_024))]
    pub(crate) jobs: usize,
    /// Run the seed in this process, with its files in this directory.
    #[arg(long = "in", hide = true, requires = "trace")]
    pub(crate) root: Option<PathBuf>,
}

fn parse_seeds(text: &str) -> Result<Range<u64>> {
    let number = |text: &str| text.parse::<u32>().map(u64::from).context("write a number such as 7, or 0..200");
    let seeds = match text.split_once("..") {
        Some((from, to)) => number(from)?..number(to)?,
        None => number(text)?..number(text)? + 1,
    };
    ensure!(!seeds.is_empty(), "the range has no seed; its end is not included");
    Ok(seeds)
}

impl Arguments {
    /// Whether the seeds are the ordinary ones, to which the quotas apply.
    pub(crate) fn is_short(&self) -> bool {
        !(self.days > 0 || self.fail_overs || self.migrations || self.links || self.long_jobs)
    }

    /// The arguments that run one of the seeds in the same way.
    pub(crate) fn for_seed(&self, seed: u64) -> Vec<String> {
        let options = [
            (self.days > 0).then(|| format!("--days={}", self.days)),
            self.fail_overs.then(|| "--fail-overs".to_owned()),
            self.migrations.then(|| "--migrations".to_owned()),
            self.links.then(|| "--links".to_owned()),
            self.long_jobs.then(|| "--long-jobs".to_owned()),
            self.plant.map(|plant| format!("--plant={plant}")),
            self.recommended.then(|| "--recommended".to_owned()),
            self.twice.then(|| "--twice".to_owned()),
        ];
        [seed.to_string()].into_iter().chain(options.into_iter().flatten()).collect()
    }
}
