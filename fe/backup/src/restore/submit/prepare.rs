//! Reads a snapshot's description and plans its restore. It changes nothing, except to record damage that it finds.

use super::donors::{Donors, cluster_hash};
use super::properties::Options;
use super::request::{Archived, RestoreRequest, Target, no_info};
use super::select::{Selected, SelectedView};
use super::{leftovers, plan, readers, select, sizes, warnings};
use crate::context::Context;
use crate::repository::details;
use crate::repository::findings::Findings;
use crate::submit::simulate;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::repositories::{numbered, within};
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::cluster_recovery::{Provenance, RECOVERS_CLUSTER};
use coffer_fe_meta::catalog::database::{Database, portable};
use coffer_fe_meta::catalog::job::{RestoreOptions, RestoreTarget, RestoreView, TransferPlan};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::{Command, NewRestore};
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::state::State;
use coffer_fe_schema::placement::Places;
use coffer_fe_schema::properties::REPLICATION_NUM;
use coffer_proto::ids::DbId;
use coffer_repo::archive::{Located, Point};
use coffer_repo::{
    Content, Listed, LostPartitions, ManifestRef, SnapshotId, SnapshotInfo, SnapshotMeta, SnapshotSummary, ViewSummary,
};
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::time::Duration;

/// Assumed duration of a restore. Dynamic partitions that would expire within this time are kept.
const ASSUMED_DURATION_MS: u64 = 86_400_000;

/// A planned restore, ready to be proposed or shown by EXPLAIN.
pub struct Prepared {
    pub new: NewRestore,
    pub(super) open: coffer_repo::Repository,
    /// Command that creates the target database first, if it is missing. `new.db` is then valid only in `catalog`.
    pub new_database: Option<Command>,
    /// The copy of the catalog that the plan is based on, including the new database.
    pub catalog: State,
    /// The size of each snapshot tablet; `None` if unknown, in which case `new.bytes` is an estimate.
    pub sizes: Option<sizes::Sizes>,
    /// How many of `new.bytes` the backends can probably hard-link from local replicas instead of downloading.
    pub reusable: u64,
}

impl Prepared {
    /// The time of the last change that the job takes from the archive, if it uses one.
    pub fn archived_until_ms(&self) -> Option<u64> {
        Some(Point::parse(self.new.manifests.first()?)?.at_ms)
    }

    /// Fails if the state machine would refuse the job.
    pub fn check(&self) -> Result<()> {
        let command = Command::CreateRestore(self.new.clone());
        feature_version::check(&self.catalog, &command)?;
        simulate(&mut self.catalog.clone(), &command).map(drop)
    }
}

/// Plans the restore and checks it against the catalog and the backends.
pub async fn prepare(context: &Context, request: RestoreRequest<'_>) -> Result<Prepared> {
    load(context, request).await?.plan(context)
}

/// A request with everything that its plan needs from the repository.
#[derive(Clone)]
pub(crate) struct Loaded<'a> {
    pub(super) request: RestoreRequest<'a>,
    open: coffer_repo::Repository,
    info: SnapshotInfo,
    /// The database's properties in the snapshot.
    saved: BTreeMap<String, String>,
    /// All definitions, if the statement asks for the whole database at a time.
    past: Option<SnapshotMeta>,
    selected: Vec<Selected>,
    selected_views: Vec<SelectedView>,
    listing: Option<sizes::Listing>,
}

pub(crate) async fn load<'a>(context: &Context, mut request: RestoreRequest<'a>) -> Result<Loaded<'a>> {
    let (repository, mut findings) = (request.repository.clone(), Findings::default());
    let open = match request.open.take() {
        Some(open) => open,
        None => within("the repository", context.open(&repository))
            .await
            .map_err(|error| no_info(request.snapshot.label(), &error))?,
    };
    let loaded = load_from(open.clone(), &context.config, request, &mut findings).boxed().await;
    findings.record(context, &repository, &open).boxed().await?;
    loaded
}

/// Like [`load`], but only reads.
pub(crate) async fn load_from<'a>(
    open: coffer_repo::Repository,
    config: &Config,
    mut request: RestoreRequest<'a>,
    findings: &mut Findings,
) -> Result<Loaded<'a>> {
    let listed = request.listed.take();
    let (located, archive) =
        request.archived.take().map(|Archived { located, points, state }| (located, (points, state))).unzip();
    let RestoreRequest { ref repository, ref snapshot, ref mut warnings, objects, source, is_whole_past, .. } = request;
    let label = snapshot.label();
    let SnapshotMetadata { info, meta, listed } = read(&open, snapshot, listed, findings).await?.advanced(located);
    check_source(&info, label, source)?;
    select::check_whole(&lost_partitions(listed.as_ref()), objects, label)?;
    let saved = saved_properties(listed, warnings);
    warnings.extend(select::nothing_excluded(&meta, objects, label));
    let past = is_whole_past.then(|| meta.clone());
    let (mut selected, selected_views) = select::select(meta, objects, label)?;
    selected.iter_mut().for_each(|one| one.without_rows = info.content == Content::MetadataOnly);
    let partitions = selected.iter().flat_map(|one| &one.table.partitions);
    config.check_job_tablets(partitions.map(|partition| partition.tablets.len()).sum())?;
    let timeout = Duration::from_millis(Timeouts::current().repository_ms);
    let listing = sizes::list(&open, &info, &selected, timeout).await;
    if let Some(damage) = damage_in(&open, listing.as_ref().err()).await? {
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
    Ok(Loaded { request, open, info, saved, past, selected, selected_views, listing })
}

impl Loaded<'_> {
    /// Plans against the current catalog and backends. Makes no request.
    pub(crate) fn plan(self, context: &Context) -> Result<Prepared> {
        let Loaded { request, open, info, saved, past, selected, selected_views, listing } = self;
        let RestoreRequest { repository, snapshot, target, objects, options, mut warnings, is_recovery, .. } = request;
        let (label, sizes) = (snapshot.label(), listing.as_ref().map(sizes::by_tablet));
        let mut catalog = context.meta.view(State::clone);
        let target = if is_recovery { target.refreshed(&catalog) } else { target };
        let (db, new_database) = target_database(&mut catalog, target, saved, options.mirror, &mut warnings)?;
        let database = catalog.databases.get(&db).ok_or_else(|| Error::not_found("the database was dropped"))?;
        warnings.extend(yielding_backup(&catalog, db, label)?);
        warnings.extend(past.iter().flat_map(|past| leftovers::warnings(past, objects, &selected, database, &options)));
        let reported = |tablet, backend| context.backends.tablet_stat(tablet, backend);
        let transfer = (catalog.rules >= feature_version::STANDBY).then(|| TransferPlan {
            pack_prefix: info.pack_prefix.clone(),
            source_cluster: cluster_hash(&info.cluster_id),
            ..TransferPlan::default()
        });
        let reusing = transfer.as_ref().filter(|_| !options.force_download);
        let donors =
            reusing.map(|plan| Donors::find(&catalog, database, &selected, plan, &reported)).unwrap_or_default();
        let backends = catalog.backends.values().filter(|backend| !backend.decommissioned).count();
        let places = &mut Places::living(&catalog, |backend| context.backends.disk_space(backend));
        let cluster = &mut plan::Cluster { places, backends, donors: &donors };
        let targets = plan::targets_in(selected.clone(), database, &options, cluster)?;
        let wanted = Wanted { from: &info.database, tables: &selected, views: &selected_views, is_recovery };
        let Planned { targets, views, mut after } =
            planned(&catalog, database, &wanted, targets, &options, &mut warnings)?;
        after.transfer = transfer.map(|plan| TransferPlan {
            readers: listing.map(|listing| readers::choose(&targets, &listing, &donors)).unwrap_or_default(),
            donors: donors.first_tablets(),
            ..plan
        });
        let (all, shares) = match &sizes {
            Some(sizes) => {
                let mut shares = sizes::shares(&targets, sizes);
                let all = sizes::sum(&shares);
                for (backend, linked) in donors.reusable(&targets, sizes, &reported) {
                    shares.entry(backend).and_modify(|share| share.bytes -= linked);
                }
                sizes::check_room(&context.backends, &shares)?;
                (all, shares)
            }
            None => (sizes::estimate(&targets, &info.totals), BTreeMap::new()),
        };
        let reusable = if sizes.is_some() { all.bytes - sizes::sum(&shares).bytes } else { 0 };
        let new = NewRestore {
            db,
            label: label.to_owned(),
            timestamp: snapshot.timestamp().to_owned(),
            repository: repository.id,
            objects: describe(&info, &selected, &selected_views)?,
            properties: with_replicas(with_provenance(request.properties, is_recovery.then_some(&info)), &targets),
            timeout_s: options.timeout_s,
            targets,
            views,
            manifests: info.manifests.iter().map(|part| part.name.clone()).collect(),
            bytes: all.bytes,
            files: all.files,
            shares: shares.into_iter().map(|(backend, share)| (backend, share.bytes)).collect(),
            now_ms: now_ms(),
            options: after,
            warnings,
        };
        Ok(Prepared { new, open, new_database, catalog, sizes, reusable })
    }
}

fn lost_partitions(listed: Option<&Listed>) -> LostPartitions {
    listed.and_then(|one| one.summary.as_ref()).map(SnapshotSummary::lost_partitions).unwrap_or_default()
}

/// The database's properties in the snapshot. Warns about its known damage.
fn saved_properties(listed: Option<Listed>, warnings: &mut Vec<String>) -> BTreeMap<String, String> {
    let Some(Listed { entry, summary, health, .. }) = listed else { return BTreeMap::new() };
    warnings.extend(health.damage().map(|damage| format!("snapshot {} has known damage: {damage}", entry.label)));
    summary.map(|found| portable(&found.database_properties)).unwrap_or_default()
}

/// The warning for a scheduled backup that this restore cancels.
fn yielding_backup(catalog: &State, db: DbId, label: &str) -> Result<Option<String>> {
    let job = catalog.claim_database(db, label, Claim::Restore)?.and_then(|job| catalog.backups.get(&job));
    Ok(job.map(|job| format!("the scheduled backup {} is cancelled in favour of this restore", job.label)))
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

/// Builds the RestoreObjs column of SHOW RESTORE.
fn describe(info: &SnapshotInfo, tables: &[Selected], views: &[SelectedView]) -> Result<String> {
    let tables: Vec<(String, Vec<String>)> = tables
        .iter()
        .map(|one| (one.name.clone(), one.table.partitions.iter().map(|partition| partition.name.clone()).collect()))
        .collect();
    let chosen = |name: &str| views.iter().any(|one| one.view.name == name);
    let views: Vec<&ViewSummary> = info.views.iter().filter(|view| chosen(&view.name)).collect();
    details::json(info, &tables, &views)
}

/// The database to restore into and, if it is missing, the command that creates it (already applied to `catalog`).
fn target_database(
    catalog: &mut State,
    target: Target,
    saved: BTreeMap<String, String>,
    mirror: bool,
    warnings: &mut Vec<String>,
) -> Result<(DbId, Option<Command>)> {
    match target {
        Target::Existing(db) => {
            let database = catalog.databases.get(&db).filter(|_| !mirror);
            warnings.extend(database.and_then(|database| property_warning(database, &saved)));
            Ok((db, None))
        }
        Target::Missing(name) => {
            let create = Command::Define(Definition::CreateDatabase { name: name.clone(), properties: saved });
            simulate(catalog, &create)?;
            Ok((catalog.database(&name)?.id, Some(create)))
        }
    }
}

fn with_provenance(
    properties: &BTreeMap<String, String>,
    recovered: Option<&SnapshotInfo>,
) -> BTreeMap<String, String> {
    let provenance = recovered.map(|info| Provenance {
        cluster_id: info.cluster_id.clone(),
        database_id: info.database_id,
        at_ms: info.backup_time_ms,
    });
    properties.clone().into_iter().chain(provenance.map(|from| (RECOVERS_CLUSTER.to_owned(), from.encode()))).collect()
}

/// Adds the replica count that SHOW RESTORE prints when the statement gave none.
fn with_replicas(mut properties: BTreeMap<String, String>, targets: &[RestoreTarget]) -> BTreeMap<String, String> {
    let replicas =
        |table: &Table| table.partitions.values().map(|part| part.replication_num).max().or(table.new_replicas());
    if let Some(largest) = targets.iter().filter_map(|target| replicas(&target.table)).max() {
        properties.entry(REPLICATION_NUM.to_owned()).or_insert_with(|| largest.to_string());
    }
    properties
}

/// A warning if the existing database's properties, which it keeps, differ from the snapshot's.
fn property_warning(database: &Database, saved: &BTreeMap<String, String>) -> Option<String> {
    let differing = saved.iter().filter(|(key, value)| database.properties.get(*key) != Some(value));
    let keys: Vec<&str> = differing.map(|(key, _)| key.as_str()).collect();
    (!keys.is_empty()).then(|| {
        format!(
            "database '{}' keeps its properties, which differ from the snapshot's in {}; use ALTER DATABASE to change them",
            database.name,
            keys.join(", ")
        )
    })
}

/// The tables and views to restore, and the options (`after`) that the job applies at commit.
struct Planned {
    targets: Vec<RestoreTarget>,
    views: Vec<RestoreView>,
    after: RestoreOptions,
}

struct Wanted<'a> {
    /// Name of the snapshot's database.
    from: &'a str,
    tables: &'a [Selected],
    views: &'a [SelectedView],
    is_recovery: bool,
}

fn planned(
    state: &State,
    database: &Database,
    wanted: &Wanted<'_>,
    mut targets: Vec<RestoreTarget>,
    options: &Options,
    warnings: &mut Vec<String>,
) -> Result<Planned> {
    // RESTORE ALL DATABASES chose this database while it was empty, which may be minutes ago.
    if wanted.is_recovery && database.tables.len() + database.views.len() > 0 {
        return Err(Error::conflict("a table or view was created in it meanwhile, so it is left alone"));
    }
    let mut after = RestoreOptions {
        allow_load: options.allow_load,
        clean_partitions: options.clean_partitions,
        recycle: true,
        settles: true,
        mirror: options.mirror,
        purge: options.purge_replaced,
        ..RestoreOptions::default()
    };
    warnings.extend(warnings::about(wanted.tables, &targets, database, options));
    if !options.mirror && !wanted.is_recovery {
        let now = now_ms();
        let ends = now.saturating_add(options.timeout_s.saturating_mul(1_000).min(ASSUMED_DURATION_MS));
        after.reserves = warnings::reserve_periods(&mut targets, database, &[now, ends], warnings);
    }
    let staying = plan::staying(database, options);
    let mut views = plan::plan_views(wanted.views.to_vec(), wanted.from, &staying, options.overwrite)?;
    views.iter_mut().for_each(|restored| restored.replaces = database.view(&restored.view.name).is_some());
    if options.clean_tables {
        after.drop_tables = warnings::dropped_tables(database, &targets);
        after.drop_views = warnings::dropped_views(database, &views);
        let names = after.drop_views.iter().filter_map(|view| database.views.get(view));
        warnings.extend(names.map(|view| format!("clean_tables: view '{}' will be dropped", view.name)));
    }
    if !wanted.is_recovery {
        warnings.extend(view_warnings(state, database, &views, wanted, &after));
    }
    Ok(Planned { targets, views, after })
}

/// Warnings for restored views whose dependencies will be missing or different.
fn view_warnings(
    state: &State,
    database: &Database,
    views: &[RestoreView],
    wanted: &Wanted<'_>,
    after: &RestoreOptions,
) -> Vec<String> {
    let stays = |db: &str, name: &str| {
        let found = state.find_database(db);
        let table = found.and_then(|database| database.table(name)).map(|table| table.id);
        let id = table.or_else(|| found?.view(name).map(|view| view.id));
        id.is_some_and(|id| !after.drop_tables.contains(&id) && !after.drop_views.contains(&id))
    };
    let tables = wanted.tables.iter().map(|one| (one.table.name.as_str(), one.name.as_str()));
    let brought = tables.chain(wanted.views.iter().map(|one| (one.view.name.as_str(), one.name.as_str())));
    warnings::about_views(views, brought.collect(), &database.name, &stays)
}

/// Returns `error` if it shows damage. Fails if the repository is unmounted, because every object then seems to be missing.
async fn damage_in<'e>(open: &coffer_repo::Repository, error: Option<&'e Error>) -> Result<Option<&'e Error>> {
    let Some(damage) = error.filter(|error| sizes::is_damage(error)) else { return Ok(None) };
    within("the repository", open.check_there()).await.map(|()| Some(damage))
}

/// The error from reading the first of a snapshot's manifest parts that is damaged.
async fn damaged_manifest(open: &coffer_repo::Repository, snapshot: &SnapshotId) -> Result<Option<Error>> {
    for part in within("the repository", open.read_info(snapshot)).await?.manifests {
        match within("the repository", Box::pin(sizes::read_part(open, snapshot, &part.name))).await {
            Err(error) if damage_in(open, Some(&error)).await?.is_some() => return Ok(Some(error)),
            read => drop(read?),
        }
    }
    Ok(None)
}

struct SnapshotMetadata {
    info: SnapshotInfo,
    meta: SnapshotMeta,
    listed: Option<Listed>,
}

impl SnapshotMetadata {
    /// Describes a state in the archive as a snapshot whose only manifest part is that point.
    fn advanced(mut self, archived: Option<Located>) -> SnapshotMetadata {
        let Some(Located { point: Some(point), meta, database, properties, .. }) = archived else { return self };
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
        if let Some((summary, properties)) =
            self.listed.as_mut().and_then(|listed| listed.summary.as_mut()).zip(properties)
        {
            summary.database_properties = properties;
        }
        SnapshotMetadata { meta, ..self }
    }
}

async fn read(
    open: &coffer_repo::Repository,
    snapshot: &SnapshotId,
    mut listed: Option<Listed>,
    findings: &mut Findings,
) -> Result<SnapshotMetadata> {
    let reading = async {
        let info = open.read_info(snapshot).await?;
        let meta = open.read_meta(&info).await;
        if let Some(damage) = damage_in(open, meta.as_ref().err()).await? {
            findings.add_damaged_snapshot(snapshot, damage);
        }
        let meta = meta?;
        if listed.is_none() {
            let of_label = open.summaries(vec![info.label.clone()]).await?;
            listed = of_label.into_iter().find(|one| one.entry.timestamp == info.timestamp);
        }
        Ok::<_, Error>(SnapshotMetadata { info, meta, listed })
    };
    within("the repository", reading).await.map_err(|error| no_info(snapshot.label(), &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::properties;
    use coffer_fe_meta::fixtures::{database, table};

    #[test]
    fn a_cluster_recovery_leaves_alone_a_database_that_has_gained_a_table() {
        let options = properties::read(&BTreeMap::new(), 86_400).unwrap();
        let is_planned = |tables, is_recovery| {
            let wanted = Wanted { from: "d", tables: &[], views: &[], is_recovery };
            planned(&State::default(), &database(tables), &wanted, Vec::new(), &options, &mut Vec::new()).is_ok()
        };
        assert!(is_planned(Vec::new(), true) && is_planned(vec![table("t", &["t"])], false));
        assert!(!is_planned(vec![table("t", &["t"])], true));
    }
}
