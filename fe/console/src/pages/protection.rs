//! A database's row of `SHOW PROC '/protection'`, as the overview and the timeline display it.

use super::{drill_button, snapshot_url};
use crate::cluster::Row;
use crate::console::Visit;
use crate::layout::{self, Tone};
use crate::{format, text};
use maud::{Markup, html};

/// The headings of [`answers`].
pub(super) const QUESTIONS: [&str; 3] = ["Would lose now", "Copy elsewhere", "Restore last worked"];

fn causes(row: Row<'_>) -> impl Iterator<Item = &str> {
    row.get("Cause").split(',').map(str::trim).filter(|cause| !cause.is_empty())
}

fn cause_tone(cause: &str) -> Tone {
    match cause {
        "DAMAGED" | "UNWRITABLE" | "STALLED" | "FAILING" | "OVERDUE" | "UNPROTECTED" => Tone::Bad,
        _ => Tone::Warning,
    }
}

/// `unreadable` is the number of the database's tablets without a working replica.
pub(super) fn tone(row: Row<'_>, unreadable: u64) -> Tone {
    match row.get("Status") {
        _ if unreadable > 0 || causes(row).any(|cause| cause_tone(cause) == Tone::Bad) => Tone::Bad,
        "OK" => Tone::Good,
        "EMPTY" => Tone::Neutral,
        "WARNING" | "UNKNOWN" => Tone::Warning,
        _ => Tone::Bad,
    }
}

pub(super) fn status(row: Row<'_>, unreadable: u64) -> Markup {
    let tone = tone(row, unreadable);
    html! {
        @if unreadable > 0 { (layout::badge(Tone::Bad, "CANNOT BE READ")) " " }
        // A cause says more than the status that it leads to.
        @else if causes(row).next().is_none() || tone == Tone::Good { (layout::badge(tone, row.get("Status"))) " " }
        @for cause in causes(row) { (layout::badge(cause_tone(cause), cause)) " " }
        @if unreadable > 0 { (text::notes(&format!("Tablets without a working replica: {unreadable}"))) }
        (text::notes(row.get("Detail")))
    }
}

pub(super) fn answers(visit: &Visit, row: Row<'_>) -> [Markup; 3] {
    if row.get("Status") == "EMPTY" { Default::default() } else { [loss(row), copy(row), last_restore(visit, row)] }
}

/// What would be gone if the cluster were lost now.
fn loss(row: Row<'_>) -> Markup {
    let (repository, label) = (row.get("Repository"), row.get("Snapshot"));
    let is_incomplete =
        causes(row).any(|cause| cause == "INCOMPLETE") || row.get("Detail").contains("the schedule excludes");
    html! {
        strong {
            @match row.number("LossSeconds") {
                Some(0) if row.optional("ArchiveRepository").is_some() && !is_incomplete => { "nothing" }
                Some(seconds) => { "up to " span.figure { (format::duration(seconds.max(1))) } " of changes" @if is_incomplete { ", and what the backups leave out" } }
                None if row.optional("LastBackup").is_none() => { "everything" }
                None => { "unknown" }
            }
        }
        @if let Some(name) = row.optional("ArchiveRepository") { small { "continuous backup to " (text::wrap(name)) } }
        @if let Some(age) = row.number("AgeSeconds") {
            small {
                a href=(snapshot_url(repository, label, row.get("Timestamp"))) title={ (label) ", " (row.get("LastBackup")) } {
                    "snapshot " span.figure { (format::duration(age)) " ago" }
                }
                " in " (text::wrap(repository))
            }
        }
        small { @if let Some(next) = row.optional("NextRun") { "next " (layout::time(Some(next), "")) } @else { "not scheduled" } }
    }
}

fn copy(row: Row<'_>) -> Markup {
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

fn last_restore(visit: &Visit, row: Row<'_>) -> Markup {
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
                    (_, None, None) => { "never verified" }
                }
            }
            div.follows { (drill_button(visit, row.get("Repository"), row.get("Snapshot"), row.get("Timestamp"), row.get("DbName"))) }
        }
    }
}
