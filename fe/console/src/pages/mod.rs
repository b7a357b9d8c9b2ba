//! One module per page.

pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod job;
pub(crate) mod jobs;
pub(crate) mod nodes;
pub(crate) mod overview;
pub(crate) mod rate;
pub(crate) mod repositories;
pub(crate) mod restore;
pub(crate) mod schedules;
pub(crate) mod snapshot;

use crate::cluster::{Row, Table};
use crate::console::Visit;
use coffer_stdx::{Error, Result};
use maud::Markup;

/// Example statement, shown wherever a repository is needed and there is none.
const CREATE_REPOSITORY: &str = "CREATE REPOSITORY safe WITH S3 ON LOCATION \"s3://bucket/backups\"\n\
                                 PROPERTIES (\"s3.region\" = \"...\", \"s3.access_key\" = \"...\", \"s3.secret_key\" = \"...\");";

/// A repository's row in the result of SHOW REPOSITORIES.
fn find_repository<'a>(table: &'a Table, name: &str) -> Result<Row<'a>> {
    let found = table.rows().find(|row| row.get("RepoName") == name);
    found.ok_or_else(|| Error::not_found(format!("Repository '{name}' does not exist")))
}

fn repair_button(visit: &Visit, repository: &str, label: &str, timestamp: &str) -> Markup {
    let snapshot = [("repository", repository), ("label", label), ("timestamp", timestamp)];
    crate::layout::button(visit, "/repair", &snapshot, "Repair", label)
}

fn snapshot_url(repository: &str, label: &str, timestamp: &str) -> String {
    crate::fields::url("/snapshot", &[("repository", repository), ("label", label), ("timestamp", timestamp)])
}
