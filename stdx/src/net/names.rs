//! Host name resolution, with one cache per process.
//!
//! Lookups use the system's resolver and run in the background. A name that has resolved before delays its caller by at
//! most [`REFRESH_WAIT`], and keeps its addresses while the name servers are silent.

use crate::per_process::PerProcess;
use crate::simulation::simulator;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long an answer is used without a new lookup.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// How long a lookup is awaited if older addresses are known. They may belong to another machine by now.
const REFRESH_WAIT: Duration = Duration::from_millis(200);
/// How long a lookup is awaited otherwise. glibc needs 5 s to pass over each silent name server, and knows up to three.
const FIRST_WAIT: Duration = Duration::from_secs(12);
/// "No such name" is believed only if it arrives this fast, because some resolvers also say so after a timeout.
const DENIAL_WITHIN: Duration = Duration::from_secs(1);
/// The most running lookups beside which a known name is refreshed. Each blocks a thread.
const MAX_REFRESHES: usize = 64;
const DEMOTED_FOR: Duration = Duration::from_secs(60);
const MAX_NAMES: usize = 8_192;

static NAMES: PerProcess<Names> = PerProcess::new(Names::default);

/// The addresses of a host name, or the IP address that `host` spells.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    match numeric(host) {
        Some(address) => Ok(vec![address]),
        None => NAMES.resolve(host, look_up(host.to_owned())).await,
    }
}

/// The addresses that `host` had last; empty if none are known. Never waits, but starts a lookup of a new name.
pub fn known(host: &str) -> Vec<IpAddr> {
    if let Some(address) = numeric(host) {
        return vec![address];
    }
    let found = NAMES.entries().get(host).map(|entry| entry.addresses.clone());
    found.unwrap_or_else(|| {
        NAMES.refresh(host, look_up(host.to_owned()));
        Vec::new()
    })
}

/// Takes over what another process has resolved, for use until this one gets an answer of its own.
pub fn inherit(host: &str, addresses: Vec<IpAddr>) {
    let mut entries = NAMES.entries();
    let entry = entry_of(&mut entries, host);
    if entry.addresses.is_empty() {
        entry.addresses = addresses;
    }
}

/// The host of "host:port".
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Puts an address that did not answer last, for a while. The others keep the resolver's order, which may spread the load.
pub(super) fn demote(host: &str, address: IpAddr) {
    if let Some(entry) = NAMES.entries().get_mut(host) {
        entry.demoted.insert(address, Instant::now());
    }
}

fn numeric(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Fails with `NotFound` if the name does not exist.
async fn look_up(host: String) -> io::Result<Vec<IpAddr>> {
    if let Some(simulator) = simulator() {
        return simulator.look_up(&host).await;
    }
    // The standard library keeps only the text of the resolver's error code. These are glibc's and musl's.
    let is_denial =
        |text: String| ["not known", "No address", "does not resolve"].iter().any(|part| text.contains(part));
    match tokio::net::lookup_host((host, 0)).await {
        Ok(found) => Ok(found.map(|address| address.ip()).collect()),
        Err(error) if is_denial(error.to_string()) => Err(io::Error::new(io::ErrorKind::NotFound, error)),
        Err(error) => Err(error),
    }
}

#[derive(Default)]
struct Names(Mutex<HashMap<String, Entry>>);

#[derive(Default)]
struct Entry {
    addresses: Vec<IpAddr>,
    demoted: HashMap<IpAddr, Instant>,
    resolved: Option<Instant>,
    /// Why the last lookup failed.
    error: Option<String>,
    lookup: Option<Lookup>,
}

#[derive(Clone)]
struct Lookup {
    started: Instant,
    /// Closes when the lookup ends.
    running: watch::Receiver<()>,
}

impl Entry {
    fn running_lookup(&self) -> Option<&Lookup> {
        self.lookup.as_ref().filter(|lookup| lookup.running.has_changed().is_ok())
    }

    fn record(&mut self, answer: io::Result<Vec<IpAddr>>, took: Duration) {
        match answer {
            Ok(addresses) => (self.addresses, self.resolved, self.error) = (addresses, Some(Instant::now()), None),
            Err(error) => {
                if error.kind() == io::ErrorKind::NotFound && took < DENIAL_WITHIN {
                    self.addresses.clear();
                }
                self.error = Some(error.to_string());
            }
        }
    }
}

/// Makes room for a new name by forgetting the one with the oldest answer.
fn entry_of<'a>(entries: &'a mut HashMap<String, Entry>, host: &str) -> &'a mut Entry {
    if entries.len() >= MAX_NAMES
        && !entries.contains_key(host)
        && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| entry.resolved).map(|(name, _)| name.clone())
    {
        entries.remove(&oldest);
    }
    entries.entry(host.to_owned()).or_default()
}

impl Names {
    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn resolve(
        &'static self,
        host: &str,
        lookup: impl Future<Output = io::Result<Vec<IpAddr>>> + Send + 'static,
    ) -> io::Result<Vec<IpAddr>> {
        if let Some(Lookup { started, mut running }) = self.refresh(host, lookup) {
            let is_known = self.entries().get(host).is_some_and(|entry| !entry.addresses.is_empty());
            // The entry has the outcome, whether the lookup ends or not.
            let _ = timeout_at(started + if is_known { REFRESH_WAIT } else { FIRST_WAIT }, running.changed()).await;
        }
        let mut entries = self.entries();
        let entry = entry_of(&mut entries, host);
        if entry.addresses.is_empty() {
            let why = entry.error.as_deref().unwrap_or("no answer from the name servers");
            return Err(io::Error::other(format!("cannot resolve the host name '{host}': {why}")));
        }
        let mut addresses = entry.addresses.clone();
        entry.demoted.retain(|_, since| since.elapsed() < DEMOTED_FOR);
        addresses.sort_by_key(|address| entry.demoted.get(address));
        Ok(addresses)
    }

    /// Starts `lookup` if one is due. Returns the running lookup of the name.
    fn refresh(
        &'static self,
        host: &str,
        lookup: impl Future<Output = io::Result<Vec<IpAddr>>> + Send + 'static,
    ) -> Option<Lookup> {
        let mut entries = self.entries();
        if let Some(entry) = entries.get(host) {
            let is_fresh = entry.resolved.is_some_and(|resolved| resolved.elapsed() < FRESH_FOR);
            let is_crowded = || entries.values().filter_map(Entry::running_lookup).count() >= MAX_REFRESHES;
            if entry.running_lookup().is_some() || is_fresh || !entry.addresses.is_empty() && is_crowded() {
                return entry.running_lookup().cloned();
            }
        }
        let ((ended, running), started, name) = (watch::channel(()), Instant::now(), host.to_owned());
        crate::background::shared_runtime()?.spawn(async move {
            let answer = lookup.await;
            entry_of(&mut self.entries(), &name).record(answer, started.elapsed());
            drop(ended);
        });
        Some(entry_of(&mut entries, host).lookup.insert(Lookup { started, running }).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind::{NotFound, TimedOut};

    /// Resolves a name whose lookup gives 10.0.0.`answer` after `delay_ms`. Returns the result and its milliseconds.
    async fn ask(names: &'static Names, delay_ms: u64, answer: Result<u8, io::ErrorKind>) -> (String, u128) {
        let (started, lookup) = (Instant::now(), async move {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            Ok(vec![IpAddr::from([10, 0, 0, answer?])])
        });
        let found = names.resolve("be1", lookup).await.map_or_else(|error| error.to_string(), |all| all[0].to_string());
        let took = started.elapsed().as_millis();
        tokio::time::sleep(Duration::from_secs(60)).await;
        (found, took)
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_name_survives_silent_name_servers_and_follows_a_change() {
        let names = Box::leak(Box::default());
        assert_eq!(ask(names, 5_000, Ok(1)).await, ("10.0.0.1".into(), 5_000));
        assert_eq!(ask(names, 20_000, Err(TimedOut)).await, ("10.0.0.1".into(), 200));
        assert_eq!(ask(names, 20_000, Err(NotFound)).await, ("10.0.0.1".into(), 200));
        assert_eq!(ask(names, 1, Err(TimedOut)).await, ("10.0.0.1".into(), 1));
        assert_eq!(ask(names, 1, Ok(2)).await, ("10.0.0.2".into(), 1));
        assert_eq!(ask(names, 5_000, Ok(3)).await, ("10.0.0.2".into(), 200));
        assert_eq!(ask(names, 5_000, Ok(3)).await, ("10.0.0.3".into(), 200));
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_blames_the_name_and_a_removed_name_loses_its_address() {
        let names = Box::leak(Box::default());
        let silent = "cannot resolve the host name 'be1': no answer from the name servers";
        assert_eq!(ask(names, 20_000, Ok(1)).await, (silent.into(), 12_000));
        assert_eq!(ask(names, 1, Err(NotFound)).await.0, "cannot resolve the host name 'be1': entity not found");
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_lookup_and_wait_for_a_slow_one_only_once() {
        let names = Box::leak(Box::default());
        ask(names, 1, Ok(1)).await;
        assert_eq!(ask(names, 100_000, Ok(2)).await, ("10.0.0.1".into(), 200));
        assert_eq!(ask(names, 1, Ok(3)).await, ("10.0.0.1".into(), 0));
    }
}
