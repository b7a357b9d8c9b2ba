//! Loads set-aside rows into a new table. As in CREATE TABLE AS SELECT, the table is dropped if its load aborts.

use super::send::Failures;
use super::{Guard, Rows, append, new_label};
use crate::exec::context::Context;
use crate::exec::ddl::new_table;
use crate::load::Loads;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use coffer_fe_cluster::backends::set_aside::{self, Group};
use coffer_fe_meta::command::{Extension, SetAsideChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{CreateTable, ObjectName, Properties};
use coffer_proto::ids::DbId;
use coffer_stdx::time::now_ms;
use coffer_table::Column;
use futures::{StreamExt, TryStreamExt, stream};

/// Returns the number of rows. The table has no partitions and merges no keys, so it takes every row.
pub(in crate::exec) async fn load(
    context: &Context,
    db: DbId,
    name: &str,
    group: &Group,
    timeout_s: u32,
) -> Result<u64> {
    let create = CreateTable {
        table: ObjectName { database: None, name: name.to_owned() },
        if_not_exists: false,
        columns: group.schema.columns.iter().map(|column| Column::new(&column.name, column.kind)).collect(),
        indexes: Vec::new(),
        keys: None,
        comment: "Created by RECOVER SET ASIDE ROWS".to_owned(),
        partition: None,
        bucket_columns: Vec::new(),
        buckets: None,
        auto_buckets: false,
        properties: Properties::new(),
    };
    let (table, _) = new_table(context, db, &create)?;
    let (schema, label) = (table.schema.clone(), new_label("set_aside"));
    let open = move |loads: Loads| async move { loads.begin_with_table(table, label, timeout_s).await };
    let (plan, guard) = Guard::begin(&context.loads, open).await?;
    let claim = SetAsideChange::Load { transaction: guard.id, copies: group.copies.clone() };
    if let Err(error) = context.meta.propose(Extension::SetAside(claim).at(now_ms())).await {
        return guard.settle(Err(error)).await;
    }
    Ok(append(context, plan, guard, rows(context, group, schema.arrow()), &schema, &mut Failures::default())
        .await?
        .rows)
}

fn rows(context: &Context, group: &Group, target: SchemaRef) -> Rows {
    let (context, schema) = (context.clone(), group.schema.clone());
    let read = move |copy| {
        let (state, backends, schema) = (context.meta.view(State::clone), context.backends.clone(), schema.clone());
        async move { set_aside::read(&state, &backends, &copy, &schema).await }
    };
    stream::iter(group.copies.clone()).then(read).try_flatten().map(move |batch| decode(&batch?.rows, &target)).boxed()
}

fn decode(bytes: &[u8], target: &SchemaRef) -> Result<RecordBatch> {
    let failed = |error: ArrowError| Error::bug(format!("decode set-aside rows: {error}"));
    let batch = StreamReader::try_new(bytes, None).map_err(failed)?.next();
    let batch = batch.ok_or_else(|| Error::bug("a message of set-aside rows is empty"))?.map_err(failed)?;
    RecordBatch::try_new(target.clone(), batch.columns().to_vec()).map_err(failed)
}
