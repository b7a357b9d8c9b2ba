//! Several repository names at one location keep their backups apart.

use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql};

async fn cluster() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (k INT) DISTRIBUTED BY HASH (k) BUCKETS 1").await?;
    sql.run("INSERT INTO d.t VALUES (1)").await?;
    Ok((cluster, sql))
}

async fn backup(sql: &mut Sql, repository: &str) -> Outcome {
    sql.run(&format!("BACKUP SNAPSHOT d.s TO {repository}")).await?;
    sql.job_finished("SHOW BACKUP FROM d").await.map(drop)
}

async fn snapshots(sql: &mut Sql, repository: &str) -> anyhow::Result<usize> {
    Ok(sql.query(&format!("SHOW SNAPSHOT ON {repository}")).await?.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_name_gets_its_own_folder_however_the_location_is_spelled() -> Outcome {
    let (cluster, mut sql) = cluster().await?;
    let create =
        |name: &str, at: &str| format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION '{}'", cluster.location(at));
    sql.run(&create("first", "r")).await?;
    backup(&mut sql, "first").await?;
    std::os::unix::fs::symlink(cluster.repos().join("r"), cluster.repos().join("link"))?;
    assert!(
        std::process::Command::new("cp").args(["-r", "r", "copy"]).current_dir(cluster.repos()).status()?.success()
    );
    for (name, at, expected) in [("linked", "link", 0), ("third", "r", 0), ("mirror", "copy", 1)] {
        sql.run(&create(name, at)).await?;
        assert_eq!(snapshots(&mut sql, name).await?, expected, "{name}");
    }
    sql.run(&format!("{} PROPERTIES ('remote_name' = 'first')", create("shared", "r"))).await?;
    assert_eq!(snapshots(&mut sql, "shared").await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_if_exists_spares_backups_made_under_another_name() -> Outcome {
    let Some(s3) = S3::of("delete_if_exists_spares_backups_made_under_another_name") else { return Ok(()) };
    let (_cluster, mut sql) = cluster().await?;
    let scratch = s3.create_repository("S3", &s3.place(&s3.bucket, "-shared"));
    let keep = scratch.replace("REPOSITORY r ", "REPOSITORY keep ");
    sql.run(&scratch).await?;
    sql.run("DROP REPOSITORY r").await?;
    sql.run(&keep).await?;
    backup(&mut sql, "keep").await?;
    sql.run("DROP REPOSITORY keep").await?;
    let refused = sql.error(&scratch.replace("PROPERTIES (", "PROPERTIES ('delete_if_exists' = 'true', ")).await?;
    assert!(refused.message.contains("repository name 'keep'"), "{}", refused.message);
    sql.run(&keep).await?;
    assert_eq!(snapshots(&mut sql, "keep").await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_outlive_an_expired_repo_info() -> Outcome {
    let (cluster, mut sql) = cluster().await?;
    let location = format!("WITH LOCAL ON LOCATION '{}'", cluster.location("r"));
    sql.run(&format!("CREATE REPOSITORY r {location}")).await?;
    backup(&mut sql, "r").await?;
    sql.run("DROP REPOSITORY r").await?;
    let info = cluster.repos().join("r/__coffer_repository_r/__repo_info");
    std::fs::remove_file(&info)?;
    sql.run(&format!("CREATE READ ONLY REPOSITORY reader {location}")).await?;
    let timestamp = sql.timestamp("reader", "s").await?;
    sql.run(&format!("RESTORE SNAPSHOT d.s FROM reader ON (t AS u) PROPERTIES ('force_download' = 'true', 'backup_timestamp' = '{timestamp}')"))
        .await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(sql.scalar("SELECT k FROM d.u").await?, "1");
    assert!(!info.exists(), "a read-only repository writes nothing");

    sql.run(&format!("CREATE REPOSITORY r {location}")).await?;
    std::fs::remove_file(&info)?;
    sql.run("DROP SNAPSHOT s ON r").await?;
    backup(&mut sql, "r").await
}
