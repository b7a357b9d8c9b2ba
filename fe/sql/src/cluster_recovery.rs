//! RESTORE ALL DATABASES.

use crate::ast::{ResilienceStatement, RestoreAll};
use crate::backup;
use crate::cursor::Cursor;
use coffer_fe_meta::error::Result;

/// `None`, with the cursor unmoved, for any other statement.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Option<ResilienceStatement>> {
    let Some(explain) = backup::eat_explain_of(cursor, &["RESTORE", "ALL", "DATABASES"]) else { return Ok(None) };
    ["RESTORE", "ALL", "DATABASES", "FROM"].into_iter().try_for_each(|word| cursor.need(word))?;
    let (repository, as_of) = (cursor.name("a repository name")?, backup::as_of(cursor)?);
    let properties = cursor.optional_properties()?;
    Ok(Some(ResilienceStatement::RestoreAll(RestoreAll { explain, repository, as_of, properties })))
}
