//! What a backup looks like at rest, and the only code that writes or reads one. `FORMAT.md` beside this crate says the
//! same in words, byte by byte, for people who want to read a repository without us.
//!
//! - *blob*: the bytes of one file of a tablet, known by its BLAKE3;
//! - *pack*: one object with one or more blobs ([`pack`]), written once under a random name, never changed;
//! - *manifest part*: tablet -> rowsets -> files -> blob location, written by one backend ([`manifest`]);
//! - *meta*: the catalog objects of a snapshot ([`meta`]);
//! - *info*: the summary of a snapshot that names all its parts ([`info`]). **It is written last: a snapshot exists
//!   exactly when its info does.** What exists without an info is a left-over.
//!
//! Crash anywhere before the info: packs, parts and meta of an unfinished job remain; [`Repository::delete_leftovers`]
//! removes exactly those of one job, because every pack lies in a folder named after the job's random prefix.
//! Crash after it: the snapshot is complete, and repeating any step changes nothing.
//!
//! Every byte read back is checked: blobs against the BLAKE3 in the manifest, parts, meta and info against the BLAKE3 in
//! their own name, pack trailers and `__repo_info` against one inside.
//!
//! Modules, bottom to top: `checksum`, `layout`, `stray` | `pack`, `plan`, `body` | `manifest`, `manifest_reader` |
//! `meta`, `info`, `ownership`, `reuse` | `crypto`, `unlock` | `repository`, `objects`, `census`, `snapshots`, `writer`, `survey` |
//! `lease`, `intent`, `guard`, `hold`, `health`, `summary` | `references`, `base`, `commit` | `garbage`, `object_lock`, `keys`, `collector` |
//! `removal`, `cleanup`, `prune`, `wipe` | `global`, `verify`.

mod base;
pub mod body;
mod census;
pub mod checksum;
mod cleanup;
mod collector;
mod commit;
pub mod crypto;
mod garbage;
mod global;
mod guard;
mod health;
mod hold;
pub mod info;
mod intent;
mod keys;
pub mod layout;
mod lease;
pub mod manifest;
pub mod manifest_reader;
pub mod meta;
mod object_lock;
mod objects;
mod ownership;
pub mod pack;
pub mod places;
pub mod plan;
mod prune;
mod references;
mod removal;
pub mod repository;
pub mod reuse;
pub mod snapshots;
mod stray;
mod summary;
mod survey;
mod unlock;
pub mod verify;
mod wipe;
mod writer;

pub use base::{BaseIndex, BasePart};
pub use body::{PackBody, PackFile};
pub use checksum::Checksum;
pub use crypto::{Credential, KeyObject, MasterKey};
pub use global::NewGlobalSnapshot;
pub use health::SnapshotHealth;
pub use info::{
    Content, ManifestRef, MetaRef, Origin, PartitionSummary, RepositoryInfo, ScheduleTag, SnapshotInfo, TableSummary,
    Totals, ViewSummary,
};
pub use layout::{Layout, PackId, PackPrefix, SnapshotId};
pub use lease::{Lease, NewSnapshot, Remover};
pub use manifest::{DeleteRecord, FileRecord, ManifestWriter, RowsetRecord, TabletRecord, WrittenPart};
pub use manifest_reader::ManifestReader;
pub use meta::{PartitionMeta, SnapshotMeta, TableMeta, ViewMeta, version_for};
pub use object_lock::probe_object_lock;
pub use places::repositories_at;
pub use prune::{PruneItem, PruneReport};
pub use removal::Removed;
pub use repository::{ObjectLock, Opened, Repository};
pub use snapshots::{Inspected, SnapshotEntry, SnapshotStatus};
pub use stray::Stray;
pub use summary::{Listed, SnapshotSummary};

/// The version of everything written here but snapshots that need [`SNAPSHOT_VERSION`]. Readers take this and older ones,
/// and refuse newer ones by name.
pub const FORMAT_VERSION: u32 = 1;
/// The version of the info and the meta of a snapshot with views, LIST partitions, tables of another model than
/// DUPLICATE KEY, tables that had a DELETE or whose columns were changed. Others are written as [`FORMAT_VERSION`] says, so that older readers take them.
pub const SNAPSHOT_VERSION: u32 = 2;
/// The version of a snapshot with a widened SUM column.
const WIDENED_SUM_VERSION: u32 = 3;
/// The version of a global snapshot. Older readers would take it for an empty database.
const GLOBAL_SNAPSHOT_VERSION: u32 = 4;
/// The version of a snapshot with a PRIMARY KEY table, or a JSON, binary, nested, sequence or AUTO_INCREMENT column.
const EXTENDED_SCHEMA_VERSION: u32 = 5;
/// The newest snapshot version that this build reads.
pub const NEWEST_SNAPSHOT_VERSION: u32 = EXTENDED_SCHEMA_VERSION;
/// The version of `__repo_info` and the key objects of an encrypted repository.
pub const ENCRYPTED_VERSION: u32 = 2;

/// Refuse what a newer Coffer wrote; `newest` is what this one reads, `what` names the object.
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
