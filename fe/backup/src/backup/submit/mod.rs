//! Turns a backup request, from a statement or a schedule, into a job.

mod acknowledged;
pub mod objects;
pub mod properties;

use crate::backup::estimate::{self, PartitionEstimate};
use crate::context::Context;
use crate::erasure;
use crate::repository::check_writable;
use crate::repository::overlap::is_same;
use crate::submit::{KEEP_ON_LOCAL, simulate};
use coffer_fe_cluster::repositories::{Purpose, within, within_more};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_fe_meta::command::{Command, Extension, MigrationChange, NewBackup, Outcome};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{Backup, Objects};
use coffer_proto::ids::JobId;
use coffer_repo::PackPrefix;
use coffer_repo::layout::{check_label, timestamp_text};
use coffer_stdx::time::now_ms;
use properties::BackupOptions;
use std::time::Duration;

/// Timeout for reading manifests and waiting for backends.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Clone)]
pub struct BackupRequest {
    /// The database to back up; `None` if neither the statement nor the session names one, which is an error.
    pub(crate) database: Option<String>,
    pub(crate) label: String,
    /// Whether the label has a random part, so that only the commit needs to check that it is free.
    pub(crate) is_label_random: bool,
    pub(crate) repository: String,
    pub(crate) objects: Objects,
    pub(crate) options: BackupOptions,
    pub(crate) is_for_migration: bool,
}

impl BackupRequest {
    /// The request of a BACKUP statement in a session whose database is `current`.
    pub fn from_statement(statement: &Backup, current: Option<&str>, default_timeout_s: u64) -> Result<BackupRequest> {
        // Check the names first, so that their errors are reported before errors in the properties.
        check_names(&statement.label.name, &statement.repository)?;
        let mut given = statement.properties.clone();
        Ok(BackupRequest {
            database: statement.label.database.as_deref().or(current).map(str::to_owned),
            label: statement.label.name.clone(),
            is_label_random: false,
            repository: statement.repository.clone(),
            objects: statement.objects.clone(),
            is_for_migration: properties::take_purpose(&mut given)?,
            options: properties::for_backup(&given, default_timeout_s)?,
        })
    }
}

fn check_names(label: &str, repository: &str) -> Result<()> {
    check_label(label)?;
    if repository == KEEP_ON_LOCAL {
        return Err(Error::not_supported(format!(
            "backups to {KEEP_ON_LOCAL}, which stay on the backends, are not supported: CREATE REPOSITORY and back up there"
        )));
    }
    Ok(())
}

/// Records the job and returns the warnings. The job continues in the background.
pub async fn submit(context: &Context, request: &BackupRequest) -> Result<Vec<String>> {
    let new = prepare(context, request).await?;
    let warnings = new.warnings.clone();
    let command = match request.is_for_migration {
        true => Extension::Migration(MigrationChange::Backup(new)).at(now_ms()),
        false => Command::CreateBackup(new),
    };
    if let Outcome::Created(job) = context.meta.propose(command).await? {
        context.shared.lease_attempts.wait(JobId(job)).await;
    }
    Ok(warnings)
}

/// Runs the checks of a backup and returns what it would upload and reuse, by partition.
pub async fn estimate(context: &Context, request: &BackupRequest) -> Result<Vec<PartitionEstimate>> {
    let new = prepare(context, request).await?;
    let mut state = context.meta.view(State::clone);
    simulate(&mut state, &Command::CreateBackup(new))?;
    let job = state.backups.values().next_back().ok_or_else(|| Error::bug("the planned backup has no record"))?;
    let open = within("the repository", context.open(state.repository(&job.repository_name)?)).await?;
    let planning = estimate::estimate(&state, &context.backends, &open, job);
    within_more("a backend or the repository", ESTIMATE_TIMEOUT, planning).await
}

/// Runs every check of a backup and returns the job to propose.
pub(crate) async fn prepare(context: &Context, request: &BackupRequest) -> Result<NewBackup> {
    let BackupRequest { label, options, .. } = request;
    check_names(label, &request.repository)?;
    let (repository, db, (objects, mut warnings)) = context.meta.view(|state| {
        let repository = state.repository(&request.repository)?.clone();
        let database = state.database_or_current(request.database.as_deref(), None)?;
        state.claim_database(database.id, label, Claim::Routine)?;
        check_writable(&repository)?;
        if let Some(job) = running_backup_with_label(state, &repository, label) {
            return Err(Error::already_exists(format!(
                "Snapshot with name '{label}' already exist in repository {}, or soon will: job {} is backing up \
                 database '{}' with that label; choose another label",
                repository.name, job.id, job.db_name
            )));
        }
        let finished = state.finished_part(database);
        let (chosen, mut warnings) = objects::choose(&finished, &request.objects)?;
        if !matches!(request.objects, Objects::On(_)) {
            let unfinished = state.unfinished_tables().filter_map(|id| database.tables.get(&id));
            warnings.extend(unfinished.map(|table| {
                format!("table '{}' is left out unless its CREATE TABLE AS SELECT ends first", table.name)
            }));
        }
        context.config.check_job_tablets(objects::tablet_count(&finished, &chosen))?;
        Ok((repository, database.id, (chosen, warnings)))
    })?;
    let is_taken = match request.is_label_random {
        true => within("the repository", Box::pin(context.open_to_add(&repository))).await.map(|_| false)?,
        false => within("the repository", is_label_taken(context, &repository, label)).await?,
    };
    if is_taken {
        return Err(Error::already_exists(format!(
            "Snapshot with name '{label}' already exist in repository {}",
            repository.name
        )));
    }
    if !options.metadata_only {
        warnings.extend(acknowledged::wait_until_visible(context, db, &objects).await);
    }
    if !options.metadata_only && !options.incremental {
        let state = context.meta.view(State::clone);
        if let Some(database) = state.databases.get(&db) {
            warnings.extend(Box::pin(erasure::warning(context, &state, database, &objects)).await);
        }
    }
    let now_ms = now_ms();
    let timestamp = context.meta.view(|state| free_timestamp(state, label, now_ms));
    let pack_prefix = PackPrefix::random().to_string();
    Ok(NewBackup {
        db,
        label: label.clone(),
        repository: repository.id,
        objects,
        timestamp,
        timeout_s: options.timeout_s,
        pack_prefix,
        now_ms,
        metadata_only: options.metadata_only,
        incremental: options.incremental,
        warnings,
    })
}

/// Opens a repository and checks whether a snapshot has the label, in one round trip where the storage allows it.
async fn is_label_taken(context: &Context, repository: &Repository, label: &str) -> Result<bool> {
    let early = async {
        let (store, credential) = context.repositories().connect(repository, Purpose::Statement).await?;
        match coffer_repo::Repository::unchecked(store, &repository.remote_name, &credential)? {
            Some(unchecked) => unchecked.label_exists(label).await.map(Some),
            None => Ok(None),
        }
    };
    // The error from opening says more, so it goes first.
    let (open, early) = futures::try_join!(context.open(repository), async { Ok(early.await) })?;
    match early? {
        Some(is_taken) => Ok(is_taken),
        None => open.label_exists(label).await,
    }
}

/// The running backup that will write this label to the repository. Two jobs that start at the same time both pass this
/// check; the one that finishes later is cancelled.
fn running_backup_with_label<'s>(state: &'s State, repository: &Repository, label: &str) -> Option<&'s BackupJob> {
    // One location may be registered under several repository names.
    let is_there =
        |job: &BackupJob| state.repositories.get(&job.repository).is_some_and(|other| is_same(repository, other));
    let mut running = state.backups.values().filter(|job| !job.state.is_over() && job.label == label);
    running.find(|job| is_there(job))
}

/// The first timestamp from `now_ms` on that no recorded job has used with this label. It must be unique, because a
/// cancelled job's files are removed by label and timestamp.
fn free_timestamp(state: &State, label: &str, now_ms: u64) -> String {
    let taken = |text: &str| state.backups.values().any(|job| job.label == label && job.timestamp == text);
    let mut seconds = (0u64..).map(|later| timestamp_text(now_ms + later * 1_000));
    // Each job occupies only one timestamp, so the search ends.
    seconds.find(|text| !taken(text)).unwrap_or_default()
}
