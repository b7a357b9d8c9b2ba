//! The property `wait` of the statements that start jobs. It concerns the connection, so no job stores it.

use crate::ast::{AnyStatement, BackupStatement, Properties, ResilienceStatement, ScheduleStatement, Statement};
use crate::cursor::Cursor;
use coffer_fe_meta::error::{Error, Result};

/// Removes the property. The EXPLAIN forms and global snapshots accept it too, but start no job.
pub(super) fn extract(mut statement: Statement, cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    let waits = match &mut statement {
        Statement::Backup(statement) => match statement {
            BackupStatement::Backup(one) => take(&mut one.properties)?,
            BackupStatement::Restore(one) => take(&mut one.properties)?,
            BackupStatement::RestoreDatabase(one) => take(&mut one.properties)?,
            BackupStatement::Verify(one) => take(&mut one.properties)?,
            BackupStatement::ExplainBackup(one) => ignore(&mut one.properties)?,
            BackupStatement::ExplainRestore(one) => ignore(&mut one.properties)?,
            BackupStatement::ExplainRestoreDatabase(one) => ignore(&mut one.properties)?,
            BackupStatement::BackupGlobal(one)
            | BackupStatement::RestoreGlobal(one)
            | BackupStatement::ExplainRestoreGlobal(one) => ignore(&mut one.properties)?,
            _ => false,
        },
        Statement::Resilience(ResilienceStatement::Copy(one)) => take(&mut one.properties)? && !one.explain,
        Statement::Resilience(ResilienceStatement::RestoreAll(one)) => take(&mut one.properties)? && !one.explain,
        Statement::Schedule(ScheduleStatement::Run { .. }) => {
            if cursor.is("WAIT") {
                return Err(cursor.expected(r#"PROPERTIES ("wait" = "true")"#));
            }
            let mut properties = cursor.optional_properties()?;
            let waits = take(&mut properties)?;
            if let Some(key) = properties.keys().next() {
                return Err(Error::invalid(format!("Unknown property '{key}': RUN BACKUP SCHEDULE takes only wait")));
            }
            waits
        }
        _ => false,
    };
    Ok(if waits { AnyStatement::Wait(statement) } else { AnyStatement::Base(statement) })
}

fn take(properties: &mut Properties) -> Result<bool> {
    let given = Vec::from_iter(properties.extract_if(.., |key, _| key.eq_ignore_ascii_case("wait")));
    let value = match &given[..] {
        [] => Some(false),
        [(_, value)] => value.trim().to_ascii_lowercase().parse().ok(),
        _ => None,
    };
    value.ok_or_else(|| Error::invalid("Invalid property wait: give it once, as \"true\" or \"false\""))
}

fn ignore(properties: &mut Properties) -> Result<bool> {
    take(properties).map(|_| false)
}
