//! SHOW and DESC.

use super::{good, name, names, not_supported, only, refused, same, syntax};
use crate::ast::{
    BackupStatement, ClusterStatement, DatabaseStatement, RepositoryStatement, RowCondition, RowFilter, RowOperator,
    SessionStatement, Statement, TableStatement,
};
use RowOperator::{Equal, Greater, Like};

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn databases_and_tables() {
    let tables = |database: Option<&str>, like: Option<&str>, full| {
        Statement::Table(TableStatement::ShowTables {
            database: database.map(str::to_owned),
            like: like.map(str::to_owned),
            full,
            conditions: Vec::new(),
        })
    };
    let chosen = |database: Option<&str>, full, column: &str, operator, value: &str| {
        Statement::Table(TableStatement::ShowTables {
            database: database.map(str::to_owned),
            like: None,
            full,
            conditions: vec![RowCondition { column: column.to_owned(), operator, value: value.to_owned() }],
        })
    };
    let columns =
        |table: &str, like, full| Statement::Table(TableStatement::ShowColumns { table: name(table), full, like });
    same(&[
        ("SHOW DATABASES", Statement::Database(DatabaseStatement::ShowDatabases { like: None })),
        ("show schemas like 'a%';", Statement::Database(DatabaseStatement::ShowDatabases { like: text("a%") })),
        (
            "show databases where `Database` = 'a_b%'",
            Statement::Database(DatabaseStatement::ShowDatabases { like: text("a\\_b\\%") }),
        ),
        ("show tables", tables(None, None, false)),
        ("SHOW FULL TABLES FROM `d` LIKE \"t%\"", tables(Some("d"), Some("t%"), true)),
        (
            "show tables in d where tables_in_d like 'x'",
            chosen(Some("d"), false, "tables_in_d", RowOperator::Like, "x"),
        ),
        (
            "show full tables from d where Table_type = 'BASE TABLE'",
            chosen(Some("d"), true, "Table_type", RowOperator::Equal, "BASE TABLE"),
        ),
        (
            "show full tables where table_type != 'VIEW'",
            chosen(None, true, "table_type", RowOperator::NotEqual, "VIEW"),
        ),
        ("show create table d.t", Statement::Table(TableStatement::ShowCreateTable(name("d.t")))),
        ("show create database d", Statement::Database(DatabaseStatement::ShowCreateDatabase("d".to_owned()))),
        (
            "show create schema if not exists d",
            Statement::Database(DatabaseStatement::ShowCreateDatabase("d".to_owned())),
        ),
        ("show columns from t", columns("t", None, false)),
        ("show full fields in t from d like 'a%'", columns("d.t", text("a%"), true)),
        ("show columns from t where field = 'a'", columns("t", text("a"), false)),
    ]);
    for sql in ["desc t", "DESCRIBE `t`", "explain t", "desc t all", "describe table t"] {
        assert_eq!(good(sql), Statement::Table(TableStatement::Describe(name("t"))), "{sql}");
    }
    assert_eq!(
        good("desc information_schema.tables"),
        Statement::Table(TableStatement::Describe(name("information_schema.tables")))
    );
    syntax(&[
        ("show", "'"),
        ("show databases like x", "x'"),
        ("show tables from", "'"),
        ("show tables where a = b", "a = b'"),
        ("show tables x", "x'"),
        ("show create table", "'"),
        ("show columns t", "t'"),
        ("show full", "full'"),
        ("desc", "'"),
        ("desc t u", "u'"),
        ("show databses", "databses'"),
    ]);
}

#[test]
fn partitions_and_tablets() {
    let two = RowFilter {
        conditions: vec![
            RowCondition { column: "Buckets".to_owned(), operator: Greater, value: "3".to_owned() },
            RowCondition { column: "State".to_owned(), operator: Equal, value: "NORMAL".to_owned() },
        ],
        order_by: vec![("PartitionId".to_owned(), true), ("Range".to_owned(), false)],
        limit: Some(5),
        offset: 2,
    };
    let partitions = |filter| Statement::Table(TableStatement::ShowPartitions { table: name("d.t"), filter });
    same(&[
        ("show partitions from d.t", partitions(RowFilter::default())),
        ("show partitions from d.t where PartitionName like 'p%'", partitions(only("PartitionName", Like, "p%"))),
        (
            "show partitions from d.t where Buckets > 3 and State = \"NORMAL\" order by PartitionId desc, Range asc limit 2, 5",
            partitions(two.clone()),
        ),
        (
            "show partitions from d.t where Buckets > 3 and State = NORMAL order by PartitionId desc, `Range` limit 5 offset 2",
            partitions(two),
        ),
        (
            "show tablets from t partition (p1, p2) limit 1",
            Statement::Table(TableStatement::ShowTablets {
                table: name("t"),
                partitions: names(&["p1", "p2"]),
                filter: RowFilter { limit: Some(1), ..RowFilter::default() },
            }),
        ),
        (
            "show tablets from t where Version = -1",
            Statement::Table(TableStatement::ShowTablets {
                table: name("t"),
                partitions: vec![],
                filter: only("Version", Equal, "-1"),
            }),
        ),
        ("show tablet 10010", Statement::Table(TableStatement::ShowTablet(10_010))),
    ]);
    syntax(&[
        ("show partitions", "'"),
        ("show partitions from t where", "'"),
        ("show partitions from t where a", "'"),
        ("show partitions from t where a = 1 or b = 2", "or b = 2'"),
        ("show partitions from t limit x", "x'"),
        ("show tablet x", "x'"),
        ("show tablet 99999999999999999999", "99999999999999999999'"),
    ]);
}

#[test]
fn backups_and_restores() {
    let backup = |database, filter| Statement::Backup(BackupStatement::ShowBackup { database, filter });
    let database = || text("d");
    let snapshot = |label: Option<&str>, timestamp: Option<&str>| {
        Statement::Backup(BackupStatement::ShowSnapshot {
            repository: "r".to_owned(),
            label: label.map(str::to_owned),
            timestamp: timestamp.map(str::to_owned),
        })
    };
    same(&[
        ("SHOW BACKUP", backup(None, RowFilter::default())),
        ("show backup from d where snapshotname = \"x\"", backup(database(), only("snapshotname", Equal, "x"))),
        ("show backup in d where SnapshotName like 'x%'", backup(database(), only("SnapshotName", Like, "x%"))),
        (
            "show restore brief in d",
            Statement::Backup(BackupStatement::ShowRestore {
                database: database(),
                brief: true,
                filter: RowFilter::default(),
            }),
        ),
        (
            "show restore",
            Statement::Backup(BackupStatement::ShowRestore {
                database: None,
                brief: false,
                filter: RowFilter::default(),
            }),
        ),
        (
            "SHOW BRIEF RESTORE FROM d WHERE LABEL = 'x'",
            Statement::Backup(BackupStatement::ShowRestore {
                database: database(),
                brief: true,
                filter: only("LABEL", Equal, "x"),
            }),
        ),
        ("show snapshot on r", snapshot(None, None)),
        ("show snapshot on `r` where SNAPSHOT = \"l\"", snapshot(Some("l"), None)),
        (
            "show snapshot on r where snapshot = 'l' and timestamp = '2018-04-18-19-19-10'",
            snapshot(Some("l"), Some("2018-04-18-19-19-10")),
        ),
        ("show snapshot on r where snapshottype = 'remote' and snapshot = 'l'", snapshot(Some("l"), None)),
        ("show repositories", Statement::Repository(RepositoryStatement::ShowRepositories)),
        (
            "show create repository for r",
            Statement::Repository(RepositoryStatement::ShowCreateRepository("r".to_owned())),
        ),
    ]);
    refused(&[
        ("show backup where label = 'x'", "Where clause should like: SnapshotName = \"your_snapshot_name\""),
        ("show backup where snapshotname > 'x'", "Where clause should like: SnapshotName"),
        ("show backup where snapshotname = 'x' and state = 'y'", "Where clause should like: SnapshotName"),
        ("show backup where snapshotname = 'x' limit 1", "Where clause should like: SnapshotName"),
        ("show restore where snapshotname = 'x'", "Where clause should like: LABEL = \"your_label_name\""),
        ("show snapshot on r where timestamp = 'x'", "Where clause should looks like: SNAPSHOT"),
        ("show snapshot on r where snapshot like 'x' and timestamp = 'y'", "Where clause should looks like: SNAPSHOT"),
        ("show snapshot on r where snapshot = 'x' and snapshot = 'y'", "Where clause should looks like: SNAPSHOT"),
        ("show snapshot on r where a = 'x'", "Where clause should looks like: SNAPSHOT"),
    ]);
    syntax(&[
        ("show snapshot", "'"),
        ("show snapshot from r", "from r'"),
        ("show backup x", "x'"),
        ("show brief", "brief'"),
        ("show create repository r", "r'"),
    ]);
    not_supported(&["show snapshot on r where snapshot = 'l' and snapshottype = 'local'"]);
}

#[test]
fn the_server() {
    same(&[
        ("show frontends", Statement::Cluster(ClusterStatement::ShowFrontends)),
        ("SHOW BACKENDS;", Statement::Cluster(ClusterStatement::ShowBackends)),
        ("show broker", Statement::Cluster(ClusterStatement::ShowBrokers)),
        ("show brokers", Statement::Cluster(ClusterStatement::ShowBrokers)),
        ("show proc '/backends'", Statement::Cluster(ClusterStatement::ShowBackends)),
        ("show proc \"/frontends/\"", Statement::Cluster(ClusterStatement::ShowFrontends)),
        ("show proc '/brokers'", Statement::Cluster(ClusterStatement::ShowBrokers)),
        ("show processlist", Statement::Session(SessionStatement::ShowProcessList { full: false })),
        ("show full processlist", Statement::Session(SessionStatement::ShowProcessList { full: true })),
        ("show variables", Statement::Session(SessionStatement::ShowVariables { like: None })),
        (
            "show session variables like 'sql_mode'",
            Statement::Session(SessionStatement::ShowVariables { like: text("sql_mode") }),
        ),
        (
            "SHOW GLOBAL VARIABLES WHERE Variable_name = 'a_b'",
            Statement::Session(SessionStatement::ShowVariables { like: text("a\\_b") }),
        ),
        (
            "show variables where variable_name like 'a%'",
            Statement::Session(SessionStatement::ShowVariables { like: text("a%") }),
        ),
        (
            "show variables where Variable_name = 'a' or Variable_name = 'b'",
            Statement::Session(SessionStatement::ShowVariables { like: None }),
        ),
        (
            "show variables where variable_name in ('a', 'b')",
            Statement::Session(SessionStatement::ShowVariables { like: None }),
        ),
        ("show global status like 'x'", Statement::Session(SessionStatement::ShowStatus { like: text("x") })),
        ("show warnings", Statement::Session(SessionStatement::ShowWarnings)),
        ("show warnings limit 10", Statement::Session(SessionStatement::ShowWarnings)),
        ("show errors", Statement::Session(SessionStatement::ShowErrors)),
        ("show engines", Statement::Session(SessionStatement::ShowEngines)),
        ("show storage engines", Statement::Session(SessionStatement::ShowEngines)),
        ("show collation where charset = 'utf8'", Statement::Session(SessionStatement::ShowCollation)),
        ("show character set like 'utf8'", Statement::Session(SessionStatement::ShowCharacterSet)),
        ("show charset", Statement::Session(SessionStatement::ShowCharacterSet)),
    ]);
    for sql in [
        "show build index from d where TableName = 't'",
        "show alter table materialized view from d",
        "show triggers like 'x'",
        "show events",
        "show procedure status where db = 'x'",
        "show function status",
        "show plugins",
    ] {
        let Statement::Session(SessionStatement::ShowEmpty { columns }) = good(sql) else { panic!("{sql}") };
        assert!(!columns.is_empty(), "{sql}");
    }
    not_supported(&["show load warnings", "show data skew from t"]);
    syntax(&[("show backends x", "x'"), ("show proc backends", "backends'"), ("show processlist 1", "1'")]);
}

#[test]
fn pattern_length_is_limited() {
    let pattern = |bytes: usize| "x".repeat(bytes);
    let most = coffer_fe_meta::limits::MAX_PATTERN_BYTES;
    for show in [
        "SHOW TABLES LIKE '{}'",
        "SHOW TABLES WHERE Tables_in_d LIKE '{}'",
        "SHOW DATABASES WHERE `Database` = '{}'",
        "HELP '{}'",
        "HELP {}",
    ] {
        good(&show.replace("{}", &pattern(most)));
        let error = crate::parse(&show.replace("{}", &pattern(most + 1))).unwrap_err();
        assert_eq!(error.kind(), coffer_fe_meta::error::ErrorKind::Limit, "{show}");
    }
}
