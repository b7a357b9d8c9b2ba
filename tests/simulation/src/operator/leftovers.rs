//! What must hold once the faults have stopped: the invariants `liveness` and `leftovers`.

use super::{LONGEST_PAUSE_MS, Operator, PATIENCE_MS, now, parse_time};
use crate::cluster::Role;
use crate::model::MAX_SKEW_MS;
use crate::model::archive::Range;
use crate::os::{events, storage};
use crate::sql::Row;
use crate::trace;
use crate::world::{REPOSITORIES, other_repository};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// What an emptied repository keeps. Health records replace one another, and the log has a limit.
const KEPT: [&str; 5] = [".log/", "/__repo_info", "/__probe_copies", "/keys/", "/verification/"];
/// Room for the catalog and the bounded lists of ended jobs. A leak of 300 bytes a day exceeds it within a year.
const MAX_METADATA_BYTES: u64 = 150_000;
/// The folders of a backend's data directory, but for `set_aside`, which only an operator may empty.
const FOLDERS: [&str; 7] = ["data", "staging", "snapshot", "restore", "clone", "trash", "cache"];

impl Operator<'_> {
    /// Waits until the outcome of every change is known, and the tables have their rows.
    pub(crate) async fn settle(&self) -> Result<()> {
        self.wait_until_formed().await?;
        for database in self.databases() {
            let open = async || Ok((!self.compare(database).await?).then(|| "it is still open".to_owned()));
            self.until("the outcome of the last change is known", open).await?;
        }
        for repository in REPOSITORIES {
            self.insist(&format!("ALTER REPOSITORY {repository} PROPERTIES ('max_bytes_per_second' = '0')")).await?;
        }
        self.wait_for_jobs().await?;
        self.drop_databases(|name| name.starts_with(&format!("{}r", self.cluster.name))).await
    }

    pub(super) async fn drop_databases(&self, doomed: impl Fn(&str) -> bool) -> Result<()> {
        self.until("the databases are dropped", async || {
            for name in self.sql.rows("SHOW DATABASES").await?.into_iter().flat_map(Row::into_values) {
                if doomed(&name) {
                    self.sql.run(&format!("DROP DATABASE {name} FORCE")).await?;
                }
            }
            Ok(None)
        })
        .await
    }

    /// Waits until no schedule has work left. Its lags must then be zero.
    pub(crate) async fn wait_for_schedules(&self) -> Result<()> {
        self.idle_schedules().await.map(drop)
    }

    /// The listing that ended the wait. A later one could show a schedule at work whose error had excused it.
    async fn idle_schedules(&self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        self.until_done("the schedules are idle", LONGEST_PAUSE_MS, async || {
            let is_busy = |row: &Row| {
                let lags = ["ArchiveLag", "CopyLag"].iter().any(|lag| !["0", "NULL"].contains(&row[*lag].as_str()));
                let may_fail = REPOSITORIES.iter().any(|repository| self.model().has_rot(repository));
                (row["Activity"] != "IDLE" || (lags && row["State"] == "ACTIVE"))
                    && !(may_fail && row["LastError"] != "NULL")
            };
            rows = self.schedules().await?;
            Ok(rows.iter().find(|row| is_busy(row)).map(|row| format!("{row:?}")))
        })
        .await?;
        Ok(rows)
    }

    /// Every schedule must work again. From here on they run once a day, with a policy that the model is sure of.
    pub(crate) async fn revive_schedules(&self) -> Result<()> {
        for _ in self.databases() {
            self.until("a table has rows", async || Ok(self.insert().await?.is_none().then(String::new))).await?;
        }
        for row in self.schedules().await? {
            let name = &row["Name"];
            self.insist(&format!("ALTER BACKUP SCHEDULE {name} EVERY 1 DAY")).await?;
            let keep = self.model().schedules[name].policy().keep;
            self.until("the policy is set", async || Ok(self.set_policy(name, keep).await.map(|_| None)?)).await?;
            self.insist(&format!("RESUME BACKUP SCHEDULE {name}")).await?;
            self.insist(&format!("ALTER BACKUP SCHEDULE {name} ADOPT SNAPSHOTS")).await?;
            self.insist(&format!("RUN BACKUP SCHEDULE {name}")).await?;
        }
        self.wait_for_schedules().await?;
        self.wait_for_jobs().await
    }

    /// An idle schedule without an error has the archive and the copy that its policy asks for.
    pub(crate) async fn check_policies(&self) -> Result<()> {
        for row in self.idle_schedules().await? {
            let (mut model, label) = (self.model(), &row["LastSnapshot"]);
            let schedule = &model.schedules[&row["Name"]];
            let (policy, target) = (schedule.policy().clone(), other_repository(schedule.repository));
            if row["LastError"] != "NULL" || model.database_of(label).is_none() {
                trace::excuse("a schedule has an error or no snapshot of a known database, so it may lack a copy");
                continue;
            }
            ensure!(policy.archive_ms.is_none() || row["ArchiveLag"] != "NULL", "archive: there is none for {row:?}");
            if policy.copies {
                ensure!(
                    model.latest(target, label).is_some(),
                    "copies: {target} never got the last snapshot of {row:?}"
                );
                trace::count("checked: a scheduled copy has arrived");
            }
        }
        Ok(())
    }

    /// With a lag of zero, the archive must have the latest change, and so must its copy.
    pub(crate) async fn check_archives(&self) -> Result<()> {
        self.insert().await?;
        self.wait_for_schedules().await?;
        for row in self.schedules().await?.iter().filter(|row| row["ArchiveLag"] == "0") {
            let repository = self.model().schedules[&row["Name"]].repository;
            let database = self.model().database_named(self.cluster.name, &row["Database"], now(), now());
            if let Some(database) = database.filter(|_| !self.model().has_rot(repository)) {
                self.restore_latest(database, repository).await?;
                let second = other_repository(repository);
                if row["CopyLag"] == "0" && row["LastError"] == "NULL" && !self.model().has_rot(second) {
                    trace::count("checked: a copy without lag has the present rows");
                    self.restore_latest(database, second).await?;
                }
            }
        }
        self.wait_for_jobs().await
    }

    /// A schedule has no error, and no more snapshots than its policy selects, apart from the newest with rows. Its
    /// archive reaches back as far as it should, among the changes since `calm_ms`.
    pub(crate) async fn check_retention(&self, calm_ms: u64) -> Result<()> {
        for row in self.schedules().await? {
            let mut ranges = Vec::new();
            for point in self.recovery_points(&row["Repository"]).await?.iter().filter(|point| point["Kind"] == "RANGE")
            {
                let times = parse_time(&point["StartTime"])?..=parse_time(&point["EndTime"])?;
                ranges.push(Range { label: point["Snapshot"].clone(), times });
            }
            let (databases, model) = (self.databases(), self.model());
            let schedule = &model.schedules[&row["Name"]];
            if REPOSITORIES.iter().any(|repository| model.has_rot(repository)) || model.has_empty_database() {
                trace::excuse("a schedule may fail for damage or an empty database");
                continue;
            }
            ensure!(row["LastError"] == "NULL", "liveness: without faults, a schedule fails: {row:?}");
            if model.clock_error_ms > MAX_SKEW_MS {
                trace::excuse("a schedule may keep more snapshots after a wrong clock");
                continue;
            }
            let surplus = model.surplus(&row["Name"]);
            ensure!(surplus.is_empty(), "leftovers: {schedule:?} should have expired {surplus:?}");
            trace::count("checked: a schedule has expired all that it may");
            for database in databases {
                let checks = model.judge_archive(&row["Name"], database, calm_ms, &ranges)?;
                checks.iter().for_each(|check| trace::count(format!("checked: {check}")));
            }
        }
        Ok(())
    }

    /// Waits until every tablet has its three replicas again. Returns the tablets.
    pub(crate) async fn wait_for_replicas(&self) -> Result<BTreeSet<String>> {
        let mut tablets = BTreeSet::new();
        self.until("every tablet has its replicas", async || {
            let mut replicas = Vec::new();
            for database in self.databases() {
                let state = self.model().databases[database].current().clone();
                for table in state.tables.keys() {
                    replicas.extend(
                        self.sql.rows(&format!("ADMIN SHOW REPLICA STATUS FROM {}.{table}", state.name)).await?,
                    );
                }
            }
            tablets = replicas.iter().map(|row| row["TabletId"].clone()).collect();
            let healthy = replicas.iter().filter(|row| row["Status"] == "OK").count();
            Ok((healthy != 3 * tablets.len()).then(|| format!("{replicas:?}")))
        })
        .await?;
        Ok(tablets)
    }

    /// The backends have nothing but the live tablets.
    pub(crate) async fn check_disks(&self) -> Result<()> {
        let tablets = self.wait_for_replicas().await?;
        self.until_done("the backends have no leftovers", PATIENCE_MS, async || {
            let folders = self.cluster.of(Role::Backend).flat_map(|backend| FOLDERS.map(|name| backend.dir.join(name)));
            let mut entries = folders.flat_map(std::fs::read_dir).flatten().flatten().map(|entry| entry.path());
            let is_live = |path: &PathBuf| tablets.iter().any(|tablet| path.ends_with(format!("data/{tablet}")));
            Ok(entries.find(|path| !is_live(path)).map(|path| path.display().to_string()))
        })
        .await
    }

    /// Without schedules and snapshots, the metadata's size must not depend on the cluster's age.
    pub(crate) async fn check_metadata(&self) -> Result<()> {
        let (_, mut bytes) = self.export_metadata().await?;
        if bytes > MAX_METADATA_BYTES {
            // An export may stop the leader, so polling would keep it from ever expiring load labels.
            events::sleep(PATIENCE_MS).await;
            bytes = self.export_metadata().await?.1;
        }
        trace::note(format_args!("the metadata of {} has {bytes} bytes", self.cluster.name));
        ensure!(bytes <= MAX_METADATA_BYTES, "leftovers: the metadata still has {bytes} bytes");
        Ok(())
    }

    pub(crate) async fn drop_schedules(&self) -> Result<()> {
        for row in self.schedules().await? {
            self.insist(&format!("DROP BACKUP SCHEDULE IF EXISTS {}", row["Name"])).await?;
        }
        self.wait_for_jobs().await
    }

    /// Drops every snapshot of both clusters.
    pub(crate) async fn drop_snapshots(&self) -> Result<()> {
        self.until("all snapshots are dropped", async || {
            while let Some(snapshot) = self.any_snapshot(|_| true) {
                if snapshot.has_hold_object {
                    self.release_hold(&snapshot).await?;
                }
                self.drop(&snapshot).await?;
            }
            Ok(None)
        })
        .await
    }

    /// Without snapshots, PRUNE must leave nothing that grows with the repository's past.
    pub(crate) async fn check_emptied_repositories(&self) -> Result<()> {
        for repository in REPOSITORIES {
            self.insist(&format!("PRUNE REPOSITORY {repository}")).await?;
            let mut left: Vec<String> =
                storage::bucket(repository).list("").into_iter().map(|object| object.path).collect();
            left.retain(|path| !KEPT.iter().any(|name| path.contains(name)));
            if !left.is_empty() && self.model().has_rot(repository) {
                trace::excuse("PRUNE keeps objects in a damaged repository");
            } else {
                ensure!(left.is_empty(), "leftovers: {repository} has no snapshot, but still {left:?}");
            }
        }
        Ok(())
    }
}
