//! The physical plan node of a table scan, with one output partition per list of tablets.

use super::fetch::{ScanSpec, read};
use super::pin::TabletRead;
use super::runtime_filter::{Hint, Keys};
use super::source::Source;
use crate::errors::to_engine;
use datafusion::common::config::ConfigOptions;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::DynamicFilterPhysicalExpr;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_expr_common::physical_expr::fmt_sql;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, ReplaceChildrenOptions};
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation, PushedDown,
};
use datafusion::physical_plan::statistics::StatisticsArgs;
use datafusion::physical_plan::stream::{RecordBatchReceiverStreamBuilder, RecordBatchStreamAdapter};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::StreamExt;
use std::fmt;
use std::sync::Arc;

/// Batches that a scan reads ahead per stream.
const READ_AHEAD: usize = 2;

#[derive(Debug, Clone)]
pub(crate) struct Facts {
    /// Statistics of the rows that backends send.
    pub(crate) statistics: Statistics,
    /// Text that describes the scanned partitions and tablets, for EXPLAIN.
    pub(crate) shown: String,
    /// The conditions that backends apply.
    pub(crate) pushed: Vec<Arc<dyn PhysicalExpr>>,
}

#[derive(Debug, Clone)]
pub(crate) struct ScanExec {
    source: Arc<dyn Source>,
    spec: Arc<ScanSpec>,
    streams: Vec<Vec<TabletRead>>,
    facts: Facts,
    properties: Arc<PlanProperties>,
}

impl ScanExec {
    pub(crate) fn new(
        source: Arc<dyn Source>,
        spec: ScanSpec,
        streams: Vec<Vec<TabletRead>>,
        facts: Facts,
    ) -> ScanExec {
        // An empty table still needs one stream.
        let streams = if streams.is_empty() { vec![Vec::new()] } else { streams };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&spec.schema)),
            Partitioning::UnknownPartitioning(streams.len()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        ScanExec { source, spec: Arc::new(spec), streams, facts, properties: Arc::new(properties) }
    }

    fn with_hints(&self, hints: Vec<Hint>) -> ScanExec {
        ScanExec { spec: Arc::new(ScanSpec { hints, ..self.spec.as_ref().clone() }), ..self.clone() }
    }

    /// A copy of the scan whose dynamic filter with the id `join` also uses `keys`; `None` if it has no such filter.
    pub(crate) fn with_keys(&self, join: u64, keys: &Arc<Keys>) -> Option<ScanExec> {
        let mut hints = self.spec.hints.clone();
        let hint = hints.iter_mut().find(|hint| hint.filter.expression_id() == Some(join))?;
        hint.keys = Some(Arc::clone(keys));
        Some(self.with_hints(hints))
    }
}

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<&str> = self.spec.schema.fields().iter().map(|field| field.name().as_str()).collect();
        let (table, shown) = (&self.spec.table_name, &self.facts.shown);
        write!(
            f,
            "ScanExec: table={table}, {shown}, streams={}, columns=[{}]",
            self.streams.len(),
            columns.join(", ")
        )?;
        if !self.facts.pushed.is_empty() {
            let pushed: Vec<String> = self.facts.pushed.iter().map(|one| fmt_sql(one.as_ref()).to_string()).collect();
            write!(f, ", where=[{}]", pushed.join(" AND "))?;
        }
        let about = self.spec.hints.iter().flat_map(|hint| hint.filter.children());
        let about: Vec<String> = about.map(|column| fmt_sql(column.as_ref()).to_string()).collect();
        if !about.is_empty() {
            write!(f, ", hints=[{}]", about.join(", "))?;
        }
        match self.spec.limit {
            Some(limit) => write!(f, ", limit={limit}"),
            None => Ok(()),
        }
    }
}

impl ExecutionPlan for ScanExec {
    fn name(&self) -> &'static str {
        "ScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        for hint in &self.spec.hints {
            if visit(&hint.filter)? == TreeNodeRecursion::Stop {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    }

    /// Keeps the dynamic filters of parent operators to skip rows early. The parents must still apply them.
    fn handle_child_pushdown_result(
        &self,
        phase: FilterPushdownPhase,
        pushed: ChildPushdownResult,
        _: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn ExecutionPlan>>> {
        let filters: Vec<_> = pushed.parent_filters.into_iter().map(|parent| parent.filter).collect();
        let answer = FilterPushdownPropagation::with_parent_pushdown_result(vec![PushedDown::No; filters.len()]);
        let grows = |filter: &Arc<dyn PhysicalExpr>| filter.as_ref().is::<DynamicFilterPhysicalExpr>();
        let hints: Vec<Hint> = filters.into_iter().filter(grows).map(|filter| Hint { filter, keys: None }).collect();
        if phase == FilterPushdownPhase::Pre || hints.is_empty() {
            return Ok(answer);
        }
        Ok(answer.with_updated_node(Arc::new(self.with_hints([self.spec.hints.clone(), hints].concat()))))
    }

    /// Drops the dynamic filters, because their values apply only to the execution that produced them.
    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(self.with_hints(Vec::new())))
    }

    fn replace_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(tablets) = self.streams.get(partition).cloned() else {
            return internal_err!("scan of table '{}' has no stream {partition}", self.spec.table_name);
        };
        let (source, spec) = (Arc::clone(&self.source), Arc::clone(&self.spec));
        // Start lazily on the first poll. By then a join has read its build side, so its dynamic filter is complete.
        let begin = async move {
            let mut builder = RecordBatchReceiverStreamBuilder::new(Arc::clone(&spec.schema), READ_AHEAD);
            let (sender, mut batches) = (builder.tx(), Box::pin(read(source, spec, tablets)));
            builder.spawn(async move {
                while let Some(batch) = batches.next().await {
                    if sender.send(batch.map_err(to_engine)).await.is_err() {
                        break;
                    }
                }
                Ok(())
            });
            builder.build()
        };
        let batches = futures::stream::once(begin).flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.spec.schema), batches)))
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], args: &StatisticsArgs) -> Result<Arc<Statistics>> {
        let mut statistics = self.facts.statistics.clone();
        if args.partition().is_some() {
            let rows = statistics.num_rows.get_value().map(|rows| rows / self.streams.len().max(1));
            statistics = statistics.to_inexact();
            statistics.num_rows = rows.map_or(Precision::Absent, Precision::Inexact);
        }
        Ok(Arc::new(statistics))
    }
}
