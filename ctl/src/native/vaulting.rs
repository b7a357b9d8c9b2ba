//! `native vault` and `native backup`: from the options to a run, and from its report to the output.

use super::cluster::{Backups, Frontend};
use super::format::info::{Product, printable};
use super::meter::Meter;
use super::retention::Policy;
use super::run::{self, Options, Report, Taken};
use super::source::{Source, check_outside_repository};
use super::vault::markers;
use super::{metrics, open};
use crate::cli::{LocationArgs, NativeBackupArgs, RunArgs, VaultArgs, VerifyMode};
use crate::repository::{self, NewTarget, Outcome, Purpose, Verdict};
use crate::screen;
use coffer_repo::Repository;
use coffer_repo::period::Period;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use std::time::Duration;

pub(super) async fn vault(args: &VaultArgs) -> Result<Outcome> {
    let report = async {
        let source = open_source(&args.of.at, &args.run).await?;
        source.select(&args.of.snapshots)?;
        let vault = open_vault(&source, &args.of.at, &args.run, args.dry_run).await?;
        run::run(
            &source,
            &vault,
            &Options { labels: args.of.snapshots.clone(), dry_run: args.dry_run, ..options(&args.run) },
        )
        .await
    };
    conclude(report.await, &args.run, args.dry_run)
}

/// The number of the error for a wrong user or password.
const LOGIN_REFUSED: u16 = 1045;

pub(super) async fn backup(args: &NativeBackupArgs) -> Result<Outcome> {
    conclude(back_up_and_store(args).await, &args.run, false)
}

async fn back_up_and_store(args: &NativeBackupArgs) -> Result<Report> {
    let mut frontend = Frontend::new(args.login.at(&args.mysql)?, args.at.repository.as_deref().unwrap_or_default());
    let mut at = args.at.clone();
    match frontend.location().await {
        Ok(location) if at.location.is_empty() => at.location = location,
        Ok(_) => {}
        // In Doris, SHOW REPOSITORIES needs ADMIN, but BACKUP does not.
        Err(error) if error.kind() == ErrorKind::Denied && error.number() != LOGIN_REFUSED => {
            if at.location.is_empty() {
                return Err(Error::new(error.kind(), format!("{error}; grant the privilege, or give --location")));
            }
        }
        Err(error) => return Err(error),
    }
    // Both are opened first, so that a wrong option does not cost a whole BACKUP.
    let source = open_source(&at, &args.run).await?;
    let vault = open_vault(&source, &at, &args.run, false).await?;
    let mut databases = args.databases.iter().cloned().collect();
    if args.all_databases {
        databases = frontend.databases(Product::of_root(&source.root)).await?;
    }
    source.reader.meter.begin("waiting for the cluster".to_owned(), None);
    let (timeout, skips_empty, is_quiet) = (Duration::from_millis(args.timeout), args.all_databases, args.run.quiet);
    let excluded = &args.excluded_tables;
    let backups =
        Backups { frontend: &frontend, source: &source, vault: &vault, timeout, skips_empty, excluded, is_quiet };
    let taken = backups.take(&databases, args.parallel.into()).await?;
    drop(source);

    let options = Options { taken, verifies_taken: args.mode == VerifyMode::Full, ..options(&args.run) };
    let stored = async { run::run(&open_source(&at, &args.run).await?, &vault, &options).await };
    let failed = || options.taken.iter().filter(|one| one.error.is_some());
    let mut report = stored.await.inspect_err(|_| failed().for_each(|one| screen::stderr_line(&one.line())))?;
    for one in &options.taken {
        let is_skipped = |table: &&String| !excluded.contains(&format!("{}.{table}", one.database));
        let skipped = Vec::from_iter(one.left_out.iter().filter(is_skipped).map(String::as_str)).join(", ");
        if !skipped.is_empty() {
            report.warn(printable(&format!(
                "BACKUP has left {skipped} out of database {}, as it does with asynchronous materialized views; save their \
                 definitions yourself, and name them with --exclude-table",
                one.database
            )));
        }
    }
    for name in excluded {
        let names_it = |one: &Taken| {
            let table = name.strip_prefix(&format!("{}.", one.database));
            table.is_some_and(|table| one.error.is_some() || one.left_out.iter().any(|left| left == table))
        };
        if !options.taken.iter().any(names_it) {
            report.warn(printable(&format!("--exclude-table {name} has left nothing out; check its spelling")));
        }
    }
    if let Err(error) = forget_settled(&vault, &report).await {
        report.warn(format!(
            "cannot remove this run's markers, so the next run may take its backups for its own: {error}"
        ));
    }
    Ok(report)
}

async fn forget_settled(vault: &Repository, report: &Report) -> Result<()> {
    for marker in vault.vault_markers().await? {
        if markers::issued_label(&marker).is_some_and(|label| report.is_settled(label)) {
            vault.set_vault_marker(&marker, false).await?;
        }
    }
    Ok(())
}

async fn open_source(at: &LocationArgs, args: &RunArgs) -> Result<Source> {
    open::source(at, args.declared.encrypted_segments, if args.quiet { Meter::hidden() } else { Meter::new() }).await
}

async fn open_vault(source: &Source, at: &LocationArgs, args: &RunArgs, dry_run: bool) -> Result<Repository> {
    let to = args.to.with(at);
    check_outside_repository(&to.location, "--to")?;
    let name = Some(&*source.name).filter(|name| coffer_repo::layout::check_name(name).is_ok()).unwrap_or("vault");
    let purpose = Purpose::Vault { marker_in_folder: args.delete_source.then_some(markers::UNCONFIRMED) };
    let new =
        NewTarget { name, passphrase: repository::passphrase_from_environment(), may_be_plain: true, dry_run, purpose };
    let (vault, opened) = repository::target(&to, new).await?;
    if opened == coffer_repo::Opened::Created && !dry_run && !args.quiet {
        let how =
            if vault.is_encrypted() { "encrypted" } else { "not encrypted, because COFFER_PASSPHRASE is not set" };
        source.reader.meter.print(&format!("created the vault '{}'; it is {how}", vault.info().name));
    }
    Ok(vault)
}

fn options(args: &RunArgs) -> Options {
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
        now_ms: now_ms(),
    };

    Options {
        labels: Vec::new(),
        policy,
        delete_after_ms: args.delete_source.then_some(args.min_age),
        dry_run: false,
        declared: open::declarations(&args.declared),
        read_back_ms: Some(args.read_back_every).filter(|period_ms| *period_ms < u64::MAX),
        max_age_ms: args.max_age,
        ignored: args.ignore_database.clone(),
        taken: Vec::new(),
        verifies_taken: false,
    }
}

fn conclude(report: Result<Report>, args: &RunArgs, dry_run: bool) -> Result<Outcome> {
    let mut verdict = report.as_ref().map_or_else(repository::verdict, Report::verdict);
    if let Some(path) = args.metrics_file.as_ref().filter(|_| !dry_run)
        && let Err(error) = metrics::write(path, report.as_ref().ok(), verdict)
    {
        screen::stderr_line(&format!("cofferctl: {error}"));
        verdict = verdict.max(Verdict::Failed);
    }
    Ok(Outcome { verdict, ..report?.into_outcome(args.quiet) })
}
