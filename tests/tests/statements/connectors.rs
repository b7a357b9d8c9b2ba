//! The request sequences of Doris' connectors, as their source code makes them. No real connector runs here.

use anyhow::{Context, Result, ensure};
use coffer_tests::http::{StreamLoad, client, end_load};
use coffer_tests::{Cluster, Outcome};
use serde_json::{Value, json};

const SIGN: &str = "__DORIS_DELETE_SIGN__";

/// Database `d` with the tables `log` and `keyed`, which the user `etl` may load.
async fn start() -> Result<Cluster> {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let mut sql = cluster.sql();
    for statement in ["CREATE DATABASE d", "CREATE USER etl", "GRANT LOAD_PRIV ON d.* TO etl"] {
        sql.run(statement).await?;
    }
    for (table, model) in [("log", "DUPLICATE"), ("keyed", "UNIQUE")] {
        sql.run(&format!(
            "CREATE TABLE d.{table} (k INT, v DECIMAL(5, 0)) {model} KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 2
             PROPERTIES ('replication_num' = '2')"
        ))
        .await?;
    }
    Ok(cluster)
}

/// The `data` of a successful reply, or else the HTTP status.
async fn get(cluster: &Cluster, user: &str, path: &str) -> Result<Value> {
    let url = format!("http://{}/api/{path}", cluster.frontend().http);
    let reply = client()?.get(url).basic_auth(user, Some("")).send().await?;
    let status = reply.status().as_u16();
    let body: Value = serde_json::from_str(&reply.text().await?)?;
    ensure!((status == 200) == (body["code"] == 0 && body["msg"] == "success"), "{body}");
    Ok(if status == 200 { body["data"].clone() } else { status.into() })
}

fn load(cluster: &Cluster, table: &str, label: &str) -> StreamLoad {
    let load = StreamLoad::new(cluster.frontend(), "d", table).as_user("etl", "").header("label", label);
    load.header("column_separator", "").header("Expect", "100-continue")
}

async fn send_gzip(load: StreamLoad, body: &str) -> Result<Value> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, body)?;
    let output = tokio::process::Command::new("gzip").arg("-c").arg(file.path()).output().await?;
    ensure!(output.status.success(), "{output:?}");
    load.header("compress_type", "gz").header("Content-Encoding", "gzip").must_succeed(output.stdout).await
}

async fn end(cluster: &Cluster, operation: &str, id: &Value) -> Result<Value> {
    let headers = [("txn_id", &*id.to_string()), ("txn_operation", operation)];
    Ok(end_load(cluster.frontend(), "d/_stream_load_2pc", "etl", &headers).await?.1)
}

async fn rows(cluster: &Cluster, table: &str) -> Result<String> {
    let rows = cluster.sql().table(&format!("SELECT k, v FROM d.{table} ORDER BY k")).await?;
    Ok(rows.iter().map(|row| row.join(":")).collect::<Vec<_>>().join(" "))
}

/// `DorisStreamLoad` and `RestService` in apache/doris-flink-connector.
#[tokio::test(flavor = "multi_thread")]
async fn flink_loads_and_recovers_from_a_checkpoint() -> Outcome {
    let cluster = start().await?;
    assert_eq!(get(&cluster, "etl", "d/log/_schema").await?["keysType"], "DUP_KEYS");
    assert_eq!(get(&cluster, "etl", "d/keyed/_schema").await?["keysType"], "UNIQUE_KEYS");
    send_gzip(load(&cluster, "log", "append").header("hidden_columns", SIGN), "1\t1").await?;
    send_gzip(load(&cluster, "keyed", "upsert").header("hidden_columns", SIGN), "1\t1\t0\n2\t2\t0").await?;

    let checkpoint =
        |number: u32| load(&cluster, "keyed", &format!("job_0_{number}")).header("two_phase_commit", "true");
    let saved = send_gzip(checkpoint(1).header("hidden_columns", SIGN), "1\t1\t1\n3\t3\t0").await?;
    let lost = send_gzip(checkpoint(2).header("hidden_columns", SIGN), "2\t2\t1").await?;
    assert_eq!(rows(&cluster, "keyed").await?, "1:1 2:2");
    for node in ["be-1", "be-2"] {
        cluster.crash(node).await?;
    }
    // The restarted job commits its checkpoint, perhaps twice, then probes later labels and aborts what it finds.
    assert_eq!(end(&cluster, "commit", &saved["TxnId"]).await?["status"], "Success");
    let again = end(&cluster, "commit", &saved["TxnId"]).await?;
    ensure!(again["msg"].to_string().contains("is already visible, not pre-committed."), "{again}");
    let probe = checkpoint(2).header("compress_type", "gz").send("").await?;
    ensure!(probe["TwoPhaseCommit"] == "true" && probe["ExistingJobStatus"] == "PRECOMMITTED", "{probe}");
    let used = format!("Label [job_0_2] has already been used, relate to txn [{}]", lost["TxnId"]);
    ensure!(probe["Message"].to_string().contains(&used), "{probe}");
    let unused = checkpoint(3).header("compress_type", "gz").must_succeed("").await?;
    for reply in [lost, unused] {
        assert_eq!(end(&cluster, "abort", &reply["TxnId"]).await?["status"], "Success");
    }
    assert_eq!(rows(&cluster, "keyed").await?, "2:2 3:3");
    let replayed = send_gzip(checkpoint(2).header("hidden_columns", SIGN), "2\t2\t1").await?;
    end(&cluster, "commit", &replayed["TxnId"]).await?;
    assert_eq!([rows(&cluster, "keyed").await?, rows(&cluster, "log").await?], ["3:3", "1:1"]);
    Ok(())
}

/// `AbstractStreamLoadProcessor` in apache/doris-spark-connector.
async fn spark(cluster: &Cluster) -> Outcome {
    let columns = json!([
        { "name": "k", "type": "INT", "comment": "", "aggregation_type": "" },
        { "name": "v", "type": "DECIMAL32", "comment": "", "aggregation_type": "", "precision": "5", "scale": "0" },
    ]);
    assert_eq!(
        get(cluster, "etl", "d/log/_schema").await?,
        json!({ "status": 200, "keysType": "DUP_KEYS", "properties": columns })
    );
    send_gzip(load(cluster, "log", "spark-1").header("columns", "`v`,`k`"), "10\t1").await?;
    let failed_task = send_gzip(load(cluster, "log", "spark-2").header("two_phase_commit", "true"), "9\t9").await?;
    assert_eq!(end(cluster, "abort", &failed_task["TxnId"]).await?["status"], "Success");
    Ok(())
}

/// `StreamLoadWriter` in apache/doris-kafka-connector, which recovers its offset from the labels.
async fn kafka(cluster: &Cluster) -> Outcome {
    let list = get(cluster, "etl", "backends?is_alive=true").await?;
    for backend in list["backends"].as_array().filter(|list| list.len() == 2).context("two backends")? {
        let url = format!("http://{}:{}", backend["ip"].as_str().context("an address")?, backend["http_port"]);
        assert_eq!(client()?.get(url).send().await?.status(), 200);
    }
    let up_to = |offset: u32| {
        let load = load(cluster, "log", &format!("topic__KC_0__KC_{offset}")).header("two_phase_commit", "true");
        load.header("format", "json").header("read_json_by_line", "true")
    };
    end(cluster, "commit", &send_gzip(up_to(5), r#"{"k":2,"v":20}"#).await?["TxnId"]).await?;
    send_gzip(up_to(9), r#"{"k":9,"v":9}"#).await?;
    let loads = cluster.sql().query("SHOW TRANSACTION FROM d WHERE LABEL LIKE 'topic__KC_0__KC_%'").await?;
    let visible = loads.iter().filter(|load| load.get("TransactionStatus") == "VISIBLE");
    assert_eq!(visible.map(|load| load.get("Label")).collect::<Vec<_>>(), ["topic__KC_0__KC_5"]);
    Ok(())
}

/// `DorisStreamLoadObserver` in alibaba/DataX, which repeats a load whose reply was lost.
async fn datax(cluster: &Cluster) -> Outcome {
    let load = load(cluster, "log", "datax_1").header("columns", "`k`,`v`").header("two_phase_commit", "false");
    for status in ["Success", "Label Already Exists"] {
        assert_eq!(load.send("3\t30\n").await?["Status"], status);
    }
    assert_eq!(get(cluster, "etl", "d/get_load_state?label=datax_1").await?, "VISIBLE");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn spark_kafka_and_datax_load_within_their_privileges() -> Outcome {
    let cluster = start().await?;
    spark(&cluster).await?;
    kafka(&cluster).await?;
    datax(&cluster).await?;
    assert_eq!(rows(&cluster, "log").await?, "1:10 2:20 3:30");
    for (label, state) in [("spark-2", "ABORTED"), ("topic__KC_0__KC_9", "PRECOMMITTED"), ("other", "UNKNOWN")] {
        assert_eq!(get(&cluster, "etl", &format!("d/get_load_state?label={label}")).await?, state);
    }
    cluster.sql().run("CREATE USER eve").await?;
    cluster.sql().run("GRANT SELECT_PRIV ON d.keyed TO eve").await?;
    assert_eq!(get(&cluster, "eve", "d/keyed/_schema").await?["status"], 200);
    for (user, path, status) in [
        ("nobody", "backends", 401),
        ("nobody", "d/log/_schema", 401),
        ("nobody", "d/get_load_state?label=datax_1", 401),
        ("eve", "d/log/_schema", 403),
        ("eve", "d/missing/_schema", 403),
        ("eve", "d/get_load_state?label=datax_1", 403),
        ("eve", "missing/get_load_state?label=a", 403),
        ("etl", "d/missing/_schema", 404),
        ("etl", "d/get_load_state", 400),
    ] {
        assert_eq!(get(&cluster, user, path).await?, status, "{user} {path}");
    }
    // The Kafka connector reads only answers with status 200.
    for (node, usual) in [(cluster.frontend(), 403), (cluster.of("be").next().context("a backend")?, 401)] {
        for (header, value, status) in
            [("label", "a", usual), ("label", "t__KC_0__KC_1", 200), ("denial_status", "200", 200)]
        {
            let put = client()?.put(format!("http://{}/api/d/log/_stream_load", node.http)).basic_auth("eve", Some(""));
            let reply = put.header(header, value).body("1\t1\n").send().await?;
            assert_eq!(reply.status().as_u16(), status, "{value}");
            assert_eq!(reply.json::<Value>().await?["Status"], "Fail");
        }
    }
    let load = load(&cluster, "log", "refused").header("two_phase_commit", "true");
    for refused in [load.clone().as_user("eve", ""), load.clone().header("Content-Encoding", "br")] {
        let reply = refused.send("").await?;
        ensure!(
            reply["Status"] == "Fail" && reply["Label"] == "refused" && reply["TwoPhaseCommit"] == "true",
            "{reply}"
        );
    }
    let reply = load.must_succeed("\t\n").await?;
    ensure!(reply["Message"].to_string().contains("OK; warning: a line of only separators"), "{reply}");
    Ok(())
}
