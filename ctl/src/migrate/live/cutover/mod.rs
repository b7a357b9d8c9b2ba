//! `--cutover`: runs the steps that `machine` decides on.

mod machine;
mod report;
mod verify;

use super::link::{Link, alter, inspect};
use super::marks::{self, Phase};
use crate::cli::MigrateArgs;
use crate::migrate::protection::Protection;
use crate::migrate::side::denied_to_invalid;
use crate::{interrupt, screen};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use machine::{Cutover, Facts, Outcome, Step};
use report::{Report, Verdict, VerifiedPass};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use verify::{Catalog, Verified};

/// Catching up ends when a pass takes more than this fraction of the previous pass's time.
const CONVERGED_RATIO: f64 = 0.75;
const MAX_CATCH_UP_ROUNDS: usize = 10;
/// Time between checks for open loads.
const DRAIN_POLL: Duration = Duration::from_millis(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Timeout for a property change. After a timeout, the next read shows whether the change was applied.
const ALTER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(args: &MigrateArgs, mut link: Link, dir: &Path) -> Result<ExitCode> {
    // If an earlier cutover left the source read-only, skip `prepare`: ending the write pause takes priority.
    let source = link.source.properties(&args.database).await.map_err(denied_to_invalid)?;
    if !matches!(marks::phase(&source).0, Phase::Paused | Phase::Committed) {
        link.prepare().await?;
    }
    let (verified, passes) = (Verified::default(), Vec::new());
    let mut driver =
        Driver { link, max_pause: args.max_pause, verified, passes, paused_at: None, activity: String::new() };
    let outcome = driver.drive().await;
    let Driver { mut link, passes, paused_at, .. } = driver;
    let pause = paused_at.filter(|_| !matches!(outcome, Outcome::Unfinished(_))).map(|begun| begun.elapsed());
    let is_moved = outcome == Outcome::Moved;
    let left_behind = if is_moved { link.left_behind().await } else { Vec::new() };
    let mut report = Report::new(&outcome, &link.request, &passes);
    (report.pause_seconds, report.left_behind) = (pause.map(|pause| pause.as_secs_f64()), left_behind);
    if is_moved {
        report.protection = Some(Protection::of(&mut link.source, &mut link.target, &link.request).await);
    }
    crate::migrate::report::print(args.output, &report, &report.text())?;
    // The exit code says which side accepts writes, so a failure to save the report must not change it.
    if let Err(error) = save(dir, &report) {
        screen::stderr_line(&format!("warning: {error}"));
    }
    if is_moved {
        link.clean_up(true).await;
    }
    Ok(if is_moved { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Saves the report. A rerun of a finished cutover keeps the original report, which has the measurements.
fn save(dir: &Path, report: &Report<'_>) -> Result<()> {
    let saved = std::fs::read(dir.join("report.json")).ok();
    let saved = saved.and_then(|bytes| serde_json::from_slice::<serde_json::Value>(&bytes).ok());
    if report.result == Verdict::AlreadyCutOver
        && saved.is_some_and(|saved| saved["result"] == serde_json::json!(Verdict::CutOver))
    {
        return Ok(());
    }
    crate::migrate::report::save(dir, report, &report.text())
}

struct Driver {
    link: Link,
    max_pause: Duration,
    verified: Verified,
    passes: Vec<VerifiedPass>,
    /// When the first statement that may have made the source read-only was sent.
    paused_at: Option<Instant>,
    /// What the cutover is waiting for while writes are paused. Used in the `--max-pause` error.
    activity: String,
}

impl Driver {
    async fn drive(&mut self) -> Outcome {
        let mut machine = Cutover::new(self.link.claim.run.clone());
        let mut stop = std::pin::pin!(interrupt::run_until_signal(std::future::pending::<Result<()>>()).fuse());
        loop {
            let Link { source, target, request, .. } = &mut self.link;
            let (source, target) =
                futures::join!(inspect(source, &request.database), inspect(target, &request.database));
            let overdue = self.paused_at.is_some_and(|begun| begun.elapsed() > self.max_pause);
            let step = machine.next(&Facts { source, target, overdue });
            if let Step::Finish(outcome) = step {
                return outcome;
            }
            let result = tokio::select! {
                result = self.perform(&step) => result,
                Err(signal) = &mut stop => {
                    machine.fail(signal.message());
                    Err(signal)
                }
            };
            if let Err(error) = &result {
                screen::stderr_line(&format!("cutover: {error}"));
            }
            machine.record(&step, &result);
        }
    }

    async fn perform(&mut self, step: &Step) -> Result<()> {
        if matches!(step, Step::Pause(_)) {
            screen::stderr_line("making the source read-only");
            self.paused_at.get_or_insert_with(Instant::now);
        }
        let (cluster, change) = match step {
            Step::Resume(change) | Step::Pause(change) | Step::Commit(change) => (&mut self.link.source, change),
            Step::Open(change) | Step::Release(change) => (&mut self.link.target, change),
            Step::CatchUp => return self.catch_up().await,
            Step::LastPass => return self.last_pass().await,
            Step::Wait | Step::Finish(_) => {
                sleep(RETRY_AFTER).await;
                return Ok(());
            }
        };
        let late = format!("the {} did not answer within {} s", cluster.role, ALTER_TIMEOUT.as_secs());
        timeout(ALTER_TIMEOUT, alter(cluster, &self.link.request.database, change))
            .await
            .map_err(|_| Error::timeout(late))?
    }

    /// Repeats verified backup-and-restore passes until they stop getting shorter; see `CONVERGED_RATIO`.
    async fn catch_up(&mut self) -> Result<()> {
        self.link.prepare().await?;
        let mut previous = f64::INFINITY;
        for round in 0..MAX_CATCH_UP_ROUNDS {
            let begun = Instant::now();
            self.verified_pass(false).await?;
            if round == 0 {
                self.link.copy_accounts().await?;
                self.link.clean_up(false).await;
            }
            let took = begun.elapsed().as_secs_f64();
            if took > previous * CONVERGED_RATIO {
                break;
            }
            previous = took;
        }
        self.link.source.wait_until_idle(&self.link.request.database).await
    }

    async fn last_pass(&mut self) -> Result<()> {
        let deadline = self.paused_at.unwrap_or_else(Instant::now) + self.max_pause;
        let work = async {
            self.drain().await?;
            "the last pass".clone_into(&mut self.activity);
            self.verified_pass(true).await
        };
        let ended = timeout_at(deadline, work).await;
        ended.map_err(|_| {
            Error::timeout(format!(
                "the pause exceeded --max-pause of {:?} while waiting for {}",
                self.max_pause, self.activity
            ))
        })?
    }

    /// Waits until every load is visible or aborted.
    async fn drain(&mut self) -> Result<()> {
        let name = &self.link.request.database;
        let show = format!("SHOW TRANSACTION FROM `{name}` WHERE status != \"VISIBLE\" AND status != \"ABORTED\"");
        "open loads".clone_into(&mut self.activity);
        while let Some(load) = self.link.source.query(&show).await?.pop() {
            self.activity = format!("load {}, which is {}", load.get("Label"), load.get("TransactionStatus"));
            sleep(DRAIN_POLL).await;
        }
        Ok(())
    }

    async fn verified_pass(&mut self, in_pause: bool) -> Result<()> {
        let source = Catalog::read(&mut self.link.source, &self.link.request.database).await?;
        let pass = self.link.pass().await?;
        let verified = self.verified.round(&mut self.link, &source, in_pause).await?;
        let pass = VerifiedPass { pass, in_pause, verified };
        screen::stderr_line(&pass.line(self.passes.len() + 1));
        self.passes.push(pass);
        Ok(())
    }
}
