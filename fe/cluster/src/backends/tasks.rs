//! Pending tasks, by backend and id.
//!
//! A backend's control stream takes its messages from here ([`Tasks::next`]), and resends all unfinished tasks after a
//! reconnect. Dropping a task's last [`Handle`] cancels it on the backend, even if the backend is currently down. The
//! queues are bounded by the callers' concurrency.

use coffer_proto::ids::BackendId;
use coffer_proto::{status, v1};
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};

/// Maximum resends of a task that is reported as cancelled without a cancel request. Such a result belongs to an
/// earlier run of the same id.
const MAX_STRAY_CANCELS: u32 = 5;

#[derive(Debug, Clone, Default)]
pub struct TaskState {
    pub progress: Option<v1::Progress>,
    pub result: Option<Result<Option<v1::task_result::Output>>>,
}

#[derive(Debug)]
struct Pending {
    /// Distinguishes this task from an earlier one with the same id whose `Handle` is still alive.
    serial: u64,
    work: v1::task::Work,
    sent: bool,
    stray_cancels: u32,
    handles: usize,
    state: watch::Sender<TaskState>,
}

#[derive(Debug, Default)]
struct Queue {
    pending: BTreeMap<String, Pending>,
    unsent: BTreeSet<String>,
    cancels: BTreeSet<String>,
    /// Cancelled tasks that are not yet known to have ended.
    stopping: BTreeSet<String>,
    notify: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Inner {
    serial: u64,
    queues: HashMap<BackendId, Queue>,
}

#[derive(Debug, Clone)]
pub struct Tasks {
    inner: Arc<Mutex<Inner>>,
    /// Signalled when a cancelled task has ended.
    ended: watch::Sender<()>,
    /// Signalled when a rate-limited transfer starts or ends.
    carrying: watch::Sender<()>,
}

impl Default for Tasks {
    fn default() -> Tasks {
        Tasks { inner: Arc::default(), ended: watch::Sender::new(()), carrying: watch::Sender::new(()) }
    }
}

#[derive(Debug)]
pub struct Handle {
    tasks: Tasks,
    backend: BackendId,
    id: String,
    serial: u64,
    state: watch::Receiver<TaskState>,
}

impl Handle {
    pub fn state(&mut self) -> TaskState {
        self.state.borrow_and_update().clone()
    }

    pub async fn changed(&mut self) {
        // Ignore a closed channel: the sender is dropped only after a result, which the caller reads next.
        let _ = self.state.changed().await;
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.tasks.release_handle(self.backend, &self.id, self.serial);
    }
}

impl Tasks {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        // Poisoning is harmless: no panic can leave a queue half updated.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn open(&self, backend: BackendId) {
        self.inner().queues.entry(backend).or_default();
    }

    /// Closes a backend's queue and fails its pending tasks.
    pub fn close(&self, backend: BackendId, error: &Error) {
        if let Some(queue) = self.inner().queues.remove(&backend) {
            for pending in queue.pending.into_values() {
                pending.state.send_modify(|state| state.result = Some(Err(error.clone())));
            }
        }
    }

    /// Closes all queues and fails their pending tasks.
    pub fn close_all(&self, error: &Error) {
        let backends: Vec<BackendId> = self.inner().queues.keys().copied().collect();
        for backend in backends {
            self.close(backend, error);
        }
    }

    /// Queue a task, or join the one with the same id.
    pub fn submit(&self, backend: BackendId, id: String, work: v1::task::Work) -> Result<Handle> {
        let mut inner = self.inner();
        let inner = &mut *inner;
        let Some(queue) = inner.queues.get_mut(&backend) else {
            return Err(Error::unavailable(format!(
                "backend {backend} cannot be given a task: it is not part of the cluster, or this frontend does not \
                 lead"
            )));
        };
        let pending = queue.pending.entry(id.clone()).or_insert_with(|| {
            queue.unsent.insert(id.clone());
            self.notify_if_limited(&work);
            inner.serial += 1;
            Pending {
                serial: inner.serial,
                work,
                sent: false,
                stray_cancels: 0,
                handles: 0,
                state: watch::Sender::default(),
            }
        });
        pending.handles += 1;
        let (state, serial) = (pending.state.subscribe(), pending.serial);
        queue.notify.notify_one();
        Ok(Handle { tasks: self.clone(), backend, id, serial, state })
    }

    fn release_handle(&self, backend: BackendId, id: &str, serial: u64) {
        let mut inner = self.inner();
        let Some(queue) = inner.queues.get_mut(&backend) else { return };
        let Some(pending) = queue.pending.get_mut(id).filter(|pending| pending.serial == serial) else { return };
        pending.handles -= 1;
        if pending.handles == 0 {
            if pending.sent {
                queue.cancels.insert(id.to_owned());
                queue.stopping.insert(id.to_owned());
            }
            if let Some(left) = queue.pending.remove(id) {
                self.notify_if_limited(&left.work);
            }
            queue.unsent.remove(id);
            queue.notify.notify_one();
        }
    }

    /// Notifies watchers if the task that started or ended is a rate-limited transfer.
    fn notify_if_limited(&self, work: &v1::task::Work) {
        if limited(work).is_some() {
            self.carrying.send_replace(());
        }
    }

    /// A receiver that is signalled whenever the result of [`Tasks::carriers`] may have changed.
    pub fn carrying(&self) -> watch::Receiver<()> {
        self.carrying.subscribe()
    }

    /// The backends with transfers under rate limit `key` that use no broker, each with (has uploads, has downloads).
    pub fn carriers(&self, key: &str) -> BTreeMap<BackendId, (bool, bool)> {
        let inner = self.inner();
        let of = |queue: &Queue| {
            let limited = queue.pending.values().filter_map(|pending| limited(&pending.work));
            let found = limited.filter(|(of, _)| *of == key);
            found.fold((false, false), |(up, down), (_, is_upload)| (up || is_upload, down || !is_upload))
        };
        inner
            .queues
            .iter()
            .map(|(backend, queue)| (*backend, of(queue)))
            .filter(|(_, (up, down))| *up || *down)
            .collect()
    }

    /// The notifier that wakes a backend's control stream when there is a message to send.
    pub fn notify(&self, backend: BackendId) -> Arc<Notify> {
        Arc::clone(&self.inner().queues.entry(backend).or_default().notify)
    }

    pub fn has_next(&self, backend: BackendId) -> bool {
        self.inner().queues.get(&backend).is_some_and(|queue| !queue.cancels.is_empty() || !queue.unsent.is_empty())
    }

    /// The next message for a backend. Cancels come first, since a cancelled id may have been resubmitted.
    pub fn next(&self, backend: BackendId, term: u64) -> Option<v1::leader_message::Kind> {
        let mut inner = self.inner();
        let queue = inner.queues.get_mut(&backend)?;
        if let Some(id) = queue.cancels.pop_first() {
            return Some(v1::leader_message::Kind::Cancel(v1::CancelTask { id }));
        }
        let id = queue.unsent.pop_first()?;
        let pending = queue.pending.get_mut(&id)?;
        pending.sent = true;
        let work = Some(pending.work.clone());
        Some(v1::leader_message::Kind::Task(v1::Task { id, term, work }))
    }

    /// Queues all unfinished tasks for resending on a new stream.
    pub fn reconnected(&self, backend: BackendId) {
        if let Some(queue) = self.inner().queues.get_mut(&backend) {
            queue.unsent.extend(queue.pending.keys().cloned());
            queue.notify.notify_one();
        }
    }

    /// A receiver that is signalled when a cancelled task has ended.
    pub fn ended(&self) -> watch::Receiver<()> {
        self.ended.subscribe()
    }

    /// Whether a cancelled task with one of these id prefixes may still be running.
    pub fn stopping(&self, backend: BackendId, prefixes: &[String]) -> bool {
        let inner = self.inner();
        let queue = inner.queues.get(&backend);
        queue.is_some_and(|queue| queue.stopping.iter().any(|id| prefixes.iter().any(|begin| id.starts_with(begin))))
    }

    /// Records that a backend restarted, so its cancelled tasks are no longer running.
    pub fn restarted(&self, backend: BackendId) {
        if let Some(queue) = self.inner().queues.get_mut(&backend) {
            queue.stopping.clear();
            self.ended.send_replace(());
        }
    }

    pub fn progress(&self, backend: BackendId, said: v1::TaskProgress) {
        let inner = self.inner();
        if let Some(pending) = inner.queues.get(&backend).and_then(|queue| queue.pending.get(&said.id)) {
            pending.state.send_modify(|state| state.progress = said.progress);
        }
    }

    /// Records a task's result. A result without a waiter is dropped; running the task again returns it again.
    pub fn finished(&self, backend: BackendId, said: v1::TaskResult) {
        let mut inner = self.inner();
        let Some(queue) = inner.queues.get_mut(&backend) else { return };
        if queue.stopping.remove(&said.id) {
            self.ended.send_replace(());
        }
        let Some(pending) = queue.pending.get_mut(&said.id) else { return };
        let result = status::from_task_result(said.error, said.output);
        let stray = matches!(&result, Err(error) if error.kind() == ErrorKind::Cancelled);
        if stray && pending.stray_cancels < MAX_STRAY_CANCELS {
            pending.stray_cancels += 1;
            queue.unsent.insert(said.id);
            queue.notify.notify_one();
            return;
        }
        if let Some(pending) = queue.pending.remove(&said.id) {
            self.notify_if_limited(&pending.work);
            queue.unsent.remove(&said.id);
            pending.state.send_modify(|state| state.result = Some(result));
        }
    }
}

/// For a rate-limited transfer that uses no broker: the limit's key, and whether it is an upload.
fn limited(work: &v1::task::Work) -> Option<(&str, bool)> {
    let (storage, is_upload) = match work {
        v1::task::Work::Upload(work) => (work.storage.as_ref()?, true),
        v1::task::Work::Download(work) => (work.storage.as_ref()?, false),
        _ => return None,
    };
    // Skip transfers through brokers, because brokers report their own activity.
    let limit = storage.limit.as_ref().filter(|_| storage.brokers.is_empty())?;
    Some((limit.key.as_str(), is_upload))
}

#[cfg(test)]
mod tests {
    use super::*;
    use v1::leader_message::Kind;

    const B: BackendId = BackendId(1);

    fn work() -> v1::task::Work {
        v1::task::Work::Release(v1::ReleaseJob { job_id: 1 })
    }

    fn open() -> Tasks {
        let tasks = Tasks::default();
        tasks.open(B);
        tasks
    }

    fn sent(tasks: &Tasks) -> String {
        match tasks.next(B, 7) {
            Some(Kind::Task(task)) => format!("task {} {}", task.id, task.term),
            Some(Kind::Cancel(cancel)) => format!("cancel {}", cancel.id),
            Some(Kind::Hello(_)) => "hello".to_owned(),
            None => String::new(),
        }
    }

    fn result(id: &str, error: Option<Error>) -> v1::TaskResult {
        v1::TaskResult { id: id.to_owned(), error: error.as_ref().map(status::to_wire), output: None }
    }

    #[test]
    fn a_task_is_resent_after_a_reconnect_but_not_after_its_result() {
        let tasks = open();
        let mut handle = tasks.submit(B, "a".to_owned(), work()).unwrap();
        assert_eq!(sent(&tasks), "task a 7");
        assert_eq!(sent(&tasks), "");
        tasks.reconnected(B);
        assert_eq!(sent(&tasks), "task a 7");
        tasks.finished(B, result("a", None));
        assert_eq!(handle.state().result, Some(Ok(None)));
        tasks.reconnected(B);
        assert!(!tasks.has_next(B));
        drop(handle);
        assert!(!tasks.has_next(B), "a finished task is not cancelled");
    }

    #[test]
    fn dropping_the_last_handle_cancels_the_task() {
        let tasks = open();
        let first = tasks.submit(B, "a".to_owned(), work()).unwrap();
        let second = tasks.submit(B, "a".to_owned(), work()).unwrap();
        assert_eq!(sent(&tasks), "task a 7");
        drop(first);
        assert!(!tasks.has_next(B));
        drop(second);
        assert!(tasks.stopping(B, &["a".to_owned()]) && !tasks.stopping(B, &["b".to_owned()]));
        let again = tasks.submit(B, "a".to_owned(), work()).unwrap();
        assert_eq!(sent(&tasks), "cancel a");
        assert_eq!(sent(&tasks), "task a 7");
        drop(again);
        let unsent = tasks.submit(B, "b".to_owned(), work()).unwrap();
        assert_eq!(sent(&tasks), "cancel a");
        drop(unsent);
        assert!(!tasks.has_next(B), "what was never sent needs no cancel");
        tasks.finished(B, result("a", Some(Error::cancelled("stopped"))));
        assert!(!tasks.stopping(B, &["a".to_owned()]));
    }

    #[test]
    fn a_stray_cancel_resends_the_task_a_limited_number_of_times() {
        let tasks = open();
        let mut handle = tasks.submit(B, "a".to_owned(), work()).unwrap();
        for _ in 0..MAX_STRAY_CANCELS {
            assert_eq!(sent(&tasks), "task a 7");
            tasks.finished(B, result("a", Some(Error::cancelled("stopped"))));
            assert!(handle.state().result.is_none());
        }
        tasks.finished(B, result("a", Some(Error::cancelled("stopped"))));
        assert!(handle.state().result.is_some());
    }

    #[test]
    fn backends_with_rate_limited_transfers_are_tracked() {
        let tasks = open();
        let changes = tasks.carrying();
        let storage = |key: &str, brokers: &[&str]| {
            let limit = Some(v1::RateLimit { key: key.to_owned(), ..Default::default() });
            let brokers = brokers.iter().map(|broker| (*broker).to_owned()).collect();
            Some(v1::StorageSpec { limit, brokers, ..Default::default() })
        };
        let upload = |storage| v1::task::Work::Upload(v1::UploadSnapshot { storage, ..Default::default() });
        let download = v1::DownloadTablets { storage: storage("k", &[]), ..Default::default() };
        let others = [work(), upload(None), upload(storage("k", &["h:1"])), upload(storage("other", &[]))];
        let _others: Vec<Handle> =
            others.into_iter().enumerate().map(|(at, work)| tasks.submit(B, at.to_string(), work).unwrap()).collect();
        assert!(tasks.carriers("k").is_empty() && changes.has_changed().unwrap());
        let up = tasks.submit(B, "up".to_owned(), upload(storage("k", &[]))).unwrap();
        assert_eq!(tasks.carriers("k"), BTreeMap::from([(B, (true, false))]));
        let _down = tasks.submit(B, "down".to_owned(), v1::task::Work::Download(download)).unwrap();
        assert_eq!(tasks.carriers("k"), BTreeMap::from([(B, (true, true))]));
        drop(up);
        assert_eq!(tasks.carriers("k"), BTreeMap::from([(B, (false, true))]));
        let mut changes = tasks.carrying();
        changes.mark_unchanged();
        tasks.finished(B, result("down", None));
        assert!(tasks.carriers("k").is_empty() && changes.has_changed().unwrap());
    }

    #[test]
    fn closing_fails_pending_tasks() {
        let tasks = open();
        let mut handle = tasks.submit(B, "a".to_owned(), work()).unwrap();
        tasks.progress(B, v1::TaskProgress { id: "a".to_owned(), progress: Some(v1::Progress::default()) });
        assert!(handle.state().progress.is_some());
        tasks.close_all(&Error::not_leader("no"));
        assert_eq!(handle.state().result, Some(Err(Error::not_leader("no"))));
        assert!(tasks.submit(B, "a".to_owned(), work()).is_err());
    }
}
