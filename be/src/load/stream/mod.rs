//! Stream load: loads one file over HTTP into one table.
//!
//! Layers, bottom to top: pure conversion of bytes to batches ([`unpack`], `sniff`, `preamble`, `hints`, `int96`,
//! `arrays`, `footer`, `pages`, `row_group`, `file_zone`, `delete_sign`,
//! [`csv`], `first_lines`, [`text`], [`json`], [`columnar`], with [`options`], [`words`] and [`expression`]
//! for the headers) | `read` (one file) | [`frontend`], [`intake`], [`reply`] | [`run`] (one load) | [`http`].

mod arrays;
pub mod columnar;
pub mod csv;
mod delete_sign;
pub mod expression;
mod file_zone;
mod first_lines;
mod footer;
pub mod frontend;
mod hints;
pub mod http;
mod int96;
pub mod intake;
pub mod json;
mod json_syntax;
pub mod options;
mod padded_names;
mod pages;
#[cfg(test)]
mod parquet_tests;
mod preamble;
pub(super) mod read;
pub mod reply;
mod row_filter;
mod row_group;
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

#[derive(Debug, Clone)]
pub struct StreamDeps {
    pub load: LoadDeps,
    /// The error logs that list filtered rows.
    pub error_logs: ErrorLogs,
    pub config: Arc<Config>,
    /// Lets shutdown wait for running loads.
    pub shutdown: Shutdown,
}
