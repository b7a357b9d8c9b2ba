//! `cofferctl import` and `export`: copy definitions and rows between Coffer and a server that speaks the MySQL protocol.
//!
//! `plan` checks every table first. `copy` then loads each table in chunks, under labels that `journal` keeps across
//! runs, and reads it back. cofferctl computes both sides' checksums itself, so the source needs no SQL function.

mod canonical;
mod checksum;
mod chunk;
mod copy;
mod csv;
mod definition;
mod endpoints;
mod follow;
mod foreign;
mod journal;
mod json;
mod lexer;
mod mysql;
mod names;
mod nested;
mod olap;
mod plan;
mod pool;
mod reader;
mod report;
mod server;
mod split;
mod stream_load;
mod table;
mod target;

use crate::cli::{ImportArgs, Output, TransferArgs};
use crate::{interrupt, screen};
use coffer_mysql::quote_identifier;
use coffer_stdx::error::{Context, Reason};
use coffer_stdx::{Error, ErrorKind, Result};
use copy::Copier;
use endpoints::Endpoints;
use futures::StreamExt;
use journal::Journal;
use plan::{Planned, Planner};
use pool::Pool;
use report::{Meter, Report};
use server::ListedTable;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;
use table::Direction;

pub(crate) async fn run(args: &ImportArgs) -> Result<ExitCode> {
    if args.follow { follow::run(args).await } else { run_once(&args.transfer, Direction::Import).await }
}

pub(crate) async fn export(args: &TransferArgs) -> Result<ExitCode> {
    run_once(args, Direction::Export).await
}

async fn run_once(args: &TransferArgs, direction: Direction) -> Result<ExitCode> {
    let (begun, as_json) = (Instant::now(), args.output == Output::Json);
    if as_json {
        screen::reserve_stdout();
    }
    let report = interrupt::run_until_signal(transfer(args, direction)).await.map_err(|error| match error.kind() {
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

async fn transfer(args: &TransferArgs, direction: Direction) -> Result<Report> {
    let endpoints = Endpoints::connect(args, direction).await?;
    let selected = endpoints::select(&endpoints.source, &args.tables).await?;
    let backends = target::live_backends(&endpoints.target).await.context(|| "target")?;
    let client = endpoints.client(args).await?;
    let request = endpoints.request();
    let Endpoints { source, target, dir } = endpoints;
    let (journal, saved) = if args.dry_run {
        (None, Journal::peek(&dir, &request)?)
    } else {
        Journal::open(&dir, &request).map(|(journal, saved)| (Some(journal), saved))?
    };
    let existing = target.list().await.context(|| "target")?;
    let planner = Planner {
        source: &source,
        target: &target,
        client: &client,
        backends,
        existing: existing.as_deref().unwrap_or(&[]),
        saved: &saved,
    };
    let (mut report, parallel) = (Report::new(direction), usize::from(args.parallel));
    let plans = plan_all(&planner, &selected, parallel, &mut report).await?;
    let Some(journal) = journal.filter(|_| report.exit_code() != 2) else { return Ok(report) };

    if existing.is_none() {
        let create = format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(&target.database));
        target.session().query(&create).await.context(|| "target")?;
    }
    screen::line(&format!("\nCopying; the progress is kept in {}", dir.display()));
    let meter = Meter::new(plans.iter().map(|plan| plan.table.rows).sum());
    let copier = Arc::new(Copier {
        source,
        target,
        client,
        journal,
        meter,
        direction,
        pool: Pool::new(args.parallel),
        parallel: args.parallel.into(),
        chunk_rows: args.chunk_rows,
    });
    let copies = plans.into_iter().map(|plan| async { (plan.table.name.clone(), copier.import(plan).await) });
    let mut copies = futures::stream::iter(copies).buffer_unordered(parallel);
    while let Some((name, result)) = copies.next().await {
        copier.meter.line(&report.ended(&name, result));
    }
    copier.meter.finish();
    Ok(report)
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
