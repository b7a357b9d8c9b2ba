//! Unauthorized clients can neither read nor damage anything. Every port of every process is tried without an account,
//! with a wrong one, and with one that lacks the privilege.
//!
//! gRPC calls use curl, to be independent of Coffer's channels. They are reported as skipped if curl lacks HTTP/2.

use anyhow::Context;
use coffer_tests::cluster::READY_LIMIT;
use coffer_tests::data::{create, csv};
use coffer_tests::http::{StreamLoad, client};
use coffer_tests::mysql::Sql;
use coffer_tests::{Cluster, Node, Outcome, eventually};
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

/// The nodes that serve each service of `proto/proto`.
const SERVED_BY: [(&str, &[&str]); 29] = [
    ("Agent", &["be-1"]),
    ("Batches", &["broker-1"]),
    ("Broker", &["broker-1"]),
    ("Checksums", &["be-1"]),
    ("Continuations", &["be-1"]),
    ("Copies", &["be-1"]),
    ("Files", &["be-1"]),
    ("Frontend", &["fe-1"]),
    ("Handover", &["fe-1"]),
    ("History", &["fe-1"]),
    ("Leader", &["fe-1"]),
    ("Links", &["fe-1", "be-1", "broker-1"]),
    ("Objects", &["broker-1"]),
    ("OpenLoads", &["fe-1"]),
    ("Options", &["be-1", "broker-1"]),
    ("Origins", &["be-1"]),
    ("Pace", &["be-1"]),
    ("Peer", &["fe-1"]),
    ("Queries", &["fe-1"]),
    ("RaftMailbox", &["fe-1"]),
    ("Recovery", &["be-1"]),
    ("Replicas", &["be-1"]),
    ("Resume", &["be-1"]),
    ("RowCounts", &["be-1"]),
    ("SetAsideRows", &["be-1"]),
    ("Tablets", &["be-1"]),
    ("Upkeep", &["be-1"]),
    ("Uploads", &["broker-1"]),
    ("Versions", &["be-1"]),
];
const WRONG: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Maximum attempts per call, because curl can miss a response that arrives before it has sent the whole request.
const TRIES: usize = 20;

/// An empty gRPC message, and the header of one that claims to be 2 GiB long.
const EMPTY: [u8; 5] = [0; 5];
const HUGE: [u8; 5] = [0, 0x7f, 0xff, 0xff, 0xff];
/// The key derivation context of the RPC token.
const RPC_TOKEN_CONTEXT: &str = "coffer 2026-11 token of calls between processes";
/// The HTTP/2 connection preface, followed by an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Number of random invalid inputs sent to each port. `AT_ONCE` of them are sent concurrently.
const ROUNDS: u64 = 240;
const AT_ONCE: u64 = 8;
/// Maximum memory growth of a process while it receives the invalid inputs, in KiB.
const GROWTH_KIB: u64 = 256 << 10;

/// Every method of every service: the node that serves it, its path, and whether its request is a stream.
fn calls() -> anyhow::Result<Vec<(&'static str, String, bool)>> {
    let mut calls = vec![("be-1", "arrow.flight.protocol.FlightService/DoGet".to_owned(), false)];
    let mut seen = std::collections::BTreeSet::new();
    for file in std::fs::read_dir(coffer_tests::crate_dir().join("../proto/proto"))? {
        let (text, mut service) = (std::fs::read_to_string(file?.path())?, String::new());
        for line in text.lines() {
            if let Some(name) = line.strip_prefix("service ") {
                service = name.trim_end_matches([' ', '{']).to_owned();
                seen.insert(service.clone());
            } else if let Some((method, rest)) = line.strip_prefix("  rpc ").and_then(|rest| rest.split_once('(')) {
                let by = SERVED_BY.iter().find(|(known, _)| *known == service);
                let (_, nodes) = by.with_context(|| format!("who serves {service}? say so in SERVED_BY"))?;
                let (path, streams) = (format!("coffer.v1.{service}/{method}"), rest.starts_with("stream "));
                calls.extend(nodes.iter().map(|node| (*node, path.clone(), streams)));
            }
        }
    }
    anyhow::ensure!(seen.len() == SERVED_BY.len(), "{seen:?}");
    Ok(calls)
}

/// Make a gRPC call with this message. Returns the response headers and body; `None` if curl cannot make the call.
async fn call(address: &str, method: &str, agent: Option<&str>, message: [u8; 5]) -> anyhow::Result<Option<String>> {
    for _ in 0..TRIES {
        match call_once(address, method, agent, message).await? {
            Some(answer) if answer.is_empty() => {}
            answer => return Ok(answer),
        }
    }
    Ok(Some(String::new()))
}

async fn call_once(
    address: &str,
    method: &str,
    agent: Option<&str>,
    message: [u8; 5],
) -> anyhow::Result<Option<String>> {
    let mut command = Command::new("curl");
    command.args(["-sS", "-i", "--max-time", "30", "--http2-prior-knowledge", "-H", "content-type: application/grpc"]);
    command.args(["-H", "te: trailers", "--data-binary", "@-"]);
    if let Some(agent) = agent {
        command.args(["-A", agent]);
    }
    command.arg(format!("http://{address}/{method}"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(&message).await?;
    }
    let output = child.wait_with_output().await?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout).into_owned(), String::from_utf8_lossy(&output.stderr));
    if err.contains("doesn't support") || err.contains("not supported") {
        coffer_stdx::testing::not_installed("curl with HTTP/2");
        return Ok(None);
    }
    Ok(Some(out))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_grpc_service_requires_the_cluster_secret() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let secret = std::fs::read_to_string(cluster.dir().join("cluster.secret"))?;
    let secret = secret.trim();
    let with = |text: &str| format!("coffer/{text} tonic/0");
    for (node, method, _) in calls()? {
        let address = &cluster.node(node).grpc;
        for agent in [None, Some("coffer/"), Some(&*with(WRONG)), Some(&*with(secret)), Some(secret)] {
            let Some(answer) = call(address, &method, agent, EMPTY).await? else { return Ok(()) };
            let told = answer.to_ascii_lowercase();
            assert!(told.contains("grpc-status: 16"), "{node} {method} as {agent:?}: {answer}");
            assert!(!answer.contains(secret), "{answer}");
        }
    }
    for (node, method) in [("broker-1", "no.such/Service"), ("fe-1", "grpc.reflection.v1.ServerReflection/X")] {
        let answer =
            call(&cluster.node(node).grpc, method, None, EMPTY).await?.unwrap_or_default().to_ascii_lowercase();
        assert!(answer.contains("grpc-status: 12") || answer.contains("grpc-status: 16"), "{answer}");
    }
    // The cluster's own processes can still communicate.
    cluster.sql().run("CREATE DATABASE d").await?;
    cluster.sql().run(&create("d.t", 2, 1)).await?;
    cluster.sql().run("INSERT INTO d.t SELECT * FROM d.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_messages_are_rejected_without_waiting_for_them() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let secret = std::fs::read_to_string(cluster.dir().join("cluster.secret"))?;
    let token = blake3::Hash::from_bytes(blake3::derive_key(RPC_TOKEN_CONTEXT, secret.trim().as_bytes())).to_hex();
    let agent = format!("coffer/{token} tonic/0");
    // Skip streaming methods: their services read the messages themselves, with the same size limit.
    for (node, method, _) in calls()?.into_iter().filter(|(_, _, streams)| !streams) {
        let Some(answer) = call(&cluster.node(node).grpc, &method, Some(&agent), HUGE).await? else { return Ok(()) };
        assert!(answer.to_ascii_lowercase().contains("grpc-status: 11"), "{node} {method}: {answer}");
    }
    Ok(())
}

/// Restart a node with this secret file and `trust_network` setting.
async fn restart(node: &Node, secret: &Path, trust_network: bool) -> Outcome {
    let mut config: toml::Table = std::fs::read_to_string(&node.config)?.parse()?;
    config.insert("cluster_secret_file".to_owned(), secret.display().to_string().into());
    config.insert("trust_network".to_owned(), trust_network.into());
    std::fs::write(&node.config, config.to_string())?;
    let ended = node.stop().await?;
    anyhow::ensure!(ended.success(), "{} ended with {ended}: {}", node.name, node.log_tail());
    node.start()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_secret_is_rotated_by_a_rolling_restart() -> Outcome {
    let cluster = Cluster::builder().backends(2).start().await?;
    let old = cluster.dir().join("cluster.secret");
    let new = cluster.dir().join("other.secret");
    std::fs::write(&new, WRONG)?;
    std::fs::set_permissions(&new, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let mut root = cluster.sql();
    root.run("CREATE DATABASE d").await?;
    root.run(&create("d.t", 2, 2)).await?;
    let location = cluster.location("r");
    root.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    let mut rows = 0_u64;
    for (secret, trust_network) in [(&old, true), (&new, true), (&new, false)] {
        for name in ["broker-1", "be-1", "be-2", "fe-1"] {
            restart(cluster.node(name), secret, trust_network).await?;
            // A load exercises backend-to-backend calls, and a listing exercises the broker.
            rows += 10;
            let wanted = rows.to_string();
            eventually("all processes work together", READY_LIMIT, || async {
                let label = format!("rows_{rows}");
                let load = StreamLoad::new(cluster.frontend(), "d", "t").header("label", &label);
                let _ = load.send(csv(1, rows, 10)).await?;
                let seen = cluster.sql().scalar("SELECT count(*) FROM d.t").await?;
                anyhow::ensure!(seen == wanted, "{seen} rows after {name}, not {wanted}");
                cluster.sql().run("SHOW SNAPSHOT ON r").await
            })
            .await?;
        }
        let broker = &cluster.node("broker-1").grpc;
        let Some(answer) = call(broker, "coffer.v1.Broker/Ping", None, EMPTY).await? else { continue };
        assert_eq!(answer.to_ascii_lowercase().contains("grpc-status: 16"), !trust_network, "{answer}");
    }
    Ok(())
}

/// Send bytes to a port and return the response, up to a size limit or until the peer closes.
async fn send_raw(address: &str, bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await?;
    // Ignore write errors, because the peer may close the connection at the first invalid byte.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut answer = Vec::new();
    let mut limited = stream.take(64 << 10);
    let _ = tokio::time::timeout(std::time::Duration::from_secs(60), limited.read_to_end(&mut answer))
        .await
        .with_context(|| format!("{address} keeps the connection of a stranger"))?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_protocol_closes_the_connection_without_harm() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let large = [&[0xff_u8, 0xff, 0xff, 1][..], &[b'x'; 70_000]].concat();
    let words: [&[u8]; 5] =
        [b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x16\x03\x01\x02\x00\x01", b"\0\0\0\0", &large, b""];
    for name in ["fe-1", "be-1", "broker-1"] {
        let node = cluster.node(name);
        for port in [&node.grpc, &node.http, &node.mysql].into_iter().filter(|port| !port.is_empty()) {
            for word in words {
                let answer = String::from_utf8_lossy(&send_raw(port, word).await?).into_owned();
                assert!(!answer.contains("data_dir") && !answer.contains("test-secret"), "{name} {port}: {answer}");
            }
        }
        assert!(send_raw(&node.grpc, words[0]).await?.is_empty(), "{name} tells its gRPC port nothing");
    }
    cluster.until_alive().await
}

fn packet(number: u8, payload: &[u8]) -> Vec<u8> {
    let [low, middle, high, _] = (payload.len() as u32).to_le_bytes();
    [&[low, middle, high, number][..], payload].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_input_is_size_limited_on_every_port() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    for name in ["fe-1", "be-1", "broker-1"] {
        for head in ["x: y\r\n".repeat(2_000), format!("x: {}\r\n", "y".repeat(600_000))] {
            let request = format!("GET /api/health HTTP/1.1\r\nHost: x\r\n{head}\r\n");
            let answer = send_raw(&cluster.node(name).http, request.as_bytes()).await?;
            assert!(answer.starts_with(b"HTTP/1.1 431"), "{name}: {}", String::from_utf8_lossy(&answer));
        }
        // The HTTP/2 settings announce a header size limit of 16 KiB.
        let settings = send_raw(&cluster.node(name).grpc, PREFACE).await?;
        assert!(settings.windows(6).any(|setting| setting == [0_u8, 6, 0, 0, 0x40, 0]), "{name}: {settings:?}");
    }
    // Before login, a packet over 64 KiB is rejected with error 1153.
    let answer = send_raw(&cluster.frontend().mysql, &packet(1, &[0; 70_000])).await?;
    assert!(answer.windows(3).any(|part| part == [0xff_u8, 0x81, 0x04]), "{}", String::from_utf8_lossy(&answer));
    Ok(())
}

/// A prefix for fuzz inputs to a port, and fragments that are meaningful in its protocol.
type FuzzCorpus = (Vec<u8>, Vec<Vec<u8>>);

fn http_corpus() -> FuzzCorpus {
    let words = [
        "GET /metrics HTTP/1.1\r\n",
        "GET /api/ready HTTP/1.1\r\n",
        "PUT /api/d/t/_stream_load HTTP/1.1\r\n",
        "PUT /api/d/_stream_load_2pc HTTP/1.1\r\n",
        "Host: h\r\n",
        "Authorization: Basic cm9vdDo=\r\n",
        "Content-Length: 3\r\n",
        "Content-Length: 99999999999999999999\r\n",
        "Transfer-Encoding: chunked\r\n",
        "columns: id, x = ((\r\n",
        "format: json\r\n",
        "txn_id: -1\r\n",
        "ffffffffffffffff\r\n",
        "\r\n",
    ];
    (Vec::new(), words.map(|word| word.as_bytes().to_vec()).to_vec())
}

fn grpc_corpus() -> FuzzCorpus {
    // HEADERS, RST_STREAM, PING, GOAWAY, WINDOW_UPDATE and CONTINUATION frames, all malformed or out of context.
    let frames = [1, 3, 6, 7, 8, 9].map(|kind| vec![0, 0, 8, kind, 4, 0, 0, 0, 1, 0x82, 0x87, 0, 1, 2, 3, 4, 5]);
    (PREFACE.to_vec(), frames.to_vec())
}

/// A login as root, which has no password, and MySQL commands to follow it.
fn mysql_corpus() -> FuzzCorpus {
    let capabilities: u32 = (1 << 9) | (1 << 15) | (1 << 19);
    let login = [&capabilities.to_le_bytes()[..], &[0; 28], b"root\0\0mysql_native_password\0"].concat();
    let commands: [&[u8]; 7] = [
        b"\x03SHOW DATABASES",
        b"\x03SELECT '",
        b"\x16SELECT ? + 1",
        b"\x17\x01\0\0\0\x01\x01\0\0\0\0\x01\xfd\0\xff",
        b"\x18\x01\0\0\0\0\0long",
        b"\x1c\x01\0\0\0\xff\xff\xff\xff",
        b"\x04t\0%",
    ];
    (packet(1, &login), commands.map(|command| packet(0, command)).to_vec())
}

/// The prefix followed by a mix of fragments and random bytes, determined by `number`.
fn fuzz_input((beginning, words): &FuzzCorpus, number: u64) -> Vec<u8> {
    let mut random = blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof();
    let mut below = |limit: usize| {
        let mut byte = [0_u8];
        random.fill(&mut byte);
        usize::from(byte[0]) % limit
    };
    let mut bytes = beginning.clone();
    for _ in 0..below(12) {
        if below(3) > 0 {
            bytes.extend_from_slice(&words[below(words.len())]);
        } else {
            (0..below(200)).for_each(|_| bytes.push(below(256) as u8));
        }
    }
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_input_neither_crashes_a_process_nor_grows_its_memory() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut root = cluster.sql();
    root.run("CREATE DATABASE d").await?;
    root.run(&create("d.t", 2, 1)).await?;
    for node in cluster.nodes() {
        let before = (node.pid(), node.memory_kib("VmHWM")?);
        let ports = [(&node.http, http_corpus()), (&node.grpc, grpc_corpus()), (&node.mysql, mysql_corpus())];
        for (port, words) in ports.iter().filter(|(port, _)| !port.is_empty()) {
            for first in (0..ROUNDS).step_by(AT_ONCE as usize) {
                let numbers = first..first + AT_ONCE;
                let tries = numbers.map(|number| async move { send_raw(port, &fuzz_input(words, number)).await });
                for answer in futures::future::try_join_all(tries).await? {
                    let text = String::from_utf8_lossy(&answer);
                    assert!(!text.contains("test-secret"), "{} {port}: {text}", node.name);
                }
            }
        }
        let grown = node.memory_kib("VmHWM")?.saturating_sub(before.1);
        assert!(node.exited().is_none() && node.pid() == before.0 && grown < GROWTH_KIB, "{}: {grown} KiB", node.name);
        let log = std::fs::read_to_string(&node.log)?;
        assert!(!log.contains("panicked at"), "{}", node.log_tail());
    }
    StreamLoad::new(cluster.frontend(), "d", "t").header("label", "sense").must_succeed(csv(1, 0, 50)).await?;
    cluster.until_alive().await
}

async fn status(node: &Node, path: &str, header: Option<(&str, &str)>) -> anyhow::Result<u16> {
    let mut request = client()?.get(format!("http://{}{path}", node.http));
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    Ok(request.send().await?.status().as_u16())
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_require_an_account_or_the_metrics_token() -> Outcome {
    let off = "metrics_public = false";
    let cluster = Cluster::builder().config("be", off).config("broker", off).start().await?;
    let file = cluster.dir().join("cluster.secret").display().to_string();
    let program = coffer_tests::node::program("cofferctl")?;
    let printed = Command::new(program).args(["secret", "metrics-token", "--of", &file]).output().await?;
    let token = String::from_utf8(printed.stdout)?.trim().to_owned();
    let bearer = |token: &str| format!("Bearer {token}");
    for name in ["fe-1", "be-1", "broker-1"] {
        let node = cluster.node(name);
        let secret = std::fs::read_to_string(&file)?;
        for wrong in [bearer(WRONG), bearer(secret.trim()), bearer(""), "Basic eDp5".to_owned()] {
            assert_eq!(status(node, "/metrics", Some(("Authorization", &wrong))).await?, 401, "{name}");
        }
        assert_eq!(status(node, "/metrics", None).await?, 401, "{name}");
        assert_eq!(status(node, "/metrics", Some(("Authorization", &bearer(&token)))).await?, 200, "{name}");
        assert_eq!(status(node, "/api/health", None).await?, 200, "{name}");
        // A frontend redirects to the console's login, and connectors probe a backend here.
        let root = match name {
            "fe-1" => 303,
            "be-1" => 200,
            _ => 404,
        };
        assert_eq!(status(node, "/", None).await?, root, "{name}");
    }
    // SQL accounts also work on a backend's HTTP pages, but not on a broker's, which has no frontend to check them.
    cluster.sql().run("CREATE USER eve IDENTIFIED BY 'sesam'").await?;
    for (name, user, password, wanted) in [
        ("be-1", "eve", "sesam", 200),
        ("be-1", "eve", "x", 401),
        ("be-1", "nobody", "", 401),
        ("broker-1", "eve", "sesam", 401),
    ] {
        let url = format!("http://{}/metrics", cluster.node(name).http);
        let answer = client()?.get(url).basic_auth(user, Some(password)).send().await?;
        assert_eq!(answer.status().as_u16(), wanted, "{name} {user}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn filtered_rows_are_shown_only_to_accounts_that_may_load() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut root = cluster.sql();
    root.run("CREATE DATABASE d").await?;
    root.run(&create("d.t", 2, 1)).await?;
    for user in ["loader", "reader"] {
        root.run(&format!("CREATE USER {user} IDENTIFIED BY 'p'")).await?;
    }
    root.run("GRANT LOAD ON d.t TO loader").await?;
    root.run("GRANT SELECT ON *.* TO reader").await?;
    let load = StreamLoad::new(cluster.frontend(), "d", "t").as_user("loader", "p");
    let answer = load.header("max_filter_ratio", "1").send("no number|hidden row\n").await?;
    let url = answer["ErrorURL"].as_str().with_context(|| answer.to_string())?;
    let elsewhere = format!("http://{}/api/_load_error_log?file=../be-1.log", cluster.node("be-1").http);
    for (url, login, wanted) in [
        (url, None, 401),
        (url, Some(("loader", "x")), 401),
        (url, Some(("reader", "p")), 401),
        (url, Some(("loader", "p")), 200),
        (elsewhere.as_str(), None, 401),
        (elsewhere.as_str(), Some(("reader", "p")), 404),
    ] {
        let mut request = client()?.get(url);
        if let Some((user, password)) = login {
            request = request.basic_auth(user, Some(password));
        }
        let answer = request.send().await?;
        let (status, text) = (answer.status().as_u16(), answer.text().await?);
        assert_eq!((status, text.contains("hidden row")), (wanted, wanted == 200), "{login:?}: {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_require_an_account_with_the_privilege() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut root = cluster.sql();
    root.run("CREATE DATABASE d").await?;
    root.run(&create("d.t", 2, 1)).await?;
    root.run("CREATE USER eve IDENTIFIED BY 'sesam'").await?;
    for (name, login, wanted) in [
        ("fe-1", None, 401),
        ("fe-1", Some(("root", "wrong")), 401),
        ("fe-1", Some(("nobody", "")), 401),
        ("fe-1", Some(("eve", "sesam")), 403),
        ("be-1", None, 401),
        ("be-1", Some(("root", "wrong")), 401),
        ("be-1", Some(("nobody", "")), 401),
        ("be-1", Some(("eve", "sesam")), 401),
    ] {
        let url = format!("http://{}/api/d/t/_stream_load", cluster.node(name).http);
        let mut request = client()?.put(url).header("column_separator", "|").body("1|1\n");
        if let Some((user, password)) = login {
            request = request.basic_auth(user, Some(password));
        }
        let answer = request.send().await?;
        let (status, text) = (answer.status().as_u16(), answer.text().await?);
        assert_eq!(status, wanted, "{name} {login:?}: {text}");
        assert!(!text.contains("Success"), "{name} {login:?}: {text}");
    }
    let count = root.table("SELECT count(*) FROM d.t").await?;
    assert_eq!(count, [["0"]]);
    let mut wrong = Sql::new(&cluster.frontend().mysql).as_user("root", "wrong");
    assert_eq!(wrong.error("SELECT 1").await?.code, 1045);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_without_a_secret_serves_only_this_machine() -> Outcome {
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data").display().to_string();
    for (program, text) in [
        (
            "coffer-fe",
            format!(
                "meta_dir = '{data}'\nmysql_listen = '127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ngrpc_listen = '0.0.0.0:0'"
            ),
        ),
        ("coffer-be", format!("data_dirs = ['{data}']\nhttp_listen = '127.0.0.1:0'\ngrpc_listen = '0.0.0.0:0'")),
        ("coffer-broker", "http_listen = '127.0.0.1:0'\nlisten = '0.0.0.0:0'".to_owned()),
    ] {
        let config = dir.path().join("config.toml");
        std::fs::write(&config, text)?;
        let mut command = Command::new(coffer_tests::node::program(program)?);
        let ended = command.arg("--config").arg(&config).kill_on_drop(true).output();
        let ended = tokio::time::timeout(std::time::Duration::from_secs(60), ended).await??;
        let said = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert_eq!(ended.status.code(), Some(2), "{program}: {said}");
        assert!(said.contains("cofferctl secret new") && said.contains("trust_network"), "{program}: {said}");
        assert!(!std::path::Path::new(&data).exists(), "{program} left something behind");
    }
    Ok(())
}
