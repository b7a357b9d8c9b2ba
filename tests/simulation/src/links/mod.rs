//! Breaks some links of a cluster with host names and two brokers, while statements, jobs and the archive run.
//!
//! The invariants are `recovery` (work goes on within the times of `docs/network.md`), `handover` (the leadership moves
//! when it has to, and only then), `blame` (only broken links are named) and `rows`.

mod fault;
mod work;

use crate::cluster::{Cluster, Node, Role};
use crate::os::network::Trouble;
use crate::os::{events, names};
use crate::random::Random;
use crate::sql::Client;
use crate::trace;
use anyhow::{Context, Result, ensure};
use fault::{FAULTS, Fault, Party, Victims};
use futures::future::try_join_all;
use std::ops::RangeInclusive;
use std::path::Path;
use work::Work;

const STATEMENTS_WITHIN_MS: u64 = 15_000;
const WITH_HANDOVER_MS: u64 = 30_000;
const JOBS_WITHIN_MS: u64 = 60_000;
/// How long the jobs have run when the fault begins.
const HEAD_START_MS: u64 = 1_500;
/// Long enough for a second handover, which must not happen.
const INTERMITTENT_MS: u64 = 150_000;
/// Enough to form the cluster, to start the archive, or to archive the last commit.
const SETTLE_MS: u64 = 12_000;

struct Run<'a> {
    victims: Victims<'a>,
    fault: Fault,
    work: Work,
    random: Random,
}

pub(crate) async fn run(root: &Path, seed: u64) -> Result<()> {
    let (random, (fault, moves)) = (Random::new(), FAULTS[seed as usize % FAULTS.len()].clone());
    let mut cluster = Cluster::with_brokers("a", 1, root, 50, 2)?;
    cluster.nodes.iter_mut().for_each(|node| node.host = names::name_of(node.machine));
    cluster.form().await?;
    events::sleep(SETTLE_MS / 2).await;
    let (sql, is_direct) = (cluster.client(), matches!(fault, Fault::Between(Party::Backend, Party::Storage, _)));
    work::prepare(&sql, if is_direct { "S3" } else { "BROKER gate" }, random.between(2, 3)).await?;
    events::sleep(SETTLE_MS / 2).await;
    // After this, all nodes have talked to each other.
    let links = sql.rows("SHOW PROC '/links'").await?;
    ensure!(links.is_empty(), "blame: no link is broken, but there are {links:?}");
    let (leader, any) =
        (leader(&cluster, &sql).await.context("nobody leads")?, |role| random.any(cluster.of(role)).expect("a node"));
    let victims = Victims { cluster: &cluster, leader, backend: any(Role::Backend), broker: any(Role::Broker) };
    let run = Run { victims, fault, work: Work::default(), random };
    let users =
        cluster.of(Role::Frontend).map(|frontend| run.work.use_frontend(&cluster, frontend, run.has_path(frontend)));
    futures::try_join!(try_join_all(users), Box::pin(run.endure(moves))).with_context(|| format!("{fault:?}"))?;
    trace::count(format!("fault: {fault:?}"));
    run.check_aftermath(&sql).await
}

async fn leader<'a>(cluster: &'a Cluster, sql: &Client) -> Option<&'a Node> {
    let rows = sql.rows("SHOW FRONTENDS").await.ok()?;
    cluster.nodes.iter().find(|node| rows.iter().any(|row| row["IsMaster"] == "true" && row["Host"] == node.host))
}

async fn in_time(what: &str, limit_ms: u64, work: impl Future<Output = Result<()>>) -> Result<()> {
    events::within(limit_ms, Box::pin(work))
        .await
        .with_context(|| format!("recovery: {what} took over {limit_ms} ms"))?
}

impl Run<'_> {
    /// Whether statements through this frontend can work under the fault.
    fn has_path(&self, frontend: &Node) -> bool {
        frontend.machine != self.victims.leader.machine
            || !matches!(self.fault, Fault::Between(Party::Leader, Party::Cluster, _))
    }

    /// A client of the frontends that did not lead at first.
    fn client(&self) -> Client {
        let Victims { cluster, leader, .. } = self.victims;
        Client::new(
            cluster.name,
            cluster.of(Role::Frontend).map(|node| node.machine).filter(|one| *one != leader.machine).collect(),
        )
    }

    async fn endure(&self, moves: RangeInclusive<usize>) -> Result<()> {
        let is_steady = !matches!(self.fault, Fault::Intermittent(..));
        let (start_ms, lasts_ms) =
            (events::now() + HEAD_START_MS, if is_steady { JOBS_WITHIN_MS } else { INTERMITTENT_MS });
        let (limit_ms, end_ms) = (HEAD_START_MS + lasts_ms, start_ms + lasts_ms);
        let (.., leaders) = futures::try_join!(
            in_time("BACKUP", limit_ms, async { work::back_up(&self.client(), "during").await }),
            in_time("RESTORE", limit_ms, async { work::restore(&self.client(), "bulk", "manual", "restored").await }),
            in_time("the archive", limit_ms, work::await_archive()),
            self.strike(is_steady, end_ms),
            self.leaders_until(end_ms),
        )?;
        ensure!(moves.contains(&(leaders.len() - 1)), "handover: the leaders were {leaders:?}");
        let allowed_ms = match self.fault {
            Fault::Names(_) | Fault::Between(.., Trouble::Slow(_)) => 0,
            Fault::Intermittent(..) => u64::MAX,
            Fault::Between(..) => start_ms + if leaders.len() > 1 { WITH_HANDOVER_MS } else { STATEMENTS_WITHIN_MS },
        };
        self.check_blame().await?;
        self.victims.set(self.fault, false);
        self.work.is_over.set(true);
        // Statements that hang end now, and are recorded as slow.
        events::sleep(SETTLE_MS).await;
        let late = self
            .work
            .bad
            .borrow()
            .iter()
            .find(|(at_ms, _)| *at_ms > allowed_ms)
            .map(|(at_ms, what)| (at_ms.saturating_sub(start_ms), what.clone()));
        ensure!(late.is_none(), "recovery: so many milliseconds into the fault, {late:?}");
        Ok(())
    }

    async fn strike(&self, is_steady: bool, end_ms: u64) -> Result<()> {
        events::sleep(HEAD_START_MS).await;
        for is_active in [true, false]
            .into_iter()
            .cycle()
            .take_while(|is_active| events::now() < end_ms && (*is_active || !is_steady))
        {
            self.victims.set(self.fault, is_active);
            events::sleep(self.random.between(2_000, 25_000)).await;
        }
        Ok(())
    }

    async fn leaders_until(&self, end_ms: u64) -> Result<Vec<&str>> {
        let (sql, mut leaders) = (self.client(), vec![self.victims.leader.host.as_str()]);
        while events::now() < end_ms {
            leaders.extend(leader(self.victims.cluster, &sql).await.map(|node| node.host.as_str()));
            events::sleep(2_000).await;
        }
        leaders.dedup();
        Ok(leaders)
    }

    async fn check_blame(&self) -> Result<()> {
        let rows = self.client().rows("SHOW PROC '/links'").await?;
        let machine = |name: &str| {
            let node = self.victims.cluster.nodes.iter().find(|node| node.grpc_address() == name);
            node.map_or(events::OUTSIDE.machine, |node| node.machine)
        };
        let is_only_slow = matches!(self.fault, Fault::Between(.., Trouble::Slow(_)));
        let broken = if is_only_slow { Vec::new() } else { self.victims.links(self.fault) };
        let wrong = rows.iter().find(|row| !broken.contains(&(machine(&row["From"]), machine(&row["To"]))));
        ensure!(wrong.is_none(), "blame: this link works: {wrong:?}");
        ensure!(
            !rows.is_empty() || broken.is_empty() || matches!(self.fault, Fault::Intermittent(..)),
            "blame: no link is named"
        );
        Ok(())
    }

    /// The links count as good again, and the backups and the archive have the right rows.
    async fn check_aftermath(&self, sql: &Client) -> Result<()> {
        let links = sql.rows("SHOW PROC '/links'").await?;
        ensure!(links.iter().all(|row| row["Cause"] == "STALLED"), "blame: all is mended, but there are {links:?}");
        in_time("a later RESTORE", JOBS_WITHIN_MS, work::restore(sql, "bulk", "manual", "later")).await?;
        work::check_bulk(sql, "restored").await?;
        work::check_bulk(sql, "later").await?;
        in_time("a RESTORE of the archive", JOBS_WITHIN_MS, work::restore(sql, "live", "safe", "archived")).await?;
        self.work.check_rows(sql, "archived").await
    }
}
