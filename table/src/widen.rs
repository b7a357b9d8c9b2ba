//! Widening a column without changing the values of existing rows.

use crate::model::Aggregate;
use crate::schema::Schema;
use crate::types::ColumnType;
use crate::value::kept_text;
use coffer_stdx::Result;

impl Schema {
    /// Changes a column to a type that holds all values of its current type.
    pub fn widen_column(&mut self, at: usize, kind: ColumnType) -> Result<()> {
        let before = self.columns[at].clone();
        // Rows that predate the column must keep their value, so round its stored DEFAULT to the old, narrower type.
        if let Some(value) = self.added_text_mut(&before.name) {
            *value = kept_text(&before, value)?;
        }
        if self.aggregate(at) == Some(Aggregate::Sum) {
            self.past.columns.entry(before.name.to_ascii_lowercase()).or_default().summed_as.push(before.kind);
        }
        self.columns[at].kind = kind;
        Ok(())
    }
}
