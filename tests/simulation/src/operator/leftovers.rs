//! What must hold once the faults have stopped: the invariants `liveness` and `leftovers`.

use super::{Operator, PATIENCE_MS, Step, now, tolerate};
use crate::checks::Check;
use crate::cluster::{Node, Role};
use crate::os::{bucket, events};
use crate::sql::Row;
use crate::trace;
use crate::world::REPOSITORIES;
use anyhow::{Result, bail, ensure};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// What an emptied repository keeps. Health records replace one another, and the log, the index and a clock's lags have limits.
/// Each correction of a clock leaves one marker.
const KEPT: [&str; 10] = [
    ".log/",
    ".index/",
    ".verified/",
    "/__probe_locks",
    "/__repo_info",
    "/__probe_copies",
    "/keys/",
    "/verification/",
    "/misdated/corrections/",
    "/misdated/lags/",
];
/// Room for the catalog and the bounded lists of ended jobs. A leak of 300 bytes a day exceeds it within a year.
const MAX_METADATA_BYTES: u64 = 150_000;
/// The folders of a backend's data directory, but for `set_aside`, which only an operator may empty.
const FOLDERS: [&str; 7] = ["data", "staging", "snapshot", "restore", "clone", "trash", "cache"];

impl Operator<'_> {
    /// Waits until the outcome of every change is known, and the tables have their rows.
    pub(crate) async fn settle(&self) -> Result<()> {
        self.wait_until_formed().await?;
        for database in self.databases() {
            let open = async || {
                self.follow_restores().await?;
                Ok((!self.compare(database).await? || self.create_if_dropped(database).await?)
                    .then(|| "it is still open".to_owned()))
            };
            self.until("the outcome of the last change is known", open).await?;
        }
        for repository in REPOSITORIES {
            self.insist(&format!("ALTER REPOSITORY {repository} PROPERTIES ('max_bytes_per_second' = '0')")).await?;
        }
        self.wait_for_jobs().await?;
        self.attachments.take().iter().try_for_each(|attachment| self.check_attachment(attachment))?;
        self.drop_databases(|name| name.starts_with(&format!("{}r", self.cluster.name))).await?;
        self.drop_read_only_repositories().await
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

    /// A backend misses loads, and so cannot publish the next ones. It must discard their rows when their labels expire.
    /// That takes ten minutes under one leader, without skipped time.
    pub(crate) async fn check_lagging_replica(&self) -> Result<()> {
        let backend = self.random.any(self.cluster.of(Role::Backend)).expect("a backend");
        self.insist("ADMIN SET FRONTEND CONFIG ('label_keep_s' = '30')").await?;
        self.model().storms.interrupt(now());
        for change in [Node::crash, Node::restart] {
            change(backend);
            events::sleep(1_500).await;
            for _ in 0..4 {
                self.attempt(Step::Insert).await?;
            }
        }
        // Replicas in the recycle bin are not repaired, so they never catch up.
        self.attempt(Step::EmptyDatabase).await?;
        events::sleep(1_000).await;
        let staged = || std::fs::read_dir(backend.dir.join("staging")).map(Iterator::count);
        let (began_ms, is_lagging) = (now(), staged()? > 0);
        while staged()? > 0 {
            ensure!(now() < began_ms + PATIENCE_MS, "leftovers: {} keeps staged rows", backend.machine);
            events::sleep(5_000).await;
        }
        if is_lagging {
            Check::StagedRows.passed();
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
                self.drop_through(&self.sql, &snapshot).await?;
            }
            Ok(None)
        })
        .await
    }

    /// PRUNE keeps these, because it cannot tell them from snapshots that have lost their info.
    async fn drop_half_removed_snapshots(&self) -> Result<()> {
        let snapshots = self.model().snapshots.clone();
        for snapshot in snapshots.iter().filter(|one| self.model().is_half_removed(one)) {
            if self.model().has_had(snapshot.repository, &format!("__ss_{}/__meta_", snapshot.label), now()) {
                tolerate(self.drop_through(&self.sql, snapshot).await)?;
            }
        }
        Ok(())
    }

    /// Without snapshots, PRUNE must leave nothing that grows with the repository's past.
    pub(crate) async fn check_emptied_repositories(&self) -> Result<()> {
        self.drop_half_removed_snapshots().await?;
        for repository in REPOSITORIES {
            // The remains of an unfinished snapshot keep its segment, which the next PRUNE deletes. So does the expired
            // lease of a restore, whose job may only be paused.
            let objects = bucket::named(repository).list("");
            let is_unfinished = |path: &str| {
                let folder = path.rsplit_once('/').map_or(path, |(folder, _)| folder);
                let marker = format!("{folder}/__drop_");
                path.contains("/leases/restore-")
                    || folder.contains("/__ss_") && !objects.iter().any(|other| other.path.starts_with(&marker))
            };
            for _ in 0..=u8::from(objects.iter().any(|object| is_unfinished(&object.path))) {
                self.insist(&format!("PRUNE REPOSITORY {repository}")).await?;
            }
            let mut left: Vec<String> =
                bucket::named(repository).list("").into_iter().map(|object| object.path).collect();
            left.retain(|path| !KEPT.iter().any(|name| path.contains(name)));
            match self.model().damage_in(repository, now()).find(|damage| !damage.is_in_pack()) {
                _ if left.is_empty() => Check::Emptied.passed(),
                Some(damage) => Check::Emptied.excuse_for(damage),
                None => bail!("leftovers: {repository} has no snapshot, but still {left:?}"),
            }
        }
        Ok(())
    }
}
