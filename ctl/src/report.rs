//! `cofferctl report`: summarises the logs of a cluster's repositories per database.

use crate::cli::{Output, ReportArgs};
use crate::screen;
use crate::sql::{Row, Session};
use coffer_mysql::quote_identifier;
use coffer_repo::Checksum;
use coffer_stdx::{Error, Result};
use jiff::civil::DateTime;
use jiff::{SignedDuration, Span};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::ExitCode;

/// The row of entries that concern no single database, such as global snapshots.
const NO_DATABASE: &str = "(repository)";
/// Part of the error with which SHOW BACKUP LOG asks for a shorter period.
const TOO_MANY: &str = "entries match";
/// The period that is read at a time, which bounds the memory for finding duplicates.
const WINDOW: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Maximum entries in each list of the report.
const MAX_LISTED: usize = 10_000;

#[derive(Debug, Default, Serialize)]
struct Outcomes {
    ok: u64,
    /// Failed, cancelled, incomplete, or found damage.
    not_ok: u64,
    last_ok: Option<String>,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    backups: Outcomes,
    copies: Outcomes,
    verifications: Outcomes,
    drills: Outcomes,
    expired: u64,
    dropped: u64,
    holds_released: u64,
    policy_changes: u64,
    restores: Outcomes,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    from: String,
    to: String,
    repositories: Vec<String>,
    databases: BTreeMap<String, Summary>,
    /// What people did to reduce protection.
    weakened: Vec<String>,
    /// Who restored what.
    restored: Vec<String>,
    dropped_repositories: Vec<String>,
    /// Why the report may lack entries.
    gaps: Vec<String>,
    /// The repository and label of each interrupted deletion, which counts once however often it is repeated.
    #[serde(skip)]
    interrupted: BTreeSet<[String; 2]>,
    /// The repository and detail of each gap without a cluster, which every log and window that it touches shows.
    #[serde(skip)]
    seen_gaps: BTreeSet<[String; 2]>,
}

impl Outcomes {
    fn count(&mut self, outcome: &str, time: &str) {
        if outcome == "OK" {
            (self.ok, self.last_ok) = (self.ok + 1, self.last_ok.take().max(Some(time.to_owned())));
        } else {
            self.not_ok += 1;
        }
    }
}

impl Report {
    fn add(&mut self, row: &Row) {
        let (database, time) =
            (Some(row.get("Database")).filter(|name| !name.is_empty()).unwrap_or(NO_DATABASE), row.get("Time"));
        if row.get("Kind") == "GAP" {
            let [repository, detail] = ["Repository", "Detail"].map(|column| row.get(column));
            if self.seen_gaps.insert([repository, detail].map(str::to_owned)) || !row.get("ClusterId").is_empty() {
                self.gaps.push(format!("{time} repository {repository}: {detail}"));
            }
            return;
        }
        let line = |columns: &[&str]| {
            Vec::from_iter(columns.iter().map(|column| row.get(column)).filter(|part| !part.is_empty())).join("  ")
        };
        if row.get("Weakens") == "true" {
            self.weakened.push(line(&["Time", "User", "Kind", "Repository", "Schedule", "Snapshot", "Detail"]));
        }
        match row.get("Kind") {
            // A migration's snapshots protect nothing.
            _ if row.get("Purpose") == "MIGRATION" => return,
            "RESTORE" => {
                self.restored.push(line(&["Time", "User", "Outcome", "Repository", "Snapshot", "Database", "Detail"]))
            }
            "DROP_REPOSITORY" if row.get("Outcome") == "OK" => {
                return self.dropped_repositories.push(line(&["Time", "User", "Detail"]));
            }
            _ => {}
        }
        if let Ok(read) = serde_json::from_str::<BTreeMap<String, String>>(row.get("Databases")) {
            for (name, outcome) in &read {
                let name = if name.is_empty() { NO_DATABASE } else { name };
                self.databases.entry(name.to_owned()).or_default().verifications.count(outcome, time);
            }
            // Only damage that concerns no database still counts for the repository.
            if row.get("Outcome") == "OK" || read.values().any(|outcome| outcome != "OK") {
                return;
            }
        }
        if ["EXPIRE", "DROP"].contains(&row.get("Kind")) {
            let snapshot = ["Repository", "Snapshot"].map(|column| row.get(column).to_owned());
            let is_repeated = if row.get("Outcome") == "OK" {
                self.interrupted.remove(&snapshot)
            } else {
                !self.interrupted.insert(snapshot)
            };
            if is_repeated {
                return;
            }
        }
        let summary = self.databases.entry(database.to_owned()).or_default();
        let outcomes = match row.get("Kind") {
            "BACKUP" => &mut summary.backups,
            "COPY" => &mut summary.copies,
            "VERIFY" | "REPAIR" => &mut summary.verifications,
            "RESTORE" => &mut summary.restores,
            "DRILL" => &mut summary.drills,
            "EXPIRE" => return summary.expired += 1,
            "DROP" => return summary.dropped += 1,
            "RELEASE" => return summary.holds_released += 1,
            "POLICY" => return summary.policy_changes += 1,
            _ => return,
        };
        outcomes.count(row.get("Outcome"), time);
    }

    fn text(&self) -> String {
        let header = [
            "Database",
            "Backups",
            "LastBackup",
            "Copies",
            "Verifications",
            "Drills",
            "LastDrill",
            "Expired",
            "Dropped",
            "Released",
            "PolicyChanges",
            "Restores",
        ];
        let counts = |of: &Outcomes| format!("{} of {} OK", of.ok, of.ok + of.not_ok);
        let last = |of: &Outcomes| of.last_ok.clone().unwrap_or_else(|| "none".to_owned());
        let row = |(name, one): (&String, &Summary)| {
            let jobs = [
                counts(&one.backups),
                last(&one.backups),
                counts(&one.copies),
                counts(&one.verifications),
                counts(&one.drills),
                last(&one.drills),
            ];
            let changes =
                [one.expired, one.dropped, one.holds_released, one.policy_changes].map(|count| count.to_string());
            [name.clone()].into_iter().chain(jobs).chain(changes).chain([counts(&one.restores)]).collect()
        };
        let mut lines = vec![
            format!("From {} to {} UTC, in the repositories {}\n", self.from, self.to, self.repositories.join(", ")),
            screen::table(&header, &self.databases.iter().map(row).collect::<Vec<_>>()),
        ];
        for (title, entries) in [
            ("Protection was weakened:", &self.weakened),
            ("Restores:", &self.restored),
            ("Dropped repositories:", &self.dropped_repositories),
            ("The report is incomplete:", &self.gaps),
        ] {
            lines.extend((!entries.is_empty()).then(|| format!("\n{title}")));
            lines.extend(entries.iter().map(|entry| format!("  {}", entry.replace(char::is_control, " "))));
        }
        lines.join("\n")
    }
}

pub(crate) async fn run(args: &ReportArgs) -> Result<ExitCode> {
    let end = args.to.checked_add(Span::new().days(1)).ok().filter(|_| args.from <= args.to);
    let end =
        end.ok_or_else(|| Error::invalid("--to is before --from, or too late; give two dates such as 2026-04-01"))?;
    let mut session = Session::new(args.cluster.login()?);
    let mut report = Report { from: args.from.to_string(), to: args.to.to_string(), ..Report::default() };
    report.repositories.clone_from(&args.repositories);
    if args.repositories.is_empty() {
        report.repositories =
            session.query("SHOW REPOSITORIES").await?.iter().map(|row| row.get("RepoName").to_owned()).collect();
        // A database that was never backed up has no entry, and an auditor must see it.
        let covered = session.query("SHOW PROC '/protection'").await?;
        report.databases = covered.iter().map(|row| (row.get("DbName").to_owned(), Summary::default())).collect();
    }
    let (mut readable, mut from, end) = (report.repositories.clone(), DateTime::from(args.from), DateTime::from(end));
    while from < end && !readable.is_empty() {
        // An entry may be in two logs, and one location may have two names.
        let (until, mut seen) = (from.saturating_add(WINDOW).min(end), BTreeSet::new());
        for repository in std::mem::take(&mut readable) {
            let take = |row: &Row| {
                let identity = ["ClusterId", "EntryId", "Time", "Detail"].map(|column| row.get(column)).join("\n");
                if seen.insert(Checksum::of(identity.as_bytes())) {
                    report.add(row);
                }
            };
            match read(&mut session, &repository, from..until, take).await {
                Ok(()) => readable.push(repository),
                Err(error) => report.gaps.push(format!("the log of repository {repository} cannot be read: {error}")),
            }
        }
        from = until;
    }
    if report.repositories.is_empty() {
        report.gaps.push("no repository is attached, so there is no log; attach those of the period".to_owned());
    }
    for (what, list) in [
        ("weakening changes", &mut report.weakened),
        ("restores", &mut report.restored),
        ("dropped repositories", &mut report.dropped_repositories),
    ] {
        list.sort();
        if list.len() > MAX_LISTED {
            let note = format!("only the first {MAX_LISTED} of {} {what} are listed", list.len());
            list.truncate(MAX_LISTED);
            // A standby restores thousands of times a day, and all are counted in the table.
            if what == "restores" { list } else { &mut report.gaps }.push(note);
        }
    }
    screen::line(&match args.output {
        Output::Text => report.text(),
        Output::Json => serde_json::to_string_pretty(&report).map_err(|error| Error::bug(error.to_string()))?,
    });
    Ok(if report.gaps.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Passes the entries of a period to `take`, oldest first.
async fn read(
    session: &mut Session,
    repository: &str,
    period: Range<DateTime>,
    mut take: impl FnMut(&Row),
) -> Result<()> {
    let (mut periods, repository) = (vec![(period.start, period.end)], quote_identifier(repository));
    while let Some((from, until)) = periods.pop() {
        let [first, next] = [from, until].map(|time| time.strftime("%Y-%m-%d %H:%M:%S").to_string());
        let middle = from.saturating_add(SignedDuration::from_secs(until.duration_since(from).as_secs() / 2));
        match session
            .query(&format!("SHOW BACKUP LOG ON {repository} WHERE Time >= '{first}' AND Time < '{next}'"))
            .await
        {
            Err(error) if error.message().contains(TOO_MANY) && middle > from => {
                periods.extend([(middle, until), (from, middle)])
            }
            rows => rows?.iter().for_each(&mut take),
        }
    }
    Ok(())
}
