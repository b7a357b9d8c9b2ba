//! Notifications, and the invariant `events`: a backup is announced as finished if and only if it has finished.
//! The invariant `false alarm` for events: each has a cause.

use super::Operator;
use super::steps::Taken;
use crate::checks::Check;
use crate::model::statements::{ANY_CLUSTER, Statement};
use crate::model::{MAX_SKEW_MS, Model};
use crate::webhook;
use crate::world::MINUTE_MS;
use anyhow::{Result, bail, ensure};
use serde_json::Value;

fn definition(name: &str) -> String {
    format!("CREATE NOTIFICATION {name} URL 'http://{}/{name}'", webhook::MACHINE)
}

impl Operator<'_> {
    /// The notification that exists from the start, in the clusters that have one.
    fn permanent(&self) -> String {
        format!("journal_{}", self.cluster.name)
    }

    pub(super) async fn subscribe(&self) -> Result<()> {
        self.send(&definition(&self.permanent())).await.map(drop)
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
            let backups = model.snapshots.iter().filter(|one| one.seen_ms.is_some());
            backups.filter(|one| is_own(&one.label)).map(|one| one.label.clone()).collect()
        };
        self.until("every event is delivered", async || {
            let rows = self.sql.rows("SHOW NOTIFICATIONS").await?;
            Ok(rows.into_iter().find(|row| row["Pending"] != "0").map(|row| format!("{row:?}")))
        })
        .await?;
        let (messages, model) = (webhook::messages(), self.model());
        let ends = messages.iter().filter(|message| message["type"] == "finished").map(|message| &message["data"]);
        let backups = ends.filter(|data| data["job_kind"] == "backup" && data["notification"] == self.permanent());
        let announced: Vec<&str> = backups.filter_map(|data| data["label"].as_str()).collect();
        let wrong = announced.iter().find(|label| model.original(label).is_none() || model.failed.contains(**label));
        if let Some(wrong) = wrong {
            ensure!(model.has_rolled_back, "events: the backup {wrong} was announced, but has not finished");
            Check::Announced.excuse("a metadata import may have cancelled a backup that was announced");
        }
        for label in finished {
            match announced.contains(&label.as_str()) {
                true => Check::Announced.passed(),
                false if model.has_rolled_back => Check::Announced.excuse("a metadata import may have lost an event"),
                false => bail!("events: the backup {label} has finished, but no event says so"),
            }
        }
        Ok(())
    }

    /// Drops a database that the recommended schedule has backed up. Two more runs must announce that exactly once.
    pub(crate) async fn check_vanished_database(&self) -> Result<()> {
        let name = self.new_name('v');
        self.insist(&format!("CREATE DATABASE IF NOT EXISTS {name}")).await?;
        self.insist(&format!("CREATE TABLE IF NOT EXISTS {name}.t (k INT) DISTRIBUTED BY HASH(k) BUCKETS 1")).await?;
        self.run_schedules().await?;
        self.insist(&format!("DROP DATABASE {name} FORCE")).await?;
        if !self.model().snapshots.iter().any(|one| one.info.database == name) {
            return Ok(());
        }
        self.run_schedules().await?;
        self.run_schedules().await?;
        self.check_notifications().await?;
        let mut events = webhook::messages();
        events.retain(|one| {
            one["type"] == "shrunk"
                && one["data"]["database"] == name
                && one["data"]["notification"] == self.permanent()
        });
        ensure!(events.len() == 1, "events: {name} has vanished, but the events are {events:?}");
        Check::Vanished.passed();
        Ok(())
    }

    /// Every alarming event so far has a cause. The ends of failed jobs are judged with those jobs.
    pub(crate) fn check_alarms(&self) -> Result<()> {
        let model = self.model();
        for message in webhook::messages().iter().filter(|one| one["data"]["notification"] == self.permanent()) {
            let at_ms = message["timestamp"]
                .as_str()
                .unwrap_or_default()
                .parse::<jiff::Timestamp>()?
                .as_millisecond()
                .cast_unsigned();
            let (data, latest_ms) = (&message["data"], at_ms + model.tolerance_ms());
            let text = message["text"].as_str().unwrap_or_default();
            let (check, has_cause) = match message["type"].as_str().unwrap_or_default() {
                "weakened" => (Check::Weakened, self.has_weakened(&model, data, at_ms)),
                "damaged" if text.contains("tablet(s) cannot be read") => (
                    Check::Alarm,
                    model.has_lost_tablets
                        || model.storms.disturbed(at_ms.saturating_sub(model.tolerance_ms()), latest_ms),
                ),
                "damaged" if text.contains("SET ASIDE") => {
                    (Check::Alarm, model.has_rolled_back || model.has_lost_tablets)
                }
                "shrunk" if data["job_id"].is_null() => {
                    let name = data["database"].as_str().unwrap_or_default();
                    let mut states = Vec::from_iter(
                        model
                            .databases
                            .iter()
                            .filter(|one| one.cluster == self.cluster.name)
                            .flat_map(|one| one.during(at_ms.saturating_sub(model.tolerance_ms()), latest_ms)),
                    );
                    // The databases that restores create are not in the model, and are all dropped.
                    states.retain(|state| state.name == name);
                    (Check::Alarm, states.is_empty() || states.iter().any(|state| state.tables.is_empty()))
                }
                "damaged" => (Check::Alarm, model.may_have_damage()),
                "shrunk" => (Check::Alarm, model.may_have_lost_rows(data["label"].as_str().unwrap_or_default())),
                "stalled" => (Check::Alarm, model.storms.disturbed(0, latest_ms) || model.may_have_damage()),
                // Retention may have expired all the backups that the imported metadata knows.
                "overdue"
                    if text.contains("recent backups are gone") && model.had_imported(self.cluster.name, latest_ms) =>
                {
                    (Check::Alarm, true)
                }
                "overdue" => (Check::Alarm, self.may_have_been_overdue(&model, latest_ms)),
                _ => continue,
            };
            ensure!(has_cause, "false alarm: nothing explains {message}");
            check.passed();
        }
        Ok(())
    }

    /// Whether a statement that `docs/backup-log.md` counts as weakening was under way at the time of the event.
    fn has_weakened(&self, model: &Model, data: &Value, at_ms: u64) -> bool {
        let [label, repository, schedule] =
            ["label", "repository", "schedule"].map(|field| data[field].as_str().unwrap_or_default());
        let weakens = |Statement { text, sent_ms, .. }: &Statement| match text
            .strip_prefix(&format!("ALTER BACKUP SCHEDULE {schedule} "))
        {
            Some(change) => {
                change.starts_with("EVERY")
                    || model.schedules[schedule].policies.iter().any(|one| one.sent_ms == *sent_ms && one.may_weaken)
            }
            None => [
                format!("DROP SNAPSHOT {label} ON {repository}"),
                format!("ALTER SNAPSHOT {label} ON {repository} SET ('hold' = 'false')"),
                format!("PAUSE BACKUP SCHEDULE {schedule}"),
                format!("DROP BACKUP SCHEDULE {schedule}"),
            ]
            .contains(&text.replace("IF EXISTS ", "")),
        };
        let recent = model.sent(self.cluster.name, "", at_ms.saturating_sub(model.tolerance_ms()));
        recent.into_iter().any(|statement| statement.sent_ms <= at_ms + model.tolerance_ms() && weakens(statement))
    }

    /// Without an earlier jump in time or a dropped backup, only a run that is due within minutes can be late, or the copy of an archive.
    fn may_have_been_overdue(&self, model: &Model, at_ms: u64) -> bool {
        let was_sent = |part| model.sent(self.cluster.name, part, 0).iter().any(|one| one.sent_ms + MINUTE_MS < at_ms);
        let may_lag = model.storms.disturbed(at_ms.saturating_sub(2 * MINUTE_MS), at_ms) || model.may_have_damage();
        model.clock_error_ms > MAX_SKEW_MS
            || model.storms.skipped_since(0) - model.storms.skipped_since(at_ms) > 25 * MINUTE_MS
            || model
                .sent(ANY_CLUSTER, &format!("DROP SNAPSHOT {}", self.cluster.name), 0)
                .iter()
                .any(|one| one.sent_ms < at_ms)
            || ["EVERY 20 SECOND", "* * * * *", "EVERY 4 MINUTE"].into_iter().any(was_sent)
            || (may_lag && ["'copy_to' = 'safe'", "'copy_to' = 'offsite'"].into_iter().any(was_sent))
    }
}
