//! The log of a repository: immutable batches of entries, in one folder per day. The caller defines the entries.

use crate::format::checksum::Checksum;
use crate::format::info::to_json_within;
use crate::format::layout::{check_timestamp, timestamp_text};
use crate::repository::Repository;
use crate::repository::objects::if_present;
use coffer_stdx::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
const MAX_BATCH_BYTES: u64 = 16 << 20;
/// The days with entries that the log keeps. They are counted, not aged, so a wrong clock cannot expire them.
const KEPT_DAYS: usize = 400;
const DAY_CHARS: usize = "yyyy-mm-dd".len();

/// Entries of one cluster and one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Batch<T> {
    format: u32,
    /// The cluster that wrote them.
    pub cluster_id: String,
    /// The entries.
    pub entries: Vec<T>,
}

/// A stored batch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchName {
    /// The object's path.
    pub path: String,
    /// The time of its earliest entry.
    pub first_ms: u64,
    /// The time of its latest entry.
    pub last_ms: u64,
    checksum: Checksum,
}

/// An entry for something that `cofferctl` did without a cluster. Its fields are those of a cluster's entries.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Note {
    id: u64,
    at_ms: u64,
    kind: &'static str,
    outcome: &'static str,
    repository: String,
    label: String,
    detail: String,
    /// Whether a person has reduced what can be restored.
    pub weakens: bool,
}

impl Note {
    /// A successful action of this `kind`, such as `DROP`, on the snapshot `label`.
    pub fn new(kind: &'static str, label: &str, detail: String) -> Note {
        let (label, repository) = (label.to_owned(), String::new());
        Note { id: 0, at_ms: 0, kind, outcome: "OK", repository, label, detail, weakens: false }
    }
}

/// The day of a time in UTC, such as `2026-04-08`.
pub fn day_of(ms: u64) -> String {
    timestamp_text(ms).chars().take(DAY_CHARS).collect()
}

fn parse_name(path: String) -> Option<BatchName> {
    let [first, last, checksum] = path.rsplit('/').next()?.split('.').collect::<Vec<_>>()[..] else { return None };
    let (first_ms, last_ms, checksum) = (first.parse().ok()?, last.parse().ok()?, checksum.parse().ok()?);
    Some(BatchName { path, first_ms, last_ms, checksum })
}

impl Repository {
    /// Stores `entries` of one day as a batch, and deletes the days beyond the limit. Idempotent.
    pub async fn append_log<T: Serialize>(
        &self,
        cluster_id: &str,
        entries: Vec<T>,
        time_of: fn(&T) -> u64,
    ) -> Result<()> {
        let times = || entries.iter().map(time_of);
        let Some((first_ms, last_ms)) = times().min().zip(times().max()) else { return Ok(()) };
        let batch = Batch { format: VERSION, cluster_id: cluster_id.to_owned(), entries };
        let bytes = to_json_within(&batch, MAX_BATCH_BYTES, "a batch of the log")?;
        let path = format!("{}/{}/{first_ms}.{last_ms}.{}", self.layout.log(), day_of(first_ms), Checksum::of(&bytes));
        // The write would create the folders of a lost mount.
        self.check_there().await?;
        self.put_small(&path, bytes).await?;
        self.lock_record(&path, Vec::new()).await?;
        if let Err(error) = self.trim_log().await {
            tracing::warn!(%error, "cannot delete the oldest days of the log");
        }
        Ok(())
    }

    /// Stores `notes` with the current time. They count as the entries of a cluster of their own.
    pub async fn append_notes(&self, mut notes: Vec<Note>) -> Result<()> {
        let now_ms = coffer_stdx::time::now_ms();
        for (id, note) in (1..).zip(&mut notes) {
            (note.id, note.at_ms, note.repository) = (id, now_ms, self.info().name.clone());
        }
        self.append_log(&format!("cofferctl-{}", crate::PackPrefix::random()), notes, |note| note.at_ms).await
    }

    async fn trim_log(&self) -> Result<()> {
        let days = self.log_days().await?;
        for day in &days[..days.len().saturating_sub(KEPT_DAYS)] {
            self.lock_aware().await?.delete(format!("{}/{day}", self.layout.log()), true).await?;
        }
        Ok(())
    }

    /// The days that have entries, oldest first.
    pub async fn log_days(&self) -> Result<Vec<String>> {
        let folders = self.entries_in(&self.layout.log(), false).await?;
        let names = folders.iter().filter_map(|entry| entry.path().rsplit('/').next());
        let mut days: Vec<String> =
            names.filter(|day| check_timestamp(&format!("{day}-00-00-00")).is_ok()).map(str::to_owned).collect();
        days.sort();
        Ok(days)
    }

    /// The batches of one of the [`Repository::log_days`].
    pub async fn log_batches(&self, day: &str) -> Result<Vec<BatchName>> {
        let objects = self.list_small(&format!("{}/{day}", self.layout.log())).await?;
        Ok(objects.into_iter().filter_map(|object| parse_name(object.path)).collect())
    }

    /// Reads a batch; `None` if it has expired since it was listed.
    pub async fn read_log<T: DeserializeOwned>(&self, name: &BatchName) -> Result<Option<Batch<T>>> {
        let path = &name.path;
        let Some(bytes) = if_present(self.read_small(path, MAX_BATCH_BYTES).await)? else { return Ok(None) };
        if Checksum::of(&bytes) != name.checksum {
            return Err(Error::corrupt(format!("'{path}' does not match the BLAKE3 in its name")));
        }
        let broken = |error| Error::corrupt(format!("'{path}' cannot be read: {error}"));
        let batch: Batch<serde::de::IgnoredAny> = serde_json::from_slice(&bytes).map_err(broken)?;
        crate::check_version(batch.format, VERSION, &format!("'{path}'"))?;
        serde_json::from_slice(&bytes).map(Some).map_err(broken)
    }
}
