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

impl ColumnType {
    /// Whether a value stays in its bucket when its column is widened to `wider`.
    pub fn hashes_like(self, wider: ColumnType) -> bool {
        match (self, wider) {
            (ColumnType::Decimal { scale, .. }, ColumnType::Decimal { scale: new, .. }) => scale == new,
            _ => self != ColumnType::Date,
        }
    }

    /// Whether every value of this type is also a value of `to`, with the same ordering.
    pub fn widens_to(self, to: ColumnType) -> bool {
        use ColumnType::{
            BigInt, Binary, Char, Date, DateTime, Decimal, Double, Float, Int, LargeInt, SmallInt, String, TinyInt,
            Varchar,
        };
        const WHOLE: [ColumnType; 5] = [TinyInt, SmallInt, Int, BigInt, LargeInt];
        let whole = |kind| WHOLE.iter().position(|known| *known == kind);
        let from = self;
        match (from, to) {
            (Float, Double) | (Char { .. } | Varchar { .. }, String) | (Date, DateTime { .. }) => true,
            (Char { length: from } | Varchar { length: from }, Varchar { length: to }) => from <= to,
            (Char { length: from }, Char { length: to }) | (Binary { length: from }, Binary { length: to }) => {
                from <= to
            }
            (DateTime { scale: from }, DateTime { scale: to }) => from <= to,
            (Decimal { precision, scale }, Decimal { precision: digits, scale: behind }) => {
                scale <= behind && precision - scale <= digits - behind
            }
            _ => whole(from).zip(whole(to)).is_some_and(|(from, to)| from < to),
        }
    }
}
