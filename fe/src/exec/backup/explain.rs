//! EXPLAIN BACKUP: runs the checks of BACKUP and reports the bytes that it would upload and reuse.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::repository;
use crate::exec::session::Session;
use coffer_fe_backup::backup::estimate::estimate;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Backup;
use std::time::Duration;

/// How long it may read manifests and wait for backends.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(300);

/// EXPLAIN BACKUP.
pub(in crate::exec) async fn explain_backup(
    context: &Context,
    session: &Session,
    statement: &Backup,
) -> Result<Answer> {
    let new = super::prepare(context, session.database.as_deref(), statement).await?;
    let mut state = context.meta.view(State::clone);
    simulate(&mut state, &Command::CreateBackup(new))?;
    let job = state.backups.values().next_back().ok_or_else(|| Error::bug("the planned backup has no record"))?;
    let open = repository::within("the repository", repository::open(context, state.repository(&job.repository_name)?))
        .await?;
    let planning = estimate(&state, &context.backends, &open, job);
    let partitions = repository::within_more("a backend or the repository", ESTIMATE_TIMEOUT, planning).await?;
    let mut set = RowSet::new(["Action", "Table", "Partition", "NewBytes", "ReusedBytes", "Base"]);
    let number = |bytes: u64| Some(bytes.to_string());
    let (mut new_bytes, mut reused_bytes) = (0, 0);
    for one in partitions {
        new_bytes += one.new_bytes;
        reused_bytes += one.reused_bytes;
        set.rows.push(vec![
            Some("BACKUP".to_owned()),
            Some(one.table),
            Some(one.partition),
            number(one.new_bytes),
            number(one.reused_bytes),
            one.base,
        ]);
    }
    set.rows.push(vec![Some("TOTAL".to_owned()), None, None, number(new_bytes), number(reused_bytes), None]);
    Ok(Answer::Rows(set))
}

/// Applies a command to a copy of the catalog, and fails as proposing it would.
pub(in crate::exec) fn simulate(copy: &mut State, command: &Command) -> Result<Outcome> {
    feature_version::check(copy, command)?;
    apply(copy, command).into_result()
}
