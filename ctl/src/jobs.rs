//! `backup`, `restore` and `verify`: submit a job to a cluster, wait for it, and report the result as an exit code.

use crate::cli::{BackupJobArgs, JobArgs, Output, RestoreJobArgs, VerifyJobArgs, VerifyMode};
use crate::client::{self, job};
use crate::repository::finding;
use crate::screen;
use crate::sql::{Row, Session, properties_clause};
use coffer_mysql::{quote, quote_identifier as name};
use coffer_repo::verify::Finding;
use coffer_stdx::{Error, Result};
use serde_json::Value;
use std::process::ExitCode;

/// Exit code for a damaged repository, as in `repository verify`.
const DAMAGED: u8 = 4;

/// Returns `outcome` unchanged. With `--output json`, first prints an error as JSON in place of the job's row.
pub(crate) fn with_json_error(args: &JobArgs, outcome: Result<ExitCode>) -> Result<ExitCode> {
    if let (Err(error), Output::Json) = (&outcome, args.output) {
        screen::json_error(error);
    }
    outcome
}

pub(crate) async fn backup(args: &BackupJobArgs) -> Result<ExitCode> {
    let now = || format!("{}_{}", args.database, jiff::Timestamp::now().strftime("%Y%m%d_%H%M%S"));
    let (database, label) = (name(&args.database), args.label.clone().unwrap_or_else(now));
    let statement = format!(
        "BACKUP SNAPSHOT {database}.{} TO {}{}{}",
        name(&label),
        name(&args.job.repository),
        on_clause(args.tables.iter().map(|table| name(table))),
        properties(&args.job, args.incremental.then_some(("type", "incremental")))
    );
    let mut session = connect(&args.job)?;
    submit(&mut session, &statement).await?;
    let show = client::show_backup(&args.database, &label);
    let row = job::follow_with_progress(&mut session, &show, "backup").await?.row;
    print(&args.job, &row, &["SnapshotName", "State", "Type", "NewBytes", "ReusedBytes", "Warnings"]);
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn restore(args: &RestoreJobArgs) -> Result<ExitCode> {
    let (statement, mut session) = (restore_statement(args), connect(&args.job)?);
    if args.dry_run {
        let plan = session.query(&format!("EXPLAIN {statement}")).await?;
        let columns = ["Action", "Type", "Table", "Partition", "Bytes", "Detail"];
        let cells = |row: &Row| columns.iter().map(|column| row.get(column).to_owned()).collect();
        screen::line(&match args.job.output {
            Output::Text => screen::table(&columns, &plan.iter().map(cells).collect::<Vec<_>>()),
            Output::Json => format!("{:#}", plan.iter().map(json).collect::<Value>()),
        });
        return Ok(ExitCode::SUCCESS);
    }
    let target = args.into.as_ref().unwrap_or(&args.database);
    let what = format!("replace the tables of database {target} that the backup has, with all their later changes");
    args.job.cluster.profile.load()?.confirm(&what, args.yes)?;
    submit(&mut session, &statement).await?;
    let show = format!("SHOW RESTORE FROM {}", name(target));
    let row = job::follow_with_progress(&mut session, &show, "restore").await?.row;
    let columns = ["Label", "Timestamp", "State", "DownloadedBytes", "PeerCopiedBytes", "ReusedBytes", "Warnings"];
    print(&args.job, &row, &columns);
    Ok(ExitCode::SUCCESS)
}

fn restore_statement(args: &RestoreJobArgs) -> String {
    let repository = name(&args.job.repository);
    let databases = renamed(&args.database, args.into.as_deref());
    let head = match (&args.label, &args.as_of) {
        (Some(label), _) => {
            // Always use AS: only then does the cluster check that the snapshot belongs to the source database.
            let databases = renamed(&args.database, Some(args.into.as_ref().unwrap_or(&args.database)));
            format!("RESTORE SNAPSHOT {} FROM {repository} DATABASE {databases}", name(label))
        }
        (None, Some(time)) => format!("RESTORE DATABASE {databases} FROM {repository} AS OF {}", quote(time)),
        (None, None) => format!("RESTORE DATABASE {databases} FROM {repository}"),
    };
    let table =
        |table: &String| table.split_once('=').map_or_else(|| name(table), |(from, to)| renamed(from, Some(to)));
    format!("{head}{}{}", on_clause(args.tables.iter().map(table)), properties(&args.job, None))
}

pub(crate) async fn verify(args: &VerifyJobArgs) -> Result<ExitCode> {
    let repository = name(&args.job.repository);
    let subject = match &args.label {
        Some(label) => format!("SNAPSHOT {} ON {repository}", name(label)),
        None => format!("REPOSITORY {repository}"),
    };
    let mode = (args.mode == VerifyMode::Quick).then_some(("mode", "quick"));
    let mut session = connect(&args.job)?;
    let reply = submit(&mut session, &format!("VERIFY {subject}{}", properties(&args.job, mode))).await?;
    // Several verifications may run at once, so identify this one by its job id.
    let id = reply.split(|letter: char| !letter.is_ascii_digit()).find(|digits| !digits.is_empty());
    let id = id.ok_or_else(|| Error::unavailable("the reply to VERIFY names no job; follow it with SHOW VERIFY"))?;
    let row = job::follow_with_progress(&mut session, &format!("SHOW VERIFY WHERE JobId = {id}"), "verify").await?.row;
    let is_intact = row.get("Status") == "[OK]";
    if matches!(args.job.output, Output::Text) {
        damage_lines(row.get("Damage")).iter().for_each(|line| screen::line(line));
    }
    print(&args.job, &row, &["Status", "Snapshots", "Packs", "BytesTotal", "Warnings"]);
    Ok(if is_intact { ExitCode::SUCCESS } else { ExitCode::from(DAMAGED) })
}

/// Formats the `Damage` cell of SHOW VERIFY as `repository verify` does. A cell in an unknown format is shown as it is.
fn damage_lines(cell: &str) -> Vec<String> {
    let Ok(objects) = serde_json::from_str::<Vec<Value>>(cell) else {
        return cell.lines().map(str::to_owned).collect();
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let names = |value: &Value| value.as_array().into_iter().flatten().map(text).collect();
    let parse = |object: &Value| Finding {
        object: text(&object["object"]),
        problem: text(&object["problem"]),
        snapshots: names(&object["snapshots"]),
        partitions: names(&object["partitions"]),
        truncated: object["truncated"] == true,
    };
    objects.iter().flat_map(|object| finding(&parse(object))).collect()
}

fn connect(args: &JobArgs) -> Result<Session> {
    args.cluster.login().map(Session::new)
}

/// Runs the statement and prints its warnings. Returns the text of its reply.
async fn submit(session: &mut Session, statement: &str) -> Result<String> {
    session.query(statement).await?;
    let reply = session.info();
    // Ignore an error, because the job runs whether or not its warnings can be read.
    for warning in session.query_now("SHOW WARNINGS").await.unwrap_or_default() {
        screen::stderr_line(&format!("warning: {}", warning.get("Message")));
    }
    Ok(reply)
}

fn renamed(from: &str, to: Option<&str>) -> String {
    to.map_or_else(|| name(from), |to| format!("{} AS {}", name(from), name(to)))
}

fn on_clause(objects: impl Iterator<Item = String>) -> String {
    let objects: Vec<String> = objects.collect();
    if objects.is_empty() { String::new() } else { format!(" ON ({})", objects.join(", ")) }
}

fn properties(args: &JobArgs, more: Option<(&str, &str)>) -> String {
    let more = more.map(|(key, value)| (key.to_owned(), value.to_owned()));
    properties_clause(&args.properties.iter().cloned().chain(more).collect::<Vec<_>>())
}

fn json(row: &Row) -> Value {
    row.cells().iter().cloned().collect()
}

fn print(args: &JobArgs, row: &Row, columns: &[&str]) {
    screen::line(&match args.output {
        Output::Text => row.summary(columns),
        Output::Json => format!("{:#}", json(row)),
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser;

    fn statement(options: &[&str]) -> String {
        let line = ["cofferctl", "restore", "--repository", "r", "--database", "d`"].iter().chain(options);
        let Command::Restore(args) = Cli::parse_from(line).command else { panic!("not a restore") };
        restore_statement(&args)
    }

    #[test]
    fn options_become_quoted_clauses() {
        assert_eq!(statement(&[]), "RESTORE DATABASE `d``` FROM `r`");
        assert_eq!(statement(&["--label", "l"]), "RESTORE SNAPSHOT `l` FROM `r` DATABASE `d``` AS `d```");
        assert_eq!(statement(&["--as-of", "1'"]), "RESTORE DATABASE `d``` FROM `r` AS OF '1'''");
        assert_eq!(
            statement(&["--label", "l", "--into", "e", "--tables", "a,b=c", "--property", "k=\""]),
            r#"RESTORE SNAPSHOT `l` FROM `r` DATABASE `d``` AS `e` ON (`a`, `b` AS `c`) PROPERTIES ("k" = "\"")"#
        );
    }

    #[test]
    fn damage_is_listed_object_by_object() {
        let cell =
            r#"[{"object":"o","problem":"missing","snapshots":["a","b"],"partitions":["d.t.p"],"truncated":true}]"#;
        assert_eq!(damage_lines(cell), ["o: missing", "  snapshots: a, b", "  partitions: d.t.p", "  and more"]);
        assert!(damage_lines("[]").is_empty() && damage_lines("").is_empty());
    }
}
