//! The tables of `information_schema` and their columns, as MySQL 8 has them, three of StarRocks, and those about backups.

use coffer_table::ColumnType;

pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";

/// Each table's name and columns, sorted by name. `#` marks a number, `@` a time and `?` a boolean.
/// Tables for features that Coffer lacks exist but are empty, so that tools get no rows instead of an error.
const TABLES: [(&str, &str); 32] = [
    ("character_sets", "CHARACTER_SET_NAME DEFAULT_COLLATE_NAME DESCRIPTION MAXLEN#"),
    ("check_constraints", "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME CHECK_CLAUSE"),
    ("collation_character_set_applicability", "COLLATION_NAME CHARACTER_SET_NAME"),
    ("collations", "COLLATION_NAME CHARACTER_SET_NAME ID# IS_DEFAULT IS_COMPILED SORTLEN# PAD_ATTRIBUTE"),
    ("column_privileges", "GRANTEE TABLE_CATALOG TABLE_SCHEMA TABLE_NAME COLUMN_NAME PRIVILEGE_TYPE IS_GRANTABLE"),
    ("column_statistics", "SCHEMA_NAME TABLE_NAME COLUMN_NAME HISTOGRAM"),
    (
        "columns",
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME COLUMN_NAME ORDINAL_POSITION# COLUMN_DEFAULT IS_NULLABLE DATA_TYPE \
         CHARACTER_MAXIMUM_LENGTH# CHARACTER_OCTET_LENGTH# NUMERIC_PRECISION# NUMERIC_SCALE# DATETIME_PRECISION# \
         CHARACTER_SET_NAME COLLATION_NAME COLUMN_TYPE COLUMN_KEY EXTRA PRIVILEGES COLUMN_COMMENT GENERATION_EXPRESSION SRS_ID#",
    ),
    ("engines", "ENGINE SUPPORT COMMENT TRANSACTIONS XA SAVEPOINTS"),
    (
        "events",
        "EVENT_CATALOG EVENT_SCHEMA EVENT_NAME DEFINER TIME_ZONE EVENT_BODY EVENT_DEFINITION EVENT_TYPE EXECUTE_AT \
         INTERVAL_VALUE INTERVAL_FIELD SQL_MODE STARTS ENDS STATUS ON_COMPLETION CREATED LAST_ALTERED LAST_EXECUTED \
         EVENT_COMMENT ORIGINATOR# CHARACTER_SET_CLIENT COLLATION_CONNECTION DATABASE_COLLATION",
    ),
    (
        "files",
        "FILE_ID# FILE_NAME FILE_TYPE TABLESPACE_NAME TABLE_CATALOG TABLE_SCHEMA TABLE_NAME LOGFILE_GROUP_NAME \
         LOGFILE_GROUP_NUMBER# ENGINE FULLTEXT_KEYS DELETED_ROWS# UPDATE_COUNT# FREE_EXTENTS# TOTAL_EXTENTS# EXTENT_SIZE# \
         INITIAL_SIZE# MAXIMUM_SIZE# AUTOEXTEND_SIZE# CREATION_TIME LAST_UPDATE_TIME LAST_ACCESS_TIME RECOVER_TIME# \
         TRANSACTION_COUNTER# VERSION# ROW_FORMAT TABLE_ROWS# AVG_ROW_LENGTH# DATA_LENGTH# MAX_DATA_LENGTH# INDEX_LENGTH# \
         DATA_FREE# CREATE_TIME UPDATE_TIME CHECK_TIME CHECKSUM# STATUS EXTRA",
    ),
    (
        "key_column_usage",
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME TABLE_CATALOG TABLE_SCHEMA TABLE_NAME COLUMN_NAME \
         ORDINAL_POSITION# POSITION_IN_UNIQUE_CONSTRAINT# REFERENCED_TABLE_SCHEMA REFERENCED_TABLE_NAME REFERENCED_COLUMN_NAME",
    ),
    ("materialized_views", "MATERIALIZED_VIEW_ID TABLE_SCHEMA TABLE_NAME MATERIALIZED_VIEW_DEFINITION"),
    (
        "parameters",
        "SPECIFIC_CATALOG SPECIFIC_SCHEMA SPECIFIC_NAME ORDINAL_POSITION# PARAMETER_MODE PARAMETER_NAME DATA_TYPE \
         CHARACTER_MAXIMUM_LENGTH# CHARACTER_OCTET_LENGTH# NUMERIC_PRECISION# NUMERIC_SCALE# DATETIME_PRECISION# \
         CHARACTER_SET_NAME COLLATION_NAME DTD_IDENTIFIER ROUTINE_TYPE",
    ),
    (
        "partitions",
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME PARTITION_NAME SUBPARTITION_NAME PARTITION_ORDINAL_POSITION# \
         SUBPARTITION_ORDINAL_POSITION# PARTITION_METHOD SUBPARTITION_METHOD PARTITION_EXPRESSION SUBPARTITION_EXPRESSION \
         PARTITION_DESCRIPTION TABLE_ROWS# AVG_ROW_LENGTH# DATA_LENGTH# MAX_DATA_LENGTH# INDEX_LENGTH# DATA_FREE# CREATE_TIME \
         UPDATE_TIME CHECK_TIME CHECKSUM# PARTITION_COMMENT NODEGROUP TABLESPACE_NAME",
    ),
    (
        "partitions_meta",
        "DB_NAME TABLE_NAME PARTITION_NAME PARTITION_ID# COMPACT_VERSION# VISIBLE_VERSION# VISIBLE_VERSION_TIME NEXT_VERSION# \
         PARTITION_KEY PARTITION_VALUE DISTRIBUTION_KEY BUCKETS# REPLICATION_NUM#",
    ),
    (
        "plugins",
        "PLUGIN_NAME PLUGIN_VERSION PLUGIN_STATUS PLUGIN_TYPE PLUGIN_TYPE_VERSION PLUGIN_LIBRARY PLUGIN_LIBRARY_VERSION \
         PLUGIN_AUTHOR PLUGIN_DESCRIPTION PLUGIN_LICENSE LOAD_OPTION",
    ),
    ("processlist", "ID# USER HOST DB COMMAND TIME# STATE INFO"),
    (
        "referential_constraints",
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME UNIQUE_CONSTRAINT_CATALOG UNIQUE_CONSTRAINT_SCHEMA \
         UNIQUE_CONSTRAINT_NAME MATCH_OPTION UPDATE_RULE DELETE_RULE TABLE_NAME REFERENCED_TABLE_NAME",
    ),
    (
        "routines",
        "SPECIFIC_NAME ROUTINE_CATALOG ROUTINE_SCHEMA ROUTINE_NAME ROUTINE_TYPE DATA_TYPE CHARACTER_MAXIMUM_LENGTH# \
         CHARACTER_OCTET_LENGTH# NUMERIC_PRECISION# NUMERIC_SCALE# DATETIME_PRECISION# CHARACTER_SET_NAME COLLATION_NAME \
         DTD_IDENTIFIER ROUTINE_BODY ROUTINE_DEFINITION EXTERNAL_NAME EXTERNAL_LANGUAGE PARAMETER_STYLE IS_DETERMINISTIC \
         SQL_DATA_ACCESS SQL_PATH SECURITY_TYPE CREATED LAST_ALTERED SQL_MODE ROUTINE_COMMENT DEFINER CHARACTER_SET_CLIENT \
         COLLATION_CONNECTION DATABASE_COLLATION",
    ),
    ("schema_privileges", "GRANTEE TABLE_CATALOG TABLE_SCHEMA PRIVILEGE_TYPE IS_GRANTABLE"),
    (
        "schemata",
        "CATALOG_NAME SCHEMA_NAME DEFAULT_CHARACTER_SET_NAME DEFAULT_COLLATION_NAME SQL_PATH DEFAULT_ENCRYPTION",
    ),
    (
        "statistics",
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME NON_UNIQUE# INDEX_SCHEMA INDEX_NAME SEQ_IN_INDEX# COLUMN_NAME COLLATION \
         CARDINALITY# SUB_PART# PACKED NULLABLE INDEX_TYPE COMMENT INDEX_COMMENT IS_VISIBLE EXPRESSION",
    ),
    (
        "table_constraints",
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME TABLE_SCHEMA TABLE_NAME CONSTRAINT_TYPE ENFORCED",
    ),
    ("table_privileges", "GRANTEE TABLE_CATALOG TABLE_SCHEMA TABLE_NAME PRIVILEGE_TYPE IS_GRANTABLE"),
    (
        "tables",
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME TABLE_TYPE ENGINE VERSION# ROW_FORMAT TABLE_ROWS# AVG_ROW_LENGTH# \
         DATA_LENGTH# MAX_DATA_LENGTH# INDEX_LENGTH# DATA_FREE# AUTO_INCREMENT# CREATE_TIME UPDATE_TIME CHECK_TIME \
         TABLE_COLLATION CHECKSUM# CREATE_OPTIONS TABLE_COMMENT",
    ),
    (
        "tables_config",
        "TABLE_SCHEMA TABLE_NAME TABLE_ENGINE TABLE_MODEL PRIMARY_KEY PARTITION_KEY DISTRIBUTE_KEY DISTRIBUTE_TYPE \
         DISTRIBUTE_BUCKET# SORT_KEY PROPERTIES TABLE_ID#",
    ),
    (
        "tablespaces",
        "TABLESPACE_NAME ENGINE TABLESPACE_TYPE LOGFILE_GROUP_NAME EXTENT_SIZE# AUTOEXTEND_SIZE# MAXIMUM_SIZE#",
    ),
    (
        "triggers",
        "TRIGGER_CATALOG TRIGGER_SCHEMA TRIGGER_NAME EVENT_MANIPULATION EVENT_OBJECT_CATALOG EVENT_OBJECT_SCHEMA \
         EVENT_OBJECT_TABLE ACTION_ORDER# ACTION_CONDITION ACTION_STATEMENT ACTION_ORIENTATION ACTION_TIMING \
         ACTION_REFERENCE_OLD_TABLE ACTION_REFERENCE_NEW_TABLE ACTION_REFERENCE_OLD_ROW ACTION_REFERENCE_NEW_ROW CREATED \
         SQL_MODE DEFINER CHARACTER_SET_CLIENT COLLATION_CONNECTION DATABASE_COLLATION",
    ),
    ("user_privileges", "GRANTEE TABLE_CATALOG PRIVILEGE_TYPE IS_GRANTABLE"),
    ("view_routine_usage", "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME SPECIFIC_CATALOG SPECIFIC_SCHEMA SPECIFIC_NAME"),
    ("view_table_usage", "VIEW_CATALOG VIEW_SCHEMA VIEW_NAME TABLE_CATALOG TABLE_SCHEMA TABLE_NAME"),
    (
        "views",
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME VIEW_DEFINITION CHECK_OPTION IS_UPDATABLE DEFINER SECURITY_TYPE \
         CHARACTER_SET_CLIENT COLLATION_CONNECTION",
    ),
];

/// The tables whose rows come from SHOW statements. A column has the SHOW column whose name lacks its underscores.
const BACKUP_TABLES: [(&str, &str); 5] = [
    (
        "backup_jobs",
        "job_id# kind db_name label repository schedule activity cause state create_time@ finished_time@ bytes_done# \
         bytes_total# new_bytes# reused_bytes# warnings source",
    ),
    (
        "backup_schedules",
        "name db_name repository schedule state next_run@ last_success@ last_snapshot last_error activity time_zone \
         properties create_time@ unowned# archive_lag# copy_lag#",
    ),
    (
        "protection",
        "db_name verdict status cause detail advice loss_seconds# last_backup@ age_seconds# repository snapshot next_run@ \
         last_checked@ last_verified@ last_read_back@ data_bytes# snapshot_bytes# archive_repository copy_repository \
         copy_status copy_lag# last_drill@ drill_status last_passed_drill@ recovery_seconds# unreadable_tablets# leaves_rows_out?",
    ),
    (
        "recovery_points",
        "repository db_name kind state start_time@ end_time@ tables snapshot held? cluster_id database_id# message other_names",
    ),
    (
        "snapshots",
        "repository db_name snapshot backup_time@ timestamp state status type new_bytes# reused_bytes# hold? schedule \
         last_checked@ last_verified@ kept_because purpose",
    ),
];

pub(super) fn is_about_backups(table: &str) -> bool {
    BACKUP_TABLES.iter().any(|(name, _)| *name == table)
}

/// The names of the tables, sorted.
pub fn table_names() -> Vec<&'static str> {
    let mut names = Vec::from_iter(TABLES.iter().chain(&BACKUP_TABLES).map(|(name, _)| *name));
    names.sort_unstable();
    names
}

/// The columns of a table, with the marks of their types.
pub(super) fn columns_of(table: &str) -> Option<Vec<&'static str>> {
    let (_, columns) = TABLES.iter().chain(&BACKUP_TABLES).find(|(name, _)| *name == table)?;
    Some(columns.split_whitespace().collect())
}

pub(super) fn column_names(table: &str) -> impl Iterator<Item = &'static str> + use<> {
    columns_of(table).into_iter().flatten().map(|column| column.trim_end_matches(['#', '@', '?']))
}

pub(super) fn type_of(column: &str) -> ColumnType {
    match column.chars().last() {
        Some('#') => ColumnType::BigInt,
        Some('@') => ColumnType::DateTime { scale: 3 },
        Some('?') => ColumnType::Boolean,
        _ => ColumnType::String,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_and_have_columns() {
        assert!(table_names().is_sorted());
        assert!(table_names().iter().all(|table| columns_of(table).is_some_and(|columns| columns.len() > 1)));
        assert!(columns_of("nothing").is_none() && column_names("columns").any(|name| name == "ORDINAL_POSITION"));
    }
}
