//! Backup schedules and their policies.

use super::steps::Taken;
use super::{Operator, now};
use crate::model::policy::{Keep, Properties, RULES, Schedule};
use crate::os::events;
use crate::sql::Row;
use crate::world::{other_repository, repository_named};
use anyhow::{Context, Result};

/// How long a scheduled backup takes without faults.
const RUN_MS: u64 = 400;

const CONCEPTS: &str = include_str!("../../../../docs/concepts.md");

pub(super) fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn list<'a>(properties: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    Vec::from_iter(properties.map(|(key, value)| format!("'{key}' = '{value}'"))).join(", ")
}

/// Names every `keep_` property, so that the policy replaces the earlier one as a whole.
fn keep_properties(prefix: &str, keep: Keep) -> Properties {
    let text = |count: u64| if count == 0 { String::new() } else { count.to_string() };
    RULES.iter().zip(keep).map(|((rule, _), count)| (format!("{prefix}keep_{rule}"), text(count))).collect()
}

/// The databases, repository, timing and properties of the schedule that the manual recommends.
fn recommended() -> Option<(&'static str, &'static str, &'static str, Properties)> {
    let statement = CONCEPTS.split_once("## The recommended schedule")?.1.split_once(" FOR ")?.1.split_once(';')?.0;
    let (subject, rest) = statement.split_once(" TO ")?;
    let (repository, rest) = rest.split_once(' ')?;
    let (timing, rest) = rest.split_once(" PROPERTIES ")?;
    let quoted = Vec::from_iter(rest.split('"').skip(1).step_by(2));
    Some((
        subject,
        repository_named(repository),
        timing,
        quoted.chunks(2).map(|pair| (pair[0].into(), pair[1].into())).collect(),
    ))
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

    /// Properties for a schedule that writes to `repository`.
    pub(super) fn any_policy(&self, repository: &str, keep: Keep) -> Properties {
        let optional = |value, percent| if self.random.percent(percent) { value } else { "" };
        let mut all = properties(&[
            ("copy_to", optional(other_repository(repository), 50)),
            ("continuous", optional(self.random.one_of(["1 SECOND", "10 SECOND"]), 55)),
            ("continuous_retention", self.random.one_of(["1 MINUTE", "3 DAY", ""])),
            ("full_every", optional("3", 20)),
            ("verify_every", optional("7 DAY", 20)),
            ("drill_every", optional("7 DAY", 15)),
            ("keep_after_loss", optional("0", 20)),
        ]);
        all.extend(keep_properties("", keep));
        all.extend(keep_properties("copy_", if all["copy_to"].is_empty() { Keep::default() } else { self.any_keep() }));
        all
    }

    pub(super) async fn create_schedule(&self) -> Taken {
        let most = if self.is_recommended {
            1
        } else if self.world.is_long {
            2
        } else {
            3
        };
        if self.schedules().await?.len() >= most {
            return Ok(None);
        }
        let timing = self.random.one_of(["EVERY 20 SECOND", "CRON '* * * * *'", "EVERY 1 HOUR", "CRON '@daily'"]);
        self.schedule_anything(timing, self.any_keep()).await
    }

    /// A daily backup that keeps days, weeks and months.
    pub(crate) async fn create_daily_schedule(&self) -> Result<()> {
        let some = |most| self.random.between(1, most);
        self.schedule_anything("CRON '30 2 * * *'", [0, 0, some(7), some(4), some(6), some(2) - 1]).await.map(drop)
    }

    /// Creates the recommended schedule instead, in the seeds that have it.
    async fn schedule_anything(&self, timing: &str, keep: Keep) -> Taken {
        if self.is_recommended {
            let (subject, repository, timing, policy) =
                recommended().context("docs/concepts.md recommends no schedule")?;
            return self.schedule(subject, repository, timing, policy).await;
        }
        let subject = match self.random.percent(20) {
            true => "ALL DATABASES".to_owned(),
            false => format!("DATABASE {}", self.any_database().1.name),
        };
        let repository = self.any_repository();
        let mut policy = self.any_policy(repository, keep);
        policy.extend(properties(&[("time_zone", self.random.one_of(["+00:00", "+08:00"]))]));
        self.schedule(&subject, repository, timing, policy).await
    }

    pub(super) async fn schedule(
        &self,
        subject: &str,
        repository: &'static str,
        timing: &str,
        policy: Properties,
    ) -> Taken {
        self.create_named_schedule(&self.new_name('s'), subject, repository, timing, policy).await
    }

    pub(super) async fn create_named_schedule(
        &self,
        name: &str,
        subject: &str,
        repository: &'static str,
        timing: &str,
        policy: Properties,
    ) -> Taken {
        let set = list(policy.iter().filter(|(_, value)| !value.is_empty()));
        let zone_hours = policy.get("time_zone").map_or(Ok(0), |zone| zone[..3].parse())?;
        let (cluster, is_for_all) = (self.cluster.name, subject == "ALL DATABASES");
        let mut schedule = Schedule { cluster, repository, is_for_all, zone_hours, ..Schedule::default() };
        schedule.propose(policy, now());
        self.model().schedules.insert(name.to_owned(), schedule);
        self.send(&format!("CREATE BACKUP SCHEDULE {name} FOR {subject} TO {repository} {timing} PROPERTIES ({set})"))
            .await
    }

    /// Sets a new policy, or changes one property of the last, which often weakens nothing.
    pub(super) async fn alter_schedule(&self) -> Taken {
        let Some(name) = self.any_schedule().await?.filter(|_| !self.is_recommended) else { return Ok(None) };
        let repository = self.model().schedules[&name].repository;
        let change = self.random.one_of([("keep_last", "3"), ("verify_every", "7 DAY"), ("continuous", "1 SECOND")]);
        let changes =
            if self.random.percent(30) { properties(&[change]) } else { self.any_policy(repository, self.any_keep()) };
        self.set_policy(&name, changes).await
    }

    /// Sends all properties, because an earlier change may not have taken effect.
    pub(super) async fn set_policy(&self, name: &str, changes: Properties) -> Taken {
        let mut policy = self.model().schedules[name].policy().properties.clone();
        policy.extend(changes);
        let statement = format!("ALTER BACKUP SCHEDULE {name} SET ({})", list(policy.iter()));
        self.model().schedules.get_mut(name).expect("a schedule of the operator").propose(policy, now());
        self.send(&statement).await?;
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
            (if self.is_recommended { "RUN" } else { "DROP" }, ""),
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

    /// Sends a statement such as PAUSE for every schedule.
    pub(crate) async fn tell_schedules(&self, verb: &str, rest: &str) -> Result<()> {
        for row in self.retry("schedules are listed", async || self.schedules().await).await? {
            self.insist(&format!("{verb} BACKUP SCHEDULE {}{rest}", row["Name"])).await?;
        }
        Ok(())
    }

    /// Runs every schedule, and waits for all its work.
    pub(crate) async fn run_schedules(&self) -> Result<()> {
        self.tell_schedules("RUN", "").await?;
        self.wait_for_schedules().await?;
        self.wait_for_jobs().await
    }

    /// Often gives a schedule an archive that outlasts its snapshots, and often holds one of those. Returns whether the
    /// held one is the base of a new archive, which most other steps would give a later base.
    pub(crate) async fn prepare_for_weeks(&self) -> Result<bool> {
        let Some(mut name) = self.any_schedule().await? else { return Ok(false) };
        let mut is_base = false;
        if !self.is_recommended && self.random.percent(80) {
            let mut changes = keep_properties("", [self.random.between(1, 2), 0, 0, 0, 0, 0]);
            changes.extend(properties(&[("continuous", "1 SECOND"), ("continuous_retention", "3 DAY")]));
            if self.random.percent(50) {
                changes.extend(properties(&[("verify_every", self.random.one_of(["", "5 DAY"]))]));
                self.set_policy(&name, changes).await?;
            } else {
                self.tell_schedules("DROP", "").await?;
                self.schedule("ALL DATABASES", self.any_repository(), "CRON '@daily'", changes).await?;
                (name, is_base) = (self.any_schedule().await?.context("the new schedule is not listed")?, true);
            }
            self.run_schedules().await?;
        }
        let prefix = format!("{name}_");
        let newest = self
            .model()
            .snapshots
            .iter()
            .rfind(|one| one.label.starts_with(&prefix) && one.is_whole() && !one.is_copy)
            .cloned();
        if let Some(snapshot) = newest.filter(|_| is_base || self.random.percent(50)) {
            super::tolerate(self.set_hold(&snapshot).await)?;
        }
        Ok(is_base)
    }
}
