//! Stream load over HTTP: responses, labels, filtered rows, formats, and real curl commands.

use anyhow::ensure;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{StreamLoad, get};
use coffer_tests::{Cluster, Outcome, eventually};
use std::time::Duration;

async fn with_table() -> anyhow::Result<Cluster> {
    let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 1)).await?;
    sql.run(
        "CREATE TABLE d.small (k INT NOT NULL, v VARCHAR(10), n DECIMAL(6,2)) DUPLICATE KEY(k)
         DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES (\"replication_num\" = \"1\")",
    )
    .await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_counts_rows_and_a_label_loads_once() -> Outcome {
    let cluster = with_table().await?;
    let load = StreamLoad::new(cluster.frontend(), "d", "t").header("label", "one");
    let answer = load.must_succeed(csv(1, 0, 1_000)).await?;
    for (field, wanted) in [("NumberTotalRows", 1_000), ("NumberLoadedRows", 1_000), ("NumberFilteredRows", 0)] {
        assert_eq!(answer[field], wanted, "{answer}");
    }
    assert_eq!(answer["Label"], "one");
    assert!(answer["TxnId"].is_number() && answer["LoadBytes"].as_u64() > Some(10_000), "{answer}");

    let again = load.send(csv(1, 0, 1_000)).await?;
    assert_eq!((&again["Status"], &again["ExistingJobStatus"]), (&"Label Already Exists".into(), &"FINISHED".into()));
    let mut sql = cluster.sql();
    assert_eq!(fingerprint(&mut sql, "d.t").await?[0], "1000");
    assert!(sql.scalar("SELECT count(*) FROM d.t WHERE note IS NULL").await?.parse::<u64>()? > 50);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_rows_fail_a_load_unless_they_are_allowed() -> Outcome {
    let cluster = with_table().await?;
    let body = "1|a|1.00\n2|b\nx|c|1.00\n4|this is far too long|1.00\n|e|1\n6|f|6.5\n";
    let load = StreamLoad::new(cluster.frontend(), "d", "small").header("label", "bad");
    let answer = load.send(body).await?;
    assert_eq!(answer["Status"], "Fail", "{answer}");
    assert_eq!(cluster.sql().scalar("SELECT count(*) FROM d.small").await?, "0");

    let answer = load.clone().header("max_filter_ratio", "0.8").send(body).await?;
    assert_eq!(answer["Status"], "Success", "{answer}");
    assert_eq!((&answer["NumberLoadedRows"], &answer["NumberFilteredRows"]), (&2.into(), &4.into()), "{answer}");
    assert_eq!(answer["NumberTotalRows"], 6);
    let rows = cluster.sql().table("SELECT k, v, n FROM d.small ORDER BY k").await?;
    assert_eq!(rows, [["1", "a", "1.00"], ["6", "f", "6.50"]]);
    if let Some(url) = answer["ErrorURL"].as_str() {
        let text = coffer_tests::http::client()?.get(url).basic_auth("root", Some("")).send().await?.text().await?;
        assert!(text.contains('x'), "{text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_objects_are_reported() -> Outcome {
    let cluster = with_table().await?;
    let frontend = cluster.frontend();
    for (database, table, named) in [("d", "nothing", "nothing"), ("nowhere", "t", "nowhere")] {
        let answer = StreamLoad::new(frontend, database, table).send("1|2|3\n").await?;
        assert_eq!(answer["Status"], "Fail", "{answer}");
        assert!(answer["Message"].as_str().unwrap_or_default().contains(named), "{answer}");
    }
    let denied = StreamLoad::new(frontend, "d", "small").as_user("root", "wrong").send("1|a|1\n").await;
    let text = format!("{denied:?}");
    assert!(text.contains("401") || text.contains("Fail") || text.contains("denied"), "{text}");
    assert_eq!(cluster.sql().scalar("SELECT count(*) FROM d.small").await?, "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_loads_as_users_write_it() -> Outcome {
    let cluster = with_table().await?;
    let file = cluster.dir().join("data.csv");
    std::fs::write(&file, csv(5, 0, 20_000))?;
    let url = format!("http://{}/api/d/t/_stream_load", cluster.frontend().http);
    let output = tokio::process::Command::new("curl")
        .args(["--silent", "--show-error", "--location-trusted", "-u", "root:", "-H", "Expect:100-continue"])
        .args(["-H", "label:curl", "-H", "column_separator:|", "-T"])
        .arg(&file)
        .arg(&url)
        .output()
        .await?;
    let answer: serde_json::Value =
        serde_json::from_slice(&output.stdout).map_err(|error| anyhow::anyhow!("{error}: {output:?}"))?;
    assert_eq!(answer["Status"], "Success", "{answer}");
    assert_eq!(answer["NumberLoadedRows"], 20_000);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn json_lines_and_arrays_become_rows() -> Outcome {
    let cluster = with_table().await?;
    let load = StreamLoad::new(cluster.frontend(), "d", "small").header("format", "json");
    let lines = "{\"k\": 1, \"v\": \"a|\\n\\u00e9\", \"n\": 1.5}\n\n{\"n\": null, \"K\": 2, \"other\": {\"x\": []}}\n";
    let answer = load.must_succeed(lines).await?;
    assert_eq!((&answer["NumberTotalRows"], &answer["NumberLoadedRows"]), (&2.into(), &2.into()), "{answer}");
    let outer = load.clone().header("strip_outer_array", "true");
    outer.must_succeed("[\n {\"k\": 3,\n  \"v\": \"],{\"},\n {\"k\": \"4\", \"n\": \"2.25\"}\n]\n").await?;
    let deep = "{\"data\": [{\"id\": 5, \"tags\": [\"x\", \"y\"]}, {\"id\": 6}]}";
    let placed = outer
        .clone()
        .header("json_root", "$.data")
        .header("jsonpaths", "[\"$.tags[1]\", \"$.id\"]")
        .header("columns", "v, k");
    placed.must_succeed(deep).await?;
    let rows = cluster.sql().table("SELECT k, v, n FROM d.small ORDER BY k").await?;
    let wanted = [
        ["1", "a|\né", "1.50"],
        ["2", "NULL", "NULL"],
        ["3", "],{", "NULL"],
        ["4", "NULL", "2.25"],
        ["5", "y", "NULL"],
        ["6", "NULL", "NULL"],
    ];
    assert_eq!(rows, wanted);

    // Invalid documents are counted as filtered and shown verbatim.
    let bad = "{\"k\": 7}\n{\"k\": }\n[]\n{\"v\": \"no key\"}\n";
    let answer = load.send(bad).await?;
    assert_eq!((&answer["Status"], &answer["NumberFilteredRows"]), (&"Fail".into(), &3.into()), "{answer}");
    let answer = load.clone().header("max_filter_ratio", "0.75").send(bad).await?;
    assert_eq!((&answer["Status"], &answer["NumberLoadedRows"]), (&"Success".into(), &1.into()), "{answer}");
    let url = answer["ErrorURL"].as_str().unwrap_or_default();
    let text = coffer_tests::http::client()?.get(url).basic_auth("root", Some("")).send().await?.text().await?;
    assert!(text.contains("document 2: not JSON") && text.contains("{\"v\": \"no key\"}"), "{text}");
    for (header, value, named) in [
        ("jsonpaths", "$.k", "jsonpaths"),
        ("json_root", "data", "'data' is no JSON path"),
        ("partial_columns", "true", "partial_columns"),
    ] {
        let answer = load.clone().header(header, value).send("{\"k\": 8}\n").await?;
        let message = answer["Message"].as_str().unwrap_or_default();
        assert!(answer["Status"] == "Fail" && message.contains(named), "{header}: {answer}");
    }
    assert_eq!(outer.send("{\"k\": 8}\n").await?["Status"], "Fail");
    assert_eq!(cluster.sql().scalar("SELECT count(*) FROM d.small").await?, "7");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_loads_json_and_gzip_as_users_write_it() -> Outcome {
    let cluster = with_table().await?;
    let row = |k: u32| format!("{{\"k\": {k}, \"v\": \"v{}\", \"n\": {}.5}}", k % 100, k % 1_000);
    let rows: Vec<String> = (0..20_000).map(row).collect();
    let url = format!("http://{}/api/d/small/_stream_load", cluster.frontend().http);
    for (label, header, text) in [
        ("lines", "read_json_by_line:true", rows.join("\n")),
        ("array", "strip_outer_array:true", format!("[{}]", rows.join(",\n"))),
    ] {
        let mut file = cluster.dir().join(label);
        std::fs::write(&file, text)?;
        // Send one file uncompressed and the other compressed.
        let compression = if label == "lines" { "plain" } else { "gz" };
        if compression == "gz" {
            let packed = tokio::process::Command::new("gzip").arg(&file).status().await?;
            assert!(packed.success(), "gzip: {packed}");
            file.set_extension("gz");
        }
        let output = tokio::process::Command::new("curl")
            .args(["--silent", "--show-error", "--location-trusted", "-u", "root:", "-H", "Expect:100-continue"])
            .args(["-H", "format:json", "-H", header, "-H", &format!("label:{label}")])
            .args(["-H", &format!("compress_type:{compression}"), "-T"])
            .arg(&file)
            .arg(&url)
            .output()
            .await?;
        let answer: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|error| anyhow::anyhow!("{error}: {output:?}"))?;
        assert_eq!((&answer["Status"], &answer["NumberLoadedRows"]), (&"Success".into(), &20_000.into()), "{answer}");
    }
    // An invalid or truncated gzip body loads nothing.
    let packed = std::fs::read(cluster.dir().join("array.gz"))?;
    let load = StreamLoad::new(cluster.frontend(), "d", "small").header("compress_type", "gz");
    for body in [&packed[..packed.len() - 1], b"1|a|1\n"] {
        let answer = load.send(body.to_vec()).await?;
        assert_eq!(answer["Status"], "Fail", "{answer}");
        assert!(answer["Message"].as_str().unwrap_or_default().contains("compress_type"), "{answer}");
    }
    let sums = cluster.sql().table("SELECT count(*), count(DISTINCT k), max(v), sum(n) FROM d.small").await?;
    assert_eq!(sums, [["40000", "20000", "v99", "20000000.00"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_choose_rows_and_set_columns() -> Outcome {
    let cluster = with_table().await?;
    let load = StreamLoad::new(cluster.frontend(), "d", "small");
    // The third row cannot be parsed, so it counts as filtered (invalid) regardless of the `where` header.
    let chosen = load.clone().header("where", "k BETWEEN 2 AND 5 AND v <> 'c' AND n IS NOT NULL");
    let body = "1|a|1\n2|b|2\nx|y|3\n3|c|3\n4|d|\\N\n5|e|5\n6|f|6\n";
    assert_eq!(chosen.send(body).await?["Status"], "Fail");
    let answer = chosen.clone().header("max_filter_ratio", "0.4").must_succeed(body).await?;
    for (field, wanted) in
        [("NumberTotalRows", 7), ("NumberLoadedRows", 2), ("NumberFilteredRows", 1), ("NumberUnselectedRows", 4)]
    {
        assert_eq!(answer[field], wanted, "{field}: {answer}");
    }
    // One bad row of the three selected exceeds a ratio of 0.25.
    let answer = chosen.clone().header("max_filter_ratio", "0.25").send(body).await?;
    assert!(answer["Message"].as_str().unwrap_or_default().contains("1 of 3"), "{answer}");
    load.clone().header("columns", "tmp, v, k = tmp, n = '7.5'").must_succeed("10|ten\n").await?;
    let json = load.clone().header("format", "json").header("columns", "k, other, v = other, n = NULL");
    json.must_succeed("{\"k\": 11, \"other\": \"from other\", \"v\": \"unused\", \"n\": 1}\n").await?;
    let computed = load.clone().header("columns", "raw, net, k = raw * 2, v = upper(concat('a', raw)), n = net / 4");
    computed.must_succeed("20|5\n").await?;
    let zoned = load.clone().header("timezone", "+02:00").header("columns", "s, k = 41, v = from_unixtime(s, '%H:%i')");
    zoned.must_succeed("0\n").await?;
    let rows = cluster.sql().table("SELECT k, v, n FROM d.small ORDER BY k").await?;
    let wanted = [
        ["2", "b", "2.00"],
        ["5", "e", "5.00"],
        ["10", "ten", "7.50"],
        ["11", "from other", "NULL"],
        ["40", "A20", "1.25"],
        ["41", "02:00", "NULL"],
    ];
    assert_eq!(rows, wanted);
    for (header, value, part) in [
        ("where", "k > n", "a value expected at 'n'"),
        ("where", "x = 1", "Unknown column 'x'"),
        ("where", "k = 'x'", "'x' is not a value of type int"),
        ("columns", "k, v, n = to_bitmap(k)", "function 'to_bitmap' is not supported"),
        ("columns", "k, v, n = k + x", "'x' is no column of the file"),
        ("compress_type", "bz2", "use gz, lz4 or zstd"),
        ("timezone", "Mars/Base", "Mars/Base"),
        ("columns", "k, v, x = 1", "'x', which is no column of the table"),
    ] {
        let answer = load.clone().header(header, value).send("20|a|1\n").await?;
        assert_eq!(answer["Status"], "Fail", "{header}: {answer}");
        assert!(answer["Message"].as_str().unwrap_or_default().contains(part), "{header}: {answer}");
    }
    // A load that selects no rows succeeds and loads nothing.
    let answer = load.clone().header("where", "k < 0").must_succeed("20|a|1\n").await?;
    assert_eq!((&answer["NumberLoadedRows"], &answer["NumberUnselectedRows"]), (&0.into(), &1.into()), "{answer}");
    assert_eq!(cluster.sql().scalar("SELECT count(*) FROM d.small").await?, "6");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_without_a_timeout_uses_the_cluster_default() -> Outcome {
    let cluster = with_table().await?;
    cluster.sql().run("ADMIN SET FRONTEND CONFIG (\"load_timeout_s\" = \"1\")").await?;
    // A client that sends one row and then stalls.
    let (client, body) = futures::channel::mpsc::unbounded::<std::io::Result<&'static str>>();
    client.unbounded_send(Ok("1|a|1\n"))?;
    let url = format!("http://{}/api/d/small/_stream_load", cluster.node("be-1").http);
    let request = coffer_tests::http::client()?.put(url).basic_auth("root", Some("")).header("label", "slow");
    let answer = tokio::spawn(request.body(reqwest::Body::wrap_stream(body)).send());
    eventually("the load is aborted", Duration::from_secs(60), || async {
        let shown = cluster.sql().query("SHOW TRANSACTION FROM d WHERE label = \"slow\"").await?;
        ensure!(shown.first().is_some_and(|row| row.get("TransactionStatus") == "ABORTED"), "{shown:?}");
        Ok(())
    })
    .await?;
    drop(client);
    let answer = answer.await??.text().await?;
    ensure!(answer.contains("did not end within 1 s (option load_timeout_s"), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_process_reports_healthy() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(1).start().await?;
    for node in cluster.nodes() {
        let (status, text) = get(node, "/api/health").await?;
        assert!(status.is_success() && text.contains("ok"), "{}: {status} {text}", node.name);
        let (status, text) = get(node, "/metrics").await?;
        assert!(status.is_success() && text.contains("# TYPE"), "{}: {status} {text}", node.name);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_in_the_url_and_in_headers_may_be_non_ascii() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE `商店`").await?;
    sql.run(
        "CREATE TABLE `商店`.`städte` (k INT NOT NULL, `名称` VARCHAR(20)) DUPLICATE KEY(k)
         PARTITION BY RANGE(k) (PARTITION `früh` VALUES LESS THAN ('10')) DISTRIBUTED BY HASH(k) BUCKETS 1",
    )
    .await?;
    let load =
        StreamLoad::new(cluster.frontend(), "商店", "städte").header("label", "标签").header("partitions", "früh");
    let load = load.header("columns", "k, ชื่อ, 名称 = trim(ชื่อ)").header("where", "名称 = 'Köln'");
    assert_eq!(load.must_succeed("1| Köln\n2|Oslo\n").await?["Label"], "标签");
    assert_eq!(sql.table("SELECT * FROM `商店`.`städte`").await?, [["1", "Köln"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_computed_decimal_keeps_its_scale_as_text() -> Outcome {
    let cluster = with_table().await?;
    let cases = [
        ("#", "1.50"),
        ("-# * 2.0", "-3.000"),
        ("concat(abs(#), '$')", "1.50$"),
        ("CAST(# + 1 AS CHAR)", "2.50"),
        ("round(# * 2, 1)", "3.0"),
        ("if(x > 9, #, 0)", "0.00"),
        ("x * 2.0", "3"),
        ("ifnull(#, '')", "1.50"),
        ("if(x > 1, x * 2.0, 'none')", "3"),
    ];
    for (k, (expression, wanted)) in cases.into_iter().enumerate() {
        let expression = expression.replace('#', "CAST(x AS DECIMAL(5,2))");
        let columns = format!("x, k = {k}.00, v = {expression}");
        StreamLoad::new(cluster.frontend(), "d", "small").header("columns", &columns).must_succeed("1.5\n").await?;
        assert_eq!(
            cluster.sql().scalar(&format!("SELECT v FROM d.small WHERE k = {k}")).await?,
            wanted,
            "{expression}"
        );
    }
    Ok(())
}
