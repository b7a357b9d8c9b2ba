//! Native snapshots in a Coffer repository, the *vault*.
//!
//! Modules, bottom to top: `catalog`, `lease` | `reuse`, `read_back` | `packing` | `storing`.

mod catalog;
mod lease;
mod packing;
mod read_back;
mod reuse;
mod storing;

pub(super) use catalog::{Catalog, Stored, missing_as_damage};
pub(super) use lease::{Held, name_of_writer};
pub(super) use read_back::{Packs, ReadBack, common_blobs, holds};
pub(super) use storing::{Done, Job};
