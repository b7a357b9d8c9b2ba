//! Submits backups and restores to a cluster and waits for them.

pub mod job;
pub mod progress;

use crate::sql::Session;
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::Result;
use job::Ended;

pub fn show_backup(database: &str, label: &str) -> String {
    format!("SHOW BACKUP FROM {} WHERE SnapshotName = {}", quote_identifier(database), quote(label))
}

pub fn show_restore(database: &str, label: &str) -> String {
    format!("SHOW RESTORE FROM {} WHERE LABEL = {}", quote_identifier(database), quote(label))
}

pub(crate) async fn backup_and_wait(
    session: &mut Session,
    statement: &str,
    database: &str,
    label: &str,
) -> Result<Ended> {
    session.query(statement).await?;
    job::follow(session, &show_backup(database, label), "backup").await
}

pub(crate) async fn restore_and_wait(
    session: &mut Session,
    statement: &str,
    database: &str,
    label: &str,
) -> Result<Ended> {
    session.query(statement).await?;
    job::follow(session, &show_restore(database, label), "restore").await
}

/// Seconds since the Unix epoch, for unique labels.
pub fn seconds_now() -> u64 {
    coffer_stdx::time::now_ms() / 1000
}
