//! Backup schedules and their policies.

use super::steps::Taken;
use super::{Operator, now};
use crate::model::retention::{Keep, Policy, RULES, Schedule};
use crate::os::events;
use crate::sql::Row;
use crate::world::{DAY_MS, MINUTE_MS, other_repository};
use anyhow::Result;

/// How long a scheduled backup takes without faults.
const RUN_MS: u64 = 400;

/// Names every `keep_` property, so that the policy replaces the earlier one as a whole.
fn keep_properties(prefix: &str, keep: &Keep) -> Vec<String> {
    let text = |count: u64| if count == 0 { String::new() } else { count.to_string() };
    RULES.iter().zip(keep).map(|((rule, _), count)| format!("'{prefix}keep_{rule}' = '{}'", text(*count))).collect()
}

impl Operator<'_> {
    pub(super) async fn schedules(&self) -> Result<Vec<Row>> {
        Ok(self.sql.rows("SHOW BACKUP SCHEDULES").await?)
    }

    async fn any_schedule(&self) -> Result<Option<String>> {
        Ok(self.random.any(self.schedules().await?).map(|row| row["Name"].clone()))
    }

    fn any_keep(&self) -> Keep {
        // A long run that keeps everything would spend its time on listings.
        let chances = [if self.world.is_long { 100 } else { 70 }, 15, 30, 20, 20, 10];
        chances.map(|percent| if self.random.percent(percent) { self.random.between(1, 3) } else { 0 })
    }

    /// Tells the model of a new policy, and returns its properties.
    fn propose_policy(&self, name: &str, keep: Keep) -> Vec<String> {
        let (copies, keeps_after_loss) = (self.random.percent(50), self.random.percent(80));
        let copy_keep = if copies { self.any_keep() } else { Keep::default() };
        let interval = self.random.percent(55).then(|| self.random.one_of(["1 SECOND", "10 SECOND"]));
        let (retention, retention_ms) =
            self.random.one_of([("1 MINUTE", MINUTE_MS), ("3 DAY", 3 * DAY_MS), ("", 35 * DAY_MS)]);
        let (archive_ms, mut model) = (interval.map(|_| retention_ms), self.model());
        let schedule = model.schedules.get_mut(name).expect("a schedule of the operator");
        schedule.policies.push(Policy {
            keep,
            copies,
            copy_keep,
            keeps_after_loss,
            archive_ms,
            sent_ms: now(),
            replaced_ms: None,
        });
        let target = if copies { other_repository(schedule.repository) } else { "" };
        let optional = |key: &str, value: &str, percent| {
            format!("'{key}' = '{}'", if self.random.percent(percent) { value } else { "" })
        };
        let others = vec![
            format!("'copy_to' = '{target}'"),
            format!("'continuous' = '{}'", interval.unwrap_or_default()),
            format!("'continuous_retention' = '{retention}'"),
            optional("full_every", "3", 20),
            optional("verify_every", "7 DAY", 20),
            optional("drill_every", "7 DAY", 15),
            optional("keep_after_loss", "0", if keeps_after_loss { 0 } else { 100 }),
        ];
        [keep_properties("", &keep), keep_properties("copy_", &copy_keep), others].concat()
    }

    pub(super) async fn create_schedule(&self) -> Taken {
        if self.schedules().await?.len() >= if self.world.is_long { 2 } else { 3 } {
            return Ok(None);
        }
        let timing = self.random.one_of(["EVERY 20 SECOND", "CRON '* * * * *'", "EVERY 1 HOUR", "CRON '@daily'"]);
        self.schedule(timing, self.any_keep()).await
    }

    /// A daily backup that keeps days, weeks and months.
    pub(crate) async fn create_daily_schedule(&self) -> Result<()> {
        let some = |most| self.random.between(1, most);
        self.schedule("CRON '30 2 * * *'", [0, 0, some(7), some(4), some(6), some(2) - 1]).await.map(drop)
    }

    async fn schedule(&self, timing: &str, keep: Keep) -> Taken {
        let (name, repository, zone_hours) = (self.new_name('s'), self.any_repository(), self.random.one_of([0, 8]));
        let schedule = Schedule {
            cluster: self.cluster.name,
            repository,
            zone_hours,
            policies: Vec::new(),
            was_rolled_back: false,
        };
        self.model().schedules.insert(name.clone(), schedule);
        let mut properties = self.propose_policy(&name, keep);
        properties.retain(|property| !property.ends_with("''"));
        properties.push(format!("'time_zone' = '+0{zone_hours}:00'"));
        let subject = match self.random.percent(20) {
            true => "ALL DATABASES".to_owned(),
            false => format!("DATABASE {}", self.any_database().1.name),
        };
        let properties = properties.join(", ");
        self.send(&format!(
            "CREATE BACKUP SCHEDULE {name} FOR {subject} TO {repository} {timing} PROPERTIES ({properties})"
        ))
        .await
    }

    pub(super) async fn alter_schedule(&self) -> Taken {
        match self.any_schedule().await? {
            Some(name) => self.set_policy(&name, self.any_keep()).await,
            None => Ok(None),
        }
    }

    pub(super) async fn set_policy(&self, name: &str, keep: Keep) -> Taken {
        let properties = self.propose_policy(name, keep).join(", ");
        self.send(&format!("ALTER BACKUP SCHEDULE {name} SET ({properties})")).await?;
        let mut model = self.model();
        let earlier = model.schedules.get_mut(name).into_iter().flat_map(|one| one.policies.iter_mut().rev().skip(1));
        earlier.for_each(|policy| policy.replaced_ms = policy.replaced_ms.or(Some(now())));
        Ok(Some(()))
    }

    pub(super) async fn run_schedule(&self) -> Taken {
        let Some(name) = self.any_schedule().await? else { return Ok(None) };
        self.send(&format!("RUN BACKUP SCHEDULE {name}")).await
    }

    /// Empties tables by accident, and lets the schedule run until retention would reach the snapshot before that.
    pub(super) async fn lose_rows_between_runs(&self) -> Taken {
        let Some(name) = self.any_schedule().await? else { return Ok(None) };
        for run in 0..self.random.between(2, 5) {
            if run == 1 {
                if self.random.percent(50) {
                    self.empty_database().await?
                } else {
                    self.truncate().await?
                };
            }
            self.send(&format!("RUN BACKUP SCHEDULE {name}")).await?;
            events::sleep(RUN_MS).await;
        }
        self.check_jobs().await
    }

    pub(super) async fn control_schedule(&self) -> Taken {
        let Some(name) = self.any_schedule().await? else { return Ok(None) };
        let (verb, rest) = self.random.one_of([
            ("PAUSE", ""),
            ("PAUSE", ""),
            ("RESUME", ""),
            ("RESUME", ""),
            ("RESUME", ""),
            ("ALTER", " ADOPT SNAPSHOTS"),
            ("DROP", ""),
        ]);
        self.send(&format!("{verb} BACKUP SCHEDULE {name}{rest}")).await
    }

    /// Makes sure that a daily schedule exists, and that none stays paused for long.
    pub(crate) async fn tend_schedules(&self) -> Result<()> {
        let tend = async {
            let schedules = self.schedules().await?;
            for paused in schedules.iter().filter(|row| row["State"] == "PAUSED") {
                self.send(&format!("RESUME BACKUP SCHEDULE {}", paused["Name"])).await?;
            }
            if schedules.is_empty() { self.create_daily_schedule().await } else { Ok(()) }
        };
        super::tolerate(tend.await).map(drop)
    }
}
