//! Server-side cursors. A client opens one with COM_STMT_EXECUTE and reads rows with COM_STMT_FETCH.
//!
//! Only the current batch is buffered, so a result of any size needs little memory on both sides. An open cursor keeps
//! its query's resources in use, so idle cursors are closed after a timeout (`Statements::close_idle_cursors`).

use crate::column::Column;
use crate::error::ServerError;
use crate::session::{Batches, Rows};
use crate::value::Row;
use futures::StreamExt;
use std::fmt;
use tokio::time::Instant;

/// The unread rows of a result.
pub(crate) struct Cursor {
    pub(crate) columns: Vec<Column>,
    /// When the client last fetched rows.
    pub(crate) read: Instant,
    batches: Batches,
    batch: std::vec::IntoIter<Row>,
}

impl Cursor {
    pub(crate) fn new(rows: Rows) -> Cursor {
        let Rows { columns, batches } = rows;
        Cursor { columns, read: Instant::now(), batches, batch: Vec::new().into_iter() }
    }

    /// The next row, or `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Row>, ServerError> {
        loop {
            if let Some(row) = self.batch.next() {
                return Ok(Some(row));
            }
            match self.batches.next().await {
                Some(batch) => self.batch = batch?.into_iter(),
                None => return Ok(None),
            }
        }
    }
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cursor").field("columns", &self.columns).finish_non_exhaustive()
    }
}
