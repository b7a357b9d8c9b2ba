//! Native snapshots in a Coffer repository, the *vault*.
//!
//! Modules, bottom to top: `catalog`, `lease`, `markers` | `declarations`, `reuse`, `read_back`, `repair`, `rowsets` |
//! `packing` | `storing`.

mod catalog;
mod declarations;
mod lease;
pub(super) mod markers;
mod packing;
mod read_back;
mod repair;
mod reuse;
mod rowsets;
mod storing;

pub(super) use catalog::{Catalog, Stored, missing_as_damage};
pub(super) use declarations::Declarations;
pub(super) use lease::{Held, name_of_writer};
pub(super) use read_back::{Packs, ReadBack, common_blobs, holds};
pub(super) use repair::{Donor, Repair};
pub(super) use rowsets::{Files, Rowsets, may_be_superseded};
pub(super) use storing::{Done, Job};
