//! Tests of HELP and its source files.

use super::*;
use coffer_fe_sql::ast::{
    AccountStatement, AlterSystem, BackupStatement, ClusterStatement, DatabaseStatement, GrantsOf, LoadStatement,
    NotificationStatement, RecycleBinStatement, RepositoryStatement, ResilienceStatement, ScheduleStatement,
    SessionStatement, Statement, TableStatement, UndoStatement, ViewStatement,
};
use std::collections::BTreeSet;
use std::path::PathBuf;

fn names(set: &RowSet) -> Vec<&str> {
    let column = set.columns.iter().position(|column| column == "name").unwrap();
    set.rows.iter().map(|row| row[column].as_deref().unwrap()).collect()
}

#[test]
fn results_have_the_columns_that_clients_expect() {
    let one = help("backup");
    assert_eq!((one.columns.len(), one.rows.len(), one.columns[1].as_str()), (3, 1, "description"));
    assert!(one.rows[0][1].as_deref().unwrap().contains("BACKUP SNAPSHOT"));
    assert!(one.rows[0][2].as_deref().unwrap().contains("BACKUP SNAPSHOT shop."));
    assert_eq!(help("create repository;").rows[0][0].as_deref(), Some("CREATE REPOSITORY"));
    let shows = help("show%");
    assert_eq!(shows.columns, ["name", "is_it_category"]);
    assert!(names(&shows).contains(&"SHOW BACKUP") && names(&shows).len() > 15);
    let about = help("repository");
    assert!(names(&about).contains(&"DROP REPOSITORY") && names(&about).len() > 1);
    for contents in [help(""), help("contents")] {
        assert_eq!(contents.columns[0], "source_category_name");
        assert!(contents.rows.iter().all(|row| row[2].as_deref() == Some("Y")));
    }
    let category = help("Backup and restore");
    assert!(names(&category).contains(&"RESTORE"));
    for (other, page) in [
        ("commit", "BEGIN"),
        ("ROLLBACK", "BEGIN"),
        ("alter view", "CREATE VIEW"),
        ("UNLOCK TABLES", "LOCK TABLES"),
        ("create index", "ALTER TABLE"),
        ("create table like", "CREATE TABLE"),
        ("create read only repository", "CREATE REPOSITORY"),
        ("alter system add observer", "ALTER SYSTEM ADD FOLLOWER"),
        ("restore database", "RESTORE"),
        ("explain prune", "PRUNE REPOSITORY"),
        ("kill query", "KILL"),
        ("load label", "BROKER LOAD"),
        ("show full processlist", "SHOW PROCESSLIST"),
        ("show brokers", "SHOW BROKER"),
        ("show triggers", "SHOW INDEX"),
    ] {
        assert_eq!(names(&help(other)), [page], "{other}");
    }
    assert!(help("no such thing").rows.is_empty() && help("rollbac").rows.is_empty());
}

#[test]
fn every_category_has_several_topics() {
    // A category with one topic would yield one row of three columns, which MySQL clients display as a topic's page.
    for category in categories() {
        assert!(category_rows(category).rows.len() > 1, "{category}");
    }
}

#[test]
fn every_file_of_the_reference_is_built_in_and_complete() {
    // Read the variable at run time, because a cached test binary may run in a different checkout.
    let dir = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("../docs/sql");
    let index = std::fs::read_to_string(dir.join("../README.md")).unwrap();
    let mut files = 0;
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let shown = path.display();
        assert!(FILES.contains(&text.as_str()), "{shown} is not in help_topics.rs");
        let name = path.file_stem().unwrap().to_str().unwrap();
        assert!(text.starts_with(&format!("# {}\n", name.replace('-', " ").to_uppercase())), "{shown}: heading");
        for part in ["\nCategory: ", "\n## Syntax\n", "\n## Privileges\n", "\n## Example\n"] {
            assert!(text.contains(part), "{shown}: {part:?} is missing");
        }
        assert!(index.contains(&format!("(sql/{name}.md)")), "docs/README.md does not name {name}.md");
        files += 1;
    }
    assert_eq!((files, TOPICS.len()), (FILES.len(), FILES.len()));
}

/// The statements in a file's SQL examples, each with the text after `sql` on its code fence.
fn examples(text: &str) -> Vec<(String, String)> {
    let Some((_, section)) = text.split_once("\n## Example\n") else { return Vec::new() };
    let blocks = section.split("```sql").skip(1).map(|block| block.split("```").next().unwrap_or_default());
    let statements = blocks.flat_map(|block| {
        let (mark, body) = block.split_once('\n').unwrap_or_default();
        let mark = mark.trim().to_owned();
        coffer_mysql::split::statements(body)
            .into_iter()
            .map(move |sql| (mark.clone(), sql.to_owned()))
            .collect::<Vec<_>>()
    });
    statements.collect()
}

#[test]
fn examples_are_statements_of_their_topic() {
    let mut shown = BTreeSet::new();
    for text in FILES {
        let topic = read(text);
        let mut own = topic.name == "STREAM LOAD";
        for (_, sql) in examples(text) {
            let statement =
                coffer_fe_sql::parse_to_run(&sql).unwrap_or_else(|error| panic!("{}: {sql}: {error}", topic.name));
            let documented_in = statement.as_base().map(topic_of);
            own |= documented_in == Some(topic.name) || sql.to_uppercase().starts_with(topic.name);
            shown.extend(documented_in);
        }
        assert!(own, "{}: no example shows it", topic.name);
    }
    for topic in shown {
        assert!(TOPICS.contains_key(topic), "{topic}");
    }
}

/// The help topic that documents a statement. The exhaustive match ensures that every statement has one.
fn topic_of(statement: &Statement) -> &'static str {
    match statement {
        Statement::Query(_) => "SELECT",
        Statement::Insert(_) => "INSERT",
        Statement::Delete(_) => "DELETE",
        Statement::Rewrite(rewrite) => match **rewrite {
            coffer_fe_sql::ast::Rewrite::Update { .. } => "UPDATE",
            coffer_fe_sql::ast::Rewrite::Delete(_) => "DELETE",
            coffer_fe_sql::ast::Rewrite::Overwrite { .. } => "INSERT",
            coffer_fe_sql::ast::Rewrite::CreateAs { .. } => "CREATE TABLE",
        },
        Statement::Account(statement) => topic_of_account(statement),
        Statement::Backup(statement) => topic_of_backup(statement),
        Statement::Cluster(statement) => topic_of_cluster(statement),
        Statement::Database(statement) => topic_of_database(statement),
        Statement::Load(LoadStatement::Submit(_)) => "BROKER LOAD",
        Statement::Load(LoadStatement::Cancel { .. }) => "CANCEL LOAD",
        Statement::Load(LoadStatement::Show { .. }) => "SHOW LOAD",
        Statement::Notification(NotificationStatement::Create { .. }) => "CREATE NOTIFICATION",
        Statement::Notification(NotificationStatement::Drop { .. }) => "DROP NOTIFICATION",
        Statement::Notification(NotificationStatement::Test { .. }) => "TEST NOTIFICATION",
        Statement::Notification(NotificationStatement::Show { .. }) => "SHOW NOTIFICATIONS",
        Statement::RecycleBin(statement) => topic_of_recycle_bin(statement),
        Statement::Repository(statement) => topic_of_repository(statement),
        Statement::Schedule(statement) => topic_of_schedule(statement),
        Statement::Session(statement) => topic_of_session(statement),
        Statement::Table(statement) => topic_of_table(statement),
        Statement::Undo(UndoStatement::ForceTruncate { .. }) => "TRUNCATE TABLE",
        Statement::Undo(UndoStatement::ForceOverwrite(_)) => "INSERT",
        Statement::Undo(UndoStatement::Attach(_)) => "CREATE DATABASE FROM SNAPSHOT",
        Statement::Undo(UndoStatement::ShowHistory { .. }) => "SHOW HISTORY",
        Statement::Undo(UndoStatement::ShowArchive { .. }) => "SHOW ARCHIVE",
        Statement::Resilience(ResilienceStatement::Copy(_)) => "COPY",
        Statement::Resilience(ResilienceStatement::ShowCopy { .. }) => "SHOW COPY",
        Statement::Resilience(ResilienceStatement::CancelCopy { .. }) => "CANCEL COPY",
        Statement::Resilience(ResilienceStatement::RestoreAll(_)) => "RESTORE ALL DATABASES",
        Statement::View(statement) => topic_of_view(statement),
    }
}

fn topic_of_account(statement: &AccountStatement) -> &'static str {
    match statement {
        AccountStatement::CreateUser { .. } => "CREATE USER",
        AccountStatement::AlterUser { .. } => "ALTER USER",
        AccountStatement::DropUser { .. } => "DROP USER",
        AccountStatement::SetPassword { .. } => "SET PASSWORD",
        AccountStatement::CreateRole { .. } => "CREATE ROLE",
        AccountStatement::DropRole { .. } => "DROP ROLE",
        AccountStatement::Grant { .. } => "GRANT",
        AccountStatement::Revoke { .. } => "REVOKE",
        AccountStatement::ShowGrants(GrantsOf::All) => "SHOW ALL GRANTS",
        AccountStatement::ShowGrants(GrantsOf::Own | GrantsOf::User(_)) => "SHOW GRANTS",
        AccountStatement::ShowRoles => "SHOW ROLES",
    }
}

fn topic_of_backup(statement: &BackupStatement) -> &'static str {
    match statement {
        BackupStatement::Backup(_) => "BACKUP",
        BackupStatement::Restore(_) | BackupStatement::RestoreDatabase(_) => "RESTORE",
        BackupStatement::AlterSnapshot(_) => "ALTER SNAPSHOT",
        BackupStatement::Prune { .. } | BackupStatement::ExplainPrune { .. } => "PRUNE REPOSITORY",
        BackupStatement::BackupGlobal(_) => "BACKUP GLOBAL SNAPSHOT",
        BackupStatement::RestoreGlobal(_) | BackupStatement::ExplainRestoreGlobal(_) => "RESTORE GLOBAL SNAPSHOT",
        BackupStatement::Verify(verify) if verify.repair => "REPAIR SNAPSHOT",
        BackupStatement::Verify(_) => "VERIFY",
        BackupStatement::CancelVerify { .. } => "CANCEL VERIFY",
        BackupStatement::ShowVerify { .. } => "SHOW VERIFY",
        BackupStatement::ExplainBackup(_) => "EXPLAIN BACKUP",
        BackupStatement::ExplainRestore(_) | BackupStatement::ExplainRestoreDatabase(_) => "EXPLAIN RESTORE",
        BackupStatement::CancelBackup(_) => "CANCEL BACKUP",
        BackupStatement::CancelRestore(_) => "CANCEL RESTORE",
        BackupStatement::DropSnapshot(_) => "DROP SNAPSHOT",
        BackupStatement::ShowBackup { .. } => "SHOW BACKUP",
        BackupStatement::ShowRestore { .. } => "SHOW RESTORE",
        BackupStatement::ControlJob(control) => match (control.pause_s, control.kind) {
            (Some(_), coffer_fe_meta::jobs::JobKind::Backup) => "PAUSE BACKUP",
            (Some(_), _) => "PAUSE RESTORE",
            (None, coffer_fe_meta::jobs::JobKind::Backup) => "RESUME BACKUP",
            (None, _) => "RESUME RESTORE",
        },
        BackupStatement::ShowSnapshot { .. } | BackupStatement::FindSnapshots { .. } => "SHOW SNAPSHOT",
    }
}

fn topic_of_cluster(statement: &ClusterStatement) -> &'static str {
    match statement {
        ClusterStatement::AlterSystem(AlterSystem::AddBackend(_)) => "ALTER SYSTEM ADD BACKEND",
        ClusterStatement::AlterSystem(AlterSystem::DropBackend(_) | AlterSystem::ForceDropBackend(_)) => {
            "ALTER SYSTEM DROP BACKEND"
        }
        ClusterStatement::AlterSystem(AlterSystem::DecommissionBackend(_)) => "ALTER SYSTEM DECOMMISSION BACKEND",
        ClusterStatement::AlterSystem(AlterSystem::CancelDecommission(_)) => "CANCEL DECOMMISSION BACKEND",
        ClusterStatement::AlterSystem(AlterSystem::AddBroker { .. }) => "ALTER SYSTEM ADD BROKER",
        ClusterStatement::AlterSystem(AlterSystem::DropBroker { .. } | AlterSystem::DropAllBroker(_)) => {
            "ALTER SYSTEM DROP BROKER"
        }
        ClusterStatement::AlterSystem(AlterSystem::AddFollower(_) | AlterSystem::AddObserver(_)) => {
            "ALTER SYSTEM ADD FOLLOWER"
        }
        ClusterStatement::AlterSystem(AlterSystem::DropFollower(_) | AlterSystem::DropObserver(_)) => {
            "ALTER SYSTEM DROP FOLLOWER"
        }
        ClusterStatement::AlterSystem(AlterSystem::ModifyBroker { .. }) => "ALTER SYSTEM MODIFY BROKER",
        ClusterStatement::SetFrontendConfig { .. } => "ADMIN SET FRONTEND CONFIG",
        ClusterStatement::NodeConfig(asked) => match (asked.set.is_empty(), asked.brokers) {
            (true, false) => "ADMIN SHOW BACKEND CONFIG",
            (true, true) => "ADMIN SHOW BROKER CONFIG",
            (false, false) => "ADMIN SET BACKEND CONFIG",
            (false, true) => "ADMIN SET BROKER CONFIG",
        },
        ClusterStatement::CleanTrash(_) => "ADMIN CLEAN TRASH",
        ClusterStatement::ShowFrontends => "SHOW FRONTENDS",
        ClusterStatement::ShowBackends => "SHOW BACKENDS",
        ClusterStatement::ShowBrokers => "SHOW BROKER",
        ClusterStatement::ShowFrontendConfig { .. } => "ADMIN SHOW FRONTEND CONFIG",
        ClusterStatement::ShowProc(_) => "SHOW PROC",
        ClusterStatement::ShowReplicaStatus { .. } | ClusterStatement::ShowReplicaDistribution { .. } => {
            "ADMIN SHOW REPLICA"
        }
    }
}

fn topic_of_database(statement: &DatabaseStatement) -> &'static str {
    match statement {
        DatabaseStatement::CreateDatabase { .. } => "CREATE DATABASE",
        DatabaseStatement::DropDatabase { .. } => "DROP DATABASE",
        DatabaseStatement::RenameDatabase { .. }
        | DatabaseStatement::SetDatabase { .. }
        | DatabaseStatement::AlterDatabaseIf { .. } => "ALTER DATABASE",
        DatabaseStatement::ShowDatabases { .. } => "SHOW DATABASES",
        DatabaseStatement::ShowCreateDatabase(_) => "SHOW CREATE DATABASE",
        DatabaseStatement::ShowTransactions { .. } => "SHOW TRANSACTION",
    }
}

fn topic_of_recycle_bin(statement: &RecycleBinStatement) -> &'static str {
    match statement {
        RecycleBinStatement::Recover(_) => "RECOVER",
        RecycleBinStatement::EraseBin { .. } => "DROP CATALOG RECYCLE BIN",
        RecycleBinStatement::ShowRecycleBin(_) => "SHOW CATALOG RECYCLE BIN",
    }
}

fn topic_of_repository(statement: &RepositoryStatement) -> &'static str {
    match statement {
        RepositoryStatement::CreateRepository(_) => "CREATE REPOSITORY",
        RepositoryStatement::AlterRepository { .. } => "ALTER REPOSITORY",
        RepositoryStatement::DropRepository { .. } => "DROP REPOSITORY",
        RepositoryStatement::ShowRepositories => "SHOW REPOSITORIES",
        RepositoryStatement::ShowCreateRepository(_) => "SHOW CREATE REPOSITORY",
    }
}

fn topic_of_schedule(statement: &ScheduleStatement) -> &'static str {
    match statement {
        ScheduleStatement::Create(_) => "CREATE BACKUP SCHEDULE",
        ScheduleStatement::Alter { .. } | ScheduleStatement::Adopt { .. } => "ALTER BACKUP SCHEDULE",
        ScheduleStatement::Pause { .. } => "PAUSE BACKUP SCHEDULE",
        ScheduleStatement::Resume { .. } => "RESUME BACKUP SCHEDULE",
        ScheduleStatement::Run { .. } => "RUN BACKUP SCHEDULE",
        ScheduleStatement::Drop { .. } => "DROP BACKUP SCHEDULE",
        ScheduleStatement::Show { .. } => "SHOW BACKUP SCHEDULES",
        ScheduleStatement::ShowCreate { .. } => "SHOW CREATE BACKUP SCHEDULE",
    }
}

fn topic_of_session(statement: &SessionStatement) -> &'static str {
    match statement {
        SessionStatement::Use(_) => "USE",
        SessionStatement::Set(_) => "SET",
        SessionStatement::Transaction => "BEGIN",
        SessionStatement::LockTables(_) | SessionStatement::UnlockTables => "LOCK TABLES",
        SessionStatement::Kill { .. } => "KILL",
        SessionStatement::Help(_) => "HELP",
        SessionStatement::ShowVariables { .. } => "SHOW VARIABLES",
        SessionStatement::ShowStatus { .. } => "SHOW STATUS",
        SessionStatement::ShowWarnings => "SHOW WARNINGS",
        SessionStatement::ShowErrors => "SHOW ERRORS",
        SessionStatement::ShowProcessList { .. } => "SHOW PROCESSLIST",
        SessionStatement::ShowEngines => "SHOW ENGINES",
        SessionStatement::ShowCollation => "SHOW COLLATION",
        SessionStatement::ShowCharacterSet => "SHOW CHARACTER SET",
        SessionStatement::ShowEmpty { .. } => "SHOW INDEX",
    }
}

fn topic_of_table(statement: &TableStatement) -> &'static str {
    match statement {
        TableStatement::CreateTable(_) | TableStatement::ExplainCreate(_) | TableStatement::CreateLike { .. } => {
            "CREATE TABLE"
        }
        TableStatement::DropTable { .. } => "DROP TABLE",
        TableStatement::TruncateTable { .. } => "TRUNCATE TABLE",
        TableStatement::AlterTable { .. } | TableStatement::AlterTableSet { .. } => "ALTER TABLE",
        TableStatement::Describe(_) => "DESCRIBE",
        TableStatement::ShowTables { .. } => "SHOW TABLES",
        TableStatement::ShowCreateTable(_) => "SHOW CREATE TABLE",
        TableStatement::ShowColumns { .. } => "SHOW COLUMNS",
        TableStatement::ShowIndexes { .. } => "SHOW INDEX",
        TableStatement::ShowPartitions { .. } => "SHOW PARTITIONS",
        TableStatement::ShowTablets { .. } => "SHOW TABLETS",
        TableStatement::ShowTablet(_) => "SHOW TABLET",
        TableStatement::ShowData { .. } => "SHOW DATA",
        TableStatement::ShowTableStatus { .. } => "SHOW TABLE STATUS",
        TableStatement::ShowDynamicPartitions(_) => "SHOW DYNAMIC PARTITION TABLES",
        TableStatement::ShowColumnChanges { .. } => "SHOW ALTER TABLE COLUMN",
    }
}

fn topic_of_view(statement: &ViewStatement) -> &'static str {
    match statement {
        ViewStatement::CreateView(_) => "CREATE VIEW",
        ViewStatement::DropView { .. } => "DROP VIEW",
        ViewStatement::ShowCreateView(_) => "SHOW CREATE VIEW",
        ViewStatement::ShowViewsOf(_) | ViewStatement::ShowViews { .. } => "SHOW VIEW",
    }
}
