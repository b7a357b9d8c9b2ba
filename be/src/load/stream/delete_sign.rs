//! The fields that mark a record as a delete. Such a record becomes a tombstone (`coffer_rowset::tombstone`). No I/O.

use super::options::{DELETE_SIGN, Options};
use arrow::array::RecordBatch;
use coffer_rowset::tombstone;
use coffer_stdx::Result;
use coffer_table::condition::TOMBSTONE_COLUMN;
use coffer_table::{BatchBuilder, Schema};

/// The names that StarRocks, Doris and Coffer's own files use.
const NAMES: [&str; 3] = ["__op", DELETE_SIGN, TOMBSTONE_COLUMN];
/// Every column type accepts one of these.
const PLACEHOLDERS: [Option<&str>; 5] = [None, Some("0"), Some("1970-01-01"), Some("[]"), Some("{}")];

/// The names that are delete signs in this load. A name of a table column never is.
pub(super) fn names(schema: &Schema, options: &Options) -> impl Iterator<Item = &'static str> {
    let applies = |name: &&str| schema.model.replaces_rows() || options.hidden_delete_sign && *name == DELETE_SIGN;
    NAMES.into_iter().filter(applies).filter(|name| schema.index_of(name).is_none())
}

/// The fields of a record by position. As in Doris, `hidden_columns` adds one only if `columns` is not set and the
/// table supports deletes.
pub(super) fn positional_fields(schema: &Schema, options: &Options) -> Vec<String> {
    options.columns.clone().unwrap_or_else(|| {
        let hidden = options.hidden_delete_sign && schema.model.replaces_rows();
        let sign = names(schema, options).filter(|name| hidden && *name == DELETE_SIGN);
        schema.columns.iter().map(|column| column.name.clone()).chain(sign.map(str::to_owned)).collect()
    })
}

/// Whether a sign means delete; `None` if it is invalid.
pub(super) fn parse(text: &[u8]) -> Option<bool> {
    let is_any = |words: &[&str]| words.iter().any(|word| word.as_bytes().eq_ignore_ascii_case(text.trim_ascii()));
    if is_any(&["0", "", "0.0", "false", "upsert"]) {
        Some(false)
    } else {
        is_any(&["1", "1.0", "true", "delete"]).then_some(true)
    }
}

/// What a delete needs of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A placeholder will do.
    Nothing,
    /// A valid value, which may be the column's default.
    Value,
    /// A valid value from the record or an assignment, because a default would select another row.
    Supplied,
}

pub(super) fn need(schema: &Schema, options: &Options, at: usize) -> Need {
    let column = &schema.columns[at];
    let is_sequence = schema.sequence() == Some(at);
    let mut conditions = options.chosen.iter().flat_map(|predicate| &predicate.conditions);
    let is_tested = conditions.any(|condition| condition.column.eq_ignore_ascii_case(&column.name));
    if column.key || is_tested || is_sequence && column.default.is_none() {
        Need::Supplied
    } else if is_sequence {
        Need::Value
    } else {
        Need::Nothing
    }
}

/// Fills a value column of a tombstone, which no query reads. Returns whether it succeeded.
pub(super) fn push_placeholder(builder: &mut BatchBuilder, column: usize) -> bool {
    PLACEHOLDERS.iter().any(|text| builder.push(column, text.map(str::as_bytes)).is_ok())
}

/// The delete signs of the rows of a batch that is being built.
#[derive(Debug, Default)]
pub(super) struct Signs(Vec<bool>);

impl Signs {
    pub(super) fn end_row(&mut self, builder: &mut BatchBuilder, is_delete: bool) {
        builder.end_row();
        self.0.push(is_delete);
    }

    /// Adds the tombstone column to the finished batch if it has a delete, and starts over.
    pub(super) fn attach(&mut self, batch: RecordBatch) -> Result<RecordBatch> {
        let signs = std::mem::take(&mut self.0);
        if signs.contains(&true) { tombstone::attach(&batch, signs) } else { Ok(batch) }
    }
}
