//! `repository hold`, `drop` and `prune`: ALTER SNAPSHOT, DROP SNAPSHOT and PRUNE REPOSITORY in this process.

use super::outcome::{Outcome, Verdict, size};
use super::snapshot;
use crate::cli::{HoldArgs, PruneArgs, ShowArgs};
use crate::client::progress;
use coffer_repo::log::Note;
use coffer_repo::{DropPlan, Dropper, PruneItem, Remover, Repository, SnapshotId, SnapshotSummary};
use coffer_stdx::Result;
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

/// A handle whose entries get the repository's Object Lock, as far as that is possible.
async fn locking(repository: &Repository) -> Repository {
    match Box::pin(repository.check_lock_policy(false)).await.map(|check| check.adopted) {
        Ok(adopted @ Some(_)) => repository.clone().with_adopted_lock(adopted),
        _ => repository.clone(),
    }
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

pub(super) async fn hold(repository: &Repository, args: &HoldArgs) -> Result<Outcome> {
    let entry = snapshot::only(repository, &args.of).await?.entry;
    let id = SnapshotId::new(&entry.label, &entry.timestamp)?;
    let mut note = Note::new(if args.release { "RELEASE" } else { "HOLD" }, id.label(), "By cofferctl".to_owned());
    note.weakens = args.release;
    let (held, logged) = locking(repository).await.noting(note, &id, repository.set_hold(&id, !args.release)).await;
    held?;
    let done = format!("snapshot {id} is {} hold", if args.release { "not on" } else { "on" });
    let json = json!({"snapshot": id.label(), "timestamp": id.timestamp(), "held": !args.release});
    Ok(outcome(done, json, log_warning(logged).as_slice()))
}

pub(super) async fn drop(repository: &Repository, args: &ShowArgs) -> Result<Outcome> {
    let plan = DropPlan::of(&repository.snapshots_of(&args.snapshot).await?, args.timestamp.as_deref())?;
    let [id] = &plan.targets[..] else {
        // This explains a missing, unreadable or ambiguous snapshot.
        if !plan.are_unfinished {
            snapshot::only(repository, args).await?;
        }
        return Err(coffer_stdx::Error::invalid(format!(
            "label '{}' has several snapshots; choose with --timestamp",
            args.snapshot
        )));
    };
    let _bar = progress::spinner("dropping").with_finish(ProgressFinish::AndClear);
    let by = Tool { log: locking(repository).await, weakens: !plan.are_unfinished };
    let warnings = Box::pin(repository.drop_planned(&plan, &by)).await?;
    let json = json!({"snapshot": id.label(), "timestamp": id.timestamp(), "dropped": true});
    Ok(outcome(format!("dropped snapshot {id}"), json, &warnings))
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
