//! Names and byte formats of the objects in a repository.

pub mod checksum;
pub(crate) mod delta;
pub(crate) mod digest;
pub(crate) mod fingerprint;
pub(crate) mod head;
pub(crate) mod health;
pub(crate) mod index;
pub mod info;
pub(crate) mod kind;
pub(crate) mod layered;
pub mod layout;
pub mod manifest;
pub mod manifest_reader;
pub mod meta;
pub(crate) mod native;
pub(crate) mod outline;
pub mod pack;
mod pack_id;
pub(crate) mod part_summary;
pub mod plan;
pub(crate) mod record;
pub(crate) mod root;
pub(crate) mod side;
pub(crate) mod stray;
pub(crate) mod summary;
pub(crate) mod tally;
