//! Decides where each statement runs. No I/O.

use crate::exec::Session;
use crate::exec::settings::are_own;
use crate::exec::variables::CONSISTENT_READS;
use coffer_fe_sql::ast::{
    AccountStatement, AnyStatement, BackupStatement, ClusterStatement, DatabaseStatement, LoadStatement,
    RecycleBinStatement, RepositoryStatement, SessionStatement, Statement, TableStatement, UndoStatement,
    ViewStatement,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// Locally: the statement concerns only this process.
    Here,
    /// On every frontend, because each has its own connections.
    Connections,
    /// Locally, merged with the leader's values for leader-only options.
    HereAndLeader,
    /// Locally after a read barrier: the statement reads the catalog.
    Reader,
    /// On the leader: the statement writes, or reads leader-only state.
    Leader,
}

pub(super) fn of(statement: &Statement) -> Place {
    match statement {
        // A query without tables needs no catalog. Drivers send such queries on connect, to read variables.
        Statement::Query(sql) if !may_read_tables(sql) => Place::Here,
        Statement::Query(_) => Place::Reader,
        Statement::Insert(_) | Statement::Delete(_) | Statement::Rewrite(_) => Place::Leader,
        Statement::Account(statement) => of_account(statement),
        Statement::Backup(statement) => of_backup(statement),
        Statement::Cluster(statement) => of_cluster(statement),
        Statement::Database(statement) => of_database(statement),
        Statement::Load(LoadStatement::Submit(_) | LoadStatement::Cancel { .. }) => Place::Leader,
        Statement::Load(LoadStatement::Show { .. }) => Place::Reader,
        Statement::RecycleBin(statement) => of_recycle_bin(statement),
        Statement::Repository(statement) => of_repository(statement),
        Statement::Notification(_) | Statement::Schedule(_) | Statement::Undo(_) | Statement::Resilience(_) => {
            Place::Leader
        }
        Statement::Session(statement) => of_session(statement),
        Statement::Table(statement) => of_table(statement),
        Statement::View(statement) => of_view(statement),
    }
}

fn may_read_tables(sql: &str) -> bool {
    sql.to_ascii_uppercase().contains("FROM")
}

fn of_account(statement: &AccountStatement) -> Place {
    match statement {
        AccountStatement::CreateUser { .. }
        | AccountStatement::AlterUser { .. }
        | AccountStatement::DropUser { .. }
        | AccountStatement::SetPassword { .. }
        | AccountStatement::CreateRole { .. }
        | AccountStatement::DropRole { .. }
        | AccountStatement::Grant { .. }
        | AccountStatement::Revoke { .. }
        | AccountStatement::ShowGrants(_)
        | AccountStatement::ShowRoles => Place::Leader,
    }
}

fn of_backup(statement: &BackupStatement) -> Place {
    match statement {
        BackupStatement::Backup(_)
        | BackupStatement::Restore(_)
        | BackupStatement::RestoreDatabase(_)
        | BackupStatement::CancelBackup(_)
        | BackupStatement::CancelRestore(_)
        | BackupStatement::ControlJob(_)
        | BackupStatement::FindSnapshots { .. }
        | BackupStatement::DropSnapshot(_)
        | BackupStatement::AlterSnapshot(_)
        | BackupStatement::Prune { .. }
        | BackupStatement::ExplainBackup(_)
        | BackupStatement::ExplainRestore(_)
        | BackupStatement::ExplainRestoreDatabase(_)
        | BackupStatement::ExplainPrune { .. }
        | BackupStatement::BackupGlobal(_)
        | BackupStatement::RestoreGlobal(_)
        | BackupStatement::ExplainRestoreGlobal(_)
        | BackupStatement::Verify(_)
        | BackupStatement::CancelVerify { .. }
        | BackupStatement::ShowVerify { .. }
        | BackupStatement::ShowBackup { .. }
        | BackupStatement::ShowRestore { .. }
        | BackupStatement::ShowSnapshot { .. } => Place::Leader,
    }
}

fn of_cluster(statement: &ClusterStatement) -> Place {
    match statement {
        ClusterStatement::AlterSystem(_)
        | ClusterStatement::CleanTrash(_)
        | ClusterStatement::ShowBackends
        | ClusterStatement::ShowBrokers
        | ClusterStatement::ShowProc(_)
        | ClusterStatement::ShowReplicaStatus { .. }
        | ClusterStatement::ShowReplicaDistribution { .. } => Place::Leader,
        ClusterStatement::SetFrontendConfig { options, .. } if are_own(options) => Place::Here,
        ClusterStatement::SetFrontendConfig { .. } => Place::Leader,
        ClusterStatement::NodeConfig(_) => Place::Reader,
        // SHOW FRONTENDS queries every frontend directly, and must work without a leader.
        ClusterStatement::ShowFrontends => Place::Here,
        ClusterStatement::ShowFrontendConfig { .. } => Place::HereAndLeader,
    }
}

fn of_database(statement: &DatabaseStatement) -> Place {
    match statement {
        DatabaseStatement::CreateDatabase { .. }
        | DatabaseStatement::DropDatabase { .. }
        | DatabaseStatement::RenameDatabase { .. }
        | DatabaseStatement::SetDatabase { .. }
        | DatabaseStatement::AlterDatabaseIf { .. }
        | DatabaseStatement::ShowTransactions { .. } => Place::Leader,
        DatabaseStatement::ShowDatabases { .. } | DatabaseStatement::ShowCreateDatabase(_) => Place::Reader,
    }
}

fn of_recycle_bin(statement: &RecycleBinStatement) -> Place {
    match statement {
        RecycleBinStatement::Recover(_)
        | RecycleBinStatement::EraseBin { .. }
        | RecycleBinStatement::ShowRecycleBin(_) => Place::Leader,
    }
}

fn of_repository(statement: &RepositoryStatement) -> Place {
    match statement {
        RepositoryStatement::CreateRepository(_)
        | RepositoryStatement::AlterRepository { .. }
        | RepositoryStatement::DropRepository { .. }
        | RepositoryStatement::ShowRepositories
        | RepositoryStatement::ShowCreateRepository(_) => Place::Leader,
    }
}

fn of_session(statement: &SessionStatement) -> Place {
    match statement {
        SessionStatement::Use(_) | SessionStatement::LockTables(_) => Place::Reader,
        SessionStatement::Set(_) if statement.global_assignment().is_some() => Place::Leader,
        SessionStatement::Set(assignments) if assignments.iter().any(|(_, value)| may_read_tables(value)) => {
            Place::Reader
        }
        SessionStatement::Set(_)
        | SessionStatement::Transaction
        | SessionStatement::UnlockTables
        | SessionStatement::Help(_)
        | SessionStatement::ShowVariables { .. }
        | SessionStatement::ShowStatus { .. }
        | SessionStatement::ShowWarnings
        | SessionStatement::ShowErrors
        | SessionStatement::ShowEngines
        | SessionStatement::ShowCollation
        | SessionStatement::ShowCharacterSet
        | SessionStatement::ShowEmpty { .. } => Place::Here,
        SessionStatement::Kill { .. } | SessionStatement::ShowProcessList { .. } => Place::Connections,
    }
}

fn of_table(statement: &TableStatement) -> Place {
    match statement {
        TableStatement::CreateTable(_)
        | TableStatement::ExplainCreate(_)
        | TableStatement::CreateLike { .. }
        | TableStatement::DropTable { .. }
        | TableStatement::TruncateTable { .. }
        | TableStatement::AlterTable { .. }
        | TableStatement::AlterTableSet { .. }
        | TableStatement::ShowIndexes { .. }
        | TableStatement::ShowPartitions { .. }
        | TableStatement::ShowTablets { .. }
        | TableStatement::ShowTablet(_)
        | TableStatement::ShowData { .. }
        | TableStatement::ShowTableStatus { .. }
        | TableStatement::ShowDynamicPartitions(_)
        | TableStatement::ShowColumnChanges { .. } => Place::Leader,
        TableStatement::Describe(_)
        | TableStatement::ShowTables { .. }
        | TableStatement::ShowCreateTable(_)
        | TableStatement::ShowColumns { .. } => Place::Reader,
    }
}

fn of_view(statement: &ViewStatement) -> Place {
    match statement {
        ViewStatement::CreateView(_)
        | ViewStatement::DropView { .. }
        | ViewStatement::ShowCreateView(_)
        | ViewStatement::ShowViewsOf(_)
        | ViewStatement::ShowViews { .. } => Place::Leader,
    }
}

/// Whether the statement may be resent under the same request id: all but INSERT and `Rewrite` statements may.
/// Statements that change only a repository, such as PRUNE and ALTER SNAPSHOT, are safe because they are idempotent.
pub(super) fn is_repeatable(statement: &Statement) -> bool {
    !matches!(
        statement,
        Statement::Insert(_) | Statement::Rewrite(_) | Statement::Undo(UndoStatement::ForceOverwrite(_))
    )
}

/// Whether a statement that runs on the leader may write.
pub(super) fn may_write(statement: &AnyStatement) -> bool {
    !statement.is_show()
}

/// Whether this session's reads wait to see all acknowledged writes.
pub(super) fn wants_consistent_reads(session: &Session) -> bool {
    session.variables.get(CONSISTENT_READS).is_none_or(|value| value != "0")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::{parse, parse_to_run};

    #[test]
    fn every_kind_of_statement_is_routed() {
        let cases: [(Place, &[&str]); 4] = [
            (Place::Connections, &["KILL 7", "KILL QUERY 7", "SHOW FULL PROCESSLIST"]),
            (
                Place::Here,
                &["SET a_b = 1", "COMMIT", "UNLOCK TABLES", "SHOW VARIABLES", "SELECT @@x", "SHOW FRONTENDS"],
            ),
            (
                Place::Reader,
                &[
                    "USE d",
                    "LOCK TABLES t READ",
                    "SELECT 1 FROM t",
                    "DESC t",
                    "SHOW DATABASES",
                    "SHOW TABLES",
                    "SHOW CREATE TABLE t",
                ],
            ),
            (
                Place::Leader,
                &[
                    "CREATE DATABASE d",
                    "DROP TABLE t",
                    "INSERT INTO t VALUES (1)",
                    "SHOW BACKENDS",
                    "SHOW BACKUP",
                    "SHOW PARTITIONS FROM t",
                    "ALTER SYSTEM ADD BACKEND \"h:1\"",
                ],
            ),
        ];
        for (place, texts) in cases {
            for text in texts {
                assert_eq!(of(&parse(text).unwrap()), place, "{text}");
            }
        }
        let set = |key: &str| of(&parse(&format!("ADMIN SET FRONTEND CONFIG ('{key}' = '7')")).unwrap());
        assert_eq!((set("log.level"), set("catalog_trash_expire_second")), (Place::Here, Place::Leader));
        assert_eq!(of(&parse("ADMIN SHOW FRONTEND CONFIG").unwrap()), Place::HereAndLeader);
        assert!(is_repeatable(&parse("DROP TABLE t").unwrap()));
        assert!(!is_repeatable(&parse("INSERT INTO t VALUES (1)").unwrap()));
        assert!(
            may_write(&parse_to_run("DROP TABLE t").unwrap()) && !may_write(&parse_to_run("SHOW BACKENDS").unwrap())
        );
    }

    #[test]
    fn backup_statements_are_retried_at_the_next_leader() {
        for (text, writes) in [
            ("PRUNE REPOSITORY r", true),
            ("ALTER SNAPSHOT l ON r SET (hold = true)", true),
            ("RESTORE DATABASE d FROM r", true),
            ("RUN BACKUP SCHEDULE s", true),
            ("EXPLAIN BACKUP SNAPSHOT l TO r", false),
            ("SHOW BACKUP SCHEDULES", false),
        ] {
            let statement = parse(text).unwrap();
            assert_eq!(
                (of(&statement), may_write(&AnyStatement::Base(statement.clone()))),
                (Place::Leader, writes),
                "{text}"
            );
            assert!(is_repeatable(&statement), "{text}");
        }
    }

    #[test]
    fn a_session_may_allow_stale_reads() {
        let mut session = Session::new(1, "root", "h");
        assert!(wants_consistent_reads(&session));
        session.variables.insert(CONSISTENT_READS.to_owned(), "0".to_owned());
        assert!(!wants_consistent_reads(&session));
    }
}
