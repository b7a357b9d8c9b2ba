//! Login sessions. They live in this frontend's memory, so a restart ends them.

use crate::cluster::Identity;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// Session lifetime, counted from login.
const LIFETIME: Duration = Duration::from_secs(12 * 3_600);
/// Session limits. At a limit, a login evicts the same user's oldest session, or else the oldest overall.
const MAX_PER_USER: usize = 32;
const MAX_SESSIONS: usize = 4_096;

/// The result of an action, shown once on the next page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) failed: bool,
    pub(crate) text: String,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Session {
    pub(crate) who: Identity,
    pub(crate) csrf: String,
    pub(crate) notice: Option<Notice>,
    created: Instant,
}

/// Sessions keyed by the hash of their token, so that lookup timing reveals nothing about tokens.
#[derive(Debug, Default)]
pub(crate) struct Sessions(HashMap<blake3::Hash, Session>);

/// A token with 244 random bits from the operating system's generator.
fn random_token() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}

impl Sessions {
    /// Opens a session and returns the token for its cookie.
    pub(crate) fn open(&mut self, who: Identity, now: Instant) -> String {
        self.0.retain(|_, session| now < session.created + LIFETIME);
        let own = || self.0.iter().filter(|(_, session)| session.who.user == who.user);
        let evicted = match (own().count() >= MAX_PER_USER, self.0.len() >= MAX_SESSIONS) {
            (true, _) => own().min_by_key(|(_, session)| session.created),
            (false, true) => self.0.iter().min_by_key(|(_, session)| session.created),
            (false, false) => None,
        };
        if let Some(key) = evicted.map(|(key, _)| *key) {
            self.0.remove(&key);
        }
        let token = random_token();
        self.0
            .insert(blake3::hash(token.as_bytes()), Session { who, csrf: random_token(), notice: None, created: now });
        token
    }

    pub(crate) fn find(&mut self, token: &str, now: Instant) -> Option<&mut Session> {
        self.0.get_mut(&blake3::hash(token.as_bytes())).filter(|session| now < session.created + LIFETIME)
    }

    pub(crate) fn close(&mut self, token: &str) {
        self.0.remove(&blake3::hash(token.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_and_one_user_cannot_evict_another() {
        let who = |user: &str| Identity { user: user.to_owned(), host: String::new(), account: None };
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let admin = sessions.open(who("admin"), start);
        let later = |n: usize| start + Duration::from_millis(n as u64 + 1);
        let tokens: Vec<String> = (0..MAX_SESSIONS).map(|n| sessions.open(who("eve"), later(n))).collect();
        assert_eq!(sessions.0.len(), MAX_PER_USER + 1);
        assert!(
            sessions.find(&tokens[0], start).is_none() && sessions.find(&tokens[MAX_SESSIONS - 1], start).is_some()
        );
        assert!(sessions.find(&admin, start).is_some() && sessions.find(&admin, start + LIFETIME).is_none());
    }
}
