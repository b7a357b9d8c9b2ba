//! A dedicated thread pool for queries, so that a long computation cannot starve the metadata log, heartbeats or other
//! clients.
//!
//! A query runs as a task here and sends its batches over a bounded channel, so a slow client applies backpressure.
//! Dropping the receiver ends the task at its next yield point. [`YieldOften`] adds yield points to joins, which can
//! produce endless output without polling their input.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::error::{DataFusionError, Result as EngineResult};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// Batches buffered for the client.
const BATCHES_AHEAD: usize = 2;
/// Maximum blocking threads, which serve spill file I/O and DNS lookups.
const BLOCKING_THREADS: usize = 16;

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The Tokio runtime for queries. Dropping it aborts the tasks that still run.
#[derive(Debug)]
pub(super) struct QueryRuntime {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl QueryRuntime {
    #[expect(clippy::disallowed_methods, reason = "a simulation uses the frontend's own runtime")]
    pub(super) fn new() -> Result<QueryRuntime> {
        if coffer_stdx::simulation::is_active() {
            return Ok(QueryRuntime { handle: Handle::current(), runtime: None });
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .worker_threads(cores())
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("query")
            .thread_stack_size(limits::THREAD_STACK_BYTES)
            .build()
            .map_err(|error| Error::limit(format!("start the threads of queries: {error}")))?;
        Ok(QueryRuntime { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Maximum address space of the runtime's thread stacks.
    pub(super) fn stack_bytes() -> usize {
        (cores() + BLOCKING_THREADS) * limits::THREAD_STACK_BYTES
    }

    /// Waits until all worker threads are parked.
    pub(super) async fn idle(&self) {
        let metrics = self.handle.metrics();
        // A thread's park/unpark count is odd while the thread is parked.
        while (0..metrics.num_workers()).any(|thread| metrics.worker_park_unpark_count(thread).is_multiple_of(2)) {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    pub(super) fn run(&self, mut batches: SendableRecordBatchStream) -> Running {
        let (sender, receiver) = mpsc::channel(BATCHES_AHEAD);
        let schema = batches.schema();
        let task = self.handle.spawn(async move {
            while let Some(batch) = batches.next().await {
                if sender.send(Some(batch)).await.is_err() {
                    return;
                }
            }
            // The send fails only if the client is gone.
            let _ = sender.send(None).await;
        });
        Running { schema, receiver, task: task.abort_handle(), ended: false }
    }

    #[cfg(test)]
    pub(super) fn tasks(&self) -> usize {
        self.handle.metrics().num_alive_tasks()
    }
}

impl Drop for QueryRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A query that runs on the [`QueryRuntime`]. Dropping it ends the query.
pub(super) struct Running {
    schema: SchemaRef,
    /// `None` marks the end of the result. A channel that closes without it means that the task died.
    receiver: mpsc::Receiver<Option<EngineResult<RecordBatch>>>,
    task: AbortHandle,
    ended: bool,
}

impl Running {
    pub(super) fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }
}

impl Stream for Running {
    type Item = EngineResult<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended {
            return Poll::Ready(None);
        }
        match self.receiver.poll_recv(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Some(Some(batch))) => Poll::Ready(Some(batch)),
            Poll::Ready(Some(None)) => {
                self.ended = true;
                Poll::Ready(None)
            }
            Poll::Ready(None) => {
                self.ended = true;
                let text = "the task of the query ended without an answer".to_owned();
                Poll::Ready(Some(Err(DataFusionError::Internal(text))))
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Lets joins yield to other tasks every few batches.
#[derive(Debug)]
pub(super) struct YieldOften;

impl PhysicalOptimizerRule for YieldOften {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let wrap = |plan: Arc<dyn ExecutionPlan>| {
            let join = plan.is::<CrossJoinExec>()
                || plan.is::<NestedLoopJoinExec>()
                || plan.is::<HashJoinExec>()
                || plan.is::<SortMergeJoinExec>();
            Ok(if join { Transformed::yes(Arc::new(CooperativeExec::new(plan)) as _) } else { Transformed::no(plan) })
        };
        plan.transform_up(wrap).data()
    }

    fn name(&self) -> &'static str {
        "YieldOften"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
