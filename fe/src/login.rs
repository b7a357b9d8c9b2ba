//! Logins of every front door: the MySQL protocol and HTTP ask here who somebody is.
//!
//! Guessing is slow: each failed login of a user from an address makes the next one wait longer before it is answered, and no
//! more than a few of them may wait; beyond that this user is turned away there for some seconds, whatever the password. A
//! login with the right password never waits, and other users of the same address (a proxy, a NAT) are not touched. What is
//! remembered is bounded, in memory only, and forgotten after a while without failures.

use crate::audit::{Audit, Record};
use crate::metrics::Metrics;
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coffer_fe_meta::account::{Digests, Who};
use coffer_fe_meta::error::{Error, Result, login_denied, number};
use coffer_fe_raft::Meta;
use coffer_proto::door::origin;
use coffer_stdx::secret::Secret;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The first failure waits so long; each further one twice as long.
const FIRST_DELAY: Duration = Duration::from_millis(50);
/// The longest wait; shorter than clients wait for an answer.
const LONGEST_DELAY: Duration = Duration::from_millis(3_200);
/// Failures are forgotten after so long without another.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Failed logins of a user from one address that wait at a time; more are turned away unheard.
const MAX_WAITING: usize = 16;
/// Users and addresses remembered.
const MAX_DOORS: usize = 16_384;
/// Characters of a user's name that are remembered; no account has more.
const MAX_USER_CHARS: usize = 65;

/// Checks logins; cloned freely.
#[derive(Clone)]
pub struct Login {
    meta: Meta,
    metrics: Metrics,
    audit: Audit,
    failures: Arc<Mutex<Failures>>,
}

impl Login {
    /// Over the accounts of the replicated state.
    pub fn new(meta: Meta, metrics: Metrics, audit: Audit) -> Login {
        Login { meta, metrics, audit, failures: Arc::default() }
    }

    /// The ticket of the account that matches, and what is kept of its password; error 1129 when the user fails too much from
    /// there.
    pub fn account(&self, user: &str, host: &str) -> Result<Option<(String, Digests)>> {
        if self.lock().is_blocked(&door(user, host), Instant::now()) {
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

    /// It was the password of this account.
    pub fn admitted(&self, user: &str, host: &str, account: String) -> Who {
        self.lock().forget(&door(user, host), Instant::now());
        self.metrics.login("ok");
        Who { user: user.to_owned(), host: host.to_owned(), account: Some(account) }
    }

    /// It was not, or nobody has this name. Returns when the client may be told.
    pub async fn refused(&self, user: &str, host: &str) {
        self.metrics.login("denied");
        let user = bounded(user);
        let error = login_denied(user, host, true);
        self.audit.write(&Record { kind: "login", user, host, error: Some(&error), ..Record::default() });
        let delay = self.lock().failed(door(user, host), Instant::now());
        tokio::time::sleep(delay).await;
    }

    /// Check a user and a password that came over HTTP.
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

/// The address of a peer as accounts name it: no port, IPv4 as such.
pub fn host_of(peer: &str) -> String {
    let ip = peer.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| peer.parse::<IpAddr>());
    ip.map_or_else(|_| peer.to_owned(), |ip| ip.to_canonical().to_string())
}

/// User and password of a Basic Authorization header.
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

/// Whose failures are counted together: a user, from one [`origin`].
fn door(user: &str, host: &str) -> Door {
    let from = host.parse().map_or_else(|_| host.to_owned(), |address| origin(address).to_string());
    (bounded(user).to_owned(), from)
}

/// What is kept and repeated of a name that a stranger chose.
fn bounded(user: &str) -> &str {
    user.char_indices().nth(MAX_USER_CHARS).map_or(user, |(end, _)| &user[..end])
}

/// User and origin.
type Door = (String, String);

/// Failed logins by user and origin.
#[derive(Debug, Default)]
struct Failures {
    doors: HashMap<Door, Failure>,
}

#[derive(Debug)]
struct Failure {
    count: u32,
    /// When those that wait are answered. They count until then also when their client is gone.
    waiting: Vec<Instant>,
    last: Instant,
}

impl Failures {
    fn is_blocked(&self, door: &Door, now: Instant) -> bool {
        let waiting = |failure: &Failure| failure.waiting.iter().filter(|answer| **answer > now).count();
        self.doors.get(door).is_some_and(|failure| waiting(failure) >= MAX_WAITING)
    }

    /// Count a failure; how long it waits.
    fn failed(&mut self, door: Door, now: Instant) -> Duration {
        if !self.doors.contains_key(&door) && self.doors.len() >= MAX_DOORS {
            self.make_room(now);
        }
        let failure = self.doors.entry(door).or_insert_with(|| Failure { count: 0, waiting: Vec::new(), last: now });
        if now.saturating_duration_since(failure.last) >= FORGET_AFTER {
            failure.count = 0;
        }
        let delay = FIRST_DELAY.saturating_mul(1 << failure.count.min(16)).min(LONGEST_DELAY);
        failure.waiting.retain(|answer| *answer > now);
        failure.waiting.push(now + delay);
        (failure.count, failure.last) = (failure.count.saturating_add(1), now);
        delay
    }

    /// A success; those that still wait stay counted.
    fn forget(&mut self, door: &Door, now: Instant) {
        if let Some(failure) = self.doors.get_mut(door) {
            failure.count = 0;
            if failure.waiting.iter().all(|answer| *answer <= now) {
                self.doors.remove(door);
            }
        }
    }

    /// Forget old failures, or else the oldest.
    fn make_room(&mut self, now: Instant) {
        self.doors.retain(|_, failure| now.saturating_duration_since(failure.last) < FORGET_AFTER);
        if self.doors.len() >= MAX_DOORS
            && let Some(oldest) =
                self.doors.iter().min_by_key(|(_, failure)| failure.last).map(|(door, _)| door.clone())
        {
            self.doors.remove(&oldest);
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
    fn failures_wait_longer_and_longer_and_are_forgotten() {
        let mut failures = Failures::default();
        let (one, other) = (|| door("eve", "10.0.0.1"), || door("eve", "10.0.0.2"));
        let start = Instant::now();
        let delays: Vec<u128> = (0..8).map(|_| failures.failed(one(), start).as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1_600, 3_200, 3_200]);
        assert_eq!(failures.failed(other(), start), FIRST_DELAY);
        assert_eq!(failures.failed(one(), start + FORGET_AFTER), FIRST_DELAY);
        failures.forget(&other(), start);
        assert_eq!(failures.failed(other(), start), FIRST_DELAY);
    }

    #[test]
    fn few_failures_wait_at_a_time_and_other_users_of_the_address_are_not_touched() {
        let mut failures = Failures::default();
        let near = |last: u16| format!("2001:db8::7:{last:x}");
        let eve = door("eve", &near(1));
        let now = Instant::now();
        for n in 0..MAX_WAITING {
            assert!(!failures.is_blocked(&eve, now));
            failures.failed(door("eve", &near(n as u16)), now);
        }
        assert!(failures.is_blocked(&eve, now) && !failures.is_blocked(&door("root", &near(1)), now));
        assert!(!failures.is_blocked(&door("eve", "2001:db8:0:1::1"), now));
        failures.forget(&eve, now);
        assert!(failures.is_blocked(&eve, now), "those that wait do");
        assert!(!failures.is_blocked(&eve, now + FIRST_DELAY), "one is answered");
        failures.forget(&eve, now + LONGEST_DELAY);
        assert!(failures.doors.is_empty());
        assert_eq!(door(&"é".repeat(70_000), "h").0.chars().count(), MAX_USER_CHARS);
    }

    #[test]
    fn memory_is_bounded() {
        let mut failures = Failures::default();
        let start = Instant::now();
        for n in 0..=MAX_DOORS {
            failures.failed(door(&n.to_string(), "h"), start + Duration::from_micros(n as u64));
        }
        assert!(failures.doors.len() == MAX_DOORS && !failures.doors.contains_key(&door("0", "h")));
        failures.failed(door("late", "h"), start + FORGET_AFTER * 2);
        assert_eq!(failures.doors.len(), 1);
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
