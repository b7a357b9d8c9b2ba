//! Notifications, and the invariant `events`: a backup is announced as finished if and only if it has finished.

use super::Operator;
use super::steps::Taken;
use crate::{trace, webhook};
use anyhow::{Result, bail, ensure};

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
        if !self.is_subscribed {
            return Ok(());
        }
        let is_own = |label: &str| label.starts_with(self.cluster.name);
        let finished: Vec<String> = {
            let model = self.model();
            let backups = model.snapshots.iter().filter(|one| one.finished && !one.is_copy && !one.is_global());
            backups.filter(|one| is_own(&one.label)).map(|one| one.label.clone()).collect()
        };
        self.until("every event is delivered", async || {
            let rows = self.sql.rows("SHOW NOTIFICATIONS").await?;
            Ok(rows.into_iter().find(|row| row["Pending"] != "0").map(|row| format!("{row:?}")))
        })
        .await?;
        let (messages, model) = (webhook::messages(), self.model());
        let ends = messages.iter().filter(|message| message["type"] == "finished").map(|message| &message["data"]);
        let backups = ends.filter(|data| data["job_kind"] == "backup" && data["notification"] == PERMANENT);
        let announced: Vec<&str> = backups.filter_map(|data| data["label"].as_str()).collect();
        let wrong = announced.iter().find(|label| model.original(label).is_none() || model.failed.contains(**label));
        if let Some(wrong) = wrong {
            ensure!(model.has_rolled_back, "events: the backup {wrong} was announced, but has not finished");
            trace::excuse("a metadata import may have cancelled a backup that was announced");
        }
        for label in finished {
            match announced.contains(&label.as_str()) {
                true => trace::count("checked: a finished backup was announced"),
                false if model.has_rolled_back => trace::excuse("a metadata import may have lost an event"),
                false => bail!("events: the backup {label} has finished, but no event says so"),
            }
        }
        Ok(())
    }
}
