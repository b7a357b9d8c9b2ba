//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::audit::Audit;
use crate::exec::Context;
use crate::exec::answer::Answer;
use crate::exec::session::Session;
use crate::load::probe::Port;
use crate::load::{Begin, Loads};
use crate::login::Login;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::account::Who;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::Result;
use coffer_fe_raft::Meta;
use coffer_fe_sql::ast::{ObjectName, RowFilter};
use coffer_proto::ids::{PartitionId, TransactionId};
use coffer_proto::v1::BackendAddress;
use coffer_stdx::shutdown::Shutdown;
use coffer_table::Predicate;
use std::sync::Arc;
use std::time::Duration;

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
    use super::*;

    #[deprecated(note = "moved to `coffer_fe_backup::backup::submit`")]
    pub use coffer_fe_backup::backup::submit::properties;
    #[deprecated(note = "use `show_snapshots`")]
    pub async fn show_snapshot(
        context: &Context,
        session: &Session,
        repository: &str,
        (label, timestamp): (Option<&str>, Option<&str>),
    ) -> Result<Answer> {
        crate::exec::backup::show_snapshots(context, session, repository, label, timestamp).await
    }
}

pub(crate) mod in_names {
    #[deprecated(note = "moved to `coffer_fe_sql::names`")]
    pub fn check_not_reserved(name: &str) -> super::Result<()> {
        coffer_fe_sql::names::check_not_reserved(name)
    }
}

pub(crate) mod in_repository {
    use super::*;

    #[deprecated(note = "moved to `coffer_fe_backup::repository`")]
    pub mod properties {
        use coffer_fe_backup::repository::properties;
        use coffer_fe_meta::catalog::rate::RateChange;
        use coffer_fe_sql::ast::Properties;

        pub fn limits(given: Properties) -> super::Result<(RateChange, Properties)> {
            properties::limits(given)
        }

        pub fn of_broker(given: Properties) -> super::Result<RateChange> {
            properties::of_broker(given)
        }
    }

    #[deprecated(note = "moved to `coffer_fe_cluster::repositories`")]
    pub async fn within<T>(what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        coffer_fe_cluster::repositories::within(what, work).await
    }

    #[deprecated(note = "moved to `coffer_fe_cluster::repositories`")]
    pub async fn within_more<T>(what: &str, more: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
        coffer_fe_cluster::repositories::within_more(what, more, work).await
    }

    /// The default time that a statement waits for a repository.
    #[deprecated(note = "use `coffer_fe_cluster::timeouts::Timeouts`")]
    pub const REPOSITORY_WITHIN: Duration = Duration::from_millis(Timeouts::DEFAULT.repository_ms);

    /// Opens a repository of the catalog for a statement.
    #[deprecated(note = "use `coffer_fe_cluster::repositories::Repositories`")]
    pub async fn open(context: &Context, repository: &Repository) -> coffer_stdx::Result<coffer_repo::Repository> {
        context.backup().open(repository).await
    }
}

pub(crate) mod in_ddl {
    use super::*;
    #[deprecated(note = "use `execute_drop_database`")]
    pub async fn drop_database(
        context: &Context,
        session: &mut Session,
        name: &str,
        (if_exists, force): (bool, bool),
    ) -> Result<Answer> {
        crate::exec::ddl::execute_drop_database(context, session, name, if_exists, force).await
    }
    #[deprecated(note = "use `execute_drop_table`")]
    pub async fn drop_table(
        context: &Context,
        session: &Session,
        name: &ObjectName,
        (if_exists, force): (bool, bool),
    ) -> Result<Answer> {
        crate::exec::ddl::execute_drop_table(context, session, name, if_exists, force).await
    }
}

pub(crate) mod in_restore {
    use super::*;
    #[deprecated(note = "use `show_restores`")]
    pub fn show(
        context: &Context,
        session: &Session,
        database: Option<&str>,
        (brief, filter): (bool, &RowFilter),
    ) -> Result<Answer> {
        crate::exec::restore::show_restores(context, session, database, brief, filter)
    }
}

pub(crate) mod in_load {
    use super::*;
    #[deprecated(note = "use `spawn`")]
    pub fn start(
        meta: Meta,
        backends: Backends,
        config: Arc<Config>,
        (login, audit): (Login, Audit),
        shutdown: Shutdown,
    ) -> Loads {
        crate::load::spawn(meta, backends, config, login, audit, shutdown)
    }
}

pub(crate) mod in_metrics {
    #[deprecated(note = "renamed")]
    pub use crate::metrics::ScrapeSample as Seen;
}

impl Loads {
    /// Picks a backend round-robin whose address, selected by `endpoint`, accepts connections now. Fails with Unavailable
    /// if none responds.
    pub async fn next_backend(&self, endpoint: fn(&BackendAddress) -> &str) -> Result<BackendAddress> {
        let sample = BackendAddress { http: "http".to_owned(), ..BackendAddress::default() };
        self.reachable_backend(if endpoint(&sample) == sample.http { Port::Http } else { Port::Grpc }).await
    }
    #[deprecated(note = "use `delete_rows`")]
    pub async fn delete(
        &self,
        begin: &Begin,
        partitions: &[PartitionId],
        (predicate, seen): (Predicate, (u32, u64)),
    ) -> Result<(TransactionId, bool)> {
        self.delete_rows(begin, partitions, predicate, seen).await
    }
    #[deprecated(note = "use `authorize`")]
    pub async fn check_login(
        &self,
        (user, password, host): (&str, &str, &str),
        (database, table): (&str, &str),
    ) -> Result<Who> {
        self.authorize(user, password, host, database, table).await
    }
}
