//! Row counts and checksums that do not depend on row order, so that the results for parts of a table can be summed.

use super::canonical::{Kind, hash, mix};
use super::table::Column;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checksum {
    pub(super) rows: u64,
    /// Checksum over whole rows; it changes when values move between rows.
    pub(super) of_rows: u64,
    of_columns: Vec<u64>,
}

impl Checksum {
    pub(super) fn empty(columns: usize) -> Checksum {
        Checksum { rows: 0, of_rows: 0, of_columns: vec![0; columns] }
    }

    pub(super) fn add_row<'a>(&mut self, kinds: &[Kind], values: impl Iterator<Item = Option<&'a [u8]>>) {
        self.add_hashes(kinds.iter().zip(values).map(|(kind, value)| hash(*kind, value)));
    }

    /// Adds a row, given the hash of each value.
    pub(super) fn add_hashes(&mut self, hashes: impl Iterator<Item = u64>) {
        let mut row = 0;
        for (sum, hashed) in self.of_columns.iter_mut().zip(hashes) {
            *sum = sum.wrapping_add(hashed);
            row = mix(row, hashed);
        }
        self.of_rows = self.of_rows.wrapping_add(row);
        self.rows += 1;
    }

    pub(super) fn add(&mut self, other: &Checksum) {
        self.rows += other.rows;
        self.of_rows = self.of_rows.wrapping_add(other.of_rows);
        for (sum, more) in self.of_columns.iter_mut().zip(&other.of_columns) {
            *sum = sum.wrapping_add(*more);
        }
    }

    pub(super) fn hex(&self) -> String {
        format!("{:016x}", self.of_rows)
    }

    /// Describes how `target` differs from this source checksum; `None` if they are equal.
    pub(super) fn difference(&self, target: &Checksum, columns: &[Column]) -> Option<String> {
        if self.rows != target.rows {
            return Some(format!("the source has {} rows and the target {}", self.rows, target.rows));
        }
        let sums = self.of_columns.iter().zip(&target.of_columns).zip(columns);
        let names: Vec<&str> = sums.filter(|((a, b), _)| a != b).map(|(_, column)| column.name.as_str()).collect();
        if !names.is_empty() {
            return Some(format!("the checksums of these columns differ: {}", names.join(", ")));
        }
        (self.of_rows != target.of_rows).then(|| "the columns hold the same values, but in different rows".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(rows: &[[&str; 2]]) -> Checksum {
        let mut sum = Checksum::empty(2);
        rows.iter().for_each(|row| sum.add_row(&[Kind::Bytes; 2], row.iter().map(|text| Some(text.as_bytes()))));
        sum
    }

    #[test]
    fn order_does_not_matter_and_every_change_is_named() {
        let columns =
            ["k", "v"].map(|name| Column { name: name.into(), kind: Kind::Bytes, select: String::new(), shape: None });
        let source = of(&[["1", "a"], ["2", "b"]]);
        let mut parts = of(&[["2", "b"]]);
        parts.add(&of(&[["1", "a"]]));
        assert_eq!(source.difference(&parts, &columns), None);
        let difference = |rows: &[[&str; 2]]| source.difference(&of(rows), &columns).unwrap();
        assert!(difference(&[["1", "a"]]).contains("2 rows and the target 1"));
        assert!(difference(&[["1", "a"], ["2", "c"]]).ends_with("differ: v"));
        assert!(difference(&[["1", "b"], ["2", "a"]]).contains("different rows"));
        assert_ne!(of(&[["1", "a"], ["1", "a"]]), of(&[["2", "b"], ["2", "b"]]));
    }
}
