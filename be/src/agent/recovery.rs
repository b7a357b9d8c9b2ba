//! The Recovery service: lists this backend's replicas, and carries out the leader's plan after a metadata recovery.

use crate::agent::queue::TaskQueue;
use crate::cluster::Cluster;
use crate::limits::REPORT_TABLETS;
use crate::tablet::layout::meta_file;
use crate::tablet::set_aside::{Reinstatement, SetAside};
use crate::tablet::{Disk, TabletMeta, TabletStore, newest_trashed};
use crate::task::blocking;
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::recovery_server::Recovery;
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::collections::HashMap;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// How many of a copy's newest versions `Probe` also tries. Replicas may differ by a few partly published loads.
const LAST_VERSIONS: u64 = 4;

#[derive(Debug, Clone)]
pub(crate) struct RecoveryService {
    pub(super) store: Arc<TabletStore>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) queue: Arc<TaskQueue>,
}

impl RecoveryService {
    async fn list(&self, request: v1::InventoryRequest) -> Result<Vec<v1::InventoryPart>> {
        let (this, leader) = (self.clone(), request.leader.unwrap_or_default());
        let is_stale = blocking(move || {
            this.cluster.check_leader(&leader.cluster_id, leader.term)?;
            this.store.require_epoch(leader.epoch);
            let epochs = this.store.usable_disks().map(|disk| disk.epoch()).collect::<Result<Vec<u64>>>()?;
            let is_stale = epochs.iter().any(|epoch| *epoch < leader.epoch);
            if is_stale {
                this.cluster.fence(&leader.cluster_id, leader.term)?;
            }
            Ok(is_stale)
        })
        .await?;
        if is_stale {
            self.queue.cancel_all().await;
        }
        let store = self.store.clone();
        blocking(move || {
            let parts = store.usable_disks().map(|disk| parts_of(&store, disk, is_stale || request.with_set_aside));
            Ok(parts.collect::<Result<Vec<_>>>()?.concat())
        })
        .await
    }

    /// Runs blocking `work` with the leader's epoch, after rejecting a stale leader and fencing off all earlier ones.
    async fn run<T: Send + 'static>(
        &self,
        leader: Option<v1::RecoveryLeader>,
        work: impl FnOnce(&TabletStore, u64) -> Result<T> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let (this, leader) = (self.clone(), leader.unwrap_or_default());
        let done = blocking(move || {
            if leader.epoch == 0 {
                return Err(Error::invalid("a recovery request without an epoch"));
            }
            this.cluster.fence(&leader.cluster_id, leader.term)?;
            work(&this.store, leader.epoch)
        });
        done.await.map(Response::new).map_err(|error| to_status(&error))
    }
}

fn parts_of(store: &TabletStore, disk: &Arc<Disk>, with_set_aside: bool) -> Result<Vec<v1::InventoryPart>> {
    let mut copies: Vec<v1::TabletCopy> = store.metas_on(disk).iter().map(|meta| describe(meta, 0)).collect();
    for (folder, tablet) in if with_set_aside { SetAside::list(disk)? } else { Vec::new() } {
        match SetAside::open(disk, folder, tablet) {
            Ok(copy) if copy.meta.tablet_id == tablet => copies.push(describe(&copy.meta, folder)),
            Ok(_) => tracing::warn!(folder, tablet, "a set-aside tablet has the metadata of another one"),
            Err(error) => tracing::warn!(%error, "cannot read a set-aside tablet"),
        }
    }
    if with_set_aside {
        let trashed = newest_trashed(disk).into_values().filter_map(|dir| TabletMeta::load(&meta_file(&dir)).ok());
        copies.extend(trashed.map(|meta| v1::TabletCopy { trashed: true, ..describe(&meta, 0) }));
    }
    let empty =
        v1::InventoryPart { disk: disk.root().display().to_string(), epoch: disk.epoch()?, ..Default::default() };
    let parts = copies.chunks(REPORT_TABLETS).map(|part| v1::InventoryPart { copies: part.to_vec(), ..empty.clone() });
    let staged = v1::InventoryPart { staged_transactions: store.staged_transactions(), ..empty.clone() };
    Ok(parts.chain([staged]).collect())
}

fn describe(meta: &TabletMeta, folder: u64) -> v1::TabletCopy {
    let branch = |&(epoch, first_version): &(u64, u64)| v1::LineageBranch { epoch, first_version };
    v1::TabletCopy {
        tablet_id: meta.tablet_id,
        table_id: meta.table_id,
        partition_id: meta.partition_id,
        version: meta.version,
        lineage: Some(v1::Lineage { branches: meta.lineage.iter().map(branch).collect() }),
        folder,
        trashed: false,
    }
}

fn disk_at<'a>(store: &'a TabletStore, path: &str) -> Result<&'a Arc<Disk>> {
    let found = store.usable_disks().find(|disk| disk.root().display().to_string() == path);
    found.ok_or_else(|| Error::unavailable(format!("data directory {path} failed during the recovery")))
}

fn open_all(disk: &Disk, request: &v1::CopyCuts) -> Result<Vec<Reinstatement>> {
    let parse = |(table, text): (&u64, &String)| match serde_json::from_str::<Schema>(text) {
        Ok(schema) => Ok((*table, Arc::new(schema))),
        Err(error) => Err(Error::invalid(format!("schema of table {table}: {error}"))),
    };
    let schemas: HashMap<u64, Arc<Schema>> = request.schemas.iter().map(parse).collect::<Result<_>>()?;
    let open = |cut: &v1::CopyCut| {
        let copy = SetAside::open(disk, cut.folder, cut.tablet_id)?;
        Ok(Reinstatement { schema: schemas.get(&copy.meta.table_id).cloned(), version: cut.version, copy })
    };
    request.cuts.iter().map(open).collect()
}

fn available(Reinstatement { copy, version, schema }: &Reinstatement) -> v1::AvailableVersions {
    let last = copy.meta.version;
    let later = last.saturating_sub(LAST_VERSIONS).max(*version) + 1..=last;
    let is_available = |version: &u64| schema.as_ref().is_some_and(|schema| copy.meta_at(*version, schema).is_some());
    let versions: Vec<u64> = std::iter::once(*version).chain(later).filter(is_available).collect();
    let own = Some(&copy.meta.schema).filter(|own| schema.as_deref() != Some(own) && !versions.contains(version));
    v1::AvailableVersions { versions, schema: own.and_then(|own| serde_json::to_string(own).ok()).unwrap_or_default() }
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    type InventoryStream = tokio_stream::Iter<std::vec::IntoIter<Result<v1::InventoryPart, Status>>>;

    async fn inventory(
        &self,
        request: Request<v1::InventoryRequest>,
    ) -> Result<Response<Self::InventoryStream>, Status> {
        let parts = self.list(request.into_inner()).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(tokio_stream::iter(parts.into_iter().map(Ok).collect::<Vec<_>>())))
    }

    async fn set_aside(&self, request: Request<v1::SetAsideTablets>) -> Result<Response<v1::RecoveryStepDone>, Status> {
        let v1::SetAsideTablets { leader, disk, tablet_ids, trashed_tablet_ids } = request.into_inner();
        self.run(leader, move |store, epoch| {
            store.set_aside(disk_at(store, &disk)?, epoch, &tablet_ids)?;
            store.rescue_trashed(disk_at(store, &disk)?, epoch, &trashed_tablet_ids)?;
            tracing::warn!(
                epoch,
                disk,
                tablets = tablet_ids.len(),
                "set aside tablets that the recovered metadata lacks"
            );
            Ok(v1::RecoveryStepDone {})
        })
        .await
    }

    async fn probe(&self, request: Request<v1::CopyCuts>) -> Result<Response<v1::ProbedVersions>, Status> {
        let request = request.into_inner();
        self.run(request.leader.clone(), move |store, _| {
            let copies = open_all(disk_at(store, &request.disk)?, &request)?;
            Ok(v1::ProbedVersions { copies: copies.iter().map(available).collect() })
        })
        .await
    }

    async fn reinstate(&self, request: Request<v1::CopyCuts>) -> Result<Response<v1::RecoveryStepDone>, Status> {
        let request = request.into_inner();
        self.run(request.leader.clone(), move |store, _| {
            let disk = disk_at(store, &request.disk)?;
            store.reinstate(disk, &open_all(disk, &request)?).map(|()| v1::RecoveryStepDone {})
        })
        .await
    }

    async fn finish(&self, request: Request<v1::FinishRecovery>) -> Result<Response<v1::RecoveryStepDone>, Status> {
        let v1::FinishRecovery { leader, disks } = request.into_inner();
        self.run(leader, move |store, epoch| {
            disks.iter().try_for_each(|disk| disk_at(store, disk)?.set_epoch(epoch))?;
            Ok(v1::RecoveryStepDone {})
        })
        .await
    }
}
