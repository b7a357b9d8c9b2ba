//! Catalog lookups during planning. The frontend answers all lookups of a statement from one snapshot of the replicated
//! state and checks privileges there, so a query worker receives only what its statement may read.

use crate::backup_state::{BackupState, ShownRows, StateRequest};
use crate::rewrite::dialect::Part;
use crate::scan::pin::{Clock, Pinned};
use crate::statement::References;
use async_trait::async_trait;
use coffer_fe_meta::account::Who;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::ObjectName;
use coffer_stdx::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The planner's access to the catalog.
#[async_trait]
pub(super) trait Metadata: Send + Sync {
    async fn lookup(&self, lookup: Lookup) -> Result<Pinned>;

    async fn backup_state(&self, request: StateRequest) -> Result<ShownRows>;
}

impl std::fmt::Debug for dyn Metadata {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Metadata")
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Target {
    /// View definitions only; names that are not views are ignored.
    Views,
    /// The tables of a statement. The user needs SELECT on each.
    Tables,
    /// Like `Tables`, plus everything that the user sees in `information_schema`.
    Catalog,
    /// The tables that a view reads. The user needs no privilege on them.
    TablesOfView,
}

/// A request to resolve the table and view names that one statement or view refers to.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Lookup {
    target: Target,
    current: Option<String>,
    /// The names to resolve, as (database if qualified, table or view).
    names: Vec<(Option<String>, String)>,
    /// The real table and partitions behind each synthetic table name that replaced a PARTITION clause.
    parts: BTreeMap<String, Part>,
}

impl Lookup {
    pub(super) fn new(target: Target, wanted: &References, current: Option<&str>) -> Lookup {
        let names = wanted.names.iter().map(|name| (name.database.clone(), name.name.clone()));
        let parts = wanted.parts.clone();
        Lookup { target, current: current.map(str::to_owned), names: names.collect(), parts }
    }
}

/// The catalog at the start of a statement, and the user who runs it.
pub(super) struct Snapshot {
    pub(super) state: State,
    pub(super) who: Who,
    pub(super) clock: Clock,
    pub(super) backups: Option<Arc<dyn BackupState>>,
}

impl Snapshot {
    pub(super) fn resolve(&self, lookup: Lookup) -> Result<Pinned> {
        let (state, current) = (&self.state, lookup.current.as_deref());
        let names: Vec<_> = lookup.names.into_iter().map(|(database, name)| ObjectName { database, name }).collect();
        let named = || Pinned::named(state, &names, &lookup.parts, current, &self.who, &self.clock);
        match lookup.target {
            Target::Views => {
                let views = names.iter().filter_map(|name| {
                    let database = state.find_database(name.database.as_deref().or(current)?)?;
                    Some((database.name.clone(), database.view(&name.name)?.clone()))
                });
                Ok(Pinned { views: views.collect(), ..Pinned::default() })
            }
            Target::Tables => named(),
            Target::Catalog => named()?.with_catalog(state, &self.who),
            Target::TablesOfView => {
                let mut pinned = Pinned::default();
                pinned.add(state, &names, &lookup.parts, current, &self.clock).map(|()| pinned)
            }
        }
    }
}

#[async_trait]
impl Metadata for Snapshot {
    async fn lookup(&self, lookup: Lookup) -> Result<Pinned> {
        self.resolve(lookup)
    }

    async fn backup_state(&self, request: StateRequest) -> Result<ShownRows> {
        let missing = || coffer_stdx::Error::not_supported("this query engine cannot read the state of backups");
        self.backups.as_ref().ok_or_else(missing)?.read(&self.who, request).await
    }
}
