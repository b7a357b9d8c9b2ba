//! Compares a file's columns with its table's. Reads only footers.

use crate::meta::DataFile;
use crate::origin::Origin;
use crate::write::from_parquet;
use arrow::array::{ArrayRef, new_null_array};
use arrow::datatypes::{DataType, Schema as FileSchema, SchemaRef};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::stored_type::Fit;
use coffer_table::{Aggregate, BatchBuilder, Column, Past, Schema};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};

pub(crate) fn schema_of(origin: &dyn Origin, file: &DataFile) -> Result<SchemaRef> {
    let read = || ArrowReaderMetadata::load(&origin.open(file)?, ArrowReaderOptions::new()).map_err(from_parquet);
    let footer = read().context(|| format!("file {}", file.name)).map_err(|error| origin.failed(file, error))?;
    Ok(footer.schema().clone())
}

pub fn columns_of(origin: &dyn Origin, file: &DataFile) -> Result<Vec<String>> {
    Ok(schema_of(origin, file)?.fields().iter().map(|field| field.name().clone()).collect())
}

/// The position of a column in a file. Case-insensitive, because a restored file may capitalize the name differently.
pub(crate) fn position(file: &FileSchema, table: &Schema, column: &str) -> Option<usize> {
    let stored = table.stored_name(column);
    file.fields().iter().position(|field| field.name().eq_ignore_ascii_case(stored))
}

/// A one-row array with the value of `column` in files that lack it. Fails with `Corrupt` unless ALTER TABLE added it.
pub(crate) fn absent_value(table: &Schema, column: &Column) -> Result<ArrayRef> {
    let missing = || Error::corrupt(format!("it has no column '{}'", column.name));
    let Some(value) = &table.added(&column.name).ok_or_else(missing)?.value else {
        return Ok(new_null_array(&column.kind.arrow(), 1));
    };
    let one = Schema { columns: vec![column.clone()], model: coffer_table::Model::Duplicate, past: Past::default() };
    let mut builder = BatchBuilder::new(&one);
    builder.push(0, Some(value.as_bytes())).map_err(|misfit| {
        Error::bug(format!("the value of older rows: {}", misfit.describe(&one, 0, Some(value.as_bytes()))))
    })?;
    builder.end_row();
    Ok(builder.finish()?.column(0).clone())
}

/// Whether `file` stores a column in a wider type than `table` has. Fails with `Corrupt` if their columns mismatch.
pub fn has_wider_column(origin: &dyn Origin, file: &DataFile, table: &Schema) -> Result<bool> {
    let (stored, mut is_wider) = (schema_of(origin, file)?, false);
    for column in &table.columns {
        let fit = match position(&stored, table, &column.name) {
            Some(at) => column.fit(stored.field(at).data_type()),
            None => absent_value(table, column).map(|_| Fit::Same),
        };
        is_wider |= fit.context(|| format!("file {}", file.name))? == Fit::Wider;
    }
    Ok(is_wider)
}

#[derive(Debug)]
pub struct MergeColumns {
    /// The table's columns that at least one input has.
    pub read: Schema,
    /// The columns of `read`, each in the widest type that an input has.
    pub written: Schema,
}

impl MergeColumns {
    /// Choose the columns for merging `inputs`, omitting columns and type changes newer than all inputs. A backup that
    /// began before the ALTER TABLE may still pick up the merged file on any replica and store it under the old schema.
    pub fn new<'a>(
        origin: &dyn Origin,
        table: &Schema,
        inputs: impl Iterator<Item = &'a DataFile>,
    ) -> Result<MergeColumns> {
        let files = inputs.map(|file| schema_of(origin, file)).collect::<Result<Vec<_>>>()?;
        let types = |column: &Column| -> Vec<&DataType> {
            let fields = files.iter().filter_map(|file| Some(file.field(position(file, table, &column.name)?)));
            fields.map(|field| field.data_type()).collect()
        };
        let mut read = table.clone();
        read.columns.retain(|column| table.added(&column.name).is_none() || !types(column).is_empty());
        let mut written = read.clone();
        // SUM columns keep the type that the caller merges them in, because a sum may not fit a narrower one.
        for column in written.columns.iter_mut().filter(|column| column.aggregate != Some(Aggregate::Sum)) {
            let types = types(column);
            let narrow = Column { kind: column.kind.narrowest_for(&types), ..column.clone() };
            if types.len() == files.len() || narrow.convert_stored(&absent_value(table, column)?).is_ok() {
                *column = narrow;
            }
        }
        Ok(MergeColumns { read, written })
    }
}
