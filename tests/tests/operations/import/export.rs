//! `cofferctl export` to Coffer, and to doubles of Doris and StarRocks that store their rows in Coffer.

use super::double::{Answer, Double, rows};
use super::from_coffer::TABLES;
use super::from_doubles::{DORIS, STARROCKS};
use super::{Importer, assert_table, run_all};
use anyhow::{Context, Result};
use coffer_tests::{Cluster, Outcome, Sql};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The HTTP port of a Doris or StarRocks frontend.
struct HttpDouble {
    product: &'static str,
    mysql: String,
    backend: String,
    labels_expired: AtomicBool,
}

impl HttpDouble {
    async fn answer(&self, mut stream: TcpStream) -> Outcome {
        let (mut reader, mut head) = (BufReader::new(&mut stream), String::new());
        while reader.read_line(&mut head).await? > 2 {}
        let path = head.split(' ').nth(1).context("no path")?;
        let mut status = "200 OK".to_owned();
        let body = if let Some((_, label)) = path.split_once("/get_load_state?label=") {
            // `GetStreamLoadState.java` of Doris wraps the state in `data`.
            let loads =
                Sql::new(&self.mysql).query(&format!("SHOW TRANSACTION FROM copy WHERE label = '{label}'")).await?;
            let load = loads.first().filter(|_| !self.labels_expired.load(Ordering::SeqCst));
            let state = load.map_or("UNKNOWN", |load| load.get("TransactionStatus"));
            if self.product == DORIS { json!({"code": 0, "data": state}) } else { json!({"state": state}) }
        } else if head.contains("expect: 100-continue") {
            status = format!("307 Temporary Redirect\r\nLocation: http://root:@{}{path}", self.backend);
            json!({})
        } else {
            // `LoadAction.java` of both frontends requires the header.
            json!({"status": "FAILED", "msg": "no Expect header"})
        };
        Ok(stream.write_all(format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}").as_bytes()).await?)
    }
}

fn foreign(sql: &str, product: &str, http_port: &str) -> Answer {
    match sql {
        _ if sql.contains("@@version_comment") => rows("version product", &[&["8.0.33", product]]),
        "SELECT current_version()" => rows("v", &[&[product]]),
        "SHOW FRONTENDS" => rows("HttpPort", &[&[http_port]]),
        _ if ["EXPLAIN", "SHOW TRANSACTION", "history_retention"].iter().any(|text| sql.contains(text)) => {
            Answer::Error("only Coffer has this")
        }
        _ if product == DORIS && sql.contains("PRIMARY KEY") => Answer::Error("syntax error"),
        _ if product == STARROCKS && (sql.contains("datetime(") || sql.contains("AUTO PARTITION")) => {
            Answer::Error("syntax error")
        }
        _ if product == STARROCKS => Answer::RelayAs(sql.replace("datetime", "datetime(6)")),
        _ => Answer::Relay,
    }
}

async fn source() -> Result<Cluster> {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.events (k INT, at DATETIME(6), j JSON, m MAP<INT, ARRAY<DATE>>) DUPLICATE KEY(k) \
         DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('history_retention' = '0')",
        r#"INSERT INTO d.events VALUES (1, '2024-01-01 23:59:59.7', '{"a":"\\n"}', '{1:["2024-02-29", null]}'),
           (2, NULL, NULL, NULL), (3, NULL, '[]', '{}'), (4, NULL, NULL, NULL)"#,
    ];
    run_all(&mut sql, &statements).await?;
    for (name, definition, rows) in TABLES {
        sql.run(&format!("CREATE TABLE d.{name} {definition}")).await?;
        sql.run(&format!("INSERT INTO d.{name} VALUES {rows}")).await?;
    }
    Ok(cluster)
}

async fn assert_copied(sql: &mut Sql, tables: usize) -> Outcome {
    let names = sql.table("SHOW TABLES FROM copy").await?.concat();
    assert_eq!(names.len(), tables);
    for name in names {
        let [copy, original] = ["copy", "d"].map(|database| format!("SELECT * FROM {database}.{name} ORDER BY 1"));
        assert_eq!(sql.table(&copy).await?, sql.table(&original).await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_exported_to_coffer() -> Outcome {
    let cluster = source().await?;
    let exporter = Importer { verb: "export", ..Importer::new(&cluster.frontend().mysql, &cluster)? };
    exporter.run("--database d --to-database copy --dry-run", 0).await?;
    assert!(cluster.sql().query("SHOW DATABASES LIKE 'copy'").await?.is_empty());
    for _ in 0..2 {
        exporter.run("--database d --to-database copy", 0).await?;
    }
    assert_table(&exporter.run("--database d", 2).await?["events"], "refused", &["already has 4 rows"]);
    assert_copied(&mut cluster.sql(), 6).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_against_doris_or_starrocks_loads_nothing_twice() -> Outcome {
    let cluster = source().await?;
    let mysql = &cluster.frontend().mysql;
    for product in [DORIS, STARROCKS] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port().to_string();
        let backend = cluster.of("be").next().context("no backend")?.http.clone();
        let http = Arc::new(HttpDouble { product, mysql: mysql.clone(), backend, labels_expired: true.into() });
        let serving = Arc::clone(&http);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                serving.answer(stream).await.expect("the HTTP double answers");
            }
        });
        let double = Double::start(mysql, move |sql| foreign(sql, product, &port)).await?;
        let exporter = Importer { verb: "export", to: double.address.clone(), ..Importer::new(mysql, &cluster)? };
        let options = "--database d --to-database copy --chunk-rows 2";
        let report = exporter.run(options, 3).await?;
        assert_table(&report["nested"], "refused", &["VARBINARY"]);
        assert_table(&report["events"], "equal", &["history_retention is dropped"]);

        // Remove the records of all loads, as if the export had died before it wrote them.
        let journal = exporter.dir.path().join("coffer-export-copy/journal.jsonl");
        let text = std::fs::read_to_string(&journal)?;
        std::fs::write(
            &journal,
            text.split_inclusive('\n').filter(|line| !line.contains("loaded")).collect::<String>(),
        )?;
        assert_table(&exporter.run(options, 2).await?["events"], "refused", &["known to have loaded 0"]);
        http.labels_expired.store(false, Ordering::SeqCst);
        assert_table(&exporter.run(options, 3).await?["events"], "equal", &[]);
        http.labels_expired.store(true, Ordering::SeqCst);
        assert_table(&exporter.run(options, 3).await?["events"], "equal", &[]);
        assert_copied(&mut cluster.sql(), 5).await?;
        cluster.sql().run("DROP DATABASE copy FORCE").await?;
    }
    Ok(())
}
