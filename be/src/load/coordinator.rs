//! Coordinates one load across backends: routes rows to tablets, sends them to each replica and tracks where they are
//! durable.
//!
//! A backend failure does not fail the load as long as each written tablet keeps a majority of its replicas; the
//! frontend makes the final decision from the returned replica lists. A backend that is much slower than the majority
//! is treated as failed, so that a failing disk does not slow down every load.

use crate::limits::ROUTE_BUFFER_BYTES;
use crate::load::LoadDeps;
use crate::load::automatic::{self, Ids};
use crate::load::batches::{batch_bytes, cut};
use crate::load::memory::Held;
use crate::load::senders::Sender;
use crate::load::targets::{LoadHead, Rows, Target};
use crate::tablet::rowset::from_arrow;
use arrow::array::RecordBatch;
use arrow::compute::interleave_record_batch;
use coffer_proto::{links, v1};
use coffer_rowset::tombstone;
use coffer_stdx::{Error, Result};
use coffer_table::{Layout, Router, Schema};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A backend gets twice the time that the majority needed to make the rows durable, plus this grace period. A slower
/// backend is excluded from the load and repaired later.
const FINISH_GRACE: Duration = Duration::from_secs(2);
/// The grace period of a backend behind a bad link, which may just have healed.
const BAD_LINK_GRACE: Duration = Duration::from_millis(200);
/// While sending rows, the total wait for one slow backend is limited to this plus the time the load spent on
/// everything else.
const SEND_GRACE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Coordinator {
    deps: LoadDeps,
    head: Arc<LoadHead>,
    /// All partitions of the load plan. `router` may be restricted to some of them.
    layout: Layout,
    router: Router,
    /// Whether the load is restricted to a list of partitions that the user named.
    restricted: bool,
    /// The input schema of [`Coordinator::push`].
    input: Arc<Schema>,
    ids: Option<Ids>,
    /// Whether missing partitions are created.
    auto_partition: bool,
    replicas: HashMap<u64, Vec<u64>>,
    addresses: HashMap<u64, String>,
    targets: BTreeMap<u64, Target>,
    pending: Vec<RecordBatch>,
    pending_bytes: usize,
    /// The pending rows of each tablet, as (index in `pending`, row index in that batch).
    routed: BTreeMap<u64, Vec<(usize, usize)>>,
    /// The number of rows sent so far, by tablet.
    sent: BTreeMap<u64, u64>,
    held: Held,
    begun: Instant,
    /// Time spent waiting for each backend after a majority had accepted the rows.
    waited: HashMap<u64, Duration>,
}

#[derive(Debug, Clone, Default)]
pub struct Written {
    /// Each tablet that received rows, and the replicas where they are durable.
    pub tablets: Vec<v1::TabletWritten>,
    /// Total rows, not counting replication.
    pub rows: u64,
    /// Total file bytes, summed over all replicas.
    pub bytes: u64,
}

impl Coordinator {
    /// Begin a load from the leader's plan. If `partitions` is not empty, only those partitions are loaded.
    pub fn new(deps: &LoadDeps, plan: v1::LoadPlan, partitions: &[String]) -> Result<Coordinator> {
        let mut coordinator = Coordinator::as_sender(deps, plan, Sender::ONLY)?;
        if !partitions.is_empty() {
            coordinator.restrict_to(partitions)?;
        }
        Ok(coordinator)
    }

    /// Begins one coordinator's part of a load. Backends wait for all coordinators (senders), so if there are several,
    /// each connects to every backend of the plan at the start, even to one for which it will have no rows.
    pub fn as_sender(deps: &LoadDeps, plan: v1::LoadPlan, sender: Sender) -> Result<Coordinator> {
        let schema: Schema = parse(&plan.schema, "schema")?;
        let layout: Layout = parse(&plan.layout, "layout")?;
        let router = Router::new(&schema, &layout)?.for_load(plan.transaction_id);
        let (input, ids) = (Arc::new(schema.for_input()), Ids::new(plan.transaction_id, &schema));
        let head = LoadHead {
            transaction_id: plan.transaction_id,
            table_id: plan.table_id,
            schema: Arc::new(schema),
            schema_json: plan.schema,
            sender,
        };
        let head = Arc::new(head);
        let open =
            |to: &v1::BackendAddress| (to.backend_id, Target::open(deps, &head, to.backend_id, Some(to.grpc.clone())));
        let targets = plan.backends.iter().filter(|_| sender != Sender::ONLY).map(open).collect();
        Ok(Coordinator {
            deps: deps.clone(),
            head,
            layout,
            router,
            restricted: false,
            input,
            ids,
            auto_partition: plan.auto_partition,
            replicas: plan.tablets.into_iter().map(|tablet| (tablet.tablet_id, tablet.backend_ids)).collect(),
            addresses: plan.backends.into_iter().map(|backend| (backend.backend_id, backend.grpc)).collect(),
            targets,
            pending: Vec::new(),
            pending_bytes: 0,
            routed: BTreeMap::new(),
            sent: BTreeMap::new(),
            held: deps.memory.hold(),
            begun: Instant::now(),
            waited: HashMap::new(),
        })
    }

    /// Route later rows only to these partitions; an empty list allows all.
    pub fn restrict_to(&mut self, partitions: &[String]) -> Result<()> {
        let mut layout = self.layout.clone();
        restrict(&mut layout, partitions)?;
        self.router = Router::new(&self.head.schema, &layout)?.for_load(self.head.transaction_id);
        self.restricted = !partitions.is_empty();
        Ok(())
    }

    /// The schema of the batches that [`Coordinator::push`] accepts.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.input
    }

    pub fn partition_columns(&self) -> &[usize] {
        self.router.partition_columns()
    }

    /// Accept complete rows in table column order. Returns the indices of rows that match no partition; the rest are
    /// queued for sending.
    pub async fn push(&mut self, batch: RecordBatch) -> Result<Vec<u32>> {
        let batch = match &mut self.ids {
            Some(ids) => ids.assign(&self.deps.cluster, batch).await?,
            None => batch,
        };
        let mut routed = self.router.route(&batch)?;
        if self.auto_partition && !self.restricted && !routed.unroutable.is_empty() {
            self.add_partitions(&batch, &routed.unroutable).await?;
            routed = self.router.route(&batch)?;
        }
        let number = self.pending.len();
        for (tablet, rows) in routed.tablets {
            self.routed.entry(tablet).or_default().extend(rows.into_iter().map(|row| (number, row as usize)));
        }
        self.pending_bytes += batch_bytes(&batch);
        self.pending.push(batch);
        self.held.set(self.pending_bytes);
        if self.pending_bytes >= ROUTE_BUFFER_BYTES || self.held.is_over() {
            self.send().await?;
        }
        Ok(routed.unroutable)
    }

    /// Create the missing partitions for `rows`. Rows that were already routed keep their tablets and replicas.
    async fn add_partitions(&mut self, batch: &RecordBatch, rows: &[u32]) -> Result<()> {
        let (transaction, keys) = (self.head.transaction_id, self.router.partition_keys(batch, rows));
        let plan = automatic::add_partitions(&self.deps.cluster, transaction, &keys).await?;
        self.layout = parse(&plan.layout, "layout")?;
        self.restrict_to(&[])?;
        for tablet in plan.tablets {
            self.replicas.entry(tablet.tablet_id).or_insert(tablet.backend_ids);
        }
        // Add backends that came up since the load began only if this is the sole sender: others would not connect.
        if self.head.sender == Sender::ONLY {
            self.addresses.extend(plan.backends.into_iter().map(|backend| (backend.backend_id, backend.grpc)));
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
        let mut pending = std::mem::take(&mut self.pending);
        tombstone::align(&mut pending)?;
        let pending: Vec<&RecordBatch> = pending.iter().collect();
        for (tablet, rows) in std::mem::take(&mut self.routed) {
            let batch = interleave_record_batch(&pending, &rows).map_err(from_arrow)?;
            *self.sent.entry(tablet).or_default() += rows.len() as u64;
            for part in cut(batch) {
                self.send_rows(tablet, tombstone::trim(part)).await?;
            }
        }
        self.pending_bytes = 0;
        self.held.set(0);
        Ok(())
    }

    async fn send_rows(&mut self, tablet: u64, batch: RecordBatch) -> Result<()> {
        let replicas = self
            .replicas
            .get(&tablet)
            .ok_or_else(|| Error::bug(format!("the plan of the load names no replicas of tablet {tablet}")))?
            .clone();
        for backend in &replicas {
            self.targets.entry(*backend).or_insert_with(|| {
                Target::open(&self.deps, &self.head, *backend, self.addresses.get(backend).cloned())
            });
        }
        let rows = Rows::new(tablet, batch);
        let late = self.send_to_majority(&replicas, &rows).await;
        if !late.is_empty() {
            self.drop_slow_backends(late, &rows).await;
        }
        let failed = self.failed().filter(|(backend, _)| replicas.contains(backend));
        let failed: Vec<(u64, Error)> = failed.map(|(backend, error)| (backend, error.clone())).collect();
        check_majority(tablet, replicas.len(), &failed)
    }

    /// Only a sole coordinator may drop a slow backend: several could each drop a different one and lose the majority.
    fn may_drop_slow_backends(&self) -> bool {
        self.head.sender == Sender::ONLY
    }

    fn failed(&self) -> impl Iterator<Item = (u64, &Error)> {
        self.targets.iter().filter_map(|(backend, target)| Some((*backend, target.failed()?)))
    }

    /// Send rows to their replicas at the pace of the majority. Returns the backends that did not accept them in time.
    async fn send_to_majority(&mut self, replicas: &[u64], rows: &Arc<Rows>) -> Vec<u64> {
        let may_leave_behind = self.may_drop_slow_backends();
        let targets = self.targets.iter_mut().filter(|(backend, _)| replicas.contains(backend));
        let sending = targets.map(|(backend, target)| async move {
            target.send(rows).await;
            (*backend, target.failed().is_none())
        });
        let mut sending: FuturesUnordered<_> = sending.collect();
        let (mut left, mut taken, mut since) = (replicas.to_vec(), 0, None::<Instant>);
        loop {
            let next = match since {
                None => sending.next().await,
                Some(since) => {
                    let waited = left.iter().filter_map(|backend| self.waited.get(backend)).max();
                    let until = since + remaining_wait(since - self.begun, waited.copied().unwrap_or_default());
                    match tokio::time::timeout_at(until, sending.next()).await {
                        Ok(next) => next,
                        Err(_) => return left,
                    }
                }
            };
            let Some((backend, took)) = next else { return Vec::new() };
            left.retain(|other| *other != backend);
            taken += usize::from(took);
            match since {
                Some(since) => *self.waited.entry(backend).or_default() += since.elapsed(),
                None if may_leave_behind && taken > replicas.len() / 2 => since = Some(Instant::now()),
                None => {}
            }
        }
    }

    /// Drops the `late` backends from the load. If a tablet would lose its majority, waits for them to accept `rows`.
    async fn drop_slow_backends(&mut self, late: Vec<u64>, rows: &Arc<Rows>) {
        let gone = self.failed().map(|(backend, _)| backend).chain(late.iter().copied()).collect();
        let spared = keeps_majorities(&self.replicas, &gone);
        for backend in late {
            let Some(target) = self.targets.get_mut(&backend) else { continue };
            if spared {
                target.give_up();
            } else {
                self.waited.remove(&backend);
                target.send(rows).await;
            }
        }
    }

    pub(super) fn ids(&self) -> Option<&Ids> {
        self.ids.as_ref()
    }

    /// Flush the remaining rows and return which replicas of each tablet made them durable.
    pub async fn finish(mut self) -> Result<Written> {
        if let Some(ids) = &mut self.ids {
            ids.finish(&self.deps.cluster).await?;
        }
        self.send().await?;
        let targets = std::mem::take(&mut self.targets);
        let late = || Error::timeout("it finished the load too long after the quorum");
        // Each backend counts as timed out until it replies.
        let mut failures: HashMap<u64, Error> = targets.keys().map(|backend| (*backend, late())).collect();
        let finishing = targets.into_iter().map(|(backend, target)| async move { (backend, target.finish().await) });
        let mut finishing: FuturesUnordered<_> = finishing.collect();
        let mut found: HashMap<(u64, u64), v1::TabletWritten> = HashMap::new();
        let (mut bytes, begun, mut until) = (0, Instant::now(), None);
        loop {
            let next = match until {
                None => finishing.next().await,
                Some(until) => tokio::time::timeout_at(until, finishing.next()).await.unwrap_or_default(),
            };
            let Some((backend, outcome)) = next else { break };
            failures.remove(&backend);
            match outcome {
                Ok(tablets) => {
                    bytes += tablets.iter().map(|tablet| tablet.bytes).sum::<u64>();
                    found.extend(tablets.into_iter().map(|tablet| ((tablet.tablet_id, backend), tablet)));
                }
                Err(error) => {
                    tracing::warn!(transaction = self.head.transaction_id, backend, %error, "a replica missed a load");
                    failures.insert(backend, error);
                }
            }
            if until.is_none() && self.may_drop_slow_backends() && self.has_majorities(&found) {
                let is_cut_off = |backend| {
                    self.addresses.get(backend).is_none_or(|address| {
                        links::fault(address).is_some_and(|fault| fault.cause != links::Cause::Refused)
                    })
                };
                let grace = if failures.keys().all(is_cut_off) { BAD_LINK_GRACE } else { FINISH_GRACE };
                until = Some(Instant::now() + begun.elapsed() + grace);
            }
        }
        self.collect(&found, &failures).map(|tablets| Written { rows: self.sent.values().sum(), tablets, bytes })
    }

    /// Whether every tablet has all its rows on a majority of its replicas.
    fn has_majorities(&self, found: &HashMap<(u64, u64), v1::TabletWritten>) -> bool {
        self.sent.iter().all(|(tablet, rows)| {
            let replicas = self.replicas.get(tablet).map(Vec::as_slice).unwrap_or_default();
            let has = |backend: &&u64| found.get(&(*tablet, **backend)).is_some_and(|there| there.rows == *rows);
            replicas.iter().filter(has).count() > replicas.len() / 2
        })
    }

    fn collect(
        &self,
        found: &HashMap<(u64, u64), v1::TabletWritten>,
        failures: &HashMap<u64, Error>,
    ) -> Result<Vec<v1::TabletWritten>> {
        let mut tablets = Vec::with_capacity(self.sent.len());
        for (tablet, rows) in &self.sent {
            let replicas = self.replicas.get(tablet).map(Vec::as_slice).unwrap_or_default();
            let mut written = v1::TabletWritten { tablet_id: *tablet, rows: *rows, ..Default::default() };
            let mut failed = Vec::new();
            for backend in replicas {
                match (found.get(&(*tablet, *backend)), failures.get(backend)) {
                    (Some(there), _) if there.rows == *rows => {
                        written.bytes = written.bytes.max(there.bytes);
                        written.backend_ids.push(*backend);
                    }
                    (_, Some(error)) => failed.push((*backend, error.clone())),
                    (there, None) => {
                        let count = there.map_or(0, |there| there.rows);
                        failed.push((*backend, Error::bug(format!("has {count} of {rows} rows"))));
                    }
                }
            }
            check_majority(*tablet, replicas.len(), &failed)?;
            tablets.push(written);
        }
        Ok(tablets)
    }
}

/// Keep only these partitions in `layout`; an empty list keeps all.
fn restrict(layout: &mut Layout, partitions: &[String]) -> Result<()> {
    for wanted in partitions {
        if !layout.partitions.iter().any(|found| found.name.eq_ignore_ascii_case(wanted)) {
            return Err(Error::invalid(format!("partitions: there is no partition '{wanted}'")));
        }
    }
    if !partitions.is_empty() {
        layout.partitions.retain(|found| partitions.iter().any(|wanted| found.name.eq_ignore_ascii_case(wanted)));
    }
    Ok(())
}

/// Remaining wait for a slow backend, given the load's `elapsed` time and the time already `waited` for that backend.
fn remaining_wait(elapsed: Duration, waited: Duration) -> Duration {
    (SEND_GRACE + elapsed).saturating_sub(2 * waited)
}

/// Whether every tablet keeps a majority of its replicas without the backends in `gone`.
fn keeps_majorities(replicas: &HashMap<u64, Vec<u64>>, gone: &HashSet<u64>) -> bool {
    let kept = |all: &Vec<u64>| all.iter().filter(|backend| !gone.contains(backend)).count();
    replicas.values().all(|all| kept(all) > all.len() / 2)
}

fn check_majority(tablet: u64, replicas: usize, failed: &[(u64, Error)]) -> Result<()> {
    let needed = replicas / 2 + 1;
    let written = replicas - failed.len();
    match failed.first() {
        Some((backend, error)) if written < needed => Err(Error::new(
            error.kind(),
            format!(
                "tablet {tablet}: {written} of {replicas} replicas can be written, {needed} are needed; backend {backend}: {error}"
            ),
        )),
        _ => Ok(()),
    }
}

fn parse<T: serde::de::DeserializeOwned>(text: &str, what: &str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| Error::bug(format!("{what} in the plan of a load: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::service::TabletsService;
    use crate::load::testing::{deps, serve};
    use crate::tablet::testing::{batch, schema};
    use coffer_proto::v1::tablets_server::Tablets;
    use tonic::{Request, Response, Status, Streaming};

    /// A mock backend that accepts the start of a load and then stops reading.
    struct Stuck;

    #[tonic::async_trait]
    impl Tablets for Stuck {
        async fn ingest(&self, _: Request<Streaming<v1::IngestMessage>>) -> Result<Response<v1::IngestReply>, Status> {
            Err(Status::unimplemented("not a part of this test"))
        }

        async fn write(
            &self,
            unread: Request<Streaming<v1::WriteMessage>>,
        ) -> Result<Response<v1::WriteReply>, Status> {
            std::future::pending::<()>().await;
            drop(unread);
            Err(Status::cancelled("never"))
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stalled_backend_does_not_block_a_load_with_a_majority() {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        // Give the coordinator a memory budget of one byte, so that it sends rows immediately.
        let (own, one, two) = (deps(dirs[0].path(), 1), deps(dirs[1].path(), 64 << 20), deps(dirs[2].path(), 64 << 20));
        let addresses =
            [serve(TabletsService::new(one)).await, serve(TabletsService::new(two)).await, serve(Stuck).await];
        let partition = coffer_table::LayoutPartition { id: 1, name: "t".to_owned(), range: None, tablets: vec![7] };
        let layout = Layout { partition_columns: Vec::new(), bucket_columns: Vec::new(), partitions: vec![partition] };
        let backend = |(at, grpc)| v1::BackendAddress { backend_id: 1 + at as u64, grpc, http: String::new() };
        let plan = v1::LoadPlan {
            auto_partition: false,
            transaction_id: 100,
            table_id: 1,
            schema: serde_json::to_string(&schema()).unwrap(),
            layout: serde_json::to_string(&layout).unwrap(),
            tablets: vec![v1::TabletReplicas { tablet_id: 7, backend_ids: vec![1, 2, 3] }],
            backends: addresses.into_iter().enumerate().map(backend).collect(),
            timeout_s: 600,
        };
        let rows = batch(&(0..10_000).collect::<Vec<i32>>());
        let load = async {
            let mut coordinator = Coordinator::new(&own, plan, &[]).unwrap();
            for _ in 0..50 {
                assert!(coordinator.push(rows.clone()).await.unwrap().is_empty());
            }
            coordinator.finish().await.unwrap()
        };
        let written = tokio::time::timeout(Duration::from_secs(60), load).await.expect("the load ends");
        assert_eq!((written.rows, &written.tablets[0].backend_ids), (500_000, &vec![1, 2]));
    }

    #[test]
    fn a_slow_backend_gets_twice_the_time_and_is_kept_if_needed_for_a_majority() {
        let s = Duration::from_secs;
        assert_eq!((remaining_wait(s(0), s(0)), remaining_wait(s(60), s(30))), (SEND_GRACE, SEND_GRACE));
        assert_eq!((remaining_wait(s(60), s(32)), remaining_wait(s(60), s(40))), (SEND_GRACE - s(4), s(0)));
        let replicas = HashMap::from([(7, vec![1, 2, 3]), (8, vec![2, 3, 4])]);
        let spare = |gone: &[u64]| keeps_majorities(&replicas, &gone.iter().copied().collect());
        assert!(spare(&[]) && spare(&[3]) && spare(&[1, 4]) && !spare(&[1, 3]));
        assert!(!keeps_majorities(&HashMap::from([(7, vec![1, 2])]), &HashSet::from([2])));
    }

    #[test]
    fn a_load_is_restricted_to_the_named_partitions() {
        let named =
            |name: &str| coffer_table::LayoutPartition { id: 1, name: name.to_owned(), range: None, tablets: vec![1] };
        let all = Layout {
            partition_columns: Vec::new(),
            bucket_columns: Vec::new(),
            partitions: vec![named("p1"), named("p2"), named("p3")],
        };
        let left = |wanted: &[&str]| {
            let (mut layout, wanted) = (all.clone(), wanted.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
            restrict(&mut layout, &wanted).map(|()| layout.partitions.len())
        };
        assert_eq!((left(&[]), left(&["P2", "p3"])), (Ok(3), Ok(2)));
        assert!(left(&["p2", "p4"]).unwrap_err().message().contains("no partition 'p4'"));
    }

    #[test]
    fn a_majority_of_replicas_is_enough_and_necessary() {
        let down = |backend| (backend, Error::no_space("full"));
        assert!(check_majority(7, 1, &[]).is_ok());
        assert!(check_majority(7, 3, &[down(1)]).is_ok());
        let error = check_majority(7, 3, &[down(1), down(2)]).unwrap_err();
        assert_eq!(error.message(), "tablet 7: 1 of 3 replicas can be written, 2 are needed; backend 1: full");
        assert!(check_majority(7, 2, &[down(1)]).is_err());
    }
}
