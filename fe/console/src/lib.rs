//! The web console. It knows the cluster only through SQL, run as the logged-in account, so it can do nothing that the account
//! could not do with a MySQL client. Pages are rendered on the server; a small script refreshes them.
//!
//! Modules, bottom to top: `cluster`, `fields`, `format`, `sessions`, `sql` | `snapshots` | `console` | `layout`, `charts` |
//! `access` | `pages`, `actions` | `routes`.

mod access;
mod actions;
mod charts;
mod cluster;
mod console;
mod fields;
mod format;
mod layout;
mod pages;
mod routes;
mod sessions;
mod snapshots;
mod sql;
#[cfg(test)]
mod tests;

pub use cluster::{Cluster, Identity, Outcome, Table};
pub use console::Options;
pub use routes::router;
