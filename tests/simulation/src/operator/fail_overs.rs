//! Freezes or cuts off the leader while a job is held in each of its states. The invariant `fail-over`: the next leader
//! finishes the same job with the right rows, and the old leader's return changes nothing.

use super::{Operator, Step, now};
use crate::cluster::{Node, Role};
use crate::model::Request;
use crate::os::events;
use crate::os::network::{self, Trouble};
use crate::sql::{Client, Row};
use crate::trace;
use anyhow::{Context, Result, ensure};

/// The names of files in `job_hold_dir`. With `.begun`, the state's tasks are running when the leader is lost.
const BACKUP: &str = "PENDING SNAPSHOTING SNAPSHOTING.begun UPLOAD_SNAPSHOT UPLOADING UPLOADING.begun \
                      SAVE_META SAVE_META.begun UPLOAD_INFO UPLOAD_INFO.begun";
const RESTORE: &str =
    "PENDING SNAPSHOTING SNAPSHOTING.begun DOWNLOAD DOWNLOADING DOWNLOADING.begun COMMIT COMMIT.begun COMMITTING";
/// How long the old leader gets to do harm after its return.
const AFTERMATH_MS: u64 = 500;

#[derive(Debug, Clone, Copy)]
pub(crate) enum LeaderFault {
    Frozen,
    /// It still reaches the storage.
    CutOff,
}

impl Operator<'_> {
    pub(crate) async fn lose_leader_in_each_state(&self, fault: LeaderFault) -> Result<()> {
        let ((database, state), repository) = (self.any_database(), self.any_repository());
        for hold in BACKUP.split_whitespace() {
            self.attempt(Step::Insert).await?;
            let label = self.new_name('b');
            self.model().requests.insert(label.clone(), Request { database, repository, sent_ms: now(), only: None });
            let statement = format!("BACKUP SNAPSHOT {}.{label} TO {repository}", state.name);
            self.lose_leader(fault, hold, self.send(&statement)).await?;
            let snapshot = self.model().stored(repository, &label).cloned();
            self.restore_snapshot(&snapshot.with_context(|| format!("fail-over: {label} is gone"))?).await?;
            self.wait_for_jobs().await?;
        }
        for hold in RESTORE.split_whitespace() {
            self.lose_leader(fault, hold, self.restore_any_snapshot()).await?;
        }
        self.verify_everything(0).await
    }

    async fn leader(&self) -> Result<&Node> {
        let rows = self.retry("frontends are listed", async || Ok(self.sql.rows("SHOW FRONTENDS").await?)).await?;
        let leads =
            |node: &&Node| rows.iter().any(|row| row["IsMaster"] == "true" && row["Host"] == node.machine.to_string());
        self.cluster.of(Role::Frontend).find(leads).context("liveness: no frontend leads")
    }

    async fn lose_leader(
        &self,
        fault: LeaderFault,
        hold: &str,
        submit: impl Future<Output = Result<Option<()>>>,
    ) -> Result<()> {
        let (leader, file, state) =
            (self.leader().await?, self.cluster.job_hold_dir().join(hold), hold.trim_end_matches(".begun"));
        let others = self.cluster.of(Role::Frontend).map(|node| node.machine).filter(|other| *other != leader.machine);
        let sql = Client::new(self.cluster.name, others.collect());
        std::fs::write(&file, "")?;
        submit.await?.context("fail-over: there was no job to start")?;
        let before = self.wait_for_state(&sql, state).await?;
        self.set_fault(fault, leader, true);
        self.until("another frontend leads", async || {
            let is_new = |row: &Row| row["IsMaster"] == "true" && row["Host"] != leader.machine.to_string();
            Ok((!sql.rows("SHOW FRONTENDS").await?.iter().any(is_new)).then(String::new))
        })
        .await?;
        self.wait_for_state(&sql, state).await?;
        std::fs::remove_file(&file)?;
        self.wait_for_state(&sql, "FINISHED").await?;
        self.set_fault(fault, leader, false);
        self.wait_until_formed().await?;
        events::sleep(AFTERMATH_MS).await;
        let after = self.wait_for_state(&sql, "FINISHED").await?;
        let is_same = ["JobId", "CreateTime"].iter().all(|column| before[*column] == after[*column]);
        ensure!(is_same, "fail-over: {before:?} has become {after:?}");
        trace::count(format!("finished: {} in {hold} under a leader that is {fault:?}", after["Kind"]));
        self.wait_for_jobs().await
    }

    /// Waits until the newest job is in this state.
    async fn wait_for_state(&self, sql: &Client, state: &str) -> Result<Row> {
        let mut job = Row::new();
        self.until(&format!("the job is in {state}"), async || {
            job = sql.rows("SHOW PROC '/jobs/list/limit=1'").await?.pop().context("fail-over: the job is gone")?;
            ensure!(
                job["State"] == state || !super::restores::has_ended(&job),
                "fail-over: expected {state}, found {job:?}"
            );
            Ok((job["State"] != state).then(|| format!("{job:?}")))
        })
        .await?;
        Ok(job)
    }

    fn set_fault(&self, fault: LeaderFault, leader: &Node, is_active: bool) {
        trace::note(format_args!("{} is {fault:?}: {is_active}", leader.machine));
        match fault {
            LeaderFault::Frozen => leader.set_frozen(is_active),
            LeaderFault::CutOff => {
                for peer in self.cluster.nodes.iter().filter(|peer| peer.machine != leader.machine) {
                    network::set_trouble(leader.machine, peer.machine, is_active.then_some(Trouble::Cut));
                    network::set_trouble(peer.machine, leader.machine, is_active.then_some(Trouble::Cut));
                }
            }
        }
    }
}
