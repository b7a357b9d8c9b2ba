//! Decides whether a job is stalled, from the progress reports and results of its tasks. Pure.
//!
//! Times are milliseconds on the driver's clock.

use crate::job::action::Key;
use coffer_proto::v1::Progress;
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// How long a task that reports no progress, such as hard-linking, may run without an error.
const UNMETERED_MS: u64 = 10 * 60_000;
/// How often a transfer may lose bytes before sending them again no longer counts as progress.
const MAX_SETBACKS: u32 = 1;

/// What is known about a job apart from its tasks' progress.
#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    /// A fault that the job may be waiting for: a dead backend or a failed repository check.
    pub(crate) fault: Option<Error>,
    /// How long a rate limit can delay progress reports.
    pub(crate) report_lag_ms: u64,
    /// Whether a running task reports no progress while it works.
    pub(crate) is_unmetered: bool,
    /// Whether all its tasks wait for workers that healthy jobs are using.
    pub(crate) is_queued: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The job has made steady progress, so a recorded stall is over.
    Progressing,
    /// It is too early to say.
    Undecided,
    Stalled {
        since_ms: u64,
        error: Error,
    },
}

/// One transfer across its attempts.
#[derive(Debug, Default)]
struct Transfer {
    last: Progress,
    peak: Progress,
    /// How often the byte count fell since it was last at its peak.
    setbacks: u32,
}

/// The recent progress of one job under one leader.
#[derive(Debug)]
pub(crate) struct StallDetector {
    stall_ms: u64,
    transfers: BTreeMap<Key, Transfer>,
    progress_ms: u64,
    /// When the current period of progress began.
    streak_ms: Option<u64>,
    /// Whether the period has lasted or completed something. A first attempt can report bytes that are never stored.
    is_steady: bool,
    trouble: Option<Trouble>,
    /// How long the storage must keep answering after an error before that counts as progress.
    probation_ms: u64,
}

/// The task errors and faults since the last progress.
#[derive(Debug)]
struct Trouble {
    first_ms: u64,
    last_ms: u64,
    /// When the current series of answers from the storage began, and its latest answer. It follows the last error.
    answers_ms: Option<(u64, u64)>,
    error: Error,
}

impl StallDetector {
    pub(crate) fn new(stall_ms: u64, now_ms: u64) -> StallDetector {
        let transfers = BTreeMap::new();
        StallDetector {
            stall_ms,
            transfers,
            progress_ms: now_ms,
            streak_ms: None,
            is_steady: false,
            trouble: None,
            probation_ms: stall_ms / 2,
        }
    }

    pub(crate) fn report(&mut self, key: Key, progress: &Progress, now_ms: u64) {
        let Transfer { last, peak, setbacks } = self.transfers.entry(key).or_default();
        let is_new = progress.bytes_done > peak.bytes_done || progress.files_done > peak.files_done;
        *setbacks = if is_new { 0 } else { *setbacks + u32::from(progress.bytes_done < last.bytes_done) };
        let is_catching_up = progress.bytes_done > last.bytes_done && *setbacks <= MAX_SETBACKS;
        peak.bytes_done = peak.bytes_done.max(progress.bytes_done);
        peak.files_done = peak.files_done.max(progress.files_done);
        *last = *progress;
        if is_new || is_catching_up {
            self.progressed(now_ms);
        }
    }

    /// Records that the storage answered a task on this frontend. An attempt that will fail gets answers too, so after
    /// an error they count only once they have lasted, and twice as long each time.
    pub(crate) fn answered(&mut self, now_ms: u64) {
        if let Some(trouble) = &mut self.trouble {
            let series = trouble.answers_ms.filter(|(_, last_ms)| now_ms < last_ms + self.stall_ms / 3);
            let first_ms = series.map_or(now_ms, |(first_ms, _)| first_ms);
            trouble.answers_ms = Some((first_ms, now_ms));
            if now_ms.saturating_sub(first_ms) < self.probation_ms {
                return;
            }
            self.probation_ms = self.probation_ms.saturating_mul(2);
        }
        self.progressed(now_ms);
    }

    pub(crate) fn succeeded(&mut self, key: Key, now_ms: u64) {
        self.transfers.remove(&key);
        self.probation_ms = self.stall_ms / 2;
        self.progressed(now_ms);
        // A new leader repeats these tasks, and they succeed without the repository.
        self.is_steady |= !matches!(key, Key::Snapshot(_) | Key::Unlink(_));
    }

    pub(crate) fn failed(&mut self, error: &Error, now_ms: u64) {
        let first_ms = self.trouble.as_ref().map_or(now_ms, |trouble| trouble.first_ms);
        self.trouble = Some(Trouble { first_ms, last_ms: now_ms, answers_ms: None, error: error.clone() });
    }

    fn progressed(&mut self, now_ms: u64) {
        if now_ms >= self.progress_ms + self.stall_ms {
            (self.streak_ms, self.is_steady) = (None, false);
        }
        self.is_steady |= now_ms >= *self.streak_ms.get_or_insert(now_ms) + self.stall_ms / 3;
        (self.progress_ms, self.trouble) = (now_ms, None);
    }

    pub(crate) fn verdict(&mut self, surroundings: &Surroundings, now_ms: u64) -> Verdict {
        if let Some(fault) = &surroundings.fault {
            self.failed(fault, now_ms);
        }
        if surroundings.is_queued && self.trouble.is_none() {
            self.progressed(now_ms);
        }
        let quiet_ms = now_ms.saturating_sub(self.progress_ms);
        if quiet_ms < self.stall_ms {
            return if self.is_steady { Verdict::Progressing } else { Verdict::Undecided };
        }
        let patience_ms = match surroundings.is_unmetered {
            true => UNMETERED_MS,
            false => (self.stall_ms * 3 / 2).saturating_add(surroundings.report_lag_ms),
        };
        let Some(trouble) = &self.trouble else {
            let text =
                "The storage or a backend does not answer; check SHOW REPOSITORIES, SHOW BROKER and SHOW BACKENDS";
            let stalled = Verdict::Stalled { since_ms: self.progress_ms, error: Error::timeout(text) };
            return if quiet_ms < patience_ms { Verdict::Undecided } else { stalled };
        };
        // A throttled job reports nothing for long, so only the absence of errors shows that it works again.
        if (2 * self.stall_ms..patience_ms).contains(&now_ms.saturating_sub(trouble.last_ms)) {
            return Verdict::Progressing;
        }
        let has_lasted = trouble.last_ms.saturating_sub(trouble.first_ms) >= self.stall_ms;
        match has_lasted || quiet_ms >= patience_ms {
            true => Verdict::Stalled { since_ms: self.progress_ms, error: trouble.error.clone() },
            false => Verdict::Undecided,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::ids::BackendId;

    const KEY: Key = Key::Upload(1);

    fn detector() -> StallDetector {
        StallDetector::new(30_000, 0)
    }

    fn report(detector: &mut StallDetector, bytes_done: u64, second: u64) {
        detector.report(KEY, &Progress { bytes_done, ..Progress::default() }, second * 1_000);
    }

    fn is_stalled(detector: &mut StallDetector, surroundings: &Surroundings, second: u64) -> bool {
        matches!(detector.verdict(surroundings, second * 1_000), Verdict::Stalled { .. })
    }

    #[test]
    fn attempts_that_send_the_same_bytes_and_fail_are_a_stall_within_a_minute() {
        let (mut detector, error) = (detector(), Error::unavailable("safe mode"));
        for second in (0..600).step_by(3) {
            report(&mut detector, 0, second);
            report(&mut detector, 100, second + 1);
            detector.failed(&error, (second + 2) * 1_000);
            let verdict = detector.verdict(&Surroundings::default(), (second + 2) * 1_000);
            let expected = Verdict::Stalled { since_ms: 4_000, error: error.clone() };
            assert_eq!(verdict, if second < 33 { Verdict::Undecided } else { expected }, "{second}");
        }
    }

    #[test]
    fn waiting_for_a_worker_is_no_stall() {
        let (mut detector, queued) = (detector(), Surroundings { is_queued: true, ..Surroundings::default() });
        assert!(!is_stalled(&mut detector, &queued, 600));
        assert_eq!([640, 650].map(|at| is_stalled(&mut detector, &Surroundings::default(), at)), [false, true]);
    }

    #[test]
    fn a_slow_retry_of_a_large_transfer_is_progress() {
        let mut detector = detector();
        report(&mut detector, 1_000, 1);
        detector.failed(&Error::unavailable("reset"), 1_000);
        for second in 2..500 {
            report(&mut detector, second, second);
            assert!(!is_stalled(&mut detector, &Surroundings::default(), second + 1));
        }
    }

    #[test]
    fn silence_is_a_stall_unless_a_rate_limit_or_the_kind_of_task_explains_it() {
        let first_stall = |surroundings| {
            let mut detector = detector();
            (0..).find(|second| is_stalled(&mut detector, &surroundings, *second)).unwrap()
        };
        assert_eq!(first_stall(Surroundings::default()), 45);
        assert_eq!(first_stall(Surroundings { report_lag_ms: 100_000, ..Surroundings::default() }), 145);
        assert_eq!(first_stall(Surroundings { is_unmetered: true, ..Surroundings::default() }), 600);
        let fault = Some(Error::unavailable("down"));
        assert_eq!(
            first_stall(Surroundings { fault, report_lag_ms: 100_000, is_unmetered: true, is_queued: false }),
            30
        );
    }

    #[test]
    fn a_throttled_job_is_stalled_only_by_a_lasting_fault_and_recovers_without_a_report() {
        let throttled = |fault: bool| Surroundings {
            is_queued: false,
            fault: fault.then(|| Error::unavailable("no broker")),
            report_lag_ms: 900_000,
            is_unmetered: false,
        };
        let (mut brief, mut lasting) = (detector(), detector());
        for second in 0..600 {
            assert!(!is_stalled(&mut brief, &throttled((100..110).contains(&second)), second), "{second}");
            let is_stalled = is_stalled(&mut lasting, &throttled((100..=200).contains(&second)), second);
            assert_eq!(is_stalled, (130..260).contains(&second), "{second}");
        }
        assert_eq!(lasting.verdict(&throttled(false), 600_000), Verdict::Progressing);
    }

    #[test]
    fn only_steady_progress_ends_a_stall() {
        let verdict =
            |detector: &mut StallDetector, second: u64| detector.verdict(&Surroundings::default(), second * 1_000);
        let mut detector = detector();
        detector.succeeded(Key::Snapshot(BackendId(1)), 0);
        report(&mut detector, 100, 1);
        assert_eq!(verdict(&mut detector, 20), Verdict::Undecided);
        report(&mut detector, 200, 100);
        assert_eq!(verdict(&mut detector, 101), Verdict::Undecided);
        report(&mut detector, 300, 110);
        assert_eq!(verdict(&mut detector, 111), Verdict::Progressing);
        detector.succeeded(KEY, 300_000);
        assert_eq!(verdict(&mut detector, 300), Verdict::Progressing);
    }

    #[test]
    fn answers_from_the_storage_are_progress_unless_every_attempt_fails() {
        let stalled_seconds = |answers_until: u64, fails: fn(u64) -> bool| {
            let mut detector = StallDetector::new(30_000, 0);
            Vec::from_iter((1..=7_200).filter(|&second| {
                if fails(second) {
                    detector.failed(&Error::unavailable("down"), second * 1_000);
                } else if second <= answers_until {
                    detector.answered(second * 1_000);
                }
                matches!(detector.verdict(&Surroundings::default(), second * 1_000), Verdict::Stalled { .. })
            }))
        };
        assert!(stalled_seconds(7_200, |second| second == 100).is_empty());
        assert_eq!(stalled_seconds(4_000, |_| false), Vec::from_iter(4_045..=7_200));
        assert_eq!(stalled_seconds(7_200, |second| second % 5 == 1), Vec::from_iter(31..=7_200));
        assert!(stalled_seconds(7_200, |second| second % 50 == 1).ends_with(&Vec::from_iter(200..=7_200)));
    }
}
