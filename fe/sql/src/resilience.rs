//! COPY SNAPSHOT, COPY REPOSITORY, SHOW COPY, CANCEL COPY and RESTORE ALL DATABASES.

use crate::ast::{CopySnapshots, ResilienceStatement, RestoreAll};
use crate::cursor::Cursor;
use crate::{backup, rows, verify};
use coffer_fe_meta::error::Result;

/// `None`, with the cursor unmoved, for any other statement.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Option<ResilienceStatement>> {
    let explain = cursor.is_one_of(&["EXPLAIN", "DESC", "DESCRIBE"]);
    let starts = |words: &[&str]| (usize::from(explain)..).zip(words).all(|(at, word)| cursor.is_nth(at, word));
    if starts(&["COPY", "SNAPSHOT"]) || starts(&["COPY", "REPOSITORY"]) || starts(&["RESTORE", "ALL", "DATABASES"]) {
        if explain {
            cursor.skip();
        }
        return if cursor.eat("COPY") { copy(cursor, explain) } else { restore_all(cursor, explain) }.map(Some);
    }
    Ok(if cursor.eat_all(&["SHOW", "COPY"]) {
        Some(ResilienceStatement::ShowCopy {
            repository: verify::on_repository(cursor)?,
            filter: rows::filter(cursor)?,
        })
    } else if cursor.eat_all(&["CANCEL", "COPY"]) {
        Some(ResilienceStatement::CancelCopy {
            repository: verify::on_repository(cursor)?,
            job: verify::where_job(cursor)?,
        })
    } else {
        None
    })
}

fn copy(cursor: &mut Cursor<'_>, explain: bool) -> Result<ResilienceStatement> {
    let (label, source) = match cursor.eat("REPOSITORY") {
        true => (None, cursor.name("a repository name")?),
        false => backup::label_in_repository(cursor, "COPY").map(|(label, source)| (Some(label), source))?,
    };
    cursor.need("TO")?;
    let (target, properties) = (cursor.name("a repository name")?, cursor.optional_properties()?);
    Ok(ResilienceStatement::Copy(CopySnapshots { explain, label, source, target, properties }))
}

fn restore_all(cursor: &mut Cursor<'_>, explain: bool) -> Result<ResilienceStatement> {
    ["RESTORE", "ALL", "DATABASES", "FROM"].into_iter().try_for_each(|word| cursor.need(word))?;
    let (repository, as_of) = (cursor.name("a repository name")?, backup::as_of(cursor)?);
    Ok(ResilienceStatement::RestoreAll(RestoreAll {
        explain,
        repository,
        as_of,
        properties: cursor.optional_properties()?,
    }))
}
