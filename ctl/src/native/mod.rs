//! `cofferctl native`: checks the backups of Doris and StarRocks, keeps them in a Coffer repository, and writes them back.
//!
//! Files stay opaque. `docs/native.md` has the rules.
//!
//! Modules, bottom to top: `format`, `meter`, `task`, `retention` | `finding` | `source` | `vault`, `removal` | `open`,
//! `inspect`, `dropping`, `run`, `write_back` | `cluster`, `metrics`, `repairing` | `vaulting`.

mod cluster;
mod dropping;
mod finding;
mod format;
mod inspect;
mod meter;
mod metrics;
mod open;
mod removal;
mod repairing;
mod retention;
mod run;
mod source;
mod task;
#[cfg(test)]
mod tests;
mod vault;
mod vaulting;
mod write_back;

use crate::cli::{LocationArgs, NativeCommand, WriteBackArgs};
use crate::repository::backups::Choice;
use crate::repository::{self, Outcome, PlainStore, Verdict};
use coffer_stdx::Result;
use meter::Meter;
use source::check_outside_repository;
use std::process::ExitCode;
use vault::{Catalog, markers};
use write_back::{Plan, Target, Wanted};

pub(crate) async fn run(command: &NativeCommand) -> ExitCode {
    let at = match command {
        NativeCommand::List(args) => &args.at,
        NativeCommand::Verify(args) => &args.of.at,
        NativeCommand::Backup(args) => &args.at,
        NativeCommand::Vault(args) => &args.of.at,
        NativeCommand::Restore(args) => &args.at,
        NativeCommand::Drop(args) => &args.at,
        NativeCommand::Repair(args) => &args.at,
        NativeCommand::Confirm(at) => at,
    };
    repository::finish(at.output, execute(command, at)).await
}

async fn execute(command: &NativeCommand, at: &LocationArgs) -> Result<Outcome> {
    let source = |is_encrypted| open::source(at, is_encrypted, Meter::new());
    match command {
        NativeCommand::List(args) => inspect::run(&source(false).await?, &args.snapshots, None).await,
        NativeCommand::Verify(args) => {
            inspect::run(&source(args.encrypted_segments).await?, &args.of.snapshots, Some(args.mode)).await
        }
        NativeCommand::Backup(args) => Box::pin(vaulting::backup(args)).await,
        NativeCommand::Vault(args) => Box::pin(vaulting::vault(args)).await,
        NativeCommand::Restore(args) => Box::pin(restore(args)).await,
        NativeCommand::Drop(args) => Box::pin(dropping::run(&source(false).await?, args)).await,
        NativeCommand::Repair(args) => Box::pin(repairing::run(args)).await,
        NativeCommand::Confirm(_) => confirm(at).await,
    }
}

async fn confirm(at: &LocationArgs) -> Result<Outcome> {
    let vault = repository::open(at).await?;
    vault.set_vault_marker(markers::UNCONFIRMED, false).await?;
    let name = &vault.info().name;
    let text = format!("vault '{name}' is confirmed, so runs may delete and expire snapshots");
    Ok(Outcome { text, json: serde_json::json!({"vault": name, "confirmed": true}), verdict: Verdict::Done })
}

async fn restore(args: &WriteBackArgs) -> Result<Outcome> {
    let to = args.to.with(&args.at);
    check_outside_repository(&to.location, "--to")?;
    let PlainStore { store, location, properties } =
        repository::plain_store(&to, "give it for the vault, with --property").await?;
    let (vault, meter) = (repository::open(&args.at).await?, Meter::new());
    let (mut catalog, source) = (Catalog::read(&vault).await?, args.source.as_deref());
    open::declarations(&args.declared).apply(&mut catalog);
    let database = args.database.as_deref().unwrap_or_default();
    let wanted =
        Wanted { database, source, as_of_ms: args.as_of, now_ms: coffer_stdx::time::now_ms(), tables: &args.tables };
    let plan = loop {
        let plan = match &args.snapshot {
            Some(label) => {
                let choice = Choice { label, timestamp: args.timestamp.as_deref(), source };
                Plan::of_snapshot(write_back::choose(&vault, &catalog, choice).await?, &args.tables)?
            }
            None => Plan::of_database(&catalog, &wanted)?,
        };
        if !write_back::mark_incomplete(&vault, &mut catalog, &plan).await? {
            break plan;
        }
    };
    let target = Target {
        store,
        location,
        properties,
        repository: to.repository,
        only_needed: args.only_needed,
        dry_run: args.dry_run,
    };
    write_back::run(&vault, &plan, &target, &meter).await
}
