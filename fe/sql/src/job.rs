//! PAUSE and RESUME of copies and verifications.

use crate::ast::PauseJobs;
use crate::cursor::Cursor;
use crate::{backup, verify};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::job_summary::Kind;

pub(super) fn starts(cursor: &Cursor<'_>) -> bool {
    cursor.is_one_of(&["PAUSE", "RESUME"]) && (cursor.is_nth(1, "COPY") || cursor.is_nth(1, "VERIFY"))
}

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<PauseJobs> {
    let pauses = cursor.need_one_of(&["PAUSE", "RESUME"])? == "PAUSE";
    let family = if cursor.need_one_of(&["COPY", "VERIFY"])? == "COPY" { Kind::Copy } else { Kind::Verify };
    let (repository, job) = (verify::on_repository(cursor)?, verify::where_job(cursor)?);
    let pause_s = if pauses { Some(backup::pause_length(cursor)?) } else { None };
    Ok(PauseJobs { family, repository, job, pause_s })
}
