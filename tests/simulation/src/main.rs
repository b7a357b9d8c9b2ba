//! Runs the production code of two clusters in one process, on virtual time. `docs/design/simulation.md` explains how.
//!
//! The modules, bottom to top: `random`, `planted` | `os`, `arguments` | `trace`, `webhook` | `checks`, `sql`, `model` |
//! `cluster`, `tally` | `world` | `faults`, `operator` | `scenario` | `seed`, `runner` | `proof`.

mod arguments;
mod checks;
mod cluster;
mod faults;
mod links;
mod long_jobs;
mod model;
mod operator;
mod os;
mod planted;
mod proof;
mod random;
mod runner;
mod scenario;
mod seed;
mod sql;
mod tally;
mod trace;
mod webhook;
mod world;

use anyhow::Result;
use clap::Parser;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<ExitCode> {
    let arguments = arguments::Arguments::parse();
    if let (Some(root), Some(trace)) = (&arguments.root, &arguments.trace) {
        return seed::run(root, trace, arguments.clone()).map(|()| ExitCode::SUCCESS);
    }
    if arguments.trace.as_ref().is_some_and(|path| !path.is_dir()) && arguments.seeds.clone().count() > 1 {
        clap::Error::raw(
            clap::error::ErrorKind::InvalidValue,
            "--trace needs a single seed, or an existing directory\n",
        )
        .exit();
    }
    let has_passed = match &arguments.prove {
        Some(plants) => proof::run(&arguments, plants)?,
        None => runner::run(&arguments)?,
    };
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Ignores poisoning: a killed process unwinds its threads.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
