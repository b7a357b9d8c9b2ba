//! The source or the target of an import: its dialect, sessions and catalog.

use super::names;
use super::table::{Dialect, Product, qualified};
use crate::sql::{Login, Row, Session, Verify};
use coffer_mysql::quote_identifier;
use coffer_stdx::{Error, Result};
use std::collections::HashMap;

/// Timeout for reading a chunk from the source, and for loading it into the target: three days.
pub(super) const CHUNK_TIMEOUT_S: u32 = 259_200;

#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) login: Login,
    pub(super) dialect: Dialect,
    pub(super) database: String,
    pub(super) product: Product,
    verify: Verify,
}

/// A table, view or sequence.
#[derive(Debug, Clone)]
pub(super) struct ListedTable {
    pub(super) name: String,
    /// The name that a copy of the table gets.
    pub(super) target_name: String,
    /// Such as `BASE TABLE` or `VIEW`.
    pub(super) table_type: String,
    pub(super) bytes: u64,
    pub(super) comment: String,
}

impl ListedTable {
    /// Whether this is a view or a sequence, which has no rows to copy.
    pub(super) fn is_view_or_sequence(&self) -> bool {
        self.table_type.contains("VIEW") || self.table_type == "SEQUENCE"
    }
}

impl Server {
    pub(super) async fn connect(login: Login, verify: Verify, database: &str) -> Result<Server> {
        let mut session = Session::of_server(login.clone(), verify, Vec::new());
        let version = session.query("SELECT version() AS version, @@version_comment AS product").await?.pop();
        let version = version.ok_or_else(|| Error::not_supported("the server does not report its version"))?;
        // Doris, StarRocks and Coffer report a MySQL version, so recognize them by their `query_timeout` variable.
        let dialect = if !session.query("SHOW VARIABLES LIKE 'query_timeout'").await?.is_empty() {
            Dialect::Olap
        } else if version.get("version").contains("MariaDB") {
            Dialect::MariaDb
        } else {
            Dialect::MySql
        };
        let product = match version.get("product") {
            _ if dialect != Dialect::Olap => Product::Other,
            comment if comment.starts_with("Coffer") => Product::Coffer,
            comment if comment.to_lowercase().contains("doris") => Product::Doris,
            // StarRocks' comment is only a version number, so recognize it by a function that Doris lacks.
            _ => match session.query("SELECT current_version()").await {
                Ok(_) => Product::StarRocks,
                Err(error) if error.message().to_lowercase().contains("function") => Product::Doris,
                Err(error) => return Err(error),
            },
        };
        Ok(Server { login, dialect, database: database.to_owned(), product, verify })
    }

    pub(super) fn with_database(&self, database: String) -> Server {
        Server { database, ..self.clone() }
    }

    /// A new session in which no server setting cuts a result short or changes how values are printed.
    pub(super) fn session(&self) -> Session {
        let mysql = |timeout: &str| {
            let settings = format!(
                "SET SESSION sql_mode = '', sql_quote_show_create = 1, time_zone = '+00:00', net_write_timeout = 3600, \
                 sql_select_limit = {}, {timeout} = 0",
                u64::MAX
            );
            vec!["SET NAMES utf8mb4".to_owned(), settings]
        };
        let mut setup = match self.dialect {
            Dialect::Olap => {
                vec![format!("SET query_timeout = {CHUNK_TIMEOUT_S}"), format!("SET sql_select_limit = {}", i64::MAX)]
            }
            Dialect::MariaDb => mysql("max_statement_time"),
            Dialect::MySql => mysql("max_execution_time"),
        };
        if self.product == Product::Coffer {
            setup.push(format!("SET insert_timeout = {CHUNK_TIMEOUT_S}"));
        }
        Session::of_server(self.login.clone(), self.verify, setup)
    }

    pub(super) fn qualified(&self, table: &str) -> String {
        qualified(&self.database, table)
    }

    /// The database's tables and views, sorted by name; `None` if the database does not exist.
    pub(super) async fn list(&self) -> Result<Option<Vec<ListedTable>>> {
        let (mut session, database) = (self.session(), quote_identifier(&self.database));
        if !session.query("SHOW DATABASES").await?.iter().any(|row| cell(row, 0) == self.database) {
            return Ok(None);
        }
        let status = session.query(&format!("SHOW TABLE STATUS FROM {database}")).await?;
        let status: HashMap<&str, &Row> = status.iter().map(|row| (row.get("Name"), row)).collect();
        let tables = session.query(&format!("SHOW FULL TABLES FROM {database}")).await?;
        let listed = |row: &Row| {
            let of = |column: &str| status.get(cell(row, 0)).map_or("", |status| status.get(column));
            ListedTable {
                name: cell(row, 0).to_owned(),
                target_name: names::table_name(cell(row, 0), tables.iter().map(|row| cell(row, 0))),
                table_type: cell(row, 1).to_uppercase(),
                bytes: of("Data_length").parse().unwrap_or(0),
                comment: of("Comment").to_owned(),
            }
        };
        let mut all: Vec<ListedTable> = tables.iter().map(listed).collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Some(all))
    }
}

/// The cell at a position, for results whose column names vary.
pub(super) fn cell(row: &Row, at: usize) -> &str {
    row.cells().get(at).and_then(|(_, value)| value.as_deref()).unwrap_or_default()
}

pub(super) async fn show_create(session: &mut Session, table: &str) -> Result<String> {
    table_definition(session, table).await?.ok_or_else(|| {
        Error::not_supported("it is a materialized view, not an ordinary table; copy the tables that it reads")
    })
}

/// The CREATE statement of `table`; `None` for a materialized view, which servers may list as a table.
pub(super) async fn table_definition(session: &mut Session, table: &str) -> Result<Option<String>> {
    let rows = match session.query(&format!("SHOW CREATE TABLE {table}")).await {
        // Doris refuses the statement.
        Err(error) if error.message().contains("async materialized view") => return Ok(None),
        rows => rows?,
    };
    let create = rows.first().map_or("", |row| cell(row, 1));
    Ok((!create.starts_with("CREATE MATERIALIZED VIEW")).then(|| create.to_owned()))
}

/// Count a table's rows. `table` may be followed by a PARTITION clause.
pub(super) async fn count(session: &mut Session, table: &str) -> Result<u64> {
    let row = session.query(&format!("SELECT count(*) AS n FROM {table}")).await?.pop();
    row.ok_or_else(|| Error::bug("a count without a row"))?.number("n")
}
