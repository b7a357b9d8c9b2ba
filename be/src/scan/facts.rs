//! Tablet statistics that need no row reads: row counts, and minimum and maximum values from the Parquet footers.
//! Frontends use the statistics for planning and, when they are exact, to answer COUNT, MIN and MAX.

use crate::tablet::meta::{DataFile, FIRST_VERSION};
use crate::tablet::rows::counts_are_exact;
use crate::tablet::rowset::from_parquet;
use crate::tablet::{Tablet, TabletMeta, TabletStore};
use arrow::datatypes::Schema as FileSchema;
use coffer_proto::v1;
use coffer_rowset::condition::{Extent, Value};
use coffer_stdx::Result;
use coffer_table::Schema;
use parquet::arrow::parquet_to_arrow_schema;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The statistics of the tablets that `ticket` lists, in the same order. Fails with the same errors as a scan.
pub(super) fn facts(store: &TabletStore, ticket: &v1::ScanTicket) -> Result<v1::ScanFacts> {
    let mut tablets = Vec::with_capacity(ticket.tablets.len());
    for wanted in &ticket.tablets {
        if wanted.version <= FIRST_VERSION && store.tablet(wanted.tablet_id).is_none() {
            let tablet_id = wanted.tablet_id;
            tablets.push(v1::TabletFacts { tablet_id, rows_exact: true, ..v1::TabletFacts::default() });
            continue;
        }
        let tablet = store.find(wanted.tablet_id)?;
        let (meta, _pin) = tablet.pinned(wanted.version, |_| true)?;
        tablets.push(tablet_facts(&tablet, &meta, &ticket.columns)?);
    }
    Ok(v1::ScanFacts { tablets })
}

fn tablet_facts(tablet: &Arc<Tablet>, meta: &TabletMeta, columns: &[String]) -> Result<v1::TabletFacts> {
    let rows_exact = counts_are_exact(meta);
    let mut all_verified = true;
    let mut found: Vec<Option<Extent>> = vec![None; columns.len()];
    let mut other_types = BTreeSet::new();
    for file in meta.files() {
        let (end, verified) = read_footer(tablet, file)?;
        all_verified &= verified;
        let stored = parquet_to_arrow_schema(end.file_metadata().schema_descr(), None).map_err(from_parquet)?;
        other_types.extend(columns.iter().filter(|name| !has_table_type(&stored, &meta.schema, name)));
        for (name, known) in columns.iter().zip(&mut found) {
            for group in end.row_groups() {
                let extent = Extent::of_named(group, name);
                *known = Some(match known.take() {
                    Some(known) => known.with(extent),
                    None => extent,
                });
            }
        }
    }
    // Merged rows may have values outside the files' min and max, so keep only the key columns' statistics.
    let is_kept =
        |name: &String| rows_exact || meta.schema.index_of(name).is_some_and(|at| meta.schema.columns[at].key);
    let columns = columns.iter().zip(found).map(|(name, extent)| {
        match extent.filter(|_| is_kept(name) && !other_types.contains(name)) {
            Some(extent) => v1::ColumnFacts {
                least: extent.least.and_then(to_wire),
                greatest: extent.greatest.and_then(to_wire),
                nulls: extent.nulls,
            },
            None => v1::ColumnFacts::default(),
        }
    });
    Ok(v1::TabletFacts {
        tablet_id: meta.tablet_id,
        rows: meta.rows(),
        rows_exact,
        columns: columns.collect(),
        columns_exact: rows_exact && all_verified,
    })
}

/// Whether the file stores the column in the table's type. Statistics are unscaled numbers, so the type matters: 12500
/// means 1.25 at four decimal places.
fn has_table_type(file: &FileSchema, table: &Schema, name: &str) -> bool {
    let stored = file.fields().iter().find(|field| field.name().eq_ignore_ascii_case(name));
    stored.zip(table.index_of(name)).is_some_and(|(field, at)| *field.data_type() == table.columns[at].kind.arrow())
}

/// Read a file's Parquet footer, skipping the costly checksum. The flag is whether the file was verified recently.
fn read_footer(tablet: &Tablet, file: &DataFile) -> Result<(ParquetMetaData, bool)> {
    let (opened, verified) = tablet.open_unverified(file)?;
    let end = ParquetMetaDataReader::new().parse_and_finish(&opened).map_err(from_parquet)?;
    Ok((end, verified))
}

/// Convert a min or max value to its protobuf form. `None` for strings, because footers truncate long ones.
fn to_wire(value: Value) -> Option<v1::ScanValue> {
    let kind = match value {
        Value::Whole(value) => v1::scan_value::Kind::Whole(value.to_le_bytes().to_vec().into()),
        Value::Real(value) => v1::scan_value::Kind::Real(value),
        Value::Text(_) => return None,
    };
    Some(v1::ScanValue { kind: Some(kind) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::{batch, load, schema};
    use coffer_table::Model;

    fn ask(store: &TabletStore, tablet_id: u64, version: u64) -> v1::TabletFacts {
        let ticket = v1::ScanTicket {
            table_id: 1,
            tablets: vec![v1::TabletVersion { tablet_id, version }],
            columns: vec!["ID".to_owned(), "name".to_owned()],
            ..v1::ScanTicket::default()
        };
        facts(store, &ticket).unwrap().tablets.remove(0)
    }

    #[test]
    fn footers_provide_min_and_max() {
        let dir = tempfile::tempdir().unwrap();
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        load(&store, 7, 2, &schema(), &[batch(&[5, 3])]);
        load(&store, 7, 3, &schema(), &[batch(&[9, 4, 5])]);
        let whole = |value: i128| to_wire(Value::Whole(value));
        let found = ask(&store, 7, 3);
        assert_eq!((found.rows, found.rows_exact, found.columns_exact), (5, true, false), "no file was read yet");
        assert_eq!(found.columns[0], v1::ColumnFacts { least: whole(3), greatest: whole(9), nulls: Some(0) });
        assert_eq!(found.columns[1], v1::ColumnFacts { nulls: Some(0), ..v1::ColumnFacts::default() });
        let tablet = store.tablet(7).unwrap();
        tablet.meta().files().for_each(|file| drop(tablet.open_verified(file).unwrap()));
        assert!(ask(&store, 7, 3).columns_exact);
        assert_eq!((ask(&store, 7, 2).rows, ask(&store, 99, 1).rows), (2, 0));

        let unique = coffer_table::Schema { model: Model::Unique, ..schema() };
        load(&store, 8, 2, &unique, &[batch(&[1, 2])]);
        load(&store, 8, 3, &unique, &[batch(&[2, 3])]);
        let merged = ask(&store, 8, 3);
        assert!(!merged.rows_exact && !merged.columns_exact && merged.columns[0].greatest == whole(3));
        assert_eq!(merged.columns[1], v1::ColumnFacts::default(), "values may become others");
    }
}
