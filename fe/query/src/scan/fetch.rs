//! Reads tablets in sequence, failing over to another replica on errors.
//!
//! Each tablet is a separate request. Rowsets are immutable, replicas receive each load's rows in the same order, and a
//! scan reads them in a fixed order, so a tablet's n-th row at a version is the same on every replica. Where the order
//! depends on compaction, the first replica reports its rowset layout and the next is asked to read with that layout. A
//! stream that breaks within a tablet therefore resumes on another replica by skipping the rows already delivered,
//! without duplicates or buffering. If no replica can reproduce the layout, the statement fails and can be rerun.
//!
//! Nothing is written here.

use super::conditions::all;
use super::pin::TabletRead;
use super::runtime_filter::Hint;
use super::source::{Batches, Source};
use coffer_proto::ids::{BackendId, TableId};
use coffer_proto::links;
use coffer_proto::scan::{AFTER_VERSION, CONDITION, LAYOUT};
use coffer_proto::v1::{ScanCondition, ScanTicket, TabletVersion};
use coffer_stdx::{Error, ErrorKind, Result};
use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{DataType, Decimal64Type, Decimal128Type, SchemaRef};
use futures::{Stream, StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// The parameters of a scan, shared by all its tablets.
#[derive(Debug, Clone)]
pub(crate) struct ScanSpec {
    pub(crate) table: TableId,
    /// The table name, for error messages.
    pub(crate) table_name: String,
    /// The columns, in output order. May be empty.
    pub(crate) schema: SchemaRef,
    /// The table's schema as JSON if ALTER TABLE has changed its columns, otherwise empty.
    pub(crate) altered_schema: String,
    /// Only the rows loaded after this version; 0 for all.
    pub(crate) after_version: u64,
    /// The database id of an attached snapshot, or 0.
    pub(crate) attached_database: u64,
    pub(crate) limit: Option<usize>,
    pub(crate) condition: Option<ScanCondition>,
    /// Dynamic filters from parent operators, such as joins, which narrow `condition` during execution.
    pub(crate) hints: Vec<Hint>,
    pub(crate) addresses: Arc<BTreeMap<BackendId, String>>,
    /// Unreachable backends, which are tried last. Detecting a dead machine takes seconds, which must not be repeated
    /// for each tablet.
    pub(crate) unreachable: UnreachableBackends,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct UnreachableBackends(Arc<Mutex<BTreeSet<BackendId>>>);

impl UnreachableBackends {
    fn add(&self, backend: BackendId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(backend);
    }

    /// Moves the first replica that is not known to be unreachable to the front.
    fn sort(&self, replicas: &mut [BackendId]) {
        let away = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(first) = replicas.iter().position(|backend| !away.contains(backend)) {
            replicas[..=first].rotate_right(1);
        }
    }
}

impl ScanSpec {
    /// The pushed-down condition combined with the current values of the dynamic filters.
    fn condition_now(&self) -> Option<ScanCondition> {
        let hints = self.hints.iter().flat_map(|hint| hint.current_conditions(&self.schema));
        all(self.condition.iter().cloned().chain(hints).collect())
    }
}

/// Streams the rows of `tablets`, in order.
pub(crate) fn read(
    source: Arc<dyn Source>,
    spec: Arc<ScanSpec>,
    tablets: Vec<TabletRead>,
) -> impl Stream<Item = Result<RecordBatch>> + Send {
    let limit = spec.limit.unwrap_or(usize::MAX);
    let batches = futures::stream::iter(tablets).flat_map(move |tablet| {
        let reader = Reader::new(Arc::clone(&source), Arc::clone(&spec), tablet);
        futures::stream::try_unfold(reader, |mut reader| async {
            let batch = reader.next().await?;
            Ok::<_, Error>(batch.map(|batch| (batch, reader)))
        })
        .boxed()
    });
    let mut left = limit;
    batches.try_take_while(move |batch| {
        let wanted = left > 0;
        left = left.saturating_sub(batch.num_rows());
        std::future::ready(Ok(wanted))
    })
}

struct Reader {
    source: Arc<dyn Source>,
    spec: Arc<ScanSpec>,
    tablet: TabletRead,
    /// The scan condition. It stays fixed across failovers, because resuming by row position needs the same rows.
    condition: Option<ScanCondition>,
    /// Index of the next replica to try.
    next: usize,
    open: Option<Batches>,
    /// Rowset layout of the replica whose rows were delivered.
    layout: String,
    /// Number of rows delivered.
    done: usize,
    /// Rows to skip in the open stream, because an earlier replica already delivered them.
    skip: usize,
    failures: Vec<Error>,
    /// The number of replicas. Those that were left because of a bad link follow them in `tablet.replicas`, for a last try.
    replica_count: usize,
}

impl Reader {
    fn new(source: Arc<dyn Source>, spec: Arc<ScanSpec>, tablet: TabletRead) -> Reader {
        let is_cut_off =
            |backend: &&BackendId| spec.addresses.get(backend).is_some_and(|address| links::fault(address).is_some());
        tablet.replicas.iter().filter(is_cut_off).for_each(|backend| spec.unreachable.add(*backend));
        Reader {
            replica_count: tablet.replicas.len(),
            condition: spec.condition_now(),
            source,
            spec,
            tablet,
            next: 0,
            open: None,
            layout: String::new(),
            done: 0,
            skip: 0,
            failures: Vec::new(),
        }
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            let Some(mut open) = self.open.take() else {
                self.open_next().await?;
                continue;
            };
            let next = self.unless_cut_off(open.try_next()).await;
            self.open = Some(open);
            match next.transpose() {
                Some(Ok(batch)) => {
                    self.check(&batch)?;
                    let skipped = self.skip.min(batch.num_rows());
                    self.skip -= skipped;
                    if skipped < batch.num_rows() {
                        let batch = batch.slice(skipped, batch.num_rows() - skipped);
                        if self.done == 0 {
                            self.layout = batch.schema().metadata().get(LAYOUT).cloned().unwrap_or_default();
                        }
                        self.done += batch.num_rows();
                        return self.fit(&batch).map(Some);
                    }
                }
                Some(Err(error)) => self.failed(error)?,
                None if self.skip == 0 => return Ok(None),
                None => {
                    return Err(Error::corrupt(format!(
                        "tablet {} of table '{}': a replica has fewer rows at version {} than another",
                        self.tablet.tablet, self.spec.table_name, self.tablet.version
                    )));
                }
            }
        }
    }

    async fn open_next(&mut self) -> Result<()> {
        self.spec.unreachable.sort(&mut self.tablet.replicas[self.next..]);
        let Some(backend) = self.tablet.replicas.get(self.next).copied() else { return Err(self.exhausted()) };
        self.next += 1;
        self.skip = self.done;
        let (source, spec) = (Arc::clone(&self.source), Arc::clone(&self.spec));
        let Some(address) = spec.addresses.get(&backend) else {
            let why = "is not part of the cluster, or not yet reconciled after a metadata recovery";
            return self.failed(Error::unavailable(format!("backend {backend} {why}")));
        };
        let opening = source.open(address, self.ticket());
        match self.unless_cut_off(opening).await {
            Ok(open) => self.open = Some(open),
            Err(error) => self.failed(error)?,
        }
        Ok(())
    }

    /// Waits for the current replica. If its link is bad and another replica is untried, fails and puts it last.
    async fn unless_cut_off<T>(&mut self, answer: impl Future<Output = Result<T>>) -> Result<T> {
        let current = self.last_tried().filter(|_| self.next < self.replica_count);
        let Some((backend, address)) = current.and_then(|backend| self.spec.addresses.get_key_value(&backend)) else {
            return answer.await;
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            error = self.source.until_cut_off(address) => {
                self.tablet.replicas.push(*backend);
                Err(error)
            }
        }
    }

    /// The replica tried last.
    fn last_tried(&self) -> Option<BackendId> {
        self.tablet.replicas.get(self.next.checked_sub(1)?).copied()
    }

    fn ticket(&self) -> ScanTicket {
        let tablet = TabletVersion { tablet_id: self.tablet.tablet.0, version: self.tablet.version };
        ScanTicket {
            table_id: self.spec.table.0,
            tablets: vec![tablet],
            columns: self.spec.schema.fields().iter().map(|field| field.name().clone()).collect(),
            limit: self.spec.limit.unwrap_or(0) as u64,
            layout: self.layout.clone(),
            schema: self.spec.altered_schema.clone(),
            condition: self.condition.clone(),
            narrow: self.spec.altered_schema.is_empty(),
            after_version: self.spec.after_version,
            attached_database: self.spec.attached_database,
        }
    }

    /// Handles a replica's error: fails over if another replica may succeed.
    fn failed(&mut self, error: Error) -> Result<()> {
        self.open = None;
        match error.kind() {
            ErrorKind::NotFound
            | ErrorKind::Conflict
            | ErrorKind::Unavailable
            | ErrorKind::Timeout
            | ErrorKind::Limit
            | ErrorKind::Corrupt => {
                tracing::info!(tablet = %self.tablet.tablet, %error, "a replica cannot be read, trying another");
                if let (ErrorKind::Unavailable | ErrorKind::Timeout, Some(asked)) = (error.kind(), self.last_tried()) {
                    self.spec.unreachable.add(asked);
                }
                self.failures.push(error);
                Ok(())
            }
            ErrorKind::Invalid
            | ErrorKind::NotSupported
            | ErrorKind::AlreadyExists
            | ErrorKind::Denied
            | ErrorKind::NotLeader
            | ErrorKind::NoSpace
            | ErrorKind::Cancelled
            | ErrorKind::Bug => Err(error),
        }
    }

    fn exhausted(&self) -> Error {
        let causes: Vec<&str> = self.failures.iter().map(Error::message).collect();
        // One replica that may return makes a retry worthwhile, whatever the others lack.
        let transient = self.failures.iter().find(|error| error.kind().is_transient());
        let kind = transient.or(self.failures.first()).map_or(ErrorKind::Unavailable, Error::kind);
        let again = if self.done > 0 {
            "; its first rows were already taken from one of them: run the statement again"
        } else {
            ""
        };
        Error::new(
            kind,
            format!(
                "tablet {} of table '{}' cannot be read at version {} from any of its {} replicas: {}{again}",
                self.tablet.tablet,
                self.spec.table_name,
                self.tablet.version,
                self.replica_count,
                causes.join("; ")
            ),
        )
    }

    /// Fails if an older backend ignored the condition or version range and sent all rows.
    fn check(&self, batch: &RecordBatch) -> Result<()> {
        let applied = |key| batch.schema_ref().metadata().contains_key(key);
        if (self.condition.is_none() || applied(CONDITION)) && (self.spec.after_version == 0 || applied(AFTER_VERSION))
        {
            return Ok(());
        }
        Err(Error::not_supported(format!(
            "tablet {} of table '{}': a backend is older than this frontend and cannot leave out rows; upgrade backends first",
            self.tablet.tablet, self.spec.table_name
        )))
    }

    /// Converts a batch to the scan's schema. A type mismatch means that the backend has a different table definition.
    fn fit(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let columns = batch.columns().iter().map(widened).collect();
        RecordBatch::try_new_with_options(Arc::clone(&self.spec.schema), columns, &options).map_err(|error| {
            Error::corrupt(format!(
                "tablet {} of table '{}' does not have the columns of the table: {error}",
                self.tablet.tablet, self.spec.table_name
            ))
        })
    }
}

/// Widens decimals that were sent as 64 bits to the 128 bits that the plan expects.
fn widened(column: &ArrayRef) -> ArrayRef {
    match column.data_type() {
        DataType::Decimal64(precision, scale) => {
            let wide = column.as_primitive::<Decimal64Type>().unary::<_, Decimal128Type>(i128::from);
            Arc::new(wide.with_data_type(DataType::Decimal128(*precision, *scale)))
        }
        _ => Arc::clone(column),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Memory, ints, numbers};
    use coffer_proto::ids::TabletId;

    fn spec(limit: Option<usize>) -> Arc<ScanSpec> {
        let addresses = (1..4).map(|id| (BackendId(id), format!("b{id}"))).collect();
        Arc::new(ScanSpec {
            attached_database: 0,
            after_version: 0,
            table: TableId(1),
            table_name: "t".to_owned(),
            schema: ints(&[]).schema(),
            altered_schema: String::new(),
            limit,
            condition: None,
            hints: Vec::new(),
            addresses: Arc::new(addresses),
            unreachable: UnreachableBackends::default(),
        })
    }

    fn tablets(count: u64) -> Vec<TabletRead> {
        let replicas: Vec<BackendId> = (1..4).map(BackendId).collect();
        (1..=count).map(|id| TabletRead { tablet: TabletId(id), version: 2, replicas: replicas.clone() }).collect()
    }

    async fn all(memory: &Arc<Memory>, limit: Option<usize>, count: u64) -> Result<Vec<i32>> {
        let source: Arc<dyn Source> = Arc::clone(memory) as _;
        let batches: Vec<RecordBatch> = read(source, spec(limit), tablets(count)).try_collect().await?;
        Ok(numbers(&batches))
    }

    #[tokio::test]
    async fn tablets_are_read_in_order_from_the_first_replica() {
        let memory = Memory::new(&[(1, vec![vec![1, 2], vec![3]]), (2, vec![vec![4]])]);
        assert_eq!(all(&memory, None, 2).await.unwrap(), [1, 2, 3, 4]);
        assert_eq!(memory.opened(), [("b1".to_owned(), 1), ("b1".to_owned(), 2)]);
    }

    #[tokio::test]
    async fn a_broken_stream_resumes_on_another_replica() {
        let memory = Memory::new(&[(1, vec![vec![1, 2], vec![3, 4], vec![5]]), (2, vec![vec![6]])]);
        memory.break_after("b1", 1, 1, Error::unavailable("gone"));
        memory.break_after("b2", 1, 0, Error::not_found("no such tablet"));
        assert_eq!(all(&memory, None, 2).await.unwrap(), [1, 2, 3, 4, 5, 6]);
        // For the next tablet, the unreachable b1 is skipped, but b2, which only lacked tablet 1, is tried again.
        let asked: Vec<(String, u64)> =
            [("b1", 1), ("b2", 1), ("b3", 1), ("b2", 2)].map(|(b, t)| (b.to_owned(), t)).into();
        assert_eq!(memory.opened(), asked);
    }

    #[tokio::test]
    async fn the_next_replica_is_asked_to_read_as_the_first_did() {
        let batch = |values: &[i32]| {
            let (fields, columns, _) = ints(values).into_parts();
            let metadata = std::collections::HashMap::from([(LAYOUT.to_owned(), "2-5".to_owned())]);
            RecordBatch::try_new(Arc::new(fields.as_ref().clone().with_metadata(metadata)), columns).unwrap()
        };
        let memory = Memory::of([(1, vec![batch(&[1, 2]), batch(&[3])])].into());
        memory.break_after("b1", 1, 0, Error::unavailable("gone"));
        memory.break_after("b2", 1, 1, Error::unavailable("gone too"));
        memory.break_after("b3", 1, 0, Error::conflict("merged"));
        let error = all(&memory, None, 1).await.unwrap_err();
        assert!(
            error.message().contains("merged; its first rows") && error.kind() == ErrorKind::Unavailable,
            "{error}"
        );
        // Before the first row is delivered, any layout is acceptable.
        assert_eq!(memory.layouts(), ["", "", "2-5"]);
    }

    #[tokio::test]
    async fn a_failure_is_transient_if_any_replica_may_still_answer() {
        for down in ["b1", "b2", "b3", "none"] {
            let memory = Memory::new(&[(1, vec![vec![1]])]);
            for address in ["b1", "b2", "b3"] {
                let error = if address == down { Error::unavailable("down") } else { Error::conflict("behind") };
                memory.break_after(address, 1, 0, error);
            }
            let expected = if down == "none" { ErrorKind::Conflict } else { ErrorKind::Unavailable };
            assert_eq!(all(&memory, None, 1).await.unwrap_err().kind(), expected, "{down}");
        }
    }

    #[tokio::test]
    async fn all_replicas_failing_names_every_cause() {
        let memory = Memory::new(&[(1, vec![vec![1]])]);
        for address in ["b1", "b2", "b3"] {
            memory.break_after(address, 1, 0, Error::unavailable(format!("{address} is down")));
        }
        let error = all(&memory, None, 1).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(error.message().contains("b1 is down; b2 is down; b3 is down"), "{error}");
    }

    #[tokio::test]
    async fn an_error_that_another_replica_would_repeat_ends_the_scan() {
        let memory = Memory::new(&[(1, vec![vec![1]])]);
        memory.break_after("b1", 1, 0, Error::invalid("no column x"));
        assert_eq!(all(&memory, None, 1).await.unwrap_err(), Error::invalid("no column x"));
        assert_eq!(memory.opened().len(), 1);
    }

    #[tokio::test]
    async fn a_limit_stops_between_batches_and_asks_no_more_tablets() {
        let memory = Memory::new(&[(1, vec![vec![1, 2], vec![3]]), (2, vec![vec![4]])]);
        assert_eq!(all(&memory, Some(2), 2).await.unwrap(), [1, 2]);
        assert_eq!(memory.opened().len(), 1);
    }
}
