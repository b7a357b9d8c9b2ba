//! The end of some seeds: stored backups decay while a schedule goes on. Each kind of decay has a schedule of its own.

mod checked_objects;
mod lost_info;
mod older_snapshots;
mod restores;
mod results;

use super::schedules::properties;
use super::tables::Target;
use super::{LONGEST_PAUSE_MS, Operator, now};
use crate::model::snapshots::Snapshot;
use crate::os::events;
use crate::sql::Row;
use crate::trace;
use crate::world::{REPOSITORIES, other_repository};
use anyhow::{Context, Result, ensure};

const TIMING: &str = "EVERY 1 DAY";
/// Listings give the start of a job in whole seconds.
const ROUNDING_MS: u64 = 1_100;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Decay {
    /// The last snapshot before a DELETE is damaged, and the one before it is due to expire.
    Successor,
    /// An older snapshot of an idle database is damaged.
    IdleHistory,
    LostInfo,
    /// The verification results are damaged, while snapshots and segments are due to expire.
    Results,
    /// A restore is the first to meet damage.
    MetByRestore,
    /// A pack or a layer that retention has checked is damaged later.
    CheckedObject,
}

impl Decay {
    pub(crate) const ALL: [Decay; 6] = [
        Decay::Successor,
        Decay::LostInfo,
        Decay::IdleHistory,
        Decay::Results,
        Decay::MetByRestore,
        Decay::CheckedObject,
    ];
}

/// The cluster's only schedule, which backs up one database.
struct Plan {
    name: String,
    database: usize,
    /// Where the decay happens: in the schedule's repository or in its copy. It has no Object Lock.
    repository: &'static str,
}

impl Operator<'_> {
    /// Call this without faults, and without damage from earlier ones. It leaves no damage, and no alarm.
    pub(crate) async fn meet_decay(&self, decay: Decay) -> Result<()> {
        trace::note(format_args!("the next decay is {decay:?}"));
        match decay {
            Decay::Successor => Box::pin(self.damage_successor()).await?,
            Decay::IdleHistory => Box::pin(self.damage_idle_history()).await?,
            Decay::LostInfo => Box::pin(self.lose_info()).await?,
            Decay::Results => Box::pin(self.damage_results()).await?,
            Decay::MetByRestore => Box::pin(self.restore_damaged_snapshot()).await?,
            Decay::CheckedObject => Box::pin(self.damage_checked_objects()).await?,
        }
        self.wait_for_jobs().await?;
        self.check_all_clear().await
    }

    /// Replaces all schedules by one for a database whose table `events` has rows. With `is_in_copy`, it has a copy.
    async fn new_plan(&self, policy: &[(&str, &str)], is_in_copy: bool) -> Result<Plan> {
        self.drop_schedules().await?;
        let mut database = 0;
        self.until("a database has the table events", async || {
            Ok(self.target("events").await?.map(|target| database = target.database).is_none().then(String::new))
        })
        .await?;
        let is_unlocked = |name: &&str| self.world.object_lock.is_none_or(|lock| lock.repository != *name);
        let repository = self.random.any(REPOSITORIES.into_iter().filter(is_unlocked)).expect("one has no lock");
        let plan = Plan { name: self.new_name('s'), database, repository };
        self.load_events(&plan).await?;
        let mut policy = properties(policy);
        if is_in_copy {
            policy.extend(properties(&[("copy_to", repository), ("copy_keep_last", &policy["keep_last"])]));
        }
        let first = if is_in_copy { other_repository(repository) } else { repository };
        self.create_named_schedule(&plan.name, &self.subject_of(&plan), first, TIMING, policy).await?;
        Ok(plan)
    }

    fn subject_of(&self, plan: &Plan) -> String {
        format!("DATABASE {}", self.model().databases[plan.database].current().name)
    }

    fn events_of(&self, plan: &Plan) -> Target {
        let state = self.model().databases[plan.database].current().clone();
        let table = state.tables.keys().find(|table| table.starts_with("events")).expect("the plan's table").clone();
        Target { database: plan.database, name: format!("{}.{table}", state.name), table, state }
    }

    async fn load_events(&self, plan: &Plan) -> Result<()> {
        self.load(self.events_of(plan)).await?;
        self.wait_until_settled(plan).await
    }

    async fn wait_until_settled(&self, plan: &Plan) -> Result<()> {
        self.until("the change is visible", async || Ok((!self.is_settled(plan.database).await?).then(String::new)))
            .await
    }

    /// Runs a schedule, and waits for all its work even if it reports an error.
    pub(super) async fn run_to_end(&self, name: &str) -> Result<()> {
        let sent_ms = now();
        self.insist(&format!("RUN BACKUP SCHEDULE {name}")).await?;
        self.until_done("the run has ended", LONGEST_PAUSE_MS, async || {
            let has_run = self.newest_of(name, |one| !one.is_copy && one.written_ms >= sent_ms).is_some();
            let is_busy = |row: &Row| {
                let lags = ["ArchiveLag", "CopyLag"].iter().any(|lag| !["0", "NULL"].contains(&row[*lag].as_str()));
                row["Name"] == name && (!has_run || lags || row["Activity"] != "IDLE")
            };
            Ok(self.schedules().await?.into_iter().find(is_busy).map(|row| format!("{row:?}")))
        })
        .await
    }

    /// The last to arrive of a schedule's whole snapshots of databases.
    pub(super) fn newest_of(&self, name: &str, wanted: impl Fn(&Snapshot) -> bool) -> Option<Snapshot> {
        let is_its = |one: &Snapshot| one.scheduled().is_some_and(|(taker, _)| taker == name) && !one.is_global();
        self.model().snapshots.iter().rfind(|one| is_its(one) && one.is_whole() && wanted(one)).cloned()
    }

    /// Returns the run's snapshot in the repository where the decay happens.
    async fn run_plan(&self, plan: &Plan) -> Result<Snapshot> {
        let sent_ms = now();
        self.run_to_end(&plan.name).await?;
        self.wait_for_jobs().await?;
        let snapshot = self.newest_of(&plan.name, |one| one.repository == plan.repository && one.written_ms >= sent_ms);
        snapshot.with_context(|| format!("jobs: without faults, {} got no snapshot of {}", plan.repository, plan.name))
    }

    /// What the model knows of the snapshot by now.
    fn reread(&self, snapshot: &Snapshot) -> Snapshot {
        self.model().find(snapshot.repository, &snapshot.label).expect("a known snapshot").clone()
    }

    /// Runs a full verification that must find no damage in the snapshot, which must then be listed as OK.
    async fn confirm_healed(&self, snapshot: &Snapshot, repository: &str) -> Result<()> {
        let label = &snapshot.label;
        let job = self.run_verification(&format!("VERIFY SNAPSHOT {label} ON {repository}")).await?;
        ensure!(job["Status"] == "[OK]", "false alarm: {snapshot} is healed, but {job:?}");
        let state = self.state_of(repository, label).await?;
        ensure!(state == "OK", "false alarm: {snapshot} is healed, but {repository} lists it as {state}");
        Ok(())
    }

    async fn drop_for_good(&self, snapshot: &Snapshot) -> Result<()> {
        self.retry("the damaged snapshot is dropped", async || match self.reread(snapshot).exists() {
            true => self.drop_through(&self.sql, snapshot).await,
            false => Ok(None),
        })
        .await
        .map(drop)
    }

    /// Waits until no job that is listed with a later start can have begun before now.
    async fn pass_rounding(&self) {
        let tolerance_ms = self.model().tolerance_ms();
        events::sleep(ROUNDING_MS + tolerance_ms).await;
    }
}
