//! What release 0.4.0 newly stores is read and continued. Expected values follow from the fixture's `history.sql`.

use super::open;
use anyhow::{Context, Result};
use coffer_tests::{Outcome, Sql};
use serde_json::Value;
use std::collections::BTreeSet;

/// The time of the marked line in the history.
const MOMENT: &str = "2027-01-04 12:08:37.991 UTC";
const WAIT: &str = "PROPERTIES ('wait' = 'true')";

async fn ids(sql: &mut Sql, table: &str) -> Result<String> {
    Ok(sql.table(&format!("SELECT id FROM {table} ORDER BY id")).await?.concat().join(" "))
}

async fn state(sql: &mut Sql, repository: &str, label: &str) -> Result<String> {
    let rows = sql.query(&format!("SHOW SNAPSHOT ON {repository} LIKE '{label}'")).await?;
    Ok(rows.first().context("no such snapshot")?.get("State").to_owned())
}

/// A repair clears the release's record of damage, and nothing clears that of wrong rows.
async fn continue_damage(sql: &mut Sql) -> Outcome {
    for (repository, label) in [("checked", "rotten"), ("suspect", "pruned")] {
        sql.run(&format!("REPAIR SNAPSHOT {label} ON {repository} {WAIT}")).await?;
        assert_eq!(state(sql, repository, label).await?, "OK", "{label}");
    }
    sql.run("DROP SNAPSHOT half_dropped ON checked").await?;
    sql.run("VERIFY REPOSITORY checked").await?;
    let found: Vec<Value> = serde_json::from_str(sql.job_end("SHOW VERIFY ON checked").await?.get("Damage"))?;
    let labels = found.iter().filter_map(|object| object["snapshots"].as_array()).flatten().filter_map(Value::as_str);
    assert_eq!(BTreeSet::from_iter(labels), ["no_info", "no_meta", "no_pack", "wrong"].into());
    assert_eq!(state(sql, "checked", "wrong").await?, "DAMAGED");

    // This snapshot has no mark, but is older than the one that has.
    sql.run("RESTORE SNAPSHOT doubtful.older FROM checked").await?;
    let job = sql.job_finished("SHOW RESTORE FROM doubtful").await?;
    assert!(job.get("Warnings").contains("wrong rows"), "{job:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_damage_set_aside_rows_and_migrations_continue() -> Outcome {
    let (_fixture, cluster) = open("c73887b2").await?;
    let mut sql = cluster.sql();
    // The schedule would back up and copy each restored database.
    sql.run("PAUSE BACKUP SCHEDULE rare").await?;
    continue_damage(&mut sql).await?;

    let loaded = sql.query("RECOVER SET ASIDE ROWS").await?;
    assert_eq!(Vec::from_iter(loaded.iter().map(|row| row.get("Table"))), ["waiting"]);
    assert_eq!(ids(&mut sql, "aside.waiting_set_aside").await?, "2 3");

    for database in ["moved", "standby"] {
        assert_eq!(sql.error(&format!("INSERT INTO {database}.t VALUES (9)")).await?.code, 1290, "{database}");
    }
    for (database, clause, expected) in
        [("past", format!("AS OF '{MOMENT}'"), "1 3 12"), ("newest", String::new(), "1 11")]
    {
        let properties = "PROPERTIES ('force_download' = 'true', 'wait' = 'true')";
        sql.run(&format!("RESTORE DATABASE live AS {database} FROM offsite {clause} {properties}")).await?;
        assert_eq!(ids(&mut sql, &format!("{database}.t")).await?, expected, "{database}");
    }
    Ok(())
}
