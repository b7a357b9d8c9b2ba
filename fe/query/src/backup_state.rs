//! How the engine asks the frontend for the rows of the `information_schema` tables about backups.

use coffer_fe_meta::account::Who;
use coffer_stdx::Result;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The rows that a scan needs. The answer may have others too.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateRequest {
    pub table: String,
    /// `None` for all.
    pub repositories: Option<BTreeSet<String>>,
    /// `None` for all.
    pub databases: Option<BTreeSet<String>>,
}

/// The column names and rows of a SHOW statement. Times are in UTC.
pub type ShownRows = (Vec<String>, Vec<Vec<Option<String>>>);

pub trait BackupState: Send + Sync {
    /// Checks the user's privileges, and fails unless it has all requested rows.
    fn read<'a>(&'a self, who: &'a Who, request: StateRequest) -> BoxFuture<'a, Result<ShownRows>>;
}
