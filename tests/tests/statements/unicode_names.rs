//! Non-ASCII names in SQL, grants, stream load, every kind of repository, and `cofferctl migrate`.

use coffer_test_servers::Hdfs;
use coffer_tests::http::{StreamLoad, end_load};
use coffer_tests::node::program;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql};

const ROWS: [[&str; 2]; 2] = [["1", "茶"], ["11", "café"]];

/// A database with the table `库存`, which holds [`ROWS`], and the view `Übersicht` of it.
async fn stock(cluster: &Cluster, database: &str) -> anyhow::Result<Sql> {
    cluster.sql().run(&format!("CREATE DATABASE {database}")).await?;
    let mut sql = cluster.sql().in_database(database);
    sql.run(
        "CREATE TABLE `库存` (编号 INT, ชื่อ VARCHAR(20)) DUPLICATE KEY (编号) PARTITION BY RANGE (编号) \
         (PARTITION 一月 VALUES LESS THAN ('10'), PARTITION `Février` VALUES LESS THAN ('20')) \
         DISTRIBUTED BY HASH (编号) BUCKETS 1",
    )
    .await?;
    sql.run("INSERT INTO 库存 (编号, ชื่อ) WITH LABEL 导入_1 VALUES (1, '茶'), (11, 'café')").await?;
    sql.run("CREATE VIEW Übersicht AS SELECT 编号, ชื่อ FROM 库存").await?;
    Ok(sql)
}

/// Back up, restore and drop snapshots; the statement `create` creates the repository `仓库`.
async fn round_trip(cluster: &Cluster, create: &str) -> Outcome {
    let mut sql = stock(cluster, "商店").await?;
    sql.run(create).await?;
    let longest = "备".repeat(65);
    for label in ["Été:备份", &longest] {
        sql.run(&format!("BACKUP SNAPSHOT 商店.`{label}` TO 仓库")).await?;
        assert_eq!(sql.job_finished("SHOW BACKUP FROM 商店").await?.get("SnapshotName"), label);
        assert_eq!(sql.query("SHOW SNAPSHOT ON 仓库").await?[0].get("Snapshot"), label);
        let timestamp = sql.timestamp("仓库", label).await?;
        sql.run("CREATE DATABASE Склад").await?;
        sql.run(&format!("RESTORE SNAPSHOT Склад.`{label}` FROM 仓库 PROPERTIES ('force_download' = 'true', 'backup_timestamp' = '{timestamp}')"))
            .await?;
        sql.job_finished("SHOW RESTORE FROM Склад").await?;
        for name in ["库存", "Übersicht"] {
            assert_eq!(sql.table(&format!("SELECT * FROM Склад.{name} ORDER BY 编号")).await?, ROWS);
        }
        sql.run("DROP DATABASE Склад FORCE").await?;
        sql.run(&format!("DROP SNAPSHOT `{label}` ON 仓库")).await?;
        assert!(sql.query("SHOW SNAPSHOT ON 仓库").await?.is_empty());
    }
    let refused = sql.error(&format!("BACKUP SNAPSHOT {longest}x TO 仓库")).await?;
    assert!(refused.message.contains("195 bytes"), "{}", refused.message);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_work_in_statements_grants_and_loads() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = stock(&cluster, "商店").await?;
    for scope in ["", "GLOBAL"] {
        sql.run(&format!("SET {scope} enable_unicode_name_support = true")).await?;
    }
    assert_eq!(sql.scalar("SHOW TABLES LIKE '库_'").await?, "库存");
    assert_eq!(sql.query("SHOW PARTITIONS FROM 库存").await?[0].get("PartitionName"), "一月");
    let definition = sql.table("SHOW CREATE TABLE 库存").await?;
    sql.run(&definition[0][1].replace("库存", "हिन्दी")).await?;

    sql.run("CREATE USER clerk").await?;
    sql.run("GRANT SELECT_PRIV, LOAD_PRIV ON 商店.库存 TO clerk").await?;
    let mut clerk = cluster.sql().as_user("clerk", "");
    assert_eq!(clerk.table("SELECT * FROM `商店`.`库存` ORDER BY 编号").await?, ROWS);
    assert_eq!(clerk.error("SELECT * FROM 商店.हिन्दी").await?.code, 1142);

    let load = StreamLoad::new(cluster.frontend(), "商店", "库存").as_user("clerk", "");
    let load = load.header("label", "导入_2").header("partitions", "一月").header("columns", "ชื่อ, 编号");
    assert_eq!(load.must_succeed("米|2\n").await?["Label"], "导入_2");
    assert_eq!(clerk.scalar("SELECT ชื่อ FROM 商店.库存 WHERE 编号 = 2").await?, "米");
    load.header("label", "导入_3").header("two_phase_commit", "true").must_succeed("面|3\n").await?;
    let commit = [("label", "导入_3"), ("txn_operation", "commit")];
    let (_, answer) = end_load(cluster.frontend(), "商店/_stream_load_2pc", "clerk", &commit).await?;
    assert_eq!(answer["status"], "Success", "{answer}");

    sql.run("SET NAMES latin1").await?;
    assert!(sql.query("SHOW WARNINGS").await?[0].get("Message").contains("always UTF-8"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_work_in_a_directory() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let create = format!("CREATE REPOSITORY 仓库 WITH BROKER local_broker ON LOCATION '{}'", cluster.location("r"));
    round_trip(&cluster, &create).await
}

#[tokio::test(flavor = "multi_thread")]
async fn names_work_in_s3() -> Outcome {
    let Some(s3) = S3::of("unicode_names::names_work_in_s3") else { return Ok(()) };
    let create =
        s3.create_repository("S3", &s3.place(&s3.bucket, "-unicode")).replace("REPOSITORY r", "REPOSITORY 仓库");
    round_trip(&Cluster::builder().brokers(0).start().await?, &create).await
}

#[tokio::test(flavor = "multi_thread")]
async fn names_work_in_hdfs() -> Outcome {
    let Some(hdfs) = Hdfs::shared("unicode_names::names_work_in_hdfs")? else { return Ok(()) };
    hdfs.folder("/unicode")?;
    let create = format!(
        "CREATE REPOSITORY 仓库 WITH HDFS ON LOCATION 'hdfs://{}/unicode/r' \
         PROPERTIES ('username' = 'alice', 'dfs.replication' = '1')",
        hdfs.fact("nn1")
    );
    round_trip(&Cluster::builder().brokers(0).start().await?, &create).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_with_the_longest_name_migrates_under_the_default_label() -> Outcome {
    let dir = tempfile::tempdir()?;
    let builder = || Cluster::builder().config("broker", &format!("local_roots = [{:?}]", dir.path()));
    let (source, target) = tokio::try_join!(builder().start(), builder().start())?;
    let database = "店".repeat(64);
    stock(&source, &database).await?;
    let create =
        format!("CREATE REPOSITORY 仓库 WITH BROKER local_broker ON LOCATION 'file://{}/r'", dir.path().display());
    for cluster in [&source, &target] {
        cluster.sql().run(&create).await?;
    }
    let url = |cluster: &Cluster| format!("mysql://root@{}", cluster.frontend().mysql);
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    command.args(["migrate", "--from", &url(&source), "--to", &url(&target)]);
    command.args(["--repository", "仓库", "--database", &database, "--dir"]).arg(dir.path().join("state"));
    let output = command.kill_on_drop(true).output().await?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(target.sql().table(&format!("SELECT * FROM {database}.Übersicht ORDER BY 编号")).await?, ROWS);
    Ok(())
}
