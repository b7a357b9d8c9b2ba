//! Running and recent backups, restores and verifications.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use crate::{format, sql};
use axum::response::Response;
use coffer_stdx::{ErrorKind, Result};
use maud::{Markup, html};
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Maximum databases whose jobs are read for one page. Databases with a running job are read first.
const MAX_DATABASES: usize = 100;
const MAX_DAMAGED_PARTITIONS: usize = 20;

#[derive(Debug, Clone, Copy)]
struct Job<'a> {
    /// BACKUP, RESTORE or VERIFY.
    kind: &'static str,
    row: Row<'a>,
}

impl Job<'_> {
    fn label(&self) -> &str {
        self.row.get(if self.kind == "RESTORE" { "Label" } else { "SnapshotName" })
    }

    fn is_running(&self) -> bool {
        !matches!(self.row.get("State"), "FINISHED" | "CANCELLED")
    }

    fn title(&self) -> String {
        let (database, repository) = (self.row.get("DbName"), self.row.get("Repository"));
        let check = if self.row.get("Mode") == "REPAIR" { "Repair" } else { "Verify" };
        match (self.kind, self.label()) {
            ("BACKUP", label) => format!("Back up {database} as {label}"),
            ("RESTORE", label) => format!("Restore {label} into {database}"),
            (_, "") => format!("{check} repository {repository}"),
            (_, label) => format!("{check} {label} in {repository}"),
        }
    }
}

pub(crate) async fn page(visit: Visit) -> Response {
    Page { section: Section::Jobs, title: "Jobs", refresh: Some(2) }.render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Markup> {
    let mut tables = vec![("VERIFY", visit.read("SHOW VERIFY").await?)];
    let counts = visit.read("SHOW PROC '/jobs'").await?;
    let mut databases: Vec<_> =
        counts.rows().filter(|row| row.get("Backups") != "0" || row.get("Restores") != "0").collect();
    databases.sort_by_key(|row| row.get("Running").is_empty());
    for database in databases.iter().take(MAX_DATABASES) {
        for (kind, count) in [("BACKUP", "Backups"), ("RESTORE", "Restores")] {
            if database.get(count) == "0" {
                continue;
            }
            match visit.read(&sql::jobs(kind, database.get("DbName"))).await {
                // The database was dropped after `SHOW PROC '/jobs'` listed it.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                read => tables.push((kind, read?)),
            }
        }
    }
    let mut jobs: Vec<Job<'_>> =
        tables.iter().flat_map(|(kind, table)| table.rows().map(|row| Job { kind, row })).collect();
    if jobs.is_empty() {
        return Ok(
            html! { div.empty { p { "No job has run yet. Start a backup from the " a href="/" { "overview" } "." } } },
        );
    }
    jobs.sort_by_key(|job| Reverse(job.row.number("JobId")));
    let (running, ended): (Vec<Job<'_>>, Vec<Job<'_>>) = jobs.into_iter().partition(Job::is_running);
    let backends = if running.is_empty() { Table::default() } else { visit.read("SHOW BACKENDS").await? };
    let (shown, pages) = layout::paged(visit, "/jobs", &ended);
    Ok(html! {
        h2 { "Running" }
        @if running.is_empty() { p.muted { "No job is running." } }
        @for job in &running { (card(visit, job, &backends)) }
        @if !ended.is_empty() {
            h2 { "Recent" }
            (layout::table(["Job", "Result", "Started", "Ended", "Data"], shown.iter().map(cells)))
            (pages)
        }
        @if databases.len() > MAX_DATABASES {
            p.muted { "Jobs of " (MAX_DATABASES) " of " (databases.len()) " databases are shown. Use SHOW BACKUP and SHOW RESTORE for the others." }
        }
    })
}

fn card(visit: &Visit, job: &Job<'_>, backends: &Table) -> Markup {
    let row = job.row;
    let (done, total) = (row.number("BytesDone").unwrap_or(0), row.number("BytesTotal").unwrap_or(0));
    let seconds_left = row.get("TimeLeft").trim_end_matches(" s").parse().ok();
    let hidden =
        [("kind", job.kind), ("database", row.get("DbName")), ("label", job.label()), ("job", row.get("JobId"))];
    let address = |id: &str| {
        let backend = backends.rows().find(|backend| backend.get("BackendId") == id);
        backend.map_or_else(
            || id.to_owned(),
            |backend| format!("{}:{}", backend.get("Host"), backend.get("HeartbeatPort")),
        )
    };
    html! {
        section.card.job {
            div.heading {
                h3 { (job.title()) }
                (layout::badge(Tone::Busy, row.get("State")))
                (layout::button(visit, "/cancel", &hidden, "Cancel", &job.title()))
            }
            progress max=(total.max(1)) value=[(total > 0).then_some(done)] aria-label="Progress" {}
            p {
                (format::bytes(done)) " of " (format::bytes(total))
                @if let Some(rate) = row.optional("Rate") { " · " (rate) }
                @if let Some(seconds) = seconds_left { " · " (format::duration(seconds)) " left" }
                span.muted { " · started " (row.get("CreateTime")) }
            }
            @for (backend, work) in by_backend(row) {
                div.backend {
                    span { "Backend " (address(backend)) }
                    progress max=(work.files.max(1)) value=(work.files_done) aria-label={ "Backend " (address(backend)) } {}
                    span.muted {
                        (format::count(work.tasks, "open task"))
                        @if work.files > 0 { ", " (work.files_done) " of " (work.files) " files" }
                    }
                }
            }
            @if let Some(errors) = row.optional("TaskErrMsg") { p.notice.warning { "Retrying: " (errors) } }
            @if let Some(warnings) = row.optional("Warnings") { p.muted { (warnings) } }
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Work {
    tasks: usize,
    files_done: u64,
    files: u64,
}

/// Summarizes a job's tasks per backend, by joining `UnfinishedTasks` (`[1=5], [2=6]`) with `Progress` (`[1: 3/8]`).
fn by_backend(row: Row<'_>) -> BTreeMap<&str, Work> {
    let pairs = |column: &str, separator: &'static str| {
        row.get(column).split(", ").filter_map(move |item| item.trim_matches(['[', ']']).split_once(separator))
    };
    let progress: HashMap<&str, &str> = pairs("Progress", ": ").collect();
    let mut backends: BTreeMap<&str, Work> = BTreeMap::new();
    for (task, backend) in pairs("UnfinishedTasks", "=").filter(|(_, backend)| !backend.is_empty()) {
        let work = backends.entry(backend).or_default();
        work.tasks += 1;
        if let Some((done, all)) = progress.get(task).and_then(|files| files.split_once('/')) {
            work.files_done += done.parse().unwrap_or(0);
            work.files += all.parse().unwrap_or(0);
        }
    }
    backends
}

/// The partitions that a verification found unrestorable.
fn damage(row: Row<'_>) -> Markup {
    let objects: Vec<Value> = serde_json::from_str(row.get("Damage")).unwrap_or_default();
    let lists = objects.iter().filter_map(|object| object["partitions"].as_array());
    let partitions: BTreeSet<&str> = lists.flatten().filter_map(Value::as_str).collect();
    let named: Vec<&str> = partitions.iter().copied().take(MAX_DAMAGED_PARTITIONS).collect();
    html! {
        @if !named.is_empty() {
            small { "Affected: " (named.join(", ")) @if partitions.len() > named.len() { " and more; see SHOW VERIFY" } }
        }
    }
}

fn cells(job: &Job<'_>) -> [Markup; 5] {
    let (row, status) = (job.row, job.row.get("Status"));
    let message = status.split_once(", msg: ").map(|(_, rest)| rest.strip_suffix(']').unwrap_or(rest));
    let result = match (row.get("State"), status) {
        ("FINISHED", "[OK]") => layout::badge(Tone::Good, "FINISHED"),
        ("FINISHED", _) => layout::badge(Tone::Bad, "DAMAGE FOUND"),
        (state, _) => layout::badge(Tone::Bad, state),
    };
    let parts = [
        ("NewBytes", "uploaded"),
        ("DownloadedBytes", "downloaded"),
        ("PeerCopiedBytes", "from peers"),
        ("ReusedBytes", "reused"),
    ];
    [
        html! { (job.title()) },
        html! {
            (result)
            @if let Some(message) = message { small { (message) } }
            (damage(row))
            @if let Some(warnings) = row.optional("Warnings") { small { (warnings) } }
        },
        layout::time(row.optional("CreateTime"), ""),
        layout::time(row.optional("FinishedTime"), ""),
        html! {
            span.figure { (format::bytes(row.number("BytesTotal").unwrap_or(0))) }
            @for (column, word) in parts {
                @if let Some(bytes) = row.number(column).filter(|bytes| *bytes > 0) { small.figure { (format::bytes(bytes)) " " (word) } }
            }
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_summed_per_backend() {
        let cells = ["[1=5], [2=5], [3=6], [meta=]", "[1: 3/8], [2: 1/2]"].map(|cell| Some(cell.to_owned()));
        let table = Table::new(vec!["UnfinishedTasks".to_owned(), "Progress".to_owned()], vec![cells.to_vec()]);
        let expected =
            [("5", Work { tasks: 2, files_done: 4, files: 10 }), ("6", Work { tasks: 1, ..Work::default() })];
        assert_eq!(by_backend(table.rows().next().unwrap()), expected.into());
    }
}
