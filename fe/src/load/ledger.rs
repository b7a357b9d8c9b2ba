//! Tracks stream loads from begin to end, so that the audit log gets one line per load with its outcome.
//!
//! Backends send only the transaction id when a load ends. The other details are kept in memory, so a load begun under
//! an earlier leader is logged with its id alone.

use super::Loads;
use crate::audit::Record;
use coffer_fe_meta::error::Error;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tokio::time::Instant;

/// Maximum loads tracked, including ended ones.
const MAX_LOADS: usize = 16_384;

/// Details of a stream load, from its begin call.
#[derive(Debug, Clone)]
pub(super) struct LoadDetails {
    pub(super) user: String,
    pub(super) host: String,
    pub(super) database: String,
    /// The audit text: table and label, with no secrets.
    pub(super) statement: String,
    pub(super) since: Instant,
}

/// The audit text for a load. The label is empty if the client leaves it to the backend.
pub(super) fn statement(database: &str, table: &str, label: &str) -> String {
    let label = if label.is_empty() { String::new() } else { format!(" LABEL {label}") };
    format!("STREAM LOAD INTO {database}.{table}{label}")
}

/// Loads by transaction id. An entry becomes `None` once its end is logged.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    loads: Mutex<BTreeMap<u64, Option<LoadDetails>>>,
}

impl Ledger {
    fn open(&self, transaction: u64, load: LoadDetails) {
        let mut loads = self.loads.lock().unwrap_or_else(PoisonError::into_inner);
        if loads.len() >= MAX_LOADS {
            loads.pop_first();
        }
        loads.insert(transaction, Some(load));
    }

    /// Marks a load as ended and returns its details. Returns `None` if it had already ended (a retry after a lost
    /// reply), and `Some(None)` if this frontend did not see it begin.
    fn end(&self, transaction: u64) -> Option<Option<LoadDetails>> {
        let mut loads = self.loads.lock().unwrap_or_else(PoisonError::into_inner);
        match loads.get_mut(&transaction) {
            Some(load) => load.take().map(Some),
            None => {
                if loads.len() >= MAX_LOADS {
                    loads.pop_first();
                }
                loads.insert(transaction, None);
                Some(None)
            }
        }
    }

    fn knows(&self, transaction: u64) -> bool {
        self.loads.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&transaction)
    }
}

impl Loads {
    /// Records the start of a stream load, or logs its rejection.
    pub(super) fn audit_begin(&self, load: LoadDetails, begun: Result<u64, &Error>) {
        match begun {
            Ok(transaction) => self.shared.ledger.open(transaction, load),
            Err(error) => self.write_audit(&load, 0, Some(error)),
        }
    }

    /// Logs the end of a stream load that loaded `rows` rows.
    pub(super) fn audit_end(&self, transaction: u64, rows: u64, error: Option<&Error>) {
        let Some(load) = self.shared.ledger.end(transaction) else { return };
        let unknown = || LoadDetails {
            user: String::new(),
            host: String::new(),
            database: String::new(),
            statement: format!("STREAM LOAD TRANSACTION {transaction}"),
            since: Instant::now(),
        };
        self.write_audit(&load.unwrap_or_else(unknown), rows, error);
    }

    /// Logs a transaction that the leader aborted, if it is a tracked stream load.
    pub(super) fn audit_abort(&self, transaction: u64, error: &Error) {
        if self.shared.ledger.knows(transaction) {
            self.audit_end(transaction, 0, Some(error));
        }
    }

    fn write_audit(&self, load: &LoadDetails, rows: u64, error: Option<&Error>) {
        self.shared.audit.write(&Record {
            kind: "load",
            user: &load.user,
            host: &load.host,
            connection: 0,
            database: Some(load.database.as_str()).filter(|name| !name.is_empty()),
            statement: &load.statement,
            took: load.since.elapsed(),
            error,
            rows,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_load_ends_once_and_old_ones_are_forgotten() {
        let ledger = Ledger::default();
        let load = LoadDetails {
            user: "eve".to_owned(),
            host: "h".to_owned(),
            database: "d".to_owned(),
            statement: "s".to_owned(),
            since: Instant::now(),
        };
        ledger.open(7, load.clone());
        assert!(ledger.knows(7) && !ledger.knows(8));
        assert_eq!(ledger.end(7).flatten().map(|load| load.user).as_deref(), Some("eve"));
        assert!(ledger.end(7).is_none(), "told again");
        assert!(ledger.end(8).is_some_and(|load| load.is_none()) && ledger.end(8).is_none(), "begun elsewhere");
        (9..9 + MAX_LOADS as u64).for_each(|id| ledger.open(id, load.clone()));
        assert!(!ledger.knows(7) && ledger.loads.lock().unwrap().len() == MAX_LOADS);
    }
}
