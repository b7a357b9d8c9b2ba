//! A repository in HDFS, reached through the broker and directly, on a real HDFS (`tests/servers/hdfs`).

use anyhow::Context;
use coffer_test_servers::Hdfs;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

#[tokio::test(flavor = "multi_thread")]
async fn a_table_survives_in_hdfs() -> Outcome {
    let Some(hdfs) = Hdfs::shared("hdfs::a_table_survives_in_hdfs")? else { return Ok(()) };
    hdfs.folder("/backups")?;
    let cluster = Cluster::builder().backends(2).brokers(1).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 2)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(9, 0, 3_000)).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    for (name, with) in [("r", "BROKER local_broker"), ("direct", "HDFS")] {
        let location = format!("hdfs://{}/backups/{name}", hdfs.fact("nn1"));
        let properties = "\"username\" = \"alice\", \"dfs.replication\" = \"1\"";
        sql.run(&format!("CREATE REPOSITORY {name} WITH {with} ON LOCATION \"{location}\" PROPERTIES ({properties})"))
            .await?;
        sql.run(&format!("BACKUP SNAPSHOT d.s TO {name} ON (t)")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
        let timestamp = sql.timestamp(name, "s").await?;
        sql.run("DROP TABLE d.t").await?;
        sql.run(&format!("RESTORE SNAPSHOT d.s FROM {name} PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"))
            .await?;
        sql.job_finished("SHOW RESTORE FROM d").await?;
        assert_eq!(fingerprint(&mut sql, "d.t").await?, before);
    }
    // A changed HDFS user name is validated like any other property, and applies to the next job.
    hdfs.tell("web PUT /backups/direct op=SETPERMISSION&permission=700")?;
    let known_as = |user: &str| format!("ALTER REPOSITORY direct PROPERTIES (\"username\" = \"{user}\")");
    let refused = sql.error(&known_as("bob")).await?;
    assert!(refused.message.contains("Repository ping failed with new properties"), "{}", refused.message);
    sql.run(&known_as("root")).await?;
    sql.run("BACKUP SNAPSHOT d.later TO direct ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let listed = hdfs.tell("web GET /backups/direct/__coffer_repository_direct op=LISTSTATUS")?;
    assert!(listed.contains("\"owner\":\"root\""), "{listed}");
    // Check the files' owner, and that no temporary file is left.
    let listed = hdfs.tell("web GET /backups/r/__coffer_repository_r op=LISTSTATUS")?;
    assert!(listed.contains("\"owner\":\"alice\"") && !listed.contains(".coffer-tmp-"), "{listed}");
    // Run the example from HELP, with this NameNode's address.
    let page = std::fs::read_to_string(coffer_tests::crate_dir().join("../docs/sql/create-repository.md"))?;
    let example = page.split(";\n").find(|text| text.starts_with("CREATE REPOSITORY lake")).context("no example")?;
    sql.run(&example.replace("namenode:8020", hdfs.fact("nn1"))).await?;
    sql.run("ALTER REPOSITORY lake PROPERTIES ('hadoop.username' = 'root')").await?;
    files_are_loaded(&hdfs, &mut sql, &before).await
}

/// Check that a Broker Load from HDFS reproduces the rows of `d.t`, with and without the broker.
async fn files_are_loaded(hdfs: &Hdfs, sql: &mut Sql, expected: &[String]) -> Outcome {
    let created = hdfs.tell("web PUT /export/rows.csv op=CREATE&noredirect=true&replication=1")?;
    let url = created.split('"').find(|part| part.starts_with("http://")).with_context(|| created.clone())?;
    coffer_tests::http::client()?.put(url).body(csv(9, 0, 3_000)).send().await?.error_for_status()?;
    for (label, with) in [("brokered", "BROKER local_broker"), ("direct", "HDFS")] {
        sql.run("TRUNCATE TABLE d.t").await?;
        let files = format!("DATA INFILE ('hdfs://{}/export/*.csv')", hdfs.fact("nn1"));
        sql.run(&format!(
            "LOAD LABEL d.{label} ({files} INTO TABLE t COLUMNS TERMINATED BY '|') WITH {with} ('username' = 'alice')"
        ))
        .await?;
        sql.job_finished(&format!("SHOW LOAD FROM d WHERE LABEL = '{label}'")).await?;
        assert_eq!(fingerprint(sql, "d.t").await?, expected);
    }
    Ok(())
}

/// Bytes of unfinished blocks on a DataNode's disk. `since` excludes blocks left over from an earlier crash.
fn half_written(hdfs: &Hdfs, datanode: &str, since: SystemTime) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for pool in std::fs::read_dir(Path::new(hdfs.fact("dir")).join("data").join(datanode).join("current"))? {
        for replica in std::fs::read_dir(pool?.path().join("current/rbw")).into_iter().flatten() {
            let file = replica?.metadata()?;
            bytes += if file.modified()? > since { file.len() } else { 0 };
        }
    }
    Ok(bytes)
}

/// A cluster with table `d.t` of a few MB, and the table's fingerprint.
async fn loaded() -> anyhow::Result<(Cluster, Sql, Vec<String>)> {
    let cluster = Cluster::builder().backends(1).brokers(1).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 1, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(9, 0, 60_000)).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    Ok((cluster, sql, before))
}

/// Wait until the DataNode holds part of a file written after `since`.
async fn until_half_written(hdfs: &Hdfs, datanode: &str, since: SystemTime) -> Outcome {
    eventually("the DataNode has a part of the files", Duration::from_secs(60), || async {
        let bytes = half_written(hdfs, datanode, since)?;
        anyhow::ensure!(bytes > 100_000, "{bytes} bytes");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_a_namenode_failover() -> Outcome {
    let test = "hdfs::a_backup_survives_a_namenode_failover";
    let Some(hdfs) = Hdfs::start(test, "ha")? else { return Ok(()) };
    let (cluster, mut sql, before) = loaded().await?;
    let properties = [
        ("username", "root"),
        ("dfs.replication", "1"),
        ("dfs.nameservices", "ns"),
        ("dfs.ha.namenodes.ns", "nn1,nn2"),
        ("dfs.namenode.rpc-address.ns.nn1", hdfs.fact("nn1")),
        ("dfs.namenode.rpc-address.ns.nn2", hdfs.fact("nn2")),
        // At this limit the upload starts but would take minutes.
        ("max_upload_bytes_per_second", "16K"),
    ];
    let properties = properties.map(|(key, value)| format!("\"{key}\" = \"{value}\"")).join(", ");
    let create = "CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"hdfs://ns/backups/r\"";
    sql.run(&format!("{create} PROPERTIES ({properties})")).await?;
    let begun = SystemTime::now();
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    until_half_written(&hdfs, "dn1", begun).await?;
    hdfs.tell("kill nn1")?;
    hdfs.tell("active nn2")?;
    // The new NameNode is in safe mode, so it refuses to complete the open file. The job waits and writes it again.
    let safe_mode = |action: &str| hdfs.tell(&format!("admin -fs hdfs://{} -safemode {action}", hdfs.fact("nn2")));
    safe_mode("enter")?;
    sql.run("ALTER REPOSITORY r SET PROPERTIES (\"max_upload_bytes_per_second\" = \"0\")").await?;
    eventually("the job reports safe mode", Duration::from_secs(120), || async {
        let job = cluster.sql().query("SHOW BACKUP FROM d").await?.pop().context("no job")?;
        anyhow::ensure!(job.get("State") == "UPLOADING" && format!("{job:?}").contains("safe mode"), "{job:?}");
        Ok(())
    })
    .await?;
    safe_mode("leave")?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    let restore = "RESTORE SNAPSHOT d.s FROM r ON (t AS u)";
    sql.run(&format!("{restore} PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"))
        .await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_a_datanode_crash_during_upload() -> Outcome {
    let test = "hdfs::a_backup_survives_a_datanode_crash_during_upload";
    let Some(hdfs) = Hdfs::start(test, "simple --datanodes 2")? else { return Ok(()) };
    hdfs.folder("/backups")?;
    let (_cluster, mut sql, before) = loaded().await?;
    for (name, with) in [("r", "BROKER local_broker"), ("direct", "HDFS")] {
        let location = format!("hdfs://{}/backups/{name}", hdfs.fact("nn1"));
        // Every block goes to both DataNodes.
        let properties = "\"username\" = \"alice\", \"dfs.replication\" = \"2\"";
        sql.run(&format!("CREATE REPOSITORY {name} WITH {with} ON LOCATION \"{location}\" PROPERTIES ({properties})"))
            .await?;
        let limit = |rate: &str| {
            format!("ALTER REPOSITORY {name} SET PROPERTIES (\"max_upload_bytes_per_second\" = \"{rate}\")")
        };
        // At this limit the upload starts but would take minutes.
        sql.run(&limit("16K")).await?;
        let begun = SystemTime::now();
        sql.run(&format!("BACKUP SNAPSHOT d.s TO {name} ON (t)")).await?;
        until_half_written(&hdfs, "dn1", begun).await?;
        hdfs.tell("kill dn1")?;
        let row = sql.query("SHOW BACKUP FROM d").await?.pop().context("a job")?;
        assert_eq!(row.get("State"), "UPLOADING", "{row:?}");
        sql.run(&limit("0")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
        let timestamp = sql.timestamp(name, "s").await?;
        let restore = format!("RESTORE SNAPSHOT d.s FROM {name} ON (t AS {name})");
        sql.run(&format!("{restore} PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"))
            .await?;
        sql.job_finished("SHOW RESTORE FROM d").await?;
        assert_eq!(fingerprint(&mut sql, &format!("d.{name}")).await?, before);
        hdfs.tell("start dn1")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_datanode_is_reported_in_time_and_nothing_is_left() -> Outcome {
    let test = "hdfs::an_unresponsive_datanode_is_reported_in_time_and_nothing_is_left";
    let Some(hdfs) = Hdfs::start(test, "simple")? else { return Ok(()) };
    hdfs.folder("/backups")?;
    let cluster = Cluster::builder().backends(0).brokers(1).start().await?;
    let mut sql = cluster.sql();
    for with in ["BROKER local_broker", "HDFS"] {
        let location = format!("hdfs://{}/backups/new/r", hdfs.fact("nn1"));
        let create = format!("CREATE REPOSITORY r WITH {with} ON LOCATION \"{location}\"");
        hdfs.tell("pause dn1")?;
        let begun = Instant::now();
        let error = sql.error(&create).await?;
        assert!(begun.elapsed() < Duration::from_secs(20), "{:?}: {}", begun.elapsed(), error.message);
        for part in [hdfs.fact("dn1"), "no answer within", "dfs.client.use.datanode.hostname = true"] {
            assert!(error.message.contains(part), "{with}: {part}: {}", error.message);
        }
        hdfs.tell("resume dn1")?;
        eventually("the folders of the location go again", Duration::from_secs(60), || async {
            let listed = hdfs.tell("web GET /backups op=LISTSTATUS")?;
            anyhow::ensure!(!listed.contains("new"), "{listed}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_namenode_is_reported() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = cluster.sql();
    let create = "CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"hdfs://127.0.0.1:1/b\" PROPERTIES ()";
    let error = sql.error(&create.replace(" PROPERTIES ()", "")).await?;
    assert!(error.message.contains("127.0.0.1:1"), "{}", error.message);
    let unknown = create.replace("()", "(\"dfs_replication\" = \"1\")");
    let error = sql.error(&unknown).await?;
    assert!(error.message.contains("'dfs_replication' is unknown"), "{}", error.message);
    // The broker reads Hadoop's configuration files next to its own, and picks up a new one without a restart.
    let property = "<property><name>fs.defaultFS</name><value>hdfs://127.0.0.1:2</value></property>";
    let site = cluster.node("broker-1").config.with_file_name("core-site.xml");
    std::fs::write(site, format!("<configuration>{property}</configuration>"))?;
    let error = sql.error("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"hdfs:///b\"").await?;
    assert!(error.message.contains("NameNode 127.0.0.1:2"), "{}", error.message);
    assert!(sql.query("SHOW REPOSITORIES").await?.is_empty());
    Ok(())
}
