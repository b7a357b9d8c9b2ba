//! Odd column names and comments keep their rows through a load, a backup, a restore, an undo, a migration and an import.

use super::pair::Pair;
use coffer_mysql::{quote, quote_identifier};
use coffer_tests::http::StreamLoad;
use coffer_tests::node::program;
use coffer_tests::{Outcome, Sql};

const SEED: u64 = 7;
const TABLES: usize = 6;
const COLUMNS: usize = 8;
const NAME_PARTS: [&str; 20] =
    [" ", "\t", "\n", "\r", ",", "\"", ".", ":", "-", "--", "#", "/*", "*/", "%", "?", "@", "$", "&", "é", "NULL"];
const COMMENT_PARTS: [&str; 10] =
    ["\nUNIQUE KEY(k)", "\n)", "'", "\"", "`", "\\", ";", "\nPROPERTIES (", "-- ", "\r\nDISTRIBUTED BY"];

/// Three of `parts`, chosen by the seed and `purpose`.
fn mix(parts: &[&str], purpose: &str) -> String {
    let hash = blake3::hash(format!("{SEED} {purpose}").as_bytes());
    hash.as_bytes()[..3].iter().map(|byte| parts[usize::from(*byte) % parts.len()]).collect()
}

/// The values of row `k` are `k`, `k + 1` and so on.
fn row(k: usize) -> Vec<String> {
    (k..=k + COLUMNS).map(|value| value.to_string()).collect()
}

async fn check(sql: &mut Sql, table: &str, names: &[String]) -> Outcome {
    let list = Vec::from_iter(names.iter().map(|name| quote_identifier(name))).join(", ");
    let found = sql.table(&format!("SELECT {list} FROM {table} ORDER BY k")).await?;
    assert_eq!(found, [row(10), row(20)], "{table}: {names:?}");
    Ok(())
}

/// Creates and fills the table, and returns the names of its columns.
async fn create(pair: &Pair, number: usize) -> anyhow::Result<Vec<String>> {
    let (table, mut sql) = (format!("odd{number}"), pair.source.sql());
    let name = |at: usize| format!("c{at}{}", mix(&NAME_PARTS, &format!("{table} {at}")));
    let mut names = Vec::from_iter(std::iter::once("k".to_owned()).chain((0..COLUMNS).map(name)));
    // Half of the tables have names that fit into a header.
    let is_listed = number.is_multiple_of(2);
    names.iter_mut().filter(|_| is_listed).for_each(|name| *name = name.replace(['\n', '\r'], " "));
    let comment = |purpose: &str| quote(&mix(&COMMENT_PARTS, purpose));
    let columns =
        Vec::from_iter(names.iter().map(|name| format!("{} INT COMMENT {}", quote_identifier(name), comment(name))));
    let definition = format!("({}) DUPLICATE KEY(k) COMMENT {}", columns.join(", "), comment(&table));
    sql.run(&format!("CREATE TABLE shop.{table} {definition} DISTRIBUTED BY HASH(k) BUCKETS 1")).await?;
    let (mut load, mut rows) = (StreamLoad::new(pair.source.frontend(), "shop", &table), [row(10), row(20)]);
    if is_listed {
        load = load.header("columns", &Vec::from_iter(names.iter().rev().map(|name| quote_identifier(name))).join(","));
        rows.iter_mut().for_each(|row| row.reverse());
    }
    load.header("column_separator", ",").must_succeed(rows.map(|row| row.join(",")).join("\n")).await?;

    sql.run(&format!("DELETE FROM shop.{table} WHERE {} = 11", quote_identifier(&names[1]))).await?;
    let before = sql.query(&format!("SHOW HISTORY FROM shop.{table}")).await?.remove(0);
    let past = format!("shop.{table} FOR TIME AS OF '{}'", before.get("Before"));
    sql.run(&format!("INSERT INTO shop.{table} SELECT * FROM {past} WHERE k = 10")).await?;
    Ok(names)
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_names_and_comments_keep_their_rows() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target, mut tables) = (pair.source.sql(), pair.target.sql(), Vec::new());
    for number in 0..TABLES {
        tables.push(create(&pair, number).await?);
    }
    source.query("BACKUP SNAPSHOT shop.odd TO r PROPERTIES ('wait' = 'true')").await?;
    source.query("RESTORE DATABASE shop AS restored FROM r PROPERTIES ('wait' = 'true')").await?;
    pair.run(&[], 0).await?;
    let [from, to] = [&pair.source, &pair.target].map(|cluster| format!("mysql://root:@{}", cluster.frontend().mysql));
    let mut import = tokio::process::Command::new(program("cofferctl")?);
    import.args(["import", "--from", &from, "--to", &to, "--database", "shop", "--to-database", "imported"]);
    let imported = import.current_dir(pair.target.dir()).output().await?;
    assert!(imported.status.success(), "{imported:?}");
    for (number, names) in tables.iter().enumerate() {
        for database in ["shop", "restored"] {
            check(&mut source, &format!("{database}.odd{number}"), names).await?;
        }
        for database in ["shop", "imported"] {
            check(&mut target, &format!("{database}.odd{number}"), names).await?;
        }
    }
    Ok(())
}
