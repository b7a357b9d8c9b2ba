//! Matches header names that end with a space to the table's columns. Pure.
//!
//! `` `price ` `` means the column `price ` if the table has one, and otherwise `price`.

use super::options::{Assigned, Options};
use coffer_table::Schema;

pub(super) fn resolve(options: &Options, schema: &Schema) -> Options {
    let mut options = options.clone();
    let trim = |name: &mut String| {
        if name.trim_end() != name && schema.index_of(name).is_none() {
            name.truncate(name.trim_end().len());
        }
    };
    options.columns.iter_mut().flatten().for_each(trim);
    options.chosen.iter_mut().flat_map(|filter| &mut filter.conditions).for_each(|one| trim(&mut one.column));
    for (column, value) in &mut options.assigned {
        trim(column);
        if let Assigned::Copy(field) = value {
            trim(field);
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::{Column, ColumnType, Model};

    #[test]
    fn a_final_space_counts_only_if_a_column_has_it() {
        let columns = ["id", "price "].map(|name| Column::new(name, ColumnType::Int)).to_vec();
        let schema = Schema { model: Model::Duplicate, columns, past: Default::default() };
        let options = Options::parse(|name| (name == "columns").then_some(b"`id `, ` price `".as_slice())).unwrap();
        assert_eq!(resolve(&options, &schema).columns.unwrap(), ["id", "price "]);
    }
}
