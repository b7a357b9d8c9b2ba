//! A Broker Load that is cancelled, times out, or loses a backend or the leader leaves no rows and frees its label.

use anyhow::{Context, ensure};
use coffer_tests::cluster::{BROKER, READY_LIMIT};
use coffer_tests::{Cluster, Outcome, Sql, data, eventually};

const FILES: u64 = 6;
const ROWS_PER_FILE: u64 = 4_000;
const SHOW: &str = "SHOW LOAD FROM d WHERE LABEL = 'job'";

async fn limit_broker(sql: &mut Sql, rate: &str) -> Outcome {
    sql.run(&format!("ALTER SYSTEM MODIFY BROKER {BROKER} SET ('max_download_bytes_per_second' = '{rate}')")).await
}

/// Submit the job. While the broker is throttled, it would take many minutes.
async fn submit(cluster: &Cluster, timeout_s: u32) -> Outcome {
    let statement = format!(
        "LOAD LABEL d.job (DATA INFILE ('{}') INTO TABLE t COLUMNS TERMINATED BY '|') WITH BROKER {BROKER} \
         PROPERTIES ('timeout' = '{timeout_s}')",
        cluster.location("in/*")
    );
    cluster.sql().run(&statement).await
}

/// Submit the job and wait until it is in state LOADING.
async fn start(cluster: &Cluster) -> Outcome {
    submit(cluster, 600).await?;
    eventually("the job is loading", READY_LIMIT, || async {
        let job = cluster.sql().query(SHOW).await?.pop().context("no job")?;
        ensure!(job.get("State") == "LOADING", "{job:?}");
        Ok(())
    })
    .await
}

async fn expect_cancelled(cluster: &Cluster, reason: &str) -> Outcome {
    let job = cluster.sql().job_end(SHOW).await?;
    assert!(job.get("State") == "CANCELLED" && job.get("ErrorMsg").contains(reason), "{reason}: {job:?}");
    assert_eq!(cluster.sql().scalar("SELECT count(*) FROM d.t").await?, "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_job_leaves_no_rows_and_its_label_can_be_used_again() -> Outcome {
    let cluster = Cluster::builder().frontends(3).backends(3).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&data::create("d.t", 4, 3)).await?;
    limit_broker(&mut sql, "1K").await?;
    std::fs::create_dir(cluster.repos().join("in"))?;
    for file in 0..FILES {
        std::fs::write(
            cluster.repos().join(format!("in/{file}")),
            data::csv(file, file * ROWS_PER_FILE, ROWS_PER_FILE),
        )?;
    }
    eventually("the broker has its rate limit", READY_LIMIT, || async {
        let log = cluster.node("broker-1").log_tail();
        ensure!(log.lines().any(|line| line.contains("limit of this broker") && line.contains("1024")), "{log}");
        Ok(())
    })
    .await?;

    start(&cluster).await?;
    sql.run("CANCEL LOAD FROM d WHERE LABEL = 'job'").await?;
    expect_cancelled(&cluster, "type:USER_CANCEL").await?;
    assert!(sql.error("CANCEL LOAD FROM d WHERE LABEL = 'job'").await?.message.contains("no pending or running"));

    submit(&cluster, 1).await?;
    expect_cancelled(&cluster, "type:TIMEOUT").await?;

    start(&cluster).await?;
    cluster.node("be-2").kill();
    expect_cancelled(&cluster, &cluster.node("be-2").grpc).await?;
    cluster.node("be-2").start()?;
    cluster.until_alive().await?;

    start(&cluster).await?;
    cluster.crash(&cluster.leader().await?.name).await?;
    expect_cancelled(&cluster, "crash or failover").await?;

    // A job that starts while one backend is down succeeds with the other two replicas.
    cluster.node("be-3").kill();
    eventually("the backend is dead", READY_LIMIT, || async {
        let backends = cluster.sql().query("SHOW BACKENDS").await?;
        ensure!(backends.iter().any(|backend| backend.get("Alive") == "false"), "{backends:?}");
        Ok(())
    })
    .await?;
    limit_broker(&mut cluster.sql(), "0").await?;
    submit(&cluster, 600).await?;
    cluster.sql().job_finished(SHOW).await?;
    assert_eq!(cluster.sql().scalar("SELECT count(*) FROM d.t").await?, (FILES * ROWS_PER_FILE).to_string());
    eventually("no files stay staged", READY_LIMIT, || async {
        for backend in ["be-1", "be-2"] {
            ensure!(std::fs::read_dir(cluster.node(backend).data.join("staging"))?.next().is_none(), "{backend}");
        }
        Ok(())
    })
    .await?;

    let jobs = cluster.sql().table(SHOW).await?;
    assert_eq!(jobs.len(), 5);
    cluster.of("fe-").for_each(|frontend| frontend.kill());
    cluster.of("fe-").try_for_each(|frontend| frontend.start())?;
    for frontend in cluster.of("fe-") {
        let shown =
            eventually("SHOW LOAD works", READY_LIMIT, || async { Sql::new(&frontend.mysql).table(SHOW).await });
        assert_eq!(shown.await?, jobs, "{}", frontend.name);
    }
    Ok(())
}
