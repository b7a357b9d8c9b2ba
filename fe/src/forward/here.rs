//! Runs a statement on the leader, whether received directly or forwarded.

use super::Attempt;
use crate::exec::{self, Answer, Context, Session};
use coffer_fe_meta::command::Outcome;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_raft::{Leader, Request, handover};
use coffer_fe_sql::ast::AnyStatement;
use coffer_proto::ids::BackendId;
use std::time::Duration;

/// How long a new leader's first statements wait for the backends to report.
const BACKEND_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a statement under its request id, after a read barrier that may take up to `wait`. A request that was already
/// applied returns its recorded result. A statement that cannot be repeated is taken out of `statement` when it starts.
pub(super) async fn run(
    context: &Context,
    session: &mut Session,
    request: &str,
    wait: Duration,
    statement: &mut Option<AnyStatement>,
) -> Attempt {
    if let Err(error) = context.meta.barrier_within(wait).await {
        return Attempt::NotBegun(error);
    }
    let backends: Vec<BackendId> = context.meta.view(|state| state.backends.keys().copied().collect());
    if context.meta.leader() == Leader::Here {
        context.backends.acquainted(&backends, BACKEND_REPORT_TIMEOUT).await;
    }
    let running = context.backends.unrepeatable_statements().enter(0);
    if handover::is_running(&context.meta) || context.meta.leader() != Leader::Here {
        return Attempt::NotBegun(Error::not_leader("this frontend does not lead"));
    }
    if let Some(statement) = statement.take_if(|statement| !statement.as_base().is_none_or(super::route::is_repeatable))
    {
        return classify(exec::execute_any(context, session, statement).await);
    }
    drop(running);
    let Some(statement) = statement.clone() else {
        return Attempt::Lost(Error::not_leader("this frontend stopped leading"));
    };
    let request = Request::new(request);
    if let Some(outcome) = context.meta.view(|state| request.answer(state)) {
        return Attempt::Answered(answer(outcome));
    }
    classify(request.scope(exec::execute_any(context, session, statement)).await)
}

fn answer(outcome: Outcome) -> Result<Answer> {
    outcome.into_result().map(|_| Answer::ok())
}

/// Wraps a result in an `Attempt`. A NotLeader error becomes `Lost`, because the outcome is then unknown.
fn classify(answer: Result<Answer>) -> Attempt {
    match answer {
        Err(error) if error.kind() == ErrorKind::NotLeader => Attempt::Lost(error),
        answer => Attempt::Answered(answer),
    }
}
