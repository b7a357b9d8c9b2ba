//! Serves one connection: the handshake, then commands until either side closes.
//!
//! Requests and replies strictly alternate. The server may close the connection between commands (idle timeout or
//! shutdown), but finishes a command that has begun. A socket failure drops the session without undoing its last
//! statement. If `Session::may_abandon` allows it, a statement is cancelled as soon as the client disconnects.

use crate::binary_strings;
use crate::column::Column;
use crate::command::Command;
use crate::connect::{Opened, authenticate, connect};
use crate::cursor::Cursor;
use crate::error::{
    Code, EMPTY_QUERY, INACTIVE, INVALID_CHARACTERS, MALFORMED_PACKET, NO_CURSOR, NOT_SUPPORTED, OUT_OF_ORDER,
    PACKET_TOO_LARGE, SHUTDOWN, SYNTAX, ServerError, UNKNOWN_COMMAND,
};
use crate::handshake::{Response, STATUS_MORE_RESULTS, capability};
use crate::lenenc::Malformed;
use crate::options::{Peer, ServerOptions};
use crate::packet::{Wire, WireError};
use crate::reply::{Format, ReplyOptions};
use crate::session::{Done, Prepared, Reply, Service, Session};
use crate::split;
use crate::statements::Statements;
use std::borrow::Cow;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Maximum packet size before authentication.
const HANDSHAKE_LIMIT: usize = 64 * 1024;

/// Serves one connection until it closes. When `stop` completes, the connection closes after the current command.
///
/// Sockets should have TCP_NODELAY. Only socket errors are returned; a client disconnect, even an abrupt one, is not an
/// error.
pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    peer: Peer,
    options: &ServerOptions,
    service: &dyn Service,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let mut wire = Wire::new(stream, HANDSHAKE_LIMIT, options.write_timeout);
    let (stopper, stopped) = watch::channel(false);
    wire.stop_with(stopped.clone());
    let stopping = async {
        stop.await;
        stopper.send_replace(true);
        std::future::pending().await
    };
    let ended = tokio::select! {
        ended = run_connection(&mut wire, &peer, options, service, stopped) => ended,
        ended = stopping => ended,
    };
    let ended = match ended {
        Err(WireError::TooLarge(limit)) => {
            send_final_error(
                &mut wire,
                PACKET_TOO_LARGE,
                &format!("Got a packet bigger than 'max_allowed_packet' bytes ({limit})"),
            )
            .await
        }
        Err(WireError::OutOfOrder) => send_final_error(&mut wire, OUT_OF_ORDER, "Got packets out of order").await,
        other => other,
    };
    wire.close().await;
    match ended {
        Ok(()) => Ok(()),
        Err(WireError::Io(error)) if is_disconnect(&error) => Ok(()),
        Err(WireError::Io(error)) => Err(error),
        Err(error @ WireError::WriteTimeout(_)) => Err(io::Error::new(io::ErrorKind::TimedOut, error.to_string())),
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
    }
}

/// Whether the error only means that the client disconnected.
fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// Sends a final error before the connection closes.
async fn send_final_error<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    code: Code,
    message: &str,
) -> Result<(), WireError> {
    wire.put_error(&code.error(message));
    wire.flush().await
}

async fn run_connection<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    peer: &Peer,
    options: &ServerOptions,
    service: &dyn Service,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), WireError> {
    let opened = match timeout(options.handshake_timeout, connect(wire, peer, options, service)).await {
        Ok(opened) => opened?,
        Err(_) => return Ok(()),
    };
    let Some(Opened { session, capabilities }) = opened else { return Ok(()) };
    wire.set_limit(options.max_packet);
    let mut connection = Connection {
        wire,
        peer,
        options,
        service,
        session,
        statements: Statements::new(options.max_statements, options.max_packet),
        capabilities,
        multi: capabilities & capability::MULTI_STATEMENTS != 0,
        command_count: 0,
    };
    loop {
        connection.wire.begin();
        let idle_timeout = connection.session.idle_timeout().unwrap_or(options.idle_timeout);
        let packet = tokio::select! {
            biased;
            () = becomes_true(&mut stopped) => {
                return send_final_error(connection.wire, SHUTDOWN, "Server shutdown in progress").await;
            }
            packet = timeout(idle_timeout, connection.wire.read()) => match packet {
                Ok(packet) => packet?,
                Err(_) => {
                    let message = "The client was disconnected by the server because of inactivity.";
                    return send_final_error(connection.wire, INACTIVE, message).await;
                }
            },
            never = connection.statements.close_idle_cursors(options.write_timeout) => match never {},
        };
        let Some(packet) = packet else { return Ok(()) };
        let next = connection.answer(&packet).await?;
        connection.wire.flush().await?;
        if next == Next::Leave {
            return Ok(());
        }
    }
}

async fn becomes_true(flag: &mut watch::Receiver<bool>) {
    // If the sender is dropped, the flag never becomes true, so wait forever.
    if flag.wait_for(|flag| *flag).await.is_err() {
        std::future::pending().await
    }
}

/// What the connection does after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Command,
    Leave,
}

struct Connection<'a, S> {
    wire: &'a mut Wire<S>,
    peer: &'a Peer,
    options: &'a ServerOptions,
    service: &'a dyn Service,
    session: Box<dyn Session>,
    statements: Statements,
    capabilities: u32,
    /// Whether multi-statement queries are enabled.
    multi: bool,
    command_count: u64,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<'_, S> {
    fn form(&self, format: Format, more: bool) -> ReplyOptions {
        ReplyOptions { capabilities: self.capabilities, format, status: if more { STATUS_MORE_RESULTS } else { 0 } }
    }

    fn put_result(&mut self, result: Result<(), ServerError>) {
        match result {
            Ok(()) => self.wire.put_ok(self.form(Format::Text, false), &Done::default()),
            Err(error) => self.wire.put_error(&error),
        }
    }

    async fn answer(&mut self, packet: &[u8]) -> Result<Next, WireError> {
        let command = match Command::parse(packet) {
            Ok(command) => command,
            Err(Malformed) => {
                self.put_result(Err(MALFORMED_PACKET.error("Malformed communication packet")));
                return Ok(Next::Command);
            }
        };
        self.command_count += 1;
        match command {
            Command::Quit => return Ok(Next::Leave),
            Command::ChangeUser(rest) => return self.change_user(rest).await,
            Command::Query(sql) => self.query(sql).await?,
            Command::Prepare(sql) => self.prepare(sql).await?,
            Command::Execute { statement, cursor, arguments } => self.execute(statement, cursor, arguments).await?,
            Command::Fetch { statement, rows } => self.fetch(statement, rows).await?,
            Command::SendLongData { statement, parameter, data } => self.statements.append(statement, parameter, data),
            Command::Close(statement) => self.statements.close(statement),
            Command::Reset(statement) => {
                let result = self.statements.reset(statement);
                self.put_result(result);
            }
            Command::FieldList { table, pattern } => self.field_list(table, pattern).await?,
            Command::SetOption(option) => self.set_option(option),
            Command::Statistics => self.statistics(),
            other => {
                let result = self.simple(other).await;
                self.put_result(result);
            }
        }
        Ok(Next::Command)
    }

    /// Handles the commands whose reply is OK or an error.
    async fn simple(&mut self, command: Command<'_>) -> Result<(), ServerError> {
        match command {
            Command::Ping => Ok(()),
            Command::UseDatabase(name) => self.session.use_database(utf8(name)?).await,
            Command::ResetConnection => {
                self.statements.clear();
                self.multi = self.capabilities & capability::MULTI_STATEMENTS != 0;
                self.session.reset().await
            }
            Command::Kill => Err(NOT_SUPPORTED.error("COM_PROCESS_KILL is not supported, use the statement KILL")),
            _ => Err(UNKNOWN_COMMAND.error("Unknown command")),
        }
    }

    async fn query(&mut self, sql: &[u8]) -> Result<(), WireError> {
        let text =
            utf8(sql).map(Cow::Borrowed).or_else(|error| binary_strings::to_text(sql).map(Cow::Owned).ok_or(error));
        let parts = match text.as_deref().map_err(Clone::clone).and_then(|sql| self.parts(sql)) {
            Ok(parts) => parts,
            Err(error) => {
                self.put_result(Err(error));
                return Ok(());
            }
        };
        if parts.is_empty() {
            // An empty statement or a lone comment, as found in dumps, succeeds without effect.
            self.put_result(Ok(()));
            return Ok(());
        }
        let last = parts.len() - 1;
        for (at, part) in parts.into_iter().enumerate() {
            let abandon = self.session.may_abandon(part);
            let reply = self.wire.while_connected(abandon, self.session.query(part)).await?;
            let form = self.form(Format::Text, at < last);
            if !self.wire.put_reply(form, reply).await? {
                break;
            }
        }
        Ok(())
    }

    /// Splits a query into statements. Fails if there are several and multi-statements are disabled.
    fn parts<'t>(&self, sql: &'t str) -> Result<Vec<&'t str>, ServerError> {
        let parts = split::statements(sql);
        match parts[..] {
            // The second statement is not quoted, because it may hold a password, or be the rest of one.
            [_, _, ..] if !self.multi => Err(SYNTAX.error(
                "You have an error in your SQL syntax near the first ';': \
                 several statements in one text need a client that says CLIENT_MULTI_STATEMENTS",
            )),
            _ if parts.len() > split::MAX_STATEMENTS => Err(SYNTAX.error(format!(
                "a text with more than {} statements is not supported: send them in several texts",
                split::MAX_STATEMENTS
            ))),
            _ => Ok(parts),
        }
    }

    async fn prepare(&mut self, sql: &[u8]) -> Result<(), WireError> {
        let outcome = match single_statement(sql) {
            Ok(sql) => {
                let prepared =
                    self.wire.while_connected(self.session.may_abandon(sql), self.session.prepare(sql)).await?;
                prepared.and_then(|prepared| self.put_prepared(sql, &prepared))
            }
            Err(error) => Err(error),
        };
        if let Err(error) = outcome {
            self.put_result(Err(error));
        }
        Ok(())
    }

    fn put_prepared(&mut self, sql: &str, prepared: &Prepared) -> Result<(), ServerError> {
        let columns = u16::try_from(prepared.columns.len())
            .map_err(|_| NOT_SUPPORTED.error("a result of more than 65535 columns is not supported"))?;
        let id = self.statements.insert(sql, prepared.params)?;
        self.wire.put(|out| {
            out.push(0);
            out.extend_from_slice(&id.to_le_bytes());
            out.extend_from_slice(&columns.to_le_bytes());
            out.extend_from_slice(&prepared.params.to_le_bytes());
            out.extend_from_slice(&[0, 0, 0]);
        });
        let form = self.form(Format::Binary, false);
        let params = vec![Column::text("?"); usize::from(prepared.params)];
        self.wire.put_columns(form, &params);
        self.wire.put_columns(form, &prepared.columns);
        Ok(())
    }

    async fn execute(&mut self, statement: u32, cursor: bool, arguments: &[u8]) -> Result<(), WireError> {
        let reply = match self.statements.execute(statement, arguments) {
            Ok((sql, values)) => {
                let abandon = self.session.may_abandon(&sql);
                self.wire.while_connected(abandon, self.session.execute(&sql, values)).await?
            }
            Err(error) => Err(error),
        };
        let form = self.form(Format::Binary, false);
        match reply {
            Ok(Reply::Rows(rows)) if cursor && !rows.columns.is_empty() => {
                let cursor = Cursor::new(rows);
                self.wire.put_cursor(form, &cursor);
                self.statements.put_cursor(statement, cursor);
            }
            reply => drop(self.wire.put_reply(form, reply).await?),
        }
        Ok(())
    }

    async fn fetch(&mut self, statement: u32, rows: u32) -> Result<(), WireError> {
        let Some(mut cursor) = self.statements.take_cursor(statement) else {
            let closed = self.options.write_timeout.as_secs();
            self.put_result(Err(NO_CURSOR.error(format!(
                "The statement ({statement}) has no open cursor; one that is not read for {closed} s is closed"
            ))));
            return Ok(());
        };
        let form = self.form(Format::Binary, false);
        if self.wire.put_fetched(form, &mut cursor, rows).await? {
            cursor.read = Instant::now();
            self.statements.put_cursor(statement, cursor);
        }
        Ok(())
    }

    async fn field_list(&mut self, table: &[u8], pattern: &[u8]) -> Result<(), WireError> {
        let fields = match (utf8(table), utf8(pattern)) {
            (Ok(table), Ok(pattern)) => self.session.fields(table, pattern).await,
            (Err(error), _) | (_, Err(error)) => Err(error),
        };
        match fields {
            Ok(columns) => {
                for column in columns {
                    self.wire.put(|out| column.encode(out, true));
                    self.wire.flush_if_full().await?;
                }
                let form = self.form(Format::Text, false);
                self.wire.put_end(form);
            }
            Err(error) => self.put_result(Err(error)),
        }
        Ok(())
    }

    fn set_option(&mut self, option: u16) {
        if option > 1 {
            return self.put_result(Err(UNKNOWN_COMMAND.error("Unknown command")));
        }
        self.multi = option == 0;
        let form = self.form(Format::Text, false);
        self.wire.put_end(form);
    }

    fn statistics(&mut self) {
        let uptime = Instant::from_std(self.options.started).elapsed();
        let text = format!("Uptime: {}  Questions: {}", uptime.as_secs(), self.command_count);
        self.wire.put(|out| out.extend_from_slice(text.as_bytes()));
    }

    async fn change_user(&mut self, rest: &[u8]) -> Result<Next, WireError> {
        let Ok(response) = Response::parse_change_user(rest, self.capabilities) else {
            self.put_result(Err(MALFORMED_PACKET.error("Malformed communication packet")));
            return Ok(Next::Leave);
        };
        if self.capabilities & capability::PLUGIN_AUTH == 0 {
            self.put_result(Err(NOT_SUPPORTED.error("changing the user needs a client that knows plugins: reconnect")));
            return Ok(Next::Leave);
        }
        let changing = authenticate(self.wire, self.peer, self.service, response, None);
        let Ok(changed) = timeout(self.options.handshake_timeout, changing).await else { return Ok(Next::Leave) };
        let Some(session) = changed? else { return Ok(Next::Leave) };
        self.session = session;
        self.statements.clear();
        Ok(Next::Command)
    }
}

fn single_statement(sql: &[u8]) -> Result<&str, ServerError> {
    match split::statements(utf8(sql)?)[..] {
        [] => Err(EMPTY_QUERY.error("Query was empty")),
        [sql] => Ok(sql),
        _ => Err(SYNTAX.error("You have an error in your SQL syntax: only one statement can be prepared")),
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, ServerError> {
    std::str::from_utf8(bytes).map_err(|_| INVALID_CHARACTERS.error("Invalid utf8mb4 character string"))
}
