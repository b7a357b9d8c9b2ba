//! The periods in which faults were active, or time was skipped.

/// How long the effects of a fault may last: a request's timeout, and a retry.
const AFTERMATH_MS: u64 = 35_000;
/// How long work that has begun takes without faults, and a cluster to recover from skipped time.
const WORK_MS: u64 = 3_000;
const LONG_SKIP_MS: u64 = 300_000;

/// Takes true times, but measures without the skipped time, in which no work gets done.
#[derive(Debug, Default)]
pub(crate) struct Storms {
    /// The start and end of each storm, oldest first, without skipped time. A storm that goes on has no end yet.
    storms: Vec<(u64, Option<u64>)>,
    /// The true start and the length of each skip.
    skips: Vec<(u64, u64)>,
}

impl Storms {
    fn awake(&self, at_ms: u64) -> u64 {
        at_ms - self.skips.iter().map(|(start, length)| at_ms.saturating_sub(*start).min(*length)).sum::<u64>()
    }

    pub(crate) fn begin(&mut self, now_ms: u64) {
        self.storms.push((self.awake(now_ms), None));
    }

    /// `until_ms` may lie in the future, if stalled requests are still on their way.
    pub(crate) fn end(&mut self, until_ms: u64) {
        let until = self.awake(until_ms);
        self.storms.iter_mut().for_each(|(_, end)| *end = end.or(Some(until)));
    }

    /// The test has restarted processes outside a storm.
    pub(crate) fn interrupt(&mut self, now_ms: u64) {
        self.begin(now_ms);
        self.end(now_ms);
    }

    pub(crate) fn skip(&mut self, now_ms: u64, length_ms: u64) {
        self.skips.push((now_ms, length_ms));
    }

    /// Whether enough time was skipped at once for a deadline or a lease to run out.
    pub(crate) fn has_skipped(&self) -> bool {
        self.skips.iter().any(|(_, length)| *length >= LONG_SKIP_MS)
    }

    pub(crate) fn calm_for_ms(&self, now_ms: u64) -> u64 {
        let now = self.awake(now_ms);
        self.storms.iter().map(|(_, end)| end.map_or(0, |end| now.saturating_sub(end))).min().unwrap_or(u64::MAX)
    }

    /// Whether work that was under way at `since_ms` may still have an effect at `at_ms`.
    pub(crate) fn may_linger(&self, since_ms: u64, at_ms: u64) -> bool {
        let extend = |done: u64, (start, end): &(u64, Option<u64>)| match *start <= done {
            true => done.max(end.map_or(u64::MAX, |end| end + AFTERMATH_MS)),
            false => done,
        };
        self.awake(at_ms) <= self.storms.iter().fold(self.awake(since_ms) + WORK_MS, extend)
    }

    /// Whether a fault or skipped time may have affected work between two times.
    pub(crate) fn disturbed(&self, from_ms: u64, to_ms: u64) -> bool {
        let (from, to) = (self.awake(from_ms), self.awake(to_ms));
        self.storms.iter().any(|(start, end)| *start <= to && end.is_none_or(|end| from <= end + AFTERMATH_MS))
            || self.skips.last().is_some_and(|(start, _)| from <= self.awake(*start) + WORK_MS)
    }

    /// The length of the skips that ended after `since_ms`, with those that directly preceded them.
    pub(crate) fn skipped_since(&self, since_ms: u64) -> u64 {
        let since = self.awake(since_ms);
        self.skips.iter().rev().take_while(|(start, _)| self.awake(*start) >= since).map(|(_, length)| length).sum()
    }
}
