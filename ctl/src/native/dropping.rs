//! `native drop`: deletes one named snapshot in a Doris or StarRocks repository.

use super::finding::Status;
use super::format::info::printable;
use super::format::layout::DELETING;
use super::removal::{marker_path, remove};
use super::retention::{self, Candidate, Decision, Extent, Policy};
use super::source::{Head, Listing, Source};
use super::vault::{Files, Rowsets};
use crate::cli::NativeDropArgs;
use crate::repository::{Outcome, Verdict, size};
use crate::screen;
use coffer_repo::layout::timestamp_text;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use std::io::{BufRead, Read};

const MAX_ANSWER_BYTES: u64 = 100;

pub(super) async fn run(source: &Source, args: &NativeDropArgs) -> Result<Outcome> {
    let (store, label) = (&*source.reader.store, printable(&args.snapshot));
    let is_meant = |head: &&Head| {
        head.label == args.snapshot && args.timestamp.as_deref().is_none_or(|time| Some(time) == head.timestamp())
    };
    let head = source.heads.iter().find(is_meant).ok_or_else(|| {
        let of = args.timestamp.as_ref().map(|time| format!(" of {time}")).unwrap_or_default();
        Error::invalid(format!(
            "repository '{}' has no snapshot '{label}'{of}; see `cofferctl native list`",
            source.name
        ))
    })?;
    let listing = Listing::read(store, &head.folder).await?;
    if let Some(why) = obstacle(source, head, &listing, args.min_age) {
        return Err(Error::conflict(printable(&format!("cannot delete snapshot {label}: {why}"))));
    }
    let (files, bytes) = (listing.files.len(), listing.bytes());
    let (contents, warnings) = describe(source, head).await?;
    let mut lines = vec![format!("{}: {files} files ({}), {contents}", printable(&head.folder), size(bytes))];
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    if !args.dry_run {
        if !args.yes && !ask(source, std::mem::take(&mut lines).join("\n")).await {
            return Err(Error::invalid(
                "nothing was deleted, because the answer was not yes; add --yes to delete without a question",
            ));
        }
        if source.was_deleted(head).await? || Listing::digest_now(store, &head.folder).await? != listing.digest {
            return Err(Error::conflict(format!(
                "cannot delete snapshot {label}: its files have just changed, so it may be uploading"
            )));
        }
        source.reader.meter.begin(format!("deleting {label}"), None);
        let info = head.info_name().and_then(|name| listing.find(name));
        remove(store, &listing, info, &marker_path(head, &listing.digest.to_string())).await?;
    }
    lines.push(format!("{} snapshot {label}", if args.dry_run { "would delete" } else { "deleted" }));
    let json = serde_json::json!({
        "repository": source.name, "snapshot": label, "timestamp": head.timestamp(), "files": files, "bytes": bytes,
        "dry_run": args.dry_run, "warnings": warnings,
    });
    Ok(Outcome { text: lines.join("\n"), json, verdict: Verdict::Done })
}

fn obstacle(source: &Source, head: &Head, listing: &Listing, min_age_ms: u64) -> Option<String> {
    let written_ms = listing.markers.iter().map(|marker| marker.modified_ms).fold(listing.modified_ms, u64::max);
    let is_half_deleted =
        listing.markers.iter().any(|marker| marker.path.contains(DELETING) && marker.modified_ms == written_ms);
    if head.info.is_none() && !is_half_deleted && now_ms().saturating_sub(written_ms) < min_age_ms {
        return Some(format!(
            "it may still be uploading, because it has no info and was last written at {} UTC. If SHOW BACKUP says that its \
             job has ended, add --min-age 0",
            timestamp_text(written_ms)
        ));
    }
    if let Some((path, reason)) = listing.unreadable.first() {
        return Some(format!("'{path}' cannot be read ({reason}). Remove that first"));
    }
    let dependent =
        source.heads.iter().skip_while(|other| *other != head).skip(1).find(|other| other.may_need_others)?;
    Some(format!(
        "the later snapshot {} is of an unknown kind, and may use its files. Delete that one first",
        dependent.label
    ))
}

/// What the snapshot holds, and a warning if no later snapshot in the repository replaces it.
async fn describe(source: &Source, head: &Head) -> Result<(String, Vec<String>)> {
    let Some(backup) = source.backup_of(head).await? else {
        return Ok((if head.info.is_some() { "with an unreadable info" } else { "unfinished" }.to_owned(), Vec::new()));
    };
    let mut later = Vec::new();
    for other in source.heads.iter().filter(|other| *other != head) {
        let found = source.backup_of(other).await?;
        let found = found.filter(|one| {
            (&one.database, one.database_id) == (&backup.database, backup.database_id) && one.time_ms >= backup.time_ms
        });
        later.extend(found.map(|found| (other, found)));
    }
    let all = std::iter::once((head, &backup)).chain(later.iter().map(|(head, backup)| (*head, backup)));
    let mut series: Vec<Candidate<'_>> = all.map(|(head, backup)| head.candidate(backup, Extent::Unknown)).collect();
    let policy = Policy { rules: Vec::new(), release_after_ms: None, zone: jiff::tz::TimeZone::UTC, now_ms: now_ms() };
    let mut is_checked = vec![false; series.len()];
    let warnings = loop {
        let unchecked = match retention::decide(&series, &policy).swap_remove(0) {
            Decision::Keep(reason) => break vec![format!("in this repository, {reason}")],
            Decision::Replace(replaced) => replaced.by.into_iter().find(|at| !is_checked[*at]),
        };
        let Some(at) = unchecked else { break Vec::new() };
        let mut is_sound = false;
        if let Ok(checked) = source.check(later[at - 1].0, true).await
            && checked.findings.status() == Status::Ok
        {
            is_sound = Rowsets::read(Files::Listed(&checked.listing))
                .await?
                .lost_since(Files::Source(source, head))
                .await?
                .is_none();
        }
        (is_checked[at], series[at].is_sound) = (true, is_sound);
    };
    let (time, tables) =
        (head.timestamp().unwrap_or_default(), Vec::from_iter(backup.tables.iter().map(|table| &*table.name)));
    Ok((format!("taken {time} of database {}, with these tables: {}", backup.database, tables.join(", ")), warnings))
}

async fn ask(source: &Source, description: String) -> bool {
    let read = move || {
        screen::stderr_line(&format!("{description}\nDelete it? Check that no RESTORE is reading it. [y/N]"));
        std::io::stdin().lock().take(MAX_ANSWER_BYTES).lines().next()?.ok()
    };
    let meter = source.reader.meter.clone();
    let answer = tokio::task::spawn_blocking(move || meter.while_hidden(read)).await.ok().flatten();
    answer.is_some_and(|answer| ["y", "yes"].contains(&&*answer.trim().to_lowercase()))
}
