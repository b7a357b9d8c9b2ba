//! Query tests against in-memory tables.

mod expressions;
mod optimizer;

use super::*;
use crate::fixtures::Memory;
use crate::rewrite::dialect::Part;
use crate::scan::pin::Clock;
use coffer_fe_cluster::config::Config;
use coffer_fe_meta::account::{AccountName, Digests, Grantee, Privilege, Scope};
use coffer_fe_meta::command::{AccountChange, Command, NewPartition, NewTable, Outcome};
use coffer_fe_raft::Meta;
use coffer_fe_sql::ast::ObjectName;
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId, TransactionId};
use coffer_stdx::ErrorKind;
use coffer_table::{Bound, ColumnType, KeyRange, Scalar, Schema};
use datafusion::arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use futures::TryStreamExt;
use std::collections::HashMap;

/// An engine with tables `d.t` and `d.empty`, both `(id int, Name varchar)` with two partitions split at `id` 10.
async fn engine() -> (Engine, Arc<Memory>, Meta) {
    let meta = Meta::in_memory();
    let created = |outcome: Outcome| match outcome {
        Outcome::Created(id) => id,
        other => panic!("{other:?}"),
    };
    meta.propose(Command::AddBackends { addresses: vec![("b".to_owned(), 1)], now_ms: 0 }).await.unwrap();
    let backend = meta.view(|state| *state.backends.keys().next().unwrap());
    let db = DbId(created(meta.propose(Command::CreateDatabase { name: "d".to_owned() }).await.unwrap()));
    let t = TableId(created(meta.propose(Command::CreateTable(table(db, "t", backend))).await.unwrap()));
    meta.propose(Command::CreateTable(table(db, "empty", backend))).await.unwrap();
    let parts: Vec<PartitionId> =
        meta.view(|state| state.databases[&db].tables[&t].partitions.keys().copied().collect());
    let begin = Command::BeginTransaction { label: "l".to_owned(), db, table: t, now_ms: 0, deadline_ms: 9 };
    let id = TransactionId(created(meta.propose(begin).await.unwrap()));
    let commit = Command::CommitTransaction {
        transaction: id,
        partitions: parts,
        rows: 4,
        tablets: Vec::new(),
        missed: Vec::new(),
        now_ms: 1,
    };
    meta.propose(commit).await.unwrap();
    meta.propose(Command::MakeVisible { transaction: id, now_ms: 2 }).await.unwrap();
    let tablets: Vec<u64> = meta.view(|state| state.databases[&db].tables[&t].tablets().map(|(_, t)| t.id.0).collect());
    let memory = Memory::of(HashMap::from([
        (tablets[0], vec![rows(&[Some(1), None], &["one", "none"])]),
        (tablets[1], vec![rows(&[Some(11)], &["eleven"]), rows(&[Some(12)], &["twelve"])]),
    ]));
    let engine = Engine::over(meta.clone(), Arc::clone(&memory) as _, &Config::default()).unwrap();
    (engine, memory, meta)
}

fn table(db: DbId, name: &str, backend: BackendId) -> NewTable {
    let column = |name: &str, kind, nullable| coffer_table::Column {
        name: name.to_owned(),
        kind,
        nullable,
        default: None,
        key: false,
        comment: String::new(),
        aggregate: None,
    };
    let partition = |name: &str, lower, upper| NewPartition {
        name: name.to_owned(),
        range: Some(KeyRange::new(vec![lower], vec![upper])),
        replication_num: 1,
        placement: vec![vec![backend]],
    };
    let ten = Bound::Value(Scalar::Int(10));
    NewTable {
        db,
        name: name.to_owned(),
        schema: Schema {
            model: coffer_table::Model::Duplicate,
            columns: vec![
                column("id", ColumnType::Int, true),
                column("Name", ColumnType::Varchar { length: 20 }, true),
            ],
            past: coffer_table::Past::default(),
        },
        partition_columns: vec!["id".to_owned()],
        partitioning: Default::default(),
        bucket_columns: Vec::new(),
        properties: BTreeMap::new(),
        comment: String::new(),
        partitions: vec![partition("low", Bound::Min, ten), partition("high", ten, Bound::Max)],
        now_ms: 0,
    }
}

fn rows(ids: &[Option<i32>], names: &[&str]) -> RecordBatch {
    let id = Arc::new(Int32Array::from(ids.to_vec())) as ArrayRef;
    let name = Arc::new(StringArray::from(names.to_vec())) as ArrayRef;
    RecordBatch::try_from_iter_with_nullable([("id", id, true), ("Name", name, true)]).unwrap()
}

fn executor(engine: &Engine) -> &Executor {
    let engine::Runner::InProcess(executor) = &engine.runner else { panic!("the engine uses workers") };
    executor
}

fn root() -> Who {
    Who { user: "root".to_owned(), host: "h".to_owned(), account: None }
}

fn caller() -> Caller {
    let variables = BTreeMap::from([("sql_mode".to_owned(), "ANSI".to_owned()), ("@x".to_owned(), "7".to_owned())]);
    Caller {
        who: root(),
        database: Some("d".to_owned()),
        connection: 9,
        version: "8.0.33",
        variables: Arc::new(variables),
        processes: Vec::new(),
    }
}

async fn ask(engine: &Engine, sql: &str) -> Result<Vec<Vec<String>>> {
    let stream = engine.query(&caller(), sql).await?;
    let headings = stream.columns.iter().map(|column| column.name.clone()).collect();
    let batches: Vec<Vec<coffer_mysql::Row>> = stream.into_rows().try_collect().await?;
    let shown = batches.into_iter().flatten().map(|row| row.iter().map(ToString::to_string).collect());
    Ok(std::iter::once(headings).chain(shown).collect())
}

async fn one(engine: &Engine, sql: &str) -> String {
    ask(engine, sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"))[1].join("|")
}

#[tokio::test]
async fn tables_are_read_filtered_and_sorted() {
    let (engine, memory, _) = engine().await;
    let shown = ask(&engine, "SELECT ID, NAME AS n FROM t ORDER BY id").await.unwrap();
    assert_eq!(shown, [["ID", "n"], ["NULL", "none"], ["1", "one"], ["11", "eleven"], ["12", "twelve"]]);
    assert_eq!(memory.opened().len(), 2);
    let shown = ask(&engine, "SELECT * FROM d.t WHERE id > 11").await.unwrap();
    assert_eq!(shown, [["id", "Name"], ["12", "twelve"]]);
    assert_eq!(memory.opened().len(), 3, "the low partition is left out");
    assert_eq!(one(&engine, "SELECT count(*), max(`name`) FROM t").await, "4|twelve");
    assert_eq!(one(&engine, "SELECT count(*) FROM internal.d.empty").await, "0");
    assert_eq!(one(&engine, "SELECT count(*) FROM t a JOIN t b ON a.id = b.Id").await, "3");
    assert_eq!(one(&engine, "WITH c AS (SELECT id FROM t) SELECT count(id) FROM c").await, "3");
    assert_eq!(ask(&engine, "SELECT id FROM t LIMIT 1, 2").await.unwrap().len(), 3);
}

#[tokio::test]
async fn a_statement_may_name_the_partitions_it_reads() {
    let (engine, memory, _) = engine().await;
    assert_eq!(one(&engine, "SELECT count(*), min(t.id) FROM t PARTITION (high)").await, "2|11");
    assert_eq!(memory.opened().len(), 1, "one partition, one tablet");
    assert_eq!(one(&engine, "SELECT count(*) FROM d.t PARTITION (LOW, high) x WHERE x.ID > 11").await, "1");
    let both = "SELECT a.n, b.n FROM (SELECT count(*) n FROM t PARTITION (low)) a, (SELECT count(*) n FROM t) b";
    assert_eq!(one(&engine, both).await, "2|4");
    let error = ask(&engine, "SELECT * FROM t PARTITION (nope)").await.unwrap_err();
    assert_eq!(error.message(), "Unknown partition nope in table t");
    assert_eq!(ask(&engine, "SELECT * FROM t PARTITION low").await.unwrap_err().number(), 1064);
    let plan = ask(&engine, "EXPLAIN SELECT * FROM t PARTITION (low)").await.unwrap().concat().join(" ");
    assert!(plan.contains("ScanExec: table=t, partitions=1/2, tablets=1"), "{plan}");
}

#[tokio::test]
async fn a_worker_receives_only_the_tablets_of_the_named_partitions() {
    let (_engine, _, meta) = engine().await;
    let part =
        Part { table: "t".to_owned(), partitions: vec!["high".to_owned()], versions: Default::default(), as_of: None };
    let (parts, clock) = ([("part".to_owned(), part)].into(), Clock { now_ms: 0, zone: "UTC".to_owned() });
    let names = ["part", "t"].map(|name| ObjectName { database: None, name: name.to_owned() });
    let pinned = meta.view(|state| Pinned::named(state, &names, &parts, Some("d"), &root(), &clock)).unwrap();
    assert_eq!(["part", "t"].map(|name| pinned.databases["d"][name].table.tablets().count()), [1, 2]);
}

#[tokio::test]
async fn a_statement_may_name_the_versions_it_reads() {
    let (engine, _, _) = engine().await;
    let count = |hints: &str| format!("SELECT count(*) FROM t PARTITION (high) WITH ({hints})");
    assert_eq!(one(&engine, &count("version = 2")).await, "2");
    assert_eq!(one(&engine, &count("version = 1")).await, "0");
    assert_eq!(one(&engine, &count("version = 2, after_version = 2")).await, "0");
    for (sql, text) in [
        (count("version = 99"), "has no version 99"),
        (count("version = -1"), "must be a version number"),
        (count("after_version = 1"), "a backend is older"),
        ("SELECT count(*) FROM t WITH (version = 1)".to_owned(), "one partition"),
    ] {
        let error = ask(&engine, &sql).await.unwrap_err();
        assert!(error.message().contains(text), "{sql}: {error}");
    }
}

#[tokio::test]
async fn conditions_are_applied_by_backends() {
    let (engine, _, _) = engine().await;
    let plan = async |sql: &str| ask(&engine, &format!("EXPLAIN {sql}")).await.unwrap().concat().join(" ");
    let all = "SELECT Name FROM t WHERE id BETWEEN 2 AND 11 AND (Name LIKE '%e%' OR Name IS NULL) LIMIT 3";
    let text = plan(all).await;
    assert!(!text.contains("FilterExec") && text.contains("columns=[Name]") && text.contains("limit=3"), "{text}");
    assert!(text.contains("where=[id >= 2 AND id <= 11 AND "), "{text}");
    assert_eq!(one(&engine, all).await, "eleven");
    let some = "SELECT count(*) FROM t WHERE id > 1 AND char_length(Name) = 6";
    let text = plan(some).await;
    assert!(text.contains("where=[id > 1]") && text.contains("FilterExec"), "{text}");
    assert_eq!(one(&engine, some).await, "2");
    for (condition, count) in [
        ("id IN (1, 12, 99)", "2"),
        ("id NOT IN (1, 12)", "1"),
        ("NOT (id = 1 OR Name = 'twelve')", "1"),
        ("id <> 11", "2"),
        ("id IS NOT NULL AND Name < 'o'", "1"),
        ("Name = 'none' AND id IS NULL", "1"),
        ("id = 1 AND id = 2", "0"),
        ("id + 1 = 12", "1"),
        ("1 = 0", "0"),
    ] {
        assert_eq!(one(&engine, &format!("SELECT count(*) FROM t WHERE {condition}")).await, count, "{condition}");
    }
}

#[tokio::test]
async fn count_min_and_max_are_read_from_metadata_where_they_are_exact() {
    let (engine, memory, _) = engine().await;
    memory.enable_facts();
    assert_eq!(one(&engine, "SELECT count(*), count(id), min(id), max(id) FROM t").await, "4|3|1|12");
    assert_eq!(one(&engine, "SELECT count(*), min(id) FROM t PARTITION (high)").await, "2|11");
    assert_eq!(one(&engine, "SELECT count(*), max(id) FROM empty").await, "0|NULL");
    assert!(memory.opened().is_empty(), "{:?}", memory.opened());
    // Rows must be scanned when they are filtered or limited, because tablet statistics then cannot give the answer.
    assert_eq!(one(&engine, "SELECT count(*), max(id) FROM t WHERE id < 12").await, "2|11");
    assert_eq!(one(&engine, "SELECT count(*) FROM (SELECT id FROM t LIMIT 3) x").await, "3");
    assert!(!memory.opened().is_empty());
}

#[tokio::test]
async fn a_join_pushes_its_keys_to_the_scan() {
    use coffer_proto::scan::{KeySketch, key_hash};
    use coffer_proto::v1::ScanCondition;
    use coffer_proto::v1::scan_condition::Kind;
    let (engine, memory, _) = engine().await;
    let join = "SELECT sum(a.id) FROM t a JOIN t b ON a.id = b.id WHERE a.Name <> 'one'";
    let text = ask(&engine, &format!("EXPLAIN {join}")).await.unwrap().concat().join(" ");
    assert!(text.contains("KeysExec: to the other side=[id@0]") && text.contains("hints=[id]"), "{text}");
    assert_eq!(one(&engine, join).await, "23");
    fn sketches(condition: &ScanCondition) -> Vec<KeySketch> {
        match condition.kind.as_ref().unwrap() {
            Kind::All(some) => some.of.iter().flat_map(sketches).collect(),
            Kind::Keys(keys) => vec![KeySketch::from_bytes(&keys.sketch).unwrap()],
            _ => Vec::new(),
        }
    }
    let sent: Vec<KeySketch> = memory.conditions().iter().flatten().flat_map(sketches).collect();
    assert!(!sent.is_empty(), "{:?}", memory.conditions());
    assert!(sent.iter().all(|keys| keys.may_hold(key_hash(11)) && keys.may_hold(key_hash(12))));
    // A recursive CTE reruns the same plan, so join keys from the first iteration must not filter later ones.
    let recursive =
        "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT r.n + 1 FROM r JOIN t ON t.id > r.n WHERE r.n < 3
                     AND t.id = 12) SELECT count(*) FROM r JOIN t ON t.id = r.n";
    assert_eq!(one(&engine, recursive).await, "1");
    let steps = "WITH RECURSIVE r AS (SELECT 11 AS n UNION ALL SELECT t.id + 1 FROM r JOIN t ON t.id = r.n)
                 SELECT count(*), max(n) FROM r";
    assert_eq!(one(&engine, steps).await, "3|13");
}

#[tokio::test]
async fn checksums_add_up() {
    let (engine, _, _) = engine().await;
    let all: u64 = one(&engine, "SELECT checksum(id) FROM t").await.parse().unwrap();
    let low: u64 = one(&engine, "SELECT checksum(id) FROM t WHERE id < 10 OR id IS NULL").await.parse().unwrap();
    let high: u64 = one(&engine, "SELECT checksum(id) FROM t WHERE id >= 10").await.parse().unwrap();
    assert_eq!(all, low.wrapping_add(high));
    assert_eq!(one(&engine, "SELECT checksum(id, Name) FROM empty").await, "0");
    let grouped = ask(&engine, "SELECT id, checksum(Name) FROM t GROUP BY id").await.unwrap();
    assert_eq!(grouped.len(), 5);
}

#[tokio::test]
async fn statements_do_not_share_their_catalogs() {
    let (engine, _, meta) = engine().await;
    let plan = |caller: Caller| {
        let engine = &engine;
        async move {
            let request = Request::new(&caller, "SELECT count(*) FROM t", 0);
            let parsed = statement::parse(&request.sql).unwrap();
            executor(engine).plan(&request, engine.snapshot(&caller), parsed).await
        }
    };
    let (first, _) = plan(caller()).await.unwrap();
    let before = first.catalog(CATALOG).unwrap();
    meta.propose(Command::CreateDatabase { name: "later".to_owned() }).await.unwrap();
    let (second, _) = plan(caller()).await.unwrap();
    assert!(Arc::ptr_eq(&before, &first.catalog(CATALOG).unwrap()));
    assert!(!Arc::ptr_eq(&before, &second.catalog(CATALOG).unwrap()));
}

#[tokio::test]
async fn errors_match_those_of_mysql() {
    let (engine, memory, _) = engine().await;
    for (sql, kind, number, text) in [
        ("SELECT * FROM nope", ErrorKind::NotFound, 1051, "Unknown table 'nope'"),
        ("SELECT * FROM x.t", ErrorKind::NotFound, 1049, "Unknown database 'x'"),
        ("SELECT * FROM sys.x", ErrorKind::NotFound, 1051, "Unknown table 'sys.x'"),
        ("SELECT nope FROM t", ErrorKind::NotFound, 1054, "Unknown column 'nope' in 'field list'"),
        ("SELECT @@nope", ErrorKind::Invalid, 1193, "Unknown system variable 'nope'"),
        ("SELEC 1", ErrorKind::Invalid, 1064, "Expected"),
        ("COPY t TO '/tmp/x'", ErrorKind::NotSupported, 0, "COPY t is not supported"),
        ("CREATE TABLE x AS SELECT 1", ErrorKind::NotSupported, 0, "CREATE TABLE is not supported"),
        ("INSERT INTO t SELECT 1, 'x'", ErrorKind::NotSupported, 0, "INSERT INTO is not supported"),
        ("EXPLAIN INSERT INTO t SELECT 1, 'x'", ErrorKind::NotSupported, 0, "INSERT INTO is not supported"),
        ("SET x = 1", ErrorKind::NotSupported, 0, "SET x is not supported"),
        ("SELECT -1e400", ErrorKind::Invalid, 1367, "Illegal double '1e400' value found during parsing"),
        ("SELECT b'101'", ErrorKind::NotSupported, 0, "the bit literal b'101' is not supported"),
    ] {
        let error = ask(&engine, sql).await.unwrap_err();
        assert_eq!((error.kind(), error.number()), (kind, number), "{sql}: {error}");
        assert!(error.message().contains(text), "{sql}: {error}");
    }
    let nowhere = Caller { who: root(), ..Caller::default() };
    assert_eq!(engine.query(&nowhere, "SELECT * FROM t").await.unwrap_err().number(), 1046);
    let tablet = memory.any_tablet();
    memory.break_after("b:1", tablet, 0, Error::unavailable("backend b:1: connection refused"));
    let error = ask(&engine, "SELECT * FROM t").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.message().contains("connection refused"), "{error}");
}

#[tokio::test]
async fn reading_a_table_needs_select() {
    let (engine, _, meta) = engine().await;
    let name = AccountName::new("eve", "%").unwrap();
    let create = AccountChange::CreateUser { name: name.clone(), digests: Digests::default(), roles: [].into() };
    meta.propose(Command::Account(create)).await.unwrap();
    let caller = |user: &str| Caller { who: Who { user: user.to_owned(), ..root() }, ..caller() };
    let ask = async |user: &str, sql: &str| match engine.query(&caller(user), sql).await {
        Ok(stream) => stream.into_rows().try_collect::<Vec<_>>().await.map(|rows| rows.concat().len()),
        Err(error) => Err(error),
    };
    let listed = "SELECT TABLE_NAME FROM information_schema.tables WHERE TABLE_SCHEMA = 'd'";
    let both = "SELECT t.id FROM t, information_schema.tables";
    let hidden = "SELECT * FROM (WITH t AS (SELECT 1) SELECT * FROM t) x, t, information_schema.tables";
    assert_eq!(ask("bob", "SELECT 1").await.unwrap_err().number(), 1045);
    assert_eq!(ask("eve", "SELECT 1").await, Ok(1));
    assert_eq!(ask("eve", listed).await, Ok(0));
    for sql in ["SELECT * FROM t", "SELECT * FROM d.t", "SELECT * FROM gone", "EXPLAIN SELECT * FROM t", both] {
        let error = ask("eve", sql).await.unwrap_err();
        assert_eq!(error.number(), 1142, "{sql}: {error}");
    }
    let grant = |privilege| {
        let scope = Scope::Table("d".to_owned(), "t".to_owned());
        AccountChange::Grant { to: Grantee::User(name.clone()), scope, privileges: [privilege].into() }
    };
    meta.propose(Command::Account(grant(Privilege::Load))).await.unwrap();
    assert_eq!(ask("eve", listed).await, Ok(1), "what one may load is listed");
    assert_eq!(ask("eve", both).await.unwrap_err().number(), 1142);
    assert!(ask("eve", hidden).await.is_err(), "listed is not readable");
    meta.propose(Command::Account(grant(Privilege::Select))).await.unwrap();
    assert_eq!(ask("eve", "SELECT * FROM d.t").await, Ok(4));
    assert!(ask("eve", both).await.is_ok());
}

#[test]
fn deep_but_allowed_expressions_are_planned_and_run() {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (engine, _, _) = engine().await;
            let sum = vec!["id"; 200].join(" + ");
            assert_eq!(one(&engine, &format!("SELECT {sum} FROM t WHERE id = 1")).await, "200");
            let any: Vec<String> = (0..100).map(|value| format!("Name = '{value}'")).collect();
            assert_eq!(one(&engine, &format!("SELECT count(*) FROM t WHERE {}", any.join(" OR "))).await, "0");
        });
    };
    // Use the same stack size as the frontend's threads.
    std::thread::Builder::new()
        .stack_size(coffer_fe_meta::limits::THREAD_STACK_BYTES)
        .spawn(run)
        .unwrap()
        .join()
        .unwrap();
}

#[tokio::test]
async fn a_query_reads_the_versions_visible_at_its_start() {
    let (engine, _, meta) = engine().await;
    let stream = engine.query(&caller(), "SELECT id FROM t").await.unwrap();
    let ids = meta.view(|state| {
        let database = state.find_database("d").unwrap();
        (database.id, database.table("t").unwrap().id)
    });
    meta.propose(Command::DropTable { db: ids.0, table: ids.1 }).await.unwrap();
    let rows: Vec<Vec<coffer_mysql::Row>> = stream.into_rows().try_collect().await.unwrap();
    assert_eq!(rows.concat().len(), 4);
}

#[tokio::test]
async fn an_endless_query_does_not_block_others_and_stops_when_dropped() {
    let (engine, _, _) = engine().await;
    let endless = format!("SELECT count(*) FROM t t0{}", (1..40).map(|n| format!(", t t{n}")).collect::<String>());
    let caller = Caller { who: root(), database: Some("d".to_owned()), ..Caller::default() };
    let mut running: Vec<QueryStream> = Vec::new();
    for _ in 0..8 {
        running.push(engine.query(&caller, &endless).await.unwrap());
    }
    assert_eq!(one(&engine, "SELECT 1").await, "1");
    assert!(executor(&engine).runtime.tasks() >= 8);
    drop(running);
    let ended = async {
        while executor(&engine).runtime.tasks() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), ended).await.unwrap();
}

/// The result rows of a statement, joined with " / ".
async fn all(engine: &Engine, sql: &str) -> String {
    let rows = ask(engine, sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    rows[1..].iter().map(|row| row.join("|")).collect::<Vec<_>>().join(" / ")
}

#[tokio::test]
async fn all_columns_of_a_table_are_found_with_and_without_its_database() {
    let (engine, _, _) = engine().await;
    for select in ["t.* FROM d.t", "d.t.* FROM t", "t.* FROM t", "t.* FROM t o JOIN d.t ON o.id = t.id"] {
        let query = format!("SELECT {select} WHERE t.id = 12");
        assert_eq!(one(&engine, &query).await, "12|twelve");
        let kept = engine.describe(&caller(), &query).await.unwrap().query;
        assert_eq!(one(&engine, &kept).await, "12|twelve");
    }
}

/// Asserts that each select list returns its expected row.
async fn check(engine: &Engine, cases: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (list, expected) in cases {
        let found = match ask(engine, &format!("SELECT {list}")).await {
            Ok(rows) => rows[1..].iter().map(|row| row.join("|")).collect::<Vec<_>>().join("; "),
            Err(error) => error.to_string(),
        };
        if found != *expected {
            wrong.push(format!("{list}\n  expected {expected}\n  found    {found}"));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[tokio::test]
async fn converted_literals_still_prune_and_are_pushed_down() {
    let (engine, _, _) = engine().await;
    for condition in
        ["id = '11'", "id = '11.0'", "id = cast('11' AS int)", "cast(id AS bigint) = 11", "id = crc32('') + 11"]
    {
        let plan =
            ask(&engine, &format!("EXPLAIN SELECT * FROM t WHERE {condition}")).await.unwrap().concat().join(" ");
        assert!(plan.contains("partitions=1/2") && plan.contains("where=[id = 11]"), "{condition}: {plan}");
    }
}
