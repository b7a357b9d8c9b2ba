//! BACKUP, RESTORE, PRUNE, EXPLAIN, CANCEL and snapshots.

use super::{good, name, names, not_supported, properties, refused, same, syntax};
use crate::ast::{
    AlterSnapshot, Backup, BackupStatement, Cancel, DropSnapshot, Objects, Restore, RestoreDatabase, RowCondition,
    RowOperator, Statement, TableRef, TableStatement,
};

fn table(name: &str, partitions: &[&str], alias: Option<&str>) -> TableRef {
    TableRef { table: name.to_owned(), partitions: names(partitions), alias: alias.map(str::to_owned) }
}

fn backup(label: &str, objects: Objects, pairs: &[(&str, &str)]) -> Statement {
    let (label, repository) = (name(label), "repo".to_owned());
    Statement::Backup(BackupStatement::Backup(Backup { label, repository, objects, properties: properties(pairs) }))
}

fn restore(label: &str, objects: Objects, pairs: &[(&str, &str)]) -> Statement {
    let (label, repository) = (name(label), "repo".to_owned());
    Statement::Backup(BackupStatement::Restore(Restore {
        label,
        source: None,
        repository,
        objects,
        properties: properties(pairs),
    }))
}

#[test]
fn a_pause_has_a_default_length_and_a_limit() {
    let length = |sql: &str| match crate::parse(sql) {
        Ok(Statement::Backup(BackupStatement::ControlJob(control))) => control.pause_s,
        other => panic!("{other:?}"),
    };
    assert_eq!(length("PAUSE BACKUP"), Some(3_600));
    assert_eq!(length("pause restore from d where label = 'x' for 90 minutes"), Some(5_400));
    assert_eq!(length("RESUME BACKUP FROM d"), None);
    for rest in ["0 SECOND", "25 HOUR", "18446744073709551615 DAY", "1 WEEK", "-1 HOUR", "1"] {
        assert!(crate::parse(&format!("PAUSE BACKUP FROM d FOR {rest}")).is_err(), "{rest}");
    }
    assert!(crate::parse("RESUME RESTORE FROM d FOR 1 HOUR").is_err());
}

#[test]
fn a_job_is_altered_by_its_id() {
    for sql in ["ALTER JOB 7 SET ('timeout' = '9')", "alter job 7 set properties (\"timeout\" = \"9\");"] {
        let expected = crate::ast::AnyStatement::AlterJob { job: 7, properties: properties(&[("timeout", "9")]) };
        assert_eq!(crate::parse_to_run(sql).unwrap(), expected);
    }
    for rest in
        ["x SET ('timeout' = '9')", "7 SET", "7 SET ('timeout' = '9') x", "18446744073709551616 SET ('a' = 'b')"]
    {
        assert!(crate::parse_to_run(&format!("ALTER JOB {rest}")).is_err(), "{rest}");
    }
}

#[test]
fn backups() {
    let listed = || vec![table("t1", &["p1", "p2"], None), table("t2", &[], None)];
    same(&[
        ("BACKUP SNAPSHOT example_db.label1 TO repo", backup("example_db.label1", Objects::All, &[])),
        (
            "BACKUP SNAPSHOT label1 TO `repo` ON (t1 PARTITION (p1,p2), `t2`) PROPERTIES (\"type\" = \"full\")",
            backup("label1", Objects::On(listed()), &[("type", "full")]),
        ),
        (
            "backup snapshot l to repo exclude (t1 partition (p1, p2), t2);",
            backup("l", Objects::Exclude(listed()), &[]),
        ),
        ("backup snapshot `d`.`2024-01-01:x` to repo", backup("d.2024-01-01:x", Objects::All, &[])),
        (
            "backup snapshot l to repo on (t1 partition p1)",
            backup("l", Objects::On(vec![table("t1", &["p1"], None)]), &[]),
        ),
        (
            "backup snapshot l to repo on (table t1 partition p1)",
            backup("l", Objects::On(vec![table("t1", &["p1"], None)]), &[]),
        ),
        ("backup database d snapshot l to repo", backup("d.l", Objects::All, &[])),
        (
            "backup snapshot l to repo on (all tables, view v, all functions)",
            backup("l", Objects::OnKinds { tables: true, views: false, named: vec![table("v", &[], None)] }, &[]),
        ),
        (
            "backup snapshot l to repo on (all views, all materialized views)",
            backup("l", Objects::OnKinds { tables: false, views: true, named: Vec::new() }, &[]),
        ),
        ("backup snapshot l to repo\n properties ('timeout'=3600)", backup("l", Objects::All, &[("timeout", "3600")])),
    ]);
    refused(&[
        ("backup snapshot `a b` to repo", "Label format error. regex: ^[-_A-Za-z0-9:]{1,128}$, label: a b"),
        (
            "backup snapshot l to repo on (d.t)",
            "Cannot specify database name on backup objects: d.t. Specify database name before label",
        ),
        ("backup snapshot l to repo on (t, t)", "Duplicated table: t"),
        ("backup snapshot l to repo on (t partition (p, P))", "Duplicated partition: P"),
        ("backup snapshot l to repo on (t as u)", "Can not set alias for table in Backup Command: t"),
    ]);
    not_supported(&[
        "explain backup global snapshot l to repo",
        "backup all external catalogs snapshot l to repo",
        "restore external catalog c snapshot l from repo",
        "backup snapshot l to repo on (function f)",
        "backup snapshot l to repo on (materialized view v)",
    ]);
    syntax(&[
        ("backup", "'"),
        ("backup x", "x'"),
        ("backup snapshot to repo", "to repo'"),
        ("backup snapshot l from repo", "from repo'"),
        ("backup snapshot l too repo", "too repo'"),
        ("backup snapshot l to repo on ()", ")'"),
        ("backup snapshot l to repo on t", "t'"),
        ("backup snapshot l to repo on (t partition ())", "))'"),
        ("backup snapshot l to repo on (t) exclude (u)", "exclude (u)'"),
        ("backup snapshot l to repo properties ('a'='b'", "'"),
        ("backup snapshot l to repo where", "where'"),
    ]);
    not_supported(&["backup snapshot l to repo on (t temporary partition (p))", "backup snapshot a.b.c to repo"]);
}

#[test]
fn drops_of_snapshots() {
    let drop = |timestamp: Option<&str>| {
        let (label, repository) = ("l-1:x".to_owned(), "repo".to_owned());
        Statement::Backup(BackupStatement::DropSnapshot(DropSnapshot {
            label,
            repository,
            timestamp: timestamp.map(str::to_owned),
        }))
    };
    same(&[
        ("DROP SNAPSHOT `l-1:x` ON repo", drop(None)),
        ("drop snapshot `l-1:x` from `repo`;", drop(None)),
        ("DROP SNAPSHOT `l-1:x` ON repo WHERE TIMESTAMP = \"2018-04-18-19-19-10\"", drop(Some("2018-04-18-19-19-10"))),
    ]);
    refused(&[
        ("drop snapshot `a b` on repo", "Label format error"),
        ("drop snapshot d.l on repo", "Cannot specify database name in DROP SNAPSHOT: d.l"),
    ]);
    syntax(&[
        ("drop snapshot l", "'"),
        ("drop snapshot l to repo", "to repo'"),
        ("drop snapshot l on repo where snapshot = 'x'", "snapshot = 'x'"),
        ("drop snapshot l on repo where timestamp > 'x'", "> 'x'"),
        ("drop snapshot l on repo where timestamp = 'x' and y = 'z'", "and y = 'z'"),
    ]);
}

#[test]
fn restores() {
    same(&[
        (
            "RESTORE SNAPSHOT db.l FROM repo PROPERTIES (\"backup_timestamp\"=\"2018-05-04-16-45-08\")",
            restore("db.l", Objects::All, &[("backup_timestamp", "2018-05-04-16-45-08")]),
        ),
        (
            "restore snapshot l from repo on (a partition (p) as b, c as `d`)",
            restore("l", Objects::On(vec![table("a", &["p"], Some("b")), table("c", &[], Some("d"))]), &[]),
        ),
        ("restore snapshot l from repo database d", restore("d.l", Objects::All, &[])),
        (
            "restore snapshot l from repo database d as e on (table a as b)",
            match restore("e.l", Objects::On(vec![table("a", &[], Some("b"))]), &[]) {
                Statement::Backup(BackupStatement::Restore(restore)) => {
                    Statement::Backup(BackupStatement::Restore(Restore { source: Some("d".to_owned()), ..restore }))
                }
                other => other,
            },
        ),
        ("restore snapshot l from repo exclude (a)", restore("l", Objects::Exclude(vec![table("a", &[], None)]), &[])),
    ]);
    refused(&[
        ("restore snapshot l from repo exclude (a as b)", "The table alias in exclude clause does not make sense"),
        ("restore snapshot l from repo on (a as x, b as x)", "Duplicated alias name: x"),
        ("restore snapshot l from repo on (a as b, b)", "Duplicated alias name: b"),
        ("restore snapshot l from repo on (a as `x y`)", "Incorrect table name 'x y'"),
        ("restore snapshot l from repo on (a, a)", "Duplicated table: a"),
        ("restore snapshot `l.x` from repo", "Label format error"),
        ("restore snapshot d.l from repo database e", "the database is named twice: 'e' after DATABASE and 'd'"),
        ("backup database e snapshot d.l to repo", "the database is named twice"),
    ]);
    syntax(&[
        ("restore snapshot l to repo", "to repo'"),
        ("restore snapshot l from repo on (a as)", ")'"),
        ("restore snapshot l from repo properties ('a')", ")'"),
    ]);
}

#[test]
fn cancels() {
    let of = |database: Option<&str>| Cancel { database: database.map(str::to_owned), label: None };
    let label = |operator| Some(RowCondition { column: "LABEL".to_owned(), operator, value: "x".to_owned() });
    same(&[
        ("CANCEL BACKUP", Statement::Backup(BackupStatement::CancelBackup(of(None)))),
        ("cancel backup from d", Statement::Backup(BackupStatement::CancelBackup(of(Some("d"))))),
        ("cancel restore in `d`;", Statement::Backup(BackupStatement::CancelRestore(of(Some("d"))))),
        (
            "CANCEL BACKUP FROM d WHERE LABEL = 'x'",
            Statement::Backup(BackupStatement::CancelBackup(Cancel {
                label: label(RowOperator::Equal),
                ..of(Some("d"))
            })),
        ),
        (
            "CANCEL RESTORE WHERE LABEL LIKE \"x\"",
            Statement::Backup(BackupStatement::CancelRestore(Cancel { label: label(RowOperator::Like), ..of(None) })),
        ),
    ]);
    syntax(&[
        ("cancel backup d", "d'"),
        ("cancel backup from", "'"),
        ("cancel backup from d where name = 'x'", "name = 'x'"),
        ("cancel backup from d where label > 'x'", "label > 'x'"),
    ]);
    not_supported(&["cancel export where label = 'x'"]);
}

#[test]
fn restores_of_databases() {
    let newest = RestoreDatabase {
        source: "d".to_owned(),
        target: "d".to_owned(),
        repository: "r".to_owned(),
        as_of: None,
        objects: Objects::All,
        properties: properties(&[]),
    };
    let earlier = RestoreDatabase {
        target: "e".to_owned(),
        as_of: Some("t".to_owned()),
        objects: Objects::On(vec![table("a", &[], Some("b"))]),
        properties: properties(&[("k", "v")]),
        ..newest.clone()
    };
    let statement = |restore| Statement::Backup(BackupStatement::RestoreDatabase(restore));
    same(&[
        ("RESTORE DATABASE d FROM r", statement(newest)),
        ("restore database d as e from r as of 't' on (a as b) properties (k = v)", statement(earlier)),
    ]);
    refused(&[
        ("restore database d as `a b` from r", "Incorrect database name"),
        ("restore database d from r on (a as b, b)", "Duplicated alias name: b"),
    ]);
    syntax(&[("restore database d from r as e", "e'"), ("restore database d from r as of 5", "5'")]);
}

#[test]
fn holds() {
    let hold = |timestamp: Option<&str>| {
        Statement::Backup(BackupStatement::AlterSnapshot(AlterSnapshot {
            label: "l".to_owned(),
            repository: "r".to_owned(),
            timestamp: timestamp.map(str::to_owned),
            properties: properties(&[("hold", "true")]),
        }))
    };
    same(&[
        ("ALTER SNAPSHOT l ON r SET ('hold' = 'true')", hold(None)),
        ("alter snapshot l on r where timestamp = 't' set properties (hold = true)", hold(Some("t"))),
    ]);
    refused(&[("alter snapshot d.l on r set (hold = true)", "Cannot specify database name in ALTER SNAPSHOT")]);
    syntax(&[("alter snapshot l on r", "'")]);
}

#[test]
fn explain_takes_the_same_statements_and_only_reads() {
    for sql in [
        "backup snapshot l to r",
        "backup database d snapshot l to r",
        "restore snapshot l from r",
        "restore database d from r",
        "prune repository r",
    ] {
        let Statement::Backup(plain) = good(sql) else { panic!("{sql}") };
        let expected = Statement::Backup(match plain {
            BackupStatement::Backup(backup) => BackupStatement::ExplainBackup(backup),
            BackupStatement::Restore(restore) => BackupStatement::ExplainRestore(restore),
            BackupStatement::RestoreDatabase(restore) => BackupStatement::ExplainRestoreDatabase(restore),
            BackupStatement::Prune { repository } => BackupStatement::ExplainPrune { repository },
            other => panic!("{sql}: {other:?}"),
        });
        assert_eq!(good(&format!("explain {sql}")), expected);
        assert!(expected.is_show() && !good(sql).is_show(), "{sql}");
    }
    not_supported(&["explain backup all external catalogs snapshot l to r"]);
    syntax(&[("prune r", "r'"), ("explain prune repository", "'")]);
}

#[test]
fn explain_describes_tables_that_are_named_like_statements() {
    for table in ["backup", "restore", "prune", "backup.snapshot"] {
        for sql in [format!("explain {table}"), format!("desc {table} all;")] {
            assert_eq!(good(&sql), Statement::Table(TableStatement::Describe(name(table))), "{sql}");
        }
    }
}
