//! `--cutover`: moves the writes of one or several databases to the target, and reports the result.

mod driver;
mod group;
mod machine;
mod member;
mod report;

use super::admission::{self, Admission};
use super::link::Link;
use super::marks::{self, Phase};
use crate::migrate::board::Board;
use crate::migrate::command::{Command, check_name, in_parallel};
use crate::migrate::database::{STANDBY, get, is_on};
use crate::migrate::left_behind::{self, CopiedExtras};
use crate::migrate::plan::{Request, merge_entries};
use crate::migrate::protection::Protection;
use crate::migrate::report::EXIT_SOURCE_CHANGED;
use crate::migrate::side::denied_to_invalid;
use crate::screen;
use coffer_stdx::Result;
use driver::Driver;
use futures::FutureExt;
use report::{Overview, Report, Verdict};
use std::path::Path;
use std::process::ExitCode;

pub(super) async fn run(command: &Command<'_>, admission: Admission<'_>, mut links: Vec<Link>) -> Result<ExitCode> {
    // If an earlier cutover left a source read-only, the checks come later: ending the write pause takes priority.
    let (mut is_resumed, mut is_paused) = (false, false);
    for link in &mut links {
        let source = link.source.properties(&link.request.database).await.map_err(denied_to_invalid)?;
        is_resumed |= matches!(marks::phase(&source).0, Phase::Paused | Phase::Committed);
        is_paused |= marks::phase(&source).0 == Phase::Paused;
    }
    if is_paused {
        screen::stderr_line("note: an earlier run has left writes paused; the report counts only this run's pause");
    }
    if !is_resumed {
        admission::prepare(command, links.iter_mut().collect()).await?;
    }
    let board = Board::new(command);
    let mut driver = Driver::new(command, &board, admission);
    driver.add(links);
    board.show_during(driver.drive().boxed()).await;
    let code = conclude(command, &mut driver).await?;
    driver.confirm().await;
    if code != ExitCode::FAILURE {
        driver.clean_up().await;
    }
    Ok(code)
}

/// Prints and saves the report.
async fn conclude(command: &Command<'_>, driver: &mut Driver<'_>) -> Result<ExitCode> {
    let Driver { admission, group, members, accounts, paused_at, .. } = driver;
    let reports = Vec::from_iter(
        members.iter().map(|one| Report::new(&group.outcomes[one.name()], &one.link.request, &one.passes)),
    );
    let mut all = Overview::new(reports, group.failure.as_deref());
    all.pause_seconds =
        paused_at.filter(|_| all.result != Verdict::Unfinished).map(|begun| begun.elapsed().as_secs_f64());
    let (result, mut code) = (all.result, ExitCode::FAILURE);
    if result <= Verdict::CutOver {
        let missed = match admission.new_links().await {
            Ok(new) => Vec::from_iter(new.iter().map(|link| {
                format!("database {}, which was created during the pause; run the command again", link.request.database)
            })),
            Err(error) => vec![format!("new databases could not be checked: {error}")],
        };
        code = if missed.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(EXIT_SOURCE_CHANGED) };
        let requests = Vec::from_iter(members.iter().map(|one| &one.link.request));
        let objects =
            left_behind::of_all(command, &requests, &CopiedExtras { accounts: accounts.take(), labels: true }).await;
        let stale = stale_standbys(command)
            .await
            .unwrap_or_else(|error| vec![format!("other standbys could not be checked: {error}")]);
        let orphaned = orphaned_standbys(command, &requests).await;
        all.left_behind = [missed, admission.skipped.clone(), stale, orphaned, objects].concat();
        all.protection = Some(Protection::of(command, &requests).await);
    }
    let (json, text) = all.render(command.args.has_many())?;
    crate::migrate::report::print(command.args.output, &json, &text);
    // The exit code says which side accepts writes, so a failure to save the report must not change it.
    if let Err(error) = save(command.dir, result, &json, &text) {
        screen::stderr_line(&format!("warning: {error}"));
    }
    Ok(code)
}

/// Describes the standbys in other clusters, which still follow the source.
async fn orphaned_standbys(command: &Command<'_>, requests: &[&Request]) -> Vec<String> {
    let describe = |address| {
        let target = command.target.address();
        format!("the standby at {address}, whose passes fail from now on; have it follow {target} instead")
    };
    let of = |request: &Request| {
        let (mut source, name) = (command.source.clone(), request.database.clone());
        async move { source.properties(&name).await }.boxed()
    };
    let found = in_parallel(command.args, requests.iter().copied().map(of).collect()).await;
    let lists = Vec::from_iter(found.iter().map(|source| match source {
        Ok(source) => Vec::from_iter(marks::standbys(source).map(describe)),
        Err(error) => vec![format!("the standbys of the source could not be checked: {error}")],
    }));
    merge_entries(requests.iter().zip(&lists).map(|(request, entries)| (request.database.as_str(), &entries[..])))
}

/// With `--all-databases`, describes the standbys of databases that the source no longer has.
async fn stale_standbys(command: &Command<'_>) -> Result<Vec<String>> {
    let (mut target, mut found) = (command.target.clone(), Vec::new());
    if command.args.is_for_all() {
        for name in &target.databases().await? - &command.databases().await? {
            check_name(&name)?;
            let properties = target.properties(&name).await?;
            if is_on(&properties, STANDBY) && get(&properties, marks::SOURCE_ADDRESS) == command.source.address() {
                found.push(format!(
                    "standby {name} and its snapshots, whose source was dropped or renamed; promote or drop it"
                ));
            }
        }
    }
    Ok(found)
}

/// Saves the report. A rerun of a finished cutover keeps the original report, which has the measurements.
fn save(dir: &Path, result: Verdict, json: &str, text: &str) -> Result<()> {
    let saved = std::fs::read(dir.join("report.json")).ok();
    let saved = saved.and_then(|bytes| serde_json::from_slice::<serde_json::Value>(&bytes).ok());
    if result == Verdict::AlreadyCutOver
        && saved.is_some_and(|saved| saved["result"] == serde_json::json!(Verdict::CutOver))
    {
        return Ok(());
    }
    crate::migrate::report::save(dir, json, text)
}
