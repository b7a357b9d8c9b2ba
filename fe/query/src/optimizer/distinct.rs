//! Computes `count(DISTINCT x)` by grouping twice, which can spill.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::single_distinct_to_groupby::SingleDistinctToGroupBy;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

#[derive(Debug)]
pub(super) struct DistinctByGrouping;

impl OptimizerRule for DistinctByGrouping {
    fn name(&self) -> &'static str {
        "distinct_by_grouping"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if !matches!(node, LogicalPlan::Aggregate(_)) {
            return Ok(Transformed::no(node));
        }
        // The rule fails where two groups have one name, such as `t` and `CAST(t AS DATE)`.
        let Ok(new) = SingleDistinctToGroupBy::new().rewrite(node.clone(), config) else {
            return Ok(Transformed::no(node));
        };
        // A decimal sum beside the count would become a sum of sums, which has another type.
        let mut fields = node.schema().fields().iter().zip(new.data.schema().fields());
        Ok(if fields.all(|(old, new)| old.data_type() == new.data_type()) { new } else { Transformed::no(node) })
    }
}
