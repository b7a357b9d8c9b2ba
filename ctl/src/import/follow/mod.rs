//! `cofferctl import --follow`: keeps the copy of a running Doris, StarRocks or Coffer database current.
//!
//! A pass compares partition ids and versions with the saved `state`. `stage` copies the changed partitions into a
//! separate database, and `publish` moves them into the copy. Nothing depends on load labels from an earlier run.

mod catalog;
mod decide;
mod link;
mod pass;
mod publish;
mod stage;
mod state;
mod status;
mod update;

use super::endpoints::{self, Endpoints};
use super::journal::Journal;
use super::pool::Pool;
use super::table::{Dialect, Direction};
use crate::cli::{ImportArgs, Output};
use crate::{interrupt, screen};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use link::Link;
use pass::Follower;
use state::Store;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::time::Instant;

const STAGING_SUFFIX: &str = "_cofferctl_staging";
const MAX_DATABASE_CHARS: usize = 64;

pub(super) async fn run(args: &ImportArgs) -> Result<ExitCode> {
    let as_json = args.transfer.output == Output::Json;
    if as_json {
        screen::reserve_stdout();
    }
    match interrupt::run_until_signal(follow(args)).await {
        Err(error) if error.kind() == ErrorKind::Cancelled && !args.once => Ok(ExitCode::SUCCESS),
        Err(error) if as_json => {
            screen::json_error(&error);
            Err(error)
        }
        ended => ended,
    }
}

async fn follow(ImportArgs { transfer: args, interval, once, .. }: &ImportArgs) -> Result<ExitCode> {
    let endpoints = Endpoints::connect(args, Direction::Import).await?;
    if endpoints.source.dialect != Dialect::Olap {
        return Err(Error::invalid(
            "--follow needs partition versions, which MariaDB and MySQL lack; import without it",
        ));
    }
    let client = Arc::new(endpoints.client(args).await?);
    // The journal locks the directory, and ties it to this source and target.
    let (_journal, _) = Journal::open(&endpoints.dir, &endpoints.request())?;
    let Endpoints { source, target, dir } = endpoints;
    let store = Store::open(&dir)?;
    let states = store.load()?;
    let is_new = |name: &&String| states.values().all(|state| state.source_name != **name);
    endpoints::select(&source, &args.tables.iter().filter(is_new).cloned().collect::<Vec<_>>()).await?;
    let stem: String = target.database.chars().take(MAX_DATABASE_CHARS - STAGING_SUFFIX.len()).collect();
    let link = Link {
        staging: target.with_database(stem + STAGING_SUFFIX),
        at_source: source.session(),
        at_target: target.session(),
        source,
        target,
        client,
        store,
        pool: Pool::new(args.parallel),
        chunk_rows: args.chunk_rows,
    };
    let mut follower = Follower { link, states, selection: &args.tables };
    follower.claim_staging().await?;
    screen::line(&format!("Following; tables share no common moment. The state is kept in {}", dir.display()));
    loop {
        let next = Instant::now() + *interval;
        let status = follower.pass().await;
        let json = status.json(now_ms()).to_string();
        fsx::write_durably(&dir.join("status.json"), json.as_bytes())?;
        screen::line(&status.summary(now_ms()));
        if args.output == Output::Json {
            screen::stdout_line(&json);
        }
        if *once {
            return Ok(ExitCode::from(status.exit_code()));
        }
        tokio::time::sleep_until(next).await;
    }
}
