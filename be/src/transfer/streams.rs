//! Finds how many packs a task should upload at a time. Pure.
//!
//! A link with a high latency, or with a limit for each connection, needs many. On a slow link or disk, more only delay each
//! pack's checkpoint and make the disk seek. So the task measures its rate, and now and then tries twice or half as many. It
//! keeps more only if they are clearly faster, and fewer if they are as fast.

use crate::transfer::limits::{FIRST_PACKS, MAX_PACKS, MIN_PACKS};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest measurement.
const PERIOD: Duration = Duration::from_millis(500);
/// A measurement also needs this many bytes for each pack in flight, because they are counted in large chunks.
const BYTES_PER_PACK: u64 = 2 << 20;
/// The measurements between two trials.
const REST: u32 = 20;
const WORTH_MORE: f64 = 1.15;
const AS_FAST: f64 = 0.97;

#[derive(Debug)]
pub(super) struct Streams {
    limit: usize,
    most: usize,
    /// The start of the current period, and the bytes sent until then.
    start: Option<(Instant, u64)>,
    /// Whether the first period with this limit is over. It does not count, because new packs first fill their buffers.
    is_settled: bool,
    /// During a trial: the limit before it, and that limit's rate.
    trial: Option<(usize, f64)>,
    tries_more: bool,
    rest: u32,
}

impl Streams {
    pub(super) fn new(is_rate_limited: bool) -> Streams {
        let (limit, most) = if is_rate_limited { (MIN_PACKS, MIN_PACKS) } else { (FIRST_PACKS, MAX_PACKS) };
        Streams { limit, most, start: None, is_settled: false, trial: None, tries_more: true, rest: 0 }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Notes that `running` packs are in flight, and that `sent` bytes have been sent in all.
    pub(super) fn observe(&mut self, running: usize, sent: u64, now: Instant) {
        if running != self.limit {
            self.start = None;
            return;
        }
        let (began, before) = *self.start.get_or_insert((now, sent));
        if now < began + PERIOD || sent - before < self.limit as u64 * BYTES_PER_PACK {
            return;
        }
        self.start = Some((now, sent));
        if std::mem::replace(&mut self.is_settled, true) {
            self.decide((sent - before) as f64 / (now - began).as_secs_f64());
        }
    }

    fn decide(&mut self, rate: f64) {
        let needed = if self.tries_more { WORTH_MORE } else { AS_FAST };
        let next = if self.tries_more { self.limit * 2 } else { self.limit / 2 };
        match self.trial.take() {
            Some((before, its_rate)) if rate < needed * its_rate => self.turn(before),
            None if self.rest > 0 => self.rest -= 1,
            _ if !(MIN_PACKS..=self.most).contains(&next) => self.turn(self.limit),
            _ => (self.trial, self.limit, self.is_settled) = (Some((self.limit, rate)), next, false),
        }
    }

    fn turn(&mut self, limit: usize) {
        (self.limit, self.tries_more, self.rest) = (limit, !self.tries_more, REST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit that is in force most of the time during an hour on a link with these MiB/s.
    fn usual_limit(streams: &mut Streams, per_connection: u64, in_all: u64) -> usize {
        let (began, mut sent, mut ticks) = (Instant::now(), 0, [0; MAX_PACKS + 1]);
        streams.start = None;
        for tick in 0..36_000 {
            let running = streams.limit();
            ticks[running] += 1;
            sent += ((running as u64 * per_connection).min(in_all) << 20) / 10;
            // A new pack takes a few MiB into its buffers at once.
            streams.observe(running, sent, began + Duration::from_millis(100 * tick));
            sent += (streams.limit().saturating_sub(running) as u64) << 21;
        }
        (0..=MAX_PACKS).max_by_key(|limit| ticks[*limit]).unwrap()
    }

    #[test]
    fn the_limit_follows_the_link() {
        let mut streams = Streams::new(false);
        for (per_connection, in_all, limit) in
            [(20, 1_200, 32), (80, 10, 4), (1, 1_200, 32), (20, 150, 8), (20, 300, 16)]
        {
            assert_eq!(usual_limit(&mut streams, per_connection, in_all), limit, "{per_connection}, {in_all}");
        }
        assert_eq!(usual_limit(&mut Streams::new(true), 1, 1_200), MIN_PACKS);
    }

    #[test]
    fn a_task_with_too_few_packs_learns_nothing() {
        let (mut streams, began) = (Streams::new(false), Instant::now());
        (0..100).for_each(|second| streams.observe(3, second << 30, began + Duration::from_secs(second)));
        assert_eq!(streams.limit(), FIRST_PACKS);
    }
}
