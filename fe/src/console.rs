//! Connects the web console to this frontend's logins, statement execution and audit log.

use crate::audit::Record;
use crate::exec::{self, Answer, Context, Session};
use crate::forward;
use crate::metrics::Metrics;
use async_trait::async_trait;
use coffer_fe_console::{Cluster, Identity, Options, Outcome, Table};
use coffer_stdx::Result;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a login waits for current metadata. Without a leader it uses the local accounts, as MySQL logins do.
const LOGIN_WAIT: Duration = Duration::from_secs(3);

struct Frontend {
    context: Context,
    metrics: Metrics,
}

pub(crate) fn routes(context: Context, metrics: Metrics) -> axum::Router {
    let options = Options { port: context.config.http_listen.port(), https: context.config.tls.https };
    coffer_fe_console::router(Arc::new(Frontend { context, metrics }), options)
}

impl Frontend {
    async fn run(&self, who: &Identity, sql: &str) -> Result<Outcome> {
        let mut session = Session { account: who.account.clone(), ..Session::new(0, &who.user, &who.host) };
        session.variables.insert(exec::variables::CACHED_SNAPSHOTS.to_owned(), "1".to_owned());
        let statement = exec::query::parse(sql).await?;
        match forward::run_any(&self.context, &mut session, sql, statement).await? {
            Answer::Rows(set) => Ok(Outcome { table: Table::new(set.columns, set.rows), warnings: session.warnings }),
            Answer::Done(done) => Ok(Outcome { table: Table::default(), warnings: done.warnings }),
            Answer::Stream(query) => {
                let set = forward::collect(query).await?;
                Ok(Outcome { table: Table::new(set.columns, set.rows), warnings: Vec::new() })
            }
        }
    }
}

#[async_trait]
impl Cluster for Frontend {
    async fn log_in(&self, user: &str, password: &str, host: &str) -> Result<Identity> {
        let _ = tokio::time::timeout(LOGIN_WAIT, self.context.meta.barrier()).await;
        let who = self.context.login.check(user, password, host).await?;
        Ok(Identity { user: who.user, host: who.host, account: who.account })
    }

    async fn read(&self, who: &Identity, sql: &str) -> Result<Table> {
        self.run(who, sql).await.map(|outcome| outcome.table)
    }

    async fn execute(&self, who: &Identity, sql: &str) -> Result<Outcome> {
        let begun = Instant::now();
        let outcome = self.run(who, sql).await;
        let (error, took) = (outcome.as_ref().err(), begun.elapsed());
        self.metrics.statement(error, took);
        let (user, host) = (who.user.as_str(), who.host.as_str());
        self.context.audit.write(&Record {
            kind: "statement",
            user,
            host,
            statement: sql,
            took,
            error,
            ..Record::default()
        });
        outcome
    }
}
