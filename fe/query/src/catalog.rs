//! Exposes a statement's `Pinned` tables to DataFusion: one catalog, a schema per database, and `information_schema`.

use crate::scan::pin::{Pinned, PinnedTable};
use crate::scan::source::Source;
use crate::scan::statistics::StatisticsCache;
use crate::scan::table::CofferTable;
use crate::system::System;
use crate::system_tables::INFORMATION_SCHEMA;
use async_trait::async_trait;
use datafusion::catalog::{CatalogProvider, SchemaProvider, TableProvider};
use datafusion::common::Result;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(crate) const CATALOG: &str = "internal";

/// Views that were planned for a statement, by database and name.
#[derive(Debug, Clone, Default)]
pub(crate) struct ViewSlots {
    planned: Arc<Mutex<Planned>>,
}

type Planned = BTreeMap<(String, String), Arc<dyn TableProvider>>;

impl ViewSlots {
    fn lock(&self) -> MutexGuard<'_, Planned> {
        self.planned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn put(&self, database: &str, view: &str, planned: Arc<dyn TableProvider>) {
        self.lock().insert((database.to_owned(), view.to_owned()), planned);
    }

    fn get(&self, database: &str, view: &str) -> Option<Arc<dyn TableProvider>> {
        self.lock().get(&(database.to_owned(), view.to_owned())).cloned()
    }
}

#[derive(Debug)]
pub(crate) struct Catalog {
    databases: BTreeMap<String, Arc<Database>>,
    system: Arc<System>,
}

#[derive(Debug)]
struct Database {
    name: String,
    tables: BTreeMap<String, PinnedTable>,
    views: ViewSlots,
    source: Arc<dyn Source>,
    statistics: Arc<StatisticsCache>,
}

impl Catalog {
    pub(crate) fn new(
        pinned: &Pinned,
        system: System,
        source: &Arc<dyn Source>,
        known: &Arc<StatisticsCache>,
        views: &ViewSlots,
    ) -> Catalog {
        let database = |name: &String, tables: &BTreeMap<_, _>| {
            let (tables, views) = (tables.clone(), views.clone());
            let (source, known) = (Arc::clone(source), Arc::clone(known));
            Arc::new(Database { name: name.clone(), tables, views, source, statistics: known })
        };
        let databases = pinned.databases.iter().map(|(name, tables)| (name.clone(), database(name, tables))).collect();
        Catalog { databases, system: Arc::new(system) }
    }
}

impl CatalogProvider for Catalog {
    fn schema_names(&self) -> Vec<String> {
        self.databases.keys().cloned().collect()
    }

    fn schema(&self, name: &str) -> Option<Arc<dyn SchemaProvider>> {
        if name == INFORMATION_SCHEMA {
            return Some(Arc::clone(&self.system) as _);
        }
        self.databases.get(name).map(|database| Arc::clone(database) as _)
    }
}

#[async_trait]
impl SchemaProvider for Database {
    fn table_names(&self) -> Vec<String> {
        self.tables.keys().cloned().collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        if let Some(view) = self.views.get(&self.name, name) {
            return Ok(Some(view));
        }
        let pinned = self.tables.get(name).filter(|pinned| pinned.readable).cloned();
        Ok(pinned.map(|pinned| {
            Arc::new(CofferTable::new(pinned, Arc::clone(&self.source), Arc::clone(&self.statistics))) as _
        }))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.tables.contains_key(name) || self.views.get(&self.name, name).is_some()
    }
}
