//! Stream load: one file over HTTP into one table.
//!
//! Bottom to top: [`unpack`], `sniff`, `preamble`, `hints`, `int96`, `arrays`, [`csv`], `first_lines`, [`text`], [`json`],
//! [`columnar`] with [`options`] (headers), [`words`] and [`expression`],
//! bytes to batches, pure | `read` (one file) | [`frontend`],
//! [`intake`], [`reply`] | [`run`] (one load) | [`http`].

mod arrays;
pub mod columnar;
pub mod csv;
pub mod expression;
mod first_lines;
pub mod frontend;
mod hints;
pub mod http;
mod int96;
pub mod intake;
pub mod json;
mod json_syntax;
pub mod options;
mod preamble;
pub(super) mod read;
pub mod reply;
mod row_filter;
pub mod run;
mod sniff;
pub mod text;
pub mod unpack;
pub mod words;

use crate::config::Config;
use crate::load::LoadDeps;
use crate::load::rejects::ErrorLogs;
use coffer_stdx::shutdown::Shutdown;
use std::sync::Arc;

/// What stream loads need from outside.
#[derive(Debug, Clone)]
pub struct StreamDeps {
    /// What every load needs.
    pub load: LoadDeps,
    /// Reasons of filtered rows.
    pub error_logs: ErrorLogs,
    /// Says how large a body may be.
    pub config: Arc<Config>,
    /// Waits for running loads.
    pub shutdown: Shutdown,
}
