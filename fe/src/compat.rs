//! Deprecated paths of earlier releases. Each `in_*` module is re-exported by the module that it is named after.

#[deprecated(note = "use `coffer_fe_backup`")]
pub use coffer_fe_backup as job;
#[deprecated(note = "use `coffer_fe_cluster::backends`")]
pub use coffer_fe_cluster::backends;
#[deprecated(note = "use `coffer_fe_cluster::config`")]
pub use coffer_fe_cluster::config;
#[deprecated(note = "use `coffer_fe_cluster::key_management`")]
pub use coffer_fe_cluster::key_management as custody;
#[deprecated(note = "use `coffer_fe_cluster::keyring`")]
pub use coffer_fe_cluster::keyring as vault;
#[deprecated(note = "use `coffer_fe_cluster::replica`")]
pub use coffer_fe_cluster::replica;
#[deprecated(note = "use `coffer_fe_meta`")]
pub use coffer_fe_meta as meta;
#[deprecated(note = "use `coffer_fe_meta::account`")]
pub use coffer_fe_meta::account;
#[deprecated(note = "use `coffer_fe_meta::catalog`")]
pub use coffer_fe_meta::catalog;
#[deprecated(note = "use `coffer_fe_meta::error`")]
pub use coffer_fe_meta::error;
#[deprecated(note = "use `coffer_fe_meta::limits`")]
pub use coffer_fe_meta::limits;
#[deprecated(note = "use `coffer_fe_query`")]
pub use coffer_fe_query as query;
#[deprecated(note = "use `coffer_fe_raft`")]
pub use coffer_fe_raft as raft;
#[deprecated(note = "use `coffer_fe_sql`")]
pub use coffer_fe_sql as sql;

pub(crate) mod in_exec {
    #[deprecated(note = "moved to `coffer_fe_schema`")]
    pub use coffer_fe_schema::{placement, text};
}

pub(crate) mod in_backup {
    #[deprecated(note = "moved to `coffer_fe_backup::submit::backup`")]
    pub use coffer_fe_backup::submit::backup::properties;
}

pub(crate) mod in_names {
    #[deprecated(note = "moved to `coffer_fe_sql::names`")]
    pub use coffer_fe_sql::names::check_not_reserved;
}

pub(crate) mod in_repository {
    #[deprecated(note = "moved to `coffer_fe_backup::repository`")]
    pub use coffer_fe_backup::repository::properties;
    #[deprecated(note = "moved to `coffer_fe_cluster::repositories`")]
    pub use coffer_fe_cluster::repositories::{within, within_more};

    use crate::exec::Context;
    use coffer_fe_cluster::timeouts::Timeouts;
    use coffer_fe_meta::catalog::cluster::Repository;
    use std::time::Duration;

    /// The default time that a statement waits for a repository.
    #[deprecated(note = "use `coffer_fe_cluster::timeouts::Timeouts`")]
    pub const REPOSITORY_WITHIN: Duration = Duration::from_millis(Timeouts::DEFAULT.repository_ms);

    /// Opens a repository of the catalog for a statement.
    #[deprecated(note = "use `coffer_fe_cluster::repositories::Repositories`")]
    pub async fn open(context: &Context, repository: &Repository) -> coffer_stdx::Result<coffer_repo::Repository> {
        context.backup().open(repository).await
    }
}
