//! Tests real backends on loopback, driven by a mock frontend: registration, loads over HTTP and gRPC with two
//! replicas, publish, scans, restarts and a missing backend.

use crate::support::{Backend, Frontend, TABLETS, WAIT, schema};
use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use coffer_proto::v1::tablets_client::TabletsClient;
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::v1::{self, ingest_message};
use coffer_stdx::ErrorKind;
use futures::TryStreamExt;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::io::Write;
use std::sync::Arc;

fn lines(from: i32, to: i32) -> String {
    (from..to).map(|id| format!("{id}|name {id}\n")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_load_reaches_both_replicas_and_survives_a_restart() {
    let frontend = Frontend::start(&[1, 2]).await;
    let mut one = Backend::start(1).await;
    let two = Backend::start(2).await;
    frontend.greet(&[&one, &two]).await;
    let answer = one.load(&[("label", "first"), ("column_separator", "|")], lines(0, 5_000)).await;
    assert_eq!(answer["Status"], "Success", "{answer}");
    assert_eq!((&answer["NumberTotalRows"], &answer["NumberLoadedRows"]), (&5_000.into(), &5_000.into()));
    for backend in [&one, &two] {
        let mut rows = backend.scan(2, &["id", "name"], 0).await.unwrap();
        rows.sort();
        assert_eq!(rows.len(), 5_000);
        assert_eq!(rows[0], "0,name 0");
        assert_eq!(backend.scan(2, &[], 0).await.unwrap().len(), 5_000);
        assert_eq!(backend.scan(2, &["name"], 7).await.unwrap().len(), 7);
        assert_eq!(backend.scan(3, &["id"], 0).await.unwrap_err().kind(), ErrorKind::Conflict);
    }
    assert_eq!(one.scan(2, &["id"], 0).await.unwrap(), two.scan(2, &["id"], 0).await.unwrap());

    one.restart().await;
    frontend.greet(&[&one, &two]).await;
    assert_eq!(one.scan(2, &["id"], 0).await.unwrap().len(), 5_000);
    let again = one.load(&[("label", "first"), ("column_separator", "|")], lines(0, 5_000)).await;
    assert_eq!((&again["Status"], &again["ExistingJobStatus"]), (&"Label Already Exists".into(), &"FINISHED".into()));
    let report = frontend.report_of(1).await;
    assert_eq!(
        report.iter().map(|tablet| (tablet.version, tablet.rows)).fold((0, 0), |a, b| (b.0, a.1 + b.1)),
        (2, 5_000)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn filtered_rows_are_reported_and_too_many_abort_the_load() {
    let frontend = Frontend::start(&[1]).await;
    let one = Backend::start(1).await;
    frontend.greet(&[&one]).await;
    let text = "1|a\nx|b\n-5|no partition\n3|c\n";
    let answer = one.load(&[("label", "l"), ("column_separator", "|")], text).await;
    assert_eq!((&answer["Status"], &answer["NumberFilteredRows"]), (&"Fail".into(), &2.into()), "{answer}");
    assert!(answer["Message"].as_str().unwrap().contains("too many filtered rows"), "{answer}");
    assert_eq!(frontend.aborted().len(), 1);
    let ask = |password| {
        let page = reqwest::Client::new().get(answer["ErrorURL"].as_str().unwrap());
        page.basic_auth("root", Some(password)).send()
    };
    assert_eq!(ask("wrong").await.unwrap().status().as_u16(), 401);
    let log = ask("").await.unwrap().text().await.unwrap();
    assert!(log.contains("src line [x|b]") && log.contains("no partition for this row: (id=-5)"), "{log}");

    let headers = [("label", "l"), ("column_separator", "|"), ("max_filter_ratio", "0.5")];
    let answer = one.load(&headers, text).await;
    assert_eq!((&answer["Status"], &answer["NumberLoadedRows"]), (&"Success".into(), &2.into()), "{answer}");
    assert_eq!(one.scan(2, &["id"], 0).await.unwrap().len(), 2);

    let refused = one.load(&[("where", "id > 1 or id < 0")], "1\ta\n").await;
    assert_eq!(refused["Status"], "Fail", "{refused}");
    let denied = one.put("wrong", &[], "1\ta\n").await;
    assert_eq!(denied.status(), 401);
    let (health, metrics) = (one.get("/api/health").await, one.get("/metrics").await);
    assert!(health.contains("ok") && metrics.contains("coffer_be_stream_load_rows_total 2"), "{health} {metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_without_a_majority_fails_and_says_which_backend() {
    let frontend = Frontend::start(&[1, 2]).await;
    let one = Backend::start(1).await;
    let mut two = Backend::start(2).await;
    frontend.greet(&[&one, &two]).await;
    two.stop().await;
    let answer = one.load(&[("column_separator", "|")], lines(0, 10)).await;
    assert_eq!(answer["Status"], "Fail", "{answer}");
    let message = answer["Message"].as_str().unwrap();
    assert!(message.contains("1 of 2 replicas") && message.contains("backend 2"), "{message}");
    assert_eq!(frontend.aborted().len(), 1);
    frontend.task(1, Work::Discard(v1::DiscardLoads { transaction_ids: frontend.aborted() })).await.unwrap();
    assert!(one.staged().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_without_a_leader_reports_it() {
    let one = Backend::start(1).await;
    let answer = one.load(&[], "1\ta\n").await;
    assert_eq!(answer["Status"], "Fail");
    assert!(answer["Message"].as_str().unwrap().contains("has not contacted this backend"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_insert_is_routed_published_and_checked() {
    let frontend = Frontend::start(&[1, 2]).await;
    let one = Backend::start(1).await;
    let two = Backend::start(2).await;
    frontend.greet(&[&one, &two]).await;
    let rows = |ids: Vec<i32>, name: &str| {
        let names: Vec<&str> = ids.iter().map(|_| name).collect();
        let columns: Vec<ArrayRef> = vec![Arc::new(Int32Array::from(ids)), Arc::new(StringArray::from(names))];
        RecordBatch::try_new(schema().arrow(), columns).unwrap()
    };
    let ingest = async |batches: Vec<RecordBatch>| {
        let plan = frontend.plan();
        let transaction = plan.transaction_id;
        let mut messages = vec![v1::IngestMessage { kind: Some(ingest_message::Kind::Plan(plan)) }];
        messages.extend(batches.iter().map(|batch| {
            let bytes = coffer_be::load::batches::encode(batch).unwrap();
            v1::IngestMessage { kind: Some(ingest_message::Kind::Batch(bytes)) }
        }));
        let mut client = TabletsClient::new(coffer_proto::channel::connect(&two.grpc()).unwrap());
        client.ingest(tokio_stream::iter(messages)).await.map(|reply| (transaction, reply.into_inner()))
    };
    let (transaction, reply) = ingest(vec![rows(vec![1, 2, 3], "a"), rows(vec![4], "b")]).await.unwrap();
    assert_eq!(reply.rows, 4);
    assert!(reply.tablets.iter().all(|tablet| tablet.backend_ids.len() == 2), "{reply:?}");
    assert!(frontend.publish(transaction, 2).await);
    assert_eq!(one.scan(2, &["id"], 0).await.unwrap().len(), 4);

    // The leader treats backend 1 as having missed the next load, so its staged rows are discarded.
    let (missed_transaction, _) = ingest(vec![rows(vec![5, 6, 7, 8], "a")]).await.unwrap();
    assert_eq!(one.staged(), [missed_transaction]);
    let tablet = |tablet_id| v1::PublishTablet { tablet_id, version: 3, partition_id: 5, rows_expected: true };
    let publish = v1::PublishVersion {
        tablets: TABLETS.map(tablet).to_vec(),
        table_id: 4,
        schema: serde_json::to_string(&schema()).unwrap(),
        missed_transaction,
        ..v1::PublishVersion::default()
    };
    let Ok(Some(Output::Tablets(done))) = frontend.task(1, Work::Publish(publish)).await else { panic!("no answer") };
    assert_eq!((done.failures.len(), one.staged()), (TABLETS.len(), Vec::new()));
    assert_eq!(one.scan(2, &["id"], 0).await.unwrap().len(), 4);
    frontend.task(2, Work::Discard(v1::DiscardLoads { transaction_ids: vec![missed_transaction] })).await.unwrap();

    let error = ingest(vec![rows(vec![-1], "a")]).await.unwrap_err();
    assert!(error.message().contains("no partition for this row: (id=-1)"), "{error}");
    let error = ingest(vec![rows(vec![1], "longer than the twenty bytes that fit")]).await.unwrap_err();
    assert!(error.message().contains("column 'name'"), "{error}");
    assert_eq!(two.staged(), Vec::<u64>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_leader_and_a_foreign_cluster_are_refused_and_tasks_repeat() {
    let frontend = Frontend::start(&[1]).await;
    let one = Backend::start(1).await;
    frontend.greet(&[&one]).await;
    assert_eq!(frontend.try_greet(&one, "test", 0).await.unwrap_err().kind(), ErrorKind::NotLeader);
    assert_eq!(frontend.try_greet(&one, "other", 9).await.unwrap_err().kind(), ErrorKind::Conflict);
    let drop = || Work::Drop(v1::DropTablets { tablet_ids: vec![10, 11], erase: false });
    frontend.task(1, drop()).await.unwrap();
    let answer = one.load(&[("column_separator", "|")], lines(0, 10)).await;
    assert_eq!(answer["Status"], "Success", "{answer}");
    frontend.task(1, drop()).await.unwrap();
    assert_eq!(one.scan(2, &["id"], 0).await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn parquet_and_compressed_text_are_loaded_over_http() {
    let frontend = Frontend::start(&[1]).await;
    let one = Backend::start(1).await;
    frontend.greet(&[&one]).await;
    // Enough rows for several row groups and several body chunks.
    let names: Vec<String> = (0..200_000).map(|id| format!("name {id}")).collect();
    let columns: Vec<ArrayRef> =
        vec![Arc::new(Int32Array::from_iter_values(0..200_000)), Arc::new(StringArray::from(names))];
    let rows = RecordBatch::try_new(schema().arrow(), columns).unwrap();
    let (mut file, groups) = (Vec::new(), WriterProperties::builder().set_max_row_group_row_count(Some(50_000)));
    let mut writer = ArrowWriter::try_new(&mut file, rows.schema(), Some(groups.build())).unwrap();
    writer.write(&rows).unwrap();
    writer.close().unwrap();
    let parquet = [("format", "parquet")];
    let refused = one.load(&parquet, file[..file.len() - 1].to_vec()).await;
    assert!(refused["Message"].as_str().unwrap().contains("not a readable Parquet file"), "{refused}");
    let text = lines(200_000, 300_000);
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(text.as_bytes()).unwrap();
    let zstd = zstd::stream::encode_all(lines(300_000, 400_000).as_bytes(), 1).unwrap();
    let packed = |kind| [("column_separator", "|"), ("compress_type", kind)];
    for (headers, body, count) in [
        (&parquet[..], file, 200_000),
        (&packed("lz4")[..], lz4.finish().unwrap(), 100_000),
        (&packed("zstd")[..], zstd, 100_000),
    ] {
        let answer = one.load(headers, body).await;
        assert_eq!((&answer["Status"], &answer["NumberLoadedRows"]), (&"Success".into(), &count.into()), "{answer}");
    }
    let mut found = one.scan(4, &["id", "name"], 0).await.unwrap();
    found.sort_unstable();
    let mut wanted: Vec<String> = (0..400_000).map(|id| format!("{id},name {id}")).collect();
    wanted.sort_unstable();
    assert!(found == wanted, "{} rows", found.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_larger_than_its_memory_works() {
    let frontend = Frontend::start(&[1, 2]).await;
    let one = Backend::start(1).await;
    let two = Backend::start(2).await;
    frontend.greet(&[&one, &two]).await;
    // Each backend gets 11 MB of rows and has a budget of 5 MiB.
    let text = lines(0, 600_000);
    let answer = one.load(&[("column_separator", "|")], text).await;
    assert_eq!(answer["Status"], "Success", "{answer}");
    for backend in [&one, &two] {
        assert_eq!(backend.scan(2, &[], 0).await.unwrap().len(), 600_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_scans_do_not_block_other_scans() {
    let frontend = Frontend::start(&[1]).await;
    let one = Backend::start(1).await;
    frontend.greet(&[&one]).await;
    let answer = one.load(&[("column_separator", "|")], lines(0, 600_000)).await;
    assert_eq!(answer["Status"], "Success", "{answer}");
    // Open scans and leave them unread, like the waiting side of a join. Each scan exceeds its stream's flow control
    // window, and together they exceed a typical connection window.
    let connection = one.scans();
    let mut waiting = Vec::new();
    for _ in 0..8 {
        let mut scan = one.open_scan(&connection, 2, &["id", "name"], 0).await.unwrap();
        let first = scan.try_next().await.unwrap().unwrap().num_rows();
        waiting.push((scan, first));
    }
    for (scan, first) in waiting.into_iter().rev() {
        let read = scan.try_fold(first, async |rows, batch| Ok(rows + batch.num_rows()));
        let rows = tokio::time::timeout(WAIT, read).await.expect("a scan that somebody reads goes on").unwrap();
        assert_eq!(rows, 600_000);
    }
}
