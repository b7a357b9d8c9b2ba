//! SHOW VARIABLES, STATUS, WARNINGS, PROCESSLIST and other statements that client tools send to any MySQL server.

use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::filter::chooser;
use crate::exec::session::Session;
use crate::exec::{privilege, rollback, variables};
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_stdx::time::now_ms;

/// Error code shown for notes in SHOW WARNINGS.
const NOTE: &str = "1105";

pub(in crate::exec) fn variables(session: &Session, pattern: Option<&str>) -> RowSet {
    let mut set = RowSet::new(["Variable_name", "Value"]);
    let is_wanted = chooser(pattern);
    for (name, value) in variables::shown(session) {
        if is_wanted(&name) {
            set.push([name, value]);
        }
    }
    set
}

pub(in crate::exec) fn status(context: &Context, session: &Session, pattern: Option<&str>) -> RowSet {
    let uptime = now_ms().saturating_sub(context.started_ms) / 1_000;
    let mut set = RowSet::new(["Variable_name", "Value"]);
    let (version, cipher) = session.tls.clone().unwrap_or_default();
    let values = [
        ("Ssl_cipher", cipher),
        ("Ssl_version", version),
        ("Threads_connected", context.processes.count().to_string()),
        ("Uptime", uptime.to_string()),
    ];
    let is_wanted = chooser(pattern);
    for (name, value) in values {
        if is_wanted(name) {
            set.push([name.to_owned(), value]);
        }
    }
    set
}

/// SHOW WARNINGS, for the previous statement.
pub(in crate::exec) fn warnings(session: &Session) -> RowSet {
    let mut set = errors(session);
    for warning in &session.warnings {
        let (level, code) =
            if warning == rollback::WARNING { ("Warning", rollback::WARNING_CODE) } else { ("Note", NOTE) };
        set.push([level, code, warning]);
    }
    set
}

/// SHOW ERRORS, for the previous statement.
pub(in crate::exec) fn errors(session: &Session) -> RowSet {
    let mut set = RowSet::new(["Level", "Code", "Message"]);
    if let Some(error) = &session.error {
        let number = match (error.number(), error.kind()) {
            (0, ErrorKind::NotSupported) => 1235,
            (0, _) => 1105,
            (number, _) => number,
        };
        set.push(["Error".to_owned(), number.to_string(), error.message().to_owned()]);
    }
    set
}

/// SHOW [FULL] PROCESSLIST: the account's own connections, or all of them with ADMIN.
pub(in crate::exec) fn processes(context: &Context, session: &Session, full: bool) -> Result<RowSet> {
    let any = privilege::may_kill(context, session)?;
    Ok(context.processes.shown(session.account.as_deref(), any, full))
}

pub(in crate::exec) fn engines() -> RowSet {
    let mut set = RowSet::new(["Engine", "Support", "Comment", "Transactions", "XA", "Savepoints"]);
    set.push(["OLAP", "DEFAULT", "Analytical tables", "NO", "NO", "NO"]);
    set
}

pub(in crate::exec) fn collations() -> RowSet {
    let mut set = RowSet::new(["Collation", "Charset", "Id", "Default", "Compiled", "Sortlen"]);
    set.push(["utf8mb4_0900_bin", "utf8mb4", "309", "Yes", "Yes", "1"]);
    set.push(["utf8mb4_general_ci", "utf8mb4", "45", "", "Yes", "1"]);
    set
}

pub(in crate::exec) fn charsets() -> RowSet {
    let mut set = RowSet::new(["Charset", "Description", "Default collation", "Maxlen"]);
    set.push(["utf8mb4", "UTF-8 Unicode", "utf8mb4_0900_bin", "4"]);
    set
}

/// KILL: closes a connection, or only interrupts its statement.
pub fn kill(context: &Context, session: &Session, connection: u32, query_only: bool) -> Result<()> {
    let any = privilege::may_kill(context, session)?;
    context.processes.kill(connection, session.account.as_deref(), any, query_only)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::error;

    #[test]
    fn warnings_and_errors_of_the_last_statement_are_shown() {
        let mut session = Session::new(1, "root", "h");
        assert!(warnings(&session).rows.is_empty());
        session.warnings.push("there already".to_owned());
        session.error = Some(error::unknown_table("t"));
        let set = warnings(&session);
        assert_eq!(set.rows[0][1].as_deref(), Some("1051"));
        assert_eq!(set.rows[1][2].as_deref(), Some("there already"));
        assert_eq!(errors(&session).rows.len(), 1);
        session.error = Some(coffer_stdx::Error::not_supported("x"));
        assert_eq!(errors(&session).rows[0][1].as_deref(), Some("1235"));
    }

    #[test]
    fn tables_for_tools_are_rectangular() {
        for set in [engines(), collations(), charsets()] {
            assert!(!set.rows.is_empty() && set.rows.iter().all(|row| row.len() == set.columns.len()));
        }
    }
}
