//! The answer to "Is my data safe?", with its reasons and with what it does not know.

use crate::cluster::{Row, Table};
use crate::job::Job;
use crate::layout::Tone;
use crate::pages::protection;
use crate::{format, text};
use coffer_stdx::{Error, Result};
use maud::{Markup, html};
use std::sync::Arc;

/// A problem that the rows of the databases may not show.
pub(super) struct Finding {
    tone: Tone,
    text: String,
    /// The page that tells more.
    path: &'static str,
}

/// A condition on the rows of a statement that makes a [`Finding`].
pub(super) struct Check {
    pub(super) statement: &'static str,
    applies: fn(Row<'_>) -> bool,
    name: fn(Row<'_>) -> String,
    title: &'static str,
    tone: Tone,
    path: &'static str,
}

pub(super) const STANDBYS: &str = "SHOW PROC '/standbys'";
/// A condition is `Bad` if `cofferctl status` exits with 1 for it, and a `Warning` if it exits with 3.
pub(super) const CHECKS: [Check; 7] = [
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
        tone: Tone::Bad,
        path: "/repositories",
    },
    Check {
        statement: "SHOW BACKENDS",
        applies: |row| row.get("Alive") == "false",
        name: |row| format!("{}:{}", row.get("Host"), row.get("HeartbeatPort")),
        title: "Backends that are down",
        tone: Tone::Bad,
        path: "/nodes",
    },
    Check {
        statement: "SHOW NOTIFICATIONS",
        applies: |row| row.get("State") == "FAILING",
        name: |row| row.get("Name").to_owned(),
        title: "Notifications that do not arrive",
        tone: Tone::Bad,
        path: "/notifications",
    },
    Check {
        statement: "SHOW NOTIFICATIONS",
        applies: |row| row.get("State") == "OVERFLOWED",
        name: |row| row.get("Name").to_owned(),
        title: "Notifications that have dropped events",
        tone: Tone::Warning,
        path: "/notifications",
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

/// What a "Yes" cannot vouch for: a title, and the column that is empty for such a database.
const UNKNOWNS: [(&str, &str); 3] = [
    ("Data never read back by a verification or drill", "LastReadBack"),
    ("Restore never tested by a drill", "LastPassedDrill"),
    ("No scheduled copy in a second repository", "CopyRepository"),
];

impl Finding {
    /// A check that cannot be made is a finding too, so that the verdict is never "Yes" for lack of information.
    pub(super) fn unknown(title: &str, error: &Error, path: &'static str) -> Finding {
        Finding { tone: Tone::Warning, text: format!("{title}: unknown. {}", error.message()), path }
    }
}

impl Check {
    pub(super) fn finding(&self, table: &Result<Arc<Table>>) -> Option<Finding> {
        let names = match table {
            Ok(table) => table.rows().filter(|row| (self.applies)(*row)).map(self.name).collect(),
            Err(error) => return Some(Finding::unknown(self.title, error, self.path)),
        };
        Some(Finding { tone: self.tone, text: list(self.title, names)?, path: self.path })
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

pub(super) fn render(databases: &[Database<'_>], findings: &[Finding]) -> Markup {
    let names = |is_wanted: &dyn Fn(&Database<'_>) -> bool| {
        databases.iter().filter(|one| is_wanted(one)).map(|one| one.row.get("DbName").to_owned()).collect()
    };
    let (tone, answer) = answer(databases, findings);
    let unreadable =
        list("Databases with tables that cannot be read", names(&|one| protection::is_unreadable(one.row)));
    let unknowns = UNKNOWNS.iter().filter(|_| tone == Tone::Good).filter_map(|(title, column)| {
        list(title, names(&|one| one.tone == Tone::Good && one.row.optional(column).is_none()))
    });
    let notes: Vec<String> = unreadable.into_iter().chain(unknowns).collect();
    html! {
        div.verdict.(tone.class()) {
            (answer)
            @if !findings.is_empty() || !notes.is_empty() {
                ul {
                    @for note in &notes { li { (text::wrap(note)) } }
                    @for finding in findings { li { a href=(finding.path) { (text::wrap(&finding.text)) } } }
                }
            }
        }
    }
}

fn answer(databases: &[Database<'_>], findings: &[Finding]) -> (Tone, String) {
    let count = |wanted: Tone| databases.iter().filter(|one| one.tone == wanted).count();
    let (bad, doubtful, good) = (count(Tone::Bad), count(Tone::Warning), count(Tone::Good));
    let total = format::count(bad + doubtful + good, "database");
    let has_problem = findings.iter().any(|finding| finding.tone == Tone::Bad);
    if bad > 0 {
        (Tone::Bad, format!("No. At risk: {bad} of {total}."))
    } else if doubtful > 0 {
        (if has_problem { Tone::Bad } else { Tone::Warning }, format!("Check {doubtful} of {total}."))
    } else if has_problem {
        (Tone::Bad, "No. Something is stalled or failing.".to_owned())
    } else if !findings.is_empty() {
        (Tone::Warning, "Something needs attention.".to_owned())
    } else if good == 0 {
        (Tone::Neutral, "There are no tables to back up yet.".to_owned())
    } else {
        let has_notes = databases.iter().any(|one| one.tone == Tone::Good && !one.row.get("Detail").is_empty());
        let notes = if has_notes { " See the notes below." } else { "" };
        (Tone::Good, format!("Yes. Every database can be read, and has a current backup with no known damage.{notes}"))
    }
}
