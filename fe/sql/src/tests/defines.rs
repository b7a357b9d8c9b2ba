//! ALTER TABLE, views, RECOVER, the recycle bin, and their SHOW statements.

use super::{
    RowFilter, RowOperator, Statement, bad, good, name, names, not_supported, only, properties, refused, syntax,
};
use crate::ast::{
    AddPartitions, BinKind, BoundText, ClusterStatement, ColumnChange, CreateView, DatabaseStatement, PartitionDef,
    PartitionValues, Place, Recover, RecycleBinStatement, StepUnit, TableChange, TableStatement, ViewStatement,
};
use coffer_fe_meta::definition::DatabaseChange;
use coffer_fe_meta::error::ErrorKind;
use coffer_table::{Column, ColumnType};

fn change(sql: &str) -> TableChange {
    match good(&format!("ALTER TABLE d.t {sql}")) {
        Statement::Table(TableStatement::AlterTable { table, change }) => {
            assert_eq!(table, name("d.t"));
            change
        }
        other => panic!("{sql}: {other:?}"),
    }
}

fn value(text: &str) -> BoundText {
    BoundText::Value(text.to_owned())
}

#[test]
fn partitions_of_every_kind_are_added() {
    let add = |sql: &str| match change(sql) {
        TableChange::AddPartitions(add) => add,
        other => panic!("{sql}: {other:?}"),
    };
    let def = |name: &str, values| PartitionDef { name: name.to_owned(), values, properties: properties(&[]) };
    let plain = |partition| AddPartitions { partition, if_not_exists: false, bucket_columns: None, buckets: None };
    let less = |text| PartitionValues::LessThan(vec![value(text)]);
    assert_eq!(add("ADD PARTITION p VALUES LESS THAN (\"1\")"), plain(def("p", less("1"))));
    let full = add("add partition if not exists p values less than ('1') ('replication_num' = '2') \
                    distributed by hash(k, v) buckets 3");
    let partition = PartitionDef { properties: properties(&[("replication_num", "2")]), ..def("p", less("1")) };
    let bucket_columns = Some(names(&["k", "v"]));
    assert_eq!(full, AddPartitions { partition, if_not_exists: true, bucket_columns, buckets: Some(3) });
    let keys = vec![vec![value("a"), value("1")], vec![BoundText::Null, value("2")]];
    assert_eq!(add("ADD PARTITION p VALUES IN (('a', 1), (NULL, 2))"), plain(def("p", PartitionValues::In(keys))));
    let keys = vec![vec![value("a")], vec![value("b")]];
    assert_eq!(add("ADD PARTITION p VALUES IN ('a', 'b')"), plain(def("p", PartitionValues::In(keys))));
    let (from, to) = ("2024-01-01".to_owned(), "2024-02-01".to_owned());
    let steps = PartitionValues::Steps { from, to, every: 2, unit: Some(StepUnit::Week) };
    assert_eq!(add("ADD PARTITIONS FROM ('2024-01-01') TO ('2024-02-01') INTERVAL 2 WEEK"), plain(def("", steps)));
    syntax(&[
        ("alter table t add partition", "'"),
        ("alter table t add partition p", "'"),
        ("alter table t add partition p values", "'"),
        ("alter table t add partitions from ('1') to ('2')", "'"),
    ]);
    refused(&[
        ("alter table t add partitions from ('1', '2') to ('3') interval 1", "partitions by FROM ... TO ... INTERVAL"),
        ("alter table t add partition `1` values less than ('1')", "Incorrect partition name '1'"),
    ]);
}

#[test]
fn other_changes_of_tables() {
    let drop = |if_exists, force| TableChange::DropPartition { name: "p".to_owned(), if_exists, force };
    assert_eq!(change("DROP PARTITION p"), drop(false, false));
    assert_eq!(change("drop partition if exists p force"), drop(true, true));
    assert_eq!(change("RENAME u"), TableChange::Rename("u".to_owned()));
    let modified = |sql: &str| match change(sql) {
        TableChange::ModifyPartitions { names, properties } => (names, properties),
        other => panic!("{sql}: {other:?}"),
    };
    let three = properties(&[("replication_num", "3")]);
    assert_eq!(modified("MODIFY PARTITION p SET ('replication_num' = '3')"), (names(&["p"]), three.clone()));
    assert_eq!(modified("MODIFY PARTITION (p, q) SET ('replication_num' = '3')"), (names(&["p", "q"]), three.clone()));
    assert_eq!(modified("MODIFY PARTITION (*) SET ('replication_num' = '3')"), (Vec::new(), three));
    let renamed = TableChange::RenamePartition { name: "p".to_owned(), to: "q".to_owned() };
    assert_eq!(change("rename partition p q"), renamed);
    let set = Statement::Database(DatabaseStatement::SetDatabase {
        name: "a".to_owned(),
        properties: properties(&[("k", "v")]),
    });
    assert_eq!(good("ALTER DATABASE a SET PROPERTIES ('k' = 'v')"), set);
    for (clause, change) in [
        ("SET PROPERTIES ('k' = 'v')", DatabaseChange::SetProperties(properties(&[("k", "v")]))),
        ("ADD LOAD LABELS ('x', 'y')", DatabaseChange::AddLabels(names(&["x", "y"]))),
    ] {
        let altered =
            DatabaseStatement::AlterDatabaseIf { name: "a".to_owned(), change, expected: properties(&[("k", "")]) };
        assert_eq!(good(&format!("ALTER DATABASE a {clause} IF PROPERTIES ('k' = '')")), Statement::Database(altered));
    }
    let database = Statement::Database(DatabaseStatement::RenameDatabase { name: "a".to_owned(), to: "b".to_owned() });
    assert_eq!(good("ALTER DATABASE a RENAME b"), database);
    refused(&[
        ("alter table t rename `1`", "Incorrect table name '1'"),
        ("alter database a rename `1`", "Incorrect database"),
    ]);
    not_supported(&[
        "alter table t rename rollup a b",
        "alter database a set data quota 1",
        "alter table t add rollup r (a)",
    ]);
    syntax(&[("alter table t rename", "'"), ("alter table t drop partition", "'")]);
}

#[test]
fn columns_and_indexes_change() {
    let column = |name: &str| Column::new(name, ColumnType::Int);
    let add = |name: &str, place| ColumnChange::Add { column: column(name), place };
    let rename = ColumnChange::Rename { name: "a".to_owned(), to: "b".to_owned() };
    for (sql, expected) in [
        ("ADD COLUMN a INT", vec![add("a", Place::Same)]),
        ("add column a int null first", vec![add("a", Place::First)]),
        ("ADD COLUMN a INT AFTER b PROPERTIES ('x' = 'y')", vec![add("a", Place::After("b".to_owned()))]),
        ("ADD COLUMN (a INT, b INT)", vec![add("a", Place::Same), add("b", Place::Same)]),
        ("DROP COLUMN a, RENAME COLUMN a TO b", vec![ColumnChange::Drop("a".to_owned()), rename.clone()]),
        ("RENAME COLUMN a b", vec![rename]),
        ("MODIFY COLUMN a INT", vec![ColumnChange::Modify { column: column("a"), place: Place::Same }]),
        ("MODIFY COLUMN a COMMENT 'c'", vec![ColumnChange::Comment { name: "a".to_owned(), comment: "c".to_owned() }]),
    ] {
        assert_eq!(change(sql), TableChange::Columns(expected), "{sql}");
    }
    for sql in
        ["alter table t add column a int to r", "alter table t drop column a from r", "alter table t order by (a)"]
    {
        not_supported(&[sql]);
    }
    let TableChange::AddIndex { index, if_not_exists } = change("ADD INDEX i (v) USING NGRAM_BF ('gram_size' = '3')")
    else {
        panic!("ADD INDEX")
    };
    assert_eq!((index.name.as_str(), index.kind, if_not_exists), ("i", Some("NGRAM_BF"), false));
    let other = good("CREATE INDEX i ON d.t (v) USING NGRAM_BF PROPERTIES ('gram_size' = '3')");
    assert_eq!(
        other,
        Statement::Table(TableStatement::AlterTable {
            table: name("d.t"),
            change: TableChange::AddIndex { index, if_not_exists }
        })
    );
    let drop = TableChange::DropIndex { name: "i".to_owned(), if_exists: true };
    assert_eq!(change("DROP INDEX IF EXISTS i"), drop);
    assert_eq!(
        good("DROP INDEX IF EXISTS i ON d.t"),
        Statement::Table(TableStatement::AlterTable { table: name("d.t"), change: drop })
    );
    let build = TableChange::BuildIndex("i".to_owned());
    assert_eq!(
        good("BUILD INDEX i ON d.t"),
        Statement::Table(TableStatement::AlterTable { table: name("d.t"), change: build })
    );
    let replace = |swap| TableChange::Replace { with: "u".to_owned(), swap };
    assert_eq!(change("REPLACE WITH TABLE u"), replace(true));
    assert_eq!(change("replace with table u properties ('swap' = 'false')"), replace(false));
    assert_eq!(change("MODIFY COMMENT 'c'"), TableChange::Comment("c".to_owned()));
    assert_eq!(change("disable keys"), TableChange::Keys { enable: false });
    assert_eq!(good("/*!40000 ALTER TABLE `d`.`t` ENABLE KEYS */"), {
        Statement::Table(TableStatement::AlterTable { table: name("d.t"), change: TableChange::Keys { enable: true } })
    });
    refused(&[(
        "alter table t replace with table u properties ('swop' = 'false')",
        "Unknown properties: {swop=false}",
    )]);
    syntax(&[("alter table t drop column", "'"), ("create index i t (v)", "t (v)'"), ("build index i", "'")]);
}

#[test]
fn views() {
    let view = |or_replace, if_not_exists, columns: &[(&str, &str)], comment: &str, query: &str| {
        let columns = columns.iter().map(|(name, comment)| ((*name).to_owned(), (*comment).to_owned())).collect();
        let (view, comment, query) = (name("d.v"), comment.to_owned(), query.to_owned());
        Statement::View(ViewStatement::CreateView(CreateView {
            view,
            alter: false,
            or_replace,
            if_not_exists,
            columns,
            comment,
            query,
        }))
    };
    assert_eq!(good("CREATE VIEW d.v AS SELECT 1;"), view(false, false, &[], "", "SELECT 1"));
    assert_eq!(
        good("create view if not exists d.v (a comment 'x', b) comment 'y' as with c as (select 1) select * from c"),
        view(false, true, &[("a", "x"), ("b", "")], "y", "with c as (select 1) select * from c")
    );
    assert_eq!(good("CREATE OR REPLACE VIEW d.v AS (SELECT 1)"), view(true, false, &[], "", "(SELECT 1)"));
    let Statement::View(ViewStatement::CreateView(altered)) = good("ALTER VIEW d.v (a) AS SELECT 1") else {
        panic!("ALTER VIEW")
    };
    assert!(altered.alter && altered.or_replace && altered.columns.len() == 1);
    let drop = |if_exists| Statement::View(ViewStatement::DropView { view: name("v"), if_exists });
    assert_eq!((good("drop view v"), good("DROP VIEW IF EXISTS v")), (drop(false), drop(true)));
    refused(&[
        ("create view v as explain select 1", "a view is made of a query"),
        ("create view v as drop table t", "a view is made of a query"),
        ("create or replace view if not exists v as select 1", "[OR REPLACE] and [IF NOT EXISTS]"),
        ("create view `1` as select 1", "Incorrect table name"),
    ]);
    syntax(&[("create view v", "'"), ("create view v as", "'"), ("create view v (a) select 1", "select 1")]);
    assert_eq!(bad("create view v as select 1; select 2").kind(), ErrorKind::Invalid);
}

#[test]
fn recover_and_drop_from_the_recycle_bin() {
    let plain =
        Recover { kind: BinKind::Table, name: "t".to_owned(), database: None, id: None, as_name: None, table: None };
    let recover = |recover| Statement::RecycleBin(RecycleBinStatement::Recover(recover));
    assert_eq!(good("RECOVER TABLE t"), recover(plain.clone()));
    let as_name = Some("u".to_owned());
    let full = Recover { database: Some("d".to_owned()), id: Some(7), as_name: as_name.clone(), ..plain.clone() };
    assert_eq!(good("recover table d.t 7 as u"), recover(full));
    assert_eq!(good("recover database t"), recover(Recover { kind: BinKind::Database, ..plain.clone() }));
    let partition = Recover { kind: BinKind::Partition, as_name, table: Some(name("d.x")), ..plain };
    assert_eq!(good("recover partition t as u from d.x"), recover(partition));
    for (word, kind) in [("DbId", BinKind::Database), ("tableid", BinKind::Table), ("PartitionId", BinKind::Partition)]
    {
        assert_eq!(
            good(&format!("drop catalog recycle bin where '{word}' = 5")),
            Statement::RecycleBin(RecycleBinStatement::EraseBin { kind, id: 5 })
        );
    }
    syntax(&[
        ("recover", "'"),
        ("recover view v", "view v"),
        ("recover partition p", "'"),
        ("drop catalog recycle bin", "'"),
        ("drop catalog recycle bin where x = 5", "x = 5"),
    ]);
}

#[test]
fn shows() {
    let named = only("Name", RowOperator::Like, "t%");
    let none = RowFilter::default;
    for (sql, expected) in [
        (
            "show catalog recycle bin where Name like 't%'",
            Statement::RecycleBin(RecycleBinStatement::ShowRecycleBin(named)),
        ),
        (
            "SHOW DYNAMIC PARTITION TABLES FROM d",
            Statement::Table(TableStatement::ShowDynamicPartitions(Some("d".to_owned()))),
        ),
        ("show create view d.v", Statement::View(ViewStatement::ShowCreateView(name("d.v")))),
        ("show view from t from d", Statement::View(ViewStatement::ShowViewsOf(name("d.t")))),
        (
            "show views like 'x'",
            Statement::View(ViewStatement::ShowViews { database: None, like: Some("x".to_owned()) }),
        ),
        ("show data", Statement::Table(TableStatement::ShowData { table: None, filter: none() })),
        ("show data from d.t", Statement::Table(TableStatement::ShowData { table: Some(name("d.t")), filter: none() })),
        (
            "show table status from d like 't%'",
            Statement::Table(TableStatement::ShowTableStatus {
                database: Some("d".to_owned()),
                like: Some("t%".to_owned()),
                conditions: Vec::new(),
            }),
        ),
        (
            "show index from t from d",
            Statement::Table(TableStatement::ShowIndexes { table: name("d.t"), filter: none() }),
        ),
        (
            "show keys from d.t where Key_name = 'PRIMARY'",
            Statement::Table(TableStatement::ShowIndexes {
                table: name("d.t"),
                filter: only("Key_name", RowOperator::Equal, "PRIMARY"),
            }),
        ),
        (
            "show alter table column from d",
            Statement::Table(TableStatement::ShowColumnChanges { database: Some("d".to_owned()), filter: none() }),
        ),
        ("show proc '/dbs/1'", Statement::Cluster(ClusterStatement::ShowProc("/dbs/1".to_owned()))),
        (
            "admin show replica distribution from t partition (p)",
            Statement::Cluster(ClusterStatement::ShowReplicaDistribution {
                table: name("t"),
                partitions: names(&["p"]),
            }),
        ),
        (
            "admin show replica status from t where status != 'OK'",
            Statement::Cluster(ClusterStatement::ShowReplicaStatus {
                table: name("t"),
                partitions: Vec::new(),
                filter: only("status", RowOperator::NotEqual, "OK"),
            }),
        ),
    ] {
        assert_eq!(good(sql), expected, "{sql}");
    }
}
