//! SET of session and user variables. The query engine evaluates the expression of a user variable, with the
//! session's privileges.

use super::answer::{Answer, Done};
use super::context::Context;
use super::session::Session;
use super::{query, variables};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_query::UserValue;
use futures::{StreamExt, TryStreamExt};

/// Applies the assignments from left to right. If one fails, none takes effect.
pub(super) async fn set(context: &Context, session: &mut Session, assignments: &[(String, String)]) -> Result<Answer> {
    let mut changed = session.clone();
    for assignment @ (name, expression) in assignments {
        if needs_query(assignment) {
            let value = evaluate(context, &changed, expression).await?;
            variables::set_user_variable(&mut changed, name, value)?;
        } else {
            variables::set(&mut changed, std::slice::from_ref(assignment))?;
        }
    }
    session.variables = changed.variables;
    Ok(Answer::Done(Done { warnings: variables::warnings(session, assignments), ..Done::default() }))
}

/// Whether an assignment runs a query. `@old = @@name` does not: dumps save settings that Coffer may lack.
pub(crate) fn needs_query((name, expression): &(String, String)) -> bool {
    let is_name = |text: &str| text.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '.'));
    name.starts_with('@')
        && !name.starts_with("@@")
        && !expression.strip_prefix("@@").is_some_and(is_name)
        && coffer_fe_sql::string_literal(expression).is_none()
}

async fn evaluate(context: &Context, session: &Session, expression: &str) -> Result<UserValue> {
    // The line break ends a trailing comment.
    let sql = format!("SELECT ({expression}\n)");
    let result = query::start(context, session, &sql).await?;
    let schema = result.schema();
    let rows: Vec<_> = result.into_slices(1).take(2).try_collect().await?;
    match &rows[..] {
        [row] => UserValue::first_of(row.column(0), schema.field(0)),
        _ => Err(Error::invalid("a user variable holds one value: use an expression that returns exactly one row")),
    }
}
