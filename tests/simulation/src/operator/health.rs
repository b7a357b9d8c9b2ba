//! `SHOW PROC "/protection"` against `docs/health.md`. The invariant `health`: it reports what is wrong. The invariant
//! `false alarm`: it reports nothing else.

use super::steps::Taken;
use super::{LONGEST_PAUSE_MS, Operator, now, parse_time};
use crate::checks::Check;
use crate::model::policy::duration_ms;
use crate::model::snapshots::Snapshot;
use crate::model::{DAY_MS, LONG_JUMP_MS, MAX_SKEW_MS, Model};
use crate::sql::Row;
use crate::world::{MINUTE_MS, REPOSITORIES, repository_named};
use anyhow::{Result, ensure};

/// Without an active schedule, a backup is overdue at this age.
const UNSCHEDULED_MS: u64 = 36 * 60 * MINUTE_MS;
/// Schedules and listings count in whole seconds.
const ROUNDING_MS: u64 = 2_000;

/// Whether a row of SHOW BACKUP SCHEDULES covers a database.
pub(super) fn covers(schedule: &Row, database: &str) -> bool {
    ["*", database].contains(&schedule["Database"].as_str())
}

/// The time between two runs, and how late a run may be.
fn interval_and_grace_ms(schedule: &Row) -> (u64, u64) {
    let interval_ms = match schedule["Schedule"].strip_prefix("EVERY ") {
        Some(interval) => duration_ms(interval).expect("an interval"),
        None if schedule["Schedule"].contains("* * * * *") => MINUTE_MS,
        None => DAY_MS,
    };
    (interval_ms, MINUTE_MS.max(interval_ms / 2))
}

/// One database's row, with what is needed to judge it.
struct Verdict<'a> {
    model: &'a Model,
    row: &'a Row,
    cluster: &'static str,
    database: usize,
    schedules: Vec<&'a Row>,
    sent_ms: u64,
}

impl Verdict<'_> {
    fn has(&self, cause: &str) -> bool {
        self.row["Cause"].contains(cause)
    }

    /// The backup that the row relies on.
    fn backup(&self) -> Option<&Snapshot> {
        let label = Some(&self.row["Snapshot"]).filter(|label| *label != "NULL")?;
        self.model.find(repository_named(&self.row["Repository"]), label)
    }

    fn active(&self) -> impl Iterator<Item = &Row> {
        self.schedules.iter().copied().filter(|schedule| schedule["State"] == "ACTIVE")
    }

    /// When the last statement with this part ended, or 0.
    fn last_ms(&self, part: &str) -> u64 {
        self.model.sent(self.cluster, part, 0).last().and_then(|statement| statement.ended_ms).unwrap_or(0)
    }

    fn check_damage(&self) -> Result<()> {
        let (&Verdict { model, row, sent_ms, .. }, is_ok) = (self, self.row["Status"] == "OK");
        let Some(backup) = self.backup().filter(|backup| backup.existed_since(sent_ms)) else {
            let may_be_empty =
                model.databases[self.database].during(sent_ms, now()).iter().any(|state| state.tables.is_empty());
            ensure!(
                !is_ok || (row["Snapshot"] == "NULL" && may_be_empty),
                "health: there is no backup to rely on: {row:?}"
            );
            return Ok(());
        };
        let damage = model.damage_of(backup, u64::MAX).filter(|damage| damage.from_ms < sent_ms);
        let may_be_damaged = model.damage_of(backup, 0).is_some() || model.has_other_damage;
        ensure!(row["Status"] != "DAMAGED" || may_be_damaged, "false alarm: {backup} is intact, but {row:?}");
        // Health reads the info, and knows of other damage from jobs.
        let known =
            model.known_damage_of(backup, self.cluster, sent_ms).or(damage.as_ref().filter(|one| one.is_in_info()));
        match (known, &damage) {
            (Some(known), _) if backup.is_whole() => {
                ensure!(
                    !is_ok && (self.has("DAMAGED") || self.has("UNREADABLE")),
                    "health: {known} is damaged, but {row:?}"
                );
                Check::HealthDamaged.passed();
            }
            (_, Some(_)) if is_ok => Check::Healthy.excuse("no verification has read the damaged object yet"),
            _ if is_ok => Check::Healthy.passed(),
            _ => {}
        }
        Ok(())
    }

    /// Known damage in any of the database's snapshots and segments counts, in the repositories that the row covers.
    fn check_history(&self) -> Result<()> {
        let (&Verdict { model, row, cluster, sent_ms, .. }, Some(backup)) = (self, self.backup()) else {
            return Ok(());
        };
        let names = self.active().chain([row]).map(|one| &one["Repository"]).chain([&row["CopyRepository"]]);
        let mut repositories = names.filter(|name| REPOSITORIES.contains(&name.as_str()));
        let known =
            repositories.find_map(|name| model.known_damage_in_history(name, &backup.info.source, cluster, sent_ms));
        if let Some(known) = known {
            ensure!(row["Verdict"] != "SAFE", "health: {known} is known to be damaged, but {row:?}");
            if known.repository != backup.repository || !backup.needs.contains(&known.path) {
                Check::HealthHistory.passed();
            }
        }
        Ok(())
    }

    fn check_age(&self) -> Result<()> {
        let Some(backup) = self.backup().and_then(|backup| self.model.original(&backup.label)) else { return Ok(()) };
        let (row, slack_ms) = (self.row, 2 * self.model.tolerance_ms() + ROUNDING_MS);
        let finished_ms = parse_time(&row["LastBackup"])?.min(backup.seen_ms.unwrap_or(u64::MAX));
        let deadline_ms = |schedule: &Row, since_ms: u64| {
            let (interval_ms, grace_ms) = interval_and_grace_ms(schedule);
            since_ms + interval_ms + grace_ms
        };
        // A schedule owes no run from before it was created, altered or resumed.
        let latest_ms =
            |one: &Row| deadline_ms(one, finished_ms.max(self.last_ms(&format!("SCHEDULE {}", one["Name"]))));
        if self.sent_ms > self.active().map(latest_ms).min().unwrap_or(finished_ms + UNSCHEDULED_MS) + slack_ms {
            ensure!(self.has("OVERDUE") && row["Status"] != "OK", "health: the backup is overdue, but {row:?}");
            Check::HealthOverdue.passed();
        }
        if row["Status"] != "OVERDUE" {
            return Ok(());
        }
        let age_ms = (now() + slack_ms).saturating_sub(backup.written_ms);
        let late = Vec::from_iter(self.active().filter(|schedule| age_ms > interval_and_grace_ms(schedule).1));
        // A longer interval does not excuse a run that was missed before it.
        let was_altered = age_ms > MINUTE_MS
            && self.active().any(|one| self.last_ms(&format!("SCHEDULE {} EVERY", one["Name"])) > backup.written_ms);
        ensure!(
            was_altered || !late.is_empty() || age_ms > UNSCHEDULED_MS,
            "false alarm: the backup is recent, but {row:?}"
        );
        let owes_nothing = |schedule: &&Row| {
            let altered_ms = self.last_ms(&format!("SCHEDULE {} EVERY", schedule["Name"]));
            altered_ms < backup.written_ms + MINUTE_MS && now() + slack_ms < deadline_ms(schedule, altered_ms)
        };
        ensure!(
            late.is_empty() || !late.iter().all(owes_nothing),
            "false alarm: no run of the new interval was due: {row:?}"
        );
        Ok(())
    }

    /// Whether anything has happened that can lead to this cause. [`Operator::check_all_clear`] is stricter.
    fn explains(&self, cause: &str) -> bool {
        let (model, known) = (self.model, &self.model.databases[self.database]);
        let was_sent = |part, since_ms| model.was_sent(self.cluster, part, since_ms);
        let had_faults = model.storms.disturbed(0, u64::MAX) || model.may_have_damage();
        let last =
            model.snapshots.iter().rfind(|one| !one.is_copy && model.database_of(&one.label) == Some(self.database));
        match cause {
            "DAMAGED" => model.may_have_damage(),
            "UNPROTECTED" => {
                let is_protected =
                    last.is_some_and(|one| one.is_whole() && one.seen_ms.is_some_and(|ms| ms <= self.sent_ms));
                !is_protected || known.was_dropped() || model.has_rolled_back
            }
            "OVERDUE" => self.row["Status"] != "WARNING" || (self.row["CopyStatus"] == "FAILING" && had_faults),
            "PAUSED" => {
                self.active().count() < self.schedules.len()
                    || was_sent("PAUSE ", self.sent_ms.saturating_sub(LONGEST_PAUSE_MS + model.tolerance_ms()))
            }
            "CANCELLED" => was_sent("CANCEL BACKUP", 0) || was_sent("CANCEL VERIFY", 0) || model.has_rolled_back,
            "UNAVAILABLE" => model.has_lost_tablets || model.storms.disturbed(self.sent_ms, u64::MAX),
            "SET_ASIDE" => model.has_rolled_back || model.has_lost_tablets,
            "CLOCK" => model.clock_error_ms > MAX_SKEW_MS || model.storms.skipped_since(0) > LONG_JUMP_MS,
            "UNWRITABLE" | "UNREADABLE" | "STALLED" => had_faults || was_sent("max_bytes_per_second", 0),
            _ => false,
        }
    }
}

impl Operator<'_> {
    pub(super) async fn check_health(&self) -> Taken {
        self.health().await.map(|_| Some(()))
    }

    /// The checked rows of the databases that the model knows.
    pub(super) async fn health(&self) -> Result<Vec<Row>> {
        let (schedules, sent_ms) = (self.schedules().await?, now());
        let (rows, model, mut known) = (self.sql.rows("SHOW PROC '/protection'").await?, self.model(), Vec::new());
        for row in rows {
            let Some(database) = model.database_named(self.cluster.name, &row["DbName"], sent_ms, now()) else {
                continue;
            };
            let schedules = schedules.iter().filter(|schedule| covers(schedule, &row["DbName"])).collect();
            let verdict =
                Verdict { model: &model, row: &row, cluster: self.cluster.name, database, schedules, sent_ms };
            verdict.check_damage()?;
            verdict.check_history()?;
            verdict.check_age()?;
            let causes = Vec::from_iter(row["Cause"].split_terminator(','));
            ensure!(
                !causes.is_empty() || ["OK", "EMPTY"].contains(&row["Status"].as_str()),
                "false alarm: no cause in {row:?}"
            );
            ensure!(
                causes.is_empty() == ["SAFE", "EMPTY"].contains(&row["Verdict"].as_str()),
                "health: the verdict disagrees: {row:?}"
            );
            // Almost any step can cause these two, so they are left to the check after the faults.
            for cause in causes.into_iter().filter(|cause| !["FAILING", "INCOMPLETE"].contains(cause)) {
                ensure!(verdict.explains(cause), "false alarm: nothing explains {cause} in {row:?}");
                Check::Alarm.passed();
            }
            known.push(row);
        }
        Ok(known)
    }

    /// Once the faults have stopped and its schedules have run again, a database is OK, unless its repositories have damage.
    pub(crate) async fn check_all_clear(&self) -> Result<()> {
        if self.model().has_rolled_back {
            self.dismiss_set_aside_rows().await?;
        }
        if !self.remaining_alarms().await?.is_empty() && self.model().may_have_damage() {
            // Only a verification notices that damage has gone.
            for repository in REPOSITORIES {
                self.run_verification(&format!("VERIFY REPOSITORY {repository} PROPERTIES ('mode' = 'full')")).await?;
            }
            self.run_schedules().await?;
        }
        let began_ms = now();
        self.until_done("no alarm is left", LONGEST_PAUSE_MS, async || {
            let Some(row) = self.remaining_alarms().await?.pop() else { return Ok(None) };
            ensure!(now() < began_ms + 3 * LONGEST_PAUSE_MS, "false alarm: the faults have stopped, but {row:?}");
            Ok(Some(format!("{row:?}")))
        })
        .await
    }

    /// Rows that a metadata recovery has set aside are an alarm until the operator decides about them.
    async fn dismiss_set_aside_rows(&self) -> Result<()> {
        let (rows, dismissed) = self
            .retry("set-aside rows are dismissed", async || {
                Ok((self.health().await?, self.sql.rows("DISMISS SET ASIDE ROWS").await?))
            })
            .await?;
        for row in rows.iter().filter(|row| dismissed.iter().any(|table| table["Database"] == row["DbName"])) {
            ensure!(row["Cause"].contains("SET_ASIDE"), "health: {dismissed:?} were set aside, but {row:?}");
            Check::HealthSetAside.passed();
        }
        Ok(())
    }

    /// The rows of the scheduled databases that are not OK, and have no lasting reason for that.
    async fn remaining_alarms(&self) -> Result<Vec<Row>> {
        let (schedules, rows) =
            self.retry("health is shown", async || Ok((self.schedules().await?, self.health().await?))).await?;
        let (model, mut alarms) = (self.model(), Vec::new());
        for row in rows {
            let own = Vec::from_iter(schedules.iter().filter(|schedule| covers(schedule, &row["DbName"])));
            let is_used = |name: &&str| {
                row["CopyRepository"] != "NULL" || own.iter().chain([&&row]).any(|one| one["Repository"] == *name)
            };
            match REPOSITORIES.into_iter().filter(is_used).find_map(|name| model.lasting_damage(name)) {
                _ if own.is_empty() => {}
                _ if ["", "CLOCK"].contains(&row["Cause"].as_str()) => Check::AllClear.passed(),
                Some(damage) => Check::AllClear.excuse_for(damage),
                None if model.has_other_damage => Check::AllClear.excuse("an interrupted job has left damage"),
                None if row["Cause"].starts_with("FAILING") && row["DrillStatus"] == "FAILED" => {
                    Check::AllClear.excuse("a failed drill is not due again yet")
                }
                None if row["Cause"].starts_with("CANCELLED") && row["Detail"].contains("drill was cancelled") => {
                    Check::AllClear.excuse("a cancelled drill is not due again yet")
                }
                None => alarms.push(row),
            }
        }
        Ok(alarms)
    }
}
