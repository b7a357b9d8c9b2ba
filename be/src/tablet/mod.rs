//! Tablet storage: paths, metadata, data files and all durable changes to them.

pub(crate) mod convert;
mod copies;
mod disk;
mod disks;
mod extra;
mod history;
mod kept;
pub mod layout;
pub mod meta;
pub(crate) mod past;
pub(crate) mod pinned;
pub(crate) mod provenance;
mod publish;
pub(crate) mod replace;
pub(crate) mod rows;
pub(crate) mod set_aside;
mod staging;
mod start_progress;
mod store;
#[allow(clippy::module_inception, reason = "the noun of this folder")]
mod tablet;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod trash;
mod writer;

pub use coffer_rowset::write as rowset;
pub use disk::Disk;
pub(crate) use disk::SpaceReservation;
pub use meta::{DataFile, Deletion, Rowset, TabletMeta};
pub use provenance::Provenance;
pub(crate) use publish::{Histories, RecycledCopy};
pub use publish::{Publish, PublishTablet};
pub use store::{BadTablet, TabletStore};
pub use tablet::Tablet;
pub(crate) use tablet::{Pin, checksum_mismatch, hash_file};
pub(crate) use trash::newest_trashed;
pub use writer::LoadWriter;
