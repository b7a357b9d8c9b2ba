//! One pass: an incremental backup of the source, and a restore that makes the standby equal to it.

use super::labels;
use super::link::{Link, alter, moved_message, rollback_message};
use super::marks::{self, Change, LABELS, MIGRATION, Obstacle, POSITION, SOURCE};
use crate::client;
use crate::migrate::accounts;
use crate::migrate::database::{self, Properties, STANDBY_OWNER, STANDBY_SNAPSHOT, get};
use crate::migrate::plan::{Request, size};
use crate::migrate::progress::JobStats;
use crate::migrate::side::{Attempts, random_id};
use crate::sql::Row;
use coffer_stdx::{Error, Result};
use serde::Serialize;
use tokio::time::Instant;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Pass {
    pub(super) snapshot: String,
    pub(super) seconds: f64,
    /// The size of the snapshot.
    pub(super) bytes: u64,
    pub(super) uploaded_bytes: u64,
    pub(super) downloaded_bytes: u64,
    /// Number of load labels sent.
    pub(super) labels: usize,
    /// The warnings of the backup job and the restore job.
    pub(super) warnings: Vec<String>,
}

impl std::fmt::Display for Pass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (up, down, all) = (size(self.uploaded_bytes), size(self.downloaded_bytes), size(self.bytes));
        write!(f, "{:.1} s, {up} uploaded and {down} downloaded of {all}, {} load labels", self.seconds, self.labels)
    }
}

impl Link {
    pub(super) async fn pass(&mut self) -> Result<Pass> {
        let begun = Instant::now();
        let name = self.request.database.clone();
        let standby = self.claim_standby().await?;
        self.target.wait_until_idle(&name).await?;
        self.source.wait_until_idle(&name).await?;
        self.check_source(&standby).await?;
        self.latest_label = self.new_label(&standby);
        let backup = self.back_up().await?;
        let position = backup.number("JobId")?;
        self.record_position(&standby, position).await?;
        let labels = labels::send(self, &standby, position).await?;
        let restore = self.restore(&standby).await?;
        let mut change = Change::new(&standby, &[STANDBY_OWNER], &[(LABELS, &position.to_string())]);
        change.set.extend(database::changes(&self.source.properties(&name).await?, &standby));
        let reached = format!("{} {}", restore.get("Timestamp"), self.target.address());
        let told = Change::new(&Properties::new(), &[], &[(&marks::standby_key(&standby), &reached)]);
        futures::try_join!(alter(&mut self.target, &name, &change), alter(&mut self.source, &name, &told))?;
        let warnings = [&backup, &restore].map(|row| JobStats::of(row).warnings);
        Ok(Pass {
            snapshot: self.latest_label.clone(),
            seconds: begun.elapsed().as_secs_f64(),
            bytes: backup.number("BytesTotal")?,
            uploaded_bytes: backup.number("NewBytes")?,
            downloaded_bytes: restore.number("DownloadedBytes")?,
            labels,
            warnings: warnings.into_iter().filter(|text| !text.is_empty()).collect(),
        })
    }

    /// Returns the accounts that could not be copied.
    pub(super) async fn copy_accounts(&mut self) -> Result<Vec<String>> {
        let standby = self.target.properties(&self.request.database).await?;
        let label = self.new_label(&standby);
        let not_copied = accounts::copy(&mut self.source, &mut self.target, &self.request, &label).await?;
        self.written.remove(&label);
        Ok(not_copied)
    }

    /// Fails if the source was recreated or rolled back: it must not overwrite the standby, which may be the only copy.
    /// Also fails if it has moved: a pass would give the standby a recent recovery point without the recent loads.
    async fn check_source(&mut self, standby: &Properties) -> Result<Properties> {
        let Request { database, from, .. } = &self.request;
        if self.source.identity(database).await? != get(standby, SOURCE) {
            return Err(Error::invalid(format!(
                "{database} at {from} is no longer the database that the standby follows: it or its cluster was dropped or \
                 created again. The standby is unchanged; RECOVER the database, or use --promote"
            )));
        }
        let source = self.source.properties(database).await?;
        if marks::was_rolled_back(&source, standby) {
            Err(Error::invalid(rollback_message(&self.request)))
        } else if let Some(address) = marks::moved_elsewhere(&source, standby) {
            Err(Error::invalid(moved_message(&self.request, address)))
        } else {
            Ok(source)
        }
    }

    /// Records the backup's job id, `position`, on the source and then on the standby. Called between backup and
    /// restore, so that any state of the source that has this id also contains the snapshot's rows.
    async fn record_position(&mut self, standby: &Properties, position: u64) -> Result<()> {
        let source = self.check_source(standby).await?;
        let (name, key) = (&self.request.database, marks::position_key(standby));
        // Take the maximum, so that a delayed write from a superseded process cannot lower the recorded job id.
        let mark = get(&source, &key).parse().unwrap_or(0).max(position).to_string();
        alter(&mut self.source, name, &Change::new(&source, &[&key], &[(&key, &mark)])).await?;
        let position = position.to_string();
        alter(&mut self.target, name, &Change::new(standby, &[STANDBY_OWNER], &[(POSITION, &position)])).await
    }

    /// Becomes the standby's owner, and returns its properties.
    async fn claim_standby(&mut self) -> Result<Properties> {
        let name = &self.request.database;
        let mut standby = self.target.properties(name).await?;
        if let Some(obstacle) = self.claim.obstacle(&standby) {
            return Err(Error::cancelled(match obstacle {
                Obstacle::Opened => "the target is no longer a standby",
                Obstacle::Cutover | Obstacle::Superseded => {
                    "another run of cofferctl migrate has taken over the standby"
                }
            }));
        }
        let change = marks::set_owner(&standby, &self.claim.next_owner());
        alter(&mut self.target, name, &change).await?;
        self.claim.held = true;
        self.written.extend(standby.get(STANDBY_SNAPSHOT).cloned());
        standby.extend(change.set);
        Ok(standby)
    }

    fn new_label(&mut self, standby: &Properties) -> String {
        let label = format!("{}_{}_{}", self.label_prefix, get(standby, MIGRATION), random_id());
        self.written.insert(label.clone());
        label
    }

    async fn back_up(&mut self) -> Result<Row> {
        let (name, label, repository) = (&self.request.database, &self.latest_label, &self.request.repository);
        let backup = format!("BACKUP SNAPSHOT `{name}`.`{label}` TO `{repository}`");
        let (show, mut attempts) = (client::show_backup(name, label), Attempts::default());
        loop {
            self.source.start_backup(name, &backup, &[("type", "incremental")]).await?;
            if let Some(row) = self.source.follow_attempt(&show, "backup", &mut attempts).await? {
                return Ok(row);
            }
        }
    }

    async fn restore(&mut self, standby: &Properties) -> Result<Row> {
        let (name, label, repository) = (&self.request.database, &self.latest_label, &self.request.to_repository);
        let switches = ["mirror", "purge_replaced", "reserve_colocate", "reserve_dynamic_partition_enable"];
        let mut properties = database::of(&switches.map(|key| (key, "true")));
        // The first restore replaces tables that predate the migration, so keep those tables in the recycle bin.
        if !standby.contains_key(STANDBY_SNAPSHOT) {
            properties.remove("purge_replaced");
        }
        properties.extend(
            self.request.restore_properties.iter().map(|(key, value)| (key.to_ascii_lowercase(), value.clone())),
        );
        properties.insert(STANDBY_OWNER.to_owned(), get(standby, STANDBY_OWNER).to_owned());
        let restore =
            format!("RESTORE SNAPSHOT `{name}`.`{label}` FROM `{repository}`{}", database::clause(&properties));
        let (show, mut attempts) = (client::show_restore(name, label), Attempts::default());
        loop {
            self.target.start_job(name, &restore).await?;
            if let Some(row) = self.target.follow_attempt(&show, "restore", &mut attempts).await? {
                return Ok(row);
            }
        }
    }
}
