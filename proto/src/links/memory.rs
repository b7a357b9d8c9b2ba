//! The links of this process that are in doubt or bad. Each has a task that probes it until it works and nobody watches it.

use super::fault::{Cause, Fault, Faults};
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::retry::Policy;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// The pauses between the probes of a bad link. A watched link that works gets the longest.
const BACKOFF: Policy = Policy { attempts: u32::MAX, first_ms: 250, max_ms: 4_000 };
/// A bad link is forgotten when no call has needed it for this long, so that a dropped node is not probed for ever.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);
/// How long a stall counts. A storage's probe is a small request, so it cannot show that transfers work again.
const STALL_COUNTS_FOR: Duration = Duration::from_secs(120);
/// Further links are not probed, and count as good.
pub(super) const MAX_LINKS: usize = 4_096;

pub(super) static MEMORY: PerProcess<Memory> = PerProcess::new(Memory::default);

/// A test of one link. It has a timeout of its own.
#[tonic::async_trait]
pub trait Probe: Send + 'static {
    /// Tests the link once.
    async fn run(&mut self) -> Result<(), Fault>;
}

#[derive(Default)]
pub(super) struct Memory {
    links: Mutex<BTreeMap<String, Link>>,
    /// Changes when a link turns bad or good, or fails for another cause.
    pub(super) faults: watch::Sender<Faults>,
}

struct Link {
    /// Gets the outcome of every probe.
    outcomes: watch::Sender<Option<Fault>>,
    /// Ends the pause before the next probe.
    hurry: Arc<Notify>,
    needed: Instant,
    stall: Option<Fault>,
}

impl Memory {
    fn links(&self) -> MutexGuard<'_, BTreeMap<String, Link>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has the link probed at least once, and for as long as the result lives.
    pub(super) fn watch(&'static self, peer: &str, probe: Box<dyn Probe>) -> Option<watch::Receiver<Option<Fault>>> {
        let (runtime, mut links) = (coffer_stdx::background::shared_runtime()?, self.links());
        if let Some(link) = links.get_mut(peer) {
            link.needed = Instant::now();
            return Some(link.outcomes.subscribe());
        }
        if links.len() >= MAX_LINKS {
            return None;
        }
        let ((outcomes, receiver), hurry) = (watch::channel(None), Arc::new(Notify::new()));
        links
            .insert(peer.to_owned(), Link { outcomes, hurry: Arc::clone(&hurry), needed: Instant::now(), stall: None });
        drop(links);
        runtime.spawn(Monitor { memory: self, peer: peer.to_owned(), is_listed: true }.run(probe, hurry));
        Some(receiver)
    }

    /// Brings the next probe forward, if the link has any.
    pub(super) fn hurry(&self, peer: &str) {
        if let Some(link) = self.links().get(peer) {
            link.hurry.notify_one();
        }
    }

    pub(super) fn record_stall(&self, peer: &str, detail: &str) {
        if let Some(link) = self.links().get_mut(peer) {
            link.stall = Some(Fault::new(Cause::Stalled, detail));
        }
    }

    fn publish(&self, peer: &str, fault: Option<&Fault>) {
        self.faults.send_if_modified(|faults| {
            let before = match fault {
                Some(fault) => faults.insert(peer.to_owned(), fault.clone()),
                None => faults.remove(peer),
            };
            before.map(|before| before.cause) != fault.map(|fault| fault.cause)
        });
    }
}

/// The task of one link.
struct Monitor {
    memory: &'static Memory,
    peer: String,
    is_listed: bool,
}

impl Monitor {
    async fn run(mut self, mut probe: Box<dyn Probe>, hurry: Arc<Notify>) {
        let mut failures = 0u32;
        loop {
            let since = Instant::now();
            let fault = probe.run().await.err().map(|fault| Fault { since, ..fault });
            failures = if fault.is_some() { failures.saturating_add(1) } else { 0 };
            self.record(fault);
            let (least, pause) = (BACKOFF.ceiling(0), BACKOFF.ceiling(if failures > 0 { failures } else { u32::MAX }));
            sleep(least).await;
            let is_hurried = timeout(pause - least, hurry.notified()).await.is_ok();
            if !is_hurried && self.retire() {
                return;
            }
        }
    }

    fn record(&self, found: Option<Fault>) {
        let (peer, mut links) = (&self.peer, self.memory.links());
        let Some(link) = links.get_mut(peer) else { return };
        // An outage explains the stall, which then ends with it.
        link.stall.take_if(|stall| found.is_some() || stall.since.elapsed() >= STALL_COUNTS_FOR);
        let (before, mut fault) = (link.outcomes.borrow().clone(), found.or_else(|| link.stall.clone()));
        match (before, &mut fault) {
            (Some(before), Some(fault)) => fault.since = before.since,
            (None, Some(fault)) => tracing::warn!(peer, error = fault.detail, "a link is bad"),
            (Some(_), None) => tracing::info!(peer, "a link works again"),
            (None, None) => {}
        }
        self.memory.publish(peer, fault.as_ref());
        link.outcomes.send_replace(fault);
    }

    /// Removes the link, unless it needs another probe.
    fn retire(&mut self) -> bool {
        let mut links = self.memory.links();
        self.is_listed = links.get(&self.peer).is_some_and(|link| {
            let is_bad = link.outcomes.borrow().is_some() || link.stall.is_some();
            link.outcomes.receiver_count() > 0 || is_bad && link.needed.elapsed() < FORGET_AFTER
        });
        if !self.is_listed {
            links.remove(&self.peer);
            self.memory.publish(&self.peer, None);
        }
        !self.is_listed
    }
}

/// The task's runtime may end before the process does.
impl Drop for Monitor {
    fn drop(&mut self) {
        if self.is_listed {
            self.memory.publish(&self.peer, None);
            self.memory.links().remove(&self.peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Fails this many times, and counts its runs.
    struct Failing(usize, Arc<AtomicUsize>);

    #[tonic::async_trait]
    impl Probe for Failing {
        async fn run(&mut self) -> Result<(), Fault> {
            if self.1.fetch_add(1, Ordering::Relaxed) < self.0 {
                Err(Fault::new(Cause::Connection, "cut"))
            } else {
                Ok(())
            }
        }
    }

    /// The link's fault, and the number of probes so far, at each of these seconds.
    async fn history<const N: usize>(
        failures: usize,
        has_stalled: bool,
        seconds: [u64; N],
    ) -> Vec<(Option<Cause>, usize)> {
        let (memory, runs, start): (&Memory, _, _) = (Box::leak(Box::default()), Arc::default(), Instant::now());
        for _ in 0..3 {
            memory.watch("peer", Box::new(Failing(failures, Arc::clone(&runs))));
        }
        if has_stalled {
            memory.record_stall("peer", "stalled");
        }
        let mut seen = Vec::new();
        for second in seconds {
            tokio::time::sleep_until(start + Duration::from_millis(second * 1_000 + 100)).await;
            seen.push((memory.faults.borrow().get("peer").map(|fault| fault.cause), runs.load(Ordering::Relaxed)));
        }
        seen
    }

    #[tokio::test(start_paused = true)]
    async fn a_bad_link_is_probed_with_backoff_until_it_works_or_is_forgotten() {
        let bad = Some(Cause::Connection);
        assert_eq!(history(0, false, [0, 600]).await, [(None, 1), (None, 1)]);
        assert_eq!(history(7, false, [1, 8, 12, 600]).await, [(bad, 4), (bad, 7), (None, 8), (None, 8)]);
        assert_eq!(history(usize::MAX, false, [3_599, 9_000]).await, [(bad, 904), (None, 904)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_counts_for_a_while_unless_an_outage_explains_it() {
        assert_eq!(history(0, true, [119, 120]).await, [(Some(Cause::Stalled), 30), (None, 31)]);
        assert_eq!(history(1, true, [1]).await, [(None, 2)]);
    }
}
