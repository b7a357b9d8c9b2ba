//! PAUSE and RESUME of copies and verifications, and ALTER JOB.

use crate::ast::{AnyStatement, PauseJobs};
use crate::cursor::Cursor;
use crate::{backup, verify};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::job_summary::Kind;

pub(super) fn starts(cursor: &Cursor<'_>) -> bool {
    cursor.is_one_of(&["PAUSE", "RESUME"]) && (cursor.is_nth(1, "COPY") || cursor.is_nth(1, "VERIFY"))
}

/// The ALTER JOB of Doris, which changes a scheduled INSERT, has no SET.
pub(super) fn starts_alter(cursor: &Cursor<'_>) -> bool {
    cursor.is("ALTER") && cursor.is_nth(1, "JOB") && cursor.is_nth(3, "SET")
}

/// `ALTER JOB id SET [PROPERTIES] (...)`
pub(super) fn alter(cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    cursor.eat_all(&["ALTER", "JOB"]);
    let job = cursor.number("a job id")?;
    cursor.need("SET")?;
    cursor.eat("PROPERTIES");
    Ok(AnyStatement::AlterJob { job, properties: cursor.properties()? })
}

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<PauseJobs> {
    let pauses = cursor.need_one_of(&["PAUSE", "RESUME"])? == "PAUSE";
    let family = if cursor.need_one_of(&["COPY", "VERIFY"])? == "COPY" { Kind::Copy } else { Kind::Verify };
    let (repository, job) = (verify::on_repository(cursor)?, verify::where_job(cursor)?);
    let pause_s = if pauses { Some(backup::pause_length(cursor)?) } else { None };
    Ok(PauseJobs { family, repository, job, pause_s })
}
