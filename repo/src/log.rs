//! The log of a repository: immutable batches of entries, in one folder per day. The caller defines the entries.

use crate::format::checksum::Checksum;
use crate::format::layout::{SnapshotId, check_timestamp, timestamp_text};
use crate::format::side;
use crate::repository::Repository;
use coffer_stdx::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
/// The days with entries that the log keeps. They are counted, not aged, so a wrong clock cannot expire them.
pub const KEPT_DAYS: usize = crate::delays::LOG_DAYS;
/// The folder, beside the days, of entries that the reader of any period needs.
pub const LASTING: &str = "lasting";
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
    /// The BLAKE3 of its content, which is the same in every copy.
    pub checksum: Checksum,
    pub(crate) bytes: u64,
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
    /// The snapshot's database, if it is known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub database: String,
    /// Whether a person has reduced what can be restored.
    pub weakens: bool,
}

impl Note {
    /// A successful action of this `kind`, such as `DROP`, on the snapshot `label`.
    pub fn new(kind: &'static str, label: &str, detail: String) -> Note {
        let (label, repository) = (label.to_owned(), String::new());
        Note {
            id: 0,
            at_ms: 0,
            kind,
            outcome: "OK",
            repository,
            label,
            detail,
            database: String::new(),
            weakens: false,
        }
    }
}

/// The day of a time in UTC, such as `2026-04-08`.
pub fn day_of(ms: u64) -> String {
    timestamp_text(ms).chars().take(DAY_CHARS).collect()
}

fn parse_name(path: String, bytes: u64) -> Option<BatchName> {
    let [first, last, checksum] = path.rsplit('/').next()?.split('.').collect::<Vec<_>>()[..] else { return None };
    let (first_ms, last_ms, checksum) = (first.parse().ok()?, last.parse().ok()?, checksum.parse().ok()?);
    Some(BatchName { path, first_ms, last_ms, checksum, bytes })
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
        let path = self.put_batch(&day_of(first_ms), (first_ms, last_ms), cluster_id, entries).await?;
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

    /// Stores an entry in the folder [`LASTING`]. Idempotent.
    pub async fn append_lasting<T: Serialize>(&self, cluster_id: &str, entry: T, at_ms: u64) -> Result<()> {
        let path = self.put_batch(LASTING, (at_ms, at_ms), cluster_id, vec![entry]).await?;
        self.lock_record(&path, Vec::new()).await
    }

    /// Stores `note` with an unknown outcome before `work` begins, so that a crash cannot hide it, and replaces it afterwards.
    /// A log that cannot be written, as on full storage, does not stop the work; the second result tells of that.
    pub async fn noting<T>(
        &self,
        note: Note,
        snapshot: &SnapshotId,
        work: impl Future<Output = Result<T>>,
    ) -> (Result<T>, Result<()>) {
        let (at_ms, writer) = (coffer_stdx::time::now_ms(), format!("cofferctl-{}", crate::PackPrefix::random()));
        let mut note = Note { id: 1, at_ms, outcome: "UNKNOWN", repository: self.info().name.clone(), ..note };
        let begun = self.put_batch(&day_of(at_ms), (at_ms, at_ms), &writer, vec![note.clone()]).await;
        let result = work.await;
        let error = result.as_ref().err().cloned();
        let end = async {
            match &error {
                None => note.outcome = "OK",
                Some(error) => note.detail = format!("{}: {error}", note.detail),
            }
            if !self.was_refused(snapshot, error.as_ref()).await {
                self.append_log(&writer, vec![note], |note| note.at_ms).await?;
            }
            let Ok(path) = begun else { return Ok(()) };
            self.delete(path, false).await
        };
        (result, end.await)
    }

    /// Whether a drop or a change of a hold that ended with `error` has left the snapshot as it was.
    pub async fn was_refused(&self, snapshot: &SnapshotId, error: Option<&Error>) -> bool {
        use coffer_stdx::ErrorKind::{Conflict, Denied, Invalid, NotFound};
        error.is_some_and(|error| matches!(error.kind(), Conflict | Denied | Invalid | NotFound))
// The refusal may concern a pack, after the snapshot has gone.
&& !self.read_info(snapshot).await.is_err_and(|error| error.kind() == NotFound)
    }

    /// Whether snapshots were ever copied here. The entries of their backups may be in another log.
    pub async fn has_copies(&self) -> Result<bool> {
        self.exists(&self.layout.copy_probe()).await
    }

    /// Returns the batch's path.
    async fn put_batch<T: Serialize>(
        &self,
        folder: &str,
        (first_ms, last_ms): (u64, u64),
        cluster_id: &str,
        entries: Vec<T>,
    ) -> Result<String> {
        let batch = Batch { format: VERSION, cluster_id: cluster_id.to_owned(), entries };
        let bytes = side::LOG_BATCH.encode(&batch, "a batch of the log")?;
        let path = format!("{}/{folder}/{first_ms}.{last_ms}.{}", self.layout.log(), Checksum::of(&bytes));
        // The write would create the folders of a repository that is gone.
        self.check_there().await?;
        self.put_small(&path, bytes).await.map(|()| path)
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
        Ok(objects.into_iter().filter_map(|object| parse_name(object.path, object.bytes)).collect())
    }

    /// Reads a batch; `None` if it has expired since it was listed.
    pub async fn read_log<T: DeserializeOwned>(&self, name: &BatchName) -> Result<Option<Batch<T>>> {
        let path = &name.path;
        let Some(bytes) = self.batch_bytes(name).await? else { return Ok(None) };
        let broken = |error| Error::corrupt(format!("'{path}' cannot be read: {error}"));
        let batch: Batch<serde::de::IgnoredAny> = serde_json::from_slice(&bytes).map_err(broken)?;
        crate::check_version(batch.format, VERSION, &format!("'{path}'"))?;
        serde_json::from_slice(&bytes).map(Some).map_err(broken)
    }

    pub(crate) async fn batch_bytes(&self, name: &BatchName) -> Result<Option<bytes::Bytes>> {
        self.read_side(side::LOG_BATCH, &name.path).await?.transpose()
    }
}
