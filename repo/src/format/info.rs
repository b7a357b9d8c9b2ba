//! `__repo_info`, which describes a repository, and `__info_`, which describes and commits a snapshot. Both are UTF-8
//! JSON.

use crate::format::checksum::Checksum;
use crate::format::delta;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::tally::Tally;
use crate::{ENCRYPTED_VERSION, FORMAT_VERSION, LAYERED_VERSION, NEWEST_SNAPSHOT_VERSION, check_version};
use base64::prelude::{BASE64_STANDARD, Engine};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

/// Maximum size of `__repo_info`.
pub const MAX_REPO_INFO_BYTES: u64 = 64 << 10;
/// Maximum size of `__info_`, enough for about 300,000 partitions and manifest parts.
pub const MAX_INFO_BYTES: u64 = 64 << 20;
/// From format version 6 on, a larger list of tables is compressed.
const MAX_PLAIN_TABLES_BYTES: usize = 4 << 10;
/// The only value of [`RepositoryInfo::encryption`] in format version 1.
pub const NOT_ENCRYPTED: &str = "none";
/// The prefix of [`RepositoryInfo::encryption`] in format version 2. The id of the master key follows it.
const ENCRYPTED: &str = "aes-256-gcm:";

/// The content of `__repo_info`. It never changes once written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryInfo {
    /// Format version.
    pub format: u32,
    /// The repository's UUID.
    pub id: String,
    /// The repository's name in its folder path.
    pub name: String,
    /// The creation time, in milliseconds since 1970 UTC.
    pub created_ms: u64,
    /// The target size of packs.
    pub pack_target_bytes: u64,
    /// `none`, or `aes-256-gcm:` and the id of the master key.
    pub encryption: String,
    /// The BLAKE3 of the other fields; see [`RepositoryInfo::seal`].
    pub check: Checksum,
}

impl RepositoryInfo {
    /// Describes a new repository with the default settings.
    pub(crate) fn new(name: &str, created_ms: u64) -> RepositoryInfo {
        RepositoryInfo {
            format: FORMAT_VERSION,
            id: uuid::Uuid::new_v4().to_string(),
            name: name.to_owned(),
            created_ms,
            pack_target_bytes: crate::format::plan::DEFAULT_TARGET_BYTES,
            encryption: NOT_ENCRYPTED.to_owned(),
            check: Checksum::of(b""),
        }
        .seal()
    }

    /// Marks the repository as encrypted under the master key with id `key_id`.
    pub(crate) fn encrypted(self, key_id: &str) -> RepositoryInfo {
        RepositoryInfo { format: ENCRYPTED_VERSION, encryption: format!("{ENCRYPTED}{key_id}"), ..self }.seal()
    }

    /// The id of the master key; `None` for a plain repository.
    pub(crate) fn key_id(&self) -> Option<&str> {
        self.encryption.strip_prefix(ENCRYPTED).filter(|_| self.format == ENCRYPTED_VERSION)
    }

    /// Sets [`RepositoryInfo::check`] to the BLAKE3 of the six other fields in order, each as text followed by a line
    /// feed.
    pub fn seal(self) -> RepositoryInfo {
        RepositoryInfo { check: self.expected_check(), ..self }
    }

    fn expected_check(&self) -> Checksum {
        let RepositoryInfo { format, id, name, created_ms, pack_target_bytes, encryption, check: _ } = self;
        Checksum::of(format!("{format}\n{id}\n{name}\n{created_ms}\n{pack_target_bytes}\n{encryption}\n").as_bytes())
    }

    /// Parses and validates `__repo_info`. `path` is for error messages.
    pub fn parse(bytes: &[u8], path: &str) -> Result<RepositoryInfo> {
        let info: RepositoryInfo = parse_json(bytes, path, ENCRYPTED_VERSION)?;
        if info.format == ENCRYPTED_VERSION && info.encryption == NOT_ENCRYPTED {
            let text = format!("'{path}': format version {ENCRYPTED_VERSION} without encryption is not supported");
            return Err(Error::not_supported(text));
        }
        if info.check != info.expected_check() {
            return Err(Error::corrupt(format!("'{path}' does not match the BLAKE3 inside it")));
        }
        if info.key_id().is_none() && info.encryption != NOT_ENCRYPTED {
            let text = format!("'{path}': encryption '{}' is not supported by this Coffer", info.encryption);
            return Err(Error::not_supported(text));
        }
        Ok(info)
    }
}

/// Whether a snapshot includes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Content {
    /// Metadata and data.
    All,
    /// Metadata alone.
    MetadataOnly,
}

/// The content of a snapshot's `__info_`, which is written last and references all its other objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Format version.
    pub format: u32,
    /// The snapshot's label.
    pub label: String,
    /// The backup time in UTC, as in `2022-04-08-15-52-29`.
    pub timestamp: String,
    /// The exact backup time, in milliseconds since 1970 UTC.
    pub backup_time_ms: u64,
    /// The name of the source database.
    pub database: String,
    /// The id of the source database.
    pub database_id: u64,
    /// The id of the source cluster.
    pub cluster_id: String,
    /// Whether the snapshot includes data.
    pub content: Content,
    /// The tables, sorted by name.
    pub tables: Vec<TableSummary>,
    /// The views, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<ViewSummary>,
    /// The `__meta_` object with the catalog objects.
    pub meta: MetaRef,
    /// The manifest parts. Together they list every tablet once, except never-loaded tablets (still at version 1).
    pub manifests: Vec<ManifestRef>,
    /// Totals over all tablets.
    pub totals: Totals,
    /// The id prefix of the packs that this job wrote.
    pub pack_prefix: String,
    /// The prefixes of other jobs whose packs the manifests reference. If `None`, read the manifests to find them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_prefixes: Option<Vec<String>>,
}

/// A table of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSummary {
    /// The table id.
    pub id: u64,
    /// The table name.
    pub name: String,
    /// The partitions, sorted by id.
    pub partitions: Vec<PartitionSummary>,
}

/// A view of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewSummary {
    /// The view id.
    pub id: u64,
    /// The view name.
    pub name: String,
}

/// A partition of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSummary {
    /// The partition id.
    pub id: u64,
    /// The partition name.
    pub name: String,
    /// The version that the snapshot holds.
    pub version: u64,
    /// Number of tablets.
    pub tablets: u64,
}

/// A reference to a snapshot's `__meta_` object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetaRef {
    /// File name.
    pub name: String,
    /// Size in bytes.
    pub bytes: u64,
}

/// A reference to a manifest part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRef {
    /// File name.
    pub name: String,
    /// Size in bytes.
    pub bytes: u64,
    /// Number of tablets in the part.
    pub tablets: u64,
}

/// Totals over a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Bytes of all files.
    pub bytes: u64,
    /// Number of files.
    pub files: u64,
    /// Number of rows.
    pub rows: u64,
    /// Number of tablets in the manifests.
    pub tablets: u64,
}

impl std::ops::AddAssign for Totals {
    /// Saturates, because a damaged record is counted before its part's hash is verified.
    fn add_assign(&mut self, more: Totals) {
        self.bytes = self.bytes.saturating_add(more.bytes);
        self.files += more.files;
        self.rows = self.rows.saturating_add(more.rows);
        self.tablets += more.tablets;
    }
}

impl SnapshotInfo {
    /// Fails if the serialized `__info_` object would be too large to read back.
    pub fn check_size(&self) -> Result<()> {
        check_json(self, MAX_INFO_BYTES, &format!("the info of snapshot '{}'", self.label))
    }

    /// The snapshot's label and timestamp.
    pub fn id(&self) -> Result<SnapshotId> {
        SnapshotId::new(&self.label, &self.timestamp)
    }

    /// Whether the snapshot was written by the job with this pack prefix.
    pub fn belongs_to(&self, prefix: &PackPrefix) -> bool {
        self.pack_prefix == prefix.to_string()
    }
}

/// The stored form of `__info_`: a [`SnapshotInfo`], its [`Origin`] and its reuse statistics.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredInfo<T> {
    #[serde(flatten)]
    pub(crate) info: T,
    #[serde(flatten)]
    pub(crate) origin: Origin,
    /// The share of `totals.bytes` that is in other jobs' packs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) reused_bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tally: Option<Tally>,
}

/// A [`StoredInfo`] whose `tables` may be compressed.
#[derive(Serialize, Deserialize)]
struct CompactInfo {
    #[serde(flatten)]
    stored: StoredInfo<SnapshotInfo>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tables_zstd: Option<String>,
}

impl StoredInfo<SnapshotInfo> {
    pub(crate) fn encode(mut self) -> Result<Vec<u8>> {
        let what = format!("the info of snapshot '{}'", self.info.label);
        let (tables, mut tables_zstd) = (to_json_within(&self.info.tables, MAX_INFO_BYTES, &what)?, None);
        if self.info.format >= LAYERED_VERSION && tables.len() > MAX_PLAIN_TABLES_BYTES {
            tables_zstd = Some(BASE64_STANDARD.encode(delta::encode(&[], &tables)?));
            self.info.tables.clear();
        }
        to_json_within(&CompactInfo { stored: self, tables_zstd }, MAX_INFO_BYTES, &what)
    }

    pub(crate) fn parse(bytes: &[u8], path: &str) -> Result<Self> {
        let CompactInfo { mut stored, tables_zstd } = parse_json(bytes, path, NEWEST_SNAPSHOT_VERSION)?;
        if let Some(text) = tables_zstd {
            stored.info.tables = expand_tables(&text).context(|| format!("read the tables in '{path}'"))?;
        }
        Ok(stored)
    }
}

fn expand_tables(text: &str) -> Result<Vec<TableSummary>> {
    let frame = BASE64_STANDARD.decode(text).map_err(|error| Error::corrupt(error.to_string()))?;
    let json = delta::decode(&[], &frame, MAX_INFO_BYTES)?;
    serde_json::from_slice(&json).map_err(|error| Error::corrupt(error.to_string()))
}

/// How a snapshot was requested, and details of its source. Older snapshots record none of this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The repository's name in the cluster that made the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository_name: Option<String>,
    /// Whether `"type" = "incremental"` was set.
    #[serde(default, skip_serializing_if = "is_default")]
    pub incremental: bool,
    /// Whether ON or EXCLUDE left out part of the database.
    #[serde(default, skip_serializing_if = "is_default")]
    pub partial: bool,
    /// The properties that the database had.
    #[serde(default, skip_serializing_if = "is_default")]
    pub database_properties: BTreeMap<String, String>,
    /// The schedule that started the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleTag>,
}

/// Marks a snapshot as subject to a schedule's retention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleTag {
    /// The schedule's random id, assigned at its creation.
    pub id: String,
    /// The schedule's name.
    pub name: String,
    /// Increases with each run, even if the clock goes back.
    pub sequence: u64,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The content of `__drop_`, a marker that lets DROP SNAPSHOT resume after a crash.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DropMarker {
    pub(crate) format: u32,
    pub(crate) label: String,
    pub(crate) timestamp: String,
    /// Prefixes of the jobs that wrote the snapshot: one, unless two clusters committed it at once.
    pub(crate) pack_prefixes: Vec<String>,
    /// File names of the snapshot's objects that reference no pack under `pack_prefixes`, which cannot identify them.
    #[serde(default)]
    pub(crate) objects: BTreeSet<String>,
    /// A random value that gives the markers of concurrent drops different file names. Coffer 0.1.0 omits it. A cancelled
    /// backup uses its own pack prefix, so that it recognises its marker.
    #[serde(default)]
    pub(crate) nonce: Option<PackPrefix>,
    /// Other jobs whose packs the snapshot used. Its parts no longer tell once their layers are deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) shared_prefixes: BTreeSet<PackPrefix>,
}

/// The format field of any JSON object. It is parsed first, so that a newer format is reported as such and not as a
/// missing field.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

/// Parses JSON with a format version up to `newest`. `path` is for error messages.
pub(crate) fn parse_json<T: serde::de::DeserializeOwned>(bytes: &[u8], path: &str, newest: u32) -> Result<T> {
    let broken = |error: serde_json::Error| Error::corrupt(format!("'{path}' cannot be read: {error}"));
    let versioned: Versioned = serde_json::from_slice(bytes).map_err(broken)?;
    check_version(versioned.format, newest, &format!("'{path}'"))?;
    serde_json::from_slice(bytes).map_err(broken)
}

/// Like [`to_json`], but fails if the result exceeds `limit`, the most that readers accept.
pub(crate) fn to_json_within<T: Serialize>(value: &T, limit: u64, what: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    write_json_within(&mut bytes, value, limit, what)?;
    Ok(bytes)
}

/// Fails if the JSON would exceed `limit`. The bytes are counted without being buffered.
pub(crate) fn check_json<T: Serialize>(value: &T, limit: u64, what: &str) -> Result<()> {
    write_json_within(std::io::sink(), value, limit, what)
}

/// Whether the JSON has more than `limit` bytes. Serializes no more than that.
pub(crate) fn json_exceeds<T: Serialize>(value: &T, limit: u64) -> bool {
    serde_json::to_writer(Limited { inner: std::io::sink(), room: limit }, value).is_err()
}

fn write_json_within<T: Serialize>(inner: impl Write, value: &T, limit: u64, what: &str) -> Result<()> {
    if serde_json::to_writer(Limited { inner, room: limit }, value).is_ok() {
        return Ok(());
    }
    let mut counter = Limited { inner: std::io::sink(), room: u64::MAX };
    serde_json::to_writer(&mut counter, value).map_err(|error| Error::bug(format!("write JSON: {error}")))?;
    // Use `Invalid`, which is not retried, because a retry would produce the same size.
    Err(Error::invalid(format!(
        "{what} would have {} bytes, and no restore reads more than {limit}: back up fewer tables at a time",
        u64::MAX - counter.room
    )))
}

/// A writer that fails instead of taking more than `room` bytes.
struct Limited<W> {
    inner: W,
    room: u64,
}

impl<W: Write> Write for Limited<W> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.room = self.room.checked_sub(bytes.len() as u64).ok_or(std::io::ErrorKind::FileTooLarge)?;
        self.inner.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.inner.flush()
    }
}

/// Serializes to the stored form: compact and deterministic JSON.
pub(crate) fn to_json<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::bug(format!("write JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_may_reach_its_limit_but_not_exceed_it() {
        let value = [10, 200];
        assert_eq!(to_json_within(&value, 8, "it").unwrap(), b"[10,200]");
        assert!(check_json(&value, 8, "it").is_ok() && !json_exceeds(&value, 8) && json_exceeds(&value, 7));
        for limit in [0, 7] {
            let error = to_json_within(&value, limit, "it").unwrap_err();
            assert!(error.message().starts_with("it would have 8 bytes"), "{error}");
            assert_eq!(check_json(&value, limit, "it"), Err(error));
        }
    }
}
