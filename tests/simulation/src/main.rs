//! Runs the production code of two clusters in one process, on virtual time. `docs/design/simulation.md` explains how.
//!
//! The modules, bottom to top: `random` | `os` | `trace`, `webhook` | `sql`, `cluster`, `model` | `world` |
//! `faults`, `operator` | `scenario` | `seed`, `runner`.

mod cluster;
mod faults;
mod model;
mod operator;
mod os;
mod random;
mod runner;
mod scenario;
mod seed;
mod sql;
mod trace;
mod webhook;
mod world;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates two clusters under faults, and checks them against a model.
#[derive(Debug, Parser)]
#[command(name = "tests/simulate", bin_name = "tests/simulate")]
struct Arguments {
    /// One seed, or a range without its end such as 0..200.
    #[arg(value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Simulate this many days with daily backups, instead of a few busy minutes.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=3_660))]
    days: u64,
    /// Write the trace of one seed to this file.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Run each seed twice, and fail if the traces differ.
    #[arg(long)]
    twice: bool,
    /// The most seeds to run at once; each takes a core.
    #[arg(long, default_value_t = 64, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    jobs: usize,
    /// Run the seed in this process, with its files in this directory.
    #[arg(long = "in", hide = true, requires = "trace")]
    root: Option<PathBuf>,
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

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if let (Some(root), Some(trace)) = (&arguments.root, &arguments.trace) {
        return seed::run(root, trace, arguments.days).map(|()| ExitCode::SUCCESS);
    }
    ensure!(arguments.trace.is_none() || arguments.seeds.clone().count() == 1, "--trace needs a single seed");
    Ok(if runner::run(&arguments)? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Ignores poisoning: a killed process unwinds its threads.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
