//! Where each statement runs. Pure.

use crate::exec::Session;
use crate::exec::settings::are_own;
use crate::exec::variables::CONSISTENT_READS;
use crate::sql::ast::{Show, Statement};

/// Where a statement runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// Here: it looks at this process alone.
    Here,
    /// At every frontend: each has connections of its own.
    Connections,
    /// Here, with what the leader adds: there are values that only that one uses.
    HereAndLeader,
    /// Here, up to date with the cluster: it reads the catalog.
    Reader,
    /// At the leader: it changes something, or shows what only the leader knows.
    Leader,
}

pub(super) fn of(statement: &Statement) -> Place {
    match statement {
        Statement::Set(_) | Statement::Transaction | Statement::UnlockTables | Statement::Help(_) => Place::Here,
        Statement::Kill { .. } => Place::Connections,
        Statement::SetFrontendConfig { options, .. } if are_own(options) => Place::Here,
        // What names no table needs no catalog: drivers ask for variables before anything else.
        Statement::Query(sql) if !sql.to_ascii_uppercase().contains("FROM") => Place::Here,
        Statement::Use(_)
        | Statement::Describe(_)
        | Statement::Query(_)
        | Statement::LockTables(_)
        | Statement::NodeConfig(_) => Place::Reader,
        Statement::Show(show) => of_show(show),
        _ => Place::Leader,
    }
}

fn of_show(show: &Show) -> Place {
    match show {
        Show::Variables { .. }
        | Show::Status { .. }
        | Show::Warnings
        | Show::Errors
        | Show::Engines
        | Show::Collation
        | Show::CharacterSet
        | Show::Empty { .. }
        // Asks every frontend itself, and must work without a leader.
        | Show::Frontends => Place::Here,
        Show::ProcessList { .. } => Place::Connections,
        Show::FrontendConfig { .. } => Place::HereAndLeader,
        Show::Databases { .. }
        | Show::Tables { .. }
        | Show::CreateTable(_)
        | Show::CreateDatabase(_)
        | Show::Columns { .. } => Place::Reader,
        _ => Place::Leader,
    }
}

/// Whether a second run under the same request id does what the first did or nothing.
pub(super) fn is_repeatable(statement: &Statement) -> bool {
    !matches!(statement, Statement::Insert(_))
}

/// Whether it changes something, or may; of those that run at the leader.
pub(super) fn changes(statement: &Statement) -> bool {
    !matches!(statement, Statement::Show(_))
}

/// Whether reads of this session wait until they see everything acknowledged before.
pub(super) fn wants_newest(session: &Session) -> bool {
    session.variables.get(CONSISTENT_READS).is_none_or(|value| value != "0")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::parse;

    #[test]
    fn every_kind_of_statement_has_its_place() {
        let cases: [(Place, &[&str]); 4] = [
            (Place::Connections, &["KILL 7", "KILL QUERY 7", "SHOW FULL PROCESSLIST"]),
            (
                Place::Here,
                &["SET a_b = 1", "COMMIT", "UNLOCK TABLES", "SHOW VARIABLES", "SELECT @@x", "SHOW FRONTENDS"],
            ),
            (
                Place::Reader,
                &[
                    "USE d",
                    "LOCK TABLES t READ",
                    "SELECT 1 FROM t",
                    "DESC t",
                    "SHOW DATABASES",
                    "SHOW TABLES",
                    "SHOW CREATE TABLE t",
                ],
            ),
            (
                Place::Leader,
                &[
                    "CREATE DATABASE d",
                    "DROP TABLE t",
                    "INSERT INTO t VALUES (1)",
                    "SHOW BACKENDS",
                    "SHOW BACKUP",
                    "SHOW PARTITIONS FROM t",
                    "ALTER SYSTEM ADD BACKEND \"h:1\"",
                ],
            ),
        ];
        for (place, texts) in cases {
            for text in texts {
                assert_eq!(of(&parse(text).unwrap()), place, "{text}");
            }
        }
        let set = |key: &str| of(&parse(&format!("ADMIN SET FRONTEND CONFIG ('{key}' = '7')")).unwrap());
        assert_eq!((set("log.level"), set("catalog_trash_expire_second")), (Place::Here, Place::Leader));
        assert_eq!(of(&parse("ADMIN SHOW FRONTEND CONFIG").unwrap()), Place::HereAndLeader);
        assert!(is_repeatable(&parse("DROP TABLE t").unwrap()));
        assert!(!is_repeatable(&parse("INSERT INTO t VALUES (1)").unwrap()));
        assert!(changes(&parse("DROP TABLE t").unwrap()) && !changes(&parse("SHOW BACKENDS").unwrap()));
    }

    #[test]
    fn a_session_may_be_content_with_what_is_here() {
        let mut session = Session::new(1, "root", "h");
        assert!(wants_newest(&session));
        session.variables.insert(CONSISTENT_READS.to_owned(), "0".to_owned());
        assert!(!wants_newest(&session));
    }
}
