//! Follows the backup and restore jobs of a cluster.

pub mod job;
pub mod progress;

use coffer_mysql::{quote, quote_identifier};

pub fn show_backup(database: &str, label: &str) -> String {
    format!("SHOW BACKUP FROM {} WHERE SnapshotName = {}", quote_identifier(database), quote(label))
}

pub fn show_restore(database: &str, label: &str) -> String {
    format!("SHOW RESTORE FROM {} WHERE LABEL = {}", quote_identifier(database), quote(label))
}

/// Seconds since the Unix epoch, for unique labels.
pub fn seconds_now() -> u64 {
    coffer_stdx::time::now_ms() / 1000
}
