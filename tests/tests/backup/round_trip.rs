//! Seeded random changes to tables of every key model with JSON, binary and nested columns. The rows are compared with
//! an in-memory copy after loads, compaction, backups, restores, `repository export` and the Python repository reader.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, Site, contents};
use crate::rescue::python;
use anyhow::ensure;
use coffer_tests::Outcome;
use coffer_tests::http::StreamLoad;
use coffer_tests::node::program;
use std::collections::BTreeMap;
use std::path::Path;
use tokio::process::Command;
use twox_hash::XxHash64;

/// Each column's name, type and three sample values, written as a query returns them and as a load accepts them.
const VALUES: [(&str, &str, [&str; 3]); 7] = [
    ("j", "JSON", [r#"{"b":1.10,"a":[null,"é\n"]}"#, r#""text""#, "123456789012345678901234567890"]),
    ("v", "VARIANT", [r#"{"k":{"deep":true}}"#, "[]", "null"]),
    ("bytes", "VARBINARY(8)", ["\u{1}\u{2}", "é", "a b"]),
    ("a", "ARRAY<ARRAY<DECIMAL64(12,2)>>", ["[[1.50, null], [], null]", "[]", "[[-0.01]]"]),
    (
        "m",
        "MAP<STRING,ARRAY<DATETIME(6)>>",
        [r#"{"a\"b":["2024-01-02 03:04:05.000006"], "":null}"#, "{}", r#"{"null":[]}"#],
    ),
    (
        "s",
        "STRUCT<n:LARGEINT,ok:BOOLEAN,x:DOUBLE>",
        [
            r#"{"n":-99999999999999999999999999999999999999, "ok":1, "x":0.1}"#,
            r#"{"n":null, "ok":null, "x":null}"#,
            r#"{"n":0, "ok":0, "x":1e300}"#,
        ],
    ),
    // Placed after the nested columns, so that its Parquet column chunk index differs from its table column index.
    ("wide", "VARCHAR(1048576)", ["x", "y", "z"]),
];

/// A row's hash, as the table in `table/src/checksum.rs` defines it.
fn row_hash(row: &[String]) -> u64 {
    let hash = |(column, text): (usize, &String)| match (column, text.as_str()) {
        (_, "NULL") => XxHash64::oneshot(0, b""),
        (0, month) => XxHash64::oneshot(3, &if month == "2024-01-01" { 19_723_i32 } else { 19_754 }.to_le_bytes()),
        (2, seq) => XxHash64::oneshot(1, &[&i128::from(seq.as_bytes()[0] - b'0').to_le_bytes()[..], &[0]].concat()),
        (6..=8, nested) => XxHash64::oneshot(6, nested.as_bytes()),
        (_, text) => XxHash64::oneshot(5, text.as_bytes()),
    };
    row.iter().enumerate().map(hash).reduce(|row, value| XxHash64::oneshot(row, &value.to_le_bytes())).unwrap_or(0)
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    /// Six random rows with the key columns `month` and `name`, then `seq`, then the columns of [`VALUES`].
    fn rows(&mut self) -> Vec<Vec<String>> {
        let mut row = || {
            let head =
                [format!("2024-0{}-01", 1 + self.below(2)), format!("k'{}", self.below(8)), self.below(5).to_string()];
            let values =
                VALUES.iter().map(|(.., values)| values.get(self.below(4)).map_or("NULL", |value| value).to_owned());
            head.into_iter().chain(values).collect()
        };
        (0..6).map(|_| row()).collect()
    }
}

/// Table `t` and the rows that it should have.
struct Table<'a> {
    db: Database<'a>,
    model: &'static str,
    rows: Vec<Vec<String>>,
}

impl Table<'_> {
    async fn create(&self) -> Outcome {
        let replace = if self.model == "AGGREGATE" { "REPLACE" } else { "" };
        let sequence = if self.model == "UNIQUE" { ", 'function_column.sequence_col' = 'seq'" } else { "" };
        let columns: Vec<String> = VALUES.iter().map(|(name, kind, _)| format!("{name} {kind} {replace}")).collect();
        self.db.run("DROP TABLE t FORCE").await?;
        let create = format!(
            "CREATE TABLE t (month DATE NOT NULL, name STRING NOT NULL, seq INT {replace}, {}) {} KEY(month, name)
             PARTITION BY date_trunc('month', month) DISTRIBUTED BY HASH(name) BUCKETS 1 ORDER BY (seq)
             PROPERTIES ('replication_num' = '1'{sequence})",
            columns.join(", "),
            self.model
        );
        self.db.run(&create).await
    }

    fn add(&mut self, rows: Vec<Vec<String>>) {
        for row in rows {
            match self.rows.iter_mut().find(|old| old[..2] == row[..2] && self.model != "DUPLICATE") {
                Some(old) if self.model == "UNIQUE" && row[2] < old[2] => {}
                Some(old) => *old = row,
                None => self.rows.push(row),
            }
        }
    }

    async fn insert(&mut self, verb: &str, rows: Vec<Vec<String>>) -> Outcome {
        let literal = |cell: &String| match cell.as_str() {
            "NULL" => cell.clone(),
            text => format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''")),
        };
        let tuples: Vec<String> =
            rows.iter().map(|row| row.iter().map(literal).collect::<Vec<_>>().join(", ")).collect();
        self.db.run(&format!("INSERT {verb} t VALUES ({})", tuples.join("), ("))).await?;
        self.add(rows);
        Ok(())
    }

    async fn stream_load(&mut self, rows: Vec<Vec<String>>) -> Outcome {
        let lines: Vec<String> = rows.iter().map(|row| row.join("\t").replace("NULL", "\\N")).collect();
        StreamLoad::new(self.db.site.cluster.frontend(), &self.db.name, "t")
            .header("column_separator", "\\t")
            .must_succeed(lines.join("\n"))
            .await?;
        self.add(rows);
        Ok(())
    }

    /// One load, UPDATE or DELETE.
    async fn change(&mut self, random: &mut Random) -> Outcome {
        let seq = random.below(5).to_string();
        match random.below(if matches!(self.model, "UNIQUE" | "PRIMARY") { 4 } else { 2 }) {
            0 => self.insert("INTO", random.rows()).await?,
            1 => self.stream_load(random.rows()).await?,
            2 => {
                self.db.run(&format!("UPDATE t SET seq = 0, a = '[]' WHERE seq = {seq} OR j IS NULL")).await?;
                for row in self.rows.iter_mut().filter(|row| row[2] == seq || row[3] == "NULL") {
                    (row[2], row[6]) = ("0".to_owned(), "[]".to_owned());
                }
            }
            _ => {
                self.db.run(&format!("DELETE FROM t WHERE seq = {seq} OR wide = 'x'")).await?;
                self.rows.retain(|row| row[2] != seq && row[9] != "x");
            }
        }
        self.check().await
    }

    async fn check(&mut self) -> Outcome {
        self.rows.sort();
        assert_eq!(contents(self.db.sql()).await?["t"], self.rows, "{}", self.model);
        let sums = self.db.sql().query("ADMIN CHECKSUM TABLE t").await?.remove(0);
        let expected = self.rows.iter().map(|row| row_hash(row)).fold(0, u64::wrapping_add);
        assert_eq!(
            [sums.get("RowCount"), sums.get("Checksum")],
            [self.rows.len() as u64, expected].map(|n| n.to_string())
        );
        for (condition, column, value) in [("wide = 'y'", 9, "y"), ("s IS NULL", 8, "NULL")] {
            let count = self.db.sql().scalar(&format!("SELECT count(*) FROM t WHERE {condition}")).await?;
            assert_eq!(count, self.rows.iter().filter(|row| row[column] == value).count().to_string(), "{condition}");
        }
        Ok(())
    }

    /// Loads a Parquet file into a copy of the table, which must then have the table's rows.
    async fn check_file(&self, file: &Path) -> Outcome {
        self.db.run("CREATE TABLE copy LIKE t").await?;
        let load = StreamLoad::new(self.db.site.cluster.frontend(), &self.db.name, "copy").header("format", "parquet");
        load.must_succeed(std::fs::read(file)?).await?;
        let expected = BTreeMap::from(["copy", "t"].map(|name| (name.to_owned(), self.rows.clone())));
        assert_eq!(contents(self.db.sql()).await?, expected, "{}", file.display());
        self.db.run("DROP TABLE copy FORCE").await
    }

    async fn check_without_a_cluster(&self, label: &str, python: Option<&str>) -> Outcome {
        let cluster = &self.db.site.cluster;
        let [exported, rescued] =
            ["exported", "rescued"].map(|name| cluster.dir().join(format!("{name}-{}", self.model)));
        let mut export = Command::new(program("cofferctl")?);
        export.args([
            "repository",
            "export",
            "--snapshot",
            label,
            "--location",
            &cluster.location(&self.db.name),
            "--to",
        ]);
        let output = export.arg(&exported).output().await?;
        ensure!(output.status.success(), "{output:?}");
        self.check_file(&exported.join("t/part-00000.parquet")).await?;
        let Some(python) = python else { return Ok(()) };
        let mut rescue = Command::new(python);
        rescue.arg(coffer_tests::crate_dir().join("clients/read_repository.py")).arg(self.db.root());
        let output = rescue.args([label, "--to"]).arg(&rescued).output().await?;
        ensure!(output.status.success(), "{output:?}");
        self.check_file(&rescued.join("t.parquet")).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_type_and_model_survives_compaction_backups_restores_and_export() -> Outcome {
    let python = python("round_trip::every_type_and_model_survives_compaction_backups_restores_and_export").await?;
    let site = Site::small().await?;
    for (seed, model) in (1..).zip(["PRIMARY", "UNIQUE", "DUPLICATE", "AGGREGATE"]) {
        let db = site.database(&format!("{}_keys", model.to_lowercase())).await?;
        let (mut table, mut random) = (Table { db, model, rows: Vec::new() }, Random(seed));
        table.create().await?;
        table.stream_load(random.rows()).await?;
        table.change(&mut random).await?;
        table.db.backup("full", "").await?;
        for _ in 0..COMPACTION_ROWSETS + 2 {
            table.change(&mut random).await?;
        }
        table.db.incremental("changed").await?;

        table.rows.clear();
        table.insert("OVERWRITE", random.rows()).await?;
        for _ in 0..COMPACTION_ROWSETS + 2 {
            table.stream_load([random.rows(), random.rows()].concat()).await?;
        }
        table.db.wait_for_compaction().await?;
        for _ in 0..4 {
            table.change(&mut random).await?;
        }
        assert_eq!(
            table.db.incremental("overwritten").await?.reused,
            0,
            "{model}: overwritten rows are still backed up"
        );
        table.db.check_all_restores().await?;
        table.check_without_a_cluster("overwritten", python.as_deref()).await?;

        // A restore over the table may reuse its local files, except those written by the overwrite.
        table.db.run(&format!("RESTORE SNAPSHOT changed FROM {}", table.db.repository)).await?;
        table.db.sql().job_finished("SHOW RESTORE").await?;
        table.rows = table.db.snapshots["changed"]["t"].clone();
        table.check().await?;
        table.change(&mut random).await?;
    }
    Ok(())
}
