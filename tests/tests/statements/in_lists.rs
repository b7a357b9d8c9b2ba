//! Several IN lists on one column combine by three-valued logic.

use coffer_tests::{Cluster, Outcome};

const TERMS: [&str; 9] = [
    "n IN (1, 2)",
    "n IN (3, 4, 5, 6)",
    "n IN (k, 3)",
    "n NOT IN (1, 2)",
    "n NOT IN (3, 4, 5, 6)",
    "n NOT IN (3, NULL)",
    "n NOT IN (k, 3, 4, 5)",
    "(n = 7 OR n = 9)",
    "(n != 1 AND n != 8)",
];
/// In this order, AND is the minimum and OR the maximum.
const TRUTH: [&str; 3] = ["0", "NULL", "1"];

fn rank(value: &String) -> Option<usize> {
    TRUTH.iter().position(|known| known == value)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lists_give_the_combination_of_their_values() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (k BIGINT, n BIGINT) UNIQUE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 1").await?;
    sql.run("INSERT INTO d.t VALUES (1, 1), (2, NULL), (3, 3), (6, 6), (9, 9)").await?;
    for left in TERMS {
        for right in TERMS {
            let combined = format!("{left} AND {right}, {left} OR {right}, NOT ({left} OR {right})");
            for row in sql.table(&format!("SELECT {left} AS a, {right} AS b, {combined} FROM d.t")).await? {
                let ranks: Vec<usize> = row.iter().filter_map(rank).collect();
                let (and, or) = (ranks[0].min(ranks[1]), ranks[0].max(ranks[1]));
                assert_eq!(ranks[2..], [and, or, 2 - or], "{left}, {right}: {row:?}");
            }
        }
    }
    // These two filters meet only after the outer one is pushed down.
    let nested = "SELECT k FROM (SELECT * FROM d.t WHERE n IN (1, 2, 4, 5)) s WHERE n IN (k, 3, 7, 8)";
    assert_eq!(sql.table(nested).await?, [["1"]]);
    let condition = "n NOT IN (1, 2) OR n NOT IN (3, 4)";
    let grouped = format!("SELECT {condition}, count({condition}) FROM d.t GROUP BY 1 ORDER BY 1");
    assert_eq!(sql.table(&grouped).await?, [["NULL", "0"], ["1", "4"]]);
    sql.run(&format!("DELETE FROM d.t WHERE {condition}")).await?;
    assert_eq!(sql.table("SELECT k FROM d.t").await?, [["2"]]);
    Ok(())
}
