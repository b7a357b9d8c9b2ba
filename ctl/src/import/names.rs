//! Maps table and column names that Coffer refuses to names that it accepts. No I/O.

use super::lexer::rewrite;
use super::table::Table;
use coffer_mysql::quote_identifier;
use coffer_table::name::is_name_char;
use twox_hash::XxHash64;

struct Rules {
    first: fn(char) -> bool,
    other: fn(char) -> bool,
    max_chars: usize,
    /// Prepended to a name whose first character is not allowed.
    prefix: &'static str,
}

const TABLES: Rules = Rules { first: char::is_alphabetic, other: is_name_char, max_chars: 64, prefix: "t_" };
const COLUMNS: Rules = Rules {
    first: |c| c.is_alphanumeric() || matches!(c, '_' | '@'),
    other: |c| c.is_alphanumeric() || is_name_char(c) || c.is_ascii_whitespace() || ".+/?@#$%^&*\",:".contains(c),
    max_chars: 256,
    prefix: "c_",
};

impl Rules {
    fn sanitize(&self, name: &str) -> String {
        let mut name: String = name.chars().map(|c| if (self.other)(c) { c } else { '_' }).collect();
        if !name.starts_with(self.first) {
            name = format!("{}{}", self.prefix, name.trim_start_matches('_'));
        }
        name.chars().take(self.max_chars).collect()
    }

    /// A valid name is kept. A changed one gets a hash suffix if it would collide with another of `all`.
    fn map<'a>(&self, name: &str, mut all: impl Iterator<Item = &'a str>) -> String {
        let mapped = self.sanitize(name);
        if mapped == name
            || all.all(|other| other == name || self.sanitize(other).to_lowercase() != mapped.to_lowercase())
        {
            return mapped;
        }
        let suffix = format!("_{:08x}", XxHash64::oneshot(0, name.as_bytes()) as u32);
        mapped.chars().take(self.max_chars - suffix.len()).chain(suffix.chars()).collect()
    }
}

/// The target's name for a table, given the names of all tables of the source database.
pub(super) fn table_name<'a>(name: &str, all: impl Iterator<Item = &'a str>) -> String {
    TABLES.map(name, all)
}

/// Sets the table's name at the target and renames its columns where needed, with a note for each change.
pub(super) fn apply(table: &mut Table, target_name: &str) {
    target_name.clone_into(&mut table.target_name);
    if target_name != table.name {
        table.notes.push(format!("the table is renamed to {target_name}, because Coffer does not allow its name"));
    }
    let all: Vec<String> = table.columns.iter().map(|column| column.name.clone()).collect();
    for column in &mut table.columns {
        let mapped = COLUMNS.map(&column.name, all.iter().map(String::as_str));
        if mapped != column.name {
            let (old, new) = (quote_identifier(&column.name), quote_identifier(&mapped));
            table.definition = rewrite(&table.definition, |run| (run[0].text == old).then(|| (1, new.clone())));
            table.notes.push(format!("column {old} is renamed to {new}, because Coffer does not allow its name"));
            column.name = mapped;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_names_are_valid_and_distinct() {
        let long = ["x".repeat(65), "x".repeat(66)];
        let all = ["a_b", "_prisma_migrations", "a b", "a=b", "2024", &long[0], &long[1]];
        let mapped = all.map(|name| table_name(name, all.into_iter()));
        assert_eq!(mapped[..2], ["a_b", "t_prisma_migrations"]);
        assert!(mapped.iter().all(|name| TABLES.sanitize(name) == *name));
        assert_eq!(std::collections::BTreeSet::from(mapped).len(), all.len());
    }
}
