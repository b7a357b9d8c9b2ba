//! A database's row of `SHOW PROC '/protection'`, as the overview and the timeline display it.

use super::{drill_button, snapshot_url};
use crate::cluster::Row;
use crate::console::Visit;
use crate::layout::{self, Tone};
use crate::{format, text};
use maud::{Html, html};

/// The headings of [`answers`].
pub(super) const QUESTIONS: [&str; 3] = ["Would lose now", "Copy elsewhere", "Restore last worked"];

pub(super) fn is_unreadable(row: Row<'_>) -> bool {
    row.number("UnreadableTablets") > Some(0)
}

/// The first database that has the same problems, which may be this one.
pub(super) fn problem_group(row: Row<'_>) -> &str {
    row.optional("SameProblemAs").unwrap_or(row.get("DbName"))
}

/// Empty unless the database has unreadable tablets and a backup.
pub(super) fn lost_tablets_button(row: Row<'_>) -> Html {
    let (name, repository) = (row.get("DbName"), row.get("Repository"));
    html! {
        @if is_unreadable(row) && !repository.is_empty() {
            (layout::link_button("/lost", &[("database", name), ("repository", repository)], "Restore lost tablets", name))
        }
    }
}

fn is_paused(row: Row<'_>) -> bool {
    causes(row).any(|cause| cause == "PAUSED")
}

fn causes(row: Row<'_>) -> impl Iterator<Item = &str> {
    row.get("Cause").split(',').map(str::trim).filter(|cause| !cause.is_empty())
}

/// A leader of an earlier release gives no verdict, and does not report unreadable tables.
pub(super) fn tone(row: Row<'_>) -> Tone {
    match row.get("Verdict") {
        "SAFE" => Tone::Good,
        "EMPTY" | "MOVED" => Tone::Neutral,
        "AT_RISK" | "UNPROTECTED" => Tone::Bad,
        _ => Tone::Warning,
    }
}

/// `explained_by` names a database on the same page whose row has the same problems.
pub(super) fn status(row: Row<'_>, explained_by: Option<&str>) -> Html {
    let tone = tone(row);
    html! {
        @if is_unreadable(row) { (layout::badge(tone, "CANNOT BE READ")) " " }
        @else if row.get("Verdict") == "MOVED" { (layout::badge(tone, "MOVED")) " " }
        // A cause says more than the status that it leads to.
        @else if causes(row).next().is_none() { (layout::badge(tone, row.get("Status"))) " " }
        @for cause in causes(row).filter(|cause| *cause != "UNAVAILABLE") { (layout::badge(tone, cause)) " " }
        @if let Some(other) = explained_by { (text::notes(&format!("The same problem as {other}"))) }
        @else { (text::notes(row.get("Detail"))) }
    }
}

pub(super) fn answers(visit: &Visit, row: Row<'_>) -> [Html; 3] {
    if row.get("Status") == "EMPTY" { Default::default() } else { [loss(row), copy(row), last_restore(visit, row)] }
}

/// What would be gone if the cluster were lost now.
fn loss(row: Row<'_>) -> Html {
    let (repository, label) = (row.get("Repository"), row.get("Snapshot"));
    let is_incomplete = row.get("LeavesRowsOut") != "false";
    html! {
        strong {
            @match row.number("LossSeconds") {
                Some(0) if row.optional("ArchiveRepository").is_some() && !is_incomplete => { "nothing" }
                Some(seconds) => { "up to " span.figure { (format::duration_at_most(seconds)) } " of changes" @if is_incomplete { ", and the rows that the backups leave out" } }
                None if row.optional("LastBackup").is_none() => { "everything" }
                None => { "unknown" }
            }
        }
        @if let Some(name) = row.optional("ArchiveRepository") { small { "continuous backup to " (text::wrap(name)) } }
        @if let Some(age) = row.number("ArchiveCheckAge") { small { "archive checked " span.figure { (format::duration(age)) " ago" } } }
        @if let Some(age) = row.number("AgeSeconds") {
            small {
                a href=(snapshot_url(repository, label, row.get("Timestamp"))) title={ (label) ", " (row.get("LastBackup")) } {
                    "snapshot " span.figure { (format::duration(age)) " ago" }
                }
                " in " (text::wrap(repository))
            }
        }
        small { @if let Some(next) = row.optional("NextRun") { "next " (layout::time(Some(next), "")) } @else if is_paused(row) { "paused" } @else { "not scheduled" } }
    }
}

fn copy(row: Row<'_>) -> Html {
    html! {
        @match row.optional("CopyStatus") {
            Some("OK") => { strong { "yes" } }
            Some("WAITING") => { strong { "not yet" } }
            Some(status) => { (layout::badge(Tone::Bad, status)) }
            None => { span.muted { "none scheduled" } }
        }
        @if let Some(lag) = row.number("CopyLag") {
            small { "in " (text::wrap(row.get("CopyRepository"))) @if lag > 0 { ", " (format::duration(lag)) " behind" } }
        }
    }
}

fn last_restore(visit: &Visit, row: Row<'_>) -> Html {
    let [repository, label, timestamp] = ["Repository", "Snapshot", "Timestamp"].map(|column| row.get(column));
    let verification = [("repository", repository), ("label", label), ("timestamp", timestamp), ("mode", "full")];
    html! {
        strong { (layout::time(row.optional("LastPassedDrill"), "never tested")) }
        @if row.get("DrillStatus") == "FAILED" { small { (layout::badge(Tone::Bad, "DRILL FAILED")) " " (layout::time(row.optional("LastDrill"), "")) } }
        @if let Some(seconds) = row.number("RecoverySeconds") { small { "recovery in about " (format::duration(seconds)) } }
        @if row.optional("LastBackup").is_some() {
            small {
                "newest snapshot "
                @match (row.get("Status"), row.optional("LastVerified"), row.optional("LastChecked")) {
                    ("DAMAGED", ..) => { "damaged" }
                    ("UNKNOWN", ..) => { "unknown" }
                    (_, Some(time), _) => { "verified " (layout::time(Some(time), "")) }
                    (_, None, Some(time)) => { "partly checked " (layout::time(Some(time), "")) }
                    (_, None, None) => { "not verified yet" }
                }
            }
            @if row.optional("LastVerified").is_none() { small { "data last read back " (layout::time(row.optional("LastReadBack"), "never")) } }
            div.follows.buttons {
                (drill_button(visit, repository, label, timestamp, row.get("DbName")))
                (layout::button(visit, "/verify", &verification, "Verify", row.get("DbName")))
            }
        }
    }
}
