//! Progress of running jobs, for SHOW. Kept in the leader's memory and never replicated.
//!
//! A job's driver publishes its tasks after every plan; backends report bytes and files in between. Rates cover the
//! last few seconds under this leader; see [`rate`](crate::job::rate).

use crate::job::action::Key;
use crate::job::rate::{Rate, WINDOW};
use crate::job::runtime_state::Memory;
use coffer_proto::ids::{BackendId, JobId};
use coffer_proto::v1::{CurrentPace, Progress};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskProgress {
    pub backend: Option<BackendId>,
    pub running: bool,
    /// The task's last error; cleared on success.
    pub error: Option<String>,
    /// The task's last reported progress.
    pub progress: Progress,
    pub tablets: usize,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct JobProgress {
    pub tasks: BTreeMap<Key, TaskProgress>,
    /// Bytes of the finished downloads or checks reported to this leader.
    pub downloaded: u64,
    /// Files in the tablet snapshots created so far.
    pub files: u64,
    /// Bytes in the tablet snapshots created so far.
    pub bytes: u64,
    /// Bytes transferred by running tasks.
    pub moving: u64,
    /// The recent transfer rate; `None` while nothing is transferred.
    pub bytes_per_second: Option<f64>,
    /// Messages about skipped replicas.
    pub passed_over: Vec<String>,
}

impl JobProgress {
    /// Clears the errors of tasks that progress again, and reports a stalled transfer before any task fails.
    fn update_errors(&mut self, since_beginning: Duration) {
        for task in self.tasks.values_mut().filter(|task| task.running && task.progress.bytes_done > 0) {
            task.error = None;
        }
        let stands = self.bytes_per_second.is_none() && since_beginning > WINDOW;
        let quiet = self.tasks.values().all(|task| task.error.is_none());
        let moves = |key: &Key| matches!(key, Key::Upload(_) | Key::Download(_));
        let first = self.tasks.iter_mut().find(|(key, task)| moves(key) && task.running);
        if let Some((_, task)) = first.filter(|_| stands && quiet) {
            task.error = Some(format!(
                "no data was transferred for {} s: check that the storage responds (SHOW REPOSITORIES, SHOW BROKER) \
                 and that max_bytes_per_second is not too low",
                WINDOW.as_secs()
            ));
        }
    }

    fn moving_bytes(&self) -> u64 {
        self.tasks.values().map(|task| task.progress.bytes_done).sum()
    }

    /// Files transferred by running tasks.
    pub fn moving_files(&self) -> u64 {
        self.tasks.values().map(|task| task.progress.files_done).sum()
    }
}

#[derive(Debug, Default)]
struct Board {
    shown: JobProgress,
    transfer: Option<Transfer>,
    /// The limit under which each running upload was last found.
    held_back: BTreeMap<Key, CurrentPace>,
}

/// A job's transfer statistics under this leader.
#[derive(Debug)]
struct Transfer {
    began: Instant,
    /// Bytes transferred by finished tasks.
    moved: u64,
    rate: Rate,
}

impl Board {
    fn measure(&mut self) {
        let Some(transfer) = &mut self.transfer else { return };
        let at = transfer.began.elapsed();
        if transfer.rate.is_due(at) {
            transfer.rate.add_sample(at, transfer.moved + self.shown.moving_bytes());
        }
    }
}

/// The progress of all jobs that this leader drives.
#[derive(Debug, Clone, Default)]
pub struct ProgressBoard {
    jobs: Arc<Mutex<BTreeMap<JobId, Board>>>,
}

impl ProgressBoard {
    fn jobs(&self) -> MutexGuard<'_, BTreeMap<JobId, Board>> {
        // Poisoning is harmless: no panic can leave an entry half updated.
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A job's progress; `None` if this frontend is not running it.
    pub fn job(&self, job: JobId) -> Option<JobProgress> {
        let jobs = self.jobs();
        let board = jobs.get(&job)?;
        let mut shown = board.shown.clone();
        shown.moving = shown.moving_bytes();
        let rate = |seen: &Transfer| seen.rate.per_second(seen.began.elapsed(), seen.moved + shown.moving);
        shown.bytes_per_second = board.transfer.as_ref().and_then(rate);
        let began = board.transfer.as_ref().map_or(Duration::ZERO, |transfer| transfer.began.elapsed());
        shown.update_errors(began);
        Some(shown)
    }

    /// Updates a job from its driver's state. `moved` is the bytes of finished transfers; `None` if not transferring.
    pub fn publish(&self, job: JobId, memory: &Memory, moved: Option<u64>) {
        let mut jobs = self.jobs();
        let board = jobs.entry(job).or_default();
        let old = std::mem::take(&mut board.shown.tasks);
        let task = |(key, task): (&Key, &crate::job::runtime_state::TaskMemory)| {
            let kept = old.get(key).filter(|_| task.running).map(|task| task.progress);
            let shown = TaskProgress {
                backend: task.backend,
                running: task.running,
                error: task.error.as_ref().map(|error| error.message().to_owned()),
                progress: kept.unwrap_or_default(),
                tablets: task.tablets.len(),
            };
            (*key, shown)
        };
        board.shown.tasks = memory.tasks.iter().map(task).collect();
        board.held_back.retain(|key, _| memory.tasks.get(key).is_some_and(|task| task.running));
        board.shown.downloaded = memory.downloaded.values().sum::<u64>() + memory.verifying.checked_bytes();
        (board.shown.files, board.shown.bytes) = (memory.counts.files, memory.counts.bytes);
        board.shown.passed_over = memory.passed_over();
        if let Some(moved) = moved {
            let fresh = || Transfer { began: Instant::now(), moved, rate: Rate::default() };
            board.transfer.get_or_insert_with(fresh).moved = moved;
            board.measure();
        }
    }

    pub fn report(&self, job: JobId, key: Key, progress: &Progress) {
        let mut jobs = self.jobs();
        let Some(board) = jobs.get_mut(&job) else { return };
        if let Some(task) = board.shown.tasks.get_mut(&key) {
            task.progress = *progress;
            board.measure();
        }
    }

    pub(crate) fn report_pace(&self, job: JobId, key: Key, pace: CurrentPace) {
        if let Some(board) = self.jobs().get_mut(&job) {
            board.held_back.insert(key, pace);
        }
    }

    /// Says which backends slow the job down in favour of their users, if any do.
    pub(crate) fn held_back(&self, job: JobId) -> Option<String> {
        let jobs = self.jobs();
        let board = jobs.get(&job)?;
        let limited = board.held_back.iter().filter(|(_, pace)| pace.bytes_per_second > 0);
        let backends =
            BTreeMap::from_iter(limited.filter_map(|(key, pace)| Some((board.shown.tasks.get(key)?.backend?, pace))));
        let (backend, pace) = backends.iter().min_by_key(|(_, pace)| pace.bytes_per_second)?;
        let (busy, mib) = (if pace.is_for_disk { "disks" } else { "CPUs" }, pace.bytes_per_second >> 20);
        let others = match backends.len() {
            1 => String::new(),
            count => format!("; {count} backends are slowed down in all"),
        };
        Some(format!(
            "Held back in favour of loads and queries: backend {backend} is limited to {mib} MiB/s because its {busy} are busy{others}"
        ))
    }

    /// Files that a running task has transferred so far.
    pub fn files_done(&self, job: JobId, key: Key) -> u64 {
        let jobs = self.jobs();
        jobs.get(&job).and_then(|board| board.shown.tasks.get(&key)).map_or(0, |task| task.progress.files_done)
    }

    pub(crate) fn bytes_done(&self, job: JobId, key: Key) -> u64 {
        self.jobs().get(&job).and_then(|board| board.shown.tasks.get(&key)).map_or(0, |task| task.progress.bytes_done)
    }

    /// Discards a job's transfer rate.
    pub(crate) fn end_transfer(&self, job: JobId) {
        self.jobs().entry(job).or_default().transfer = None;
    }

    pub fn forget(&self, job: JobId) {
        self.jobs().remove(&job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::action::Task;

    #[test]
    fn errors_are_shown_only_while_they_apply() {
        let running = |error: Option<&str>, bytes_done| TaskProgress {
            running: true,
            error: error.map(str::to_owned),
            progress: Progress { bytes_done, ..Progress::default() },
            ..TaskProgress::default()
        };
        let told = |task: TaskProgress, rate: Option<f64>, seconds| {
            let mut job = JobProgress {
                tasks: BTreeMap::from([(Key::Upload(1), task)]),
                bytes_per_second: rate,
                ..JobProgress::default()
            };
            job.update_errors(Duration::from_secs(seconds));
            job.tasks.remove(&Key::Upload(1)).unwrap().error
        };
        assert_eq!(told(running(Some("refused"), 0), None, 60).as_deref(), Some("refused"));
        assert_eq!(told(running(Some("refused"), 5), Some(1.0), 60), None, "it goes on");
        assert_eq!(told(running(None, 5), Some(1.0), 60), None);
        assert_eq!(told(running(None, 0), None, 15), None, "it has only begun");
        assert!(told(running(None, 5), None, 16).unwrap().starts_with("no data was transferred for 15 s"));
    }

    #[test]
    fn a_job_is_held_back_only_while_a_running_task_is() {
        let (board, job, mut memory) = (ProgressBoard::default(), JobId(1), Memory::default());
        let report = |part: u32, mib: u64| {
            let mut pace = CurrentPace::default();
            (pace.bytes_per_second, pace.is_for_disk) = (mib << 20, part == 2);
            board.report_pace(job, Key::Upload(part), pace);
            board.held_back(job).map(|text| text.split_once(": ").unwrap().1.to_owned())
        };
        for part in [1, 2] {
            memory.started(&Task {
                key: Key::Upload(part),
                backend: Some(BackendId(part.into())),
                tablets: Vec::new(),
            });
        }
        board.publish(job, &memory, None);
        assert_eq!(report(1, 0), None);
        assert_eq!(report(1, 80).unwrap(), "backend 1 is limited to 80 MiB/s because its CPUs are busy");
        let both = "backend 2 is limited to 32 MiB/s because its disks are busy; 2 backends are slowed down in all";
        assert_eq!(report(2, 32).unwrap(), both);
        memory.stopped(Key::Upload(2));
        board.publish(job, &memory, None);
        assert_eq!(report(1, 0), None);
    }

    #[test]
    fn progress_is_kept_while_a_task_runs_and_removed_with_the_job() {
        let (board, job, key) = (ProgressBoard::default(), JobId(1), Key::Upload(1));
        assert_eq!(board.job(job), None);
        let mut memory = Memory::default();
        memory.started(&Task { key, backend: Some(BackendId(2)), tablets: Vec::new() });
        board.publish(job, &memory, Some(5));
        board.report(job, key, &Progress { bytes_done: 7, files_done: 3, ..Progress::default() });
        board.publish(job, &memory, Some(6));
        let shown = board.job(job).unwrap();
        assert_eq!((shown.moving, board.files_done(job, key), board.files_done(job, Key::Meta)), (7, 3, 0));
        assert!(shown.bytes_per_second.unwrap() > 0.0 && shown.passed_over.is_empty());
        memory.stopped(key);
        board.publish(job, &memory, Some(6));
        assert_eq!(board.job(job).unwrap().moving, 0);
        board.forget(job);
        assert_eq!(board.job(job), None);
    }
}
