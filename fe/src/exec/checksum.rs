//! ADMIN CHECKSUM TABLE, and ADMIN CONFIRM COMPARISON, with which `cofferctl migrate` records its results.

use super::answer::{Answer, RowSet};
use super::context::Context;
use super::session::Session;
use coffer_fe_backup::checksums;
use coffer_fe_meta::command::{Extension, MigrationChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{ChecksumTable, ConfirmComparison};
use coffer_proto::ids::PartitionId;
use coffer_stdx::time::now_ms;

pub(crate) const COLUMNS: [&str; 8] =
    ["DbName", "TableName", "PartitionName", "PartitionId", "Version", "RowCount", "Checksum", "ColumnChecksums"];

pub(super) async fn tables(context: &Context, session: &mut Session, tables: &[ChecksumTable]) -> Result<Answer> {
    let (backup, connection, mut set) = (context.backup(), session.connection, RowSet::new(COLUMNS));
    let progress = |done, total| context.processes.set_progress(connection, format!("read {done} of {total} tablets"));
    let (found, warnings) =
        Box::pin(checksums::of_tables(&backup, session.database.as_deref(), tables, progress)).await?;
    for one in found {
        let pair = |(name, sum): (&String, &u64)| format!("{}: \"{sum}\"", serde_json::Value::from(name.as_str()));
        let by_column = Vec::from_iter(one.columns.iter().zip(&one.sums.columns).map(pair)).join(", ");
        set.rows.push(vec![
            Some(one.database),
            Some(one.table),
            one.partition.as_ref().map(|(name, ..)| name.clone()),
            one.partition.as_ref().map(|(_, id, _)| id.to_string()),
            one.partition.as_ref().map(|(.., version)| version.to_string()),
            Some(one.sums.rows.to_string()),
            Some(one.sums.of_rows.to_string()),
            Some(format!("{{{by_column}}}")),
        ]);
    }
    session.warnings.extend(warnings);
    Ok(Answer::Rows(set))
}

pub(super) async fn confirm(context: &Context, statement: ConfirmComparison) -> Result<Answer> {
    let name = &statement.database;
    let db = context.meta.view(|state| state.database(name).map(|found| found.is_standby().then_some(found.id)))?;
    let db =
        db.ok_or_else(|| Error::invalid(format!("Cannot record the comparison: database '{name}' is no standby")))?;
    let partitions = statement.partitions.into_iter().map(|(id, found)| (PartitionId(id), found)).collect();
    let change = Extension::Migration(MigrationChange::Compared { db, partitions });
    context.meta.propose(change.at(now_ms())).await.map(|_| Answer::ok())
}
