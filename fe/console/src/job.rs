//! A row of `SHOW PROC '/jobs/list'`, and how the pages display it.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Tone};
use crate::{format, text};
use coffer_stdx::units::shown_bytes;
use maud::{Html, html};
use std::collections::{BTreeMap, HashMap};

/// The activities of a job that has not ended, as a filter value.
pub(crate) const UNFINISHED: &str = "RUNNING,PAUSED,STALLED";
/// The lengths of a pause that a job's own page offers, in minutes.
const PAUSES: [(&str, &str); 4] =
    [("15", "Pause for 15 min"), ("60", "Pause for 1 h"), ("240", "Pause for 4 h"), ("1440", "Pause for 24 h")];
/// The states in which a backup or restore has finished its transfer, and can no longer be paused.
const AFTER_TRANSFER: [&str; 4] = ["SAVE_META", "UPLOAD_INFO", "COMMIT", "COMMITTING"];
/// The results of drills and copies.
const COUNTS: [(&str, &str); 5] = [
    ("RowsRestored", "rows restored"),
    ("RowsCompared", "rows compared"),
    ("Copied", "snapshots copied"),
    ("Unchanged", "snapshots already there"),
    ("Failed", "snapshots not copied"),
];

#[derive(Debug, Clone, Copy)]
pub(crate) struct Job<'a>(pub(crate) Row<'a>);

impl<'a> Job<'a> {
    pub(crate) fn activity(self) -> &'a str {
        self.0.get("Activity")
    }

    pub(crate) fn is_unfinished(self) -> bool {
        UNFINISHED.split(',').any(|activity| activity == self.activity())
    }

    fn is_drill(self) -> bool {
        self.0.get("Mode") == "RESTORE"
    }

    pub(crate) fn title(self) -> String {
        let (database, repository) = (self.0.get("DbName"), self.0.get("Repository"));
        match (self.0.get("Kind"), self.0.get("Label"), self.0.optional("Schedule")) {
            ("BACKUP", label, _) => format!("Back up {database} as {label}"),
            ("RESTORE", label, _) => format!("Restore {label} into {database}"),
            ("COPY", "", Some(schedule)) => format!("Copy the snapshots of schedule {schedule} to {repository}"),
            ("COPY", "", None) => {
                format!("Copy {} to {repository}", self.0.optional("Source").unwrap_or("a repository"))
            }
            ("COPY", label, _) => format!("Copy {label} to {repository}"),
            ("REPAIR", label, _) => format!("Repair {label} in {repository}"),
            (_, label, _) if self.is_drill() => format!("Restore drill of {label} in {repository}"),
            (_, "", Some(schedule)) => format!("Verify the snapshots of schedule {schedule}"),
            (_, "", None) => format!("Verify repository {repository}"),
            (_, label, _) => format!("Verify {label} in {repository}"),
        }
    }

    pub(crate) fn link(self) -> Html {
        html! { a href=(url("/job", &[("id", self.0.get("JobId"))])) { (text::wrap(&self.title())) } }
    }

    fn tone(self) -> Tone {
        match self.activity() {
            "RUNNING" => Tone::Busy,
            "FINISHED" => Tone::Good,
            "PAUSED" => Tone::Warning,
            "CANCELLED" | "YIELDED" => Tone::Neutral,
            _ => Tone::Bad,
        }
    }

    pub(crate) fn badge(self) -> Html {
        layout::badge(self.tone(), if self.activity() == "DAMAGED" { "DAMAGE FOUND" } else { self.activity() })
    }

    /// Why the job is stalled or paused, why it did not finish, or what it found.
    pub(crate) fn cause(self) -> Option<&'a str> {
        let found =
            || self.0.get("Status").split_once(", msg: ")?.1.split(['[', ';']).next()?.split(", such as").next();
        self.0.optional("Cause").or_else(found)
    }

    pub(crate) fn progress(self) -> Html {
        let row = self.0;
        let (done, total) = (row.number("BytesDone").unwrap_or(0), row.number("BytesTotal").unwrap_or(0));
        let is_moving = self.activity() == "RUNNING";
        let rate = row.get("Rate").strip_suffix("/s").and_then(shown_bytes).filter(|_| is_moving);
        let seconds_left = row.get("TimeLeft").trim_end_matches(" s").parse::<u64>().ok().filter(|_| is_moving);
        html! {
            progress.still[!is_moving] max=(total.max(1)) value=[(total > 0 || !is_moving).then_some(done)] aria-label="Progress" {}
            div {
                (row.get("State").replace('_', " ").to_ascii_lowercase().replace("snapshoting", "taking the snapshot"))
                @if total > 0 { " · " span.figure { (format::bytes(done)) " of " (format::bytes(total)) } }
                @if let Some(rate) = rate { " · " span.figure { (format::rate(rate)) } }
                @if let Some(seconds) = seconds_left { " · " span.figure { (format::duration(seconds)) " left" } }
            }
        }
    }

    /// The size of an ended job, and where its bytes came from.
    pub(crate) fn data(self) -> Html {
        let parts = [
            ("NewBytes", "uploaded"),
            ("DownloadedBytes", "downloaded"),
            ("PeerCopiedBytes", "from peers"),
            ("ReusedBytes", "reused"),
        ];
        html! {
            @if matches!(self.activity(), "FINISHED" | "DAMAGED") {
                span.figure { (format::bytes(self.0.number("BytesTotal").unwrap_or(0))) }
                @for (column, word) in parts {
                    @if let Some(bytes) = self.0.number(column).filter(|bytes| *bytes > 0) { small.figure { (format::bytes(bytes)) " " (word) } }
                }
            }
            @for (column, words) in COUNTS {
                @if let Some(count) = self.0.number(column).filter(|count| *count > 0) { small { (words) ": " (format::number(count)) } }
            }
        }
    }

    /// The buttons of an unfinished job. On the job's own page they offer several lengths of pause, and return to it.
    fn controls(self, visit: &Visit, own_page: bool) -> Html {
        let (row, title) = (self.0, self.title());
        let button = |verb: &str, minutes: &str, text: &str| {
            let hidden = [
                ("verb", verb),
                ("minutes", minutes),
                ("kind", row.get("Kind")),
                ("database", row.get("DbName")),
                ("label", row.get("Label")),
                ("job", row.get("JobId")),
                ("stay", if own_page { "true" } else { "" }),
            ];
            layout::button(visit, if verb == "CANCEL" { "/cancel" } else { "/job" }, &hidden, text, &title)
        };
        let can_pause = !AFTER_TRANSFER.contains(&row.get("State"));
        html! {
            div.buttons {
                @if self.activity() == "PAUSED" { (button("RESUME", "", "Resume")) }
                @else if can_pause {
                    @for (minutes, text) in PAUSES { @if own_page || minutes == "60" { (button("PAUSE", minutes, text)) } }
                }
                a.button href=(url("/rate", &[("repository", row.get("Repository"))])) aria-label={ "Limit rate: " (title) } { "Limit rate" }
                (button("CANCEL", "", "Cancel"))
            }
        }
    }

    /// An unfinished job with its progress, errors and buttons. `backends` is the result of SHOW BACKENDS.
    pub(crate) fn card(self, visit: &Visit, backends: &Table, own_page: bool) -> Html {
        let row = self.0;
        html! {
            section.card.job {
                div.heading { @if !own_page { h3 { (self.link()) } } (self.badge()) (self.controls(visit, own_page)) }
                @if let Some(cause) = self.cause() { div.notice.(self.tone().class()) { (text::message(cause)) } }
                (self.progress())
                @if !own_page { small { "Repository " (text::wrap(row.get("Repository"))) " · started " (layout::time(row.optional("CreateTime"), "")) } }
                @if self.activity() != "PAUSED" { @for (id, work) in by_backend(row) { (backend_line(backends, id, &work)) } }
                @if let Some(errors) = row.optional("TaskErrMsg") {
                    @if self.activity() == "RUNNING" { div.notice.warning { "A task is slow or retrying:" (text::message(first_error(errors))) } }
                    details.note { summary { "Errors of all tasks" } (text::wrap(errors)) }
                }
                (text::notes(row.get("Warnings")))
            }
        }
    }
}

/// The first message in a `TaskErrMsg` cell such as `[1: refused], [2: refused]`.
fn first_error(cell: &str) -> &str {
    let first = cell.split_once("], [").map_or_else(|| cell.strip_suffix(']').unwrap_or(cell), |(first, _)| first);
    first.split_once(": ").map_or(first, |(_, message)| message)
}

fn backend_line(backends: &Table, id: &str, work: &Work) -> Html {
    let backend = backends.rows().find(|backend| backend.get("BackendId") == id);
    let address =
        backend.map_or_else(|| id.to_owned(), |row| format!("{}:{}", row.get("Host"), row.get("HeartbeatPort")));
    html! {
        div.backend {
            span {
                "Backend " (text::wrap(&address))
                @if backend.is_some_and(|row| row.get("Alive") != "true") { " " (layout::badge(Tone::Bad, "DOWN")) }
            }
            progress max=(work.files.max(1)) value=(work.files_done) aria-label={ "Backend " (address) } {}
            span.muted {
                (format::count(work.tasks, "open task"))
                @if work.files > 0 { ", " (work.files_done) " of " (work.files) " files" }
            }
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

    #[test]
    fn the_first_task_error_stands_for_all() {
        assert_eq!(["[1: put: refused], [2: late]", "[meta: put: refused]"].map(first_error), ["put: refused"; 2]);
    }
}
