//! SHOW PROC "/problems": what is at fault in the cluster, once each, with what to do.

use super::coverage::{Lookups, health_in_time};
use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::privilege;
use crate::exec::session::Session;
use coffer_fe_backup::status::problems::{Problem, Severity};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use futures::FutureExt;

const COLUMNS: [&str; 10] =
    ["Severity", "Kind", "Subject", "Summary", "Databases", "Advice", "Steps", "Cause", "RowsMissing", "Detail"];

pub(in crate::exec) async fn show(context: &Context, session: &Session) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let state = context.meta.view(State::clone);
    let (health, lookups) = health_in_time(context, &state).boxed().await;
    let mut set = RowSet::new(COLUMNS);
    for problem in context.jobs.monitor().problems(&context.backup(), &state, &health) {
        set.push(cells(problem));
    }
    if lookups == Lookups::Pending {
        let summary = "The newest backups have not been read yet, because the repositories answer slowly";
        let advice = "Ask again, because the leader goes on reading.";
        set.push([Severity::Warning.name(), "UNREAD", "repositories", summary, "", advice, "", "", "false", ""]);
    }
    Ok(Answer::Rows(set))
}

/// Databases and steps have a line each.
fn cells(problem: Problem) -> [String; COLUMNS.len()] {
    [
        problem.severity.name().to_owned(),
        problem.kind.to_owned(),
        problem.subject,
        problem.summary,
        Vec::from_iter(problem.databases).join("\n"),
        problem.advice,
        problem.steps.join("\n"),
        Vec::from_iter(problem.causes.iter().map(|cause| cause.name())).join(","),
        problem.misses_rows.to_string(),
        problem.detail.unwrap_or_default(),
    ]
}
