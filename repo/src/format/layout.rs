//! Builds and parses every path in a repository.
//!
//! ```text
//! __coffer_repository_<name>/
//!   __repo_info
//!   __probe_locks                                  only in a repository that uses Object Lock
//!   __probe_copies                                 only in the target of a copy
//!   keys/<b3>                                      only in an encrypted repository
//!   keys/replaced.<until ms>.<b3>                  a replaced key object, while Object Lock protects it
//!   packs/<prefix>/<aa>/<pack id>                  pack id = <prefix> <aa> <random>, 32 hex digits
//!   __ss_<label>/__manifest_<timestamp>.<n>.<b3>
//!   __ss_<label>/__meta_<timestamp>.<b3>
//!   __ss_<label>/__info_<timestamp>.<b3>           written last
//!   __ss_<label>/__drop_<timestamp>.<b3>           only while the snapshot is being dropped
//!   leases/<name>                                  only while a job runs
//!   deleting/<b3>                                  only while objects are being deleted
//!   holds/<label>/<timestamp>
//!   verification/<b3>                              verification results
//!   archive/<prefix>/                              the changes after one backup; see `archive`
//!   __coffer_repository_.log/<day>/<ms>.<ms>.<b3>  a batch of the log
//!   __coffer_repository_.index/<b3>                a batch of the index
//!   __coffer_repository_.promised/<prefix>         says that the archive has had that segment
//!   __coffer_repository_.verified/<b3>.<b3>        what a schedule's verification has found intact
//! ```
//!
//! `<prefix>` is a random number per backup job. All of a job's packs, including any that a failed backend never
//! reported, are thus in one private folder, and one recursive delete removes a cancelled job. `<aa>` spreads a large
//! job over at most 256 folders (HDFS allows about a million entries per folder, and 100 TB is 1.6 million packs). Each
//! upload task uses one of them, so a small job creates only one.

use crate::format::checksum::Checksum;
pub use crate::format::pack_id::{PackId, PackPrefix};
use coffer_stdx::{Error, Result};
use coffer_store::path::MAX_SEGMENT_BYTES;
use coffer_table::name::is_name_char;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

const ROOT_PREFIX: &str = "__coffer_repository_";
pub(crate) const REPO_INFO: &str = "__repo_info";
const PROBE_PREFIX: &str = "__probe_";
const KEYS: &str = "keys";
const REPLACED_KEY: &str = "replaced.";
const PACKS: &str = "packs";
pub(crate) const SNAPSHOT_PREFIX: &str = "__ss_";
const MANIFEST_PREFIX: &str = "__manifest_";
const META_PREFIX: &str = "__meta_";
const INFO_PREFIX: &str = "__info_";
const ANY_HASH: &str = "*";
const DROP_PREFIX: &str = "__drop_";
/// The manifest part number of the dummy part that stops Coffer 0.1.0 from dropping a snapshot; see `protect::guard`.
pub(crate) const GUARD_PART: u32 = u32::MAX;

/// Maximum repository name length in UTF-8 bytes, so that it fits in a folder name.
pub const MAX_NAME_BYTES: usize = MAX_SEGMENT_BYTES - ROOT_PREFIX.len();
/// Maximum label length in UTF-8 bytes, so that it fits in a folder name.
pub const MAX_LABEL_BYTES: usize = MAX_SEGMENT_BYTES - SNAPSHOT_PREFIX.len();
const MAX_NAME_CHARS: usize = 64;
const MAX_LABEL_CHARS: usize = 128;
const TIMESTAMP_PATTERN: &[u8; 19] = b"dddd-dd-dd-dd-dd-dd";

/// Checks a repository name: 1 to 64 characters that satisfy [`is_name_char`], in at most [`MAX_NAME_BYTES`] bytes.
pub fn check_name(name: &str) -> Result<()> {
    let fits = (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().count() <= MAX_NAME_CHARS;
    if fits && name.chars().all(is_name_char) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "repository name '{}' does not match the rule of 1 to {MAX_NAME_CHARS} letters, digits, '-' or '_' in at most \
         {MAX_NAME_BYTES} bytes of UTF-8: choose another name",
        name.escape_debug()
    )))
}

/// Checks a snapshot label: 1 to 128 characters, each `:` or [`is_name_char`], in at most [`MAX_LABEL_BYTES`] bytes.
pub fn check_label(label: &str) -> Result<()> {
    let fits = (1..=MAX_LABEL_BYTES).contains(&label.len()) && label.chars().count() <= MAX_LABEL_CHARS;
    if fits && label.chars().all(|character| is_name_char(character) || character == ':') {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "label '{}' does not match the rule of 1 to {MAX_LABEL_CHARS} letters, digits, '-', '_' or ':' in at most \
         {MAX_LABEL_BYTES} bytes of UTF-8: choose another label",
        label.escape_debug()
    )))
}

/// Check a backup timestamp, such as `2022-04-08-15-52-29`.
pub fn check_timestamp(timestamp: &str) -> Result<()> {
    let fits = timestamp.len() == TIMESTAMP_PATTERN.len()
        && timestamp.bytes().zip(TIMESTAMP_PATTERN).all(|(byte, pattern)| match pattern {
            b'd' => byte.is_ascii_digit(),
            other => byte == *other,
        });
    if fits {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "backup timestamp '{}' does not have the form 2022-04-08-15-52-29: take it from SHOW SNAPSHOT",
        timestamp.escape_debug()
    )))
}

/// The first backup timestamp anywhere in `text`.
pub(crate) fn timestamp_in(text: &str) -> Option<&str> {
    let mut windows = (0..text.len()).filter_map(|at| text.get(at..at + TIMESTAMP_PATTERN.len()));
    windows.find(|window| check_timestamp(window).is_ok())
}

/// Formats a time as a backup timestamp, in UTC.
pub fn timestamp_text(epoch_ms: u64) -> String {
    let seconds = epoch_ms / 1000;
    let (year, month, day) = civil_from_days(seconds / 86_400);
    let of_day = seconds % 86_400;
    format!("{year:04}-{month:02}-{day:02}-{:02}-{:02}-{:02}", of_day / 3_600, of_day / 60 % 60, of_day % 60)
}

/// Converts days since 1970-01-01 to a Gregorian year, month and day, using 400-year cycles that start in March.
fn civil_from_days(days: u64) -> (u64, u64, u64) {
    let shifted = days + 719_468;
    let (era, of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let day_of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_month + 2) / 5 + 1;
    let month = if march_month < 10 { march_month + 3 } else { march_month - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

/// Identifies a snapshot by its validated label and timestamp. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "UncheckedId", into = "UncheckedId")]
pub struct SnapshotId {
    /// The label, a space and the timestamp. A space sorts before every character of a label.
    text: Arc<str>,
}

#[derive(Serialize, Deserialize)]
struct UncheckedId {
    label: String,
    timestamp: String,
}

impl From<SnapshotId> for UncheckedId {
    fn from(id: SnapshotId) -> UncheckedId {
        UncheckedId { label: id.label().to_owned(), timestamp: id.timestamp().to_owned() }
    }
}

impl fmt::Debug for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotId").field("label", &self.label()).field("timestamp", &self.timestamp()).finish()
    }
}

impl TryFrom<UncheckedId> for SnapshotId {
    type Error = Error;

    fn try_from(id: UncheckedId) -> Result<SnapshotId> {
        SnapshotId::new(&id.label, &id.timestamp)
    }
}

impl SnapshotId {
    /// Validates the label and the timestamp.
    pub fn new(label: &str, timestamp: &str) -> Result<SnapshotId> {
        check_label(label)?;
        check_timestamp(timestamp)?;
        Ok(SnapshotId { text: [label, " ", timestamp].concat().into() })
    }

    /// The label.
    pub fn label(&self) -> &str {
        &self.text[..self.text.len() - TIMESTAMP_PATTERN.len() - 1]
    }

    /// The timestamp.
    pub fn timestamp(&self) -> &str {
        &self.text[self.text.len() - TIMESTAMP_PATTERN.len()..]
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' of {}", self.label(), self.timestamp())
    }
}

/// An object in the folder of a snapshot label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotObject {
    /// When the snapshot was taken.
    pub timestamp: String,
    /// The kind of object.
    pub kind: ObjectKind,
    /// The checksum of the object's content.
    pub checksum: Checksum,
}

/// The kind of an object in a label's folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// `__manifest_`, with the number of the part.
    Manifest(u32),
    /// `__meta_`: the snapshot's catalog objects.
    Meta,
    /// `__info_`: the snapshot's summary and commit record.
    Info,
    /// `__drop_`: the snapshot is being dropped.
    Drop,
}

impl SnapshotObject {
    pub(crate) fn is_guard(&self) -> bool {
        self.kind == ObjectKind::Manifest(GUARD_PART)
    }

    pub(crate) fn is_part(&self) -> bool {
        matches!(self.kind, ObjectKind::Manifest(_)) && !self.is_guard()
    }

    /// The object's file name.
    pub fn name(&self) -> String {
        let (timestamp, checksum) = (&self.timestamp, self.checksum);
        match self.kind {
            ObjectKind::Manifest(part) => format!("{MANIFEST_PREFIX}{timestamp}.{part}.{checksum}"),
            ObjectKind::Meta => format!("{META_PREFIX}{timestamp}.{checksum}"),
            ObjectKind::Info => format!("{INFO_PREFIX}{timestamp}.{checksum}"),
            ObjectKind::Drop => format!("{DROP_PREFIX}{timestamp}.{checksum}"),
        }
    }

    /// Parses a file name; `None` if it is not a snapshot object, such as a temporary or foreign file.
    pub fn parse(name: &str) -> Option<SnapshotObject> {
        let (stem, checksum) = name.rsplit_once('.')?;
        let checksum = checksum.parse().ok()?;
        let (kind, timestamp) = if let Some(rest) = stem.strip_prefix(MANIFEST_PREFIX) {
            let (timestamp, part) = rest.split_once('.')?;
            (ObjectKind::Manifest(part.parse().ok()?), timestamp)
        } else if let Some(timestamp) = stem.strip_prefix(META_PREFIX) {
            (ObjectKind::Meta, timestamp)
        } else if let Some(timestamp) = stem.strip_prefix(DROP_PREFIX) {
            (ObjectKind::Drop, timestamp)
        } else {
            (ObjectKind::Info, stem.strip_prefix(INFO_PREFIX)?)
        };
        check_timestamp(timestamp).ok()?;
        let object = SnapshotObject { timestamp: timestamp.to_owned(), kind, checksum };
        // Accept only the canonical spelling, so that names and objects map one to one.
        (object.name() == name).then_some(object)
    }
}

/// Parses the file name of a snapshot object, including its checksum. `what` describes it in the error.
pub(crate) fn checksum_in(name: &str, what: &str) -> Result<SnapshotObject> {
    SnapshotObject::parse(name)
        .ok_or_else(|| Error::invalid(format!("'{}' is not the file name of {what}", name.escape_debug())))
}

/// The repository name in the name of a root folder; `None` if `folder` is not named like one.
pub(crate) fn repository_of(folder: &str) -> Option<&str> {
    folder.strip_prefix(ROOT_PREFIX)
}

/// The paths of one repository, relative to its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    root: String,
}

impl Layout {
    /// The paths of the repository `name`.
    pub fn new(name: &str) -> Result<Layout> {
        check_name(name)?;
        Ok(Layout { root: format!("{ROOT_PREFIX}{name}") })
    }

    /// The repository's root folder.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The path of `__repo_info`, which marks a folder as a repository.
    pub fn repo_info(&self) -> String {
        format!("{}/{REPO_INFO}", self.root)
    }

    /// The folder of the key objects.
    pub fn keys(&self) -> String {
        format!("{}/{KEYS}", self.root)
    }

    pub(crate) fn key(&self, checksum: &Checksum) -> String {
        format!("{}/{checksum}", self.keys())
    }

    pub(crate) fn parse_key(&self, path: &str) -> Option<Checksum> {
        path.strip_prefix(&self.keys())?.strip_prefix('/')?.parse().ok()
    }

    pub(crate) fn replaced_key(&self, until_ms: u64, checksum: &Checksum) -> String {
        format!("{}/{REPLACED_KEY}{until_ms}.{checksum}", self.keys())
    }

    pub(crate) fn parse_replaced_key(&self, path: &str) -> Option<(u64, Checksum)> {
        let name = path.strip_prefix(&self.keys())?.strip_prefix('/')?;
        let (until_ms, checksum) = name.strip_prefix(REPLACED_KEY)?.split_once('.')?;
        Some((until_ms.parse().ok()?, checksum.parse().ok()?))
    }

    /// The path that an object's encryption key is bound to. `None` for the objects that are never encrypted.
    pub(crate) fn encrypted_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        let below = self.below_root(path);
        let is_key = below.split_once('/').is_some_and(|(folder, _)| folder == KEYS);
        (below != REPO_INFO && !is_key).then_some(below)
    }

    /// The path of a probe object, used to test write, read and delete access.
    pub fn probe(&self, unique: &str) -> String {
        format!("{}/{PROBE_PREFIX}{unique}", self.root)
    }

    /// Whether `path` is a [probe](Layout::probe) with a random name, which nothing needs after its test.
    pub(crate) fn is_write_test(&self, path: &str) -> bool {
        let unique = self.below_root(path).strip_prefix(PROBE_PREFIX);
        unique.is_some_and(|unique| unique.len() == 32 && unique.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    /// The path of the marker object that records that the repository uses Object Lock.
    pub(crate) fn lock_probe(&self) -> String {
        self.probe("locks")
    }

    /// The path of the object that marks the target of a copy.
    pub(crate) fn copy_probe(&self) -> String {
        self.probe("copies")
    }

    /// The part of `path` below the root.
    pub(crate) fn below_root<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.root).and_then(|rest| rest.strip_prefix('/')).unwrap_or(path)
    }

    /// Whether `path` is one of the fixed top-level folders, such as `packs` or `leases`.
    pub(crate) fn is_fixed_folder(&self, path: &str) -> bool {
        let fixed = [
            self.keys(),
            self.packs(),
            self.leases(),
            self.intents(),
            self.holds(),
            self.health_records(),
            self.archive(),
            self.log(),
            self.index(),
            self.promised(),
            self.baselines(),
            self.vault_markers(),
        ];
        fixed.iter().any(|folder| folder == path)
    }

    /// The path of a pack.
    pub fn pack(&self, id: &PackId) -> String {
        format!("{}/{id}", self.pack_folder(id))
    }

    pub(crate) fn pack_folder(&self, id: &PackId) -> String {
        let folder = if id.is_archived() { self.segment_packs(id.prefix()) } else { self.job_packs(&id.prefix()) };
        format!("{folder}/{:02x}", id.as_bytes()[8])
    }

    pub(crate) fn archive(&self) -> String {
        format!("{}/archive", self.root)
    }

    pub(crate) fn segment(&self, segment: PackPrefix) -> String {
        format!("{}/{segment}", self.archive())
    }

    pub(crate) fn segment_packs(&self, segment: PackPrefix) -> String {
        format!("{}/{PACKS}", self.segment(segment))
    }

    pub(crate) fn records(&self, segment: PackPrefix) -> String {
        format!("{}/records", self.segment(segment))
    }

    pub(crate) fn record(&self, segment: PackPrefix, number: u64) -> String {
        format!("{}/{number:010}", self.records(segment))
    }

    pub(crate) fn parse_record(&self, segment: PackPrefix, path: &str) -> Option<u64> {
        path.rsplit('/').next()?.parse().ok().filter(|number| self.record(segment, *number) == path)
    }

    pub(crate) fn segment_damage(&self, segment: PackPrefix) -> String {
        format!("{}/damage", self.segment(segment))
    }

    pub(crate) fn segment_expiry(&self, segment: PackPrefix) -> String {
        format!("{}/expired", self.segment(segment))
    }

    pub(crate) fn misdated(&self) -> String {
        format!("{}/misdated", self.archive())
    }

    pub(crate) fn cuts(&self) -> String {
        format!("{}/cuts", self.archive())
    }

    pub(crate) fn cut_marker(&self, segment: PackPrefix) -> String {
        format!("{}/{segment}", self.cuts())
    }

    /// It shares the folder of the cut markers, which release 0.3.0 does not search for snapshots.
    pub(crate) fn end_marker(&self, segment: PackPrefix, number: u64) -> String {
        format!("{}/{segment}_{number}", self.cuts())
    }

    pub(crate) fn parse_end_marker(&self, path: &str) -> Option<(PackPrefix, u64)> {
        let (segment, number) = path.rsplit('/').next()?.split_once('_')?;
        let (segment, number) = (segment.parse().ok()?, number.parse().ok()?);
        (self.end_marker(segment, number) == path).then_some((segment, number))
    }

    /// Earlier releases search any other unknown folder for snapshots, and stop pruning if it is too large.
    pub(crate) fn log(&self) -> String {
        format!("{}/{ROOT_PREFIX}.log", self.root)
    }

    /// Named like [`Layout::log`], for the same reason.
    pub(crate) fn promised(&self) -> String {
        format!("{}/{ROOT_PREFIX}.promised", self.root)
    }

    /// Named like [`Layout::log`], for the same reason.
    pub(crate) fn baselines(&self) -> String {
        format!("{}/{ROOT_PREFIX}.verified", self.root)
    }

    /// The folder with the state of `cofferctl native`. Its name makes older releases skip it.
    pub fn vault_markers(&self) -> String {
        format!("{}/{ROOT_PREFIX}.native", self.root)
    }

    pub(crate) fn promise_marker(&self, segment: PackPrefix) -> String {
        format!("{}/{segment}", self.promised())
    }

    /// Named like [`Layout::log`], for the same reason.
    pub(crate) fn index(&self) -> String {
        format!("{}/{ROOT_PREFIX}.index", self.root)
    }

    pub(crate) fn index_batch(&self, checksum: &Checksum) -> String {
        format!("{}/{checksum}", self.index())
    }

    pub(crate) fn renames(&self) -> String {
        format!("{}/renames", self.archive())
    }

    pub(crate) fn segment_renames(&self, segment: PackPrefix) -> String {
        format!("{}/{segment}", self.renames())
    }

    pub(crate) fn rename_marker(&self, segment: PackPrefix, number: u64) -> String {
        format!("{}/{number}", self.segment_renames(segment))
    }

    pub(crate) fn parse_rename_marker(&self, path: &str) -> Option<(PackPrefix, u64)> {
        let (segment, number) = path.strip_prefix(&self.renames())?.strip_prefix('/')?.split_once('/')?;
        let (segment, number) = (segment.parse().ok()?, number.parse().ok()?);
        (self.rename_marker(segment, number) == path).then_some((segment, number))
    }

    /// The folder with all packs of one job.
    pub fn job_packs(&self, prefix: &PackPrefix) -> String {
        format!("{}/{PACKS}/{prefix}", self.root)
    }

    pub(crate) fn packs(&self) -> String {
        format!("{}/{PACKS}", self.root)
    }

    pub(crate) fn leases(&self) -> String {
        format!("{}/leases", self.root)
    }

    pub(crate) fn lease(&self, name: &str) -> String {
        format!("{}/{name}", self.leases())
    }

    pub(crate) fn intents(&self) -> String {
        format!("{}/deleting", self.root)
    }

    pub(crate) fn intent(&self, checksum: &Checksum) -> String {
        format!("{}/{checksum}", self.intents())
    }

    pub(crate) fn health_records(&self) -> String {
        format!("{}/verification", self.root)
    }

    pub(crate) fn health_record(&self, checksum: &Checksum) -> String {
        format!("{}/{checksum}", self.health_records())
    }

    pub(crate) fn holds(&self) -> String {
        format!("{}/holds", self.root)
    }

    pub(crate) fn hold(&self, snapshot: &SnapshotId) -> String {
        format!("{}/{}/{}", self.holds(), snapshot.label(), snapshot.timestamp())
    }

    pub(crate) fn parse_hold(&self, path: &str) -> Option<SnapshotId> {
        let (label, timestamp) = path.strip_prefix(&self.holds())?.strip_prefix('/')?.split_once('/')?;
        SnapshotId::new(label, timestamp).ok()
    }

    pub(crate) fn path_of(&self, snapshot: &SnapshotId, object: &SnapshotObject) -> String {
        self.snapshot_object(snapshot.label(), &object.name())
    }

    /// The path of the folder that holds all snapshots with this label.
    pub fn snapshot_folder(&self, label: &str) -> String {
        format!("{}/{SNAPSHOT_PREFIX}{label}", self.root)
    }

    /// The label of a folder below the root; `None` for other folders.
    pub fn parse_snapshot_folder<'a>(&self, path: &'a str) -> Option<&'a str> {
        let label = path.strip_prefix(&self.root)?.strip_prefix('/')?.strip_prefix(SNAPSHOT_PREFIX)?;
        check_label(label).ok().map(|()| label)
    }

    /// The label whose folder is, or contains, `path`.
    pub(crate) fn label_above<'a>(&self, path: &'a str) -> Option<&'a str> {
        let label = self.below_root(path).split('/').next()?.strip_prefix(SNAPSHOT_PREFIX)?;
        check_label(label).ok().map(|()| label)
    }

    /// The path of a snapshot object with this file name.
    pub fn snapshot_object(&self, label: &str, name: &str) -> String {
        format!("{}/{name}", self.snapshot_folder(label))
    }

    /// Names a snapshot's lost info in reports. The hash in its name is unknown.
    pub(crate) fn lost_info(&self, id: &SnapshotId) -> String {
        self.snapshot_object(id.label(), &format!("{INFO_PREFIX}{}.{ANY_HASH}", id.timestamp()))
    }

    /// Whether a path in a verification's result stands for a lost info.
    pub fn is_lost_info(path: &str) -> bool {
        path.rsplit_once('.').is_some_and(|(_, hash)| hash == ANY_HASH)
    }

    /// The label and object of a path below the root; `None` for everything that is not part of a snapshot.
    pub fn parse_snapshot_object<'a>(&self, path: &'a str) -> Option<(&'a str, SnapshotObject)> {
        let below = path.strip_prefix(&self.root)?.strip_prefix('/')?;
        let (folder, name) = below.split_once('/')?;
        let label = folder.strip_prefix(SNAPSHOT_PREFIX)?;
        check_label(label).ok()?;
        Some((label, SnapshotObject::parse(name)?))
    }

    /// The id of the pack at a path.
    pub fn parse_pack(&self, path: &str) -> Option<PackId> {
        let id: PackId = path.rsplit_once('/')?.1.parse().ok()?;
        (self.pack(&id) == path).then_some(id)
    }
}

#[cfg(test)]
mod tests;
