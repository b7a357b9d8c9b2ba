//! VERIFY, REPAIR SNAPSHOT, CANCEL VERIFY and SHOW VERIFY.

use crate::ast::{BackupStatement, Statement, Verify};
use crate::backup::stored_snapshot;
use crate::cursor::Cursor;
use crate::rows;
use coffer_fe_meta::error::Result;
use sqlparser::tokenizer::Token;

/// `VERIFY REPOSITORY repo` or `{VERIFY | REPAIR} SNAPSHOT label ON repo [WHERE TIMESTAMP = "..."]`, then `[PROPERTIES (...)]`.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let repair = cursor.is("REPAIR");
    cursor.skip();
    let (label, repository, timestamp) = if !repair && cursor.eat("REPOSITORY") {
        (None, cursor.name("a repository name")?, None)
    } else if cursor.is("SNAPSHOT") {
        let (label, repository, timestamp) = stored_snapshot(cursor, if repair { "REPAIR" } else { "VERIFY" })?;
        (Some(label), repository, timestamp)
    } else {
        return Err(cursor.expected("SNAPSHOT or REPOSITORY"));
    };
    let properties = cursor.optional_properties()?;
    Ok(Statement::Backup(BackupStatement::Verify(Verify { repair, repository, label, timestamp, properties })))
}

/// `[ON repo] [WHERE JobId = n]`, after CANCEL VERIFY.
pub(super) fn cancel(cursor: &mut Cursor<'_>) -> Result<Statement> {
    Ok(Statement::Backup(BackupStatement::CancelVerify { repository: on_repository(cursor)?, job: where_job(cursor)? }))
}

/// `[WHERE JobId = n]`
pub(super) fn where_job(cursor: &mut Cursor<'_>) -> Result<Option<u64>> {
    if !cursor.eat("WHERE") {
        return Ok(None);
    }
    cursor.need("JOBID")?;
    cursor.need_token(&Token::Eq)?;
    cursor.number("a job id").map(Some)
}

/// `[ON repo] [WHERE ...] [ORDER BY ...] [LIMIT n]`, after SHOW VERIFY.
pub(super) fn show(cursor: &mut Cursor<'_>) -> Result<BackupStatement> {
    Ok(BackupStatement::ShowVerify { repository: on_repository(cursor)?, filter: rows::filter(cursor)? })
}

pub(super) fn on_repository(cursor: &mut Cursor<'_>) -> Result<Option<String>> {
    cursor.eat_one_of(&["ON", "FROM"]).then(|| cursor.name("a repository name")).transpose()
}
