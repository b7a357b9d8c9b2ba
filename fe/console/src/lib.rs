//! The web console. It knows the cluster only through SQL, run as the logged-in account, so it can do nothing that the account
//! could not do with a MySQL client. Pages are rendered on the server; a small script refreshes them.
//!
//! Modules, bottom to top: `cluster`, `fields`, `format`, `sessions`, `text` | `damage`, `points`, `reads`, `snapshots`, `sql` |
//! `console` | `layout` | `access`, `charts`, `job`, `review` | `actions` | `pages` | `routes`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod access;
mod actions;
mod charts;
mod cluster;
mod console;
mod damage;
mod fields;
mod format;
mod job;
mod layout;
mod pages;
mod points;
mod reads;
mod review;
mod routes;
mod sessions;
mod snapshots;
mod sql;
#[cfg(test)]
mod tests;
mod text;

pub use cluster::{Cluster, Identity, Outcome, Table};
pub use console::Options;
pub use routes::router;
