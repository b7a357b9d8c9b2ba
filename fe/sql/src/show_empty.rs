//! SHOW statements for objects that Coffer does not have. Client tools send them and accept an empty result.

use crate::ast::SessionStatement;
use crate::cursor::Cursor;
use coffer_fe_meta::error::Result;

const BUILDS: [&str; 10] = [
    "JobId",
    "TableName",
    "PartitionName",
    "AlterInvertedIndexes",
    "CreateTime",
    "FinishTime",
    "TransactionId",
    "State",
    "Msg",
    "Progress",
];
const ROLLUPS: [&str; 12] = [
    "JobId",
    "TableName",
    "CreateTime",
    "FinishTime",
    "BaseIndexName",
    "RollupIndexName",
    "RollupId",
    "TransactionId",
    "State",
    "Msg",
    "Progress",
    "Timeout",
];
const TRIGGERS: [&str; 11] = [
    "Trigger",
    "Event",
    "Table",
    "Statement",
    "Timing",
    "Created",
    "sql_mode",
    "Definer",
    "character_set_client",
    "collation_connection",
    "Database Collation",
];
const EVENTS: [&str; 15] = [
    "Db",
    "Name",
    "Definer",
    "Time zone",
    "Type",
    "Execute at",
    "Interval value",
    "Interval field",
    "Starts",
    "Ends",
    "Status",
    "Originator",
    "character_set_client",
    "collation_connection",
    "Database Collation",
];
const ROUTINES: [&str; 11] = [
    "Db",
    "Name",
    "Type",
    "Definer",
    "Modified",
    "Created",
    "Security_type",
    "Comment",
    "character_set_client",
    "collation_connection",
    "Database Collation",
];
const OPEN_TABLES: [&str; 4] = ["Database", "Table", "In_use", "Name_locked"];
const PLUGINS: [&str; 5] = ["Name", "Status", "Type", "Library", "License"];
const PROFILES: [&str; 3] = ["Query_ID", "Duration", "Query"];

/// Parses a SHOW statement whose result is always empty, from its leading keywords alone; `None` for any other.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Option<SessionStatement>> {
    let kinds: [(&[&str], &[&str]); 11] = [
        (&["BUILD", "INDEX"], &BUILDS),
        (&["ALTER", "TABLE", "ROLLUP"], &ROLLUPS),
        (&["ALTER", "TABLE", "MATERIALIZED", "VIEW"], &ROLLUPS),
        (&["TRIGGERS"], &TRIGGERS),
        (&["FULL", "TRIGGERS"], &TRIGGERS),
        (&["EVENTS"], &EVENTS),
        (&["PROCEDURE", "STATUS"], &ROUTINES),
        (&["FUNCTION", "STATUS"], &ROUTINES),
        (&["OPEN", "TABLES"], &OPEN_TABLES),
        (&["PLUGINS"], &PLUGINS),
        (&["PROFILES"], &PROFILES),
    ];
    for (words, columns) in kinds {
        if cursor.eat_all(words) {
            cursor.skip_rest();
            return Ok(Some(SessionStatement::ShowEmpty {
                columns: columns.iter().map(|&column| column.to_owned()).collect(),
            }));
        }
    }
    Ok(None)
}
