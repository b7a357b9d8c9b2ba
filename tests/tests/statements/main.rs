//! End-to-end tests of SQL statements, loads and client drivers.

mod adopted_tables;
mod bad_input;
mod broker_load;
mod checksums;
mod clients;
mod connectors;
mod conventions;
mod definitions;
mod deletes;
mod differential;
mod doris_tools;
mod in_lists;
mod literals;
mod mariadb;
mod models;
mod rewrites;
mod schema_changes;
mod sql;
mod statement_limits;
mod stream_load;
mod two_phase;
mod unicode_names;
mod values;
