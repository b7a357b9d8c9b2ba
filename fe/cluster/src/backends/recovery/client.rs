//! Calls to the Recovery service of one backend.

use super::plan::{Catalog, Copy, Inventory, Place};
use coffer_fe_meta::catalog::recovery::Lineage;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{PartitionId, TableId, TabletId, TransactionId};
use coffer_proto::v1::recovery_client::RecoveryClient;
use coffer_proto::{channel, status, v1};
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Maximum tablets per request, so that it fits in a message even with a schema for each.
const BATCH_TABLETS: usize = 256;
/// How long a backend may take to start sending its inventory; the same as for answering Hello.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a request that reads or moves tablets.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Client {
    grpc: RecoveryClient<Channel>,
    peer: String,
    leader: v1::RecoveryLeader,
}

impl Client {
    pub(super) fn new(address: &str, state: &State, term: u64) -> Result<Client> {
        let grpc =
            RecoveryClient::new(channel::connect(address)?).max_decoding_message_size(channel::MAX_MESSAGE_BYTES);
        let leader = v1::RecoveryLeader { cluster_id: state.cluster_id.clone(), term, epoch: state.recovery.epoch() };
        Ok(Client { grpc, peer: format!("backend {address}"), leader })
    }

    /// Fetches the backend's inventory; `None` if it runs a release without the Recovery service.
    pub(super) async fn inventory(&mut self, with_set_aside: bool) -> Result<Option<Inventory>> {
        // After a metadata recovery, allow longer: the backend first ends its tasks and reads its `set_aside/` folder.
        let timeout = if self.leader.epoch == 0 { INVENTORY_TIMEOUT } else { REQUEST_TIMEOUT };
        let request = v1::InventoryRequest { leader: Some(self.leader.clone()), with_set_aside };
        let open = async {
            match self.grpc.inventory(request).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(None),
                answer => answer.map(|answer| Some(answer.into_inner())),
            }
        };
        let Some(mut parts) = call(&self.peer, timeout, open).await? else { return Ok(None) };
        let mut inventory = Inventory::default();
        while let Some(part) = call(&self.peer, REQUEST_TIMEOUT, parts.message()).await? {
            add(&mut inventory, part);
        }
        Ok(Some(inventory))
    }

    /// Lists all tablet copies on the backend, with the versions that each provides.
    pub(super) async fn survey(&mut self, state: &State) -> Result<Inventory> {
        let mut inventory = self.inventory(true).await?.ok_or_else(too_old)?;
        self.probe(state, &mut inventory).await?;
        Ok(inventory)
    }

    pub(super) async fn set_aside(&mut self, copies: &[&Copy]) -> Result<()> {
        for batch in copies.chunk_by(|a, b| a.disk == b.disk).flat_map(|copies| copies.chunks(BATCH_TABLETS)) {
            let ids = |place| batch.iter().filter(|copy| copy.place == place).map(|copy| copy.tablet.0).collect();
            let request = v1::SetAsideTablets {
                leader: Some(self.leader.clone()),
                disk: batch[0].disk.to_string(),
                tablet_ids: ids(Place::InService),
                trashed_tablet_ids: ids(Place::Trash),
            };
            call(&self.peer, REQUEST_TIMEOUT, self.grpc.set_aside(request)).await?;
        }
        Ok(())
    }

    /// Asks the backend which versions each copy under `set_aside/` can provide with the catalog's schema.
    pub(super) async fn probe(&mut self, state: &State, inventory: &mut Inventory) -> Result<()> {
        let catalog = Catalog::of(state);
        let wanted = |copy: &Copy| catalog.shared(copy).filter(|_| copy.folder().is_some());
        let cuts: Vec<(&Copy, u64)> = inventory.copies.iter().filter_map(|copy| Some((copy, wanted(copy)?))).collect();
        let requests = self.requests(state, &cuts)?;
        let mut probed = inventory.copies.iter_mut().filter(|copy| wanted(copy).is_some());
        for request in requests {
            let answer = call(&self.peer, REQUEST_TIMEOUT, self.grpc.probe(request)).await?;
            for (found, copy) in answer.into_inner().copies.into_iter().zip(&mut probed) {
                copy.available = found.versions;
                if let Ok(schema) = serde_json::from_str::<Schema>(&found.schema) {
                    let known = inventory.schemas.entry(copy.partition).or_default();
                    known.extend(Some(schema).filter(|schema| !known.contains(schema)));
                }
            }
        }
        Ok(())
    }

    pub(super) async fn reinstate(&mut self, state: &State, mut cuts: Vec<(&Copy, u64)>) -> Result<()> {
        cuts.sort_by(|(a, _), (b, _)| a.disk.cmp(&b.disk));
        for request in self.requests(state, &cuts)? {
            call(&self.peer, REQUEST_TIMEOUT, self.grpc.reinstate(request)).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self, inventory: &Inventory) -> Result<()> {
        let disks = inventory.disks.keys().map(ToString::to_string).collect();
        let request = v1::FinishRecovery { leader: Some(self.leader.clone()), disks };
        call(&self.peer, REQUEST_TIMEOUT, self.grpc.finish(request)).await.map(drop)
    }

    fn requests(&self, state: &State, cuts: &[(&Copy, u64)]) -> Result<Vec<v1::CopyCuts>> {
        let catalog = Catalog::of(state);
        let request = |batch: &[(&Copy, u64)]| {
            let mut schemas = HashMap::new();
            for (copy, _) in batch {
                if let Some(schema) = catalog.schema(copy.table).filter(|_| !schemas.contains_key(&copy.table.0)) {
                    let text = serde_json::to_string(schema).map_err(|error| Error::bug(format!("schema: {error}")))?;
                    schemas.insert(copy.table.0, text);
                }
            }
            let cut = |(copy, version): &(&Copy, u64)| v1::CopyCut {
                tablet_id: copy.tablet.0,
                folder: copy.folder().unwrap_or_default(),
                version: *version,
            };
            let (leader, disk) = (Some(self.leader.clone()), batch[0].0.disk.to_string());
            Ok(v1::CopyCuts { leader, disk, cuts: batch.iter().map(cut).collect(), schemas })
        };
        cuts.chunk_by(|a, b| a.0.disk == b.0.disk).flat_map(|cuts| cuts.chunks(BATCH_TABLETS)).map(request).collect()
    }
}

pub(super) fn too_old() -> Error {
    Error::not_supported(
        "not used, because the metadata was recovered and this release cannot reconcile its replicas; upgrade the backend",
    )
}

pub(super) async fn call<T>(
    peer: &str,
    timeout: Duration,
    request: impl Future<Output = Result<T, Status>>,
) -> Result<T> {
    let late = |_| Error::unavailable(format!("{peer}: no answer within {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, request).await.map_err(late)?.map_err(|error| status::from_status(&error, peer))
}

fn add(inventory: &mut Inventory, part: v1::InventoryPart) {
    let disk: Arc<str> = part.disk.into();
    inventory.copies.extend(part.copies.into_iter().map(|copy| Copy {
        disk: Arc::clone(&disk),
        place: match copy.folder {
            0 if copy.trashed => Place::Trash,
            0 => Place::InService,
            folder => Place::SetAside(folder),
        },
        tablet: TabletId(copy.tablet_id),
        table: TableId(copy.table_id),
        partition: PartitionId(copy.partition_id),
        version: copy.version,
        lineage: copy.lineage.as_ref().map(Lineage::from).unwrap_or_default(),
        available: if copy.folder == 0 && !copy.trashed { vec![copy.version] } else { Vec::new() },
    }));
    inventory.staged.extend(part.staged_transactions.into_iter().map(TransactionId));
    inventory.disks.insert(disk, part.epoch);
}
