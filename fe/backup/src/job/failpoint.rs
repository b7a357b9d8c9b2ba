//! Failpoints that pause jobs in a state, for fail-over tests. While the `job_hold_dir` directory has a file named
//! after the state (`UPLOADING`), the driver does nothing for jobs in that state. With `UPLOADING.begun` it starts the
//! state's tasks and then ignores their results.

use std::path::Path;
use std::time::Duration;

/// Interval between checks for the file.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// File suffix that pauses a job before its state's tasks start.
pub(crate) const BEFORE: &str = "";
/// File suffix that pauses a job after its state's tasks have started.
pub(crate) const BEGUN: &str = ".begun";

/// Waits while `dir` has a file named after the job's state plus the suffix `when`. An empty `dir` disables this.
pub(crate) async fn wait(dir: &Path, when: &str, state: impl Fn() -> Option<&'static str>) {
    while !dir.as_os_str().is_empty()
        && let Some(name) = state()
        && tokio::fs::try_exists(dir.join(format!("{name}{when}"))).await.unwrap_or(false)
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_holds_its_state_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("UPLOADING"), "").unwrap();
        wait(Path::new(""), BEFORE, || Some("UPLOADING")).await;
        wait(dir.path(), BEFORE, || Some("PENDING")).await;
        wait(dir.path(), BEGUN, || Some("UPLOADING")).await;
        wait(dir.path(), BEFORE, || None).await;
        let held = tokio::time::timeout(POLL_INTERVAL, wait(dir.path(), BEFORE, || Some("UPLOADING"))).await;
        assert!(held.is_err());
        std::fs::remove_file(dir.path().join("UPLOADING")).unwrap();
        wait(dir.path(), BEFORE, || Some("UPLOADING")).await;
    }
}
