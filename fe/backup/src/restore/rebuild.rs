//! The step that a restore of lost tablets adds to COMMIT: each backend gives the restored files to the tablets that lack them.

use crate::context::Context;
use crate::job_context::gone;
use coffer_fe_cluster::backends::Replica;
use coffer_fe_meta::catalog::lost_tablets::Rebuild;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, JobId, PartitionId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::upkeep_client::UpkeepClient;
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::time::Duration;

/// The wait for the report that lets queries find the rebuilt tablets.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const REPORT_POLL: Duration = Duration::from_millis(50);

/// Does nothing for an ordinary restore.
pub(super) async fn run(context: &Context, id: JobId, backend: BackendId) -> Result<()> {
    let state = context.meta.view(State::clone);
    let Some(rebuilds) = state.extensions().lost.rebuilds.get(&id) else { return Ok(()) };
    let job = state.restores.get(&id).ok_or_else(|| gone(id))?;
    let by_tablet: BTreeMap<TabletId, &Rebuild> = rebuilds.iter().map(|rebuild| (rebuild.source, rebuild)).collect();
    let mut requests: BTreeMap<PartitionId, v1::RebuildTablets> = BTreeMap::new();
    for (source, partition, restored) in
        job.restored_tablets().filter(|(.., tablet)| job.replicas(tablet).contains(&backend))
    {
        let rebuild =
            by_tablet.get(&source).ok_or_else(|| Error::bug(format!("job {id} has no plan for tablet {source}")))?;
        let (_, table) = state.table_by_id(job.db, rebuild.table).ok_or_else(|| gone(id))?;
        let visible = table.partitions.get(&rebuild.partition).ok_or_else(|| gone(id))?.visible_version;
        let is_back = |backend: &BackendId| matches!(context.backends.replica(rebuild.tablet, *backend), Replica::At(at) if at >= visible);
        if !rebuild.is_exact && state.backends.keys().any(is_back) {
            return Err(Error::invalid(format!(
                "tablet {} has a replica again; repeat the statement for any other tablets",
                rebuild.tablet
            )));
        }
        let request = requests.entry(rebuild.partition).or_default();
        if request.tablets.is_empty() {
            (request.table_id, request.partition_id) = (rebuild.table.0, rebuild.partition.0);
            request.schema =
                serde_json::to_string(&table.schema).map_err(|error| Error::bug(format!("write schema: {error}")))?;
            request.lineage = state.recovery.lineage(rebuild.partition).map(Into::into);
        }
        let mut tablet = v1::RebuildTablet::default();
        (tablet.tablet_id, tablet.version) = (rebuild.new_id.0, rebuild.version);
        tablet.restored_id = (partition.visible_version > FIRST_VERSION).then_some(restored.id.0);
        request.tablets.push(tablet);
    }
    let mut unreported: Vec<v1::RebuildTablet> =
        requests.values().flat_map(|request| request.tablets.clone()).collect();
    for request in requests.into_values() {
        let call = async |channel| UpkeepClient::new(channel).rebuild(request).await;
        context.backends.call(&context.backend(backend)?, call).await?;
    }
    let reported = async {
        loop {
            unreported.retain(|one| !matches!(context.backends.replica(TabletId(one.tablet_id), backend), Replica::At(at) if at >= one.version));
            if unreported.is_empty() {
                return;
            }
            tokio::time::sleep(REPORT_POLL).await;
        }
    };
    let late = |_| Error::unavailable(format!("backend {backend} has not reported the rebuilt tablets"));
    tokio::time::timeout(REPORT_TIMEOUT, reported).await.map_err(late)
}
