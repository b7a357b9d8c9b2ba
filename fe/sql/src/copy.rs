//! COPY SNAPSHOT, COPY REPOSITORY, SHOW COPY and CANCEL COPY.

use crate::ast::{CopySnapshots, ResilienceStatement};
use crate::cursor::Cursor;
use crate::{backup, rows, verify};
use coffer_fe_meta::error::Result;

/// `None`, with the cursor unmoved, for any other statement.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Option<ResilienceStatement>> {
    let starts = |kind| backup::eat_explain_of(cursor, &["COPY", kind]);
    Ok(Some(if let Some(explain) = ["SNAPSHOT", "REPOSITORY"].into_iter().find_map(starts) {
        ResilienceStatement::Copy(copy(cursor, explain)?)
    } else if cursor.eat_all(&["SHOW", "COPY"]) {
        ResilienceStatement::ShowCopy { repository: verify::on_repository(cursor)?, filter: rows::filter(cursor)? }
    } else if cursor.eat_all(&["CANCEL", "COPY"]) {
        ResilienceStatement::CancelCopy { repository: verify::on_repository(cursor)?, job: verify::where_job(cursor)? }
    } else {
        return Ok(None);
    }))
}

fn copy(cursor: &mut Cursor<'_>, explain: bool) -> Result<CopySnapshots> {
    cursor.need("COPY")?;
    let (label, source) = match cursor.eat("REPOSITORY") {
        true => (None, cursor.name("a repository name")?),
        false => backup::label_in_repository(cursor, "COPY").map(|(label, source)| (Some(label), source))?,
    };
    cursor.need("TO")?;
    let (target, properties) = (cursor.name("a repository name")?, cursor.optional_properties()?);
    Ok(CopySnapshots { explain, label, source, target, properties })
}
