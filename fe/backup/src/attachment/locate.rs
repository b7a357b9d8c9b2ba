//! Tells backends where the tablets of attached snapshots are. The manifests are read at the first query.

use crate::context::Context;
use crate::manifest_index::Index;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, TableId};
use coffer_proto::v1;
use coffer_repo::SnapshotId;
use coffer_stdx::{Error, Result};
use coffer_table::schema::RestoreSchema;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::OnceCell;

const MAX_INDEXES: usize = 4;
/// Bytes of manifest records kept per snapshot. For other tablets, the backend reads their manifest part.
const KEPT_RECORD_BYTES: usize = 16 << 20;
/// Added to the repository timeout for each manifest part.
const TIMEOUT_PER_PART: Duration = Duration::from_secs(1);

/// Most recently used first.
type Indexes = VecDeque<(DbId, Arc<OnceCell<Index>>)>;

#[derive(Default)]
pub(crate) struct Locator(Mutex<Indexes>);

impl Locator {
    pub(crate) async fn locate(&self, context: &Context, wanted: v1::AttachedTablet) -> Result<v1::DownloadTablets> {
        let (state, db) = (context.meta.view(State::clone), DbId(wanted.database_id));
        let detached =
            || Error::invalid("the snapshot was detached during the query: its database was dropped or has expired");
        let (_, table) = state.table_by_id(db, TableId(wanted.table_id)).ok_or_else(detached)?;
        let attachment = state.attachments.get(&db).ok_or_else(detached)?;
        let repository = state.repositories.get(&attachment.repository).ok_or_else(detached)?;
        let read = || async {
            let open = within("the repository", context.open(repository)).await?;
            let snapshot = SnapshotId::new(&attachment.label, &attachment.timestamp)?;
            let tablets = attachment.tablets.values().flatten().map(|tablet| tablet.0).collect();
            let reading = Index::read(open, &snapshot, &attachment.manifests, tablets, KEPT_RECORD_BYTES);
            within_more("the repository", TIMEOUT_PER_PART * attachment.manifests.len() as u32, reading).await
        };
        let cell = self.cell(&state, db);
        // `Invalid` ends the query, since the next backend would wait for the same repository.
        let failed =
            |error: Error| Error::invalid(format!("cannot read the attached snapshot '{}': {error}", attachment.label));
        let index = cell.get_or_try_init(read).await.map_err(failed)?;

        let v1::TabletVersion { tablet_id, version } = wanted.tablet.unwrap_or_default();
        let schema = serde_json::to_string(&RestoreSchema::new(&table.schema, None))
            .map_err(|error| Error::bug(error.to_string()))?;
        let host = state.backends.get(&BackendId(wanted.backend_id)).map_or("", |backend| &backend.host);
        let mut work = v1::DownloadTablets {
            storage: Some(context.backends.storage_spec(&state, repository, host, tablet_id).map_err(failed)?),
            repository: repository.remote_name.clone(),
            label: attachment.label.clone(),
            timestamp: attachment.timestamp.clone(),
            tablets: vec![v1::RestoreTablet {
                source_tablet_id: tablet_id,
                tablet_id,
                table_id: table.id.0,
                version,
                schema,
                ..Default::default()
            }],
            ..v1::DownloadTablets::default()
        };
        // Forget a damaged index, so that a query after a repair reads the parts again.
        index
            .fill_task(&attachment.manifests, &mut work)
            .map_err(failed)
            .inspect_err(|_| self.lock().retain(|(id, _)| *id != db))?;
        Ok(work)
    }

    fn cell(&self, state: &State, db: DbId) -> Arc<OnceCell<Index>> {
        let mut indexes = self.lock();
        let cell = indexes.iter().find(|(id, _)| *id == db).map(|(_, cell)| Arc::clone(cell)).unwrap_or_default();
        indexes.retain(|(id, _)| *id != db && state.databases.contains_key(id));
        indexes.push_front((db, Arc::clone(&cell)));
        indexes.truncate(MAX_INDEXES);
        cell
    }

    fn lock(&self) -> MutexGuard<'_, Indexes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
