//! Attaches snapshots as read-only databases, and detaches them when they are dropped or expire.
//!
//! The lease is written before the database is created and released after it is dropped. A crash in between leaves a
//! lease, which expires with the attachment.

mod definition;
pub(crate) mod locate;

use crate::context::Context;
use crate::repository::findings::Findings;
use crate::repository::wrong_rows;
use crate::restore::submit::choose;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::attachment::Attachment;
use coffer_fe_meta::command::{Command, UndoChange};
use coffer_fe_meta::duration::duration_ms;
use coffer_fe_meta::error::{self, Context as _, Error, ErrorKind, Result};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_fe_sql::ast::AttachSnapshot;
use coffer_proto::ids::DbId;
use coffer_repo::{Content, Lease, PackPrefix, Repository, SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::time::Duration;

const EXPIRE_AFTER: &str = "expire_after";
const BACKUP_TIMESTAMP: &str = "backup_timestamp";
const DEFAULT_LIFETIME_MS: u64 = 86_400_000;
/// The lease outlasts the attachment by this much, for queries that are still running.
const LEASE_MARGIN_MS: u64 = 600_000;
/// How long DROP DATABASE waits for the lease to be released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const REPOSITORY: &str = "the repository";

/// CREATE DATABASE ... FROM SNAPSHOT. Returns the warnings.
pub async fn attach(context: &Context, statement: &AttachSnapshot) -> Result<Vec<String>> {
    let (name, (timestamp, lifetime_ms)) = (&statement.database, options(statement)?);
    coffer_fe_sql::names::check_not_reserved(name)?;
    let (repository, cluster_id) = context.meta.view(|state| match state.find_database(name) {
        Some(_) => Err(error::database_exists(name)),
        None => Ok((state.repository(&statement.repository)?.clone(), state.cluster_id.clone())),
    })?;
    let open = within(REPOSITORY, context.open(&repository)).await?;
    let mut findings = Findings::default();
    let found = within(REPOSITORY, read(&open, statement, timestamp, &mut findings)).await;
    let (info, meta, mut warnings) = findings.record(context, &repository, &open).boxed().await.and(found)?;
    context.meta.view(|state| wrong_rows::warn_if_known(state, &info, &mut warnings));
    wrong_rows::warn_if_marked(context, &open, &info, &mut warnings).await?;
    let attachment = Attachment {
        repository: repository.id,
        label: info.label.clone(),
        timestamp: info.timestamp.clone(),
        manifests: info.manifests.iter().map(|part| part.name.clone()).collect(),
        // Every release recognises the leases of restores.
        lease: (!repository.read_only).then(|| format!("restore-{}", PackPrefix::random())),
        expires_ms: now_ms() + lifetime_ms,
        tablets: definition::tablets(&meta),
    };
    context.config.check_job_tablets(attachment.tablets.values().map(Vec::len).sum())?;
    let mut database = definition::database(name, &info, meta)?;
    let shown = [
        ("repository", &repository.name),
        ("snapshot", &info.label),
        (BACKUP_TIMESTAMP, &info.timestamp),
        ("expires", &exact_time(attachment.expires_ms)),
    ];
    database.properties = shown.map(|(key, value)| (key.to_owned(), value.clone())).into();

    let (lease_name, snapshot) = (attachment.lease.clone(), info.id()?);
    let lease = Lease::of_attachment(name, &cluster_id, snapshot.clone(), lifetime_ms + LEASE_MARGIN_MS);
    let leased = match &lease_name {
        Some(lease_name) => within(REPOSITORY, open.put_lease(lease_name, &lease)).await,
        None => Err(Error::denied("the repository is READ ONLY")),
    };
    warnings.extend(
        leased
            .err()
            .map(|error| format!("other clusters can still drop the snapshot, because no lease was written: {error}")),
    );
    let created = async {
        within(REPOSITORY, open.check_not_dropped(&snapshot)).await?;
        context
            .meta
            .propose(Command::Undo(UndoChange::Attach {
                database: Box::new(database),
                attachment: Box::new(attachment),
            }))
            .await
    };
    let created = created.await;
    // After a timeout or a failover, the database may exist all the same.
    let is_refused =
        created.as_ref().is_err_and(|error| !matches!(error.kind(), ErrorKind::Timeout | ErrorKind::NotLeader));
    if let Some(lease_name) = lease_name.filter(|_| is_refused)
        && let Err(error) = within(REPOSITORY, open.release_lease(&lease_name)).await
    {
        tracing::warn!(%snapshot, %error, "cannot release the lease of a refused attachment");
    }
    created.map(|_| warnings)
}

/// The snapshot's timestamp, if one is given, and the attachment's lifetime.
fn options(statement: &AttachSnapshot) -> Result<(Option<&String>, u64)> {
    let (mut timestamp, mut lifetime_ms) = (statement.timestamp.as_ref(), DEFAULT_LIFETIME_MS);
    for (key, value) in &statement.properties {
        match key.to_ascii_lowercase().as_str() {
            EXPIRE_AFTER => lifetime_ms = duration_ms(value).context(|| format!("Invalid {key} '{value}'"))?,
            BACKUP_TIMESTAMP if timestamp.is_none() => timestamp = Some(value),
            BACKUP_TIMESTAMP => return Err(Error::invalid("The snapshot's timestamp is given twice; leave one out")),
            _ => {
                return Err(Error::invalid(format!(
                    "Unknown property '{key}'; use {EXPIRE_AFTER} or {BACKUP_TIMESTAMP}"
                )));
            }
        }
    }
    Ok((timestamp, lifetime_ms))
}

async fn read(
    open: &Repository,
    statement: &AttachSnapshot,
    timestamp: Option<&String>,
    findings: &mut Findings,
) -> Result<(SnapshotInfo, SnapshotMeta, Vec<String>)> {
    let label = &statement.label;
    coffer_repo::layout::check_label(label)?;
    let listed = open.summaries(vec![label.clone()]).await?;
    let id = match timestamp {
        Some(timestamp) => SnapshotId::new(label, timestamp)?,
        None => {
            choose::only(&listed.iter().map(|one| one.entry.clone()).collect::<Vec<_>>(), label, &statement.repository)?
        }
    };
    let info = open.read_info(&id).await?;
    if info.is_global() {
        return Err(Error::invalid(format!("snapshot {label} is a global snapshot; use RESTORE GLOBAL SNAPSHOT")));
    }
    let summary = listed.iter().flat_map(|one| &one.summary).find(|one| one.id == id);
    let lacks = summary.and_then(|one| one.lost_partitions().describe());
    let damage = listed.iter().find(|one| one.entry.timestamp == info.timestamp).and_then(|one| one.health.damage());
    let mut warnings = Vec::from_iter(damage.map(|damage| format!("snapshot {label} has known damage: {damage}")));
    warnings.extend(
        (info.content != Content::All).then(|| format!("snapshot {label} is metadata_only, so its tables are empty")),
    );
    warnings.extend(lacks.map(|lacks| format!("snapshot {label} {lacks}")));
    findings.read_meta(open, &info).await.map(|meta| (info, meta, warnings))
}

/// Drops the database of an attached snapshot. Returns a warning if its lease is still there.
pub async fn detach(context: &Context, db: DbId) -> Result<Option<String>> {
    context.meta.propose(Command::DropDatabase { db }).await?;
    let failure = release(context, db).await.err();
    Ok(failure
        .map(|error| format!("the snapshot cannot be dropped until its lease is released, which is retried: {error}")))
}

async fn release(context: &Context, db: DbId) -> Result<()> {
    let lease = context.meta.view(|state| {
        let attachment = state.attachments.get(&db).filter(|found| now_ms() < found.expires_ms + LEASE_MARGIN_MS)?;
        state.repositories.get(&attachment.repository).cloned().zip(attachment.lease.clone())
    });
    if let Some((repository, name)) = lease {
        let releasing = async { context.open(&repository).await?.release_lease(&name).await };
        coffer_stdx::retry::within(RELEASE_TIMEOUT, || Error::timeout("the repository did not answer"), releasing)
            .await?;
    }
    context.meta.propose(Command::Undo(UndoChange::Detached { db })).await.map(drop)
}

/// Detaches expired snapshots, and retries failed releases.
#[derive(Clone)]
pub(crate) struct Detachments(pub(crate) Context);

impl Duty for Detachments {
    type Key = DbId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, DbId>) {
        for (db, attachment) in &state.attachments {
            if !state.databases.contains_key(db) || plan.has_reached(attachment.expires_ms) {
                plan.start(*db);
            }
        }
    }

    async fn run(self, db: DbId, _: u64) -> Result<()> {
        let Self(context) = self;
        if context.meta.view(|state| state.databases.contains_key(&db)) {
            context.meta.propose(Command::DropDatabase { db }).await?;
            tracing::info!(database = %db, "an attached snapshot has expired");
        }
        release(&context, db).await
    }
}
