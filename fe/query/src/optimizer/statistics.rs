//! Answers count, min and max from tablet statistics. Only an aggregate directly above a scan qualifies: the statistics
//! that DataFusion derives for casts, filters and joins are estimates, even where it calls them exact.

use crate::scan::exec::ScanExec;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::aggregate_statistics::AggregateStatistics;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct FromStatistics;

impl PhysicalOptimizerRule for FromStatistics {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, options: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_down(|node| {
            let partial = node.downcast_ref::<AggregateExec>().and_then(|last| last.input().downcast_ref());
            match partial.is_some_and(reads_stored_values) {
                true => AggregateStatistics::new().optimize(node, options).map(Transformed::yes),
                false => Ok(Transformed::no(node)),
            }
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "FromStatistics"
    }

    fn schema_check(&self) -> bool {
        false
    }
}

fn reads_stored_values(aggregate: &AggregateExec) -> bool {
    let mut arguments = aggregate.aggr_expr().iter().flat_map(|call| call.expressions());
    aggregate.input().is::<ScanExec>() && arguments.all(|value| value.is::<Column>() || value.is::<Literal>())
}
