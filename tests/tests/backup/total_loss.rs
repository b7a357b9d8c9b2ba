//! The runbook in `docs/disaster-recovery.md`, and global snapshots.

use crate::incremental_support::TIMEOUT;
use anyhow::{Context, ensure};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, Sql, eventually};

const PASSPHRASE: &str = "'encryption.passphrase' = 'lantern-orchard-49'";

async fn cluster_on(storage: &tempfile::TempDir) -> anyhow::Result<Cluster> {
    Cluster::builder().brokers(0).config("", &format!("local_roots = ['{}']", storage.path().display())).start().await
}

fn repository(name: &str, storage: &tempfile::TempDir, properties: &str) -> String {
    let properties = if properties.is_empty() { String::new() } else { format!("PROPERTIES ({properties})") };
    format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION 'file://{}/{name}' {properties}", storage.path().display())
}

fn action<'a>(rows: &'a [Row], name: &str) -> &'a str {
    rows.iter().find(|row| row.get("Name") == name).map_or("absent", |row| row.get("Action"))
}

async fn run_schedule(cluster: &Cluster) -> Outcome {
    cluster.sql().run("RUN BACKUP SCHEDULE hourly").await?;
    eventually("the run has ended", TIMEOUT, || async {
        let row = cluster.sql().query("SHOW BACKUP SCHEDULES").await?.remove(0);
        ensure!(row.get("Activity") == "IDLE" && row.get("LastError") == "NULL", "{row:?}");
        Ok(())
    })
    .await
}

async fn global_labels(sql: &mut Sql) -> anyhow::Result<Vec<String>> {
    let rows = sql.query("SHOW SNAPSHOT ON safe").await?;
    Ok(rows.iter().filter(|row| row.get("Type") == "GLOBAL").map(|row| row.get("Snapshot").to_owned()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_reads_equal_rows_from_a_new_cluster() -> Outcome {
    let storage = tempfile::tempdir()?;
    let lost = cluster_on(&storage).await?;
    let mut sql = lost.sql();
    for statement in [
        "CREATE DATABASE shop PROPERTIES ('replication_num' = '1')",
        "CREATE TABLE shop.orders (id INT, note VARCHAR(20)) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 2",
        "INSERT INTO shop.orders VALUES (1, 'one'), (2, 'two')",
        "CREATE ROLE readers",
        "GRANT SELECT_PRIV ON shop.* TO ROLE readers",
        "CREATE USER app IDENTIFIED BY 'app-password-17'",
        "GRANT 'readers' TO app",
        &repository("safe", &storage, PASSPHRASE),
        &repository("second", &storage, "'encryption.passphrase' = 'another-phrase-88'"),
        "BACKUP GLOBAL SNAPSHOT manual TO second",
        "CREATE BACKUP SCHEDULE hourly FOR ALL DATABASES TO safe EVERY 1 WEEK PROPERTIES ('keep_last' = '1')",
    ] {
        sql.run(statement).await.with_context(|| statement.to_owned())?;
    }
    run_schedule(&lost).await?;
    sql.run("INSERT INTO shop.orders VALUES (2, 'deux'), (3, 'three')").await?;
    run_schedule(&lost).await?;
    let rows = sql.table("SELECT * FROM shop.orders ORDER BY id").await?;
    let definitions =
        [sql.table("SHOW CREATE DATABASE shop").await?, sql.table("SHOW CREATE BACKUP SCHEDULE hourly").await?];
    drop((sql, lost));

    let cluster = cluster_on(&storage).await?;
    let mut sql = cluster.sql();
    sql.run(&repository("safe", &storage, PASSPHRASE)).await?;
    let labels = global_labels(&mut sql).await?;
    assert_eq!(labels.len(), 1, "retention keeps one: {labels:?}");
    let restored = sql.query(&format!("RESTORE GLOBAL SNAPSHOT `{}` FROM safe", labels[0])).await?;
    let actions = ["'app'@'%'", "readers", "safe", "second", "hourly"].map(|name| action(&restored, name));
    assert_eq!(actions, ["CREATE", "CREATE", "UNCHANGED", "CREATE", "CREATE"]);
    sql.run("RESTORE DATABASE shop FROM safe").await?;
    sql.job_finished("SHOW RESTORE FROM shop").await?;

    let mut app = cluster.sql().as_user("app", "app-password-17");
    assert_eq!(app.table("SELECT * FROM shop.orders ORDER BY id").await?, rows);
    assert!(app.error("DROP TABLE shop.orders").await?.message.contains("denied"));
    assert_eq!(
        [sql.table("SHOW CREATE DATABASE shop").await?, sql.table("SHOW CREATE BACKUP SCHEDULE hourly").await?],
        definitions
    );
    assert_eq!(sql.query("SHOW BACKUP SCHEDULES").await?[0].get("State"), "PAUSED");
    // The second repository's key was restored from the global snapshot.
    assert_eq!(sql.query("SHOW SNAPSHOT ON second").await?[0].get("Status"), "OK");
    run_schedule(&cluster).await?;
    assert_eq!(global_labels(&mut sql).await?.len(), 2, "the lost cluster's snapshots are not expired");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_repository_gets_no_credentials_and_accounts_change_only_on_request() -> Outcome {
    let storage = tempfile::tempdir()?;
    let cluster = cluster_on(&storage).await?;
    let mut sql = cluster.sql();
    sql.run(&repository("safe", &storage, "")).await?;
    sql.run(&repository("second", &storage, PASSPHRASE)).await?;
    sql.run("CREATE USER app IDENTIFIED BY 'old-password-17'").await?;
    sql.run("BACKUP GLOBAL SNAPSHOT g TO safe").await?;
    assert!(sql.query("SHOW WARNINGS").await?[0].get("Message").contains("not encrypted"));
    for (statement, text) in [
        ("BACKUP GLOBAL SNAPSHOT g TO safe", "already exist"),
        ("RESTORE SNAPSHOT d.g FROM safe", "use RESTORE GLOBAL SNAPSHOT"),
        ("RESTORE GLOBAL SNAPSHOT nope FROM safe", "does not exist"),
    ] {
        assert!(sql.error(statement).await?.message.contains(text), "{statement}");
    }

    sql.run("SET PASSWORD FOR app = PASSWORD('new-password-17')").await?;
    sql.run("DROP REPOSITORY second").await?;
    let overwrite = "RESTORE GLOBAL SNAPSHOT g FROM safe PROPERTIES ('overwrite' = 'true')";
    assert_eq!(action(&sql.query(&format!("EXPLAIN {overwrite}")).await?, "'app'@'%'"), "REPLACE");
    let kept = sql.query("RESTORE GLOBAL SNAPSHOT g FROM safe").await?;
    assert_eq!([action(&kept, "'app'@'%'"), action(&kept, "second")], ["KEEP", "CREATE"]);
    cluster.sql().as_user("app", "new-password-17").run("SELECT 1").await?;
    let locked = sql.error("SHOW SNAPSHOT ON second").await?.message;
    assert!(locked.contains("encryption key"), "{locked}");
    sql.run(&format!("ALTER REPOSITORY second SET PROPERTIES ({PASSPHRASE})")).await?;
    sql.run("SHOW SNAPSHOT ON second").await?;
    sql.run(overwrite).await?;
    cluster.sql().as_user("app", "old-password-17").run("SELECT 1").await?;

    sql.run("VERIFY SNAPSHOT g ON safe").await?;
    assert_eq!(sql.job_finished("SHOW VERIFY").await?.get("Status"), "[OK]");
    sql.run("DROP SNAPSHOT g ON safe").await?;
    assert!(sql.query("SHOW SNAPSHOT ON safe").await?.is_empty());
    Ok(())
}
