//! The steps of a cutover in one database.

use super::machine::Step;
use super::report::VerifiedPass;
use crate::cli::MigrateArgs;
use crate::migrate::live::link::{Link, alter, inspect};
use crate::migrate::live::marks::{self, Change, MOVED_ADDRESS, MOVED_OPTIONS};
use crate::migrate::live::verify::{Before, Goal, Verified};
use crate::migrate::side::Cluster;
use coffer_stdx::{Error, Result};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Time between checks for open loads.
const DRAIN_POLL: Duration = Duration::from_millis(10);
/// Timeout for a property change. After a timeout, the next read shows whether the change was applied.
const ALTER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Member {
    pub(super) link: Link,
    pub(super) passes: Vec<VerifiedPass>,
    verified: Verified,
    /// What the cutover is waiting for while writes are paused. Used in the `--max-pause` error.
    activity: String,
    /// The value of [`MOVED_OPTIONS`].
    options: String,
}

impl Member {
    pub(super) fn new(link: Link, args: &MigrateArgs) -> Member {
        let mut options = Vec::from_iter(args.to_repository.iter().map(|name| format!("--to-repository {name}")));
        options.extend(args.is_for_all().then(|| "--all-databases".to_owned()));
        options.extend(args.accounts.then(|| "--accounts".to_owned()));
        options.extend(args.restore_properties.iter().map(|(key, value)| format!("--restore-property {key}={value}")));
        options.push(format!("--max-pause {}s", args.max_pause.as_millis().div_ceil(1_000)));
        Member {
            link,
            passes: Vec::new(),
            verified: Verified::default(),
            activity: String::new(),
            options: options.join(" "),
        }
    }

    pub(super) fn name(&self) -> &String {
        &self.link.request.database
    }

    /// For `Step::CatchUp`, runs one pass.
    pub(super) async fn perform(&mut self, step: &Step, paused_at: Option<Instant>, max_pause: Duration) -> Result<()> {
        let address = self.link.target.address().to_owned();
        let (cluster, change) = match step.clone() {
            Step::Pause(mut change) => {
                change.set.insert(MOVED_ADDRESS.to_owned(), address);
                change.set.insert(MOVED_OPTIONS.to_owned(), self.options.clone());
                (&mut self.link.source, change)
            }
            Step::Resume(change) | Step::Prepare(change) | Step::Commit(change) => (&mut self.link.source, change),
            Step::Open(change) | Step::Release(change) => (&mut self.link.target, change),
            Step::CatchUp => return self.verified_pass(false).await,
            Step::LastPass => return self.last_pass(paused_at.unwrap_or_else(Instant::now), max_pause).await,
            Step::Wait | Step::Finish(_) => return Ok(()),
        };
        alter_in_time(cluster, &self.link.request.database, &change).await
    }

    /// Tells the source that the target is open.
    pub(super) async fn confirm(&mut self) -> Result<()> {
        let Link { source, request, .. } = &mut self.link;
        let Some(change) = marks::confirm(&inspect(source, &request.database).await?) else { return Ok(()) };
        alter_in_time(source, &request.database, &change).await
    }

    async fn last_pass(&mut self, paused_at: Instant, max_pause: Duration) -> Result<()> {
        let work = async {
            self.drain().await?;
            "the last pass".clone_into(&mut self.activity);
            self.verified_pass(true).await
        };
        let ended = timeout_at(paused_at + max_pause, work).await;
        ended.map_err(|_| {
            Error::timeout(format!(
                "the pause exceeded --max-pause of {max_pause:?} while waiting for {}",
                self.activity
            ))
        })?
    }

    /// Waits until every load is visible or aborted.
    async fn drain(&mut self) -> Result<()> {
        let show =
            format!("SHOW TRANSACTION FROM `{}` WHERE status != \"VISIBLE\" AND status != \"ABORTED\"", self.name());
        "open loads".clone_into(&mut self.activity);
        while let Some(load) = self.link.source.query(&show).await?.pop() {
            self.activity = format!("load {}, which is {}", load.get("Label"), load.get("TransactionStatus"));
            sleep(DRAIN_POLL).await;
        }
        Ok(())
    }

    async fn verified_pass(&mut self, in_pause: bool) -> Result<()> {
        let source = Before::read(&mut self.link).await?;
        let pass = self.link.pass().await?;
        let verified =
            self.verified.round(&mut self.link, &source, if in_pause { Goal::Final } else { Goal::CatchUp }).await?;
        let pass = VerifiedPass { pass, in_pause, verified };
        self.link.source.tell(&pass.line(self.passes.len() + 1));
        self.passes.push(pass);
        Ok(())
    }
}

async fn alter_in_time(cluster: &mut Cluster, database: &str, change: &Change) -> Result<()> {
    let late = format!("the {} did not answer within {} s", cluster.role, ALTER_TIMEOUT.as_secs());
    timeout(ALTER_TIMEOUT, alter(cluster, database, change)).await.map_err(|_| Error::timeout(late))?
}
