//! The `Versions` service: uploads the files of recent commits to the archive, and describes a tablet with its history.
//!
//! An upload keeps no state. If it fails, its packs stay unused until their segment is deleted.

use crate::config::Config;
use crate::tablet::{Pin, TabletStore, meta, past};
use crate::transfer::{blocking, open_known, source};
use coffer_proto::v1::versions_server::Versions;
use coffer_proto::{status, v1};
use coffer_repo::body::{entries, packed_bytes};
use coffer_repo::plan::{DEFAULT_TARGET_BYTES, PackPlan};
use coffer_repo::{PackBody, PackFile, PackId, PackPrefix, Repository, TabletRecord};
use coffer_stdx::{Error, ErrorKind, Result};
use prost::Message;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Maximum packs that a backend uploads to archives at once.
const UPLOADS: usize = 4;
/// The number of folders over which a segment's packs are spread.
const LANES: u8 = 16;

pub(crate) struct VersionsService {
    store: Arc<TabletStore>,
    config: Arc<Config>,
    uploads: Semaphore,
}

/// The tablets that have something to archive, with their files pinned, and those that cannot be archived from here.
#[derive(Default)]
struct Pinned {
    tablets: Vec<(TabletRecord, Pin)>,
    failures: Vec<v1::TabletFailure>,
}

impl VersionsService {
    pub(crate) fn new(store: Arc<TabletStore>, config: Arc<Config>) -> VersionsService {
        VersionsService { store, config, uploads: Semaphore::new(UPLOADS) }
    }

    /// Files are checked as they are sent. Only if one fails are they checked first, to tell the tablets apart.
    async fn upload(&self, work: v1::ArchiveVersions) -> Result<v1::VersionsArchived> {
        match self.attempt(&work, false).await {
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => {
                self.attempt(&work, true).await
            }
            outcome => outcome,
        }
    }

    async fn attempt(&self, work: &v1::ArchiveVersions, checks_first: bool) -> Result<v1::VersionsArchived> {
        let (store, spans) = (Arc::clone(&self.store), work.tablets.clone());
        let Pinned { mut tablets, failures } =
            blocking("archived versions", move || Ok(pin(&store, &spans, checks_first))).await?;
        let (mut records, mut files) = (Vec::new(), Vec::new());
        for (tablet, pin) in &mut tablets {
            for file in tablet.rowsets.iter_mut().flat_map(|rowset| &mut rowset.files) {
                files.push(PackFile {
                    path: pin.tablet().file_path(&file.name),
                    bytes: file.length,
                    checksum: file.checksum()?,
                });
                records.push(file);
            }
        }
        if !files.is_empty() {
            let (repository, segment) =
                (open_known(&self.config, work.storage.as_ref(), &work.repository).await?, work.segment.parse()?);
            for some in PackPlan::new(files.iter().map(|file| file.bytes), DEFAULT_TARGET_BYTES).packs.chunks(UPLOADS) {
                let packs: Vec<Vec<PackFile>> =
                    some.iter().map(|pack| pack.iter().map(|at| files[*at].clone()).collect()).collect();
                let uploads: Vec<_> = packs.iter().map(|pack| self.put(&repository, segment, pack)).collect();
                for ((id, pack), positions) in
                    futures::future::try_join_all(uploads).await?.iter().zip(&packs).zip(some)
                {
                    for (blob, at) in entries(pack).iter().zip(positions) {
                        (records[*at].pack, records[*at].offset) = (id.encode(), blob.offset);
                    }
                }
            }
        }
        Ok(v1::VersionsArchived {
            records: tablets.iter().map(|(tablet, _)| tablet.encode_to_vec().into()).collect(),
            failures,
        })
    }

    async fn put(&self, repository: &Repository, segment: PackPrefix, files: &[PackFile]) -> Result<PackId> {
        let _permit = self.uploads.acquire().await.map_err(|error| Error::bug(error.to_string()))?;
        let id = PackId::archived(segment, rand::random::<u8>() % LANES);
        repository
            .put_pack_unchecked(&id, PackBody::new(files.to_vec(), |_| ()), packed_bytes(files))
            .await
            .map(|()| id)
    }
}

fn pin(store: &TabletStore, spans: &[v1::TabletSpan], checks_files: bool) -> Pinned {
    let pin_one = |span: &v1::TabletSpan| {
        let tablet = store.find(span.tablet_id)?;
        let (meta, pin) = tablet.pin_commits(span.first, span.last, span.whole)?;
        meta.files().filter(|_| checks_files).try_for_each(|file| tablet.verify(file))?;
        Ok((source::plan(&meta, None)?, pin))
    };
    let mut pinned = Pinned::default();
    for span in spans {
        match pin_one(span) {
            Ok((record, _)) if record.rowsets.is_empty() && record.deletes.is_empty() => {}
            Ok(tablet) => pinned.tablets.push(tablet),
            Err(error) => pinned
                .failures
                .push(v1::TabletFailure { tablet_id: span.tablet_id, error: Some(status::to_wire(&error)) }),
        }
    }
    pinned
}

#[tonic::async_trait]
impl Versions for VersionsService {
    async fn archive(&self, request: Request<v1::ArchiveVersions>) -> Result<Response<v1::VersionsArchived>, Status> {
        self.upload(request.into_inner()).await.map(Response::new).map_err(|error| status::to_status(&error))
    }

    async fn describe(&self, request: Request<v1::DescribeTablet>) -> Result<Response<v1::TabletVersions>, Status> {
        let (store, id) = (Arc::clone(&self.store), request.into_inner().tablet_id);
        let describe = move || {
            let (meta, mut replaced) = store.find(id)?.with_replaced();
            let is_needed = past::needed(&meta, &replaced, past::oldest_version(&meta, &replaced));
            replaced.retain(is_needed);
            Ok(v1::TabletVersions { meta: meta.encode()?.into(), replaced: meta::encode(&replaced)?.into() })
        };
        blocking("describe a tablet", describe).await.map(Response::new).map_err(|error| status::to_status(&error))
    }
}
