//! Repeated uploads to the archive.

use super::*;
use crate::transfer::archive::VersionsService;
use coffer_proto::v1::versions_server::Versions;
use coffer_repo::{PackId, TabletRecord};
use prost::Message;

#[tokio::test]
async fn a_repeated_request_stores_only_the_files_that_its_segment_lacks() {
    let backend = Backend::new().await;
    backend.load_three();
    let service = VersionsService::new(backend.ctx.store.clone(), backend.ctx.config.clone());
    let packs = async |segment: &str, last: u64| -> Vec<PackId> {
        let work = v1::ArchiveVersions {
            storage: Some(backend.storage()),
            repository: NAME.to_owned(),
            segment: segment.to_owned(),
            tablets: vec![v1::TabletSpan { tablet_id: 10, first: 1, last, whole: false }],
        };
        let reply = service.archive(tonic::Request::new(work)).await.unwrap().into_inner();
        TabletRecord::decode(&reply.records[0][..]).unwrap().files().map(|file| file.pack_id().unwrap()).collect()
    };
    let (first, longer) = (packs(PREFIX, 2).await, packs(PREFIX, 3).await);
    assert!(longer[0] == first[0] && longer[1] != first[0]);
    assert_eq!(packs(PREFIX, 3).await, longer);
    assert_ne!(packs("0123456789abcdef", 2).await, first);

    Repository::open(backend.store(), NAME).await.unwrap().delete_pack(&first[0]).await.unwrap();
    let again = packs(PREFIX, 3).await;
    assert!(again[0] != first[0] && again[1] == longer[1]);
}
