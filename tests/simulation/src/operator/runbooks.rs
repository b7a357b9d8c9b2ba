//! Accidents that an operator mends by the runbooks in `deploy/README.md`.

use super::steps::{Step, Taken};
use super::{Operator, now};
use crate::checks::Check;
use crate::cluster::{Node, Role};
use crate::model::history::State;
use crate::model::snapshots::Snapshot;
use crate::os::events;
use crate::world::MINUTE_MS;
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;

/// After a storm, so that no earlier statement is still on its way.
const CALM_MS: u64 = 3_000;
/// An older export could need tablets that the backends have erased.
const MAX_EXPORT_AGE_MS: u64 = 60 * MINUTE_MS;

impl Operator<'_> {
    fn frontends(&self) -> Vec<&Node> {
        self.cluster.of(Role::Frontend).collect()
    }

    /// Runs `work` while no faults are active.
    pub(super) async fn in_calm<T>(&self, work: impl Future<Output = T>) -> T {
        self.world.runbooks.update(|count| count + 1);
        while self.world.calm_for_ms() < CALM_MS {
            events::sleep(500).await;
        }
        let output = work.await;
        self.world.runbooks.update(|count| count - 1);
        output
    }

    pub(super) async fn wait_until_formed(&self) -> Result<()> {
        self.until("all processes are members", async || {
            let mut members = self.sql.rows("SHOW FRONTENDS").await?;
            members.extend(self.sql.rows("SHOW BACKENDS").await?);
            members.extend(self.sql.rows("SHOW BROKER").await?);
            members.retain(|row| row["Alive"] == "true" && row.get("Votes").is_none_or(|votes| votes == "Yes"));
            Ok((members.len() != self.cluster.nodes.len()).then(|| format!("{members:?}")))
        })
        .await
    }

    async fn is_member(&self, frontend: &Node) -> Result<bool> {
        Ok(self.sql.rows("SHOW FRONTENDS").await?.iter().any(|row| row["Host"] == frontend.machine.to_string()))
    }

    async fn set_membership(&self, frontend: &Node, wanted: bool) -> Result<()> {
        let statement =
            format!("ALTER SYSTEM {} FOLLOWER '{}'", if wanted { "ADD" } else { "DROP" }, frontend.grpc_address());
        self.until(&format!("{statement} succeeds"), async || {
            if self.is_member(frontend).await? != wanted {
                self.sql.run(&statement).await?;
            }
            Ok(None)
        })
        .await
    }

    /// A frontend loses its disk, possibly during a storm, and is replaced afterwards.
    pub(super) async fn replace_frontend(&self) -> Taken {
        let mut frontends = self.frontends();
        let lost = frontends.swap_remove(self.random.between(0, 2) as usize);
        lost.stop();
        lost.lose_disk()?;
        self.in_calm(async {
            self.set_membership(lost, false).await?;
            self.set_membership(lost, true).await?;
            lost.join(frontends[0]);
            self.wait_until_formed().await.map(Some)
        })
        .await
    }

    /// Drops a repository from the cluster and attaches it again. That is refused while something uses it.
    pub(super) async fn reattach_repository(&self) -> Taken {
        let repository = self.any_repository();
        self.in_calm(async {
            // A job does not name a repository that has been dropped.
            self.check_jobs().await?;
            let dropped = self.send(&format!("DROP REPOSITORY {repository}")).await;
            self.create_repository(repository).await?;
            dropped
        })
        .await
    }

    /// Restores a global snapshot of either cluster. The schedules that it adds must be paused, and are dropped again.
    pub(super) async fn restore_global_snapshot(&self) -> Taken {
        self.in_calm(async {
            let Some(snapshot) = self.any_snapshot(Snapshot::is_global) else { return Ok(None) };
            let before: Vec<String> = self.schedules().await?.into_iter().map(|row| row["Name"].clone()).collect();
            let (Snapshot { repository, label, .. }, sent_ms) = (&snapshot, now());
            let restored = self.sql.run(&format!("RESTORE GLOBAL SNAPSHOT {label} FROM {repository}")).await;
            let mut seen = before.clone();
            self.until("the restored schedules are dropped", async || {
                for row in self.schedules().await?.iter().filter(|row| !before.contains(&row["Name"])) {
                    ensure!(row["State"] == "PAUSED", "recovery: a restored schedule is running: {row:?}");
                    seen.push(row["Name"].clone());
                    self.sql.run(&format!("DROP BACKUP SCHEDULE {}", row["Name"])).await?;
                }
                Ok(None)
            })
            .await?;
            if let Err(failed) = restored {
                self.judge_unusable(Check::GlobalSnapshot, &snapshot, sent_ms, &self.refusal(failed, sent_ms)?).await?;
            } else if let Some((taker, _)) = snapshot.scheduled() {
                ensure!(seen.iter().any(|name| name == taker), "recovery: {label} lacks the schedule that took it");
                Check::GlobalSnapshot.passed();
            }
            Ok(Some(()))
        })
        .await
    }

    /// Stops a frontend that has all changes so far, and exports its metadata. Returns the file and its size.
    pub(super) async fn export_metadata(&self) -> Result<(PathBuf, u64)> {
        self.wait_until_formed().await?;
        events::sleep(1_000).await;
        let (frontend, path) =
            (self.frontends()[self.random.between(0, 2) as usize], self.world.root.join(self.new_name('e')));
        self.model().storms.interrupt(now());
        frontend.stop();
        let bytes = frontend.export(&path);
        frontend.start();
        Ok((path, bytes?))
    }

    /// Exports the metadata, works on, loses all frontends and imports the export.
    pub(super) async fn roll_back_metadata(&self) -> Taken {
        let mut names = Vec::new();
        for database in self.databases() {
            if !self.is_settled(database).await? || self.model().databases[database].current().is_dropped {
                return Ok(None);
            }
            names.push((database, self.model().databases[database].current().name.clone()));
        }
        let exported_ms = now();
        let (export, _) = self.in_calm(self.export_metadata()).await?;
        self.has_export.set(true);
        for _ in 0..self.random.between(2, 8) {
            let others =
                self.repertoire.iter().filter(|step| ![Step::RollBackMetadata, Step::ReplaceFrontend].contains(step));
            self.attempt(*self.random.any(others).expect("a step")).await?;
            events::sleep(self.random.scaled(2, 1_000)).await;
        }
        self.has_export.set(false);
        self.in_calm(async {
            if now() - exported_ms > MAX_EXPORT_AGE_MS {
                return Ok(None);
            }
            let lost_ms = now();
            self.import_metadata(&export, exported_ms).await?;
            for (database, name) in names {
                self.learn_rolled_back(database, name, exported_ms..lost_ms).await?;
            }
            Ok(Some(()))
        })
        .await
    }

    async fn import_metadata(&self, export: &std::path::Path, exported_ms: u64) -> Result<()> {
        let frontends = self.frontends();
        self.model().lose_metadata(self.cluster.name, exported_ms, now());
        self.restores.borrow_mut().clear();
        self.attachments.borrow_mut().clear();
        for frontend in &frontends {
            frontend.stop();
            frontend.lose_disk()?;
        }
        frontends[0].import(export)?;
        frontends[0].start();
        for follower in &frontends[1..] {
            self.set_membership(follower, true).await?;
            follower.join(frontends[0]);
        }
        self.wait_until_formed().await
    }

    /// `undone` is the time from the export to the loss of the frontends.
    async fn learn_rolled_back(&self, database: usize, name: String, undone: std::ops::Range<u64>) -> Result<()> {
        self.until("the tables are readable after the import", async || {
            let tables =
                self.read(&name).await?.with_context(|| format!("acknowledged rows: the import lacks {name}"))?;
            let known = &mut self.model().databases[database];
            ensure!(
                known.may_roll_back_to(undone.start, &tables),
                "acknowledged rows: the import left {tables:?} in {name}"
            );
            known.restart_history();
            known.propose(State::new(&name, tables), undone.end);
            known.confirm(now());
            Ok(None)
        })
        .await
    }
}
