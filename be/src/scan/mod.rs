//! Scans: rows of tablets at given versions, over Arrow Flight.

pub(crate) mod checksums;
mod count;
pub(crate) mod deleted;
mod facts;
pub mod read;
pub mod service;
pub(crate) mod set_aside;

pub use service::ScanService;
