//! BACKUP GLOBAL SNAPSHOT and RESTORE GLOBAL SNAPSHOT. They move little data, so they run to completion without a job.

use super::{Change, Content, Options, Plan};
use crate::backup::submit::properties::{lower_keys, none_left, take_purpose};
use crate::context::Context;
use crate::log;
use crate::repository::findings::Findings;
use crate::repository::weakening::locks;
use crate::repository::{check_writable, exposure};
use crate::restore::submit::choose;
use crate::submit::simulate;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::account::{Privilege, Who};
use coffer_fe_meta::catalog::backup_log::kind;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::copy::GLOBAL_DB;
use coffer_fe_meta::catalog::migration::FOR_MIGRATION;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{GlobalSnapshot, Properties};
use coffer_repo::layout::timestamp_text;
use coffer_repo::{NewGlobalSnapshot, Origin, SnapshotId};
use coffer_stdx::snapshot_keys::LOG_ID;
use coffer_stdx::time::now_ms;
use futures::FutureExt;

const REPOSITORY: &str = "the repository";

/// BACKUP GLOBAL SNAPSHOT. Returns the warnings.
pub async fn backup(context: &Context, statement: &GlobalSnapshot) -> Result<Vec<String>> {
    let (mut left, mut origin) = (statement.properties.clone(), Origin::default());
    if take_purpose(&mut left)? {
        let epoch = context.meta.view(|state| state.recovery.epoch());
        origin.database_properties.insert(FOR_MIGRATION.to_owned(), epoch.to_string());
    }
    none_left("global backup", &left)?;
    let record = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    if write(context, &record, &statement.label, origin).await? {
        return Ok(context.meta.view(|state| exposure::by_snapshot(state, &record)));
    }
    Ok(vec![format!(
        "Repository {} is not encrypted: the snapshot has no repository credentials, and anyone who can read it can read \
         the password hashes",
        record.name
    )])
}

/// Writes a global snapshot. Returns whether the repository is encrypted; only then are credentials included.
pub(crate) async fn write(context: &Context, record: &Repository, label: &str, mut origin: Origin) -> Result<bool> {
    check_writable(record)?;
    context.meta.barrier().await?;
    let (state, backup_time_ms) = (context.meta.view(State::clone), now_ms());
    let mut entry = log::by_user(kind::BACKUP, &record.name);
    (entry.label, entry.detail) = (label.to_owned(), "A global snapshot".to_owned());
    entry.for_migration = origin.database_properties.contains_key(FOR_MIGRATION);
    entry.schedule = origin.schedule.as_ref().map(|tag| tag.name.clone()).unwrap_or_default();
    origin.database_properties.extend(state.needs_log_ids().then(|| (LOG_ID.to_owned(), state.next_id.to_string())));
    let new = NewGlobalSnapshot {
        id: SnapshotId::new(label, &timestamp_text(backup_time_ms))?,
        backup_time_ms,
        cluster_id: state.cluster_id.clone(),
        origin: Origin { repository_name: Some(record.name.clone()), ..origin },
    };
    let is_encrypted = within(REPOSITORY, async {
        let open = context.open(record).await?;
        if open.label_exists(label).await? {
            return Err(Error::already_exists(format!(
                "Snapshot with name '{label}' already exist in repository {}",
                record.name
            )));
        }
        let content = capture(context, &state, open.is_encrypted())?;
        let open = Box::pin(locks::refresh(context, record.id, &open, false)).await?;
        open.write_global(new, &content).await?;
        locks::record_write(context, record.id, GLOBAL_DB, &open).await.map(|()| open.is_encrypted())
    })
    .await?;
    log::note(context, record.id, entry).await;
    Ok(is_encrypted)
}

fn capture(context: &Context, state: &State, with_credentials: bool) -> Result<Content> {
    let decrypt = |properties: &Properties| context.backends.keyring().open(properties);
    Content::of(state, if with_credentials { Some(&decrypt) } else { None })
}

/// Runs RESTORE GLOBAL SNAPSHOT and returns the changes. With `explain`, does not apply them.
pub async fn restore(context: &Context, who: &Who, statement: &GlobalSnapshot, explain: bool) -> Result<Vec<Change>> {
    let mut left = lower_keys(&statement.properties);
    let overwrite = match left.remove("overwrite").map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => return Err(Error::invalid(format!("Invalid overwrite value '{other}'; use true or false"))),
    };
    let accounts_only = match left.remove("content").map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("all") => false,
        Some("accounts") => true,
        Some(other) => return Err(Error::invalid(format!("Invalid content value '{other}'; use all or accounts"))),
    };
    let timestamp = left.remove("backup_timestamp");
    none_left("global restore", &left)?;
    let (content, source) = read(context, statement, timestamp.as_deref()).await?;
    let (mut state, now_ms) = (context.meta.view(State::clone), now_ms());
    let holds_node = state.rights(who)?.holds(Privilege::Node);
    let options = Options { overwrite, holds_node, now_ms };
    let mut plan =
        if accounts_only { content.plan_copy(&state, &source, options) } else { content.plan(&state, options) };
    complete(context, &mut plan)?;
    let command = Command::RestoreGlobal { restore: Box::new(plan.restore), now_ms };
    if explain {
        simulate(&mut state, &command)?;
    } else {
        context.meta.propose(command).await?;
    }
    Ok(plan.changes)
}

/// The snapshot's content, and the id of the cluster that took it.
async fn read(context: &Context, statement: &GlobalSnapshot, timestamp: Option<&str>) -> Result<(Content, String)> {
    let record = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    let (label, mut findings) = (&statement.label, Findings::default());
    let open = within(REPOSITORY, context.open(&record)).await?;
    let reading = async {
        let id = match timestamp {
            Some(timestamp) => SnapshotId::new(label, timestamp)?,
            None => choose::only(&open.snapshots_of(label).await?, label, &record.name)?,
        };
        let info = open.read_info(&id).await?;
        Ok((findings.read_global(&open, &info).await?, info.cluster_id))
    };
    let read = within(REPOSITORY, reading).await;
    findings.record(context, &record, &open).boxed().await.and(read)
}

/// Seals the credentials of a plan and gives its schedules their ids.
pub(crate) fn complete(context: &Context, plan: &mut Plan) -> Result<()> {
    for new in &mut plan.restore.repositories {
        new.properties = context.backends.keyring().seal(&new.properties)?;
    }
    // Assign new ids: with its old id, a schedule would expire the snapshots of the source cluster's schedule, which
    // may still be running.
    plan.restore.schedules.iter_mut().for_each(|schedule| schedule.id = uuid::Uuid::new_v4().simple().to_string());
    Ok(())
}
