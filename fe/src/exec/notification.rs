//! Statements about notifications.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::filter;
use coffer_fe_backup::notification::manage;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::time;
use coffer_fe_sql::ast::NotificationStatement;
use coffer_stdx::secret::MASK;

const COLUMNS: [&str; 11] = [
    "Name",
    "Url",
    "Events",
    "Signed",
    "State",
    "Pending",
    "Delivered",
    "Dropped",
    "LastDeliveryTime",
    "LastError",
    "CreateTime",
];

/// Executes a notification statement on the leader. The caller has checked the ADMIN privilege.
pub(super) async fn execute(context: &Context, statement: NotificationStatement) -> Result<Answer> {
    let backup = &context.backup();
    let (result, tolerated) = match statement {
        NotificationStatement::Create { name, if_not_exists, url, properties } => {
            (manage::create(backup, &name, &url, &properties).await, if_not_exists.then_some(ErrorKind::AlreadyExists))
        }
        NotificationStatement::Drop { name, if_exists } => {
            (manage::drop(backup, &name).await, if_exists.then_some(ErrorKind::NotFound))
        }
        NotificationStatement::Test { name } => (manage::test(backup, &name).await, None),
        NotificationStatement::Show { filter } => {
            return filter::apply(context.meta.view(rows), &filter).map(Answer::Rows);
        }
    };
    match result {
        Err(error) if Some(error.kind()) != tolerated => Err(error),
        _ => Ok(Answer::ok()),
    }
}

fn rows(state: &State) -> RowSet {
    let mut set = RowSet::new(COLUMNS);
    for hook in state.notifications.hooks.values() {
        let status = match &hook.error {
            _ if hook.dropped > hook.dropped_reported => "OVERFLOWED",
            Some(_) => "FAILING",
            None => "OK",
        };
        set.rows.push(vec![
            Some(hook.name.clone()),
            Some(format!("{}/{MASK}", hook.origin)),
            Some(hook.events.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(",")),
            Some(hook.secrets.contains_key("secret").to_string()),
            Some(status.to_owned()),
            Some(hook.outbox.len().to_string()),
            Some(hook.delivered.to_string()),
            Some(hook.dropped.to_string()),
            (hook.delivered_ms > 0).then(|| time(hook.delivered_ms)),
            hook.error.as_ref().map(|failure| format!("{}: {}", time(failure.at_ms), failure.message)),
            Some(time(hook.created_ms)),
        ]);
    }
    set.rows.sort();
    set
}
