//! Statements that take, copy, verify, hold and remove snapshots.

use super::steps::Taken;
use super::{Operator, now};
use crate::checks::Check;
use crate::model::Request;
use crate::model::snapshots::{Hold, Snapshot};
use crate::os::events;
use crate::sql::Client;
use crate::world::{INDEX, REPOSITORIES, other_repository};
use anyhow::{Context, Result, ensure};

impl Operator<'_> {
    pub(super) fn any_repository(&self) -> &'static str {
        self.random.one_of([REPOSITORIES[0], REPOSITORIES[0], REPOSITORIES[1]])
    }

    /// A snapshot of either cluster. Half of the time it is one of the last three, so that steps meet on it.
    pub(super) fn any_snapshot(&self, wanted: impl Fn(&Snapshot) -> bool) -> Option<Snapshot> {
        let model = self.model();
        let newest_first = model.snapshots.iter().rev().filter(|snapshot| snapshot.exists() && wanted(snapshot));
        self.random.any(newest_first.take(self.random.one_of([3, usize::MAX]))).cloned()
    }

    fn edit(&self, snapshot: &Snapshot, change: impl FnMut(&mut Snapshot)) {
        self.model().latest(snapshot.repository, &snapshot.label).into_iter().for_each(change);
    }

    pub(super) async fn send(&self, statement: &str) -> Taken {
        self.sql.run(statement).await?;
        Ok(Some(()))
    }

    pub(super) async fn back_up(&self) -> Taken {
        let ((database, state), label) = (self.any_database(), self.new_name('b'));
        let only = self.random.any(state.tables.into_keys()).filter(|_| self.random.percent(15));
        let on = only.as_ref().map(|table| format!(" ON ({table})")).unwrap_or_default();
        let (repository, kind) = (self.any_repository(), self.random.one_of(["full", "incremental", "incremental"]));
        self.model().requests.insert(label.clone(), Request { database, repository, sent_ms: now(), only });
        self.send(&format!("BACKUP SNAPSHOT {}.{label} TO {repository}{on} PROPERTIES ('type' = '{kind}')", state.name))
            .await
    }

    /// Takes a backup after the faults have stopped, so it must finish.
    pub(super) async fn back_up_in_calm(
        &self,
        database: usize,
        repository: &'static str,
        kind: &str,
    ) -> Result<Snapshot> {
        let (name, label) = (self.model().databases[database].current().name.clone(), self.new_name('b'));
        self.model().requests.insert(label.clone(), Request { database, repository, sent_ms: now(), only: None });
        self.insist(&format!("BACKUP SNAPSHOT {name}.{label} TO {repository} PROPERTIES ('type' = '{kind}')")).await?;
        self.wait_for_jobs().await?;
        let snapshot = self.model().find(repository, &label).filter(|snapshot| snapshot.finished).cloned();
        snapshot.with_context(|| format!("jobs: without faults, the backup {label} has not finished"))
    }

    /// A leader writes the index once it has added 32 snapshots, and counts those that a COPY finds unchanged too.
    pub(crate) async fn back_up_until_indexed(&self) -> Result<()> {
        let [target, source] = REPOSITORIES;
        self.until("a repository has an index", async || {
            self.back_up_in_calm(self.database_with_rows().await?, source, "incremental").await?;
            self.send(&format!("COPY REPOSITORY {source} TO {target}")).await?;
            self.wait_for_jobs().await?;
            Ok((!self.model().has_had(target, INDEX, now())).then(String::new))
        })
        .await
    }

    pub(super) async fn back_up_globally(&self) -> Taken {
        let (label, repository) = (self.new_name('g'), self.any_repository());
        self.send(&format!("BACKUP GLOBAL SNAPSHOT {label} TO {repository}")).await?;
        let mut model = self.model();
        model.latest(repository, &label).with_context(|| format!("false OK: {repository} lacks {label}"))?.finished =
            true;
        Ok(Some(()))
    }

    pub(super) async fn drop_snapshot(&self) -> Taken {
        match self.any_snapshot(|_| true) {
            Some(snapshot) => self.drop_through(&self.sql, &snapshot).await,
            None => Ok(None),
        }
    }

    pub(super) async fn drop_through(&self, sql: &Client, snapshot: &Snapshot) -> Taken {
        self.edit(snapshot, |snapshot| snapshot.drops += 1);
        let answer = sql.run(&format!("DROP SNAPSHOT {} ON {}", snapshot.label, snapshot.repository)).await;
        if answer.as_ref().is_err_and(|failed| !failed.is_outage()) {
            self.edit(snapshot, |snapshot| snapshot.drops -= u32::from(snapshot.is_whole()));
        }
        Ok(answer.map(|_| Some(()))?)
    }

    pub(super) async fn hold(&self) -> Taken {
        match self.any_snapshot(|_| true) {
            Some(snapshot) => self.set_hold(&snapshot).await,
            None => Ok(None),
        }
    }

    pub(super) async fn set_hold(&self, Snapshot { repository, label, .. }: &Snapshot) -> Taken {
        let sent_ms = now();
        self.send(&format!("ALTER SNAPSHOT {label} ON {repository} SET ('hold' = 'true')")).await?;
        let mut model = self.model();
        let held = model.latest(repository, label).expect("a known snapshot").clone();
        if held.release_sent_ms.is_some_and(|release_ms| model.storms.may_linger(release_ms, sent_ms)) {
            Check::Held.excuse("a release may still be on its way");
        } else if let Some(stored) = model.stored(repository, label) {
            stored.holds.push(Hold { from_ms: now(), until_ms: None });
            Check::Held.passed();
        } else {
            ensure!(
                !held.finished,
                "false OK: the hold on {label} in {repository} succeeded, but the snapshot is gone"
            );
        }
        Ok(Some(()))
    }

    pub(super) async fn release(&self) -> Taken {
        match self.any_snapshot(|snapshot| snapshot.was_held_at(now())) {
            Some(snapshot) => self.release_hold(&snapshot).await,
            None => Ok(None),
        }
    }

    pub(super) async fn release_hold(&self, snapshot: &Snapshot) -> Taken {
        self.edit(snapshot, |snapshot| {
            snapshot.release_sent_ms = Some(now());
            snapshot.holds.iter_mut().for_each(|hold| hold.until_ms = hold.until_ms.or(Some(now())));
        });
        self.send(&format!("ALTER SNAPSHOT {} ON {} SET ('hold' = 'false')", snapshot.label, snapshot.repository)).await
    }

    pub(super) async fn prune(&self) -> Taken {
        self.send(&format!("PRUNE REPOSITORY {}", self.any_repository())).await
    }

    pub(super) async fn copy_snapshot(&self) -> Taken {
        let Some(Snapshot { repository, label, .. }) = self.any_snapshot(|_| true) else { return Ok(None) };
        self.send(&format!("COPY SNAPSHOT {label} FROM {repository} TO {}", other_repository(repository))).await
    }

    pub(super) async fn copy_repository(&self) -> Taken {
        let source = self.any_repository();
        self.send(&format!("COPY REPOSITORY {source} TO {}", other_repository(source))).await
    }

    pub(super) async fn verify(&self) -> Taken {
        let mode = self.random.one_of(["full", "quick", "restore"]);
        let what = match self.any_snapshot(|_| true).filter(|_| mode == "restore" || self.random.percent(60)) {
            Some(Snapshot { repository, label, .. }) => format!("SNAPSHOT {label} ON {repository}"),
            None => format!("REPOSITORY {}", self.any_repository()),
        };
        self.send(&format!("VERIFY {what} PROPERTIES ('mode' = '{mode}')")).await
    }

    pub(super) async fn repair(&self) -> Taken {
        let Some(Snapshot { repository, label, .. }) = self.any_snapshot(|_| true) else { return Ok(None) };
        self.send(&format!("REPAIR SNAPSHOT {label} ON {repository}")).await
    }

    /// Starts a job, and pauses, resumes or cancels the jobs of its kind before it can end.
    pub(super) async fn control_jobs(&self) -> Taken {
        let (started, jobs) = match self.random.between(0, 3) {
            0 => (self.back_up().await, format!("BACKUP FROM {}", self.any_database().1.name)),
            1 => (self.copy_repository().await, "COPY".to_owned()),
            2 => (self.verify().await, "VERIFY".to_owned()),
            _ => return self.control_restore().await,
        };
        super::tolerate(started)?;
        let (verb, rest) = self.any_control().await;
        self.send(&format!("{verb} {jobs}{rest}")).await
    }

    /// Lets a job run for a moment. Returns the words before and after it in a statement that controls it.
    pub(super) async fn any_control(&self) -> (&'static str, String) {
        events::sleep(self.random.scaled(1, 300)).await;
        match self.random.one_of(["PAUSE", "PAUSE", "RESUME", "CANCEL"]) {
            "PAUSE" => ("PAUSE", format!(" FOR {} SECOND", self.random.scaled(1, 60))),
            verb => (verb, String::new()),
        }
    }

    pub(super) async fn limit_rate(&self) -> Taken {
        let (repository, rate) = (self.any_repository(), self.random.one_of(["0", "4K", "64K"]));
        self.send(&format!("ALTER REPOSITORY {repository} PROPERTIES ('max_bytes_per_second' = '{rate}')")).await
    }

    pub(super) async fn explain(&self) -> Taken {
        let (repository, database) = (self.any_repository(), self.any_database().1.name);
        let statement = self.random.one_of([
            format!("BACKUP SNAPSHOT {database}.plan TO {repository} PROPERTIES ('type' = 'incremental')"),
            format!("RESTORE DATABASE {database} AS plan FROM {repository}"),
            format!("RESTORE ALL DATABASES FROM {repository}"),
            format!("COPY REPOSITORY {repository} TO {}", other_repository(repository)),
            format!("PRUNE REPOSITORY {repository}"),
        ]);
        self.send(&format!("EXPLAIN {statement}")).await
    }
}
