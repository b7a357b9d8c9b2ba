//! The cluster test harness: real processes, free ports, temporary directories and complete cleanup.
//!
//! A typical test starts a [`Cluster`], runs SQL through [`Sql`], loads files with [`http::StreamLoad`], injects a
//! fault into a [`Node`], and waits for the result with [`eventually`]. The binaries come from `COFFER_BIN_DIR`, or
//! else from the running test's target directory (run `cargo programs` first, as `tests/run` does).

pub mod advice;
pub mod cluster;
pub mod data;
pub mod disk;
pub mod http;
mod leaks;
pub mod loads;
mod metadata;
pub mod mysql;
pub mod node;
pub mod ports;
pub mod power;
pub mod s3;
pub mod wait;

pub use cluster::Cluster;
pub use mysql::Sql;
pub use node::Node;
pub use wait::eventually;

/// The test crate's directory, for scripts and data. It is read at run time, because a cached test may run in a
/// different checkout from the one that built it.
pub fn crate_dir() -> std::path::PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), Into::into)
}

pub type Outcome = anyhow::Result<()>;
