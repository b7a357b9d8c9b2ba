//! Converts statement results to protocol replies, except for streamed query rows.

use crate::exec;
use crate::exec::RowSet;
use coffer_mysql::{Column, ColumnType, Done, Reply, Value};

pub(super) fn done(done: exec::Done) -> Reply {
    Reply::Done(Done {
        affected: done.affected,
        warnings: u16::try_from(done.warnings.len()).unwrap_or(u16::MAX),
        info: done.info,
    })
}

/// The protocol reply for a `RowSet`, such as the result of SHOW. All columns are text.
pub(super) fn rows(set: RowSet) -> Reply {
    let columns = set.columns.into_iter().map(|name| Column::new(name, ColumnType::VarString)).collect();
    let cell = |cell: Option<String>| cell.map_or(Value::Null, Value::Text);
    Reply::rows(columns, set.rows.into_iter().map(|row| row.into_iter().map(cell).collect()).collect())
}
