//! The prepared statements of one connection: their text, parameter types and long data (COM_STMT_SEND_LONG_DATA).
//!
//! Their number and total size are bounded. COM_STMT_SEND_LONG_DATA has no reply, so if it exceeds the size limit, the
//! next execution reports the error.
//!
//! A statement has at most one cursor. A cursor closes after the last row, on the next execution or when idle, because
//! clients silently abandon half-read results. At `MAX_CURSORS`, the least recently read cursor is closed.

use crate::binary::{Arguments, ParamType, text_or_bytes};
use crate::cursor::Cursor;
use crate::error::{MALFORMED_PACKET, PARAMETER_TOO_LARGE, ServerError, TOO_MANY_STATEMENTS, UNKNOWN_STATEMENT};
use crate::value::Value;
use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum open cursors per connection.
const MAX_CURSORS: usize = 16;

#[derive(Debug)]
struct Statement {
    sql: String,
    params: u16,
    types: Vec<ParamType>,
    long_data: BTreeMap<u16, Vec<u8>>,
    overflowed: bool,
    cursor: Option<Cursor>,
}

impl Statement {
    fn long_data_size(&self) -> usize {
        self.long_data.values().map(Vec::len).sum()
    }
}

#[derive(Debug)]
pub(crate) struct Statements {
    open: BTreeMap<u32, Statement>,
    last: u32,
    held: usize,
    max_count: usize,
    max_bytes: usize,
}

impl Statements {
    pub(crate) fn new(max_count: usize, max_bytes: usize) -> Statements {
        Statements { open: BTreeMap::new(), last: 0, held: 0, max_count, max_bytes }
    }

    /// Stores a statement and returns its id.
    pub(crate) fn insert(&mut self, sql: &str, params: u16) -> Result<u32, ServerError> {
        if self.open.len() >= self.max_count || self.held + sql.len() > self.max_bytes {
            return Err(TOO_MANY_STATEMENTS.error(format!(
                "Can't create more than max_prepared_stmt_count statements (current value: {}), \
                 or more than {} bytes of them: close some",
                self.max_count, self.max_bytes
            )));
        }
        self.last = self.last.wrapping_add(1).max(1);
        while self.open.contains_key(&self.last) {
            self.last = self.last.wrapping_add(1).max(1);
        }
        self.held += sql.len();
        let (types, pieces) = (Vec::new(), BTreeMap::new());
        let statement =
            Statement { sql: sql.to_owned(), params, types, long_data: pieces, overflowed: false, cursor: None };
        self.open.insert(self.last, statement);
        Ok(self.last)
    }

    pub(crate) fn close(&mut self, id: u32) {
        if let Some(statement) = self.open.remove(&id) {
            self.held -= statement.sql.len() + statement.long_data_size();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.open.clear();
        self.held = 0;
    }

    /// Discards a statement's cursor and the parameter data received by COM_STMT_SEND_LONG_DATA.
    pub(crate) fn reset(&mut self, id: u32) -> Result<(), ServerError> {
        let statement = self.open.get_mut(&id).ok_or_else(|| unknown(id, "mysqld_stmt_reset"))?;
        self.held -= statement.long_data_size();
        statement.long_data.clear();
        statement.overflowed = false;
        statement.cursor = None;
        Ok(())
    }

    /// Appends the payload of a COM_STMT_SEND_LONG_DATA to a parameter.
    pub(crate) fn append(&mut self, id: u32, parameter: u16, data: &[u8]) {
        let Some(statement) = self.open.get_mut(&id).filter(|statement| parameter < statement.params) else { return };
        if self.held + data.len() > self.max_bytes {
            statement.overflowed = true;
        } else {
            self.held += data.len();
            statement.long_data.entry(parameter).or_default().extend_from_slice(data);
        }
    }

    /// Stores a statement's cursor. If `MAX_CURSORS` are open, first closes the least recently read one.
    pub(crate) fn put_cursor(&mut self, id: u32, cursor: Cursor) {
        if self.cursors().count() >= MAX_CURSORS
            && let Some((_, left)) = self.cursors().min()
        {
            self.take_cursor(left);
        }
        if let Some(statement) = self.open.get_mut(&id) {
            statement.cursor = Some(cursor);
        }
    }

    /// The last read time and statement id of each open cursor.
    fn cursors(&self) -> impl Iterator<Item = (Instant, u32)> {
        self.open.iter().filter_map(|(id, statement)| Some((statement.cursor.as_ref()?.read, *id)))
    }

    /// Removes and returns a statement's cursor. To keep it open, store it again with [`Statements::put_cursor`].
    pub(crate) fn take_cursor(&mut self, id: u32) -> Option<Cursor> {
        self.open.get_mut(&id)?.cursor.take()
    }

    /// Closes cursors that have been idle for `after`. Runs for as long as the future is polled.
    pub(crate) async fn close_idle_cursors(&mut self, after: Duration) -> ! {
        loop {
            let Some((read, left)) = self.cursors().min() else { std::future::pending().await };
            tokio::time::sleep_until(read + after).await;
            self.take_cursor(left);
        }
    }

    /// The SQL text and parameter values for an execution.
    pub(crate) fn execute(&mut self, id: u32, arguments: &[u8]) -> Result<(String, Vec<Value>), ServerError> {
        let statement = self.open.get_mut(&id).ok_or_else(|| unknown(id, "mysqld_stmt_execute"))?;
        statement.cursor = None;
        self.held -= statement.long_data_size();
        let pieces = take(&mut statement.long_data);
        if take(&mut statement.overflowed) {
            return Err(PARAMETER_TOO_LARGE.error(format!(
                "parameters sent in pieces are larger than max_allowed_packet ({} bytes)",
                self.max_bytes
            )));
        }
        let read = Arguments::parse(arguments, statement.params, &statement.types, |at| pieces.contains_key(&at));
        let Arguments { types, mut values } =
            read.map_err(|_| MALFORMED_PACKET.error("Malformed communication packet: arguments of EXECUTE"))?;
        statement.types = types;
        for (at, bytes) in pieces {
            if let Some(value) = values.get_mut(usize::from(at)) {
                *value = text_or_bytes(&bytes);
            }
        }
        Ok((statement.sql.clone(), values))
    }
}

fn unknown(id: u32, place: &str) -> ServerError {
    UNKNOWN_STATEMENT.error(format!("Unknown prepared statement handler ({id}) given to {place}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::Rows;

    #[test]
    fn long_data_is_used_for_one_execution() {
        let mut statements = Statements::new(2, 100);
        let id = statements.insert("select ?, ?", 2).unwrap();
        statements.append(id, 1, b"he");
        statements.append(id, 1, b"llo");
        statements.append(id, 7, b"nowhere");
        let arguments = [0, 1, 0x01, 0, 0xfc, 0, 9];
        let (sql, values) = statements.execute(id, &arguments).unwrap();
        assert_eq!((sql.as_str(), values), ("select ?, ?", vec![Value::Int(9), Value::text("hello")]));
        assert_eq!(statements.held, sql.len());
        assert_eq!(statements.execute(id, &arguments).unwrap_err().code, 1835);
    }

    #[test]
    fn number_and_size_are_bounded() {
        let mut statements = Statements::new(2, 30);
        let first = statements.insert("select ?", 1).unwrap();
        let second = statements.insert("select 2", 0).unwrap();
        assert_eq!(statements.insert("select 3", 0).unwrap_err().code, 1461);
        statements.close(second);
        statements.close(second);
        assert_eq!(statements.insert(&"x".repeat(23), 0).unwrap_err().code, 1461);
        statements.append(first, 0, &[0; 23]);
        assert_eq!(statements.execute(first, &[]).unwrap_err().code, 1301);
        statements.append(first, 0, &[b'x'; 22]);
        statements.reset(first).unwrap();
        assert_eq!(statements.held, 8);
        statements.clear();
        assert_eq!(statements.held, 0);
    }

    /// Inserts a statement whose cursor was last read `ago`.
    fn left(statements: &mut Statements, ago: Duration) -> u32 {
        let id = statements.insert("select", 0).unwrap();
        let mut cursor = Cursor::new(Rows { columns: Vec::new(), batches: Box::pin(futures::stream::pending()) });
        cursor.read -= ago;
        statements.put_cursor(id, cursor);
        id
    }

    #[tokio::test]
    async fn idle_cursors_are_closed() {
        const LONG: Duration = Duration::from_secs(60);
        let mut statements = Statements::new(100, 10_000);
        let first = left(&mut statements, 3 * LONG);
        let others: Vec<u32> = (1..MAX_CURSORS).map(|_| left(&mut statements, 2 * LONG)).collect();
        assert_eq!(statements.cursors().count(), MAX_CURSORS);
        let last = left(&mut statements, Duration::ZERO);
        assert_eq!(statements.cursors().count(), MAX_CURSORS);
        assert!(statements.take_cursor(first).is_none(), "it was left longest ago");
        let waited = tokio::time::timeout(Duration::from_millis(100), statements.close_idle_cursors(LONG)).await;
        assert!(waited.is_err(), "one is left to wait for");
        assert!(others.into_iter().all(|id| statements.take_cursor(id).is_none()));
        assert!(statements.take_cursor(last).is_some());
    }

    #[test]
    fn unknown_ids_fail_commands_that_have_a_reply() {
        let mut statements = Statements::new(2, 30);
        assert_eq!(statements.execute(9, &[]).unwrap_err().code, 1243);
        assert_eq!(statements.reset(9).unwrap_err().code, 1243);
        statements.append(9, 0, b"x");
        statements.close(9);
    }
}
