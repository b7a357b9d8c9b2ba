//! Recognizes statements of Doris, StarRocks and MySQL that Coffer does not support, to distinguish them from typos.

use crate::cursor::Cursor;
use coffer_fe_meta::error::Error;

/// The leading words of each unsupported statement.
const KNOWN: [&str; 71] = [
    "ADMIN",
    "ADMIN REPAIR",
    "ALTER CATALOG",
    "ALTER COLOCATE GROUP",
    "ALTER DATABASE",
    "ALTER JOB",
    "ALTER POLICY",
    "ALTER RESOURCE",
    "ALTER ROUTINE LOAD",
    "ALTER STORAGE",
    "ALTER VIEW",
    "ALTER WORKLOAD",
    "ANALYZE",
    "CALL",
    "CANCEL",
    "CLEAN",
    "COPY",
    "CREATE AGGREGATE FUNCTION",
    "CREATE ALIAS FUNCTION",
    "CREATE CATALOG",
    "CREATE EXTERNAL TABLE",
    "CREATE FILE",
    "CREATE FUNCTION",
    "CREATE GLOBAL",
    "CREATE INDEX",
    "CREATE JOB",
    "CREATE MATERIALIZED VIEW",
    "CREATE OR REPLACE",
    "CREATE POLICY",
    "CREATE RESOURCE",
    "CREATE ROUTINE LOAD",
    "CREATE ROW POLICY",
    "CREATE SQL_BLOCK_RULE",
    "CREATE STORAGE",
    "CREATE TEMPORARY TABLE",
    "CREATE VIEW",
    "CREATE WORKLOAD",
    "DEALLOCATE",
    "DROP CATALOG",
    "DROP FILE",
    "DROP FUNCTION",
    "DROP INDEX",
    "DROP JOB",
    "DROP MATERIALIZED VIEW",
    "DROP POLICY",
    "DROP RESOURCE",
    "DROP ROW POLICY",
    "DROP SQL_BLOCK_RULE",
    "DROP STATS",
    "DROP STORAGE",
    "DROP TEMPORARY TABLE",
    "DROP VIEW",
    "DROP WORKLOAD",
    "EXECUTE",
    "EXPORT",
    "FLUSH",
    "HANDLER",
    "INSTALL",
    "LINK",
    "LOAD",
    "LOCK",
    "MERGE",
    "PAUSE",
    "PREPARE",
    "RECOVER",
    "REFRESH",
    "REPLACE",
    "RESET",
    "RESUME",
    "STOP",
    "UNLOCK",
];
const ALTER_SYSTEM: [&str; 6] = ["ADD FREE", "DROP FREE", "MODIFY BACKEND", "MODIFY FRONTEND", "RENAME", "SET"];
const SHOW: [&str; 52] = [
    "ALL ROUTINE LOAD",
    "ALTER",
    "ANALYZE",
    "AUTHORS",
    "BINARY LOGS",
    "BUILD INDEX",
    "CACHE",
    "CATALOG RECYCLE BIN",
    "CATALOGS",
    "CLUSTERS",
    "COLOCATION GROUP",
    "COLUMN STATS",
    "CONSTRAINTS",
    "CONVERT",
    "COUNT",
    "CREATE",
    "DATA",
    "DATABASE",
    "DATA SKEW",
    "DELETE",
    "DYNAMIC PARTITION",
    "ENCRYPTKEYS",
    "EXPORT",
    "FILE",
    "FRONTEND CONFIG",
    "FUNCTIONS",
    "FULL BUILTIN",
    "FULL VIEWS",
    "INVERTED INDEX",
    "JOB",
    "LAST INSERT",
    "LOAD PROFILE",
    "LOAD WARNINGS",
    "MASTER STATUS",
    "MIGRATIONS",
    "OPEN",
    "PARTITION",
    "PLUGIN",
    "POLICY",
    "PRIVILEGES",
    "PROFILE",
    "PROPERTY",
    "QUERY",
    "REPLICA",
    "RESOURCES",
    "ROUTINE LOAD",
    "ROW POLICY",
    "SLAVE",
    "SMALL",
    "SQL_BLOCK_RULE",
    "STORAGE",
    "STREAM LOAD",
];
const SHOW_MORE: [&str; 9] =
    ["TRASH", "TYPECAST", "TYPES", "USER", "VIEW", "WHITELIST", "WARM", "WORKLOAD", "SYNC JOB"];

/// For some unsupported statements, the alternative or the reason why none is needed.
const ALTERNATIVES: [(&str, &str); 3] = [
    (
        "ADMIN REPAIR",
        "replicas are repaired automatically, and SHOW PROC \"/cluster_health/tablet_health\" counts those that wait",
    ),
    ("SHOW LOAD WARNINGS", "the URL column of SHOW LOAD leads to the filtered rows"),
    ("SHOW TRASH", "ADMIN CLEAN TRASH empties it"),
];

fn not_supported(statement: &str) -> Error {
    let instead = ALTERNATIVES.iter().find(|(known, _)| *known == statement).map(|(_, instead)| format!(": {instead}"));
    Error::not_supported(format!("{statement} is not supported{}", instead.unwrap_or_default()))
}

/// The error for the statement at the cursor: "not supported" if it is recognized, else a syntax error.
pub(super) fn refuse(cursor: &Cursor<'_>) -> Error {
    match known(cursor, &KNOWN) {
        Some(statement) => not_supported(statement),
        None => cursor.expected("a statement"),
    }
}

/// Like [`refuse`], for the words after `prefix`.
pub(super) fn refuse_after(prefix: &str, cursor: &Cursor<'_>) -> Error {
    let lists: &[&[&'static str]] = if prefix == "SHOW" { &[&SHOW, &SHOW_MORE] } else { &[&ALTER_SYSTEM] };
    match lists.iter().find_map(|list| known(cursor, list)) {
        Some(statement) => not_supported(&format!("{prefix} {statement}")),
        None => cursor.expected(&format!("what to {}", if prefix == "SHOW" { "show" } else { "alter" })),
    }
}

/// The longest of `statements` that matches at the cursor.
fn known<'k>(cursor: &Cursor<'_>, statements: &[&'k str]) -> Option<&'k str> {
    let here = |statement: &&&str| statement.split(' ').enumerate().all(|(n, word)| cursor.is_nth(n, word));
    statements.iter().filter(here).max_by_key(|statement| statement.len()).copied()
}
