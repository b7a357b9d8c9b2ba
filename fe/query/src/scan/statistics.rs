//! What is known of tables before they are read: how many rows the tablets have, and the least and greatest values of
//! columns. Backends tell it from the ends of their files; a tablet at a version never changes, so it is asked once.
//!
//! The engine chooses with it which side of a join is read first, and answers count, min and max from it where it is exact.
//! A backend that does not answer soon costs only that.

use super::conditions::scalar_of;
use super::pin::{PinnedTable, TabletRead};
use super::source::Source;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::v1::{ScanTicket, TabletFacts, TabletVersion};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::stats::Precision;
use datafusion::common::{ColumnStatistics, ScalarValue, Statistics};
use futures::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Tablets of one scan that are asked for; tables with more are planned with what backends report anyway.
const MAX_TABLETS: usize = 512;
/// Tablets that are remembered; a few kilobytes each.
const MAX_KNOWN: usize = 8_192;
/// Time given to backends.
const PATIENCE: Duration = Duration::from_millis(500);

/// A tablet at a version, and how often ALTER TABLE had changed the columns.
type Place = (TabletId, u64, u32);

/// What was asked before.
#[derive(Debug, Default)]
pub(crate) struct Known {
    tablets: Mutex<HashMap<Place, Arc<TabletFacts>>>,
}

impl Known {
    fn lock(&self) -> MutexGuard<'_, HashMap<Place, Arc<TabletFacts>>> {
        // Nothing panics while it holds the lock.
        self.tablets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The facts of these tablets, whose first replicas are the best; none when some are not to be had.
    pub(crate) async fn of(
        &self,
        source: &Arc<dyn Source>,
        table: &PinnedTable,
        tablets: &[&TabletRead],
    ) -> Option<Vec<Arc<TabletFacts>>> {
        // Facts describe all the versions of a tablet.
        if tablets.len() > MAX_TABLETS || table.after_version > 0 {
            return None;
        }
        let changes = table.table.schema.past.changes;
        let places: Vec<Place> = tablets.iter().map(|tablet| (tablet.tablet, tablet.version, changes)).collect();
        let mut found: HashMap<Place, Arc<TabletFacts>> = {
            let known = self.lock();
            places.iter().filter_map(|place| Some((*place, Arc::clone(known.get(place)?)))).collect()
        };
        let mut missing: BTreeMap<BackendId, Vec<Place>> = BTreeMap::new();
        for (tablet, place) in tablets.iter().zip(&places).filter(|(_, place)| !found.contains_key(place)) {
            missing.entry(*tablet.replicas.first()?).or_default().push(*place);
        }
        let asked = missing.into_iter().map(|(backend, places)| ask(source, table, backend, places));
        let new: Vec<_> = join_all(asked).await.into_iter().flatten().flatten().collect();
        // Where files were not compared with their checksums yet, the next statement may hear more.
        let last = |facts: &TabletFacts| facts.columns_exact || !facts.rows_exact;
        let mut known = self.lock();
        if known.len() > MAX_KNOWN {
            known.clear();
        }
        known.extend(new.iter().filter(|(_, facts)| last(facts)).cloned());
        drop(known);
        found.extend(new);
        places.iter().map(|place| found.get(place).cloned()).collect()
    }
}

async fn ask(
    source: &Arc<dyn Source>,
    table: &PinnedTable,
    backend: BackendId,
    places: Vec<Place>,
) -> Option<Vec<(Place, Arc<TabletFacts>)>> {
    let wanted = places.iter().map(|(tablet, version, _)| TabletVersion { tablet_id: tablet.0, version: *version });
    let schema = &table.table.schema;
    // What files tell of their columns is not about those that ALTER TABLE made of them: only rows are counted then.
    let told = schema.columns.iter().filter(|_| !schema.past.is_in_files());
    let ticket = ScanTicket {
        table_id: table.table.id.0,
        tablets: wanted.collect(),
        columns: told.map(|column| column.name.clone()).collect(),
        ..ScanTicket::default()
    };
    let answer = tokio::time::timeout(PATIENCE, source.facts(table.addresses.get(&backend)?, ticket));
    let tablets = answer.await.ok()?.ok()?.tablets;
    // The answer is in the order of the question.
    let fits =
        places.len() == tablets.len() && places.iter().zip(&tablets).all(|(place, facts)| place.0.0 == facts.tablet_id);
    fits.then(|| places.into_iter().zip(tablets.into_iter().map(Arc::new)).collect())
}

/// What the engine plans with.
pub(crate) fn statistics(schema: &SchemaRef, tablets: &[Arc<TabletFacts>]) -> Statistics {
    let full: Vec<&Arc<TabletFacts>> = tablets.iter().filter(|tablet| tablet.rows > 0).collect();
    let exact = full.iter().all(|tablet| tablet.columns_exact);
    let column = |(at, kind): (usize, &DataType)| {
        let nulls = full.iter().map(|tablet| Some(tablet.columns.get(at)?.nulls? as usize)).sum::<Option<usize>>();
        let ends = |least: bool| {
            let end = |tablet: &&Arc<TabletFacts>| {
                let column = tablet.columns.get(at)?;
                scalar_of(if least { column.least.as_ref() } else { column.greatest.as_ref() }?, kind)
            };
            full.iter().map(end).collect::<Option<Vec<ScalarValue>>>().unwrap_or_default().into_iter()
        };
        let least = ends(true).reduce(|a, b| if b < a { b } else { a });
        let greatest = ends(false).reduce(|a, b| if b > a { b } else { a });
        ColumnStatistics {
            null_count: precise(exact, nulls),
            min_value: precise(exact, least),
            max_value: precise(exact, greatest),
            ..ColumnStatistics::new_unknown()
        }
    };
    let rows = tablets.iter().map(|tablet| tablet.rows as usize).sum();
    Statistics {
        num_rows: precise(tablets.iter().all(|tablet| tablet.rows_exact), Some(rows)),
        total_byte_size: Precision::Absent,
        column_statistics: schema.fields().iter().map(|field| field.data_type()).enumerate().map(column).collect(),
    }
}

fn precise<T: std::fmt::Debug + Clone + PartialEq + Eq + PartialOrd>(exact: bool, value: Option<T>) -> Precision<T> {
    match value {
        Some(value) if exact => Precision::Exact(value),
        Some(value) => Precision::Inexact(value),
        None => Precision::Absent,
    }
}
