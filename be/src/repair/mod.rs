//! Repairs replicas that are missing, stale or damaged.
//!
//! [`service`] serves this backend's tablets to other backends, [`clone`] copies a tablet from another backend on the
//! leader's request, and [`scrub`] finds damage in files that no query reads. The on-disk steps are in
//! `tablet::replace`.

pub mod clone;
pub(crate) mod rebuild;
mod restored;
pub mod scrub;
pub mod service;

pub use service::ReplicasService;
