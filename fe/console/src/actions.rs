//! Handlers for buttons that run one statement and redirect to the page that shows its effect.

use crate::console::Visit;
use crate::fields::url;
use crate::sessions::Notice;
use crate::sql;
use axum::response::{IntoResponse, Redirect, Response};
use coffer_stdx::{Error, Result};

const MAX_SHOWN_CHARS: usize = 300;

/// Runs the statement and redirects to `to`, which shows a confirmation. The caller must display any error.
pub(crate) async fn submit(visit: &Visit, statement: Result<String>, to: &str) -> Result<Response> {
    run(visit, &[statement?], "Submitted", to).await
}

/// Like [`submit`] for statements that are run in order until one fails. `verb` begins the confirmation.
pub(crate) async fn run(visit: &Visit, statements: &[String], verb: &str, to: &str) -> Result<Response> {
    let warnings = visit.execute_all(statements).await?;
    let mut text = format!("{verb}: {}", statements.join(";\n"));
    if let Some((end, _)) = text.char_indices().nth(MAX_SHOWN_CHARS) {
        text.replace_range(end.., "…");
    }
    visit.leave_notice(Notice { failed: false, text, warnings });
    Ok(Redirect::to(to).into_response())
}

/// Redirects to `to`, which shows the error.
pub(crate) fn notify(visit: &Visit, error: &Error, to: &str) -> Response {
    visit.leave_notice(Notice { failed: true, text: error.message().to_owned(), warnings: Vec::new() });
    Redirect::to(to).into_response()
}

async fn submit_or_notify(visit: &Visit, statement: Result<String>, to: &str) -> Response {
    submit(visit, statement, to).await.unwrap_or_else(|error| notify(visit, &error, to))
}

pub(crate) async fn test_notification(visit: Visit) -> Response {
    let test = async { run(&visit, &[sql::test_notification(&visit.fields)?], "Delivered", "/notifications").await };
    test.await.unwrap_or_else(|error| notify(&visit, &error, "/notifications"))
}

pub(crate) async fn verify(visit: Visit) -> Response {
    submit_or_notify(&visit, sql::verify(&visit.fields), "/jobs").await
}

pub(crate) async fn repair(visit: Visit) -> Response {
    submit_or_notify(&visit, sql::repair(&visit.fields), "/jobs").await
}

/// The page on which a job's button was pressed.
fn job_page(visit: &Visit) -> String {
    match visit.fields.get("stay") {
        "" => "/jobs".to_owned(),
        _ => url("/job", &[("id", visit.fields.get("job"))]),
    }
}

pub(crate) async fn cancel(visit: Visit) -> Response {
    submit_or_notify(&visit, sql::cancel(&visit.fields), &job_page(&visit)).await
}

pub(crate) async fn pause_or_resume(visit: Visit) -> Response {
    submit_or_notify(&visit, sql::pause_or_resume(&visit.fields), &job_page(&visit)).await
}

pub(crate) async fn schedule(visit: Visit) -> Response {
    submit_or_notify(&visit, sql::schedule(&visit.fields), "/schedules").await
}
