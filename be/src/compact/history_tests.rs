//! For any history of loads, deletes and column changes, the rows do not depend on which rowsets were merged.

use super::changed_tests::read;
use super::tests::compaction;
use super::{Compaction, merge};
use crate::tablet::convert::convert;
use crate::tablet::testing::{delete, load};
use arrow::array::RecordBatch;
use coffer_table::ColumnType::{
    self, BigInt, Date, DateTime, Decimal, Double, Float, Int, LargeInt, SmallInt, TinyInt,
};
use coffer_table::{Aggregate, BatchBuilder, Column, Comparison, Condition, Model, Past, Predicate, Schema};
use rand::prelude::*;

const TABLET: u64 = 7;
const SEEDS: u64 = 40;
const STEPS: usize = 40;
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Families of types, each in widening order. Each type has test values that overflow or round when summed.
const FAMILIES: [&[(ColumnType, [&str; 3])]; 4] = [
    &[
        (TinyInt, ["127", "100", "-3"]),
        (SmallInt, ["32767", "100", "-32768"]),
        (Int, ["2000000000", "100", "-3"]),
        (BigInt, ["9000000000000000000", "100", "-3"]),
        (LargeInt, ["99999999999999999999999999999999999999", "100", "-3"]),
    ],
    &[
        (Decimal { precision: 2, scale: 1 }, ["9.9", "1.25", "-0.1"]),
        (Decimal { precision: 3, scale: 2 }, ["9.99", "1.25", "1.3"]),
        (Decimal { precision: 30, scale: 2 }, ["99.99", "1.25", "1.3"]),
    ],
    &[
        (Date, ["2024-01-01", "2024-01-01 10:00:00", "2024-01-02"]),
        (DateTime { scale: 0 }, ["2024-01-01", "2024-01-01 10:00:00", "2024-01-01 10:00:00.6"]),
        (DateTime { scale: 6 }, ["2024-01-01", "2024-01-01 10:00:01", "2024-01-01 10:00:00.6"]),
    ],
    // Sums of 2^127 and 0 do not depend on the order. 2^127 + 2^127 overflows a FLOAT but not a DOUBLE.
    &[(Float, ["1.7014118346046923e38", "0", "0"]), (Double, ["1.7014118346046923e38", "0", "0"])],
];

/// A type and the wider types of its family, with their test values.
pub(super) fn family_from(kind: ColumnType) -> &'static [(ColumnType, [&'static str; 3])] {
    let tail = |family: &'static [(ColumnType, _)]| Some(&family[family.iter().position(|(one, _)| *one == kind)?..]);
    FAMILIES.into_iter().find_map(tail).unwrap()
}

fn value(rng: &mut StdRng, kind: ColumnType) -> Option<&'static str> {
    rng.random_bool(0.9).then(|| family_from(kind)[0].1[rng.random_range(0..3)])
}

fn column(rng: &mut StdRng, name: &str, model: Model) -> Column {
    let kind = FAMILIES.choose(rng).unwrap()[0].0;
    let is_sum = Aggregate::Sum.takes(kind) && rng.random_bool(0.7);
    let aggregate = if is_sum { Aggregate::Sum } else { Aggregate::NAMED[1..].choose(rng).unwrap().1 };
    Column { aggregate: (model == Model::Aggregate).then_some(aggregate), ..Column::new(name, kind) }
}

pub(super) fn batch(rng: &mut StdRng, schema: &Schema) -> RecordBatch {
    let mut builder = BatchBuilder::new(schema);
    for _ in 0..rng.random_range(1..5) {
        for (at, column) in schema.columns.iter().enumerate() {
            builder.push(at, value(rng, column.kind).map(str::as_bytes)).unwrap();
        }
        builder.end_row();
    }
    builder.finish().unwrap()
}

pub(super) fn alter(rng: &mut StdRng, schema: &mut Schema) {
    let at = rng.random_range(0..schema.columns.len());
    let free = NAMES.into_iter().filter(|name| schema.index_of(name).is_none()).choose(rng);
    match (rng.random_range(0..7), free) {
        (0, Some(name)) => {
            let column = column(rng, name, schema.model);
            let is_sum = column.aggregate == Some(Aggregate::Sum);
            let default = value(rng, column.kind).map(|text| if is_sum { "0" } else { text }.to_owned());
            schema.add_column(column, at + 1, default);
        }
        (1, Some(name)) if at > 0 => schema.rename_column(at, name),
        (2, _) if at > 0 => schema.drop_column(at),
        _ => match family_from(schema.columns[at].kind)[1..].choose(rng) {
            Some((wider, _)) => schema.widen_column(at, *wider).unwrap(),
            None => return,
        },
    }
    schema.past.changes += 1;
}

pub(super) fn rows(replica: &Compaction, version: u64, schema: &Schema) -> Vec<String> {
    let names: Vec<&str> = schema.columns.iter().map(|column| column.name.as_str()).collect();
    read(&replica.store, version, schema, &names)
}

pub(super) fn first_schema(rng: &mut StdRng, seed: u64) -> Schema {
    let model = [Model::Aggregate, Model::Unique, Model::Aggregate, Model::Duplicate][seed as usize % 4];
    let key = Column { key: true, ..Column::new("k", FAMILIES[..3].choose(rng).unwrap()[0].0) };
    let columns = vec![key, column(rng, "a", model), column(rng, "b", model)];
    Schema { columns, model, past: Past::default() }
}

/// A data directory on tmpfs if possible, because every publish syncs the file system.
pub(super) fn data_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Runs one history on two replicas, of which only one merges. Returns the number of merges.
fn check(seed: u64) -> usize {
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut schema = first_schema(rng, seed);
    let mut previous = schema.clone();
    let dirs = [data_dir(), data_dir()];
    let replicas = dirs.each_ref().map(|dir| compaction(dir.path()));
    let [plain, merged] = &replicas;
    let (mut version, mut merges) = (1, 0);
    for step in 0..STEPS {
        match rng.random_range(0..10) {
            0 | 1 => {
                previous = schema.clone();
                alter(rng, &mut schema);
            }
            2 => {
                let comparison = *[Comparison::Equal, Comparison::Less, Comparison::Greater].choose(rng).unwrap();
                let values = vec![family_from(schema.columns[0].kind)[0].1[1].to_owned()];
                let predicate =
                    Predicate { conditions: vec![Condition { column: "k".to_owned(), comparison, values }] };
                version += 1;
                replicas.iter().for_each(|replica| delete(&replica.store, TABLET, version, &schema, predicate.clone()));
            }
            3..=5 => {
                let done = merge::chosen_by(merged, TABLET, |segment, _| {
                    let from = (0..segment.rowsets.len() - 1).choose(rng)?;
                    Some(from..rng.random_range(from + 2..=segment.rowsets.len()))
                });
                merges += usize::from(done.unwrap());
            }
            _ => {
                // A load that began before an ALTER TABLE can commit after it.
                let written = if rng.random_bool(0.2) { &previous } else { &schema };
                let batches = [batch(rng, written)];
                version += 1;
                replicas.iter().for_each(|replica| load(&replica.store, TABLET, version, written, &batches));
            }
        }
        assert_eq!(rows(merged, version, &schema), rows(plain, version, &schema), "seed {seed}, step {step}");
    }
    // Converting the files to a schema with no column history (an empty `Past`) also preserves the rows.
    let (tablet, twin) = (plain.store.tablet(TABLET).unwrap(), Schema { past: Past::default(), ..schema.clone() });
    let mut meta = (*tablet.meta()).clone();
    meta.schema = schema.clone();
    tablet.replace(convert(&tablet.dir(), &meta, &twin, || Ok(())).unwrap());
    assert_eq!(rows(plain, version, &twin), rows(merged, version, &schema), "seed {seed}, converted");
    merges
}

#[test]
fn rows_do_not_depend_on_which_rowsets_were_merged() {
    let seeds = coffer_stdx::testing::seeds(SEEDS);
    assert!(seeds.clone().map(check).sum::<usize>() > seeds.count(), "too few merges ran");
}
