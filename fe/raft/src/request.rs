//! Ties proposals to their statement, so that retries are idempotent.
//!
//! A retryable statement carries an id. While it runs ([`Request::scope`]), each change is logged under that id and a
//! sequence number ([`Command::Once`]). A retry thus finds the changes of the first attempt, even if the leader died
//! between committing and replying.
//!
//! The first change is the statement's main effect: once it is applied, a retry does nothing more. Changes that must
//! precede it go in [`preparatory`].

use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::state::State;
use coffer_stdx::time::now_ms;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

tokio::task_local! {
    static CURRENT: Arc<Request>;
    static AUTHOR: Author;
}

/// A retryable statement.
#[derive(Debug)]
pub struct Request {
    id: String,
    step: AtomicU32,
    preparatory_steps: AtomicU32,
}

impl Request {
    pub fn new(id: impl Into<String>) -> Request {
        Request { id: id.into(), step: AtomicU32::new(0), preparatory_steps: AtomicU32::new(0) }
    }

    /// Runs `work` on behalf of the statement. Spawned tasks do not inherit the scope.
    pub async fn scope<R>(self, work: impl Future<Output = R>) -> R {
        CURRENT.scope(Arc::new(self), work).await
    }

    /// The recorded outcome of the statement's first change, if an earlier attempt applied it.
    pub fn answer(&self, state: &State) -> Option<Outcome> {
        state.requests.answer(&step_id(&self.id, 0)).cloned()
    }
}

/// Runs `work`, whose changes precede the current statement's main change. A retry skips those already applied.
pub async fn preparatory<R>(work: impl Future<Output = R>) -> R {
    let part = CURRENT.try_with(|request| {
        let part = request.preparatory_steps.fetch_add(1, Ordering::Relaxed);
        Request::new(format!("{}/ahead{part}", request.id))
    });
    match part {
        Ok(part) => part.scope(work).await,
        Err(_) => work.await,
    }
}

fn step_id(id: &str, step: u32) -> String {
    format!("{id}/{step}")
}

/// Wraps a command in [`Command::Once`] if it runs on behalf of a retryable statement.
pub(super) fn with_request_id(command: Command) -> Command {
    let request = CURRENT.try_with(|request| step_id(&request.id, request.step.fetch_add(1, Ordering::Relaxed)));
    match request {
        Ok(request) => Command::Once { request, now_ms: now_ms(), command: Box::new(command) },
        Err(_) => command,
    }
}

/// Runs `work`, whose changes are attributed to `author`. Spawned tasks do not inherit the scope.
pub fn authored_by<R>(author: Author, work: impl Future<Output = R>) -> impl Future<Output = R> {
    AUTHOR.scope(author, work)
}

/// The author of the running statement.
pub fn author() -> Author {
    AUTHOR.try_with(Author::clone).unwrap_or_default()
}

/// Wraps a command in [`Command::Stamped`] if the journal needs its time.
pub(super) fn stamped(state: &State, command: Command) -> Command {
    match coffer_fe_meta::apply::needs_stamp(state, &command) {
        true => Command::Stamped { now_ms: now_ms(), author: author(), command: Box::new(command) },
        false => command,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create() -> Command {
        Command::CreateDatabase { name: "d".to_owned() }
    }

    #[tokio::test]
    async fn changes_carry_the_statement_id_and_a_sequence_number() {
        assert_eq!(with_request_id(create()), create());
        let commands = Request::new("r").scope(async { [with_request_id(create()), with_request_id(create())] }).await;
        let names = commands.map(|command| match command {
            Command::Once { request, .. } => request,
            other => panic!("{other:?}"),
        });
        assert_eq!(names, ["r/0", "r/1"]);
    }

    #[tokio::test]
    async fn preparatory_changes_leave_the_first_number_to_the_main_change() {
        let name = |command| match command {
            Command::Once { request, .. } => request,
            other => panic!("{other:?}"),
        };
        let names = Request::new("r").scope(async {
            let first = preparatory(async { with_request_id(create()) }).await;
            let second = preparatory(async { with_request_id(create()) }).await;
            [first, second, with_request_id(create())].map(name)
        });
        assert_eq!(names.await, ["r/ahead0/0", "r/ahead1/0", "r/0"]);
        assert_eq!(preparatory(async { with_request_id(create()) }).await, create());
    }
}
