//! Statements about notifications. The URL and the properties are checked when the statement runs.

use crate::ast::{NotificationStatement, RowCondition, RowOperator, Statement};
use crate::cursor::Cursor;
use crate::{names, rows};
use coffer_fe_meta::error::Result;
use coffer_stdx::secret::Secret;

const VERBS: [&str; 3] = ["CREATE", "DROP", "TEST"];

pub(super) fn starts(cursor: &Cursor<'_>) -> bool {
    cursor.is_one_of(&VERBS) && cursor.is_nth(1, "NOTIFICATION")
}

/// `{CREATE | DROP | TEST} NOTIFICATION ...`.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let verb = cursor.need_one_of(&VERBS)?;
    cursor.need("NOTIFICATION")?;
    Ok(Statement::Notification(match verb {
        "CREATE" => {
            let (if_not_exists, name) = (cursor.if_not_exists(), name(cursor)?);
            names::check_common("notification", &name)?;
            cursor.need("URL")?;
            let url = Secret::new(cursor.string("a quoted URL")?);
            NotificationStatement::Create { name, if_not_exists, url, properties: cursor.optional_properties()? }
        }
        "DROP" => NotificationStatement::Drop { if_exists: cursor.if_exists(), name: name(cursor)? },
        _ => NotificationStatement::Test { name: name(cursor)? },
    }))
}

/// Refuses a URL in place of the name without quoting it, as later errors would.
fn name(cursor: &mut Cursor<'_>) -> Result<String> {
    let missing = cursor.expected("a notification name");
    cursor.name("a notification name").ok().filter(|name| !name.contains('/')).ok_or(missing)
}

/// `NOTIFICATIONS [LIKE ...] [WHERE ...]`, after SHOW.
pub(super) fn show(cursor: &mut Cursor<'_>) -> Result<Option<NotificationStatement>> {
    if !cursor.eat("NOTIFICATIONS") {
        return Ok(None);
    }
    let like = rows::optional_like(cursor)?;
    let mut filter = rows::filter(cursor)?;
    if let Some(value) = like {
        filter.conditions.push(RowCondition { column: "Name".to_owned(), operator: RowOperator::Like, value });
    }
    Ok(Some(NotificationStatement::Show { filter }))
}
