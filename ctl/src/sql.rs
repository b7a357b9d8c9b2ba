//! A text-mode MySQL client: every cell is a string or NULL, addressed by column name.
//!
//! A session has one connection, which is pinged before each statement and reopened if it broke, so a frontend restart
//! between two statements is transparent.

use coffer_ddl::properties::quoted;
use coffer_proto::messages::sql_error_reason;
use coffer_stdx::{Error, ErrorKind, Result};
use mysql_async::prelude::{Query, Queryable};
use mysql_async::{Conn, Opts, OptsBuilder, QueryResult, ServerError, SslOpts, TextProtocol, Value};
use std::path::PathBuf;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle time before TCP keepalive probes, which end the wait for a host that has disappeared.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);

/// Maximum number of characters of a failed statement that an error shows.
const STATEMENT_CHARS: usize = 120;

/// The TLS server name under [`Verify::Ca`]. mysql_async 0.37 tolerates a name mismatch only if the error's text contains
/// `NotValidForName`. rustls 0.23 no longer prints that word, but it prints the expected name. It checks the chain first.
const UNCHECKED_HOST: &str = "NotValidForName.invalid";

/// What a TLS connection checks of the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verify {
    /// The CA and the host name.
    Identity,
    Ca,
}

#[derive(Debug, Clone)]
pub struct Login {
    /// `host:port` of the MySQL protocol. Of several, separated by commas, a session takes the first that answers.
    pub address: String,
    pub user: String,
    pub password: String,
    /// The CA certificate that the frontend's certificate must chain to. Without it, TLS is not used.
    pub ca: Option<PathBuf>,
}

impl Login {
    /// Login as root without a password, which works on every new cluster.
    pub fn root(address: &str) -> Login {
        Login { address: address.to_owned(), user: "root".to_owned(), password: String::new(), ca: None }
    }

    fn opts(&self, address: &str, setup: &[String], verify: Verify) -> Result<Opts> {
        let (host, port) = address
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)))
            .ok_or_else(|| Error::invalid(format!("address {address:?} is not host:port")))?;
        let only = |ca: &PathBuf| {
            SslOpts::default()
                .with_root_certs(vec![ca.clone().into()])
                .with_disable_built_in_roots(true)
                .with_danger_skip_domain_validation(verify == Verify::Ca)
                .with_danger_tls_hostname_override((verify == Verify::Ca).then_some(UNCHECKED_HOST))
        };
        let builder = OptsBuilder::default()
            .ip_or_hostname(host.to_owned())
            .tcp_port(port)
            .user(Some(self.user.clone()))
            .pass(Some(self.password.clone()))
            .prefer_socket(false)
            // Doris and StarRocks ask LDAP accounts for the password itself, which only TLS may carry.
            .enable_cleartext_plugin(self.ca.is_some())
            .tcp_keepalive(Some(KEEPALIVE_AFTER))
            .ssl_opts(self.ca.as_ref().map(only))
            .max_allowed_packet(Some(64 << 20))
            .wait_timeout(Some(28_800))
            .setup(setup.to_vec())
            .stmt_cache_size(0);
        Ok(builder.into())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    cells: Vec<(String, Option<String>)>,
}

impl Row {
    #[cfg(test)]
    pub(crate) fn of(cells: &[(&str, &str)]) -> Row {
        Row { cells: cells.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect() }
    }

    /// The cell of a column, `""` for NULL or when there is no such column.
    pub fn get(&self, column: &str) -> &str {
        let cell = self.cells.iter().find(|(name, _)| name.eq_ignore_ascii_case(column));
        cell.and_then(|(_, value)| value.as_deref()).unwrap_or("")
    }

    /// The integer in a column; an error if the column is missing or holds anything else.
    pub fn number(&self, column: &str) -> Result<u64> {
        let text = self.get(column);
        text.parse().map_err(|_| {
            Error::not_supported(format!(
                "expected a number in column {column}, got '{text}'; use the same release for cofferctl and the cluster"
            ))
        })
    }

    pub fn cells(&self) -> &[(String, Option<String>)] {
        &self.cells
    }

    /// Formats `columns` as `Name: value, ...`, skipping empty cells.
    pub(crate) fn summary(&self, columns: &[&str]) -> String {
        let filled = columns.iter().filter(|column| !self.get(column).is_empty());
        filled.map(|column| format!("{column}: {}", self.get(column))).collect::<Vec<_>>().join(", ")
    }

    fn from_wire(row: mysql_async::Row) -> Row {
        let names: Vec<String> = row.columns_ref().iter().map(|column| column.name_str().into_owned()).collect();
        Row { cells: names.into_iter().zip(row.unwrap().into_iter().map(text_of)).collect() }
    }
}

fn text_of(value: Value) -> Option<String> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        other => Some(other.as_sql(true).trim_matches('\'').to_owned()),
    }
}

/// A query result that is read row by row, for results too large to hold in memory.
#[derive(Debug)]
pub(crate) struct RowStream {
    result: QueryResult<'static, 'static, TextProtocol>,
    statement: String,
}

impl RowStream {
    /// The next row. `None` only after the server has ended the result; a broken connection is an error.
    pub(crate) async fn next(&mut self) -> Result<Option<RawRow>> {
        Ok(self.result.next().await.map_err(|error| failed(&self.statement, &error))?.map(RawRow))
    }
}

#[derive(Debug)]
pub(crate) struct RawRow(mysql_async::Row);

impl RawRow {
    /// The bytes of each cell; `None` is NULL. The text protocol has no other values.
    pub(crate) fn values(&self) -> impl Iterator<Item = Option<&[u8]>> {
        (0..self.0.len()).map(|at| match self.0.as_ref(at) {
            Some(Value::Bytes(bytes)) => Some(bytes.as_slice()),
            _ => None,
        })
    }
}

#[derive(Debug)]
pub struct Session {
    login: Login,
    setup: Vec<String>,
    conn: Option<Conn>,
    verify: Verify,
    /// What error messages call the server.
    peer: &'static str,
    is_coffer: bool,
}

impl Session {
    /// Creates a session, which connects on its first statement.
    pub fn new(login: Login) -> Session {
        Session { is_coffer: true, ..Session::of_other_frontend(login) }
    }

    /// A session with a frontend of Doris or StarRocks.
    pub(crate) fn of_other_frontend(login: Login) -> Session {
        Session { peer: "frontend", ..Session::of_server(login, Verify::Identity, Vec::new()) }
    }

    /// A session with any MySQL-compatible server, which runs `setup` whenever it connects.
    pub(crate) fn of_server(login: Login, verify: Verify, setup: Vec<String>) -> Session {
        Session { login, setup, conn: None, verify, peer: "server", is_coffer: false }
    }

    /// Run a query whose rows are read one at a time. The connection closes with the stream.
    pub(crate) async fn stream(mut self, statement: &str) -> Result<RowStream> {
        let result =
            statement.to_owned().run(self.live_connection().await?).await.map_err(|error| failed(statement, &error))?;
        Ok(RowStream { result, statement: statement_excerpt(statement) })
    }

    pub async fn query(&mut self, statement: &str) -> Result<Vec<Row>> {
        if let Some(host) = crate::simulated::host() {
            return match host.query(&self.login.address, statement).await {
                Ok(rows) => Ok(rows.into_iter().map(|cells| Row { cells }).collect()),
                Err((0, message)) => Err(failed(statement, &std::io::Error::other(message).into())),
                Err((code, message)) => {
                    Err(failed(statement, &ServerError { code, message, state: String::new() }.into()))
                }
            };
        }
        let mut conn = self.live_connection().await?;
        match conn.query::<mysql_async::Row, _>(statement).await {
            Ok(rows) => {
                self.conn = Some(conn);
                Ok(rows.into_iter().map(Row::from_wire).collect())
            }
            Err(error @ mysql_async::Error::Server(_)) => {
                self.conn = Some(conn);
                Err(failed(statement, &error))
            }
            Err(error) => Err(failed(statement, &error)),
        }
    }

    /// Like [`Session::query`], without first pinging the connection.
    pub async fn query_now(&mut self, statement: &str) -> Result<Vec<Row>> {
        if self.conn.is_none() {
            self.conn = Some(self.connect().await?);
        }
        let Some(mut conn) = self.conn.take() else { return Err(Error::bug("no connection")) };
        let answered = conn.query::<mysql_async::Row, _>(statement).await;
        if matches!(answered, Ok(_) | Err(mysql_async::Error::Server(_))) {
            self.conn = Some(conn);
        }
        let rows = answered.map_err(|error| failed(statement, &error))?;
        Ok(rows.into_iter().map(Row::from_wire).collect())
    }

    /// The info string of the last OK packet.
    pub(crate) fn info(&self) -> String {
        self.conn.as_ref().map(|conn| conn.info().into_owned()).unwrap_or_default()
    }

    /// The current connection if it responds to a ping, otherwise a new one.
    async fn live_connection(&mut self) -> Result<Conn> {
        if let Some(mut conn) = self.conn.take()
            && conn.ping().await.is_ok()
        {
            return Ok(conn);
        }
        self.connect().await
    }

    async fn connect(&self) -> Result<Conn> {
        let mut failures = Vec::new();
        for address in self.login.address.split(',') {
            match self.connect_to(address).await {
                Err(error) if error.kind().is_transient() => failures.push(error),
                outcome => return outcome,
            }
        }
        let all = failures.into_iter().reduce(|before, last| Error::new(last.kind(), format!("{before}; {last}")));
        Err(all.unwrap_or_else(|| Error::bug("no address")))
    }

    async fn connect_to(&self, address: &str) -> Result<Conn> {
        let peer = self.peer;
        let opts = self.login.opts(address, &self.setup, self.verify)?;
        let connecting = async {
            let mut conn = Conn::new(opts).await?;
            if self.is_coffer {
                ask_for_all_columns(&mut conn).await?;
            }
            Ok(conn)
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(conn)) => Ok(conn),
            Ok(Err(error)) => Err(classify(&error, format!("connect to the {peer} at {address}: {}", cause(&error)))),
            Err(_) => Err(Error::timeout(format!("the {peer} at {address} does not answer"))),
        }
    }
}

/// Overrides the account's default dialect, which may leave columns out. A server that refuses has no dialects.
async fn ask_for_all_columns(conn: &mut Conn) -> mysql_async::Result<()> {
    match conn.query_drop("SET show_dialect = DEFAULT").await {
        Err(mysql_async::Error::Server(_)) => Ok(()),
        outcome => outcome,
    }
}

/// The start of a statement, for an error message. Properties are omitted, because they may contain secrets.
fn statement_excerpt(statement: &str) -> String {
    let words = statement.split_whitespace().take_while(|word| !word.to_ascii_uppercase().starts_with("PROPERTIES"));
    words.collect::<Vec<_>>().join(" ").chars().take(STATEMENT_CHARS).collect()
}

/// The driver's message without the "Input/output error" prefix that it puts twice before a socket error.
fn cause(error: &mysql_async::Error) -> String {
    match error {
        mysql_async::Error::Io(mysql_async::IoError::Io(error)) => error.to_string(),
        other => other.to_string(),
    }
}

fn failed(statement: &str, error: &mysql_async::Error) -> Error {
    let shown = statement_excerpt(statement);
    match error {
        mysql_async::Error::Server(server) => {
            let text = format!("{shown}: ERROR {} ({}): {}", server.code, server.state, server.message);
            classify(error, text)
        }
        other => classify(other, format!("{shown}: {}", cause(other))),
    }
}

pub const DATABASE_EXISTS: u16 = 1007;
pub(crate) const TLS_REQUIRED: u16 = 3159;

/// Converts a driver error to an `Error` with a kind, number and reason. MySQL errors carry no reason code, and a
/// missing leader has no error number of its own, so that case is recognized by the server's message.
fn classify(error: &mysql_async::Error, message: String) -> Error {
    let classified = Error::new(kind_of(error), message);
    let mysql_async::Error::Server(server) = error else { return classified };
    classified.numbered(server.code).with_reason(sql_error_reason(&server.message))
}

/// Whether the frontend is too old for a SHOW PROC path. That error has no number of its own.
pub(crate) fn is_unknown_proc_path(error: &Error) -> bool {
    error.message().contains("Proc path '")
}

/// Whether BACKUP or RESTORE was refused only because the database has another job. Coffer, Doris and StarRocks give
/// every refusal the same error number.
pub(crate) fn is_job_conflict(error: &Error) -> bool {
    ["Can only run one backup or restore job", "job is being submitted"]
        .iter()
        .any(|text| error.message().contains(text))
}

fn kind_of(error: &mysql_async::Error) -> ErrorKind {
    match error {
        // After 1227 come the numbers of StarRocks, which depend on its release and on whether it uses Ranger.
        mysql_async::Error::Server(server) if matches!(server.code, 1044 | 1045 | 1227 | 1252 | 1253 | 5203 | 5204) => {
            ErrorKind::Denied
        }
        mysql_async::Error::Server(_) => ErrorKind::Conflict,
        _ => ErrorKind::Unavailable,
    }
}

/// A PROPERTIES clause with a leading space; empty if there are no properties. It may contain secrets.
pub fn properties_clause(properties: &[(String, String)]) -> String {
    let pairs: Vec<String> =
        properties.iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value))).collect();
    if pairs.is_empty() { String::new() } else { format!(" PROPERTIES ({})", pairs.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::error::Reason;

    #[test]
    fn a_row_reads_by_name_and_prints_vertically() {
        let row = Row { cells: vec![("JobId".to_owned(), Some("7".to_owned())), ("Err".to_owned(), None)] };
        assert_eq!((row.get("jobid"), row.get("Err"), row.get("none")), ("7", "", ""));
        assert_eq!(row.summary(&["JobId", "Err"]), "JobId: 7");
    }

    #[test]
    fn a_failed_statement_shows_no_property() {
        let create = "CREATE REPOSITORY r WITH S3 ON LOCATION \"s3://b\"";
        for properties in ["PROPERTIES (\"s3.secret_key\" = \"hidden\")", "properties(\"token\"=\"hidden\")"] {
            assert_eq!(statement_excerpt(&format!("{create}\n  {properties}")), create);
        }
        assert_eq!(statement_excerpt(&"x".repeat(500)).len(), STATEMENT_CHARS);
    }

    #[test]
    fn an_address_without_a_port_is_refused() {
        assert_eq!(
            Login::root("localhost").opts("localhost", &[], Verify::Identity).unwrap_err().kind(),
            ErrorKind::Invalid
        );
    }

    #[test]
    fn errors_of_a_b35f628_cluster_are_classified() {
        let answer = |code: u16, message: &str| {
            let server = mysql_async::ServerError { code, message: message.to_owned(), state: "HY000".to_owned() };
            let error = failed("CREATE DATABASE leads", &mysql_async::Error::Server(server));
            (error.number(), error.reason())
        };
        assert_eq!(answer(1007, "Can't create database 'd'; database exists"), (DATABASE_EXISTS, None));
        assert_eq!(answer(3159, "Connections using insecure transport are prohibited"), (TLS_REQUIRED, None));
        let no_leader = "Node catalog is not ready, please wait for a while. No leader answered within 10 s";
        assert_eq!(answer(1105, no_leader), (1105, Some(Reason::NoLeader)));
        let lost = "the leader was lost while it ran the statement (timeout); it may or may not have taken effect";
        assert_eq!(answer(1105, lost), (1105, Some(Reason::NoLeader)));
        assert_eq!(answer(1105, "key column 'lead_id' cannot be of type DOUBLE"), (1105, None));
    }
}
