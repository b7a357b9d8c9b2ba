//! Notifications, and the invariant `events`: a backup is announced as finished if and only if it has finished.

use super::Operator;
use super::steps::Taken;
use crate::{trace, webhook};
use anyhow::{Context, Result, ensure};

/// Exists from the start, in the clusters that have it.
const PERMANENT: &str = "journal";

fn definition(name: &str) -> String {
    format!("CREATE NOTIFICATION {name} URL 'http://{}/{name}'", webhook::MACHINE)
}

impl Operator<'_> {
    pub(super) async fn subscribe(&self) -> Result<()> {
        self.send(&definition(PERMANENT)).await.map(drop)
    }

    pub(super) async fn change_notification(&self) -> Taken {
        let exists = !self.sql.rows("SHOW NOTIFICATIONS LIKE 'pager'").await?.is_empty();
        let verb = self.random.one_of(["TEST", "DROP"]);
        self.send(&if exists { format!("{verb} NOTIFICATION pager") } else { definition("pager") }).await
    }

    /// Call this when no job is left.
    pub(crate) async fn check_notifications(&self) -> Result<()> {
        let finished: Vec<String> = {
            let model = self.model();
            let own = model.snapshots.iter().filter(|one| one.label.starts_with(self.cluster.name));
            own.filter(|one| one.finished && !one.is_copy && !one.is_global()).map(|one| one.label.clone()).collect()
        };
        let mut is_subscribed = false;
        self.until("every event is delivered", async || {
            let rows = self.sql.rows("SHOW NOTIFICATIONS").await?;
            is_subscribed = rows.iter().any(|row| row["Name"] == PERMANENT);
            Ok(rows.into_iter().find(|row| row["Pending"] != "0").map(|row| format!("{row:?}")))
        })
        .await?;
        let (messages, model) = (webhook::messages(), self.model());
        let ends = messages.iter().filter(|one| one["type"] == "finished" && one["data"]["job_kind"] == "backup");
        let announced = ends.map(|one| one["data"]["label"].as_str().context("a label")).collect::<Result<Vec<_>>>()?;
        let unknown = announced.iter().find(|label| model.original(label).is_none());
        ensure!(unknown.is_none(), "events: {unknown:?} was announced as finished, but no repository got it");
        // An import loses the events that were waiting.
        if is_subscribed && !model.has_rolled_back {
            let silent = finished.iter().find(|label| !announced.contains(&label.as_str()));
            ensure!(silent.is_none(), "events: the backup {silent:?} has finished, but no event says so");
            trace::count("checked: every finished backup was announced");
        }
        Ok(())
    }
}
