//! How long to wait for starting processes, which report their progress in their logs.

use coffer_stdx::notify::STARTING;
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A longer timeout is cut to this, because it could overflow an `Instant`.
const MAX_WAIT: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Total(Duration),
    /// Counts from the last progress of any process.
    WithoutProgress(Duration),
}

pub(super) struct Wait {
    limit: Limit,
    pub(super) deadline: Instant,
    /// Each process's name, its log, and how many bytes of that have been seen.
    logs: Vec<(String, PathBuf, u64)>,
}

impl Wait {
    pub(super) fn new(limit: Limit, logs: impl IntoIterator<Item = (String, PathBuf)>, now: Instant) -> Wait {
        let (Limit::Total(time) | Limit::WithoutProgress(time)) = limit;
        let at_end = |(name, path): (String, PathBuf)| {
            let seen = path.metadata().map_or(0, |log| log.len());
            (name, path, seen)
        };
        Wait { limit, deadline: now + time.min(MAX_WAIT), logs: logs.into_iter().map(at_end).collect() }
    }

    /// The progress that has been reported since the last call. It may move the deadline.
    pub(super) fn progress(&mut self, now: Instant) -> Vec<String> {
        let mut found = Vec::new();
        for (name, path, seen) in &mut self.logs {
            let Ok(log) = File::open(path).and_then(|mut log| log.seek(SeekFrom::Start(*seen)).map(|_| log)) else {
                continue;
            };
            for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
                *seen += line.len() as u64 + 1;
                // In a JSON log, the message ends at a quote.
                let line = String::from_utf8_lossy(&line);
                let text = line.split_once(STARTING).and_then(|(_, rest)| rest.split('"').next());
                found.extend(text.map(|text| format!("{name}: {text}")));
            }
        }
        if let Limit::WithoutProgress(time) = self.limit
            && !found.is_empty()
        {
            self.deadline = now + time;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn the_largest_timeout_is_accepted() {
        let now = Instant::now();
        assert!(Wait::new(Limit::Total(Duration::MAX), [], now).deadline > now + Duration::from_secs(86_400));
    }

    #[test]
    fn only_new_progress_extends_the_wait_and_never_a_given_timeout() {
        let (minute, began) = (Duration::from_secs(60), Instant::now());
        for (limit, end) in [(Limit::WithoutProgress(minute), 110), (Limit::Total(minute), 60)] {
            let mut log = tempfile::NamedTempFile::new().unwrap();
            writeln!(log, "INFO still starting: an earlier start").unwrap();
            let mut wait = Wait::new(limit, [("be-1".to_owned(), log.path().to_owned())], began);
            writeln!(log, "INFO still starting: read 1 of 9\n{{\"message\":\"still starting: read 2 of 9\"}}").unwrap();
            assert_eq!(wait.progress(began + Duration::from_secs(50)), ["be-1: read 1 of 9", "be-1: read 2 of 9"]);
            writeln!(log, "WARN something else").unwrap();
            assert!(wait.progress(began + Duration::from_secs(55)).is_empty());
            assert_eq!(wait.deadline, began + Duration::from_secs(end));
        }
    }
}
