//! Tablet statistics for planning: row counts and each column's minimum and maximum. Backends read them from file
//! footers. They are cached, because a tablet at a version never changes.
//!
//! DataFusion uses them to choose a join's build side, and answers count, min and max from them when they are exact. If
//! a backend is slow to reply, the query only loses these optimizations.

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

/// Maximum tablets per scan to fetch statistics for. Larger scans are planned from the regular tablet reports.
const MAX_TABLETS: usize = 512;
/// Maximum cached tablets, at a few kilobytes each.
const MAX_CACHED: usize = 8_192;
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// Tablet id, tablet version, and how many times ALTER TABLE has changed the table's columns.
type CacheKey = (TabletId, u64, u32);

#[derive(Debug, Default)]
pub(crate) struct StatisticsCache {
    tablets: Mutex<HashMap<CacheKey, Arc<TabletFacts>>>,
}

impl StatisticsCache {
    fn lock(&self) -> MutexGuard<'_, HashMap<CacheKey, Arc<TabletFacts>>> {
        self.tablets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Statistics of these tablets, fetched from each one's first replica. `None` if any are unavailable.
    pub(crate) async fn of(
        &self,
        source: &Arc<dyn Source>,
        table: &PinnedTable,
        tablets: &[&TabletRead],
    ) -> Option<Vec<Arc<TabletFacts>>> {
        // Statistics cover all versions of a local tablet, so they do not apply to a version range or a snapshot.
        if tablets.len() > MAX_TABLETS || table.after_version > 0 || table.attached.is_some() {
            return None;
        }
        let changes = table.table.schema.past.changes;
        let places: Vec<CacheKey> = tablets.iter().map(|tablet| (tablet.tablet, tablet.version, changes)).collect();
        let mut found: HashMap<CacheKey, Arc<TabletFacts>> = {
            let known = self.lock();
            places.iter().filter_map(|place| Some((*place, Arc::clone(known.get(place)?)))).collect()
        };
        let mut missing: BTreeMap<BackendId, Vec<CacheKey>> = BTreeMap::new();
        for (tablet, place) in tablets.iter().zip(&places).filter(|(_, place)| !found.contains_key(place)) {
            missing.entry(*tablet.replicas.first()?).or_default().push(*place);
        }
        let asked = missing.into_iter().map(|(backend, places)| fetch_statistics(source, table, backend, places));
        let new: Vec<_> = join_all(asked).await.into_iter().flatten().flatten().collect();
        // Skip caching if only the row count is exact: column statistics may become exact after checksum verification.
        let last = |facts: &TabletFacts| facts.columns_exact || !facts.rows_exact;
        let mut known = self.lock();
        if known.len() > MAX_CACHED {
            known.clear();
        }
        known.extend(new.iter().filter(|(_, facts)| last(facts)).cloned());
        drop(known);
        found.extend(new);
        places.iter().map(|place| found.get(place).cloned()).collect()
    }
}

async fn fetch_statistics(
    source: &Arc<dyn Source>,
    table: &PinnedTable,
    backend: BackendId,
    places: Vec<CacheKey>,
) -> Option<Vec<(CacheKey, Arc<TabletFacts>)>> {
    let wanted = places.iter().map(|(tablet, version, _)| TabletVersion { tablet_id: tablet.0, version: *version });
    let schema = &table.table.schema;
    // After ALTER TABLE changed the columns, the files' column statistics no longer apply, so request only row counts.
    let told = schema.columns.iter().filter(|_| !schema.past.is_in_files());
    let ticket = ScanTicket {
        table_id: table.table.id.0,
        tablets: wanted.collect(),
        columns: told.map(|column| column.name.clone()).collect(),
        ..ScanTicket::default()
    };
    let answer = tokio::time::timeout(FETCH_TIMEOUT, source.facts(table.addresses.get(&backend)?, ticket));
    let tablets = answer.await.ok()?.ok()?.tablets;
    // The reply must list the tablets in request order.
    let fits =
        places.len() == tablets.len() && places.iter().zip(&tablets).all(|(place, facts)| place.0.0 == facts.tablet_id);
    fits.then(|| places.into_iter().zip(tablets.into_iter().map(Arc::new)).collect())
}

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
