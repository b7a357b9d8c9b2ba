//! DELETE with any condition in a DUPLICATE KEY table, where no key identifies a row.
//!
//! It rewrites the partitions that have a selected row, so nothing of the condition reaches a tablet or a backup. The
//! selected and the kept rows come from two queries, and must add up to all rows of those partitions.

use super::change::{Change, Effect};
use super::queries::Target;
use super::{Source, blocking};
use crate::load::rewrite::Removed;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use coffer_fe_meta::command::write::WRITE_CONFLICT;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Selection;
use coffer_table::{Predicate, Router};
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn delete(source: &Source, target: Target<'_>, selection: &Selection) -> Result<Change<'static>> {
    let (table, schema) = (target.table, &target.table.schema);
    let mut rows = source.rechecking().rows(schema, Vec::new(), target.whole_rows(selection, true)).await?;
    let (mut router, mut tablets, mut selected) = (Router::new(schema, &table.layout())?, BTreeSet::new(), 0);
    while let Some(batch) = rows.try_next().await? {
        selected += batch.num_rows() as u64;
        let routed;
        (routed, router) = blocking(move || Ok((router.route(&batch)?, router))).await?;
        if !routed.unroutable.is_empty() {
            return Err(changed());
        }
        tablets.extend(routed.tablets.into_iter().map(|(tablet, _)| tablet));
    }
    if selected == 0 {
        return Ok(Change::new(futures::stream::empty().boxed(), Removed::Nothing));
    }
    let holders = table.tablets().filter(|(_, tablet)| tablets.contains(&tablet.id.0));
    let holders = BTreeMap::from_iter(holders.map(|(partition, _)| (partition.id, partition.name.clone())));
    let (ids, partitions): (BTreeSet<_>, Vec<_>) = holders.into_iter().unzip();
    let counted: Vec<_> = source.query(&target.count(&partitions)).await?.into_batches().try_collect().await?;
    let total: i64 =
        counted.iter().filter_map(|batch| batch.column(0).as_primitive_opt::<Int64Type>()).flatten().flatten().sum();
    let others = target.whole_rows(&Selection { partitions, ..selection.clone() }, false);
    let mut rows = source.rechecking().rows(schema, Vec::new(), others).await?;
    Ok(Change::streamed(move |output| async move {
        let mut kept = 0;
        while let Some(batch) = rows.try_next().await? {
            kept += batch.num_rows() as u64;
            output.send(batch).await?;
        }
        if kept + selected != total as u64 {
            return Err(changed());
        }
        Ok(Effect { removed: Removed::Matching(Predicate::ALL, ids), affected: Some(selected) })
    }))
}

fn changed() -> Error {
    let text = "nothing was deleted, because the rows or the condition's result changed while the statement ran; run it again, without random functions";
    Error::conflict(text).numbered(WRITE_CONFLICT)
}
