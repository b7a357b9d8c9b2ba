//! `cofferctl native`: checks the backups of Doris and StarRocks, keeps them in a Coffer repository, and writes them back.
//!
//! Files stay opaque. `docs/native.md` has the rules.
//!
//! Modules, bottom to top: `format`, `meter`, `task`, `retention` | `finding` | `source` | `vault` | `inspect`, `run`, `write_back`.

mod finding;
mod format;
mod inspect;
mod meter;
mod retention;
mod run;
mod source;
mod task;
#[cfg(test)]
mod tests;
mod vault;
mod write_back;

use crate::cli::{LocationArgs, NativeCommand, VaultArgs, WriteBackArgs};
use crate::repository::{self, NewTarget, Outcome};
use coffer_repo::period::Period;
use coffer_stdx::Result;
use meter::Meter;
use retention::Policy;
use source::{Source, check_outside_repository};
use std::process::ExitCode;

pub(crate) async fn run(command: &NativeCommand) -> ExitCode {
    let at = match command {
        NativeCommand::List(args) => &args.at,
        NativeCommand::Verify(args) => &args.of.at,
        NativeCommand::Vault(args) => &args.of.at,
        NativeCommand::Restore(args) => &args.of.at,
    };
    repository::finish(at.output, execute(command, at)).await
}

async fn execute(command: &NativeCommand, at: &LocationArgs) -> Result<Outcome> {
    match command {
        NativeCommand::List(args) => inspect::run(&open(at).await?, &args.snapshots, None).await,
        NativeCommand::Verify(args) => inspect::run(&open(at).await?, &args.of.snapshots, Some(args.mode)).await,
        NativeCommand::Vault(args) => Box::pin(store(args)).await,
        NativeCommand::Restore(args) => Box::pin(restore(args)).await,
    }
}

async fn open(at: &LocationArgs) -> Result<Source> {
    check_outside_repository(&at.location, "--location")?;
    let (store, _) = repository::plain_store(at, "give it for the vault, with --to-property").await?;
    Source::open(store, at.repository.as_deref(), Meter::new()).await
}

async fn store(args: &VaultArgs) -> Result<Outcome> {
    let to = args.to.with(&args.of.at);
    check_outside_repository(&to.location, "--to")?;
    let source = open(&args.of.at).await?;
    source.select(&args.of.snapshots)?;
    let name = Some(&*source.name).filter(|name| coffer_repo::layout::check_name(name).is_ok()).unwrap_or("vault");
    let target = NewTarget {
        name,
        passphrase: repository::passphrase_from_environment(),
        may_be_plain: true,
        dry_run: args.dry_run,
    };
    let vault = repository::target(&to, target).await?;
    let rules = [
        (Period::Snapshot, args.keep_last),
        (Period::Hour, args.keep_hourly),
        (Period::Day, args.keep_daily),
        (Period::Week, args.keep_weekly),
        (Period::Month, args.keep_monthly),
        (Period::Year, args.keep_yearly),
    ];
    let policy = Policy {
        rules: rules.into_iter().filter_map(|(period, count)| Some((period, count?))).collect(),
        release_after_ms: args.release_dropped_after,
        zone: jiff::tz::TimeZone::system(),
        now_ms: coffer_stdx::time::now_ms(),
    };
    let (labels, delete_after_ms) = (args.of.snapshots.clone(), args.delete_source.then_some(args.min_age));
    run::run(&source, &vault, &run::Options { labels, policy, delete_after_ms, dry_run: args.dry_run }).await
}

async fn restore(args: &WriteBackArgs) -> Result<Outcome> {
    let to = args.to.with(&args.of.at);
    check_outside_repository(&to.location, "--to")?;
    let (store, properties) = repository::plain_store(&to, "give it for the vault, with --property").await?;
    let (vault, meter) = (repository::open(&args.of.at).await?, Meter::new());
    let stored = write_back::choose(&vault, &args.of.snapshot, args.of.timestamp.as_deref()).await?;
    let target = write_back::Target { store, location: to.location, properties, repository: to.repository };
    write_back::run(&vault, &stored, &target, &meter).await
}
