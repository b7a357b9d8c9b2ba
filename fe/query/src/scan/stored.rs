//! Reads the stored rows that a delete predicate removes. No query is planned, so no rewrite can change them.

use super::assign::ReplicaRank;
use super::buckets::Buckets;
use super::conditions::{all, exact, physical};
use super::fetch::{ScanSpec, UnreachableBackends, read};
use super::pin::{TabletRead, addresses};
use super::source::{Flight, Source};
use crate::errors::from_engine;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_meta::catalog::table::{Partition, Table, Tablet};
use coffer_fe_meta::state::State;
use coffer_stdx::{Error, Result};
use coffer_table::condition::{Filter, with_tombstones};
use coffer_table::value::read_value;
use coffer_table::{Comparison, Predicate, Schema};
use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, ident, lit};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::sync::Arc;

/// Reads the rows that match a predicate, one tablet at a time. It checks no privileges.
///
/// In a table with a sequence column, the rows include tombstones. A batch that has some ends with the tombstone column.
#[derive(Debug)]
#[non_exhaustive]
pub struct TabletReader {
    source: Arc<dyn Source>,
    spec: ScanSpec,
    buckets: Buckets,
    filter: Arc<Filter>,
    /// The number of columns without the tombstone column.
    width: usize,
}

impl TabletReader {
    pub fn new(backends: Backends, table: &Table, predicate: &Predicate) -> Result<TabletReader> {
        let schema = match table.schema.sequence() {
            Some(_) => with_tombstones(&table.schema),
            None => table.schema.clone(),
        };
        let (lists, arrow) = (in_lists(predicate, &schema)?, schema.arrow());
        let columns = DFSchema::try_from(Arc::clone(&arrow)).map_err(|error| from_engine(&error))?;
        let spec = ScanSpec {
            table: table.id,
            table_name: table.name.clone(),
            condition: all(lists.iter().filter_map(|list| exact(&physical(list, &columns)?, &arrow)).collect()),
            schema: arrow,
            altered_schema: serde_json::to_string(&schema).map_err(|error| Error::bug(format!("schema: {error}")))?,
            after_version: 0,
            attached_database: 0,
            limit: None,
            hints: Vec::new(),
            addresses: Arc::default(),
            unreachable: UnreachableBackends::default(),
        };
        Ok(TabletReader {
            source: Arc::new(Flight::new(Arc::new(backends))),
            spec,
            buckets: Buckets::new(table, &lists),
            filter: Arc::new(predicate.compile_for_rows(&schema)?),
            width: table.schema.columns.len(),
        })
    }

    /// The tablets of `partition` that may hold matching rows.
    pub fn tablets<'a>(&'a self, partition: &'a Partition) -> impl Iterator<Item = &'a Tablet> {
        let tablets = partition.tablets.iter().enumerate();
        tablets.filter(|(bucket, _)| self.buckets.may_hold(*bucket, partition.tablets.len())).map(|(_, tablet)| tablet)
    }

    /// The matching rows of `tablet` at `version`. They are in key order unless the table is a DUPLICATE KEY table.
    pub fn read(&self, state: &State, tablet: &Tablet, version: u64) -> BoxStream<'static, Result<RecordBatch>> {
        let wanted = TabletRead { tablet: tablet.id, version, replicas: Vec::new() };
        let mut replicas = tablet.replicas.clone();
        replicas.sort_by_cached_key(|backend| ReplicaRank::of(self.source.as_ref(), &wanted, *backend));
        let spec = ScanSpec { addresses: addresses(state, replicas.iter().copied()), ..self.spec.clone() };
        let (filter, width) = (Arc::clone(&self.filter), self.width);
        let matching = move |batch: Result<RecordBatch>| {
            let mut batch = filter.choose(&batch?)?;
            if batch.columns().get(width).is_some_and(|deleted| deleted.as_boolean().true_count() == 0) {
                batch.remove_column(width);
            }
            Ok(batch)
        };
        read(Arc::clone(&self.source), Arc::new(spec), vec![TabletRead { replicas, ..wanted }]).map(matching).boxed()
    }
}

/// The IN conditions of `predicate`, with which backends narrow the read.
fn in_lists(predicate: &Predicate, schema: &Schema) -> Result<Vec<Expr>> {
    let lists = predicate.conditions.iter().filter(|condition| condition.comparison == Comparison::In);
    let lists = lists.filter_map(|list| Some((&schema.columns[schema.index_of(&list.column)?], &list.values)));
    lists
        .map(|(column, texts)| {
            let value = |text: &String| {
                ScalarValue::try_from_array(&read_value(column, text)?, 0).map(lit).map_err(|error| from_engine(&error))
            };
            Ok(ident(&column.name).in_list(texts.iter().map(value).collect::<Result<_>>()?, false))
        })
        .collect()
}
