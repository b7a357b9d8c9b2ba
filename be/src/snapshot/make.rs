//! Makes snapshots: hard links to a tablet's files at exactly one version, and a copy of that version's meta.
//!
//! Tablets are linked in groups into `.tmp` bundles (see `bundle`). Then, once per data directory, the file system is
//! synced, the bundles are renamed and it is synced again. An fsync per tablet would cost more than all the links
//! together. A crash leaves `.tmp` directories, which are removed with the job, and complete bundles, which the retried
//! task reuses. A running task of the same job is stopped first (see `agent::queue`).
//!
//! A tablet that cannot be linked (missing, stale, compacted past the version, or with a file of the wrong size) is
//! reported and does not stop the others; the leader picks another replica for it. A missing or wrongly sized file
//! marks its tablet bad, as in a scan or scrub, so that it is repaired.

use crate::snapshot::bundle::{self, Bundle, Size, TabletSnapshot, TempBundle, Writer};
use crate::snapshot::{RunId, commit, deleted};
use crate::tablet::{Disk, TabletStore};
use crate::task::blocking;
use crate::task::context::TaskContext;
use coffer_proto::status::to_wire;
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::error::Context;
use coffer_stdx::fsx::Batch;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

/// Tablets linked by one blocking call, into one bundle for each data directory.
const TABLETS_PER_BUNDLE: usize = 64;
/// Maximum concurrent blocking calls.
const MAX_BLOCKING_CALLS: usize = 4;

pub async fn run(ctx: &TaskContext, work: v1::MakeSnapshot) -> Result<Output> {
    ctx.check()?;
    let v1::MakeSnapshot { job_id: job, mut tablets } = work;
    let mut asked = tablets.clone();
    let earlier = earlier_snapshots(ctx, job, &tablets).await?;
    let mut made: Vec<(u64, Size)> = earlier.values().map(|snapshot| (snapshot.tablet(), snapshot.size())).collect();
    tablets.retain(|tablet| !earlier.contains_key(&tablet.tablet_id));
    tablets.sort_unstable_by_key(|tablet| tablet.tablet_id);

    let run = RunId::new();
    let chunks: Vec<Vec<v1::TabletVersion>> = tablets.chunks(TABLETS_PER_BUNDLE).map(<[_]>::to_vec).collect();
    let linked: Vec<Linked> = stream::iter(chunks)
        .map(|tablets| link_all(ctx, job, &run, tablets))
        .buffer_unordered(MAX_BLOCKING_CALLS)
        .try_collect()
        .await?;
    ctx.check()?;
    let mut batches: BTreeMap<PathBuf, Batch> = BTreeMap::new();
    let mut failures = Vec::new();
    for linked in linked {
        made.extend(linked.made);
        for (root, bundle) in linked.bundles {
            batches.entry(root).or_default().rename(&bundle.tmp, &bundle.path);
        }
        for (tablet_id, error) in linked.failures {
            tracing::warn!(tablet = tablet_id, %error, "snapshot of a tablet failed");
            failures.push(v1::TabletFailure { tablet_id, error: Some(to_wire(&error)) });
        }
    }
    commit(batches).await?;
    made.sort_unstable_by_key(|(tablet, _)| *tablet);
    for (tablet, size) in &made {
        tracing::debug!(tablet, bytes = size.bytes, "a tablet is in the snapshot");
    }
    asked.retain(|tablet| made.binary_search_by_key(&tablet.tablet_id, |(id, _)| *id).is_ok());
    let reader = ctx.clone();
    // A failure to check for remaining rows must not fail the backup, so assume that some rows remain.
    let all_deleted = blocking(move || deleted::all_deleted(&reader, &asked)).await.unwrap_or_else(|error| {
        tracing::warn!(job, %error, "cannot tell whether DELETEs left any rows in a snapshot");
        false
    });
    Ok(Output::Snapshot(v1::SnapshotMade { all_deleted, ..snapshot_summary(&made, failures) }))
}

fn snapshot_summary(made: &[(u64, Size)], failures: Vec<v1::TabletFailure>) -> v1::SnapshotMade {
    let mut sum = Size::default();
    made.iter().for_each(|(_, size)| sum += *size);
    let size = |(tablet_id, size): &(u64, Size)| {
        let Size { files, bytes, rows } = *size;
        v1::TabletSize { tablet_id: *tablet_id, files, bytes, rows }
    };
    v1::SnapshotMade {
        files: sum.files,
        bytes: sum.bytes,
        rows: sum.rows,
        failures,
        sizes: made.iter().map(size).collect(),
        all_deleted: false,
    }
}

#[derive(Default)]
struct Linked {
    /// The ids and sizes of the linked tablets.
    made: Vec<(u64, Size)>,
    failures: Vec<(u64, Error)>,
    /// The written bundles, each with its data directory.
    bundles: Vec<(PathBuf, TempBundle)>,
}

/// The tablet snapshots that an earlier run of this task made. A bundle that is invalid or has a tablet at another
/// version is removed, so that its tablets are linked again.
async fn earlier_snapshots(
    ctx: &TaskContext,
    job: u64,
    tablets: &[v1::TabletVersion],
) -> Result<HashMap<u64, TabletSnapshot>> {
    let wanted: HashMap<u64, u64> = tablets.iter().map(|tablet| (tablet.tablet_id, tablet.version)).collect();
    let store = Arc::clone(&ctx.store);
    let find = move || {
        let mut found = HashMap::new();
        let ids: Vec<u64> = wanted.keys().copied().collect();
        for bundle in bundle::bundles(&store, job, &ids)? {
            match check(&bundle, &wanted) {
                Ok(snapshots) => found.extend(snapshots.into_iter().map(|snapshot| (snapshot.tablet(), snapshot))),
                Err(error) => {
                    tracing::warn!(job, bundle = %bundle.dir().display(), %error, "snapshots are made again");
                    fsx::remove(bundle.dir())?;
                }
            }
        }
        Ok(found)
    };
    let found = tokio::task::spawn_blocking(find).await;
    found.map_err(|error| Error::bug(format!("earlier snapshots of job {job}: {error}")))?
}

/// The bundle's snapshots of the `wanted` tablets (id to version). Fails if one is unreadable or at another version.
fn check(bundle: &Bundle, wanted: &HashMap<u64, u64>) -> Result<Vec<TabletSnapshot>> {
    let mut found = Vec::new();
    for snapshot in bundle.snapshots()? {
        let Some(version) = wanted.get(&snapshot.tablet()) else { continue };
        if snapshot.meta()?.version != *version {
            return Err(Error::conflict(format!(
                "tablet {} is there at version {}, not {version}",
                snapshot.tablet(),
                snapshot.version()
            )));
        }
        found.push(snapshot);
    }
    Ok(found)
}

async fn link_all(ctx: &TaskContext, job: u64, run: &RunId, tablets: Vec<v1::TabletVersion>) -> Result<Linked> {
    let (ctx, run) = (ctx.clone(), run.clone());
    let all = tokio::task::spawn_blocking(move || {
        let ids = tablets.first().map_or(0, |first| first.tablet_id)..=tablets.last().map_or(0, |last| last.tablet_id);
        let mut linked = Linked::default();
        let mut writers = Writers { job, ids, run, open: BTreeMap::new() };
        for tablet in &tablets {
            ctx.check()?;
            if let Err(error) = link_one(&ctx.store, tablet, &mut writers) {
                linked.failures.push((tablet.tablet_id, error));
            }
        }
        for (root, writer) in writers.open {
            let tablets = writer.tablets();
            match writer.finish() {
                Ok(bundle) => {
                    linked.made.extend(tablets);
                    linked.bundles.push((root, bundle));
                }
                Err(error) => linked.failures.extend(tablets.map(|(tablet, _)| (tablet, error.clone()))),
            }
        }
        Ok(linked)
    });
    all.await.map_err(|error| Error::bug(format!("snapshots of job {job}: {error}")))?
}

/// The bundle writers for one group of tablets, one per data directory.
struct Writers {
    job: u64,
    /// The group's range of tablet ids.
    ids: RangeInclusive<u64>,
    run: RunId,
    open: BTreeMap<PathBuf, Writer>,
}

impl Writers {
    fn for_disk(&mut self, disk: &Disk) -> Result<&mut Writer> {
        match self.open.entry(disk.root().to_owned()) {
            Entry::Occupied(there) => Ok(there.into_mut()),
            Entry::Vacant(room) => {
                Ok(room.insert(Writer::new(&disk.layout().snapshot_job(self.job), &self.ids, &self.run)?))
            }
        }
    }
}

fn link_one(store: &TabletStore, tablet: &v1::TabletVersion, writers: &mut Writers) -> Result<()> {
    let found = store.find(tablet.tablet_id)?;
    // Pin the files until they are linked, in case compaction replaces them.
    let (meta, _pin) = found.pinned(tablet.version, |_| true)?;
    if let Err((file, error)) = writers.for_disk(found.disk())?.add(&found.dir(), &meta) {
        if let Some(file) = file.filter(|_| matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound)) {
            // Marks the tablet bad if the file is damaged; the snapshot fails either way.
            let _ = store.check_file(&found, file);
        }
        return Err(error).context(|| format!("snapshot of tablet {}", tablet.tablet_id));
    }
    Ok(())
}
