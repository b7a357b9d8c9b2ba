//! Per-connection session state.

use coffer_fe_meta::account::Who;
use coffer_stdx::Error;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub struct Session {
    /// Connection id, as shown by SHOW PROCESSLIST.
    pub connection: u32,
    pub user: String,
    pub host: String,
    /// The logged-in account (see `User::ticket`). If `None`, the best match for user and host is used.
    pub account: Option<String>,
    pub database: Option<String>,
    /// Variables that were SET, by lower-case name.
    pub variables: BTreeMap<String, String>,
    /// Variables that describe this frontend, such as its port, and those set with SET GLOBAL.
    pub fixed: Arc<BTreeMap<&'static str, String>>,
    /// Protocol and cipher of the connection; `None` without TLS.
    pub tls: Option<(String, String)>,
    /// The last statement whose outcome is unknown because the leader was lost.
    pub unclear: Option<Unclear>,
    /// Warnings of the last statement, for SHOW WARNINGS.
    pub warnings: Vec<String>,
    /// The error of the last statement, for SHOW ERRORS and SHOW WARNINGS.
    pub error: Option<Error>,
}

/// A statement that may or may not have taken effect. Resubmitting it reuses the request id, so it is applied once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unclear {
    /// The statement text as received.
    pub text: String,
    /// The session's current database at the time.
    pub database: Option<String>,
    pub request: String,
}

impl Session {
    pub fn new(connection: u32, user: impl Into<String>, host: impl Into<String>) -> Session {
        Session { connection, user: user.into(), host: host.into(), ..Session::default() }
    }

    /// The identity used for privilege checks.
    pub fn who(&self) -> Who {
        Who { user: self.user.clone(), host: self.host.clone(), account: self.account.clone() }
    }

    /// Called when a write statement starts. Takes `unclear`, and returns its request id if `text` repeats that
    /// statement in the same database.
    pub fn given_again(&mut self, text: &str) -> Option<String> {
        let unclear = self.unclear.take()?;
        (unclear.text == text && unclear.database == self.database).then_some(unclear.request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_id_is_reused_only_for_the_same_statement_and_database() {
        let mut session = Session::new(1, "root", "h");
        let unclear = |database: Option<&str>| {
            let (text, request) = ("DROP TABLE t".to_owned(), "r".to_owned());
            Some(Unclear { text, database: database.map(str::to_owned), request })
        };
        assert_eq!(session.given_again("DROP TABLE t"), None);
        session.unclear = unclear(None);
        assert_eq!(session.given_again("DROP TABLE t").as_deref(), Some("r"));
        assert_eq!(session.given_again("DROP TABLE t"), None, "it is clear now");
        session.unclear = unclear(None);
        assert_eq!(session.given_again("DROP TABLE u"), None);
        assert_eq!(session.given_again("DROP TABLE t"), None, "another change came in between");
        session.unclear = unclear(Some("d"));
        session.database = Some("e".to_owned());
        assert_eq!(session.given_again("DROP TABLE t"), None, "another table");
    }
}
