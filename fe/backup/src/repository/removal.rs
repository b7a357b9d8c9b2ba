//! Deleting from a repository: DROP SNAPSHOT, expiry by retention, and PRUNE.
//!
//! A drop is refused while a job uses the snapshot, including through another name for the same location. Repeating the
//! statement removes whatever a crash left; see `coffer_repo`.

use super::check_writable;
use super::overlap::is_same;
use super::prune_advice::Advice;
use super::wrong_rows::{Marks, all_marks};
use crate::context::Context;
use crate::log;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::backup_log::kind;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::{Context as _, Error, ErrorKind, Result};
use coffer_fe_meta::job_summary::{JobSummary, Kind};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::DropSnapshot;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{DropPlan, Dropper, PruneReport, Remover, SnapshotId, SnapshotSummary, layout};
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a deletion may go without an answer from the storage. Repeating the statement continues the work.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(1_800);

/// DROP SNAPSHOT. Returns the warnings.
pub async fn drop_snapshot(context: &Context, statement: DropSnapshot) -> Result<Vec<String>> {
    remove(context, statement, false).await
}

/// DROP SNAPSHOT ... WITHOUT PRUNE. Returns the warnings.
pub async fn expire_snapshot(context: &Context, statement: DropSnapshot) -> Result<Vec<String>> {
    remove(context, statement, true).await
}

async fn remove(context: &Context, statement: DropSnapshot, leaves_objects: bool) -> Result<Vec<String>> {
    let label = statement.label.as_str();
    layout::check_label(label)?;
    let repository = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    check_writable(&repository)?;
    let (open, mut chosen) = choose(context, &repository, label, statement.timestamp.as_deref()).await?;
    chosen.leaves_objects = leaves_objects;
    let findings = keep_findings(context, repository.id, &open, &chosen.targets).boxed().await?;
    let by = Statement {
        context,
        repository: &repository,
        open: &open,
        weakens: !chosen.are_unfinished,
        may_be_base: AtomicBool::new(false),
    };
    let removing = open.drop_planned(&chosen, &by).boxed();
    let late = || {
        let limit = REMOVE_TIMEOUT.as_secs();
        Error::timeout(format!(
            "snapshot '{label}' is not completely removed, because the storage was silent for {limit} s; run the statement again"
        ))
    };
    let mut dropped = coffer_stdx::progress::timeout(REMOVE_TIMEOUT, removing).await.ok_or_else(late)??;
    dropped.extend(findings);
    if !by.may_be_base.into_inner() {
        return Ok(dropped);
    }
    let unchecked =
        |error| vec![format!("Cannot check that the archive is still restorable: {error}; run SHOW ARCHIVE")];
    let mut warnings = Box::pin(super::audit::audit(context, repository.id)).await.unwrap_or_else(unchecked);
    warnings.extend(dropped);
    Ok(warnings)
}

/// A snapshot's mark of wrong rows goes with it, and may be the only record of the finding. Returns the warnings.
async fn keep_findings(
    context: &Context,
    repository: RepositoryId,
    open: &coffer_repo::Repository,
    targets: &[SnapshotId],
) -> Result<Vec<String>> {
    let mut all = all_marks(open).await?.found;
    all.retain(|mark| targets.contains(&mark.id));
    let marks = context.meta.view(|state| Marks::among(state, repository, all.clone()));
    let effect = match marks.remember(context).await? {
        true => "Retention now keeps them; EXPLAIN BACKUP SCHEDULE says until when",
        false => "This cluster could not record that, so hold those that you need before retention expires them",
    };
    let warning = |id: &SnapshotId| {
        format!(
            "A drill found wrong rows in snapshot {id}, so other snapshots of its database may be the last with the right \
             ones. {effect}"
        )
    };
    let forgotten = |id: &SnapshotId| {
        format!(
            "No later drill has cleared the wrong rows that were found in snapshot {id}. The repository's next verification \
             deletes its record of them, so after the loss of this cluster's metadata, retention could expire the last right \
             rows. Take a full backup and drill it, or hold the snapshots that you need"
        )
    };
    context.meta.view(|state| {
        all.retain(|mark| mark.cluster_id == state.cluster_id && state.found_wrong_rows(DbId(mark.database_id)))
    });
    let learnt = marks.snapshots.iter().map(|mark| warning(&mark.id));
    Ok(learnt.chain(all.iter().map(|mark| forgotten(&mark.id))).collect())
}

/// Drops snapshots and leaves their objects to [`prune`]. The outcome of one is `Conflict` if it is held or in use, and that
/// of `check` if that fails just before the deletion.
pub(crate) async fn expire(
    context: &Context,
    repository: &Repository,
    open: &coffer_repo::Repository,
    ids: &[SnapshotId],
    check: impl Fn(&State) -> Result<()> + Send + Sync,
) -> Result<Vec<Result<()>>> {
    let free =
        |id: &SnapshotId| context.meta.view(|state| check(state).and_then(|()| check_unused(state, repository, id)));
    let outcomes = open.expire_snapshots(ids, &remover(context), &free).await;
    let outcomes = outcomes.context(|| format!("expire snapshots in repository {}", repository.name))?;
    let explain = |(id, outcome): (&SnapshotId, Result<()>)| match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome.context(|| format!("expire snapshot {id} in repository {}", repository.name)),
    };
    Ok(ids.iter().zip(outcomes).map(explain).collect())
}

/// Deletes what no snapshot or running job needs, or with `dry_run` only reports it.
pub async fn prune(context: &Context, repository: &Repository, dry_run: bool) -> Result<PruneReport> {
    prune_with(context, repository, dry_run, None).await
}

/// The retention pass that a prune ends.
pub(crate) struct Pass {
    /// The prune takes over what the pass has listed since.
    pub(crate) begun_ms: u64,
    /// The snapshots that only an attachment keeps.
    pub(crate) lingering: BTreeSet<SnapshotId>,
}

/// After a `pass`, the report leaves out locked segments.
pub(crate) async fn prune_with(
    context: &Context,
    repository: &Repository,
    dry_run: bool,
    pass: Option<Pass>,
) -> Result<PruneReport> {
    check_writable(repository)?;
    let (begun_ms, lingering) = pass.map(|pass| (pass.begun_ms, pass.lingering)).unzip();
    let advice = context.meta.view(|state| Advice::new(state, context.state_of(repository.id), lingering));
    let mut open = within("the repository", context.open(repository)).await?.with_prune_advice(advice);
    if let Some(begun_ms) = begun_ms {
        open = open.with_listings_since(begun_ms);
    }
    let (remover, progress) = (remover(context), context.state_of(repository.id).register_prune());
    let pruning = open.prune_with_progress(&remover, dry_run, &progress);
    let report = within_more("the repository", REMOVE_TIMEOUT, pruning).await;
    let report = report.context(|| format!("prune repository {}", repository.name))?;
    let bytes: u64 = report.items.iter().filter(|item| item.deleted).map(|item| item.bytes).sum();
    tracing::info!(repository = %repository.name, dry_run, bytes, problems = report.problems.len(), "repository pruned");
    if !dry_run && bytes > 0 {
        let archive = format!("{}/archive/", open.layout().root());
        let segments = report.items.iter().filter(|item| item.deleted && item.path.starts_with(&archive)).count();
        let mut entry = log::by_user(kind::PRUNE, &repository.name);
        entry.detail = format!("Deleted {bytes} bytes, including {segments} segment(s) of the archive");
        log::note(context, repository.id, entry).await;
    }
    Ok(report)
}

/// What a running [`prune`] of the repository is doing.
pub fn prune_progress(context: &Context, repository: RepositoryId) -> Option<String> {
    context.state_of(repository).prune_progress()
}

fn remover(context: &Context) -> Remover {
    context.meta.view(|state| context.shared.lease_attempts.remover(state, now_ms()))
}

/// A running DROP SNAPSHOT.
struct Statement<'a> {
    context: &'a Context,
    repository: &'a Repository,
    open: &'a coffer_repo::Repository,
    weakens: bool,
    /// Whether an archive may have started from one of the snapshots.
    may_be_base: AtomicBool,
}

impl Dropper for Statement<'_> {
    fn repository_name(&self) -> &str {
        &self.repository.name
    }

    fn remover(&self) -> Remover {
        remover(self.context)
    }

    fn check_unused(&self, id: &SnapshotId) -> Result<()> {
        self.context.meta.view(|state| check_unused(state, self.repository, id))
    }

    fn logged<'a>(
        &'a self,
        id: &'a SnapshotId,
        summary: Option<&SnapshotSummary>,
        work: BoxFuture<'a, Result<Vec<String>>>,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        let mut entry = log::by_user(kind::DROP, &self.repository.name);
        entry.database = summary.map(|one| one.database.clone()).unwrap_or_default();
        entry.for_migration = summary.is_some_and(SnapshotSummary::is_for_migration);
        (entry.label, entry.weakens) = (id.label().to_owned(), self.weakens && !entry.for_migration);
        self.may_be_base.fetch_or(!entry.for_migration, Ordering::Relaxed);
        log::deletion(self.context, self.repository.id, self.open, id, entry, work).boxed()
    }
}

/// Opens the repository and finds the snapshots that the statement names.
async fn choose(
    context: &Context,
    repository: &Repository,
    label: &str,
    timestamp: Option<&str>,
) -> Result<(coffer_repo::Repository, DropPlan)> {
    let looking = async {
        let open = context.open(repository).await?;
        let chosen = DropPlan::of(&open.snapshots_of(label).await?, timestamp)?;
        Ok((open, chosen))
    };
    let (open, chosen) = within("the repository", looking).await?;
    if chosen.targets.is_empty() {
        let at = timestamp.map(|timestamp| format!(" of {timestamp}")).unwrap_or_default();
        let name = &repository.name;
        return Err(Error::not_found(format!("Snapshot '{label}'{at} does not exist in repository {name}")));
    }
    Ok((open, chosen))
}

/// The name of a database as which the snapshot is attached.
pub(crate) fn attached_as<'a>(state: &'a State, repository: &Repository, id: &SnapshotId) -> Option<&'a str> {
    let mut attached = state.attachments.iter().filter(|(_, one)| {
        (one.label.as_str(), one.timestamp.as_str()) == (id.label(), id.timestamp())
            && state.repositories.get(&one.repository).is_some_and(|other| is_same(repository, other))
    });
    attached.find_map(|(db, _)| Some(state.databases.get(db)?.name.as_str()))
}

/// Fails if the snapshot is attached or a job uses it. A cancelled backup counts until it has deleted its files.
fn check_unused(state: &State, repository: &Repository, id: &SnapshotId) -> Result<()> {
    if let Some(database) = attached_as(state, repository, id) {
        return Err(Error::conflict(format!(
            "Cannot drop snapshot {id}: it is attached as database '{database}'; run DROP DATABASE first"
        )));
    }
    let same_place =
        |other: RepositoryId| state.repositories.get(&other).is_some_and(|other| is_same(repository, other));
    let uses = |job: &JobSummary<'_>| {
        let is_user = match job.kind {
            Kind::Drill | Kind::Copy => job.is_active,
            _ => state.job(job.id).is_some_and(|job| job.uses_snapshot() && job.timestamp() == id.timestamp()),
        };
        job.label == id.label() && job.parent.is_none() && is_user && same_place(job.source.unwrap_or(job.repository).0)
    };
    // If several jobs use it, the message names a restore.
    let user = state.all_jobs().filter(uses).min_by_key(|job| job.kind != Kind::Restore);
    match user.map(|job| (if job.kind == Kind::Copy { "COPY" } else { job.kind.family().name() }, job.id)) {
        None => Ok(()),
        Some((kind, job)) => Err(Error::conflict(format!(
            "Snapshot '{}' is in use by {kind} job {job}. Can not drop it; wait for the job or cancel it",
            id.label()
        ))),
    }
}
