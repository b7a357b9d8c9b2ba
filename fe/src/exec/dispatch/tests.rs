//! `AnyStatement` is an open enum of another crate, so the compiler cannot tell that a variant lacks an executor.

use super::*;
use crate::audit::Audit;
use crate::load;
use crate::login::Login;
use crate::metrics::Metrics;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_query::Engine;
use coffer_fe_raft::Meta;
use coffer_stdx::shutdown::Shutdown;
use std::sync::Arc;

/// One for each variant, in their order. Only an executor can find out that `missing` does not exist.
const STATEMENTS: [&str; 21] = [
    "DROP DATABASE missing",
    "SHOW RECOVERY POINTS ON missing",
    "PAUSE COPY ON missing",
    "SHOW BACKUP LOG ON missing",
    "RESTORE LOST TABLETS FROM missing",
    "ADMIN COMPACT TABLE missing.t",
    "SHOW DELETED ROWS FROM missing.t",
    "EXPLAIN BACKUP SCHEDULE missing",
    "RECOVER SET ASIDE ROWS FOR TABLE missing.t",
    "DISMISS SET ASIDE ROWS FOR DATABASE missing",
    "RECOVER PARTITION p FROM missing.t REPLACE",
    "DISMISS MISDATED MARKERS ON missing",
    "DROP SNAPSHOT s ON missing WITHOUT PRUNE",
    "ALTER SYSTEM TRANSFER LEADER TO 'missing:1'",
    "RUN BACKUP SCHEDULE missing PROPERTIES ('wait' = 'true')",
    "ADMIN EXPORT METADATA",
    "ADMIN CONFIRM METADATA EXPORT",
    "ALTER JOB 7 SET ('timeout' = 'missing')",
    "ADMIN CHECKSUM TABLE missing.t",
    "ADMIN CONFIRM COMPARISON FOR DATABASE missing (1, 'k', 2, '')",
    "SET PROPERTY FOR missing 'show_dialect' = 'doris'",
];

fn leading_name(text: &str) -> String {
    text.chars().take_while(char::is_ascii_alphanumeric).collect()
}

fn declared_variants() -> Vec<String> {
    let (_, source) = include_str!("../../../sql/src/ast/any.rs").split_once("pub enum AnyStatement {").unwrap();
    let lines = source.lines().take_while(|line| *line != "}").filter_map(|line| line.strip_prefix("    "));
    lines.map(leading_name).filter(|name| !name.is_empty()).collect()
}

async fn context(meta_dir: &std::path::Path) -> Context {
    let (meta, config) = (Meta::in_memory(), Arc::new(Config { meta_dir: meta_dir.to_owned(), ..Config::default() }));
    let (backends, audit) = (Backends::disconnected(Arc::clone(&config)), Audit::off());
    let login = Login::new(meta.clone(), Metrics::new().unwrap(), audit.clone());
    let loads =
        load::spawn(meta.clone(), backends.clone(), Arc::clone(&config), login.clone(), audit.clone(), Shutdown::new());
    let engine = Engine::new(meta.clone(), backends.clone(), &config).unwrap();
    let (jobs, dynamics, processes, started_ms) = Default::default();
    Context { meta, backends, loads, engine, jobs, login, audit, config, dynamics, processes, started_ms }
}

#[tokio::test]
async fn every_kind_of_statement_reaches_an_executor() {
    let dir = tempfile::tempdir().unwrap();
    let (context, mut reached) = (context(dir.path()).await, Vec::new());
    for sql in STATEMENTS {
        let statement = coffer_fe_sql::parse_to_run(sql).unwrap();
        reached.push(leading_name(&format!("{statement:?}")));
        let error = execute_any(&context, &mut Session::new(1, "root", "127.0.0.1"), statement).await.err();
        assert!(
            error.as_ref().map_or(!sql.contains("missing"), |error| error.message().contains("missing")),
            "{sql}: {error:?}"
        );
    }
    assert_eq!(reached, declared_variants());
}
