//! `__repo_info` (what a repository is) and `__info_` (what a snapshot is, and the commit of it). JSON, UTF-8.

use crate::format::checksum::Checksum;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::{ENCRYPTED_VERSION, FORMAT_VERSION, check_version};
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Largest `__repo_info`.
pub const MAX_REPO_INFO_BYTES: u64 = 64 << 10;
/// Largest `__info_`: some 300,000 partitions and manifest parts.
pub const MAX_INFO_BYTES: u64 = 64 << 20;
/// The only value of [`RepositoryInfo::encryption`] in format version 1.
pub const NOT_ENCRYPTED: &str = "none";
/// In format version 2, [`RepositoryInfo::encryption`] is this followed by the id of the master key.
const ENCRYPTED: &str = "aes-256-gcm:";

/// What a repository is. Never changes once written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryInfo {
    /// Format version.
    pub format: u32,
    /// UUID.
    pub id: String,
    /// The name in the path.
    pub name: String,
    /// Milliseconds since 1970 UTC.
    pub created_ms: u64,
    /// Pack size that writers aim at.
    pub pack_target_bytes: u64,
    /// `none`, or `aes-256-gcm:` and the id of the master key.
    pub encryption: String,
    /// BLAKE3 over the fields above, see [`RepositoryInfo::seal`].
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

    /// The same repository, encrypted under the master key with this id.
    pub(crate) fn encrypted(self, key_id: &str) -> RepositoryInfo {
        RepositoryInfo { format: ENCRYPTED_VERSION, encryption: format!("{ENCRYPTED}{key_id}"), ..self }.seal()
    }

    /// The id of the master key; `None` for a plain repository.
    pub(crate) fn key_id(&self) -> Option<&str> {
        self.encryption.strip_prefix(ENCRYPTED).filter(|_| self.format == ENCRYPTED_VERSION)
    }

    /// The same with the right [`RepositoryInfo::check`]: the BLAKE3 of the six values as text, each followed by a line
    /// feed, in the order of the fields.
    pub fn seal(self) -> RepositoryInfo {
        RepositoryInfo { check: self.expected_check(), ..self }
    }

    fn expected_check(&self) -> Checksum {
        let RepositoryInfo { format, id, name, created_ms, pack_target_bytes, encryption, check: _ } = self;
        Checksum::of(format!("{format}\n{id}\n{name}\n{created_ms}\n{pack_target_bytes}\n{encryption}\n").as_bytes())
    }

    /// Read and check. `path` is for error texts.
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

/// What a snapshot has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Content {
    /// Metadata and data.
    All,
    /// Metadata alone.
    MetadataOnly,
}

/// A snapshot: written last, names everything that belongs to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Format version.
    pub format: u32,
    /// Label.
    pub label: String,
    /// `2022-04-08-15-52-29`, UTC.
    pub timestamp: String,
    /// The same in milliseconds since 1970 UTC, exactly.
    pub backup_time_ms: u64,
    /// Database it was taken of.
    pub database: String,
    /// Its id.
    pub database_id: u64,
    /// Cluster that made it.
    pub cluster_id: String,
    /// What it has.
    pub content: Content,
    /// In name order.
    pub tables: Vec<TableSummary>,
    /// In name order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<ViewSummary>,
    /// The catalog objects.
    pub meta: MetaRef,
    /// The manifest parts: together they list every tablet once, except those that never took a row (version 1).
    pub manifests: Vec<ManifestRef>,
    /// Sums.
    pub totals: Totals,
    /// What the ids of the packs that this job wrote start with.
    pub pack_prefix: String,
    /// The prefixes of other jobs whose packs the manifests name. Absent: not known, so that only the manifests tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_prefixes: Option<Vec<String>>,
}

/// A table of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSummary {
    /// Id.
    pub id: u64,
    /// Name.
    pub name: String,
    /// In id order.
    pub partitions: Vec<PartitionSummary>,
}

/// A view of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewSummary {
    /// Id.
    pub id: u64,
    /// Name.
    pub name: String,
}

/// A partition of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSummary {
    /// Id.
    pub id: u64,
    /// Name.
    pub name: String,
    /// The version that the snapshot holds.
    pub version: u64,
    /// Tablets.
    pub tablets: u64,
}

/// Where the meta is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetaRef {
    /// File name.
    pub name: String,
    /// Size.
    pub bytes: u64,
}

/// A manifest part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRef {
    /// File name.
    pub name: String,
    /// Size.
    pub bytes: u64,
    /// Tablets in it.
    pub tablets: u64,
}

/// Sums over a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Bytes of all files.
    pub bytes: u64,
    /// Files.
    pub files: u64,
    /// Rows.
    pub rows: u64,
    /// Tablets in the manifests.
    pub tablets: u64,
}

impl SnapshotInfo {
    /// Refused when it is too large to be read back.
    pub fn check_size(&self) -> Result<()> {
        check_json(self, MAX_INFO_BYTES, &format!("the info of snapshot '{}'", self.label))
    }

    /// Its label and timestamp.
    pub fn id(&self) -> Result<SnapshotId> {
        SnapshotId::new(&self.label, &self.timestamp)
    }

    /// Whether it was written by the job that draws its packs under `prefix`.
    pub fn belongs_to(&self, prefix: &PackPrefix) -> bool {
        self.pack_prefix == prefix.to_string()
    }
}

/// An info as it is stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredInfo<T> {
    #[serde(flatten)]
    pub(crate) info: T,
    #[serde(flatten)]
    pub(crate) origin: Origin,
    /// The share of `totals.bytes` that is in other jobs' packs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) reused_bytes: u64,
}

/// How a snapshot was requested, and of what. Older snapshots record none of this.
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
    /// Random, drawn when the schedule was created.
    pub id: String,
    /// The schedule's name.
    pub name: String,
    /// Grows with each run, even if the clock goes back.
    pub sequence: u64,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// `__drop_`: what DROP SNAPSHOT needs to resume after a crash.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DropMarker {
    pub(crate) format: u32,
    pub(crate) label: String,
    pub(crate) timestamp: String,
    /// Prefixes of the jobs that wrote the snapshot: one, unless two clusters committed it at once.
    pub(crate) pack_prefixes: Vec<String>,
    /// Objects of the snapshot that reference no pack under these prefixes.
    #[serde(default)]
    pub(crate) objects: BTreeSet<String>,
    /// Keeps the markers of concurrent drops apart. Coffer 0.1.0 writes none.
    #[serde(default)]
    pub(crate) nonce: Option<PackPrefix>,
}

/// The smallest thing that every JSON object here has: read first, so that a newer format is refused as such and not
/// because a field is missing.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

/// Read JSON of a version up to `newest`. `path` is for error texts.
pub(crate) fn parse_json<T: serde::de::DeserializeOwned>(bytes: &[u8], path: &str, newest: u32) -> Result<T> {
    let broken = |error: serde_json::Error| Error::corrupt(format!("'{path}' cannot be read: {error}"));
    let versioned: Versioned = serde_json::from_slice(bytes).map_err(broken)?;
    check_version(versioned.format, newest, &format!("'{path}'"))?;
    serde_json::from_slice(bytes).map_err(broken)
}

/// As [`to_json`], for writing: refused when it is larger than what readers take.
pub(crate) fn to_json_within<T: Serialize>(value: &T, limit: u64, what: &str) -> Result<Vec<u8>> {
    check_json(value, limit, what)?;
    to_json(value)
}

/// Whether it would be. The JSON is counted and never in memory.
pub(crate) fn check_json<T: Serialize>(value: &T, limit: u64, what: &str) -> Result<()> {
    let mut counted = Counted(0);
    serde_json::to_writer(&mut counted, value).map_err(|error| Error::bug(format!("write JSON: {error}")))?;
    if counted.0 <= limit {
        return Ok(());
    }
    // Of a kind that nobody tries again.
    Err(Error::invalid(format!(
        "{what} would have {} bytes, and no restore reads more than {limit}: back up fewer tables at a time",
        counted.0
    )))
}

/// Bytes written to nowhere.
struct Counted(u64);

impl std::io::Write for Counted {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// As it is stored: compact, the same bytes for the same value.
pub(crate) fn to_json<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::bug(format!("write JSON: {error}")))
}
