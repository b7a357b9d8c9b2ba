//! Authentication for the MySQL and HTTP listeners.
//!
//! Failed logins are throttled per user and address: each failure delays its reply longer, and only a few replies may
//! be pending. Beyond that, the user is blocked from that address for some seconds, whatever the password. A correct
//! password is never delayed, and other users behind the same address (a proxy or NAT) are unaffected. The failure
//! records are bounded, kept only in memory, and expire after a period without failures.

use crate::audit::{Audit, Record};
use crate::metrics::Metrics;
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coffer_fe_meta::account::{Digests, Who};
use coffer_fe_meta::error::{Error, Result, login_denied, number};
use coffer_fe_raft::Meta;
use coffer_proto::listener::origin;
use coffer_stdx::secret::Secret;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Delay after the first failure. It doubles with each further failure.
const FIRST_DELAY: Duration = Duration::from_millis(50);
/// Maximum delay, which is below the usual client timeouts.
const LONGEST_DELAY: Duration = Duration::from_millis(3_200);
/// Failure records expire after this long without a new failure.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Maximum delayed failures per user and address. Further logins are rejected without checking the password.
const MAX_WAITING: usize = 16;
const MAX_THROTTLE_KEYS: usize = 16_384;
/// Untrusted user names are truncated to this many characters, which every valid name fits.
const MAX_USER_CHARS: usize = 65;

/// Authenticates logins. Cheap to clone.
#[derive(Clone)]
pub struct Login {
    meta: Meta,
    metrics: Metrics,
    audit: Audit,
    failures: Arc<Mutex<Failures>>,
}

impl Login {
    pub fn new(meta: Meta, metrics: Metrics, audit: Audit) -> Login {
        Login { meta, metrics, audit, failures: Arc::default() }
    }

    /// The matching account's identity (`User::ticket`) and password digests. Fails with error 1129 if the user is
    /// blocked from this host.
    pub fn account(&self, user: &str, host: &str) -> Result<Option<(String, Digests)>> {
        if self.lock().is_blocked(&throttle_key(user, host), Instant::now()) {
            self.metrics.login("blocked");
            let user = bounded(user);
            let text = format!(
                "Host '{host}' is blocked because of many connection errors of user '{user}'; try again in some seconds"
            );
            return Err(Error::denied(text).numbered(number::TOO_MANY_FAILURES));
        }
        let who = Who { user: user.to_owned(), host: host.to_owned(), account: None };
        Ok(self.meta.view(|state| state.account(&who).map(|(key, account)| (account.ticket(key), account.digests()))))
    }

    /// Records a successful login as `account`.
    pub fn admitted(&self, user: &str, host: &str, account: String) -> Who {
        self.lock().forget(&throttle_key(user, host), Instant::now());
        self.metrics.login("ok");
        Who { user: user.to_owned(), host: host.to_owned(), account: Some(account) }
    }

    /// Records a wrong password or unknown user, and sleeps for the throttling delay.
    pub async fn refused(&self, user: &str, host: &str) {
        self.metrics.login("denied");
        let user = bounded(user);
        let error = login_denied(user, host, true);
        self.audit.write(&Record { kind: "login", user, host, error: Some(&error), ..Record::default() });
        let delay = self.lock().failed(throttle_key(user, host), Instant::now());
        tokio::time::sleep(delay).await;
    }

    /// Checks a user name and password received over HTTP.
    pub async fn check(&self, user: &str, password: &str, host: &str) -> Result<Who> {
        if let Some((account, _)) = self.account(user, host)?.filter(|(_, digests)| digests.accept(password)) {
            return Ok(self.admitted(user, host, account));
        }
        self.refused(user, host).await;
        Err(login_denied(bounded(user), host, !password.is_empty()))
    }

    fn lock(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A peer's address as accounts match it: without the port, and with IPv4-mapped addresses as plain IPv4.
pub fn host_of(peer: &str) -> String {
    let ip = peer.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| peer.parse::<IpAddr>());
    ip.map_or_else(|_| peer.to_owned(), |ip| ip.to_canonical().to_string())
}

pub fn basic_credentials(headers: &HeaderMap) -> Option<(String, Secret)> {
    let text = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = text.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), Secret::new(password)))
}

/// The key under which failures are counted: the user and the [`origin`] of the host.
fn throttle_key(user: &str, host: &str) -> ThrottleKey {
    let from = host.parse().map_or_else(|_| host.to_owned(), |address| origin(address).to_string());
    (bounded(user).to_owned(), from)
}

/// Truncates an untrusted user name before it is stored or echoed.
fn bounded(user: &str) -> &str {
    user.char_indices().nth(MAX_USER_CHARS).map_or(user, |(end, _)| &user[..end])
}

/// The user name and the [`origin`] of the client's address.
type ThrottleKey = (String, String);

#[derive(Debug, Default)]
struct Failures {
    by_key: HashMap<ThrottleKey, Failure>,
}

#[derive(Debug)]
struct Failure {
    count: u32,
    /// When each delayed reply is due. Until then it counts against `MAX_WAITING`, even if the client disconnects.
    waiting: Vec<Instant>,
    last: Instant,
}

impl Failures {
    fn is_blocked(&self, key: &ThrottleKey, now: Instant) -> bool {
        let waiting = |failure: &Failure| failure.waiting.iter().filter(|answer| **answer > now).count();
        self.by_key.get(key).is_some_and(|failure| waiting(failure) >= MAX_WAITING)
    }

    /// Records a failure and returns its delay.
    fn failed(&mut self, key: ThrottleKey, now: Instant) -> Duration {
        if !self.by_key.contains_key(&key) && self.by_key.len() >= MAX_THROTTLE_KEYS {
            self.make_room(now);
        }
        let failure = self.by_key.entry(key).or_insert_with(|| Failure { count: 0, waiting: Vec::new(), last: now });
        if now.saturating_duration_since(failure.last) >= FORGET_AFTER {
            failure.count = 0;
        }
        let delay = FIRST_DELAY.saturating_mul(1 << failure.count.min(16)).min(LONGEST_DELAY);
        failure.waiting.retain(|answer| *answer > now);
        failure.waiting.push(now + delay);
        (failure.count, failure.last) = (failure.count.saturating_add(1), now);
        delay
    }

    /// Resets the failure count after a successful login. Pending delayed replies still count against `MAX_WAITING`.
    fn forget(&mut self, key: &ThrottleKey, now: Instant) {
        if let Some(failure) = self.by_key.get_mut(key) {
            failure.count = 0;
            if failure.waiting.iter().all(|answer| *answer <= now) {
                self.by_key.remove(key);
            }
        }
    }

    /// Evicts the expired records or, if there are none, the oldest.
    fn make_room(&mut self, now: Instant) {
        self.by_key.retain(|_, failure| now.saturating_duration_since(failure.last) < FORGET_AFTER);
        if self.by_key.len() >= MAX_THROTTLE_KEYS
            && let Some(oldest) = self.by_key.iter().min_by_key(|(_, failure)| failure.last).map(|(key, _)| key.clone())
        {
            self.by_key.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use coffer_fe_meta::account::{AccountName, NewPassword};
    use coffer_fe_meta::command::{AccountChange, Command};

    #[test]
    fn failure_delays_grow_and_expire() {
        let mut failures = Failures::default();
        let (one, other) = (|| throttle_key("eve", "10.0.0.1"), || throttle_key("eve", "10.0.0.2"));
        let start = Instant::now();
        let delays: Vec<u128> = (0..8).map(|_| failures.failed(one(), start).as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1_600, 3_200, 3_200]);
        assert_eq!(failures.failed(other(), start), FIRST_DELAY);
        assert_eq!(failures.failed(one(), start + FORGET_AFTER), FIRST_DELAY);
        failures.forget(&other(), start);
        assert_eq!(failures.failed(other(), start), FIRST_DELAY);
    }

    #[test]
    fn delayed_failures_are_limited_per_user_and_address() {
        let mut failures = Failures::default();
        let near = |last: u16| format!("2001:db8::7:{last:x}");
        let eve = throttle_key("eve", &near(1));
        let now = Instant::now();
        for n in 0..MAX_WAITING {
            assert!(!failures.is_blocked(&eve, now));
            failures.failed(throttle_key("eve", &near(n as u16)), now);
        }
        assert!(failures.is_blocked(&eve, now) && !failures.is_blocked(&throttle_key("root", &near(1)), now));
        assert!(!failures.is_blocked(&throttle_key("eve", "2001:db8:0:1::1"), now));
        failures.forget(&eve, now);
        assert!(failures.is_blocked(&eve, now), "those that wait do");
        assert!(!failures.is_blocked(&eve, now + FIRST_DELAY), "one is answered");
        failures.forget(&eve, now + LONGEST_DELAY);
        assert!(failures.by_key.is_empty());
        assert_eq!(throttle_key(&"é".repeat(70_000), "h").0.chars().count(), MAX_USER_CHARS);
    }

    #[test]
    fn memory_is_bounded() {
        let mut failures = Failures::default();
        let start = Instant::now();
        for n in 0..=MAX_THROTTLE_KEYS {
            failures.failed(throttle_key(&n.to_string(), "h"), start + Duration::from_micros(n as u64));
        }
        assert!(failures.by_key.len() == MAX_THROTTLE_KEYS && !failures.by_key.contains_key(&throttle_key("0", "h")));
        failures.failed(throttle_key("late", "h"), start + FORGET_AFTER * 2);
        assert_eq!(failures.by_key.len(), 1);
    }

    #[test]
    fn credentials_of_a_request_are_read() {
        let mut headers = HeaderMap::new();
        assert!(basic_credentials(&headers).is_none());
        let basic = format!("Basic {}", STANDARD.encode("root:p@ss:w/rd"));
        headers.insert(AUTHORIZATION, HeaderValue::from_str(&basic).unwrap());
        let (user, password) = basic_credentials(&headers).unwrap();
        assert_eq!((user.as_str(), password.reveal()), ("root", "p@ss:w/rd"));
        for wrong in ["Bearer x", "Basic ???", "Basic"] {
            headers.insert(AUTHORIZATION, HeaderValue::from_static(wrong));
            assert!(basic_credentials(&headers).is_none(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn passwords_are_checked_against_the_account_of_the_address() {
        let meta = Meta::in_memory();
        for (host, password) in [("10.%", "near"), ("%", "far")] {
            let name = AccountName::new("eve", host).unwrap();
            let digests = Digests::of(&NewPassword::Clear(Secret::new(password)));
            let change = AccountChange::CreateUser { name, digests, roles: [].into() };
            meta.propose(Command::Account(change)).await.unwrap();
        }
        let login = Login::new(meta, Metrics::new().unwrap(), Audit::off());
        assert_eq!(login.check("eve", "near", "10.0.0.1").await.unwrap().key(), Some("eve@10.%"));
        assert_eq!(login.check("eve", "far", "11.0.0.1").await.unwrap().key(), Some("eve"));
        for (user, password, host) in [("eve", "far", "10.0.0.1"), ("bob", "", "h"), ("root", "x", "h")] {
            assert_eq!(login.check(user, password, host).await.unwrap_err().number(), 1045);
        }
        let long = login.check(&"x".repeat(60_000), "", "h").await.unwrap_err();
        assert!(long.message().len() < 200, "a stranger does not choose how long errors and lines of logs are");
        assert_eq!(host_of("[::ffff:10.0.0.1]:77"), "10.0.0.1");
        assert_eq!((host_of("10.0.0.1"), host_of("a:b")), ("10.0.0.1".to_owned(), "a:b".to_owned()));
    }
}
