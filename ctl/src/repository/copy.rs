//! `repository copy`: COPY SNAPSHOT and COPY REPOSITORY in this process.

use super::backups::{self, Choice, Native};
use super::outcome::{Outcome, Verdict, size};
use super::{open, snapshot};
use crate::cli::CopyArgs;
use crate::client::progress;
use coffer_repo::copy::{Copier, Entry, Leases, LocalMover, Report};
use coffer_repo::{PackPrefix, Repository};
use coffer_stdx::retry::Policy;
use coffer_stdx::{ErrorKind, Result};
use indicatif::ProgressFinish;
use serde_json::json;

/// How long an interrupted copy keeps its snapshots from being dropped.
const LEASE_MS: u64 = 120_000;

pub(super) async fn run(source: &Repository, args: &CopyArgs) -> Result<Outcome> {
    let mut labels = Vec::new();
    for label in &args.snapshots {
        let choice = Choice { label, timestamp: args.timestamp.as_deref(), source: args.source.as_deref() };
        labels.extend(snapshot::matching(source, choice).await?.into_iter().map(|one| one.entry.label));
    }
    labels.sort();
    labels.dedup();
    let (name, may_be_plain) = (&source.info().name, !source.is_encrypted() || args.decrypt);
    let new =
        open::NewTarget { name, passphrase: None, may_be_plain, dry_run: args.dry_run, purpose: open::Purpose::Copy };
    let (target, _) = open::target(&args.to.with(&args.at), new).await?;
    Ok(outcome(&copy_labels(source, &target, &labels, args.dry_run).await?, &target, args.dry_run))
}

/// Copies the snapshots with these labels, or the whole repository if there are none.
pub(crate) async fn copy_labels(
    source: &Repository,
    target: &Repository,
    labels: &[String],
    dry_run: bool,
) -> Result<Report> {
    let copier = Copier::new(source, target, (!labels.is_empty()).then_some(labels));
    let bar = progress::spinner("comparing the repositories").with_finish(ProgressFinish::AndClear);
    let mut report = copier.estimate().await?;
    if !dry_run {
        bar.set_message("copying packs");
        progress::set_bytes(
            &bar,
            0,
            report.entries.iter().map(|entry| entry.bytes).sum::<u64>() + report.archive.pack_bytes,
        );
        let mover = LocalMover::new(source.clone(), target.clone(), std::env::temp_dir(), move |bytes| bar.inc(bytes));
        let leases =
            Leases::new(&PackPrefix::random().to_string(), "cofferctl repository copy".to_owned(), LEASE_MS, true);
        let copied = Policy::STORE.run(|| copier.run(&mover, &leases)).await;
        let released = leases.release(source, target, copied.as_ref().is_ok_and(|done| done.error().is_none())).await;
        report = copied?;
        report.warnings.extend(released.err().map(|error| format!("a lease may stay until it expires: {error}")));
    }
    for entry in report.entries.iter_mut().filter(|entry| entry.failed_with(ErrorKind::AlreadyExists)) {
        if has_other_copy(source, target, entry).await? {
            (entry.error, entry.was_present) = (None, true);
        }
    }
    Ok(report)
}

/// Whether the target has the same native backup under the same name, from an earlier time that the source stored it.
async fn has_other_copy(source: &Repository, target: &Repository, entry: &Entry) -> Result<bool> {
    let intact = async |vault| {
        let mut listed = backups::family(vault, &entry.label).await?.into_iter();
        let found = listed.find(|one| {
            (&one.entry.label, &one.entry.timestamp) == (&entry.label, &entry.timestamp)
                && one.health.damage().is_none()
        });
        Result::Ok(
            found.as_ref().and_then(Native::of).map(|one| (one.source, one.label, one.info, one.listing, one.problem)),
        )
    };
    let own: Result<_> = intact(source).await;
    Ok(own?.zip(intact(target).await?).is_some_and(|(own, other)| own == other))
}

fn outcome(report: &Report, target: &Repository, dry_run: bool) -> Outcome {
    let (is_unlocked, target) = (target.lock_refusal().is_some(), &target.info().name);
    let line = |entry: &Entry| {
        let detail = entry
            .error
            .as_ref()
            .map_or_else(|| format!("{} packs, {}", entry.packs, size(entry.bytes)), ToString::to_string);
        format!("{} {}: {detail}", entry.action(), entry.label)
    };
    let object = |entry: &Entry| {
        let Entry { label, timestamp, packs, bytes, .. } = entry;
        let (action, error) = (entry.action(), entry.error.as_ref().map(ToString::to_string));
        json!({"label": label, "timestamp": timestamp, "action": action, "packs": packs, "bytes": bytes, "error": error})
    };
    let mut lines: Vec<String> = report.entries.iter().map(line).collect();
    let (archive, archive_error) = (&report.archive, report.archive.error.as_ref().map(ToString::to_string));
    let moved = || format!("{} records, {} packs, {}", archive.records, archive.packs, size(archive.pack_bytes));
    lines.extend(
        archive.action().map(|action| format!("{action} the archive: {}", archive_error.clone().unwrap_or_else(moved))),
    );
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    let (done, verb) =
        (report.entries.iter().filter(|entry| entry.error.is_none()), if dry_run { "would have" } else { "has" });
    lines.push(format!("repository '{target}' {verb} {} of {} snapshots", done.count(), report.entries.len()));
    let verdict = match report.error().map(|error| error.kind()) {
        None if is_unlocked => Verdict::Failed,
        None => Verdict::Done,
        Some(ErrorKind::Corrupt) => Verdict::Damaged,
        Some(_) => Verdict::Failed,
    };
    let snapshots: Vec<_> = report.entries.iter().map(object).collect();
    let archive = archive.action().map(|action| {
        json!({"action": action, "records": archive.records, "packs": archive.packs, "bytes": archive.pack_bytes, "error": archive_error})
    });
    let json = json!({"target": target, "dry_run": dry_run, "snapshots": snapshots, "archive": archive, "warnings": report.warnings});
    Outcome { text: lines.join("\n"), json, verdict }
}
