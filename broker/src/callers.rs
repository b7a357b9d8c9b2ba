//! Adds job and task ids to the broker's logs.
//!
//! Requests name their backup or restore job and its task. Every line logged while serving one carries both ids, and
//! each task's first request is logged, so a job can be traced through the logs of all processes.

use coffer_proto::v1::StorageSpec;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use tracing::Span;

/// Maximum size of the set of tasks already logged. The set is cleared when full, so a task may be logged again.
const MAX_TASKS: usize = 1_024;
/// Maximum logged length of a task id, which is untrusted input.
const TASK_CHARS: usize = 64;

/// The tasks whose first request this broker has already logged. Clones share the set.
#[derive(Debug, Clone, Default)]
pub struct Callers {
    logged: Arc<Mutex<BTreeSet<(u64, String)>>>,
}

impl Callers {
    /// The tracing span for a request; empty if the request belongs to no job.
    pub fn span(&self, storage: Option<&StorageSpec>) -> Span {
        let Some(storage) = storage.filter(|storage| storage.job_id > 0) else { return Span::none() };
        let (job, task) = (storage.job_id, sanitize_task_id(&storage.task_id));
        // Use the error level, so that no level filter removes the span from the task's log lines.
        let span = tracing::error_span!("task", job, task);
        if self.is_new(job, &task) {
            tracing::info!(parent: &span, location = storage.location, "first request of a task");
        }
        span
    }

    fn is_new(&self, job: u64, task: &str) -> bool {
        // Nothing panics while it holds the lock.
        let mut noted = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let one = (job, task.to_owned());
        if noted.len() >= MAX_TASKS && !noted.contains(&one) {
            noted.clear();
        }
        noted.insert(one)
    }
}

/// Strips characters from a task id that could be misinterpreted in a log line or a shell.
fn sanitize_task_id(task: &str) -> String {
    let harmless = |letter: &char| letter.is_ascii_alphanumeric() || matches!(letter, '/' | '-' | '_');
    task.chars().filter(harmless).take(TASK_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_ids_are_truncated_and_sanitized() {
        assert_eq!(sanitize_task_id("upload/17/3"), "upload/17/3");
        assert_eq!(sanitize_task_id("a\"b\n\u{1b}[1m =c\u{fc}"), "ab1mc");
        assert_eq!(sanitize_task_id(&"x".repeat(5_000)).len(), TASK_CHARS);
    }

    #[test]
    fn a_task_is_new_once_and_the_set_is_bounded() {
        let callers = Callers::default();
        assert!(callers.is_new(1, "upload/1/0") && !callers.clone().is_new(1, "upload/1/0"));
        assert!(callers.is_new(1, "upload/1/1") && callers.is_new(2, "upload/1/0"));
        for job in 0..3 * MAX_TASKS as u64 {
            callers.is_new(job, "");
            assert!(callers.logged.lock().unwrap().len() <= MAX_TASKS);
        }
        assert!(callers.is_new(1, "upload/1/0"), "forgotten, and noted once more");
    }

    #[test]
    fn requests_without_a_job_are_not_recorded() {
        let callers = Callers::default();
        assert!(callers.span(None).is_none() && callers.span(Some(&StorageSpec::default())).is_none());
        assert!(callers.logged.lock().unwrap().is_empty());
        callers.span(Some(&StorageSpec { job_id: 7, ..StorageSpec::default() }));
        assert_eq!(callers.logged.lock().unwrap().len(), 1);
    }
}
