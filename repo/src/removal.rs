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
//! Another cluster may be backing up under the same label and second. Its parts name its own packs and its meta their prefix: they
//! are left to it.

use crate::checksum::Checksum;
use crate::info::{SnapshotInfo, parse_json, to_json_within};
use crate::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::meta::{MAX_META_BYTES, SnapshotMeta};
use crate::repository::Repository;
use crate::{FORMAT_VERSION, SNAPSHOT_VERSION};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes, read_all};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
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

/// `__drop_`: what must be known to go on after a crash.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Note {
    format: u32,
    label: String,
    timestamp: String,
    /// Of the jobs that wrote the snapshot; one, unless two clusters were at it.
    pack_prefixes: Vec<String>,
    /// Objects of the snapshot that name no pack below these.
    #[serde(default)]
    objects: BTreeSet<String>,
}

/// What is to be removed.
#[derive(Debug, Default)]
struct Plan {
    /// Objects in the folder of the label, the note apart.
    infos: Vec<SnapshotObject>,
    others: Vec<SnapshotObject>,
    note: Option<SnapshotObject>,
    /// Names of `others` that only the info or the note shows to belong to the snapshot.
    named: BTreeSet<String>,
    /// Jobs whose packs all belong to the snapshot.
    own: BTreeSet<PackPrefix>,
    /// Packs of other jobs that it names.
    foreign: BTreeSet<PackId>,
    /// Packs that stay.
    shared: BTreeSet<PackId>,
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
        let mut plan = self.plan_removal(snapshot, now_ms).await?;
        self.find_shared(snapshot, &mut plan).await?;
        let note = self.write_note(snapshot, &plan).await?;
        self.remove_infos(snapshot, &plan, &note, in_use).await?;
        self.remove_packs(&plan).await?;
        let parts = plan.others.iter().map(|object| self.layout.snapshot_object(snapshot.label(), &object.name()));
        self.delete_all(parts.collect()).await?;
        self.delete_all(vec![self.layout.snapshot_object(snapshot.label(), &note.name())]).await?;
        // What is not mounted looks removed.
        self.check_there().await?;
        Ok(Removed { shared_packs: plan.shared.len() })
    }

    async fn plan_removal(&self, snapshot: &SnapshotId, now_ms: u64) -> Result<Plan> {
        let mut plan = Plan::default();
        for (object, _) in self.folder(snapshot.label()).await? {
            if object.timestamp != snapshot.timestamp() {
                continue;
            }
            match object.kind {
                ObjectKind::Info => plan.infos.push(object),
                ObjectKind::Drop => plan.note = Some(object),
                ObjectKind::Manifest(_) | ObjectKind::Meta => plan.others.push(object),
            }
        }
        check_droppable(snapshot, &plan, now_ms)?;
        for object in &plan.infos {
            match self.read_info_object(snapshot, object).await {
                Ok(info) => {
                    plan.own.insert(info.pack_prefix.parse()?);
                    plan.named.extend(info.manifests.into_iter().map(|part| part.name).chain([info.meta.name]));
                }
                // A damaged info cannot be restored, but it can be dropped: its parts say which packs it had.
                Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(object) = &plan.note {
            let path = self.layout.snapshot_object(snapshot.label(), &object.name());
            match read_all(&*self.store, &path, MAX_NOTE_BYTES).await {
                Ok(bytes) => {
                    let note: Note = parse_json(&bytes, &path, FORMAT_VERSION)?;
                    plan.named.extend(note.objects);
                    for prefix in &note.pack_prefixes {
                        plan.own.insert(prefix.parse()?);
                    }
                }
                Err(error) if error.kind() == ErrorKind::NotFound => plan.note = None,
                Err(error) => return Err(error).context(|| format!("read '{path}'")),
            }
        }
        self.find_own(snapshot, &mut plan).await?;
        Ok(plan)
    }

    /// Leave parts and metas of other jobs out of the plan, and add the packs that the rest names.
    async fn find_own(&self, snapshot: &SnapshotId, plan: &mut Plan) -> Result<()> {
        // The info was damaged, or never written.
        let takes_all = plan.own.is_empty();
        for object in std::mem::take(&mut plan.others) {
            let name = object.name();
            let is_named = plan.named.remove(&name) || takes_all;
            let told = match is_part(&object) {
                true => self.packs_of_part(snapshot, &name, None).await.map(|packs| (packs, is_named)),
                false if is_named => Ok((BTreeSet::new(), true)),
                false => self.is_meta_of(snapshot, &name, &plan.own).await.map(|is_own| (BTreeSet::new(), is_own)),
            };
            let (packs, is_own) = match told {
                // What a damaged part named is found below the prefix of its job.
                Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => {
                    (BTreeSet::new(), true)
                }
                told => told?,
            };
            if takes_all {
                plan.own.extend(packs.iter().map(PackId::prefix));
            }
            let (own, foreign): (Vec<PackId>, _) =
                packs.into_iter().partition(|pack| plan.own.contains(&pack.prefix()));
            if own.is_empty() {
                if !is_own {
                    continue;
                }
                plan.named.insert(name);
            }
            plan.foreign.extend(foreign);
            plan.others.push(object);
        }
        Ok(())
    }

    /// Whether a meta is of one of these jobs, or does not say of which.
    async fn is_meta_of(&self, snapshot: &SnapshotId, name: &str, jobs: &BTreeSet<PackPrefix>) -> Result<bool> {
        let path = self.layout.snapshot_object(snapshot.label(), name);
        let bytes = read_all(&*self.store, &path, MAX_META_BYTES).await.context(|| format!("read '{path}'"))?;
        let meta: SnapshotMeta = parse_json(&bytes, &path, SNAPSHOT_VERSION)?;
        Ok(meta.pack_prefix.parse().ok().is_none_or(|prefix| jobs.contains(&prefix)))
    }

    /// What other snapshots name of the packs in question.
    async fn find_shared(&self, snapshot: &SnapshotId, plan: &mut Plan) -> Result<()> {
        let mut prefixes: BTreeSet<PackPrefix> = plan.foreign.iter().map(PackId::prefix).collect();
        prefixes.extend(&plan.own);
        if prefixes.is_empty() {
            return Ok(());
        }
        let others = self.infos_but(snapshot).await?;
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

    /// Every info of the repository but those of `snapshot`. One listing for each label, none of packs.
    async fn infos_but(&self, snapshot: &SnapshotId) -> Result<Vec<(SnapshotId, SnapshotObject)>> {
        let repository = self.clone();
        let of_label = move |label: String| {
            let repository = repository.clone();
            async move {
                let objects = repository.folder(&label).await?.into_iter().map(|(object, _)| object);
                let infos = objects.filter(|object| object.kind == ObjectKind::Info);
                infos.map(|object| Ok((SnapshotId::new(&label, &object.timestamp)?, object))).collect()
            }
            .boxed()
        };
        let mut found = self.gather(self.labels().await?.into_iter().map(of_label)).await?;
        found.retain(|(id, _)| id != snapshot);
        Ok(found)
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
            match self.packs_of_part(id, part, Some(prefixes)).await {
                Ok(found) => shared.extend(found),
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

    async fn packs_of_part(
        &self,
        snapshot: &SnapshotId,
        name: &str,
        below: Option<&BTreeSet<PackPrefix>>,
    ) -> Result<BTreeSet<PackId>> {
        let mut reader = self.manifest(snapshot, name).await?;
        let mut packs = BTreeSet::new();
        while let Some(tablet) = reader.next().await? {
            for file in tablet.files() {
                let pack = file.pack_id()?;
                if below.is_none_or(|prefixes| prefixes.contains(&pack.prefix())) {
                    packs.insert(pack);
                }
            }
        }
        Ok(packs)
    }

    async fn write_note(&self, snapshot: &SnapshotId, plan: &Plan) -> Result<SnapshotObject> {
        if let Some(note) = &plan.note {
            return Ok(note.clone());
        }
        let note = Note {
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
        Ok(object)
    }

    async fn remove_infos(
        &self,
        snapshot: &SnapshotId,
        plan: &Plan,
        note: &SnapshotObject,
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
        self.delete_all(vec![path(note)]).await?;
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

    async fn delete_all(&self, paths: Vec<String>) -> Result<()> {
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
fn check_droppable(snapshot: &SnapshotId, plan: &Plan, now_ms: u64) -> Result<()> {
    if !plan.infos.is_empty() || plan.note.is_some() {
        return Ok(());
    }
    if plan.others.is_empty() {
        return Err(Error::not_found(format!("snapshot {snapshot} does not exist")));
    }
    let long_ago = crate::layout::timestamp_text(now_ms.saturating_sub(ABANDONED_MS));
    if snapshot.timestamp() < long_ago.as_str() {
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
