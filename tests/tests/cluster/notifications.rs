//! Webhooks reach a receiver on loopback: signed, in order, past a failing receiver, and across a fail-over.

use anyhow::{Context, ensure};
use base64::Engine;
use coffer_tests::cluster::{BROKER, READY_LIMIT};
use coffer_tests::data::create;
use coffer_tests::loads::load;
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, eventually};
use ring::hmac;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

/// The harness fails a test whose logs, metadata or results contain text that starts with `Hidden-`.
const PATH: &str = "/Hidden-path";
const SECRET: &str = "Hidden-signing-key";

#[derive(Debug, Clone)]
struct Request {
    line: String,
    headers: BTreeMap<String, String>,
    body: String,
    /// The status that the receiver answered with.
    status: u16,
    at: Instant,
}

struct Receiver {
    address: String,
    /// The status to answer with, and the requests so far. With 202, the answer is that of a chat bot.
    state: Arc<Mutex<(u16, Vec<Request>)>>,
    _task: AbortOnDropHandle<()>,
}

impl Receiver {
    async fn start(status: u16) -> anyhow::Result<Receiver> {
        let (listener, state) = (TcpListener::bind("127.0.0.1:0").await?, Arc::new(Mutex::new((status, Vec::new()))));
        let (address, shared) = (listener.local_addr()?.to_string(), Arc::clone(&state));
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A killed leader may leave a request unfinished.
                let _ = Receiver::serve(stream, &shared).await;
            }
        });
        Ok(Receiver { address, state, _task: AbortOnDropHandle::new(task) })
    }

    async fn serve(stream: TcpStream, state: &Mutex<(u16, Vec<Request>)>) -> Outcome {
        let mut lines = BufReader::new(stream).lines();
        let (line, mut headers) = (lines.next_line().await?.context("a request line")?, BTreeMap::new());
        while let Some((name, value)) = lines.next_line().await?.context("a header")?.split_once(": ") {
            headers.insert(name.to_owned(), value.to_owned());
        }
        let (mut stream, mut body) = (lines.into_inner(), vec![0; headers["content-length"].parse()?]);
        stream.read_exact(&mut body).await?;
        let status = {
            let (status, requests) = &mut *state.lock().expect("no panic under the lock");
            requests.push(Request {
                line,
                headers,
                body: String::from_utf8(body)?,
                status: *status,
                at: Instant::now(),
            });
            *status
        };
        let answer = if status == 202 { r#"{"errcode":0}"# } else { PATH };
        let response =
            format!("HTTP/1.1 {status} X\r\nlocation: /elsewhere\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
        Ok(stream.write_all(response.as_bytes()).await?)
    }

    fn answer(&self, status: u16) {
        self.state.lock().expect("no panic under the lock").0 = status;
    }

    fn requests(&self) -> Vec<Request> {
        self.state.lock().expect("no panic under the lock").1.clone()
    }

    /// Waits until the accepted messages, without repeats, have these types. Returns their bodies.
    async fn until_accepted(&self, types: &[&str]) -> anyhow::Result<Vec<Value>> {
        eventually("the messages arrive", READY_LIMIT, || async {
            let mut accepted = self.requests();
            accepted.retain(|request| request.status == 200);
            accepted.dedup_by_key(|request| request.headers["webhook-id"].clone());
            let bodies = accepted
                .iter()
                .map(|request| serde_json::from_str(&request.body))
                .collect::<Result<Vec<Value>, _>>()?;
            ensure!(
                bodies.iter().map(|body| body["type"].as_str().unwrap_or_default()).eq(types.iter().copied()),
                "{bodies:?}"
            );
            Ok(bodies)
        })
        .await
    }
}

async fn until_shown(cluster: &Cluster, name: &str, state: &str, pending: &str) -> anyhow::Result<Row> {
    eventually(&format!("{name} is {state}"), READY_LIMIT, || async {
        let row = cluster.sql().query(&format!("SHOW NOTIFICATIONS LIKE '{name}'")).await?.pop().context("a row")?;
        ensure!(row.get("State") == state && row.get("Pending") == pending, "{row:?}");
        Ok(row)
    })
    .await
}

fn check_signature(request: &Request) -> Outcome {
    let signed = format!("{}.{}.{}", request.headers["webhook-id"], request.headers["webhook-timestamp"], request.body);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), signed.as_bytes());
    let expected = format!("v1,{}", base64::engine::general_purpose::STANDARD.encode(tag));
    ensure!(request.headers["webhook-signature"] == expected, "{request:?}");
    Ok(())
}

/// Flips a byte in every pack below `dir`.
fn damage_packs(dir: &std::path::Path) -> Outcome {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            damage_packs(&path)?;
        } else if path.to_string_lossy().contains("pack") {
            let mut bytes = std::fs::read(&path)?;
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(&path, bytes)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_delivered_at_least_once_across_a_fail_over() -> Outcome {
    let (ops, moved, unlisted) =
        (Receiver::start(200).await?, Receiver::start(307).await?, Receiver::start(200).await?);
    let hosts = format!("notification_hosts = ['{}', '{}']", ops.address, moved.address);
    let cluster = Cluster::builder().frontends(3).config("fe", &hosts).start().await?;
    let mut sql = cluster.sql();
    let statement = |name: &str, receiver: &Receiver, properties: &str| {
        format!("CREATE NOTIFICATION {name} URL 'http://{}{PATH}' PROPERTIES ({properties})", receiver.address)
    };
    ensure!(sql.error(&statement("other", &unlisted, "")).await?.message.contains("notification_hosts"));
    sql.run(&statement("ops", &ops, &format!("'secret' = '{SECRET}'"))).await?;
    sql.run(&statement("moved", &moved, "'events' = 'finished'")).await?;
    sql.run("TEST NOTIFICATION ops").await?;
    ensure!(sql.error("TEST NOTIFICATION moved").await?.message.contains("redirects are not followed"));
    sql.run(&statement("bot", &moved, "'format' = 'slack'")).await?;
    moved.answer(200);
    let refused = sql.error("TEST NOTIFICATION bot").await?.message;
    ensure!(refused.contains("refused the message") && !refused.contains("Hidden-"), "{refused}");
    sql.run("DROP NOTIFICATION bot").await?;
    moved.answer(307);

    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 1, 1)).await?;
    load(&cluster, "t", 0).await?;
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER {BROKER} ON LOCATION '{}'", cluster.location("r"))).await?;
    sql.run("BACKUP SNAPSHOT d.first TO r").await?;
    let finished = &ops.until_accepted(&["test", "finished"]).await?[1];
    ensure!(finished["text"] == "Coffer: Backup first of database d to repository r finished", "{finished}");
    ensure!(until_shown(&cluster, "moved", "FAILING", "1").await?.get("LastError").contains("307"));

    // The verification and the database's health each report the damage, while the receiver is out of order.
    until_shown(&cluster, "ops", "OK", "0").await?;
    ops.answer(503);
    damage_packs(&cluster.repos())?;
    sql.run("VERIFY REPOSITORY r").await?;
    until_shown(&cluster, "ops", "FAILING", "2").await?;
    cluster.leader().await?.kill();
    ops.answer(200);
    ops.until_accepted(&["test", "finished", "damaged", "damaged"]).await?;
    let requests = ops.requests();
    let refused = &requests.iter().find(|request| request.status == 503).context("a refusal")?.headers["webhook-id"];
    ensure!(requests.iter().any(|request| request.status == 200 && request.headers["webhook-id"] == *refused));

    let mut sql = cluster.sql();
    sql.run("BACKUP SNAPSHOT d.second TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    sql.run("DROP SNAPSHOT first ON r").await?;
    sql.run("VERIFY REPOSITORY r").await?;
    let all = ["test", "finished", "damaged", "damaged", "finished", "weakened", "finished", "recovered", "failed"];
    ops.until_accepted(&all[..8]).await?;

    // A scheduled run that cannot start is a failure too.
    sql.run("CREATE DATABASE gone").await?;
    sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE gone TO r EVERY 1 DAY").await?;
    sql.run("DROP DATABASE gone").await?;
    sql.run("RUN BACKUP SCHEDULE s").await?;
    ensure!(ops.until_accepted(&all).await?[8]["data"]["schedule"] == "s");
    ops.requests().iter().try_for_each(check_signature)?;
    ensure!(moved.requests().iter().all(|request| request.line == format!("POST {PATH} HTTP/1.1")));
    ensure!(unlisted.requests().is_empty());
    sql.run("DROP NOTIFICATION moved").await?;
    ensure!(sql.query("SHOW NOTIFICATIONS").await?.len() == 1);
    Ok(())
}

async fn with_bot(bot: &Receiver) -> anyhow::Result<Cluster> {
    let hosts = format!("notification_hosts = ['{}']", bot.address);
    let cluster = Cluster::builder().backends(1).config("fe", &hosts).start().await?;
    let properties = "'format' = 'dingtalk', 'events' = 'finished'";
    cluster
        .sql()
        .run(&format!("CREATE NOTIFICATION bot URL 'http://{}' PROPERTIES ({properties})", bot.address))
        .await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_a_test_is_the_state_of_its_notification() -> Outcome {
    let bot = Receiver::start(503).await?;
    let cluster = with_bot(&bot).await?;
    for (status, state) in [(503, "FAILING"), (202, "OK")] {
        bot.answer(status);
        assert_eq!(cluster.sql().run("TEST NOTIFICATION bot").await.is_ok(), state == "OK");
        let row = &cluster.sql().query("SHOW NOTIFICATIONS").await?[0];
        assert_eq!([row.get("State"), row.get("Delivered")], [state, "0"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chat_bot_gets_waiting_events_in_one_message_after_a_pause() -> Outcome {
    let bot = Receiver::start(503).await?;
    let cluster = with_bot(&bot).await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 1, 1)).await?;
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER {BROKER} ON LOCATION '{}'", cluster.location("r"))).await?;
    for label in ["a", "b", "c"] {
        sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
    }
    until_shown(&cluster, "bot", "FAILING", "3").await?;
    bot.answer(202);
    assert_eq!(until_shown(&cluster, "bot", "OK", "0").await?.get("Delivered"), "3");
    let requests = bot.requests();
    ensure!(requests.windows(2).all(|pair| pair[1].at - pair[0].at >= Duration::from_secs(3)), "{requests:?}");
    let accepted = requests.iter().find(|request| request.status == 202).context("a message")?;
    ensure!(accepted.body.contains("Backup a of database d to repository r finished\\nBackup b"), "{accepted:?}");
    Ok(())
}
