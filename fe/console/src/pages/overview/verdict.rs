//! The answer to "Is my data safe?", with its reasons and with what it does not know.

use crate::cluster::{Row, Table};
use crate::layout::Tone;
use crate::pages::protection;
use crate::{format, text};
use coffer_stdx::Result;
use maud::{Html, html};
use std::sync::Arc;

/// The banner describes this many problems, and any that are about missing rows.
const MAX_PROBLEMS: usize = 10;
/// The steps of one problem that it shows.
const MAX_STEPS: usize = 5;

/// What a "Yes" cannot vouch for: a title, and the column that is empty for such a database.
const UNKNOWNS: [(&str, &str); 3] = [
    ("Data never read back by a verification or drill", "LastReadBack"),
    ("Restore never tested by a drill", "LastPassedDrill"),
    ("No scheduled copy in a second repository", "CopyRepository"),
];

/// A problem is `Bad` if `cofferctl status` exits with 1 for it, and a `Warning` if it exits with 3.
fn tone_of(problem: Row<'_>) -> Tone {
    if problem.get("Severity") == "WARNING" { Tone::Warning } else { Tone::Bad }
}

/// The page that tells more about a problem of this kind.
fn page_of(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "BACKEND" | "DISK" | "BROKER" => "/nodes",
        "REPOSITORY" | "DAMAGE" | "LOCK" | "COPY" => "/repositories",
        "SCHEDULE" => "/schedules",
        "JOB" | "DRILL" => "/jobs",
        "NOTIFICATION" => "/notifications",
        _ => return None,
    })
}

fn problem(row: Row<'_>) -> Html {
    let (subject, databases) = (text::wrap(row.get("Subject")), Vec::from_iter(row.get("Databases").lines()));
    let steps = Vec::from_iter(row.get("Steps").lines().take(MAX_STEPS)).join("\n");
    html! {
        strong { @if let Some(path) = page_of(row.get("Kind")) { a href=(path) { (subject) } } @else { (subject) } }
        ": " (text::wrap(row.get("Summary"))) "."
        @if !databases.is_empty() { " Affected: " (text::wrap(&format::list(&databases))) "." }
        div { (text::wrap(row.get("Advice"))) }
        @if !steps.is_empty() { pre { (steps) } }
    }
}

/// `None` without names.
fn list(title: &str, names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("{title}: {}", format::list(&names)))
}

/// A database's row of `SHOW PROC '/protection'`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Database<'a> {
    pub(super) row: Row<'a>,
    pub(super) tone: Tone,
}

/// `problems` is the result of `SHOW PROC '/problems'`. Without it the verdict is never "Yes".
pub(super) fn render(databases: &[Database<'_>], problems: &Result<Arc<Table>>) -> Html {
    let rows = Vec::from_iter(problems.iter().flat_map(|table| table.rows()));
    let tones = Vec::from_iter(rows.iter().copied().map(tone_of).chain(problems.is_err().then_some(Tone::Warning)));
    let shown = MAX_PROBLEMS.max(rows.iter().filter(|row| row.get("RowsMissing") == "true").count());
    let names = |is_wanted: &dyn Fn(&Database<'_>) -> bool| {
        databases.iter().filter(|one| is_wanted(one)).map(|one| one.row.get("DbName").to_owned()).collect()
    };
    let (tone, answer) = answer(databases, &tones);
    let unreadable =
        list("Databases with tables that cannot be read", names(&|one| protection::is_unreadable(one.row)));
    let unknowns = UNKNOWNS.iter().filter(|_| tone == Tone::Good).filter_map(|(title, column)| {
        list(title, names(&|one| one.tone == Tone::Good && one.row.optional(column).is_none()))
    });
    let notes: Vec<String> = unreadable.into_iter().chain(unknowns).collect();
    html! {
        div.verdict.(tone.class()) {
            (answer)
            @if !tones.is_empty() || !notes.is_empty() {
                ul {
                    @for row in rows.iter().take(shown) { li { (problem(*row)) } }
                    @if rows.len() > shown { li { "SHOW PROC '/problems' lists " (rows.len() - shown) " more." } }
                    @if let Err(error) = problems { li { "Problems: unknown. " (text::wrap(error.message())) } }
                    @for note in &notes { li { (text::wrap(note)) } }
                }
            }
        }
    }
}

fn answer(databases: &[Database<'_>], problems: &[Tone]) -> (Tone, String) {
    let count = |wanted: Tone| databases.iter().filter(|one| one.tone == wanted).count();
    let (bad, doubtful, good) = (count(Tone::Bad), count(Tone::Warning), count(Tone::Good));
    let total = format::count(bad + doubtful + good, "database");
    let has_problem = problems.contains(&Tone::Bad);
    if bad > 0 {
        (Tone::Bad, format!("No. At risk: {bad} of {total}."))
    } else if doubtful > 0 {
        (if has_problem { Tone::Bad } else { Tone::Warning }, format!("Check {doubtful} of {total}."))
    } else if has_problem {
        (Tone::Bad, "No. Something is stalled or failing.".to_owned())
    } else if !problems.is_empty() {
        (Tone::Warning, "Something needs attention.".to_owned())
    } else if good == 0 {
        (Tone::Neutral, "There are no tables to back up yet.".to_owned())
    } else {
        let has_notes = databases.iter().any(|one| one.tone == Tone::Good && !one.row.get("Detail").is_empty());
        let notes = if has_notes { " See the notes below." } else { "" };
        (Tone::Good, format!("Yes. Every database can be read, and has a current backup with no known damage.{notes}"))
    }
}
