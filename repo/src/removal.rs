//! Removing a complete snapshot.
//!
//! 1. A note, `__drop_`, says which packs the snapshot's job wrote. 2. The info goes: from here on there is no snapshot.
//! 3. Packs go that nothing else refers to. 4. Manifest parts, meta, and last the note.
//!
//! A crash leaves a note with whatever is left, and dropping the snapshot again goes on from there: what is shared is
//! found again, as the parts are removed after the packs. Nothing of another snapshot is ever removed: packs that another
//! info or its manifests name stay, and when one that might be restored cannot be read, nothing is removed at all. What
//! somebody else removes at the same time is taken for removed.
//!
//! Another cluster may use the same label and second; [`crate::ownership`] decides which objects are the snapshot's.

use crate::FORMAT_VERSION;
use crate::checksum::Checksum;
use crate::info::{DropMarker, SnapshotInfo, to_json_within};
use crate::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::ownership::{self, Owned, Owner, Surveyed};
use crate::repository::Repository;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes, read_all};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// What an unfinished job left may be dropped after so long: no job runs that long.
const ABANDONED_MS: u64 = 7 * 86_400_000;
/// Largest note.
const MAX_NOTE_BYTES: u64 = 1 << 20;
/// Reads of other snapshots, and deletes, at a time.
const PARALLEL: usize = 16;

/// What a removal did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Removed {
    /// Packs that stay because other snapshots refer to them.
    pub shared_packs: usize,
}

/// What is to be removed.
#[derive(Debug, Default)]
struct Plan {
    /// Objects in the folder of the label, the note apart.
    infos: Vec<SnapshotObject>,
    others: Vec<SnapshotObject>,
    /// Drop markers of earlier attempts.
    markers: Vec<SnapshotObject>,
    /// Names of `others` that only the info or the note shows to belong to the snapshot.
    named: BTreeSet<String>,
    /// Jobs whose packs all belong to the snapshot.
    own: BTreeSet<PackPrefix>,
    /// Packs of other jobs that it names.
    foreign: BTreeSet<PackId>,
    /// Packs that stay.
    shared: BTreeSet<PackId>,
}

impl Plan {
    fn of(owned: Owned<'_>) -> Plan {
        let mut plan = Plan { own: owned.jobs, ..Plan::default() };
        for Surveyed { object, evidence, .. } in owned.objects {
            match object.kind {
                ObjectKind::Info => plan.infos.push(object.clone()),
                ObjectKind::Drop => plan.markers.push(object.clone()),
                ObjectKind::Manifest(_) | ObjectKind::Meta => {
                    if !evidence.packs.iter().any(|pack| plan.own.contains(&pack.prefix())) {
                        plan.named.insert(object.name());
                    }
                    plan.foreign.extend(evidence.packs.iter().filter(|pack| !plan.own.contains(&pack.prefix())));
                    plan.others.push(object.clone());
                }
            }
        }
        plan
    }
}

impl Repository {
    /// Remove a snapshot with everything that only it refers to. `in_use` is asked once the info is gone; when it
    /// refuses, the info is put back and nothing is lost. Repeating it after a failure goes on.
    pub async fn remove_snapshot(
        &self,
        snapshot: &SnapshotId,
        now_ms: u64,
        in_use: &(dyn Fn() -> Result<()> + Send + Sync),
    ) -> Result<Removed> {
        let folder = self.survey(snapshot).await?;
        let expired =
            snapshot.timestamp() < crate::layout::timestamp_text(now_ms.saturating_sub(ABANDONED_MS)).as_str();
        check_droppable(snapshot, &folder, expired)?;
        let mut plan = Plan::of(ownership::decide(&folder, Owner::Snapshot { expired }));
        self.find_shared(snapshot, &mut plan).await?;
        let marker = self.write_marker(snapshot, &plan).await?;
        self.remove_infos(snapshot, &plan, marker.as_ref(), in_use).await?;
        self.remove_packs(&plan).await?;
        plan.markers.extend(marker);
        for objects in [&plan.others, &plan.markers] {
            let paths = objects.iter().map(|object| self.layout.snapshot_object(snapshot.label(), &object.name()));
            self.delete_all(paths.collect()).await?;
        }
        // What is not mounted looks removed.
        self.check_there().await?;
        Ok(Removed { shared_packs: plan.shared.len() })
    }

    /// What other snapshots name of the packs in question.
    async fn find_shared(&self, snapshot: &SnapshotId, plan: &mut Plan) -> Result<()> {
        let mut prefixes: BTreeSet<PackPrefix> = plan.foreign.iter().map(PackId::prefix).collect();
        prefixes.extend(&plan.own);
        if prefixes.is_empty() {
            return Ok(());
        }
        let mut others = self.all_infos().await?;
        others.retain(|(id, object)| id != snapshot || !plan.infos.contains(object));
        let mut reads: Vec<BoxFuture<'_, Result<Vec<PackId>>>> = Vec::with_capacity(others.len());
        for (id, object) in &others {
            reads.push(Box::pin(self.shared_with(id, object, &prefixes)));
        }
        let mut reads = stream::iter(reads).buffer_unordered(PARALLEL);
        while let Some(shared) = reads.try_next().await? {
            plan.shared.extend(shared);
        }
        Ok(())
    }

    /// The packs below `prefixes` that the manifests of a snapshot name.
    async fn shared_with(
        &self,
        id: &SnapshotId,
        object: &SnapshotObject,
        prefixes: &BTreeSet<PackPrefix>,
    ) -> Result<Vec<PackId>> {
        let doubt = || format!("what snapshot {id} refers to cannot be told, so nothing is removed");
        let (parts, is_whole): (Vec<String>, _) = match self.read_info_object(id, object).await {
            Ok(info) if !may_share(&info, prefixes)? => return Ok(Vec::new()),
            Ok(info) => (info.manifests.into_iter().map(|part| part.name).collect(), true),
            // It cannot be restored, and must not keep all others from being dropped. What its parts name stays for a rescue.
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                let objects = self.folder(id.label()).await?.into_iter().map(|(object, _)| object);
                let parts = objects.filter(|object| is_part(object) && object.timestamp == id.timestamp());
                (parts.map(|part| part.name()).collect(), false)
            }
            // It was dropped a moment ago, or never was.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error).context(doubt),
        };
        let mut shared = BTreeSet::new();
        for part in &parts {
            match self.evidence_of_part(id, part).await {
                Ok(found) => shared.extend(found.packs.into_iter().filter(|pack| prefixes.contains(&pack.prefix()))),
                Err(error) if error.kind() == ErrorKind::Corrupt && !is_whole => {}
                // It is being dropped, when its info is gone as well.
                Err(error) if error.kind() == ErrorKind::NotFound && !self.has(id, object).await? => {
                    return Ok(Vec::new());
                }
                Err(error) => return Err(error).context(doubt),
            }
        }
        Ok(shared.into_iter().collect())
    }

    /// Whether an object of a snapshot is still there.
    async fn has(&self, id: &SnapshotId, object: &SnapshotObject) -> Result<bool> {
        let path = self.layout.snapshot_object(id.label(), &object.name());
        match self.store.stat(&path).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error).context(|| format!("look for '{path}'")),
        }
    }

    /// Returns the marker if it is new. None is needed when only the info is deleted.
    async fn write_marker(&self, snapshot: &SnapshotId, plan: &Plan) -> Result<Option<SnapshotObject>> {
        if plan.own.is_empty() && plan.others.is_empty() {
            return Ok(None);
        }
        let note = DropMarker {
            format: FORMAT_VERSION,
            label: snapshot.label().to_owned(),
            timestamp: snapshot.timestamp().to_owned(),
            pack_prefixes: plan.own.iter().map(PackPrefix::to_string).collect(),
            objects: plan.named.clone(),
        };
        let bytes = to_json_within(&note, MAX_NOTE_BYTES, "the note of a removal")?;
        let (timestamp, checksum) = (snapshot.timestamp().to_owned(), Checksum::of(&bytes));
        let object = SnapshotObject { timestamp, kind: ObjectKind::Drop, checksum };
        let path = self.layout.snapshot_object(snapshot.label(), &object.name());
        let put = self.store.put(&path, from_bytes(bytes), PutOptions::default()).await;
        put.context(|| format!("write '{path}'"))?;
        Ok(Some(object).filter(|object| !plan.markers.contains(object)))
    }

    async fn remove_infos(
        &self,
        snapshot: &SnapshotId,
        plan: &Plan,
        marker: Option<&SnapshotObject>,
        in_use: &(dyn Fn() -> Result<()> + Send + Sync),
    ) -> Result<()> {
        let path = |object: &SnapshotObject| self.layout.snapshot_object(snapshot.label(), &object.name());
        let mut kept = Vec::new();
        for object in &plan.infos {
            let path = path(object);
            let bytes = match read_all(&*self.store, &path, crate::info::MAX_INFO_BYTES).await {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                read => read.context(|| format!("read '{path}'"))?,
            };
            kept.push((path.clone(), bytes));
            self.store.delete(&path, false).await.context(|| format!("delete '{path}'"))?;
        }
        let Err(refusal) = in_use() else { return Ok(()) };
        for (path, bytes) in kept {
            let put = self.store.put(&path, from_bytes(bytes), PutOptions::default()).await;
            put.context(|| format!("put '{path}' back"))?;
        }
        self.delete_all(Vec::from_iter(marker.map(path))).await?;
        Err(refusal)
    }

    async fn remove_packs(&self, plan: &Plan) -> Result<()> {
        let mut kept: BTreeMap<PackPrefix, BTreeSet<PackId>> = BTreeMap::new();
        for pack in &plan.shared {
            kept.entry(pack.prefix()).or_default().insert(*pack);
        }
        for prefix in &plan.own {
            let folder = self.layout.job_packs(prefix);
            let Some(kept) = kept.get(prefix) else {
                self.store.delete(&folder, true).await.context(|| format!("delete packs below '{folder}'"))?;
                continue;
            };
            let mut unwanted = Vec::new();
            let mut listed = self.store.list(&folder).await.context(|| format!("list '{folder}'"))?;
            while let Some(object) = listed.try_next().await.context(|| format!("list '{folder}'"))? {
                if self.layout.parse_pack(&object.path).is_none_or(|pack| !kept.contains(&pack)) {
                    unwanted.push(object.path);
                }
            }
            self.delete_all(unwanted).await?;
        }
        let foreign = plan.foreign.iter().filter(|pack| !plan.shared.contains(pack));
        self.delete_all(foreign.map(|pack| self.layout.pack(pack)).collect()).await
    }

    pub(crate) async fn delete_all(&self, paths: Vec<String>) -> Result<()> {
        let mut deletes: Vec<BoxFuture<'_, Result<()>>> = Vec::with_capacity(paths.len());
        for path in paths {
            deletes.push(Box::pin(async move {
                self.store.delete(&path, false).await.context(|| format!("delete '{path}'"))
            }));
        }
        stream::iter(deletes).buffer_unordered(PARALLEL).try_collect().await
    }
}

fn is_part(object: &SnapshotObject) -> bool {
    matches!(object.kind, ObjectKind::Manifest(_))
}

/// Without info or note it may be a backup that another cluster is taking just now.
fn check_droppable(snapshot: &SnapshotId, folder: &[Surveyed], expired: bool) -> Result<()> {
    if folder.is_empty() {
        return Err(Error::not_found(format!("snapshot {snapshot} does not exist")));
    }
    if expired || folder.iter().any(Surveyed::is_root) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "snapshot {snapshot} is not complete: a backup of this or another cluster may be writing it; wait for it or cancel \
         it. What nobody completes can be dropped {} days later",
        ABANDONED_MS / 86_400_000
    )))
}

/// Whether a snapshot may name packs of these jobs.
fn may_share(info: &SnapshotInfo, prefixes: &BTreeSet<PackPrefix>) -> Result<bool> {
    if prefixes.contains(&info.pack_prefix.parse::<PackPrefix>()?) {
        return Ok(true);
    }
    let Some(shared) = &info.shared_prefixes else { return Ok(true) };
    Ok(shared.iter().any(|prefix| prefixes.iter().any(|wanted| wanted.to_string() == *prefix)))
}
