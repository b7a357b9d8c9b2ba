//! Tracks tasks from acceptance until their result is delivered.
//!
//! Tasks are deduplicated by id: a duplicate of a running task is ignored, and a retained result is sent again. All
//! results are kept until they are sent. After that only a bounded number of full successes is kept, so a failed task
//! runs again when the leader resends it.
//!
//! Some tasks supersede others ([`dispatch::superseded_prefixes`]). Matching earlier tasks are cancelled at once and
//! awaited before the new one starts, so tasks only ever wait for earlier ones.

use crate::agent::dispatch::{self, Lanes};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::limits::{KEPT_RESULTS, TASKS};
use crate::metrics::Metrics;
use crate::sync;
use crate::tablet::TabletStore;
use crate::task::{ProgressSink, TaskContext};
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::{status, v1};
use coffer_stdx::Error;
use coffer_stdx::shutdown::Shutdown;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument;

#[derive(Debug)]
pub struct TaskQueue {
    deps: Deps,
    lanes: Lanes,
    state: Mutex<State>,
    finished: Notify,
}

#[derive(Debug)]
pub struct Deps {
    pub store: Arc<TabletStore>,
    pub cluster: Arc<Cluster>,
    pub config: Arc<Config>,
    pub metrics: Arc<Metrics>,
    pub shutdown: Shutdown,
}

#[derive(Debug, Default)]
struct State {
    running: HashMap<String, Running>,
    /// Results not yet sent to the leader.
    results: VecDeque<v1::TaskResult>,
    /// Fully successful results that were already sent, oldest first.
    delivered: VecDeque<v1::TaskResult>,
}

#[derive(Debug)]
struct Running {
    cancel: CancellationToken,
    progress: ProgressSink,
    reported: v1::Progress,
    /// A token that is cancelled once the task has ended, so that other tasks can wait for its end.
    ended: CancellationToken,
}

#[derive(Debug)]
struct AdmittedTask {
    /// Cancels the task's `Running::ended` token on drop, even after a panic.
    ended: DropGuard,
    /// The end signals of the tasks that must finish first.
    after: Vec<CancellationToken>,
}

impl TaskQueue {
    pub fn new(deps: Deps) -> Arc<TaskQueue> {
        let lanes = Lanes::new(&deps.config);
        Arc::new(TaskQueue { deps, lanes, state: Mutex::default(), finished: Notify::new() })
    }

    /// Accepts a task from the leader: starts it, or queues its retained result to be sent again.
    pub fn accept(self: &Arc<Self>, task: v1::Task) {
        let id = task.id;
        let refused = self.deps.cluster.check_term(task.term).err();
        let work = task.work.ok_or_else(|| {
            Error::not_supported(format!(
                "task {id} has a type that this backend does not support; upgrade the backend"
            ))
        });
        let (work, context) = match (refused, work, self.deps.cluster.leader()) {
            (None, Ok(work), Ok(leader)) => {
                let context = TaskContext {
                    id: id.clone(),
                    cluster_id: leader.cluster_id,
                    backend_id: leader.backend_id,
                    store: self.deps.store.clone(),
                    config: self.deps.config.clone(),
                    progress: ProgressSink::default(),
                    cancel: self.deps.shutdown.token(),
                };
                (work, context)
            }
            (Some(error), _, _) | (None, Err(error), _) | (None, Ok(_), Err(error)) => {
                return self.push_result(status::to_task_result(id, Err(error)));
            }
        };
        if let Some(entered) = self.admit(&id, &context, &work) {
            tracing::debug!(task = id, "task accepted");
            let queue = self.clone();
            self.deps.shutdown.spawn(async move { queue.work(context, work, entered).await });
        }
    }

    /// Admits the task, unless it is a duplicate or the queue is full.
    fn admit(&self, id: &str, context: &TaskContext, work: &Work) -> Option<AdmittedTask> {
        let mut state = sync::lock(&self.state);
        if state.running.contains_key(id) || state.results.iter().any(|result| result.id == id) {
            return None;
        }
        if let Some(at) = state.delivered.iter().position(|result| result.id == id) {
            let again = state.delivered.remove(at);
            state.results.extend(again);
            drop(state);
            // The first result may have been lost with the new versions of its tablets, which this one lacks.
            self.deps.store.changed();
            self.finished.notify_one();
            return None;
        }
        if state.running.len() >= TASKS {
            drop(state);
            let error = Error::limit(format!("{TASKS} tasks are already queued or running on this backend"));
            self.push_result(status::to_task_result(id.to_owned(), Err(error)));
            return None;
        }
        let first = dispatch::superseded_prefixes(work);
        let mut after = Vec::new();
        for (other, running) in &state.running {
            if first.iter().any(|first| other.starts_with(first.as_str())) {
                running.cancel.cancel();
                after.push(running.ended.clone());
            }
        }
        let ended = CancellationToken::new();
        let running = Running {
            cancel: context.cancel.clone(),
            progress: context.progress.clone(),
            reported: v1::Progress::default(),
            ended: ended.clone(),
        };
        state.running.insert(id.to_owned(), running);
        Some(AdmittedTask { ended: ended.drop_guard(), after })
    }

    async fn work(self: Arc<Self>, context: TaskContext, work: Work, entered: AdmittedTask) {
        let (kind, job) = (kind(&context.id).to_owned(), job_of(&context.id));
        let lane = self.lanes.of_work(&work);
        let cancel = context.cancel.clone();
        let turn = async {
            for earlier in &entered.after {
                earlier.cancelled().await;
            }
            lane.acquire_owned().await
        };
        let outcome = match cancel.run_until_cancelled(turn).await {
            // The lane semaphores are never closed.
            Some(Ok(_place)) => {
                // Use the error level, so that no level filter removes the span from the task's log lines.
                let span = tracing::error_span!("task", job, task = context.id);
                dispatch::run(&context, work).instrument(span).await
            }
            Some(Err(_)) | None => Err(context.cancelled()),
        };
        match &outcome {
            Ok(_) if job.is_some() => tracing::info!(job, task = context.id, "task done"),
            Ok(_) => tracing::debug!(task = context.id, "task done"),
            Err(error) => tracing::warn!(job, task = context.id, kind = %error.kind(), %error, "task failed"),
        }
        self.deps.metrics.task_ended(&kind, outcome.is_ok());
        self.push_result(status::to_task_result(context.id, outcome));
        drop(entered.ended);
    }

    fn push_result(&self, result: v1::TaskResult) {
        let mut state = sync::lock(&self.state);
        state.running.remove(&result.id);
        if state.results.len() >= TASKS {
            // The queue of unsent results is full. Drop the oldest; the leader resends any task that it still needs.
            state.results.pop_front();
        }
        state.results.push_back(result);
        drop(state);
        self.finished.notify_one();
    }

    /// Tell a task to stop; its result will say that it was cancelled.
    pub fn cancel(&self, id: &str) {
        if let Some(running) = sync::lock(&self.state).running.get(id) {
            running.cancel.cancel();
        }
    }

    pub(super) async fn cancel_all(&self) {
        self.cancel_and_wait(|_| true).await;
    }

    /// Stops the tasks of a backup or restore, and waits for their end.
    pub(super) async fn cancel_job(&self, job: u64) {
        self.cancel_and_wait(|id| job_of(id) == Some(job) && dispatch::JOB_KINDS.contains(&kind(id))).await;
    }

    async fn cancel_and_wait(&self, is_affected: impl Fn(&str) -> bool) {
        let cancel = |(id, running): (&String, &Running)| {
            is_affected(id).then(|| {
                running.cancel.cancel();
                running.ended.clone()
            })
        };
        let ends: Vec<CancellationToken> = sync::lock(&self.state).running.iter().filter_map(cancel).collect();
        for ended in ends {
            ended.cancelled().await;
        }
    }

    /// The number of queued and running tasks.
    pub fn running(&self) -> usize {
        sync::lock(&self.state).running.len()
    }

    /// The oldest unsent result, without removing it.
    pub fn peek_result(&self) -> Option<v1::TaskResult> {
        sync::lock(&self.state).results.front().cloned()
    }

    /// Marks a result as sent to the leader.
    pub fn delivered(&self, id: &str) {
        let mut state = sync::lock(&self.state);
        let Some(at) = state.results.iter().position(|result| result.id == id) else { return };
        let mut result = state.results.remove(at).filter(is_full_success);
        if let Some(Output::Tablets(done)) = result.as_mut().and_then(|result| result.output.as_mut()) {
            // Drop the tablet stats from the retained result, because they would be stale if it were sent again.
            done.stats = Vec::new();
        }
        state.delivered.extend(result);
        if state.delivered.len() > KEPT_RESULTS {
            state.delivered.pop_front();
        }
    }

    /// Waits until a task has ended.
    pub async fn wait_for_result(&self) {
        self.finished.notified().await;
    }

    /// Progress of running tasks that changed since the last call.
    pub fn progress(&self) -> Vec<v1::TaskProgress> {
        let mut state = sync::lock(&self.state);
        let mut changed = Vec::new();
        for (id, running) in &mut state.running {
            let now = running.progress.get();
            if now != running.reported {
                running.reported = now;
                changed.push(v1::TaskProgress { id: id.clone(), progress: Some(now) });
            }
        }
        changed
    }
}

fn is_full_success(result: &v1::TaskResult) -> bool {
    let failures = match &result.output {
        Some(Output::Tablets(done)) => done.failures.len(),
        Some(Output::Snapshot(made)) => made.failures.len(),
        Some(Output::Uploaded(_) | Output::Downloaded(_) | Output::Estimated(_) | Output::PacksChecked(_)) | None => 0,
    };
    result.error.is_none() && failures == 0
}

/// The "<kind>" part of a task id, "<kind>/<job>/<part>".
fn kind(id: &str) -> &str {
    id.split('/').next().unwrap_or(id)
}

/// The id of the backup or restore job in a task id such as "upload/<job>/<part>". `None` for other kinds of task.
fn job_of(id: &str) -> Option<u64> {
    let (kind, rest) = id.split_once('/')?;
    (kind == "release" || dispatch::JOB_KINDS.contains(&kind))
        .then(|| rest.split('/').next().unwrap_or(rest).parse().ok())
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn queue(dir: &std::path::Path) -> Arc<TaskQueue> {
        let store = TabletStore::open(&[dir.to_owned()]).unwrap();
        let cluster = Cluster::new(store.clone()).unwrap();
        let hello = v1::Hello { cluster_id: "c".into(), term: 2, heartbeat_ms: 1, ..Default::default() };
        cluster.greet(&hello).unwrap();
        TaskQueue::new(Deps {
            store,
            cluster,
            config: Arc::new(Config::default()),
            metrics: Arc::new(Metrics::new()),
            shutdown: Shutdown::new(),
        })
    }

    fn task(id: &str, term: u64, work: Option<Work>) -> v1::Task {
        v1::Task { id: id.to_owned(), term, work }
    }

    fn drop_nothing() -> Option<Work> {
        Some(Work::Drop(v1::DropTablets { tablet_ids: vec![1], erase: false }))
    }

    async fn result(queue: &TaskQueue) -> v1::TaskResult {
        let wait = async {
            loop {
                if let Some(result) = queue.peek_result() {
                    return result;
                }
                queue.wait_for_result().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), wait).await.unwrap()
    }

    #[tokio::test]
    async fn a_success_is_resent_and_a_failure_runs_again() {
        let dir = tempfile::tempdir().unwrap();
        let queue = queue(dir.path());
        queue.accept(task("drop/1/0", 2, drop_nothing()));
        let first = result(&queue).await;
        assert_eq!(first.error, None);
        queue.delivered("drop/1/0");
        assert_eq!(queue.peek_result(), None);
        queue.accept(task("drop/1/0", 2, drop_nothing()));
        assert_eq!(queue.running(), 0);
        assert_eq!(result(&queue).await, first);
        queue.delivered("drop/1/0");

        let publish = || {
            let tablets = vec![v1::PublishTablet { tablet_id: 9, version: 5, ..Default::default() }];
            let schema = r#"{"columns":[]}"#.to_owned();
            Some(Work::Publish(v1::PublishVersion { tablets, schema, ..Default::default() }))
        };
        queue.accept(task("publish/1/0", 2, publish()));
        assert!(!is_full_success(&result(&queue).await));
        queue.delivered("publish/1/0");
        queue.accept(task("publish/1/0", 2, publish()));
        assert_eq!(queue.running(), 1);
    }

    #[tokio::test]
    async fn old_leaders_and_unknown_work_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let queue = queue(dir.path());
        queue.accept(task("drop/1/0", 1, drop_nothing()));
        assert_eq!(result(&queue).await.error.unwrap().kind, "NOT_LEADER");
        queue.delivered("drop/1/0");
        queue.accept(task("new/1/0", 2, None));
        assert_eq!(result(&queue).await.error.unwrap().kind, "NOT_SUPPORTED");
    }

    #[tokio::test]
    async fn a_release_waits_for_its_jobs_other_tasks_to_end() {
        let dir = tempfile::tempdir().unwrap();
        let queue = queue(dir.path());
        // Hold all of the lane's permits, so that the snapshot tasks wait and only a cancel can end them.
        let lane = queue.lanes.of(dispatch::Lane::Snapshots);
        let _taken = lane.clone().acquire_many_owned(lane.available_permits() as u32).await.unwrap();
        let snapshot = |job_id| Some(Work::MakeSnapshot(v1::MakeSnapshot { job_id, tablets: Vec::new() }));
        queue.accept(task("snapshot/5/1", 2, snapshot(5)));
        queue.accept(task("snapshot/55/1", 2, snapshot(55)));
        queue.accept(task("release/5/1", 2, Some(Work::Release(v1::ReleaseJob { job_id: 5 }))));
        for (id, kind) in [("snapshot/5/1", Some("CANCELLED")), ("release/5/1", None)] {
            let ended = result(&queue).await;
            assert_eq!((ended.id.as_str(), ended.error.map(|error| error.kind).as_deref()), (id, kind));
            queue.delivered(id);
        }
        queue.accept(task("snapshot/55/2", 2, snapshot(55)));
        assert_eq!(result(&queue).await.id, "snapshot/55/1");
        assert_eq!(queue.running(), 1);
    }
}
