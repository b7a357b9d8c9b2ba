//! A database's row of `SHOW PROC '/protection'`, as the overview and the timeline display it.

use super::{drill_button, snapshot_url};
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Tone};
use crate::{format, text};
use maud::{Markup, html};
use std::collections::HashMap;

/// The headings of [`answers`].
pub(super) const QUESTIONS: [&str; 3] = ["Would lose now", "Copy elsewhere", "Restore last worked"];

/// Counts each database's tablets by their health.
pub(super) const TABLETS: &str = "SHOW PROC '/cluster_health/tablet_health'";

/// Each database's number of tablets without a working replica, from the result of [`TABLETS`].
pub(super) fn unreadable(tablets: &Table) -> HashMap<&str, u64> {
    let databases = tablets.rows().filter(|row| row.number("DbId").is_some());
    databases.filter_map(|row| Some((row.get("DbName"), row.number("UnrecoverableNum")?))).collect()
}

/// Empty unless the database has unreadable tablets and a backup.
pub(super) fn lost_tablets_button(row: Row<'_>, unreadable: u64) -> Markup {
    let (name, repository) = (row.get("DbName"), row.get("Repository"));
    html! {
        @if unreadable > 0 && !repository.is_empty() {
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
        "OK" if is_paused(row) => Tone::Warning,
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
        @if unreadable > 0 && !row.get("Detail").contains("no replica left") { (text::notes(&format!("Tablets without a working replica: {unreadable}"))) }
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
                Some(seconds) => { "up to " span.figure { (format::duration_at_most(seconds)) } " of changes" @if is_incomplete { ", and any tables that the backups leave out" } }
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
        small { @if let Some(next) = row.optional("NextRun") { "next " (layout::time(Some(next), "")) } @else if is_paused(row) { "paused" } @else { "not scheduled" } }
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
                    (_, None, None) => { "never verified" }
                }
            }
            div.follows.buttons {
                (drill_button(visit, repository, label, timestamp, row.get("DbName")))
                (layout::button(visit, "/verify", &verification, "Verify", row.get("DbName")))
            }
        }
    }
}
