//! `repository hold`, `drop` and `prune`: ALTER SNAPSHOT, DROP SNAPSHOT and PRUNE REPOSITORY in this process.

use super::backups::{self, Native};
use super::outcome::{Outcome, Verdict, size};
use super::{open, snapshot};
use crate::cli::{DropArgs, HoldArgs, LocationArgs, PruneArgs, ShowArgs};
use crate::client::progress;
use coffer_repo::log::Note;
use coffer_repo::{
    DropPlan, Dropper, Listed, PruneItem, Remover, Repository, SnapshotId, SnapshotStatus, SnapshotSummary,
};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use indicatif::ProgressFinish;
use serde_json::json;

/// Adds an entry to the repository's log. Returns a warning if that fails, as on full storage.
pub(crate) async fn log(repository: &Repository, note: Note) -> Option<String> {
    log_warning(locking(repository).await.append_notes(vec![note]).await)
}

fn log_warning(logged: Result<()>) -> Option<String> {
    logged.err().map(|error| format!("the repository's log lacks an entry: {error}"))
}

/// A handle that writes objects with the Object Lock policy that the repository stores. If there is no such policy, or
/// it cannot be adopted, the handle keeps the lock settings of `repository`.
async fn locking(repository: &Repository) -> Repository {
    match Box::pin(repository.check_lock_policy(false)).await.map(|check| check.adopted) {
        Ok(adopted @ Some(_)) => repository.clone().with_adopted_lock(adopted),
        _ => repository.clone(),
    }
}

/// Opens a repository for writes that get its Object Lock.
pub(crate) async fn open_locking(at: &LocationArgs) -> Result<Repository> {
    Ok(locking(&open::repository(at).await?).await)
}

/// A running `repository drop`. Without a cluster, only leases tell of jobs.
struct Tool {
    log: Repository,
    weakens: bool,
}

impl Dropper for Tool {
    fn repository_name(&self) -> &str {
        &self.log.info().name
    }

    fn remover(&self) -> Remover {
        remover()
    }

    fn check_unused(&self, _: &SnapshotId) -> Result<()> {
        Ok(())
    }

    fn logged<'a>(
        &'a self,
        id: &'a SnapshotId,
        summary: Option<&SnapshotSummary>,
        work: BoxFuture<'a, Result<Vec<String>>>,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        let mut note = Note::new("DROP", id.label(), "By cofferctl".to_owned());
        note.database = summary.map(|one| one.database.clone()).unwrap_or_default();
        note.weakens = self.weakens && !summary.is_some_and(SnapshotSummary::is_for_migration);
        Box::pin(async move {
            let (warnings, logged) = self.log.noting(note, id, work).await;
            Ok(warnings?.into_iter().chain(log_warning(logged)).collect())
        })
    }
}

fn remover() -> Remover {
    Remover { now_ms: coffer_stdx::time::now_ms(), ..Remover::default() }
}

fn outcome(done: String, mut json: serde_json::Value, warnings: &[String]) -> Outcome {
    json["warnings"] = json!(warnings);
    let lines: Vec<String> = warnings.iter().map(|warning| format!("warning: {warning}")).chain([done]).collect();
    Outcome { text: lines.join("\n"), json, verdict: Verdict::Done }
}

/// Reports on the first of `ids`, which are copies of one backup.
fn json_of(ids: &[SnapshotId], key: &str, value: bool) -> serde_json::Value {
    let copies = Vec::from_iter(ids.iter().map(SnapshotId::label));
    json!({"snapshot": ids[0].label(), "timestamp": ids[0].timestamp(), key: value, "copies": copies})
}

fn ids_of(listed: &[Listed]) -> Result<Vec<SnapshotId>> {
    listed.iter().map(|one| SnapshotId::new(&one.entry.label, &one.entry.timestamp)).collect()
}

pub(super) async fn hold(repository: &Repository, args: &HoldArgs) -> Result<Outcome> {
    let mut copies = snapshot::only(repository, &args.of).await?;
    if args.release {
        copies.extend(backups::unreadable_copies(repository, &copies[0]).await?);
    }
    let (ids, log) = (ids_of(&copies)?, locking(repository).await);
    let (mut done, mut warnings) = (Vec::new(), Vec::new());
    for id in &ids {
        let mut note = Note::new(if args.release { "RELEASE" } else { "HOLD" }, id.label(), "By cofferctl".to_owned());
        note.weakens = args.release;
        let (held, logged) = log.noting(note, id, repository.set_hold(id, !args.release)).await;
        held?;
        warnings.extend(log_warning(logged));
        done.push(format!("snapshot {id} is {} hold", if args.release { "not on" } else { "on" }));
    }
    Ok(outcome(done.join("\n"), json_of(&ids, "held", !args.release), &warnings))
}

pub(super) async fn drop(repository: &Repository, options: &DropArgs) -> Result<Outcome> {
    let args = &options.of;
    if !options.dry_run {
        options.profile.load()?.confirm(&format!("delete snapshot {}", args.snapshot), options.yes)?;
    }
    let copies = backups::copies(repository, snapshot::choice(args)).await?;
    let (ids, mut warnings) = match copies.is_empty() {
        true => {
            let id = plain_target(repository, args).await?;
            let warning = repository.wrong_rows_of(&id).await?.map(|_| {
                format!(
                    "a drill found wrong rows in snapshot {id}, and the repository no longer records that. A cluster that has not \
                     seen the finding may expire the database's other snapshots, so hold those with the right rows"
                )
            });
            (vec![id], Vec::from_iter(warning))
        }
        false => native_targets(repository, copies, &args.snapshot, options.dry_run).await?,
    };
    if options.dry_run {
        return explain_drop(repository, &ids, &warnings).await;
    }
    let _bar = progress::spinner("dropping").with_finish(ProgressFinish::AndClear);
    for id in &ids {
        let mut entries = repository.snapshots_of(id.label()).await?;
        entries.retain(|one| {
            one.timestamp == id.timestamp() || args.timestamp.is_none() && one.status == SnapshotStatus::Incomplete
        });
        let plan = DropPlan::of(&entries, None)?;
        let by = Tool { log: locking(repository).await, weakens: !plan.are_unfinished };
        warnings.extend(Box::pin(repository.drop_planned(&plan, &by)).await?);
    }
    let done = Vec::from_iter(ids.iter().map(|id| format!("dropped snapshot {id}"))).join("\n");
    Ok(outcome(done, json_of(&ids, "dropped", true), &warnings))
}

async fn explain_drop(repository: &Repository, ids: &[SnapshotId], warnings: &[String]) -> Result<Outcome> {
    let listed = repository.summaries(ids.iter().map(|id| id.label().to_owned()).collect()).await?;
    let is_held = |id: &&SnapshotId| {
        listed.iter().any(|one| one.held && one.entry.label == id.label() && one.entry.timestamp == id.timestamp())
    };
    if let Some(id) = ids.iter().find(is_held) {
        return Err(Error::conflict(format!(
            "cannot drop snapshot {id}: it is on hold. Release it first with `cofferctl repository hold --release`"
        )));
    }
    let text = Vec::from_iter(ids.iter().map(|id| format!("would drop snapshot {id}"))).join("\n");
    Ok(outcome(text, json_of(ids, "dropped", false), warnings))
}

async fn plain_target(repository: &Repository, args: &ShowArgs) -> Result<SnapshotId> {
    let plan = DropPlan::of(&repository.snapshots_of(&args.snapshot).await?, args.timestamp.as_deref())?;
    if let ([id], None) = (&plan.targets[..], &args.source) {
        return Ok(id.clone());
    }
    // This explains a missing, unreadable or ambiguous snapshot.
    if !plan.are_unfinished {
        snapshot::only(repository, args).await?;
    }
    Err(Error::invalid(format!("label '{}' has several snapshots; choose with --timestamp", args.snapshot)))
}

/// All copies of a backup go, unless `label` names a damaged or unsound one beside a good one, or has the vault's suffix.
async fn native_targets(
    vault: &Repository,
    mut copies: Vec<Listed>,
    label: &str,
    dry_run: bool,
) -> Result<(Vec<SnapshotId>, Vec<String>)> {
    let unreadable = backups::unreadable_copies(vault, &copies[0]).await?;
    if copies.iter().chain(&unreadable).any(|one| one.held) {
        return Err(Error::conflict(format!(
            "cannot drop snapshot '{label}': it is on hold. Release it first with `cofferctl repository hold --release`"
        )));
    }
    let is_good =
        |one: &Listed| one.health.damage().is_none() && Native::of(one).is_some_and(|native| native.problem.is_none());
    let named = Vec::from_iter(copies.iter().chain(&unreadable).filter(|one| one.entry.label == label).cloned());
    let (markers, spared) =
        (vault.vault_markers().await?, |one: &Listed| format!("spared.{}.{}", one.entry.label, one.entry.timestamp));
    if let Some(copy) = copies.iter().find(|one| named.is_empty() && markers.contains(&spared(one))) {
        return Err(Error::invalid(format!(
            "cannot drop snapshot '{label}': its damaged copy is already gone. To drop the intact copy too, use --snapshot {}",
            copy.entry.label
        )));
    }
    let is_single = |one: &Listed| {
        Native::of(one).is_none_or(|native| native.label != label) || !is_good(one) && copies.iter().any(is_good)
    };
    if !named.iter().any(is_single) {
        return Ok((ids_of(&copies)?, Vec::new()));
    }
    copies.retain(|one| one.entry.label != label);
    let mut warnings = Vec::new();
    for copy in &copies {
        let is_suffixed = Native::of(copy).is_some_and(|native| native.label == label);
        let marked = if is_suffixed && !dry_run { vault.set_vault_marker(&spared(copy), true).await } else { Ok(()) };
        let caution = match marked {
            Err(error) if error.kind() == ErrorKind::NoSpace => "; repeating this command would drop it too",
            marked => marked.map(|()| "")?,
        };
        warnings.push(format!("the backup's other copy, {}, stays{caution}", copy.entry.label));
    }
    Ok((ids_of(&named)?, warnings))
}

pub(super) async fn prune(repository: &Repository, args: &PruneArgs) -> Result<Outcome> {
    let _bar = progress::spinner("pruning").with_finish(ProgressFinish::AndClear);
    let report = repository.prune(&remover(), args.dry_run).await?;
    let (items, mut warnings, has_problems) = (report.items, report.problems.clone(), !report.problems.is_empty());
    let bytes: u64 = items.iter().filter(|item| item.deleted).map(|item| item.bytes).sum();
    if bytes > 0 && !args.dry_run {
        warnings.extend(log(repository, Note::new("PRUNE", "", format!("Deleted {bytes} bytes by cofferctl"))).await);
    }
    let deleted = if args.dry_run { "would delete" } else { "deleted" };
    let line = |item: &PruneItem| {
        let action = if item.deleted { deleted } else { "kept" };
        format!("{action} {} objects ({}) in {}: {}\n", item.objects, size(item.bytes), item.path, item.reason)
    };
    let object = |item: &PruneItem| json!({"path": item.path, "deleted": item.deleted, "objects": item.objects, "bytes": item.bytes, "reason": item.reason});
    let done = format!("{}{deleted} {}", String::from_iter(items.iter().map(line)), size(bytes));
    let json = json!({"dry_run": args.dry_run, "bytes": bytes, "items": Vec::from_iter(items.iter().map(object))});
    Ok(Outcome { verdict: Verdict::damaged_if(has_problems), ..outcome(done, json, &warnings) })
}
