//! `--follow`: repeatedly copies the source to the standby and shows the lag, until stopped or the standby is writable.

use super::link::{Link, inspect};
use super::marks::{self, Obstacle};
use super::pass::Pass;
use super::recovery_point::RecoveryPoint;
use crate::cli::{MigrateArgs, Output};
use crate::migrate::database::Properties;
use crate::migrate::left_behind;
use crate::migrate::side::denied_to_invalid;
use crate::{interrupt, screen};
use coffer_stdx::{ErrorKind, Result, fsx};
use jiff::Timestamp;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Interval between PRUNE statements. PRUNE lists the whole repository, which is too costly after every backup.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval between status lines while a backup-and-restore pass is running.
const STATUS_INTERVAL: Duration = Duration::from_secs(30);
/// Retry interval after a skipped or failed backup-and-restore pass. `--interval` applies instead if it is shorter.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) async fn run(args: &MigrateArgs, mut link: Link, dir: &Path) -> Result<ExitCode> {
    let standby = link.target.properties(&args.database).await.map_err(denied_to_invalid)?;
    if !marks::is_opened(&standby) {
        link.prepare().await?;
        fsx::create_dir(dir)?;
        let mut display = Display { output: args.output, path: dir.join("status.json"), standby, passes: 0 };
        match interrupt::run_until_signal(follow(&mut link, &mut display, args.interval)).await {
            Err(error) if error.kind() == ErrorKind::Cancelled => {
                screen::stderr_line("stopped; the target stays a standby");
                return Ok(ExitCode::SUCCESS);
            }
            Err(error) => return Err(error),
            Ok(StopReason::Superseded) => {
                screen::stderr_line(
                    "cofferctl: another cofferctl migrate --follow has taken over the standby; run only one",
                );
                return Ok(args.superseded_exit_code.map_or(ExitCode::FAILURE, ExitCode::from));
            }
            Ok(StopReason::Opened) => {}
        }
    }
    screen::stderr_line("the target has been opened for writes; there is nothing left to follow");
    Ok(ExitCode::SUCCESS)
}

/// Why `follow` returned: the standby was opened for writes, or a newer `--follow` process took it over.
enum StopReason {
    Opened,
    Superseded,
}

async fn follow(link: &mut Link, display: &mut Display, interval: Duration) -> Result<StopReason> {
    let mut pruned: Option<Instant> = None;
    loop {
        let begun = Instant::now();
        let seen = inspect(&mut link.target, &link.request.database).await;
        let seen = seen.map(|standby| display.standby = standby);
        let succeeded = match seen.map(|()| link.claim.obstacle(&display.standby)) {
            Ok(Some(Obstacle::Opened)) => return Ok(StopReason::Opened),
            Ok(Some(Obstacle::Superseded)) => return Ok(StopReason::Superseded),
            Ok(Some(Obstacle::Cutover)) => {
                display.show(&Event::Waiting);
                false
            }
            Err(error) => {
                display.show(&Event::Failed { error: error.to_string() });
                false
            }
            Ok(None) => {
                let prune = pruned.is_none_or(|last| last.elapsed() >= PRUNE_INTERVAL);
                if prune {
                    pruned = Some(begun);
                }
                attempt(link, display, prune).await
            }
        };
        let wait = if succeeded { interval } else { interval.min(RETRY_AFTER) };
        tokio::time::sleep(wait.saturating_sub(begun.elapsed())).await;
    }
}

/// Runs one backup-and-restore pass, shows its status and drops old snapshots. Returns whether the pass succeeded.
async fn attempt(link: &mut Link, display: &mut Display, prune: bool) -> bool {
    let passed = {
        let mut work = std::pin::pin!(pass_with_accounts(link));
        loop {
            match tokio::time::timeout(STATUS_INTERVAL, &mut work).await {
                Ok(passed) => break passed,
                Err(_) => display.show(&Event::Copying),
            }
        }
    };
    if let Ok(standby) = inspect(&mut link.target, &link.request.database).await {
        display.standby = standby;
    }
    let succeeded = passed.is_ok();
    display.passes += u64::from(succeeded);
    display
        .show(&passed.map_or_else(|error| Event::Failed { error: error.to_string() }, |pass| Event::Passed { pass }));
    if succeeded && display.passes == 1 {
        left_behind::lines(&link.left_behind().await).iter().for_each(|line| screen::stderr_line(line));
    }
    if link.claim.held {
        link.clean_up(prune).await;
    }
    succeeded
}

async fn pass_with_accounts(link: &mut Link) -> Result<Pass> {
    let pass = link.pass().await?;
    link.copy_accounts().await?;
    Ok(pass)
}

#[derive(Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum Event {
    Passed {
        pass: Pass,
    },
    Copying,
    /// Waiting for a cutover to finish.
    Waiting,
    Failed {
        error: String,
    },
}

/// Prints status lines, and keeps the latest in a file for monitoring.
struct Display {
    output: Output,
    path: PathBuf,
    /// The target's properties, as last read successfully.
    standby: Properties,
    passes: u64,
}

#[derive(Serialize)]
struct Status<'a> {
    time: String,
    passes: u64,
    recovery_point: Option<RecoveryPoint>,
    #[serde(flatten)]
    event: &'a Event,
}

impl Display {
    fn show(&self, event: &Event) {
        let now = Timestamp::now();
        let recovery_point = RecoveryPoint::of(&self.standby, now);
        let status = Status { time: format!("{now:.0}"), passes: self.passes, recovery_point, event };
        let json = serde_json::json!(status).to_string();
        if let Err(error) = fsx::write_durably(&self.path, json.as_bytes()) {
            screen::stderr_line(&format!("warning: {error}"));
        }
        screen::line(&if self.output == Output::Json { json } else { status.text() });
    }
}

impl Status<'_> {
    fn text(&self) -> String {
        let lag = self.recovery_point.as_ref().map_or("no pass has finished".to_owned(), |point| {
            format!("lag {} s (recovery point {})", point.lag_seconds, point.time)
        });
        match self.event {
            Event::Passed { pass } => {
                let warnings: String = pass.warnings.iter().map(|warning| format!("; warning: {warning}")).collect();
                format!("{lag}; pass {}: {pass}{warnings}", self.passes)
            }
            Event::Copying => format!("{lag}; a pass is running"),
            Event::Waiting => format!("{lag}; waiting for a cutover. If it was killed, run --cutover again"),
            Event::Failed { error } => format!("{lag}; the pass failed and will be retried: {error}"),
        }
    }
}
