//! The repository format, and the only code that writes or reads it. `FORMAT.md` beside this crate specifies it byte by
//! byte, for reading a repository without Coffer.
//!
//! - *blob*: the bytes of one file of a tablet, identified by its BLAKE3;
//! - *pack*: an immutable object with one or more blobs ([`pack`]), written under a random name;
//! - *manifest part*: tablet -> rowsets -> files -> blob location, written by one backend ([`manifest`]);
//! - *layer*: a blob with manifest content that snapshots share ([`Sharing`]);
//! - *meta*: the catalog objects of a snapshot ([`meta`]);
//! - *info*: the summary of a snapshot that names all its parts ([`info`]). **It is written last: a snapshot exists
//!   exactly when its info does.** [`verdict`] says when objects without an info are leftovers, and when a snapshot is damaged.
//!
//! A crash before the info is written leaves the packs, parts and meta of an unfinished job.
//! [`Repository::delete_leftovers`] removes exactly those of one job, because every pack is in a folder named after the
//! job's random prefix. After the info is written, the snapshot is complete, and repeating any step changes nothing.
//!
//! Every byte read back is checked against a BLAKE3: for blobs it is in the manifest; for parts, meta and info in their
//! own name; and for pack trailers and `__repo_info` inside the object.
//!
//! Modules, bottom to top: `delays`, `format`, `period` | `crypto`, `verdict` | `repository` | `read` | `protect` | `log`,
//! `write` | `archive`, `examine` | `view` | `points` | `delete` | `verify` | `copy`, `prune`. The folders `format`, `read`,
//! `protect`, `write` and `delete` are private; their public modules are exported here. `format::side` has the table of
//! markers, leases and hints, and `delays` the ages at which objects may be deleted.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(missing_docs)]

pub mod archive;
mod compat;
pub mod copy;
pub mod crypto;
mod delays;
mod delete;
mod examine;
mod format;
pub mod log;
mod offload;
pub mod period;
pub mod points;
mod protect;
mod prune;
mod read;
pub mod repository;
pub mod verdict;
pub mod verify;
pub mod view;
mod write;

pub use format::{checksum, info, layout, manifest, manifest_reader, meta, pack, plan};
pub use read::{places, snapshots};
pub use write::{body, reuse};

pub use crypto::{Credential, KeyObject, MasterKey};
pub use delete::by_label::{DropPlan, Dropper};
pub use delete::progress::PruneProgress;
pub use delete::prune::preview::SegmentExpiry;
pub use delete::prune::{PruneItem, PruneReport};
pub use delete::removal::Removed;
pub use format::checksum::Checksum;
pub use format::health::SnapshotHealth;
pub use format::info::{
    Content, ManifestRef, MetaRef, Origin, PartitionSummary, RepositoryInfo, ScheduleTag, SnapshotInfo, TableSummary,
    Totals, ViewSummary,
};
pub use format::kind::NATIVE_CLUSTER_PREFIX;
pub use format::layout::{Layout, PackId, PackPrefix, SnapshotId};
pub use format::manifest::{DeleteRecord, FileRecord, ManifestWriter, RowsetRecord, TabletRecord, WrittenPart};
pub use format::manifest_reader::ManifestReader;
pub use format::meta::{PartitionMeta, SnapshotMeta, TableMeta, ViewMeta, version_for};
pub use format::native::NATIVE_PROPERTY;
pub use format::record::OriginClaim;
pub use format::stray::{Stray, is_litter};
pub use format::summary::{LostPartitions, SnapshotSummary};
pub use format::tally::{Loss, Run, Tally};
pub use protect::lease::{Lease, NewSnapshot, Remover};
pub use protect::lock_policy::LockCheck;
pub use protect::object_lock::probe_object_lock;
pub use read::places::repositories_at;
pub use read::snapshots::{Inspected, SnapshotEntry, SnapshotStatus};
pub use repository::advice::PruneAdvice;
pub use repository::summary_cache::SummaryCache;
pub use repository::{ObjectLock, Opened, Repository};
pub use view::list::Listed;
pub use write::base::{BaseContents, BaseIndex, BasePart};
pub use write::body::{PackBody, PackFile};
pub use write::commit::{Draft, Published};
pub use write::global::NewGlobalSnapshot;
pub use write::sharing::Sharing;
pub use write::spool::{RecordSpool, Spooled};
pub use write::uploads::Uploads;

/// The base format version, used for everything that needs no newer one such as [`SNAPSHOT_VERSION`]. Readers reject a
/// version that is newer than they support, and name it.
pub const FORMAT_VERSION: u32 = 1;
/// The format version of a snapshot with views, LIST partitions, or tables that are not DUPLICATE KEY, had a DELETE or
/// had column changes. Simpler snapshots use [`FORMAT_VERSION`], so that older readers accept them.
pub const SNAPSHOT_VERSION: u32 = 2;
/// The format version of a snapshot with a SUM column whose type was widened.
const WIDENED_SUM_VERSION: u32 = 3;
/// The format version of a snapshot of accounts and definitions. Older readers would take it for an empty database.
const GLOBAL_SNAPSHOT_VERSION: u32 = 4;
/// The version of a snapshot with a PRIMARY KEY table, or a JSON, binary, nested, sequence or AUTO_INCREMENT column.
const EXTENDED_SCHEMA_VERSION: u32 = 5;
/// The version of a snapshot with layered manifest parts.
const LAYERED_VERSION: u32 = 6;
/// The version of a snapshot that holds the files of a Doris or StarRocks backup. Older readers would take them for tables.
pub const NATIVE_SNAPSHOT_VERSION: u32 = 7;
/// The newest snapshot format version that can be read.
pub const NEWEST_SNAPSHOT_VERSION: u32 = NATIVE_SNAPSHOT_VERSION;
/// The version of `__repo_info` and the key objects of an encrypted repository.
pub const ENCRYPTED_VERSION: u32 = 2;

/// Rejects a format version above `newest`. `what` names the object in the error.
fn check_version(found: u32, newest: u32, what: &str) -> coffer_stdx::Result<()> {
    if found == 0 {
        return Err(coffer_stdx::Error::corrupt(format!("{what}: format version 0 does not exist")));
    }
    if found > newest {
        return Err(coffer_stdx::Error::not_supported(format!(
            "{what} has repository format version {found}; this Coffer reads up to version {newest}: use a Coffer that \
             supports format version {found}"
        )));
    }
    Ok(())
}
