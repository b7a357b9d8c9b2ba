//! Copies one or several databases once, and reports the result.

use super::accounts;
use super::board::Board;
use super::command::{Command, in_parallel};
use super::compare::Compared;
use super::left_behind::{self, CopiedExtras};
use super::once::Run;
use super::progress::{JobStats, State};
use super::protection::Protection;
use super::report::{self, EXIT_SOURCE_CHANGED, Report, Verdict};
use super::side::denied_to_invalid;
use crate::screen;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use serde_json::json;
use std::process::ExitCode;

/// Maximum length of the snapshot label prefix. Leaves room for `_accounts` within the label limit of 195 bytes.
const MAX_LABEL_PREFIX_BYTES: usize = 185;

pub(super) async fn run(command: &Command<'_>) -> Result<ExitCode> {
    let (args, board) = (command.args, &Board::new(command));
    let (mut begun, mut new) = (Vec::new(), Vec::new());
    for name in command.databases().await.map_err(denied_to_invalid)? {
        board.set(&name, "waiting");
        let run = Run::new(command, &name);
        match run.saved_state(&name)? {
            Some(state) if args.dry_run => {
                return Err(Error::invalid(format!("{} is on its way already; --dry-run is for before", state.label)));
            }
            Some(state) => begun.push(state),
            None => new.push(run.plan(name).boxed()),
        }
    }
    let plans = Result::<Vec<_>>::from_iter(in_parallel(args, new).await).map_err(denied_to_invalid)?;
    let objections = command.review(&plans);
    if !objections.is_empty() || args.dry_run {
        command.print_plans(&plans, &objections);
        return Ok(if objections.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) });
    }
    begun.extend(plans.into_iter().map(|one| State::new(one.request, one.label, &one.plan)));
    begun.sort_by_key(|state| state.request.database.clone());
    let copy = |mut state: State| {
        async move {
            let name = state.request.database.clone();
            board.set(&name, "copying");
            let compared = Run::new(command, &name).copy(&mut state).await;
            board.set(&name, if compared.is_ok() { "compared" } else { "failed" });
            (state, compared)
        }
        .boxed()
    };
    let copied = board.show_during(in_parallel(args, begun.into_iter().map(copy).collect())).await;
    conclude(command, &copied).await
}

async fn conclude(command: &Command<'_>, copied: &[(State, Result<Vec<Compared>>)]) -> Result<ExitCode> {
    let (args, none, mut reports, mut failures) = (command.args, JobStats::default(), Vec::new(), Vec::new());
    for (state, compared) in copied {
        match compared {
            Ok(compared) => reports.push(Report::new(state, &none, compared)),
            Err(error) if !args.has_many() => return Err(error.clone()),
            Err(error) => failures.push((&state.request, error.to_string())),
        }
    }
    let mut extras = CopiedExtras { accounts: None, labels: false };
    if let Some(Report { label, request, .. }) = reports.first().filter(|_| args.accounts) {
        let label = format!("{}_accounts", &label[..label.floor_char_boundary(MAX_LABEL_PREFIX_BYTES)]);
        extras.accounts =
            Some(accounts::copy(&mut command.source.clone(), &mut command.target.clone(), request, &label).await?);
    }
    let requests = Vec::from_iter(reports.iter().map(|one| one.request));
    let (left_behind, mut protection) =
        (left_behind::of_all(command, &requests, &extras).await, Protection::of(command, &requests).await);
    let worst = reports.iter().map(|one| one.result).max().filter(|_| failures.is_empty());
    if worst != Some(Verdict::Equal) {
        protection.keep_source_schedules();
    }
    let (json, text) = match &mut reports[..] {
        [one] if !args.has_many() => {
            (one.left_behind, one.protection) = (left_behind, Some(protection));
            (report::json(one)?, one.text())
        }
        _ => {
            let failed = failures
                .iter()
                .map(|(request, error)| json!({"result": "failed", "request": request, "reason": error}));
            let databases = Vec::from_iter(reports.iter().map(|one| json!(one)).chain(failed));
            let result = worst.map_or(json!("failed"), |worst| json!(worst));
            let mut lines =
                vec![format!("Migration from {} to {}", command.source.account(), command.target.account())];
            lines.extend(overview(&reports));
            lines.extend(failures.iter().map(|(request, error)| format!("{} FAILED: {error}", request.database)));
            lines.extend(left_behind::lines(&left_behind).into_iter().chain(protection.lines()));
            let equal = reports.iter().filter(|one| one.result == Verdict::Equal).count();
            let word = worst.map_or("FAILED, run the command again to continue", Verdict::word);
            lines.push(format!("{word}: {equal} of {} databases compared equal", copied.len()));
            let all =
                json!({"result": result, "databases": databases, "left_behind": left_behind, "protection": protection});
            (report::json(&all)?, lines.join("\n"))
        }
    };
    report::save(command.dir, &json, &text)?;
    report::print(args.output, &json, &text);
    Ok(match worst {
        Some(Verdict::Equal) => ExitCode::SUCCESS,
        Some(Verdict::Different | Verdict::TargetChanged) | None => ExitCode::FAILURE,
        Some(Verdict::EqualButSourceWentOn | Verdict::NotCompared) => ExitCode::from(EXIT_SOURCE_CHANGED),
    })
}

/// A row for each database, and the whole report of those that need a closer look.
fn overview(reports: &[Report<'_>]) -> Vec<String> {
    let row = |one: &Report<'_>| vec![one.request.database.clone(), one.rows.to_string(), one.result.word().to_owned()];
    let table = screen::table(&["database", "rows at target", "result"], &Vec::from_iter(reports.iter().map(row)));
    let has_warnings = |one: &Report<'_>| !one.backup.warnings.is_empty() || !one.restore.warnings.is_empty();
    let details = reports.iter().filter(|one| one.result != Verdict::Equal || has_warnings(one)).map(Report::text);
    [table].into_iter().chain(details).map(|part| part + "\n").collect()
}
