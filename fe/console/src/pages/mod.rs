//! One module per page.

pub(crate) mod archive;
pub(crate) mod attach;
pub(crate) mod backup;
pub(crate) mod copy;
pub(crate) mod deleted;
pub(crate) mod job;
pub(crate) mod jobs;
pub(crate) mod log;
pub(crate) mod lost;
pub(crate) mod moment;
pub(crate) mod nodes;
pub(crate) mod notifications;
pub(crate) mod overview;
mod protection;
pub(crate) mod rate;
pub(crate) mod repositories;
pub(crate) mod restore;
pub(crate) mod schedules;
pub(crate) mod snapshot;
pub(crate) mod timeline;
pub(crate) mod undo;

use crate::cluster::{Row, Table};
use crate::console::Visit;
use coffer_stdx::{Error, Result};
use maud::Html;

/// Example statement, shown wherever a repository is needed and there is none.
const CREATE_REPOSITORY: &str = "CREATE REPOSITORY safe WITH S3 ON LOCATION \"s3://bucket/backups\"\n\
                                 PROPERTIES (\"s3.region\" = \"...\", \"s3.access_key\" = \"...\", \"s3.secret_key\" = \"...\");";

/// A repository's row in the result of SHOW REPOSITORIES.
fn find_repository<'a>(table: &'a Table, name: &str) -> Result<Row<'a>> {
    let found = table.rows().find(|row| row.get("RepoName") == name);
    found.ok_or_else(|| Error::not_found(format!("Repository '{name}' does not exist")))
}

fn repair_button(visit: &Visit, repository: &str, label: &str, timestamp: &str) -> Html {
    let snapshot = [("repository", repository), ("label", label), ("timestamp", timestamp)];
    crate::layout::button(visit, "/repair", &snapshot, "Repair", label)
}

/// `subject` tells the button from others on its page.
fn drill_button(visit: &Visit, repository: &str, label: &str, timestamp: &str, subject: &str) -> Html {
    let drill = [("repository", repository), ("label", label), ("timestamp", timestamp), ("mode", "restore")];
    crate::layout::button(visit, "/verify", &drill, "Start a drill", subject)
}

/// The database's name, as a link to its timeline in the repository.
fn timeline_link(repository: &str, database: &str) -> Html {
    let timeline = crate::fields::url("/timeline", &[("database", database), ("repository", repository)]);
    maud::html! { a href=(timeline) aria-label={ "Timeline of " (database) } { (crate::text::wrap(database)) } }
}

fn snapshot_url(repository: &str, label: &str, timestamp: &str) -> String {
    crate::fields::url("/snapshot", &[("repository", repository), ("label", label), ("timestamp", timestamp)])
}
