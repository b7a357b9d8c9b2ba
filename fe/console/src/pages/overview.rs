//! The first screen: whether the data is safe, what is running, and which databases need attention.

use super::{repair_button, snapshot_url};
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::job::{Job, UNFINISHED};
use crate::layout::{self, Page, Section, Tone};
use crate::{format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Markup, html};

const MAX_JOBS: usize = 10;
/// Maximum names in one finding.
const MAX_NAMES: usize = 5;

/// A problem that the rows of the databases may not show.
struct Finding {
    tone: Tone,
    text: String,
    /// The page that tells more.
    path: &'static str,
}

/// A condition on the rows of a statement that makes a [`Finding`].
struct Check {
    statement: &'static str,
    applies: fn(Row<'_>) -> bool,
    name: fn(Row<'_>) -> String,
    title: &'static str,
    tone: Tone,
    path: &'static str,
}

const STANDBYS: &str = "SHOW PROC '/standbys'";
const CHECKS: [Check; 5] = [
    Check {
        statement: "SHOW PROC '/jobs/list/activity=STALLED/kind=BACKUP,RESTORE,VERIFY,REPAIR,COPY'",
        applies: |row| row.get("Activity") == "STALLED",
        name: |row| Job(row).title(),
        title: "Stalled jobs",
        tone: Tone::Bad,
        path: "/jobs?activity=STALLED",
    },
    Check {
        statement: "SHOW BACKUP SCHEDULES",
        applies: |row| row.get("State") != "PAUSED" && row.optional("LastError").is_some(),
        name: |row| row.get("Name").to_owned(),
        title: "Schedules with an error",
        tone: Tone::Bad,
        path: "/schedules",
    },
    Check {
        statement: "SHOW REPOSITORIES",
        applies: |row| row.optional("ErrMsg").is_some(),
        name: |row| row.get("RepoName").to_owned(),
        title: "Repositories with an error",
        tone: Tone::Warning,
        path: "/repositories",
    },
    Check {
        statement: "SHOW BACKENDS",
        applies: |row| row.get("Alive") == "false",
        name: |row| format!("{}:{}", row.get("Host"), row.get("HeartbeatPort")),
        title: "Backends that are down",
        tone: Tone::Warning,
        path: "/nodes",
    },
    Check {
        statement: STANDBYS,
        applies: |row| row.get("Status") == "BEHIND",
        name: |row| row.get("DbName").to_owned(),
        title: "Standbys that are behind",
        tone: Tone::Warning,
        path: "#standbys",
    },
];

impl Check {
    /// A check that cannot be made is a finding too, so that the verdict is never "Yes" for lack of information.
    fn finding(&self, table: &Result<Table>) -> Option<Finding> {
        let table = match table {
            Ok(table) => table,
            Err(error) => {
                let text = format!("{}: unknown. {}", self.title, error.message());
                return Some(Finding { tone: Tone::Warning, text, path: self.path });
            }
        };
        let names: Vec<String> = table.rows().filter(|row| (self.applies)(*row)).map(self.name).collect();
        let more = if names.len() > MAX_NAMES { " and more" } else { "" };
        let text = format!("{}: {}{more}", self.title, names.chunks(MAX_NAMES).next()?.join(", "));
        Some(Finding { tone: self.tone, text, path: self.path })
    }
}

pub(crate) async fn page(visit: Visit) -> Response {
    Page { section: Section::Overview, title: "Is my data safe?", refresh: Some(10) }
        .render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Markup> {
    let protection = visit.read("SHOW PROC '/protection'").await?;
    let (mut findings, mut standbys) = (Vec::new(), Table::default());
    for check in &CHECKS {
        let table = visit.read(check.statement).await;
        findings.extend(check.finding(&table));
        if check.statement == STANDBYS {
            standbys = table.unwrap_or_default();
        }
    }
    // If jobs cannot be listed, the check for stalled jobs says so.
    let unfinished = sql::job_list(&[("activity", UNFINISHED), ("limit", &(MAX_JOBS + 1).to_string())])?;
    let jobs = visit.read(&unfinished).await.unwrap_or_default();
    let mut rows: Vec<Row<'_>> = protection.rows().collect();
    rows.sort_by_key(|row| tone(*row) != Tone::Bad);
    let (overall, verdict) = verdict(&rows, &findings);
    let (shown, pages) = layout::paged(visit, "/", &rows);
    let headings = ["Database", "Status", "Last backup", "Next run", "Last verified", "Last drill", "Size", "Actions"];
    Ok(html! {
        @if !rows.is_empty() || !findings.is_empty() {
            div.verdict.(overall.class()) {
                (verdict)
                @if !findings.is_empty() { ul { @for finding in &findings { li { a href=(finding.path) { (text::wrap(&finding.text)) } } } } }
            }
        }
        @if !jobs.is_empty() {
            h2 { "Jobs" }
            (layout::table(["Job", "State", "Progress"], jobs.rows().take(MAX_JOBS).map(|row| job_cells(Job(row)))))
            @if jobs.rows().len() > MAX_JOBS { p { a href=(url("/jobs", &[("activity", UNFINISHED)])) { "More jobs" } } }
        }
        @if rows.is_empty() {
            (layout::empty("There are no databases yet. Create one with a MySQL client:", "CREATE DATABASE shop;"))
        } @else {
            h2 { "Databases" }
            (layout::table(headings, shown.iter().map(|row| cells(visit, *row))))
            (pages)
        }
        @if !standbys.is_empty() {
            h2 #standbys { "Standbys" }
            (layout::table(["Database", "Status", "Lag", "Recovery point"], standbys.rows().map(standby_cells)))
        }
    })
}

fn verdict(rows: &[Row<'_>], findings: &[Finding]) -> (Tone, String) {
    let count = |wanted: Tone| rows.iter().filter(|row| tone(**row) == wanted).count();
    let (bad, doubtful, good) = (count(Tone::Bad), count(Tone::Warning), count(Tone::Good));
    let total = format::count(bad + doubtful + good, "database");
    if bad > 0 {
        (Tone::Bad, format!("No. At risk: {bad} of {total}."))
    } else if findings.iter().any(|finding| finding.tone == Tone::Bad) {
        (Tone::Bad, "No. Something is stalled or failing.".to_owned())
    } else if doubtful > 0 {
        (Tone::Warning, format!("Check {doubtful} of {total}."))
    } else if !findings.is_empty() {
        (Tone::Warning, "Something needs attention.".to_owned())
    } else if good == 0 {
        (Tone::Neutral, "There are no tables to back up yet.".to_owned())
    } else {
        let has_notes = rows.iter().any(|row| tone(*row) == Tone::Good && !row.get("Detail").is_empty());
        let notes = if has_notes { " See the notes below." } else { "" };
        (Tone::Good, format!("Yes. Every database has a current backup with no known damage.{notes}"))
    }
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

fn tone(row: Row<'_>) -> Tone {
    match row.get("Status") {
        _ if causes(row).any(|cause| cause_tone(cause) == Tone::Bad) => Tone::Bad,
        "OK" => Tone::Good,
        "EMPTY" => Tone::Neutral,
        "WARNING" | "UNKNOWN" => Tone::Warning,
        _ => Tone::Bad,
    }
}

fn cells(visit: &Visit, row: Row<'_>) -> [Markup; 8] {
    let (name, repository) = (row.get("DbName"), row.get("Repository"));
    let (label, timestamp) = (row.get("Snapshot"), row.get("Timestamp"));
    let snapshot = snapshot_url(repository, label, timestamp);
    let is_damaged = row.get("Status") == "DAMAGED";
    [
        html! { a href=(url("/jobs", &[("database", name)])) aria-label={ "Show the jobs of " (name) } { strong { (text::wrap(name)) } } },
        html! {
            // A cause says more than the status that it leads to.
            @if causes(row).next().is_none() || tone(row) == Tone::Good { (layout::badge(tone(row), row.get("Status"))) " " }
            @for cause in causes(row) { (layout::badge(cause_tone(cause), cause)) " " }
            (text::notes(row.get("Detail")))
        },
        html! {
            @if let Some(age) = row.number("AgeSeconds") {
                a.figure href=(snapshot) title=(row.get("LastBackup")) { (format::duration(age)) " ago" }
                small { (text::wrap(label)) " in " (text::wrap(repository)) }
                @if let Some(lag) = row.number("CopyLag") {
                    small {
                        "copy in " (text::wrap(row.get("CopyRepository")))
                        @if lag > 0 { ", " (format::duration(lag)) " behind" }
                    }
                }
            } @else { span.muted { "none" } }
        },
        layout::time(row.optional("NextRun"), "not scheduled"),
        html! {
            (layout::time(row.optional("LastVerified"), if row.get("Status") == "UNKNOWN" { "unknown" } else { "never" }))
            @if is_damaged { small { "damage found" } }
            @if let Some(checked) = row.optional("LastChecked").filter(|_| row.optional("LastVerified").is_none()) {
                small { "partly checked " (layout::time(Some(checked), "")) }
            }
        },
        html! {
            (layout::time(row.optional("LastDrill"), "never"))
            @if row.get("DrillStatus") == "FAILED" { " " (layout::badge(Tone::Bad, "FAILED")) }
            @if let Some(seconds) = row.number("RecoverySeconds") { small { "recovery in about " (format::duration(seconds)) } }
        },
        html! { span.figure { (format::bytes(row.number("DataBytes").unwrap_or(0))) } },
        html! {
            div.buttons {
                @if is_damaged && row.optional("SnapshotBytes").is_some() { (repair_button(visit, repository, label, timestamp)) }
                a.button href=(url("/backup", &[("database", name), ("repository", repository)]))
                    aria-label={ "Back up now: " (name) } { "Back up now" }
                @if !repository.is_empty() { a.button href=(snapshot) aria-label={ "Restore: " (name) } { "Restore" } }
            }
        },
    ]
}

fn job_cells(job: Job<'_>) -> [Markup; 3] {
    [
        job.link(),
        html! { (job.badge()) @if let Some(cause) = job.cause() { div.note { (text::message(cause)) } } },
        job.progress(),
    ]
}

fn standby_cells(row: Row<'_>) -> [Markup; 4] {
    let (name, status) = (row.get("DbName"), row.get("Status"));
    let (tone, note) = match status {
        "CURRENT" => (Tone::Good, ""),
        "WAITING" => (Tone::Busy, "Its first pass has not finished."),
        _ => (Tone::Warning, "Check that cofferctl migrate is running, and see the jobs of this database."),
    };
    [
        html! { a href=(url("/jobs", &[("database", name)])) { strong { (text::wrap(name)) } } },
        html! { (layout::badge(tone, status)) (text::notes(note)) },
        html! {
            @if let Some(lag) = row.number("LagSeconds") { span.figure { (format::duration(lag)) } }
            @if let Some(interval) = row.number("IntervalSeconds") { small { "usually a pass every " (format::duration(interval)) } }
        },
        layout::time(row.optional("RecoveryPoint"), "none"),
    ]
}
