//! `cofferctl status`: the leader's problems and verdicts, the running jobs, and the frontends and links that fail, on one screen.

mod report;
mod text;

use crate::cli::{Output, OverviewArgs};
use crate::doctor::finding::Level;
use crate::doctor::{self, backups, optional, problems};
use crate::screen;
use crate::sql::{Login, Session, is_unknown_proc_path};
use coffer_stdx::{Error, Result};
use report::Report;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(60);
const JOBS: &str =
    "SHOW PROC '/jobs/list/activity=RUNNING,PAUSED,STALLED/kind=BACKUP,RESTORE,VERIFY,REPAIR,COPY/limit=1000'";
const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[2J";

pub(crate) async fn run(args: &OverviewArgs) -> Result<ExitCode> {
    let login = args.cluster.login()?;
    let clear = if args.watch.is_some() && std::io::stdout().is_terminal() { CLEAR_SCREEN } else { "" };
    loop {
        let read = tokio::time::timeout(TIMEOUT, read(&login)).await;
        let read = read.unwrap_or_else(|_| Err(Error::timeout(format!("no answer within {} s", TIMEOUT.as_secs()))));
        let report = read.unwrap_or_else(|error| Report::unknown(doctor::unanswered(&login, &error)));
        screen::line(&match args.output {
            Output::Text => format!("{clear}{}", text::render(&report, args.all, screen::colours())),
            Output::Json => {
                serde_json::to_string(&report).map_err(|error| Error::bug(format!("write JSON: {error}")))?
            }
        });
        let Some(seconds) = args.watch else {
            return Ok(ExitCode::from(match report.level {
                Level::Ok => 0,
                Level::Problem => 1,
                Level::Warning => 3,
            }));
        };
        tokio::time::sleep(Duration::from_secs(seconds.into())).await;
    }
}

async fn read(login: &Login) -> Result<Report> {
    let [mut first, mut second, mut third, mut fourth] = [(); 4].map(|()| Session::new(login.clone()));
    let asked_at = Instant::now();
    let databases = async {
        match first.query("SHOW PROC '/status'").await {
            // A leader of an earlier release has no recovery windows.
            Err(error) if is_unknown_proc_path(&error) => first.query("SHOW PROC '/protection'").await,
            rows => rows,
        }
    };
    let mut findings = Vec::new();
    let others = async {
        let mut results = [const { Vec::new() }; 4];
        for (rows, sql) in
            results.iter_mut().zip([JOBS, "SHOW BACKUP SCHEDULES", "SHOW NOTIFICATIONS", "SHOW PROC '/standbys'"])
        {
            *rows = optional(&mut third, sql, &mut findings).await;
        }
        Ok(results)
    };
    let listed = async { Ok(problems::read(&mut fourth).await.unwrap_or_default()) };
    let (databases, outages, [jobs, schedules, notifications, standbys], listed) =
        tokio::try_join!(databases, doctor::outages(&mut second), others, listed)?;
    findings.extend(outages.into_iter().chain(backups::judge(&databases, &schedules)));
    findings.extend(notifications.iter().filter_map(backups::notification));
    findings.extend(report::outdated(&databases, asked_at.elapsed()));
    findings.extend(report::of_rows(&databases, &jobs, &standbys));
    let findings = report::raised(&databases, findings);
    Ok(Report::new(&databases, &jobs, problems::merge(&listed, findings, &login.address, Level::Problem)))
}
