//! RESTORE and CANCEL RESTORE. The statement ends when the job is recorded; the job goes on by itself.
//!
//! Info and meta of the snapshot are read and everything that can be refused is refused before that: objects that the
//! snapshot does not have, a table here that differs, too few backends, too little space.

pub(in crate::exec) mod show;

use crate::exec::answer::Answer;
use crate::exec::backup::{KEEP_ON_LOCAL, accepted, cancel_job, snapshots};
use crate::exec::context::Context;
use crate::exec::ddl::living;
use crate::exec::privilege::need_admin;
use crate::exec::repository;
use crate::exec::session::Session;
use coffer_fe_backup::submit::restore::plan;
use coffer_fe_backup::submit::restore::properties;
use coffer_fe_backup::submit::restore::properties::Options;
use coffer_fe_backup::submit::restore::select;
use coffer_fe_backup::submit::restore::select::{Selected, SelectedView};
use coffer_fe_backup::submit::restore::sizes;
use coffer_fe_backup::submit::restore::warnings;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{JobError, RestoreOptions, RestoreTarget, RestoreView};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::{Command, NewRestore, Outcome};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::lookup::{JobKind, job_in_the_way};
use coffer_fe_meta::state::State;
use coffer_fe_schema::properties::REPLICATION_NUM;
use coffer_fe_sql::ast::{Cancel, Restore, RowFilter};
use coffer_proto::ids::{DbId, JobId};
use coffer_repo::{Content, SnapshotId, SnapshotInfo, SnapshotMeta, SnapshotStatus, ViewSummary};
use coffer_stdx::time::now_ms;
use std::collections::BTreeMap;

/// Most restores have ended after a day. What a table with dynamic partitions would drop by then is kept.
const USUALLY_ENDS_WITHIN_MS: u64 = 86_400_000;

/// RESTORE SNAPSHOT.
pub async fn restore(context: &Context, session: &Session, statement: Restore) -> Result<Answer> {
    let label = statement.label.name.as_str();
    if statement.repository == KEEP_ON_LOCAL {
        return Err(Error::not_supported("restore from the local repo via SQL call is not supported"));
    }
    let options = properties::read(&statement.properties, context.config.job_timeout_s.get())?;
    let (repository, db) = context.meta.view(|state| {
        let repository = state.repository(&statement.repository)?.clone();
        let current = session.database.as_deref();
        let database = state.database_or_current(statement.label.database.as_deref(), current)?;
        match state.running_job(database.id) {
            Some(job) => Err(job_in_the_way(&job, label)),
            None => Ok((repository, database.id)),
        }
    })?;
    let (open, info, meta) = read(context, &repository, label, &options.timestamp).await?;
    if let Some(source) = statement.source.as_ref().filter(|source| **source != info.database) {
        return Err(Error::invalid(format!("snapshot {label} is of database '{}', not of '{source}'", info.database)));
    }
    let mut warnings = select::nothing_excluded(&meta, &statement.objects, label);
    let (mut selected, selected_views) = select::select(meta, &statement.objects, label)?;
    selected.iter_mut().for_each(|one| one.without_rows = info.content == Content::MetadataOnly);
    let partitions = selected.iter().flat_map(|one| &one.table.partitions);
    context.config.check_job_tablets(partitions.map(|partition| partition.tablets.len()).sum())?;
    let shown: Vec<(String, Vec<String>)> = selected
        .iter()
        .map(|one| (one.name.clone(), one.table.partitions.iter().map(|partition| partition.name.clone()).collect()))
        .collect();
    let chosen = |name: &str| selected_views.iter().any(|one| one.view.name == name);
    let shown_views: Vec<&ViewSummary> = info.views.iter().filter(|view| chosen(&view.name)).collect();
    let sizes =
        sizes::read(&open, &info, &selected, repository::REPOSITORY_WITHIN).await.map_err(repository::numbered)?;
    let Planned { targets, views, after } = context.meta.view(|state| {
        planned(context, state, (db, &info.database), (&selected, &selected_views), &options, &mut warnings)
    })?;
    let (all, shares) = match sizes {
        Some(sizes) => {
            let shares = sizes::shares(&targets, &sizes);
            sizes::check_room(&context.backends, &shares)?;
            (sizes::sum(&shares), shares)
        }
        None => (sizes::estimate(&targets, &info.totals), BTreeMap::new()),
    };
    let mut properties = statement.properties.clone();
    let replicas =
        |table: &Table| table.partitions.values().map(|part| part.replication_num).max().or(table.new_replicas());
    let largest = targets.iter().filter_map(|target| replicas(&target.table)).max();
    if let Some(largest) = largest {
        properties.entry(REPLICATION_NUM.to_owned()).or_insert_with(|| largest.to_string());
    }
    let new = NewRestore {
        db,
        label: label.to_owned(),
        timestamp: options.timestamp.clone(),
        repository: repository.id,
        objects: snapshots::json(&info, &shown, &shown_views)?,
        properties,
        timeout_s: options.timeout_s,
        targets,
        views,
        manifests: info.manifests.iter().map(|part| part.name.clone()).collect(),
        bytes: all.bytes,
        files: all.files,
        shares: shares.into_iter().map(|(backend, share)| (backend, share.bytes)).collect(),
        now_ms: now_ms(),
        options: after,
        warnings: warnings.clone(),
    };
    let created = context.meta.propose(Command::CreateRestore(new)).await?;
    if let Outcome::Created(job) = created {
        still_there(context, &repository, (label, &options.timestamp), JobId(job)).await?;
    }
    Ok(accepted(warnings))
}

/// What will be there, and what happens beyond that.
struct Planned {
    targets: Vec<RestoreTarget>,
    views: Vec<RestoreView>,
    after: RestoreOptions,
}

/// Into database `db`, of a snapshot of a database that was called `from`.
fn planned(
    context: &Context,
    state: &State,
    (db, from): (DbId, &str),
    (selected, selected_views): (&[Selected], &[SelectedView]),
    options: &Options,
    warnings: &mut Vec<String>,
) -> Result<Planned> {
    let database = state.databases.get(&db).ok_or_else(|| Error::not_found("the database was dropped"))?;
    let mut after = RestoreOptions {
        allow_load: options.allow_load,
        clean_partitions: options.clean_partitions,
        recycle: true,
        settles: true,
        ..RestoreOptions::default()
    };
    let mut targets = plan::targets(selected.to_vec(), database, options, &mut living(context, state))?;
    warnings.extend(warnings::about(selected, &targets, database, options));
    let now = now_ms();
    let ends = now.saturating_add(options.timeout_s.saturating_mul(1_000).min(USUALLY_ENDS_WITHIN_MS));
    after.reserves = warnings::reserve_periods(&mut targets, database, &[now, ends], warnings);
    let views = plan::views(selected_views.to_vec(), (from, database), options.overwrite)?;
    if options.clean_tables {
        after.drop_tables = warnings::dropped_tables(database, &targets);
        after.drop_views = warnings::dropped_views(database, &views);
        let names = after.drop_views.iter().filter_map(|view| database.views.get(view));
        warnings.extend(names.map(|view| format!("clean_tables: view '{}' will be dropped", view.name)));
    }
    warnings.extend(about_views(state, database, &views, (selected, selected_views), &after));
    Ok(Planned { targets, views, after })
}

/// What restored views will not find, or not as it was.
fn about_views(
    state: &State,
    database: &Database,
    views: &[RestoreView],
    (tables, selected): (&[Selected], &[SelectedView]),
    after: &RestoreOptions,
) -> Vec<String> {
    let stays = |db: &str, name: &str| {
        let found = state.find_database(db);
        let table = found.and_then(|database| database.table(name)).map(|table| table.id);
        let id = table.or_else(|| found?.view(name).map(|view| view.id));
        id.is_some_and(|id| !after.drop_tables.contains(&id) && !after.drop_views.contains(&id))
    };
    let tables = tables.iter().map(|one| (one.table.name.as_str(), one.name.as_str()));
    let brought = tables.chain(selected.iter().map(|one| (one.view.name.as_str(), one.name.as_str())));
    warnings::about_views(views, brought.collect(), &database.name, &stays)
}

/// DROP SNAPSHOT may have looked for jobs just before this one was recorded; from then on it sees it. Cancels the job when the
/// snapshot is gone; what cannot be told now is left to the job.
async fn still_there(
    context: &Context,
    repository: &Repository,
    (label, timestamp): (&str, &str),
    job: JobId,
) -> Result<()> {
    let looking = async { repository::open(context, repository).await?.snapshots_of(label).await };
    let Ok(found) = repository::within("the repository", looking).await else { return Ok(()) };
    if found.iter().any(|entry| entry.timestamp == timestamp && entry.status != SnapshotStatus::Incomplete) {
        return Ok(());
    }
    let gone = Error::conflict(format!("snapshot '{label}' of {timestamp} was dropped while its restore began"));
    let error = JobError { kind: gone.kind().name().to_owned(), message: gone.message().to_owned() };
    match context.meta.propose(Command::CancelJob { job, error, now_ms: now_ms() }).await {
        Ok(_) => Err(gone),
        // It ended meanwhile, or has all that it needs.
        Err(_) => Ok(()),
    }
}

/// What describes a snapshot, and the repository it is in.
async fn read(
    context: &Context,
    repository: &Repository,
    label: &str,
    timestamp: &str,
) -> Result<(coffer_repo::Repository, SnapshotInfo, SnapshotMeta)> {
    let reading = async {
        let open = repository::open(context, repository).await?;
        let info = open.read_info(&SnapshotId::new(label, timestamp)?).await?;
        let meta = open.read_meta(&info).await?;
        Ok::<_, Error>((open, info, meta))
    };
    repository::within("the repository", reading).await.map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::NotFound | ErrorKind::Invalid => ". Maybe specified wrong backup timestamp",
            _ => "",
        };
        Error::new(error.kind(), format!("Failed to get info of snapshot '{label}' because: {error}{hint}"))
    })
}

/// SHOW RESTORE; the filter comes with whether BRIEF was said.
pub fn show(
    context: &Context,
    session: &Session,
    database: Option<&str>,
    (brief, filter): (bool, &RowFilter),
) -> Result<Answer> {
    need_admin(context, session)?;
    show::rows(context, session, database, (brief, filter)).map(Answer::Rows)
}

/// CANCEL RESTORE.
pub async fn cancel(context: &Context, session: &Session, what: &Cancel) -> Result<Answer> {
    cancel_job(context, session, what, JobKind::Restore).await
}
