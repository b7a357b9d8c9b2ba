//! Tests of load transactions against in-memory state, without backends.

use super::probe::{Port, first_reachable};
use super::sample::table;
use super::*;
use crate::metrics::Metrics;
use coffer_fe_cluster::config::Live;
use coffer_fe_cluster::replica::fixtures::meta_with_table;
use coffer_proto::v1::{FinishLoadRequest, TabletWritten};
use coffer_table::Schema;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

pub(super) async fn loads(publish_timeout_ms: u64) -> (Loads, Meta) {
    let meta = meta_with_table().await.unwrap();
    let publish_timeout_ms = Live::new(publish_timeout_ms);
    let config = Arc::new(Config { publish_timeout_ms, ..Config::default() });
    let backends = Backends::disconnected(Arc::clone(&config));
    let (login, audit) = front(&meta);
    (Loads::new(meta.clone(), backends, config, login, audit, Shutdown::new()), meta)
}

fn front(meta: &Meta) -> (Login, Audit) {
    (Login::new(meta.clone(), Metrics::new().unwrap(), Audit::off()), Audit::off())
}

pub(super) fn begin(label: &str) -> Begin {
    Begin { database: "d".to_owned(), table: "t".to_owned(), label: label.to_owned(), timeout_s: 0 }
}

/// A finish request with all rows in the first tablet, written to `replicas` of its replicas.
pub(super) fn finish(plan: &v1::LoadPlan, replicas: usize) -> FinishLoadRequest {
    let tablet = &plan.tablets[0];
    let written = TabletWritten {
        tablet_id: tablet.tablet_id,
        rows: 3,
        bytes: 9,
        backend_ids: tablet.backend_ids[..replicas].to_vec(),
    };
    FinishLoadRequest {
        transaction_id: plan.transaction_id,
        tablets: vec![written],
        rows: 3,
        bytes: 9,
        two_phase: false,
    }
}

pub(super) fn state_of(meta: &Meta, plan: &v1::LoadPlan) -> &'static str {
    meta.view(|state| state.transactions[&TransactionId(plan.transaction_id)].state.name())
}

#[tokio::test]
async fn a_plan_says_where_rows_go_and_a_label_loads_once() {
    let (loads, _) = loads(1).await;
    let plan = loads.begin(&begin("l")).await.unwrap();
    assert_eq!(plan.tablets.len(), 2);
    assert!(plan.tablets.iter().all(|tablet| tablet.backend_ids.len() == 3));
    assert_eq!(plan.timeout_s, 600);
    assert!(serde_json::from_str::<Schema>(&plan.schema).is_ok());
    assert!(serde_json::from_str::<coffer_table::Layout>(&plan.layout).is_ok());
    let again = loads.begin(&begin("l")).await.unwrap_err();
    assert_eq!(again.kind(), ErrorKind::AlreadyExists);
    assert_eq!(again.reason(), Some(Reason::LabelRunning));
    assert!(again.message().contains("status [PREPARE]"), "{again}");
    loads.abort(TransactionId(plan.transaction_id), "changed my mind").await.unwrap();
    assert!(loads.begin(&begin("l")).await.is_ok(), "an aborted load gives its label back");
}

#[tokio::test]
async fn a_retried_begin_gets_the_same_transaction() {
    let (loads, _) = loads(1).await;
    let plan = loads.begin_once("a", &begin("l")).await.unwrap();
    assert_eq!(loads.begin_once("a", &begin("l")).await.unwrap(), plan);
    for other in ["b", ""] {
        assert_eq!(loads.begin_once(other, &begin("l")).await.unwrap_err().reason(), Some(Reason::LabelRunning));
    }
    assert_eq!(loads.begin_once(&"x".repeat(65), &begin("m")).await.unwrap_err().kind(), ErrorKind::Invalid);
}

#[tokio::test]
async fn only_a_load_with_a_request_id_needs_a_coordinator() {
    let (loads, _) = loads(1).await;
    let reported = loads.begin_once("a", &begin("new")).await.unwrap();
    let unreported = loads.begin_once("", &begin("old")).await.unwrap();
    assert_eq!(loads.claims().0, [TransactionId(reported.transaction_id)]);
    loads.abort(TransactionId(unreported.transaction_id), "done").await.unwrap();
    loads.claims();
    assert!(loads.shared.unreported.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_rejected_begin_gives_the_reason() {
    let (loads, _) = loads(1).await;
    let wrong = |change: fn(&mut Begin)| {
        let mut begin = begin("l");
        change(&mut begin);
        begin
    };
    assert_eq!(loads.begin(&wrong(|b| b.label = "a b".to_owned())).await.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(loads.begin(&wrong(|b| b.table = "x".to_owned())).await.unwrap_err().number(), 1051);
    assert_eq!(loads.begin(&wrong(|b| b.database = "x".to_owned())).await.unwrap_err().number(), 1049);
}

#[tokio::test]
async fn a_majority_commits_and_becomes_visible_when_published() {
    let (loads, meta) = loads(60_000).await;
    let plan = loads.begin(&begin("l")).await.unwrap();
    let request = finish(&plan, 2);
    let waiting = tokio::spawn({
        let (loads, request) = (loads.clone(), request.clone());
        async move { loads.finish(&request).await }
    });
    let mut applied = meta.applied();
    while state_of(&meta, &plan) != "COMMITTED" {
        applied.changed().await.unwrap();
    }
    let id = TransactionId(plan.transaction_id);
    let load = meta.view(|state| state.transactions[&id].clone());
    assert_eq!(load.tablets, [coffer_proto::ids::TabletId(plan.tablets[0].tablet_id)]);
    assert_eq!(load.missed, [BackendId(plan.tablets[0].backend_ids[2])]);
    meta.propose(Command::MakeVisible { transaction: id, now_ms: 1 }).await.unwrap();
    assert_eq!(waiting.await.unwrap(), Ok(true));
    assert_eq!(loads.finish(&request).await, Ok(true), "asked again after a lost answer");
}

#[tokio::test]
async fn a_minority_aborts_and_a_slow_publish_is_reported() {
    let (loads, meta) = loads(1).await;
    let plan = loads.begin(&begin("minority")).await.unwrap();
    assert_eq!(loads.finish(&finish(&plan, 1)).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(state_of(&meta, &plan), "ABORTED");
    assert_eq!(loads.finish(&finish(&plan, 3)).await.unwrap_err().kind(), ErrorKind::Conflict);
    let plan = loads.begin(&begin("slow")).await.unwrap();
    assert_eq!(loads.finish(&finish(&plan, 3)).await, Ok(false));
    assert_eq!(state_of(&meta, &plan), "COMMITTED");
    let refused = loads.abort(TransactionId(plan.transaction_id), "too late").await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Conflict);
}

#[tokio::test]
async fn a_load_without_rows_is_visible_at_once_and_changes_no_version() {
    let (loads, meta) = loads(60_000).await;
    let plan = loads.begin(&begin("empty")).await.unwrap();
    let request = FinishLoadRequest { transaction_id: plan.transaction_id, ..FinishLoadRequest::default() };
    assert_eq!(loads.finish(&request).await, Ok(true));
    let versions = meta.view(|state| {
        let (_, table) = state.table_by_id(state.find_database("d")?.id, TableId(plan.table_id))?;
        Some(table.partitions.values().map(|partition| partition.committed_version).collect::<Vec<_>>())
    });
    assert_eq!(versions, Some(vec![1]));
}

#[tokio::test]
async fn loads_need_a_login_and_the_right_to_load() {
    let (loads, meta) = loads(1).await;
    let check = async |user: &str, password: &str| loads.authorize(user, password, "h", "d", "t").await;
    assert_eq!(check("root", "").await.unwrap().account.as_deref(), Some("root"));
    assert!(check("root", "x").await.unwrap_err().message().contains("using password: YES"));
    assert_eq!(check("nobody", "").await.unwrap_err().number(), 1045);
    // A user record in the format of older versions.
    let old = "{\"SetUser\":{\"name\":\"u\",\"user\":{\"sha1\":null,\"sha256\":null,\"admin\":false}}}";
    meta.propose(serde_json::from_str(old).unwrap()).await.unwrap();
    let error = check("u", "").await.unwrap_err();
    assert_eq!((error.number(), error.message()), (1142, "LOAD command denied to user 'u'@'h' for table 't'"));
    let to = coffer_fe_meta::account::Grantee::User(coffer_fe_meta::account::AccountName::from_key("u"));
    let scope = coffer_fe_meta::account::Scope::Database("d".to_owned());
    let grant = coffer_fe_meta::command::AccountChange::Grant { to, scope, privileges: [Privilege::Load].into() };
    meta.propose(Command::Account(grant)).await.unwrap();
    assert!(check("u", "").await.is_ok());
}

#[tokio::test]
async fn a_load_fails_without_backends() {
    let config = Arc::new(Config::default());
    let backends = Backends::disconnected(Arc::clone(&config));
    let meta = Meta::in_memory();
    let (login, audit) = front(&meta);
    let loads = Loads::new(meta, backends, config, login, audit, Shutdown::new());
    assert_eq!(loads.next_backend(|backend| &backend.http).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(holders(&table(&[(1, &[10])], &[1, 2])).len(), 2);
}

#[tokio::test]
async fn rows_go_to_a_backend_that_answers() {
    let listener = || async { TcpListener::bind("127.0.0.1:0").await.unwrap() };
    let (open, closed, hung) = (listener().await, listener().await, listener().await);
    let address = |backend_id: u64, port_of: &TcpListener| v1::BackendAddress {
        backend_id,
        http: port_of.local_addr().unwrap().to_string(),
        ..Default::default()
    };
    let (dead, alive, silent) = (address(1, &closed), address(2, &open), address(3, &hung));
    drop(closed);
    tokio::spawn(async move {
        let (mut client, _) = open.accept().await.unwrap();
        client.write_all(b"HTTP/1.0 200 OK").await.unwrap();
    });
    let found = first_reachable(vec![dead.clone(), silent, alive], Port::Http).await.unwrap();
    assert_eq!(found.backend_id, 2);
    let error = first_reachable(vec![dead.clone()], Port::Http).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.message().contains(&dead.http), "{error}");
}

#[tokio::test]
async fn a_load_waits_while_its_table_is_held_for_a_replica_move() {
    let (loads, meta) = loads(1).await;
    let table = meta.view(|state| state.database("d").unwrap().table("t").unwrap().id);
    let hold = loads.shared.replicas.holds().hold(vec![table]);
    let request = begin("l");
    let mut load = Box::pin(loads.begin(&request));
    assert!(futures::FutureExt::now_or_never(&mut load).is_none());
    assert!(meta.view(|state| state.transactions.is_empty()));
    drop(hold);
    load.await.unwrap();
}
