//! One module per page.

pub(crate) mod backup;
pub(crate) mod jobs;
pub(crate) mod nodes;
pub(crate) mod overview;
pub(crate) mod repositories;
pub(crate) mod restore;
pub(crate) mod schedules;
pub(crate) mod snapshot;

/// Example statement, shown wherever a repository is needed and there is none.
const CREATE_REPOSITORY: &str = "CREATE REPOSITORY safe WITH S3 ON LOCATION \"s3://bucket/backups\"\n\
                                 PROPERTIES (\"s3.region\" = \"...\", \"s3.access_key\" = \"...\", \"s3.secret_key\" = \"...\");";

fn snapshot_url(repository: &str, label: &str, timestamp: &str) -> String {
    crate::fields::url("/snapshot", &[("repository", repository), ("label", label), ("timestamp", timestamp)])
}
