//! The `Origins` service: tells the leader what tablets were restored from.

use crate::tablet::TabletStore;
use crate::transfer::blocking;
use coffer_proto::v1::origins_server::Origins;
use coffer_proto::{status, v1};
use std::sync::Arc;
use tonic::{Request, Response, Status};

pub(crate) struct OriginsService(pub(crate) Arc<TabletStore>);

#[tonic::async_trait]
impl Origins for OriginsService {
    async fn list(&self, request: Request<v1::ListOrigins>) -> Result<Response<v1::TabletOrigins>, Status> {
        let (store, ids) = (Arc::clone(&self.0), request.into_inner().tablet_ids);
        let list = move || {
            let mut reply = v1::TabletOrigins::default();
            reply.tablets.extend(ids.into_iter().filter_map(|id| origin(&store, id)));
            Ok(reply)
        };
        blocking("list origins", list).await.map(Response::new).map_err(|error| status::to_status(&error))
    }
}

fn origin(store: &TabletStore, tablet_id: u64) -> Option<v1::TabletOrigin> {
    let (meta, replaced) = store.tablet(tablet_id)?.with_replaced();
    let provenance = meta.provenance.as_deref();
    let mut origin = v1::TabletOrigin::default();
    origin.tablet_id = tablet_id;
    // An overwrite may already have replaced the rows that the archive lacks.
    origin.bytes = meta.files().chain(replaced.iter().flat_map(|rowset| &rowset.files)).map(|file| file.bytes).sum();
    origin.source_key = provenance.and_then(|known| known.source_key);
    origin.digest = provenance.and_then(|known| known.record_digest).map(|digest| digest.to_string());
    Some(origin)
}
