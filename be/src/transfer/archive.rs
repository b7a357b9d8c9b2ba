//! The `Versions` service: uploads the files of recent commits to the archive, and describes a tablet with its history.
//!
//! A repeated request takes the files that this process has already stored from their packs. Packs that no record
//! names stay until their segment is deleted.

mod continued;
mod sent;

use crate::config::Config;
use crate::sync;
use crate::tablet::{Pin, TabletStore, meta, past};
use crate::transfer::{blocking, open_known, source};
use coffer_proto::v1::continuations_server::Continuations;
use coffer_proto::v1::versions_server::Versions;
use coffer_proto::{status, v1};
use coffer_repo::body::{entries, packed_bytes};
use coffer_repo::plan::{DEFAULT_TARGET_BYTES, PackPlan};
use coffer_repo::{Checksum, PackBody, PackFile, PackId, PackPrefix, Repository, TabletRecord};
use coffer_stdx::{ErrorKind, Result};
use futures::future::{join_all, try_join_all};
use prost::Message;
use sent::{Location, Sent};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Maximum packs that a backend uploads to archives at once.
const UPLOADS: usize = 4;
/// A pack of up to this size does not count, so that it does not wait for the backlog of another database.
const SMALL_PACK_BYTES: u64 = 4 << 20;
/// Maximum packs of earlier requests that are looked up at once.
const LOOKUPS: usize = 32;
/// The number of folders over which a segment's packs are spread.
const LANES: u8 = 16;

pub(crate) struct VersionsService {
    store: Arc<TabletStore>,
    config: Arc<Config>,
    uploads: Semaphore,
    sent: Mutex<Sent>,
}

struct Upload {
    file: PackFile,
    /// Identifies the file, its tablet and its segment.
    key: Checksum,
}

/// By [`Upload::key`].
type Locations = BTreeMap<Checksum, Location>;

/// The tablets that have something to archive, with their files pinned, and those that cannot be archived from here.
#[derive(Default)]
struct Pinned {
    tablets: Vec<(TabletRecord, Pin)>,
    failures: Vec<v1::TabletFailure>,
    continued: Vec<u64>,
}

impl VersionsService {
    pub(crate) fn new(store: Arc<TabletStore>, config: Arc<Config>) -> VersionsService {
        VersionsService { store, config, uploads: Semaphore::new(UPLOADS), sent: Mutex::default() }
    }

    /// Files are checked as they are sent. Only if one fails are they checked first, to tell the tablets apart.
    async fn upload(&self, work: v1::ArchiveVersions, archived: HashMap<u64, u64>) -> Result<v1::ContinuedArchived> {
        match self.attempt(&work, archived.clone(), false).await {
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => {
                self.attempt(&work, archived, true).await
            }
            outcome => outcome,
        }
    }

    async fn attempt(
        &self,
        work: &v1::ArchiveVersions,
        archived: HashMap<u64, u64>,
        checks_first: bool,
    ) -> Result<v1::ContinuedArchived> {
        let (store, spans) = (Arc::clone(&self.store), work.tablets.clone());
        let Pinned { mut tablets, failures, continued } =
            blocking("archived versions", move || Ok(pin(&store, &spans, &archived, checks_first))).await?;
        let (mut records, mut files) = (Vec::new(), Vec::new());
        for (tablet, pin) in &mut tablets {
            for file in tablet.rowsets.iter_mut().flat_map(|rowset| &mut rowset.files) {
                let (path, checksum) = (pin.tablet().file_path(&file.name), file.checksum()?);
                let key = format!("{}/{}/{}/{checksum}", work.segment, tablet.tablet_id, file.name);
                files.push(Upload {
                    file: PackFile { path, bytes: file.length, checksum },
                    key: Checksum::of(key.as_bytes()),
                });
                records.push(file);
            }
        }
        if !files.is_empty() {
            let (repository, segment) =
                (open_known(&self.config, work.storage.as_ref(), &work.repository).await?, work.segment.parse()?);
            let locations = self.store_files(&repository, segment, &files).await?;
            for (record, upload) in records.into_iter().zip(&files) {
                let location = locations[&upload.key];
                (record.pack, record.offset) = (location.pack.encode(), location.offset);
            }
        }
        let records = tablets.iter().map(|(tablet, _)| tablet.encode_to_vec().into()).collect();
        let mut reply = v1::ContinuedArchived::default();
        (reply.archived, reply.continued) = (Some(v1::VersionsArchived { records, failures }), continued);
        Ok(reply)
    }

    async fn store_files(&self, repository: &Repository, segment: PackPrefix, files: &[Upload]) -> Result<Locations> {
        let mut locations = self.already_stored(repository, files).await?;
        let new: Vec<&Upload> = files.iter().filter(|upload| !locations.contains_key(&upload.key)).collect();
        let plan = PackPlan::new(new.iter().map(|upload| upload.file.bytes), DEFAULT_TARGET_BYTES);
        for some in plan.packs.chunks(UPLOADS) {
            let packs: Vec<Vec<&Upload>> = some.iter().map(|pack| pack.iter().map(|at| new[*at]).collect()).collect();
            let uploads: Vec<_> = packs.iter().map(|pack| self.put(repository, segment, pack)).collect();
            // One failure must not cancel the others, which might be stored without being remembered.
            for stored in join_all(uploads).await {
                locations.extend(stored?);
            }
        }
        Ok(locations)
    }

    /// The files that earlier requests stored, in packs that are still there.
    async fn already_stored(&self, repository: &Repository, files: &[Upload]) -> Result<Locations> {
        let mut known: Locations =
            files.iter().filter_map(|upload| Some((upload.key, sync::lock(&self.sent).get(&upload.key)?))).collect();
        let mut packs: BTreeSet<_> = known.values().map(|location| (location.pack, location.pack_bytes)).collect();
        for some in Vec::from_iter(packs.clone()).chunks(LOOKUPS) {
            let lookups: Vec<_> = some.iter().map(|(id, bytes)| repository.has_pack(id, *bytes)).collect();
            for (exists, pack) in try_join_all(lookups).await?.into_iter().zip(some) {
                if !exists {
                    packs.remove(pack);
                }
            }
        }
        known.retain(|_, location| packs.contains(&(location.pack, location.pack_bytes)));
        Ok(self.remember(known))
    }

    async fn put(&self, repository: &Repository, segment: PackPrefix, uploads: &[&Upload]) -> Result<Locations> {
        let files: Vec<PackFile> = uploads.iter().map(|upload| upload.file.clone()).collect();
        let (pack, pack_bytes) = (PackId::archived(segment, rand::random::<u8>() % LANES), packed_bytes(&files));
        let _permit = if pack_bytes > SMALL_PACK_BYTES { self.uploads.acquire().await.ok() } else { None };
        let blobs = entries(&files);
        repository.put_pack_unchecked(&pack, PackBody::new(files, |_| ()), pack_bytes).await?;
        let locations = blobs.iter().map(|blob| Location { pack, pack_bytes, offset: blob.offset });
        Ok(self.remember(uploads.iter().map(|upload| upload.key).zip(locations).collect()))
    }

    fn remember(&self, locations: Locations) -> Locations {
        let mut sent = sync::lock(&self.sent);
        locations.iter().for_each(|(key, location)| sent.insert(*key, *location));
        locations
    }
}

fn pin(store: &TabletStore, spans: &[v1::TabletSpan], archived: &HashMap<u64, u64>, checks_files: bool) -> Pinned {
    let mut pinned = Pinned::default();
    let mut pin_one = |span: &v1::TabletSpan| {
        let tablet = store.find(span.tablet_id)?;
        let (mut meta, pin) = tablet.pin_commits(span.first, span.last, span.whole)?;
        let is_continued =
            archived.get(&span.tablet_id).is_some_and(|version| continued::remove_up_to(&mut meta, *version));
        meta.files().filter(|_| checks_files).try_for_each(|file| tablet.verify(file))?;
        let record = source::plan(&meta, None)?;
        pinned.continued.extend(is_continued.then_some(span.tablet_id));
        Ok((record, pin))
    };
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
        let reply =
            self.upload(request.into_inner(), HashMap::new()).await.map_err(|error| status::to_status(&error))?;
        Ok(Response::new(reply.archived.unwrap_or_default()))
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

#[tonic::async_trait]
impl Continuations for VersionsService {
    async fn archive(&self, request: Request<v1::ArchiveContinued>) -> Result<Response<v1::ContinuedArchived>, Status> {
        let v1::ArchiveContinued { work, archived_versions, .. } = request.into_inner();
        let reply = self.upload(work.unwrap_or_default(), archived_versions).await;
        reply.map(Response::new).map_err(|error| status::to_status(&error))
    }
}
