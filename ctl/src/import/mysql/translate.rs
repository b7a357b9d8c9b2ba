//! Translates a MariaDB or MySQL table into a Coffer table, with a note for everything that changes. No I/O.

use super::column::{Mapped, SourceColumn};
use crate::import::lexer::tokens;
use crate::import::table::{Column, Dialect, SplitKey, Table};
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::Result;

const PRIMARY: &str = "PRIMARY";
const BYTES_PER_BUCKET: u64 = 1 << 30;
const MAX_BUCKETS: u64 = 128;

#[derive(Debug, Clone, Default)]
pub(super) struct Index {
    pub(super) name: String,
    pub(super) columns: Vec<String>,
    /// Whether the index supports range scans on its first column.
    pub(super) ordered: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct SourceTable {
    pub(super) name: String,
    pub(super) comment: String,
    pub(super) bytes: u64,
    pub(super) create: String,
    pub(super) columns: Vec<SourceColumn>,
    pub(super) indexes: Vec<Index>,
    pub(super) triggers: Vec<String>,
    /// The non-binary collations that the table's columns use.
    pub(super) collations: Vec<String>,
}

impl SourceTable {
    pub(super) fn translate(&self, dialect: Dialect, backends: Option<u32>) -> Result<Table> {
        let mut mapped = self.columns.iter().map(SourceColumn::map).collect::<Result<Vec<Mapped>>>()?;
        let mut notes = Vec::new();
        let primary = self.primary_key();
        let key = if primary.iter().all(|at| mapped[*at].can_be_key()) { primary.as_slice() } else { &[] };
        if key.len() < primary.len() {
            notes.push("the primary key has a type that Coffer cannot use as a key, so it is not enforced".to_owned());
        }
        let order: Vec<usize> = key.iter().copied().chain((0..mapped.len()).filter(|at| !key.contains(at))).collect();
        let names: Vec<String> = key.iter().map(|at| quote_identifier(&self.columns[*at].name)).collect();
        let names = names.join(", ");
        if !order.is_sorted() {
            notes.push(format!("the primary key columns move to the front: {names}"));
        }
        let (mut lines, mut columns) = (Vec::new(), Vec::new());
        for at in order {
            let (source, target) = (&self.columns[at], &mut mapped[at]);
            lines.push(format!("  {}", source.definition(target, dialect)));
            notes.extend(target.notes.iter().map(|note| format!("column {}: {note}", source.name)));
            columns.push(Column {
                name: source.name.clone(),
                kind: target.kind,
                select: target.select.clone(),
                shape: None,
            });
        }
        notes.extend(self.dropped_features());
        let (model, distribution) = match key {
            [] => (String::new(), "RANDOM".to_owned()),
            _ => (format!("\nPRIMARY KEY({names})"), format!("HASH({names})")),
        };
        let comment =
            if self.comment.is_empty() { String::new() } else { format!("\nCOMMENT {}", quote(&self.comment)) };
        let buckets = (self.bytes / BYTES_PER_BUCKET + 1).max(backends.unwrap_or(1).into()).min(MAX_BUCKETS);
        let lines = lines.join(",\n");
        let definition = format!("(\n{lines}\n){model}{comment}\nDISTRIBUTED BY {distribution} BUCKETS {buckets}");
        let (split_keys, ranges_are_cheap) = self.split_keys(&mapped, &primary);
        let name = self.name.clone();
        Ok(Table { name, definition, columns, split_keys, ranges_are_cheap, notes, ..Table::default() })
    }

    fn position(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|known| known.name == column)
    }

    fn primary_key(&self) -> Vec<usize> {
        let names = self.indexes.iter().filter(|index| index.name == PRIMARY).flat_map(|index| &index.columns);
        names.filter_map(|name| self.position(name)).collect()
    }

    /// Columns that can split the table into chunks. Prefers columns that lead an index, and returns whether they do.
    fn split_keys(&self, mapped: &[Mapped], primary: &[usize]) -> (Vec<SplitKey>, bool) {
        let key = |at: usize| {
            let SourceColumn { name, nullable, .. } = &self.columns[at];
            Some(SplitKey {
                name: name.clone(),
                literal: mapped[at].literal?,
                nullable: *nullable,
                unique: primary == [at],
            })
        };
        let mut indexes: Vec<&Index> = self.indexes.iter().filter(|index| index.ordered).collect();
        indexes.sort_by_key(|index| index.name != PRIMARY);
        let leading = indexes.iter().filter_map(|index| self.position(index.columns.first()?));
        let indexed: Vec<SplitKey> = leading.filter_map(key).collect();
        if indexed.is_empty() { ((0..mapped.len()).filter_map(key).collect(), false) } else { (indexed, true) }
    }

    fn dropped_features(&self) -> Vec<String> {
        let all = tokens(&self.create);
        let has = |words: &[&str]| all.windows(words.len()).any(|run| run.iter().zip(words).all(|(a, b)| a.is(b)));
        let checks = all.windows(3).any(|run| run[0].is("CHECK") && !run[2].is("json_valid"));
        let secondary = self.indexes.iter().filter(|index| index.name != PRIMARY);
        let indexes = secondary.map(|index| index.name.as_str()).collect::<Vec<_>>().join(", ");
        let (triggers, collations) = (self.triggers.join(", "), self.collations.join(", "));
        let notes = [
            (!indexes.is_empty(), format!("secondary indexes and unique constraints are dropped: {indexes}")),
            (has(&["FOREIGN", "KEY"]), "foreign keys are dropped".to_owned()),
            (checks, "CHECK constraints are dropped".to_owned()),
            (has(&["PARTITION", "BY"]), "the partitioning is dropped".to_owned()),
            (has(&["WITH", "SYSTEM", "VERSIONING"]), "only current rows are copied, not their history".to_owned()),
            (!triggers.is_empty(), format!("triggers are dropped: {triggers}")),
            (!collations.is_empty(), format!("text is compared byte by byte, not by {collations}")),
        ];
        notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(key: &[&str]) -> SourceTable {
        let column = |(name, data_type): (&str, &str)| SourceColumn {
            name: name.into(),
            data_type: data_type.into(),
            ..SourceColumn::default()
        };
        let primary =
            Index { name: PRIMARY.into(), columns: key.iter().map(|name| (*name).into()).collect(), ordered: true };
        SourceTable {
            columns: [("x", "double"), ("a", "int"), ("b", "date")].map(column).into(),
            indexes: if key.is_empty() { Vec::new() } else { vec![primary] },
            ..SourceTable::default()
        }
    }

    #[test]
    fn the_primary_key_moves_to_the_front() {
        let translated = table(&["b", "a"]).translate(Dialect::MariaDb, Some(3)).unwrap();
        assert_eq!(translated.target_columns(), "`b`, `a`, `x`");
        assert_eq!(translated.columns[2].select, "`x` * 1e0");
        assert!(translated.definition.ends_with("PRIMARY KEY(`b`, `a`)\nDISTRIBUTED BY HASH(`b`, `a`) BUCKETS 3"));
        assert_eq!(translated.notes, ["the primary key columns move to the front: `b`, `a`"]);
        assert!(translated.ranges_are_cheap && matches!(&translated.split_keys[..], [b] if b.name == "b" && !b.unique));
    }

    #[test]
    fn a_table_without_a_usable_key_keeps_every_row() {
        for (key, notes) in [(&[][..], 0), (&["x"][..], 1)] {
            let translated = table(key).translate(Dialect::MariaDb, None).unwrap();
            assert!(!translated.definition.contains("PRIMARY") && !translated.ranges_are_cheap);
            assert_eq!(translated.notes.len(), notes);
        }
    }

    #[test]
    fn constraints_are_reported_but_comments_are_not_mistaken_for_them() {
        let notes = |create: &str| SourceTable { create: create.into(), ..table(&[]) }.dropped_features();
        assert!(notes("(`j` longtext COMMENT 'FOREIGN KEY' CHECK (json_valid(`j`)))").is_empty());
        assert_eq!(notes("(CHECK (`a` > 0), FOREIGN KEY (`a`) REFERENCES u (a)) PARTITION BY HASH (a)").len(), 3);
    }
}
