//! A load whose coordinator died releases its label long before its timeout.

use anyhow::{Context, ensure};
use coffer_tests::http::{StreamLoad, client};
use coffer_tests::{Cluster, Outcome, eventually};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use std::time::Duration;
use tokio::task::JoinHandle;

type Upload = (UnboundedSender<std::io::Result<&'static str>>, JoinHandle<reqwest::Result<reqwest::Response>>);

/// Starts a load that sends one row and stays open until its sender is dropped.
async fn open_load(cluster: &Cluster, backend: &str, label: &str) -> anyhow::Result<Upload> {
    let (sender, body) = unbounded();
    sender.unbounded_send(Ok("1\n"))?;
    let url = format!("http://{}/api/d/t/_stream_load", cluster.node(backend).http);
    let request = client()?.put(url).basic_auth("root", Some("")).header("label", label);
    let answer = tokio::spawn(request.body(reqwest::Body::wrap_stream(body)).send());
    reaches(cluster, label, "PREPARE").await?;
    Ok((sender, answer))
}

async fn reaches(cluster: &Cluster, label: &str, status: &str) -> Outcome {
    let show = format!("SHOW TRANSACTION FROM d WHERE label = \"{label}\"");
    eventually(&format!("load {label} is {status}"), Duration::from_secs(60), || async {
        let row = cluster.sql().query(&show).await?.pop().context("no such load")?;
        ensure!(row.get("TransactionStatus") == status, "{row:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_load_of_a_killed_backend_is_aborted_and_a_slow_one_is_not() -> Outcome {
    let cluster = Cluster::builder().backends(3).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1").await?;
    let (slow_body, slow) = open_load(&cluster, "be-1", "slow").await?;
    let _orphan = open_load(&cluster, "be-2", "orphan").await?;
    cluster.crash("be-2").await?;

    reaches(&cluster, "orphan", "ABORTED").await?;
    StreamLoad::new(cluster.frontend(), "d", "t").header("label", "orphan").must_succeed("2\n").await?;
    drop(slow_body);
    let answer: serde_json::Value = slow.await??.json().await?;
    assert_eq!(answer["Status"], "Success", "{answer}");
    assert_eq!(sql.table("SELECT k FROM d.t ORDER BY k").await?, [["1"], ["2"]]);
    Ok(())
}
