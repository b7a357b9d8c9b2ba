//! DataFusion's table provider for a `PinnedTable`, a table as of the start of the statement. Pushes down conditions
//! and projections, and selects the tablets to read.

use super::assign::{ReplicaRank, assign};
use super::buckets::Buckets;
use super::conditions::{all, exact, physical};
use super::exec::{Facts, ScanExec};
use super::fetch::{ScanSpec, UnreachableBackends};
use super::key_columns::KeyColumn;
use super::pin::{PinnedTable, TabletRead};
use super::prune::{Allowed, can_prune};
use super::source::Source;
use super::statistics::{StatisticsCache, statistics};
use crate::encode::FRACTION;
use async_trait::async_trait;
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_proto::ids::BackendId;
use coffer_table::ColumnType;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::{DFSchema, Result, Statistics, internal_err, project_schema};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::utils::{collect_columns, reassign_expr_columns};
use datafusion::physical_expr::{PhysicalExpr, conjunction_opt};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

type Conditions = Vec<Arc<dyn PhysicalExpr>>;

#[derive(Debug)]
pub(crate) struct CofferTable {
    pinned: PinnedTable,
    schema: SchemaRef,
    source: Arc<dyn Source>,
    statistics_cache: Arc<StatisticsCache>,
    /// Unreachable backends, shared by the statement's scans of this table.
    unreachable: UnreachableBackends,
}

impl CofferTable {
    pub(crate) fn new(pinned: PinnedTable, source: Arc<dyn Source>, known: Arc<StatisticsCache>) -> CofferTable {
        CofferTable {
            schema: arrow_schema(&pinned.table.schema),
            pinned,
            source,
            statistics_cache: known,
            unreachable: UnreachableBackends::default(),
        }
    }

    pub(crate) fn definition(&self) -> &coffer_table::Schema {
        &self.pinned.table.schema
    }

    /// Whether ALTER TABLE changed the columns after files were written, so that backends need the current schema.
    fn is_changed(&self) -> bool {
        self.pinned.table.schema.past.is_in_files()
    }

    fn is_exact(&self, filter: &Arc<dyn PhysicalExpr>) -> bool {
        exact(filter, &self.schema).is_some()
    }

    /// Splits filters into those that backends apply and those that the frontend applies. DataFusion may rewrite a
    /// filter after it was accepted as exact, so the scan applies every filter that it can compile.
    fn split_filters(&self, filters: &[Expr]) -> Result<(Conditions, Conditions)> {
        let schema = DFSchema::try_from(Arc::clone(&self.schema))?;
        let columns = key_columns(&self.pinned.table);
        let (mut pushed, mut left) = (Vec::new(), Vec::new());
        for filter in filters {
            match physical(filter, &schema) {
                Some(filter) if self.is_exact(&filter) => pushed.push(filter),
                Some(filter) => left.push(filter),
                None if can_prune(&columns, filter) => {}
                None => return internal_err!("scan of table '{}': nobody applies {filter}", self.pinned.table.name),
            }
        }
        Ok((pushed, left))
    }

    /// Reads the rows that satisfy `pushed` from the tablets that `filters` allow.
    async fn read(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        pushed: Conditions,
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let table = &self.pinned.table;
        let buckets = Buckets::new(table, filters);
        let allowed = Allowed::new(&key_columns(table), filters);
        let total = self.pinned.partition_count;
        let tablets = self.pinned.reads(|partition| allowed.may_hold(partition.range.as_ref()), &buckets);
        let holds = |part: &&Partition| allowed.may_hold(part.range.as_ref());
        let chosen = table.partitions.values().filter(holds).count();
        let count = tablets.len();
        let standing = |tablet: &TabletRead, backend| ReplicaRank::of(self.source.as_ref(), tablet, backend);
        let streams = assign(tablets, standing, state.config().target_partitions());
        let statistics = self.statistics(&streams.iter().flatten().collect::<Vec<_>>(), &pushed).await?;
        let statistics = if limit.is_some() { statistics.to_inexact() } else { statistics };
        let condition = all(pushed.iter().filter_map(|filter| exact(filter, &self.schema)).collect());
        let spec = ScanSpec { limit, condition, ..self.spec(projection)? };
        let shown = format!("partitions={chosen}/{total}, tablets={count}");
        Ok(Arc::new(ScanExec::new(
            Arc::clone(&self.source),
            spec,
            streams,
            Facts { statistics: statistics.project(projection), shown, pushed },
        )))
    }

    /// The spec of an unfiltered scan.
    fn spec(&self, projection: Option<&Vec<usize>>) -> Result<ScanSpec> {
        Ok(ScanSpec {
            table: self.pinned.table.id,
            table_name: self.pinned.table.name.clone(),
            schema: project_schema(&self.schema, projection)?,
            altered_schema: match self.is_changed() {
                // A schema is plain data, so serializing it cannot fail.
                true => serde_json::to_string(&self.pinned.table.schema).unwrap_or_default(),
                false => String::new(),
            },
            after_version: self.pinned.after_version,
            attached_database: self.pinned.attached.map_or(0, |db| db.0),
            limit: None,
            condition: None,
            hints: Vec::new(),
            addresses: Arc::clone(&self.pinned.addresses),
            unreachable: self.unreachable.clone(),
        })
    }

    /// Estimated statistics of the rows in `tablets` that satisfy `pushed`.
    async fn statistics(&self, tablets: &[&TabletRead], pushed: &[Arc<dyn PhysicalExpr>]) -> Result<Statistics> {
        let statistics = match self.statistics_cache.of(&self.source, &self.pinned, tablets).await {
            Some(facts) => statistics(&self.schema, &facts),
            None => {
                let rows = self.rows(tablets).map_or(Precision::Absent, Precision::Inexact);
                Statistics { num_rows: rows, ..Statistics::new_unknown(&self.schema) }
            }
        };
        let Some(condition) = conjunction_opt(pushed.iter().cloned()) else { return Ok(statistics) };
        // Use DataFusion's estimate for a filter above a full scan.
        let facts = Facts { statistics, shown: String::new(), pushed: Vec::new() };
        let whole = ScanExec::new(Arc::clone(&self.source), self.spec(None)?, Vec::new(), facts);
        let filter = FilterExec::try_new(condition, Arc::new(whole))?;
        let estimate = StatisticsContext::new().compute(&filter, &StatisticsArgs::new())?;
        Ok(Arc::unwrap_or_clone(estimate).to_inexact())
    }

    fn rows(&self, tablets: &[&TabletRead]) -> Option<usize> {
        let rows_of = |tablet: &&TabletRead| {
            let reported = |replica: &BackendId| self.source.reported(tablet.tablet, *replica);
            tablet.replicas.iter().filter_map(reported).max_by_key(|seen| seen.version).map(|seen| seen.rows)
        };
        tablets.iter().map(rows_of).try_fold(0, |sum, rows| Some(sum + rows? as usize))
    }
}

/// The Arrow schema, with each DATETIME's declared fractional digits in the field metadata.
fn arrow_schema(schema: &coffer_table::Schema) -> SchemaRef {
    let arrow = schema.arrow();
    let fields = schema.columns.iter().zip(arrow.fields()).map(|(column, field)| match column.kind {
        ColumnType::DateTime { scale } => {
            let digits = HashMap::from([(FRACTION.to_owned(), scale.to_string())]);
            Arc::new(field.as_ref().clone().with_metadata(digits))
        }
        _ => Arc::clone(field),
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

fn key_columns(table: &Table) -> Vec<KeyColumn<'_>> {
    let column = |name: &String| {
        let position = table.schema.index_of(name)?;
        Some((table.schema.columns[position].name.as_str(), table.schema.columns[position].kind))
    };
    table.partition_columns.iter().filter_map(column).collect::<Vec<(&str, ColumnType)>>()
}

#[async_trait]
impl TableProvider for CofferTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let columns = key_columns(&self.pinned.table);
        let schema = DFSchema::try_from(Arc::clone(&self.schema))?;
        let answer = |filter: &&Expr| {
            if physical(filter, &schema).is_some_and(|filter| self.is_exact(&filter)) {
                TableProviderFilterPushDown::Exact
            } else if can_prune(&columns, filter) {
                TableProviderFilterPushDown::Inexact
            } else {
                TableProviderFilterPushDown::Unsupported
            }
        };
        Ok(filters.iter().map(answer).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (pushed, left) = self.split_filters(filters)?;
        let Some(condition) = conjunction_opt(left) else {
            return self.read(state, projection, filters, pushed, limit).await;
        };
        let wanted = projection.cloned().unwrap_or_else(|| (0..self.schema.fields().len()).collect());
        let tested: BTreeSet<usize> = collect_columns(&condition).iter().map(Column::index).collect();
        let columns = wanted.iter().chain(tested.iter().filter(|at| !wanted.contains(at))).copied().collect();
        let rows = self.read(state, Some(&columns), filters, pushed, None).await?;
        let matching = FilterExec::try_new(reassign_expr_columns(condition, &rows.schema())?, rows)?;
        let column = |(place, at): (usize, &usize)| {
            let name = self.schema.field(*at).name();
            (Arc::new(Column::new(name, place)) as Arc<dyn PhysicalExpr>, name.clone())
        };
        let output: Vec<_> = wanted.iter().enumerate().map(column).collect();
        Ok(Arc::new(ProjectionExec::try_new(output, Arc::new(matching))?))
    }
}
