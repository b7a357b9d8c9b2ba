//! Plans a restore against the catalog and the backends.

use super::donors::{Donors, cluster_hash};
use super::later_commits::InPlace;
use super::load::{Loaded, load};
use super::mirror::Difference;
use super::properties::Options;
use super::request::{RestoreRequest, Target};
use super::select::{Selected, SelectedView};
use super::{fit, later_changes, leftovers, plan, readers, sizes, warnings};
use crate::context::Context;
use crate::repository::details;
use crate::submit::simulate;
use coffer_fe_cluster::backends::Replica;
use coffer_fe_meta::catalog::cluster_recovery::{Provenance, RECOVERS_CLUSTER};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{RestoreOptions, RestoreTarget, RestoreView, TransferPlan};
use coffer_fe_meta::catalog::migration::{self, Pass, RECOVERS_ROLE, Role};
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use coffer_fe_meta::command::{Command, Extension, MigrationChange, NewRestore, Placement};
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::state::State;
use coffer_fe_schema::placement::Places;
use coffer_fe_schema::properties::{COLOCATE_WITH, REPLICATION_NUM};
use coffer_proto::ids::{BackendId, DbId};
use coffer_repo::archive::Point;
use coffer_repo::{PartitionMeta, SnapshotInfo, ViewSummary};
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, HashSet};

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
    /// Set for a standby, where `new` has only what has changed.
    pub(super) pass: Option<Pass>,
}

impl Prepared {
    /// The time of the last change that the job takes from the archive, if it uses one.
    pub fn archived_until_ms(&self) -> Option<u64> {
        Some(Point::parse(self.new.manifests.first()?)?.at_ms)
    }

    /// Fails if the state machine would refuse the job.
    pub fn check(&self) -> Result<()> {
        let command = command(self.new.clone(), self.pass.clone());
        feature_version::check(&self.catalog, &command)?;
        simulate(&mut self.catalog.clone(), &command).map(drop)
    }
}

/// The command that starts the job.
pub(super) fn command(new: NewRestore, pass: Option<Pass>) -> Command {
    match pass {
        Some(pass) => Extension::Migration(MigrationChange::Pass { restore: Box::new(new), pass }).at(now_ms()),
        None => Command::CreateRestore(new),
    }
}

/// Plans the restore and checks it against the catalog and the backends.
pub async fn prepare(context: &Context, request: RestoreRequest<'_>) -> Result<Prepared> {
    load(context, request).await?.plan(context)
}

impl Loaded<'_> {
    /// Plans against the current catalog and backends. Makes no request.
    pub(crate) fn plan(self, context: &Context) -> Result<Prepared> {
        let Loaded { request, info, saved, role, contents, past, mut selected, selected_views, mut listing, .. } = self;
        let RestoreRequest { repository, snapshot, target, objects, options, mut warnings, is_recovery, .. } = request;
        let (label, is_migration) = (snapshot.label(), role.contains_key(migration::FOR_MIGRATION));
        let mut catalog = context.meta.view(State::clone);
        let target = if is_recovery { target.refreshed(&catalog) } else { target };
        let (db, new_database) = target_database(&mut catalog, target, saved, options.mirror, &mut warnings)?;
        let database = catalog.databases.get(&db).ok_or_else(|| Error::not_found("the database was dropped"))?;
        warnings.extend(yielding_backup(&catalog, db, label)?);
        let (cluster_id, extent) = (info.cluster_id.as_str(), self.extent);
        let source =
            later_changes::Source { objects, repository: &repository.name, snapshot: &snapshot, cluster_id, extent };
        warnings.extend(later_changes::apply(&mut selected, &catalog, database, &source, &options)?);
        warnings.extend(past.iter().flat_map(|past| leftovers::warnings(past, objects, &selected, database, &options)));
        if !is_recovery && contents.is_none() {
            warnings.extend(cutover_warning(&role, &info.database));
        }
        let backends = catalog.backends.values().filter(|backend| !backend.decommissioned).count();
        let places = &mut Places::living(&catalog, |backend| context.backends.disk_space(backend));
        let difference = contents.filter(|_| catalog.rules >= feature_version::MIGRATIONS).map(|contents| {
            let cluster = plan::Cluster { places, backends, donors: &Donors::default() };
            let found = Difference::find(&contents, &mut selected, (&catalog, database), &|old, meta| {
                may_stay(context, &cluster, &options, old, meta)
            });
            listing.iter_mut().for_each(|listing| keep_selected(listing, &selected));
            found
        });
        let (replaced, groups) =
            difference.as_ref().map_or((database, BTreeMap::new()), |found| (&found.replaced, found.groups.clone()));
        let sizes = listing.as_ref().map(sizes::by_tablet);
        let reported = |tablet, backend| context.backends.tablet_stat(tablet, backend);
        let transfer = (catalog.rules >= feature_version::STANDBY).then(|| empty_transfer(&info));
        let reusing = transfer.as_ref().filter(|_| !options.force_download);
        let donors =
            reusing.map(|plan| Donors::find(&catalog, database, &selected, plan, &reported)).unwrap_or_default();
        let cluster = &mut plan::Cluster { places, backends, donors: &donors };
        let mut targets = plan::targets_beside(groups.clone(), selected.clone(), replaced, &options, cluster)?;
        if let Some(sizes) = &sizes {
            let groups = colocation_groups(&selected, &targets, &plan::staying(replaced, &options), &groups);
            let space = space(context, &catalog, places);
            fit::spread(&mut targets, &groups, sizes, |source| donors.held(source, &reported), &space);
        }
        let wanted =
            Wanted { from: &info.database, tables: &selected, views: &selected_views, is_recovery, is_migration };
        let Planned { mut targets, mut views, mut after } =
            planned(&catalog, replaced, &wanted, targets, &options, &mut warnings)?;
        warnings.extend(InPlace::of(&catalog, database, &info, &options).warning(&selected, &targets));
        let pass = difference.map(|found| found.into_pass(database, &mut targets, &mut views, &mut after));
        after.transfer = transfer.map(|plan| TransferPlan {
            readers: listing.map(|listing| readers::choose(&targets, &listing, &donors)).unwrap_or_default(),
            donors: donors.first_tablets(),
            ..plan
        });
        let (all, shares) = match &sizes {
            Some(sizes) => checked_shares(context, &targets, sizes, donors.reusable(&targets, sizes, &reported))?,
            None => (sizes::estimate(&targets, &info.totals), BTreeMap::new()),
        };
        let reusable = if sizes.is_some() { all.bytes - sizes::sum(&shares).bytes } else { 0 };
        let properties = with_provenance(request.properties, is_recovery.then_some((&info, &role)));
        let new = NewRestore {
            db,
            label: label.to_owned(),
            timestamp: snapshot.timestamp().to_owned(),
            repository: repository.id,
            objects: describe(&info, &selected, &selected_views)?,
            properties: with_replicas(properties, &targets),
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
        Ok(Prepared { new, open: self.open, new_database, catalog, sizes, reusable, pass })
    }
}

fn empty_transfer(info: &SnapshotInfo) -> TransferPlan {
    TransferPlan {
        pack_prefix: info.pack_prefix.clone(),
        source_cluster: cluster_hash(&info.cluster_id),
        ..TransferPlan::default()
    }
}

/// The size of all replicas, and what each backend must write beyond the bytes that it can link. Fails if one has no room.
fn checked_shares(
    context: &Context,
    targets: &[RestoreTarget],
    sizes: &sizes::Sizes,
    linked: BTreeMap<BackendId, u64>,
) -> Result<(sizes::Size, BTreeMap<BackendId, sizes::Size>)> {
    let mut shares = sizes::shares(targets, sizes);
    let all = sizes::sum(&shares);
    for (backend, linked) in linked {
        shares.entry(backend).and_modify(|share| share.bytes -= linked);
    }
    sizes::check_room(&context.backends, &shares).map(|()| (all, shares))
}

/// The colocation group of each selected table. The `placed` ones have partitions that a standby keeps.
fn colocation_groups<'a>(
    selected: &'a [Selected],
    targets: &[RestoreTarget],
    staying: &Database,
    placed: &BTreeMap<String, Placement>,
) -> Vec<Option<fit::Group<'a>>> {
    let replaced = HashSet::<_>::from_iter(targets.iter().filter_map(|target| target.replaces));
    let joined = HashSet::<_>::from_iter(targets.iter().filter_map(|target| target.table.group()));
    let members = || staying.tables.values().filter(|table| !table.partitions.is_empty());
    let existing = HashSet::<_>::from_iter(members().filter_map(Table::group));
    let lasting = HashSet::<_>::from_iter(members().filter(|one| !replaced.contains(&one.id)).filter_map(Table::group));
    let group = |name: &'a String| fit::Group {
        name,
        exists: existing.contains(name.as_str()),
        is_pinned: placed.contains_key(name) || joined.contains(name.as_str()) && lasting.contains(name.as_str()),
    };
    selected.iter().map(|one| one.table.properties.get(COLOCATE_WITH).map(group)).collect()
}

fn space<'a>(context: &Context, catalog: &State, places: &'a Places) -> fit::Space<'a> {
    let room = sizes::rooms(&context.backends, catalog.backends.keys().copied().filter(|backend| places.has(*backend)));
    let mut promised = BTreeMap::<_, u64>::new();
    for (backend, bytes) in catalog.restores.values().filter(|job| !job.state.is_over()).flat_map(|job| &job.shares) {
        let sum = promised.entry(*backend).or_default();
        *sum = sum.saturating_add(*bytes);
    }
    fit::Space { room, promised, places }
}

fn keep_selected(listing: &mut sizes::Listing, selected: &[Selected]) {
    let wanted: HashSet<_> =
        selected.iter().flat_map(|one| &one.table.partitions).flat_map(|one| &one.tablets).collect();
    for part in listing {
        part.retain(|(tablet, _)| wanted.contains(tablet));
    }
}

/// The warning for a scheduled backup that this restore cancels.
fn yielding_backup(catalog: &State, db: DbId, label: &str) -> Result<Option<String>> {
    let job = catalog.claim_database(db, label, Claim::Restore)?.and_then(|job| catalog.backups.get(&job));
    Ok(job.map(|job| format!("the scheduled backup {} is cancelled in favour of this restore", job.label)))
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

/// `recovered` has the snapshot of a RESTORE ALL DATABASES, and the stored properties that record the database's role.
fn with_provenance(
    properties: &BTreeMap<String, String>,
    recovered: Option<(&SnapshotInfo, &BTreeMap<String, String>)>,
) -> BTreeMap<String, String> {
    let mut properties = properties.clone();
    if let Some((info, role)) = recovered {
        let from = Provenance {
            cluster_id: info.cluster_id.clone(),
            database_id: info.database_id,
            at_ms: info.backup_time_ms,
        };
        properties.insert(RECOVERS_CLUSTER.to_owned(), from.encode());
        properties.extend(
            migration::recovered_role(role).into_iter().map(|(key, value)| (format!("{RECOVERS_ROLE}{key}"), value)),
        );
    }
    properties
}

fn cutover_warning(stored: &BTreeMap<String, String>, database: &str) -> Option<String> {
    let (verb, target) = match Role::in_backup(stored)? {
        Role::Moved(target) => ("was", target),
        Role::Moving(target) => ("was being", target),
        _ => return None,
    };
    Some(format!(
        "database '{database}' {verb} cut over to {target}. This backup has none of the writes made there, and the restored tables take writes"
    ))
}

/// Whether a standby's partition has the wanted number of replicas, and a working one of each tablet.
fn may_stay(
    context: &Context,
    cluster: &plan::Cluster<'_>,
    options: &Options,
    old: &Partition,
    meta: &PartitionMeta,
) -> bool {
    let is_readable = |tablet: &Tablet| {
        tablet.replicas.iter().any(|backend| match context.backends.replica(tablet.id, *backend) {
            Replica::At(version) => version == old.visible_version,
            Replica::Unknown => context.backends.alive(*backend),
            Replica::Missing | Replica::Bad => false,
        })
    };
    !options.force_download
        && plan::replicas(meta, None, "", options, cluster).is_ok_and(|wanted| wanted == old.replication_num)
        && (old.visible_version == FIRST_VERSION || old.tablets.iter().all(is_readable))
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
    is_migration: bool,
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
        // A migration may bring the other database later, and tries the views when it has brought all.
        if wanted.is_migration && db != database.name {
            return true;
        }
        let found = state.find_database(db);
        let table = found.and_then(|database| database.table(name)).map(|table| table.id);
        let id = table.or_else(|| found?.view(name).map(|view| view.id));
        id.is_some_and(|id| !after.drop_tables.contains(&id) && !after.drop_views.contains(&id))
    };
    let tables = wanted.tables.iter().map(|one| (one.table.name.as_str(), one.name.as_str()));
    let brought = tables.chain(wanted.views.iter().map(|one| (one.view.name.as_str(), one.name.as_str())));
    warnings::about_views(views, brought.collect(), &database.name, &stays)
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
            let wanted = Wanted { from: "d", tables: &[], views: &[], is_recovery, is_migration: false };
            planned(&State::default(), &database(tables), &wanted, Vec::new(), &options, &mut Vec::new()).is_ok()
        };
        assert!(is_planned(Vec::new(), true) && is_planned(vec![table("t", &["t"])], false));
        assert!(!is_planned(vec![table("t", &["t"])], true));
    }
}
