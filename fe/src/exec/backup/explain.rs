//! EXPLAIN BACKUP: runs the checks of BACKUP and reports the bytes that it would upload and reuse.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::session::Session;
use coffer_fe_backup::backup::submit::estimate;
use coffer_fe_meta::error::Result;
use coffer_fe_sql::ast::Backup;

pub(in crate::exec) async fn explain_backup(
    context: &Context,
    session: &Session,
    statement: &Backup,
) -> Result<Answer> {
    let partitions = estimate(&context.backup(), &super::request(context, session, statement)?).await?;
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
