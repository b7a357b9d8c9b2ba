//! Runs each seed in a process of its own, so that it starts from fresh statics, and sums up the results.

use crate::arguments::Arguments;
use crate::lock;
use crate::tally::{Counts, Tally};
use anyhow::{Context, Result};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

/// Read by `random.c`.
const SEED_VARIABLE: &str = "COFFER_SIMULATION_SEED";
/// The lines of its trace that a failure prints.
const TRACE_LINES: usize = 12;

pub(crate) struct Report {
    awake_ms: u64,
    pub(crate) counts: Counts,
}

/// A seed's report, or why it failed.
pub(crate) type Outcome = Result<Report, String>;

#[derive(Default)]
struct Totals {
    passed: Tally,
    failed: Vec<u64>,
    awake_ms: u64,
}

/// Returns whether all seeds passed, and together checked enough.
pub(crate) fn run(arguments: &Arguments) -> Result<bool> {
    let (totals, began) = (Mutex::new(Totals::default()), Instant::now());
    on_each_core(arguments.jobs, arguments.seeds.clone(), |seed| run_seed(arguments, seed, &totals))?;
    let (totals, mut out) = (lock(&totals), std::io::stdout().lock());
    let (passed, seconds, awake_s) = (totals.passed.0.len(), began.elapsed().as_secs(), totals.awake_ms / 1_000);
    if passed > 0 {
        write!(out, "{}", totals.passed)?;
        writeln!(
            out,
            "seeds passed: {passed} in {seconds} s; their clusters ran for {awake_s} s, without skipped time"
        )?;
    }
    if !totals.failed.is_empty() {
        writeln!(out, "{} failed: {:?}", totals.failed.len(), totals.failed)?;
    }
    // The quotas apply to the seeds that passed, even if others failed.
    let shortfalls = if arguments.is_short() { totals.passed.shortfalls() } else { Vec::new() };
    shortfalls.iter().try_for_each(|shortfall| writeln!(out, "the batch FAILED: {shortfall}"))?;
    Ok(totals.failed.is_empty() && shortfalls.is_empty())
}

/// Works through `items` on up to `jobs` threads, each bound to a core.
pub(crate) fn on_each_core<T>(
    jobs: usize,
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let (items, allowed) = (Mutex::new(items), rustix::thread::sched_getaffinity(None)?);
    let cores = (0..rustix::thread::CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
    let worker = |core: usize| -> Result<()> {
        // A seed's threads take turns, which is fastest on one core. Coffer then also sees one core on any machine.
        let mut only = rustix::thread::CpuSet::new();
        only.set(core);
        rustix::thread::sched_setaffinity(None, &only)?;
        std::iter::from_fn(|| lock(&items).next()).try_for_each(&work)
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = cores.take(jobs).map(|core| scope.spawn(move || worker(core))).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker"))
    })
}

fn run_seed(arguments: &Arguments, seed: u64, totals: &Mutex<Totals>) -> Result<()> {
    let scratch = tempfile::Builder::new().prefix("coffer-trace.").tempdir()?;
    let trace = arguments.trace.as_deref().unwrap_or(scratch.path());
    let trace = if trace.is_dir() { trace.join(format!("{seed}.trace")) } else { trace.to_owned() };
    std::fs::File::create(&trace).with_context(|| format!("cannot write the trace {}", trace.display()))?;
    let mut outcome = simulate(arguments, seed, &trace)?;
    if arguments.twice && outcome.is_ok() {
        let second = scratch.path().join(format!("{seed}.second.trace"));
        outcome = simulate(arguments, seed, &second)?;
        let (one, two) = (std::fs::read_to_string(&trace)?, std::fs::read_to_string(&second)?);
        if one != two {
            let line = one.lines().zip(two.lines()).take_while(|(one, two)| one == two).count() + 1;
            outcome = Err(format!("replay: the trace of a second run, {}, differs from line {line}", second.display()));
        }
    }
    let mut totals = lock(totals);
    match outcome {
        Ok(report) => {
            totals.awake_ms += report.awake_ms;
            totals.passed.0.push(report.counts);
        }
        Err(why) => {
            totals.failed.push(seed);
            let _kept = scratch.keep();
            report_failure(arguments, seed, &why, &trace)?;
        }
    }
    Ok(())
}

/// A seed that takes more real time than this has a deadlock or a busy loop. It must hold for an unoptimised build on a slow machine.
fn max_seconds(arguments: &Arguments) -> u64 {
    let base = match arguments {
        Arguments { long_jobs: true, .. } => 3_600,
        Arguments { migrations: true, .. } => 1_200,
        _ => 300,
    };
    base + if arguments.recommended { 30 } else { 5 } * arguments.days
}

pub(crate) fn simulate(arguments: &Arguments, seed: u64, trace: &Path) -> Result<Outcome> {
    // Syncs cost nothing in memory.
    let memory = Some(PathBuf::from("/dev/shm")).filter(|dir| dir.is_dir()).unwrap_or_else(std::env::temp_dir);
    let root = tempfile::Builder::new().prefix("coffer-simulation.").tempdir_in(memory)?;
    let output = Command::new("timeout")
        .args(["--foreground", &max_seconds(arguments).to_string()])
        // This path stays valid when a build replaces the program.
        .arg(format!("/proc/{}/exe", std::process::id()))
        .args(arguments.for_seed(seed))
        .arg("--trace")
        .args([trace, Path::new("--in"), root.path()])
        .env(SEED_VARIABLE, seed.to_string())
        // Every refused statement would otherwise record a backtrace.
        .env_remove("RUST_BACKTRACE")
        .output()
        .context("start a seed")?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    Ok(match output.status.code() {
        Some(0) => {
            let (awake_ms, counts) = serde_json::from_str(&said).with_context(|| format!("read the report {said}"))?;
            Ok(Report { awake_ms, counts })
        }
        Some(1) => Err(said),
        Some(124) => {
            Err("liveness: the simulation ran out of real time; it hangs, or the machine is too busy".to_owned())
        }
        _ => Err(format!("the simulation ended with {}: {said}", output.status)),
    })
}

fn report_failure(arguments: &Arguments, seed: u64, why: &str, trace: &Path) -> Result<()> {
    let (text, mut out) = (std::fs::read_to_string(trace).unwrap_or_default(), std::io::stdout().lock());
    let lines: Vec<&str> = text.lines().filter(|line| !line.contains(" FAILED ")).collect();
    writeln!(out, "seed {seed} FAILED: {why}")?;
    for line in &lines[lines.len().saturating_sub(TRACE_LINES)..] {
        writeln!(out, "    {line:.200}")?;
    }
    let replay = arguments.for_seed(seed).join(" ");
    Ok(writeln!(out, "  trace: {}\n  replay: tests/simulate {replay} --trace FILE\n", trace.display())?)
}
