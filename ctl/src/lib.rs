//! cofferctl: parse the command line, run one command, turn its outcome into an exit code.
//!
//! Exit codes: 0 success; 1 failure, or a check found a problem; 2 invalid request (usage, a port in use, no such
//! cluster, an impossible migration); 3 a migration finished but its source has changed since, or an import refused
//! some tables, or `status` has only warnings; 4 a repository is damaged; 5 a repository's passphrase or key file is missing or wrong.
//!
//! This is a library only so that `coffer-bench` can share its local clusters, SQL sessions and TPC-H tables, and so
//! that the simulation can run migrations.

mod certs;
mod cli;
pub mod client;
pub mod cluster;
pub mod completion;
mod doctor;
pub mod http;
mod import;
pub mod interrupt;
mod jobs;
mod metadata;
mod migrate;
mod native;
mod profile;
mod report;
mod repository;
pub mod screen;
mod secret;
pub mod simulated;
pub mod sql;
mod status;
pub mod tour;
mod url;

pub use cli::{Output, UpArgs, key_value};

use clap::{Parser, ValueEnum};
use cluster::process::find_program;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

const BENCH_PROGRAM: &str = "coffer-bench";

pub fn run_cofferctl() -> ExitCode {
    let mut arguments: Vec<_> = std::env::args_os().collect();
    // Only coffer-bench knows the benchmarks, so `help bench NAME` becomes `bench NAME --help`.
    if matches!(&arguments[..], [_, first, second, ..] if first == "help" && second == "bench") {
        arguments.remove(1);
        arguments.push("--help".into());
    }
    match cli::Cli::parse_from(arguments).command {
        cli::Command::Run { program } => report(cluster::detach::exec_detached(&program).map(|()| ExitCode::SUCCESS)),
        command => run_to_exit(run(command)),
    }
}

/// Runs `cofferctl migrate` with these options on the current runtime, in a simulation.
pub fn simulate_migration(host: &'static dyn simulated::Host, options: Vec<String>) -> BoxFuture<'static, ExitCode> {
    simulated::install(host);
    Box::pin(async move {
        let line = ["cofferctl", "migrate"].map(str::to_owned).into_iter().chain(options);
        report(match cli::Cli::try_parse_from(line).map(|parsed| parsed.command) {
            Ok(cli::Command::Migrate(args)) => migrate::run(&args).await,
            Ok(_) => Err(Error::bug("migrate was parsed as another command")),
            Err(error) => Err(Error::invalid(error.to_string())),
        })
    })
}

/// Runs a command on a new runtime, prints its error if it fails, and returns the exit code.
pub fn run_to_exit(command: impl Future<Output = Result<ExitCode>>) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report(Err(Error::from(error))),
    };
    let outcome = runtime.block_on(command);
    runtime.shutdown_background();
    report(outcome)
}

/// Runs the hidden command that `coffer-bench` was started with, if any: `__run -- PROGRAM...` starts a process of a local
/// cluster, `__completion SHELL` prints cofferctl's completions, and `__man DIR` writes its man pages. `bench` is the
/// definition of that subcommand.
pub fn run_internal_command(bench: fn() -> clap::Command) -> Option<ExitCode> {
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    match &arguments[..] {
        [command, _, program @ ..] if command == "__run" => {
            Some(report(cluster::detach::exec_detached(program).map(|()| ExitCode::SUCCESS)))
        }
        [command, shell] if command == "__completion" => {
            screen::line(&completion::script(ValueEnum::from_str(shell, false).ok()?, Some(bench())));
            Some(ExitCode::SUCCESS)
        }
        [command, dir] if command == "__man" => {
            Some(report(completion::write_man_pages(dir.as_ref(), bench()).map(|()| ExitCode::SUCCESS)))
        }
        _ => None,
    }
}

/// Replaces this process with `command`, which thus receives its signals and sets its exit code. Returns only on failure.
fn exec(command: &mut Command) -> Result<()> {
    Err(command.exec()).context(|| format!("run {}", command.get_program().display()))
}

async fn run(command: cli::Command) -> Result<ExitCode> {
    match command {
        cli::Command::Backup(args) => return jobs::with_json_error(&args.job, jobs::backup(&args).await),
        cli::Command::Restore(args) => return jobs::with_json_error(&args.job, jobs::restore(&args).await),
        cli::Command::Verify(args) => return jobs::with_json_error(&args.job, jobs::verify(&args).await),
        cli::Command::Status(args) => return status::run(&args).await,
        cli::Command::Metadata(cli::MetadataCommand::Export(args)) => metadata::export(&args).await?,
        cli::Command::Report(args) => return report::run(&args).await,
        cli::Command::Cluster(command) => cluster::run(command).await?,
        cli::Command::Bench { arguments } => exec(Command::new(find_program(BENCH_PROGRAM)?).args(arguments))?,
        cli::Command::Tour(args) => tour::run(&args).await?,
        cli::Command::Doctor(args) => return doctor::run(&args).await,
        cli::Command::Migrate(args) => return migrate::run(&args).await,
        cli::Command::Import(args) => return import::run(&args).await,
        cli::Command::Export(args) => return import::export(&args).await,
        cli::Command::Repository(command) => return Ok(repository::run(&command).await),
        cli::Command::Native(command) => return Ok(native::run(&command).await),
        cli::Command::Completion(args) => match find_program(BENCH_PROGRAM) {
            // Delegate to coffer-bench if it is installed, because only it knows the benchmarks' options.
            Ok(bench) => exec(Command::new(bench).args(["__completion", &args.shell.to_string()]))?,
            Err(_) => screen::line(&completion::script(args.shell, None)),
        },
        cli::Command::Secret(command) => secret::run(&command)?,
        cli::Command::Certs(args) => certs::run(&args)?,
        cli::Command::Run { program } => cluster::detach::exec_detached(&program)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn report(outcome: Result<ExitCode>) -> ExitCode {
    let error = match outcome {
        Ok(code) => return code,
        Err(error) => error,
    };
    screen::stderr_line(&format!("cofferctl: {error}"));
    match error.kind() {
        ErrorKind::Invalid | ErrorKind::NotSupported => ExitCode::from(2),
        _ => ExitCode::FAILURE,
    }
}
