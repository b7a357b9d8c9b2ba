//! Searches a repository for a base of a database that has no backup of its own there.
//!
//! In a schedule's first run every database is in that position, so its backups share one search for a while. A snapshot
//! that appears meanwhile is missed, which costs only a full upload.

use super::lock;
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_repo::{Content, Repository, SnapshotId};
use coffer_stdx::Result;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

const SHARED_FOR: Duration = Duration::from_secs(60);

/// By database name, the snapshots with data and their times.
type Found = HashMap<String, Vec<(u64, SnapshotId)>>;
/// By schedule id.
type Searches = BTreeMap<String, (Instant, Arc<OnceCell<Found>>)>;

#[derive(Debug, Default)]
pub(crate) struct ForeignBases(Mutex<Searches>);

impl ForeignBases {
    /// The newest snapshot of any database with the name of the job's.
    pub(crate) async fn newest(&self, repository: &Repository, job: &BackupJob) -> Result<Option<SnapshotId>> {
        let search = job.schedule.as_ref().map(|run| self.shared(&run.id)).unwrap_or_default();
        let found = search.get_or_try_init(|| find(repository)).await?;
        let others = found.get(&job.db_name).into_iter().flatten().filter(|(_, id)| id.label() != job.label);
        Ok(others.max().map(|(_, id)| id.clone()))
    }

    fn shared(&self, schedule: &str) -> Arc<OnceCell<Found>> {
        let mut searches = lock(&self.0);
        searches.retain(|_, (begun, _)| begun.elapsed() < SHARED_FOR);
        let entry = searches.entry(schedule.to_owned());
        Arc::clone(&entry.or_insert_with(|| (Instant::now(), Arc::default())).1)
    }
}

async fn find(repository: &Repository) -> Result<Found> {
    let mut found = Found::new();
    for one in repository.begin_listing().await?.unchecked().await? {
        if one.content == Content::All && !one.is_native() {
            found.entry(one.database).or_default().push((one.backup_time_ms, one.id));
        }
    }
    Ok(found)
}
