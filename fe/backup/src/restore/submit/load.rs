//! Reads what the plan of a restore needs from the repository, and records damage that it finds.

use super::later_changes::Extent;
use super::mirror::Contents;
use super::request::{Archived, RestoreRequest, no_info, summaries, unreadable};
use super::select::{Selected, SelectedView};
use super::{select, sizes};
use crate::context::Context;
use crate::damage::shown_by;
use crate::manifest_index::Index;
use crate::repository::findings::Findings;
use crate::repository::wrong_rows;
use coffer_fe_cluster::repositories::{numbered, within};
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::database::{STANDBY_OWNER, portable};
use coffer_fe_meta::catalog::migration::FOR_MIGRATION;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Objects;
use coffer_repo::archive::Located;
use coffer_repo::{
    Content, Listed, LostPartitions, ManifestRef, SnapshotId, SnapshotInfo, SnapshotMeta, SnapshotSummary, ViewSummary,
};
use futures::FutureExt;
use futures::future::join;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// A request with everything that its plan needs from the repository.
#[derive(Clone)]
pub(crate) struct Loaded<'a> {
    pub(super) request: RestoreRequest<'a>,
    pub(super) open: coffer_repo::Repository,
    pub(super) info: SnapshotInfo,
    /// The database's properties in the snapshot.
    pub(super) saved: BTreeMap<String, String>,
    /// The stored properties that record whether another cluster takes the writes.
    pub(crate) role: BTreeMap<String, String>,
    /// Set for a standby.
    pub(super) contents: Option<Contents>,
    /// All definitions, if the statement asks for the whole database at a time.
    pub(super) past: Option<SnapshotMeta>,
    pub(super) extent: Extent,
    pub(super) selected: Vec<Selected>,
    pub(super) selected_views: Vec<SelectedView>,
    pub(super) listing: Option<sizes::Listing>,
    /// The records of a small snapshot, which the job need not read again.
    pub(super) index: Option<Arc<Index>>,
}

pub(crate) async fn load<'a>(context: &Context, mut request: RestoreRequest<'a>) -> Result<Loaded<'a>> {
    let (repository, mut findings) = (request.repository.clone(), Findings::default());
    let open = match request.open.take() {
        Some(open) => open,
        None => within("the repository", context.open(&repository))
            .await
            .map_err(|error| no_info(request.snapshot.label(), &error))?,
    };
    let loading = load_from(open.clone(), context, request, &mut findings).boxed();
    let (loaded, marks) = join(loading, wrong_rows::all_marks(&open).boxed()).await;
    findings.record(context, &repository, &open).boxed().await?;
    let mut loaded = loaded?;
    if !marks.is_ok_and(|marks| marks.found.is_empty() && marks.unreadable.is_none()) {
        wrong_rows::warn_if_marked(context, &open, &loaded.info, &mut loaded.request.warnings).await?;
    }
    if loaded.contents.is_some() {
        // A new leader must not take the standby's tablets for lost.
        context.live_backends().await;
    }
    Ok(loaded)
}

/// Like [`load`], but only reads.
pub(crate) async fn load_from<'a>(
    open: coffer_repo::Repository,
    context: &Context,
    mut request: RestoreRequest<'a>,
    findings: &mut Findings,
) -> Result<Loaded<'a>> {
    let (listed, info) = (request.listed.take(), request.info.take());
    let (located, archive) =
        request.archived.take().map(|Archived { located, points, state }| (located, (points, state))).unzip();
    let RestoreRequest { ref repository, ref snapshot, ref mut warnings, objects, source, is_whole_past, .. } = request;
    let label = snapshot.label();
    let is_pass = request.options.mirror && request.properties.contains_key(STANDBY_OWNER);
    let archived_properties = located.as_ref().filter(|one| one.point.is_some()).and_then(|one| one.properties.clone());
    let reading = async {
        let SnapshotMetadata { info, meta } = read(&open, snapshot, info, findings).await?.advanced(located);
        check_source(&info, label, source)?;
        let (unexcluded, past) = (select::nothing_excluded(&meta, objects, label), is_whole_past.then(|| meta.clone()));
        let selection = select_within_limit(context, &info, meta, objects, request.tablets);
        let sizes = match &selection {
            Ok((selected, _)) if !is_pass || info.content != Content::All => {
                let timeout = Duration::from_millis(Timeouts::current().repository_ms);
                Some(sizes::list_and_index(&open, &info, selected, timeout).await)
            }
            _ => None,
        };
        Ok::<_, Error>((info, unexcluded, past, selection, sizes))
    };
    let (read, listed) = join(reading.boxed(), listed.unwrap_or_else(|| summaries(&open, label))).await;
    let (info, unexcluded, past, selection, sizes) = read?;
    let listed = listed.map_err(|error| unreadable(label, &error))?;
    let mut listed = listed.into_iter().find(|one| one.entry.timestamp == snapshot.timestamp());
    if let Some((summary, properties)) = listed.as_mut().and_then(|one| one.summary.as_mut()).zip(archived_properties) {
        summary.database_properties = properties;
    }
    // A lost partition explains better than the selection why a table is missing.
    select::check_whole(&lost_partitions(listed.as_ref()), objects, label)?;
    let (selected, selected_views) = selection?;
    let extent = Extent {
        is_partial: listed.iter().flat_map(|listed| &listed.summary).any(|summary| summary.partial),
        is_archived: archive.is_some(),
    };
    let role = stored_properties(listed, warnings);
    context.meta.view(|state| wrong_rows::warn_if_known(state, &info, warnings));
    warnings.extend(unexcluded);
    let (mut contents, mut index) = (None, None);
    let listing = match sizes {
        Some(sizes) => sizes.map(|(listing, read)| {
            index = read.map(Arc::new);
            listing
        }),
        None => {
            let reading = Contents::read(&open, &info, &selected, role.get(FOR_MIGRATION).map(String::as_str));
            within("the repository", reading.boxed()).await.map(|(found, listing)| {
                contents = Some(found);
                Some(listing)
            })
        }
    };
    if let Some(damage) = shown_by(&open, snapshot, listing.as_ref().err()).await? {
        match archive {
            None => findings.add_damaged_snapshot(snapshot, damage),
            // The cause is either a record of the archive, or a manifest of the snapshot that the archive continues.
            Some((mut points, state)) => {
                if let Some(damage) = damaged_manifest(&open, snapshot).await? {
                    points.add_unreadable_snapshot(snapshot.clone(), damage.message());
                    findings.add_replay(&state, repository.id, points);
                    return Err(damage);
                }
            }
        }
    }
    let listing = listing.map_err(numbered)?;
    Ok(Loaded {
        request,
        open,
        info,
        saved: portable(&role),
        role,
        contents,
        past,
        extent,
        selected,
        selected_views,
        listing,
        index,
    })
}

/// The tables and views to restore. Fails if they have too many tablets for one job.
fn select_within_limit(
    context: &Context,
    info: &SnapshotInfo,
    meta: SnapshotMeta,
    objects: &Objects,
    tablets: Option<&HashSet<u64>>,
) -> Result<(Vec<Selected>, Vec<SelectedView>)> {
    let (mut selected, views) = select::select(meta, objects, &info.label)?;
    tablets.into_iter().for_each(|tablets| select::keep_tablets(&mut selected, tablets));
    selected.iter_mut().for_each(|one| one.without_rows = info.content == Content::MetadataOnly);
    let partitions = selected.iter().flat_map(|one| &one.table.partitions);
    context.config.check_job_tablets(partitions.map(|partition| partition.tablets.len()).sum())?;
    Ok((selected, views))
}

fn lost_partitions(listed: Option<&Listed>) -> LostPartitions {
    listed.and_then(|one| one.summary.as_ref()).map(SnapshotSummary::lost_partitions).unwrap_or_default()
}

/// The database's properties in the snapshot. Warns about its known damage.
fn stored_properties(listed: Option<Listed>, warnings: &mut Vec<String>) -> BTreeMap<String, String> {
    let Some(Listed { entry, summary, health, .. }) = listed else { return BTreeMap::new() };
    warnings.extend(health.damage().map(|damage| format!("snapshot {} has known damage: {damage}", entry.label)));
    summary.map(|found| found.database_properties).unwrap_or_default()
}

/// Refuses a global snapshot, and a snapshot of another database than `source`.
fn check_source(info: &SnapshotInfo, label: &str, source: Option<&str>) -> Result<()> {
    if info.is_global() {
        return Err(Error::invalid(format!("snapshot {label} is a global snapshot; use RESTORE GLOBAL SNAPSHOT")));
    }
    if let Some(source) = source.filter(|source| *source != info.database) {
        return Err(Error::invalid(format!(
            "snapshot {label} is a backup of database '{}', not of '{source}'",
            info.database
        )));
    }
    Ok(())
}

/// The error from reading the first of a snapshot's manifest parts that is damaged.
async fn damaged_manifest(open: &coffer_repo::Repository, snapshot: &SnapshotId) -> Result<Option<Error>> {
    for part in within("the repository", open.read_info(snapshot)).await?.manifests {
        match within("the repository", Box::pin(sizes::read_part(open, snapshot, &part.name))).await {
            Err(error) if shown_by(open, snapshot, Some(&error)).await?.is_some() => return Ok(Some(error)),
            read => drop(read?),
        }
    }
    Ok(None)
}

struct SnapshotMetadata {
    info: SnapshotInfo,
    meta: SnapshotMeta,
}

impl SnapshotMetadata {
    /// Describes a state in the archive as a snapshot whose only manifest part is that point.
    fn advanced(mut self, archived: Option<Located>) -> SnapshotMetadata {
        let Some(Located { point: Some(point), meta, database, .. }) = archived else { return self };
        let (bytes, tablets) = (self.info.manifests.iter().map(|part| part.bytes).sum(), self.info.totals.tablets);
        self.info = SnapshotInfo {
            database,
            backup_time_ms: point.at_ms,
            views: meta.views.iter().map(|view| ViewSummary { id: view.id, name: view.name.clone() }).collect(),
            manifests: vec![ManifestRef { name: point.to_string(), bytes, tablets }],
            // Local files are then reused only by hash: the backup history does not prove who wrote the later versions.
            pack_prefix: String::new(),
            ..self.info
        };
        SnapshotMetadata { meta, ..self }
    }
}

async fn read(
    open: &coffer_repo::Repository,
    snapshot: &SnapshotId,
    info: Option<Box<SnapshotInfo>>,
    findings: &mut Findings,
) -> Result<SnapshotMetadata> {
    let label = snapshot.label();
    let info = match info {
        Some(info) => *info,
        None => within("the repository", open.read_info(snapshot)).await.map_err(|error| no_info(label, &error))?,
    };
    let meta = within("the repository", findings.read_meta(open, &info)).await;
    Ok(SnapshotMetadata { meta: meta.map_err(|error| unreadable(label, &error))?, info })
}
