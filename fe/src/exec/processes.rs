//! Registry of client connections and their statements, for SHOW PROCESSLIST and the connection limit.

use crate::exec::answer::RowSet;
use coffer_fe_meta::error::{Error, Result, number};
use coffer_fe_sql::mask::masked_head;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The registry of open connections. Clones share the same registry.
#[derive(Clone, Debug, Default)]
pub struct Processes {
    open: Arc<Mutex<BTreeMap<u32, Process>>>,
}

#[derive(Debug, Clone)]
pub struct Process {
    /// The user; empty before the login is complete.
    pub user: String,
    /// Key of the logged-in account. The same user name from another host may be a different account.
    pub account: Option<String>,
    /// Whether the login is complete.
    pub admitted: bool,
    pub host: String,
    pub database: Option<String>,
    /// The running statement, with secrets masked.
    pub statement: Option<String>,
    /// When the statement started, or when the connection became idle.
    pub since: std::time::Instant,
    /// Sequence number of the statement within this connection.
    statement_number: u64,
    /// How far the statement has come, if it tells.
    progress: Option<String>,
    /// Cancelled to close the connection.
    pub stop: CancellationToken,
    /// Notified to interrupt the running statement.
    pub interrupt: Arc<Notify>,
}

impl Process {
    pub fn is_of(&self, account: Option<&str>) -> bool {
        account.is_some() && self.account.as_deref() == account
    }
}

/// Maximum statement text kept for SHOW FULL PROCESSLIST.
const MAX_KEPT_BYTES: usize = 4_096;
/// Characters of a statement that SHOW PROCESSLIST shows without FULL.
const SHOWN_CHARS: usize = 100;

impl Processes {
    /// Registers a connection. Returns the handles that signal to close it and to interrupt its statement.
    pub fn open(&self, connection: u32, host: &str) -> (CancellationToken, Arc<Notify>) {
        let (stop, interrupt) = (CancellationToken::new(), Arc::new(Notify::new()));
        let process = Process {
            user: String::new(),
            account: None,
            admitted: false,
            host: host.to_owned(),
            database: None,
            statement: None,
            since: Instant::now().into_std(),
            statement_number: 0,
            progress: None,
            stop: stop.clone(),
            interrupt: Arc::clone(&interrupt),
        };
        self.lock().insert(connection, process);
        (stop, interrupt)
    }

    /// The handles that [`Processes::open`] returned for this connection.
    pub fn handles(&self, connection: u32) -> Option<(CancellationToken, Arc<Notify>)> {
        self.lock().get(&connection).map(|process| (process.stop.clone(), Arc::clone(&process.interrupt)))
    }

    /// Marks a connection as logged in. Returns `false` if `most` other connections already are.
    pub fn admit(&self, connection: u32, account: Option<&str>, most: usize) -> bool {
        let mut open = self.lock();
        if open.iter().filter(|(other, process)| process.admitted && **other != connection).count() >= most {
            return false;
        }
        if let Some(process) = open.get_mut(&connection) {
            process.admitted = true;
            process.account = account.map(str::to_owned);
        }
        true
    }

    /// Runs KILL. An account may kill its own connections, or any connection if `any` is set.
    pub fn kill(&self, connection: u32, account: Option<&str>, any: bool, query_only: bool) -> Result<()> {
        let processes = self.lock();
        let process = processes.get(&connection).ok_or_else(|| {
            Error::not_found(format!("Unknown thread id: {connection}")).numbered(number::UNKNOWN_THREAD)
        })?;
        if !any && !process.is_of(account) {
            return Err(
                Error::denied(format!("You are not owner of thread {connection}")).numbered(number::KILL_DENIED)
            );
        }
        if process.statement.is_some() {
            process.interrupt.notify_waiters();
        }
        if !query_only {
            process.stop.cancel();
        }
        Ok(())
    }

    pub fn close(&self, connection: u32) {
        self.lock().remove(&connection);
    }

    /// Number of logged-in connections.
    pub fn count(&self) -> usize {
        self.lock().values().filter(|process| process.admitted).count()
    }

    /// Records that a statement started or that the connection became idle. Returns the statement's number.
    pub fn update(&self, connection: u32, user: &str, database: Option<&str>, statement: Option<&str>) -> u64 {
        let mut open = self.lock();
        let Some(process) = open.get_mut(&connection) else { return 0 };
        user.clone_into(&mut process.user);
        process.database = database.map(str::to_owned);
        process.statement = statement.map(|text| masked_head(text, MAX_KEPT_BYTES));
        process.since = Instant::now().into_std();
        process.progress = None;
        process.statement_number += 1;
        process.statement_number
    }

    /// Sets the `State` that SHOW PROCESSLIST has for the running statement.
    pub(super) fn set_progress(&self, connection: u32, progress: String) {
        if let Some(process) = self.lock().get_mut(&connection) {
            process.progress = Some(progress);
        }
    }

    /// Marks the connection idle after the last row of `statement`, unless a later one has started (as cursors allow).
    pub fn ended(&self, connection: u32, statement: u64) {
        if let Some(process) = self.lock().get_mut(&connection).filter(|process| process.statement_number == statement)
        {
            process.statement = None;
            process.since = Instant::now().into_std();
        }
    }

    /// All connections, ordered by id.
    pub fn list(&self) -> Vec<(u32, Process)> {
        self.lock().iter().map(|(connection, process)| (*connection, process.clone())).collect()
    }

    /// Rows of SHOW PROCESSLIST for one account, or for all if `any`. Statements are shortened unless `full`.
    pub fn shown(&self, account: Option<&str>, any: bool, full: bool) -> RowSet {
        let mut set = RowSet::new(["Id", "User", "Host", "db", "Command", "Time", "State", "Info"]);
        for (connection, process) in self.list() {
            if !any && !process.is_of(account) {
                continue;
            }
            let shown = |text: String| if full { text } else { text.chars().take(SHOWN_CHARS).collect() };
            let busy = process.statement.is_some();
            set.rows.push(vec![
                Some(connection.to_string()),
                Some(process.user),
                Some(process.host),
                process.database,
                Some(if busy { "Query" } else { "Sleep" }.to_owned()),
                Some(Instant::from_std(process.since).elapsed().as_secs().to_string()),
                Some(if busy { process.progress.as_deref().unwrap_or("executing") } else { "" }.to_owned()),
                process.statement.map(shown),
            ]);
        }
        set
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Process>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_lifecycle_is_tracked() {
        let processes = Processes::default();
        processes.open(1, "h");
        processes.update(1, "root", Some("db"), Some(&"x".repeat(5_000)));
        processes.update(2, "nobody", None, None);
        let list = processes.list();
        assert_eq!((list.len(), processes.count()), (1, 0), "a client that has not logged in");
        assert!(processes.admit(1, Some("root"), 1) && processes.admit(1, Some("root"), 1));
        processes.open(2, "h");
        assert!(!processes.admit(2, Some("eve"), 1) && processes.admit(2, Some("eve"), 2));
        processes.close(2);
        assert_eq!(processes.count(), 1);
        assert_eq!(list[0].1.user, "root");
        assert_eq!(list[0].1.statement.as_ref().map(String::len), Some(MAX_KEPT_BYTES + 3));
        let text = || processes.list()[0].1.statement.clone();
        let cursor = processes.update(1, "root", None, Some("select 1"));
        let next = processes.update(1, "root", None, Some("select 2"));
        processes.ended(1, cursor);
        assert_eq!(text().as_deref(), Some("select 2"), "the cursor of another one was closed");
        processes.ended(1, next);
        assert_eq!(text(), None);
        processes.close(1);
        assert_eq!(processes.count(), 0);
    }

    #[test]
    fn kill_ends_connections_of_the_same_account() {
        let processes = Processes::default();
        let (stop, _) = processes.open(1, "h");
        assert_eq!(processes.kill(1, None, false, false).unwrap_err().number(), 1095, "nobody has logged in");
        processes.admit(1, Some("eve"), 9);
        processes.update(1, "eve", None, Some("select"));
        assert_eq!(processes.kill(2, Some("root"), true, false).unwrap_err().number(), 1094);
        for other in ["bob", "eve@10.%"] {
            assert_eq!(processes.kill(1, Some(other), false, false).unwrap_err().number(), 1095, "{other}");
        }
        processes.kill(1, Some("eve"), false, true).unwrap();
        assert!(!stop.is_cancelled());
        processes.kill(1, Some("root"), true, false).unwrap();
        assert!(stop.is_cancelled() && processes.handles(1).is_some() && processes.handles(2).is_none());
    }
}
