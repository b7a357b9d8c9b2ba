//! `cofferctl import`: copies definitions and rows from a server that speaks the MySQL protocol into Coffer.
//!
//! `plan` checks every table first. `copy` then loads each table in chunks, under labels that `journal` keeps across
//! runs, and reads it back. cofferctl computes both sides' checksums itself, so the source needs no SQL function.

mod canonical;
mod checksum;
mod chunk;
mod copy;
mod csv;
mod journal;
mod lexer;
mod mysql;
mod olap;
mod plan;
mod report;
mod server;
mod split;
mod stream_load;
mod table;
mod target;

use crate::cli::{ImportArgs, Output};
use crate::{interrupt, screen, url};
use coffer_mysql::quote_identifier;
use coffer_stdx::error::{Context, Reason};
use coffer_stdx::{Error, ErrorKind, Result};
use copy::Copier;
use futures::StreamExt;
use journal::{Journal, Request};
use plan::{Planned, Planner};
use report::{Meter, Report};
use server::{ListedTable, Server};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;
use stream_load::Client;
use tokio::sync::Semaphore;

pub(crate) async fn run(args: &ImportArgs) -> Result<ExitCode> {
    let (begun, as_json) = (Instant::now(), args.output == Output::Json);
    if as_json {
        screen::reserve_stdout();
    }
    let report = interrupt::run_until_signal(import(args)).await.map_err(|error| match error.kind() {
        ErrorKind::Cancelled => Error::cancelled(format!("{}; run the same command to resume", error.message())),
        _ => error,
    });
    if let (Err(error), true) = (&report, as_json) {
        screen::json_error(error);
    }
    let report = report?;
    screen::line(&report.summary());
    if as_json {
        screen::stdout_line(&report.json(begun.elapsed()).to_string());
    }
    Ok(ExitCode::from(report.exit_code()))
}

async fn import(args: &ImportArgs) -> Result<Report> {
    let (source, target) = connect(args).await?;
    let selected = select(source.list().await.context(|| "source")?, args)?;
    let backends = target::live_backends(&target).await.context(|| "target")?;
    let http = match &args.to_http {
        Some(address) => address.clone(),
        None => target::http_address(&target).await.context(|| "target")?,
    };
    let client = Client::new(&http, &target.login)?;
    client.check().await.context(|| "target")?;

    let dir = args.dir.clone().unwrap_or_else(|| PathBuf::from(format!("coffer-import-{}", target.database)));
    let dir = std::path::absolute(&dir).context(|| format!("directory {}", dir.display()))?;
    let request = Request {
        from: source.login.address.clone(),
        database: source.database.clone(),
        to: target.login.address.clone(),
        to_database: target.database.clone(),
    };
    let (journal, saved) = if args.dry_run {
        (None, Journal::peek(&dir, &request)?)
    } else {
        Journal::open(&dir, &request).map(|(journal, saved)| (Some(journal), saved))?
    };
    let existing = target.list().await.context(|| "target")?;
    let planner = Planner {
        source: &source,
        target: &target,
        backends,
        existing: existing.as_deref().unwrap_or(&[]),
        saved: &saved,
    };
    let (mut report, parallel) = (Report::default(), usize::from(args.parallel));
    let plans = plan_all(&planner, &selected, parallel, &mut report).await?;
    let Some(journal) = journal.filter(|_| report.exit_code() != 2) else { return Ok(report) };

    if existing.is_none() {
        let create = format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(&target.database));
        target.session().query(&create).await.context(|| "target")?;
    }
    screen::line(&format!("\nCopying; the progress is kept in {}", dir.display()));
    let (meter, slots) =
        (Meter::new(plans.iter().map(|plan| plan.table.rows).sum()), Arc::new(Semaphore::new(parallel)));
    let (parallel_reads, chunk_rows) = (args.parallel.into(), args.chunk_rows);
    let copier =
        Arc::new(Copier { source, target, client, journal, meter, slots, parallel: parallel_reads, chunk_rows });
    let copies = plans.into_iter().map(|plan| async { (plan.table.name.clone(), copier.import(plan).await) });
    let mut copies = futures::stream::iter(copies).buffer_unordered(parallel);
    while let Some((name, result)) = copies.next().await {
        copier.meter.line(&report.ended(&name, result));
    }
    copier.meter.finish();
    Ok(report)
}

async fn connect(args: &ImportArgs) -> Result<(Server, Server)> {
    let from = url::login(&args.from, &args.from_password, args.from_ca.as_deref())?;
    let to = url::login(&args.to, &args.to_password, args.to_ca.as_deref())?;
    let to_database = args.to_database.as_ref().unwrap_or(&args.database);
    if !to_database.chars().all(coffer_table::name::is_name_char) || to_database.is_empty() {
        return Err(Error::invalid(format!(
            "{to_database:?} cannot name a Coffer database; give --to-database a name of letters, digits, _ and -"
        )));
    }
    let source = Server::connect(from, &args.database).await.context(|| "source")?;
    let target = Server::connect(to, to_database).await.context(|| "target")?;
    if !target.is_coffer {
        return Err(Error::invalid(format!("the server at {} is not Coffer; check --to", target.login.address)));
    }
    Ok((source, target))
}

fn select(listed: Option<Vec<ListedTable>>, args: &ImportArgs) -> Result<Vec<ListedTable>> {
    let missing = |what: String| Error::invalid(format!("the source has no {what}, or the account may not see it"));
    let mut listed = listed.ok_or_else(|| missing(format!("database {}", args.database)))?;
    if let Some(name) = args.tables.iter().find(|name| listed.iter().all(|table| table.name != **name)) {
        return Err(missing(format!("table {}.{name}", args.database)));
    }
    listed.retain(|table| args.tables.is_empty() || args.tables.contains(&table.name));
    Ok(listed)
}

/// Prints the plan of every table, and returns the plans of the tables that can be imported.
async fn plan_all(
    planner: &Planner<'_>,
    tables: &[ListedTable],
    parallel: usize,
    report: &mut Report,
) -> Result<Vec<Planned>> {
    let (derived, stored): (Vec<&ListedTable>, Vec<&ListedTable>) =
        tables.iter().partition(|table| table.is_view_or_sequence());
    let plans = stored.into_iter().map(|table| async move { (table, planner.plan(table).await) });
    let (mut plans, mut accepted) = (futures::stream::iter(plans).buffered(parallel), Vec::new());
    while let Some((table, plan)) = plans.next().await {
        match plan {
            Ok(plan) => {
                screen::line(&report.planned(&plan, &planner.target.database));
                accepted.push(plan);
            }
            // These errors are not specific to the table, so abort the import.
            Err(error) if error.kind().is_transient() || error.reason() == Some(Reason::NoLeader) => return Err(error),
            Err(error) => screen::line(&report.refused(&table.name, &error)),
        }
    }
    for table in derived {
        screen::line(&report.ignored(&table.name, &table.table_type));
    }
    Ok(accepted)
}
