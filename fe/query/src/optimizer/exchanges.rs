//! Gives each operator the partitioning and the order that it requires of its inputs.
//!
//! It only adds operators. DataFusion's rule also moves and removes sorts, among them some that a LIMIT depends on.

use super::opaque::{Plan, opaque};
use crate::scan::exec::ScanExec;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{Distribution, ExecutionPlanProperties, Partitioning};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Exchanges;

impl PhysicalOptimizerRule for Exchanges {
    fn optimize(&self, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
        plan.transform_up(|node| {
            Ok(Transformed::yes(match node.downcast_ref::<SortExec>() {
                Some(sort) => in_parallel(sort),
                None => with_order(with_partitioning(node, options)?)?,
            }))
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "Exchanges"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn partitions(plan: &Plan) -> usize {
    plan.output_partitioning().partition_count()
}

fn in_parallel(sort: &SortExec) -> Plan {
    let each = SortExec::new(sort.expr().clone(), opaque(Arc::clone(sort.input()))).with_preserve_partitioning(true);
    let each = Arc::new(each.with_fetch(sort.fetch()));
    Arc::new(SortPreservingMergeExec::new(sort.expr().clone(), each).with_fetch(sort.fetch()))
}

fn with_partitioning(node: Plan, options: &ConfigOptions) -> Result<Plan> {
    let target = options.execution.target_partitions;
    let is_serial = node.children().into_iter().all(|input| partitions(input) == 1);
    let wanted = node.input_distribution_requirements().into_per_child();
    let mut inputs: Vec<Plan> = node.children().into_iter().cloned().collect();
    for ((input, wanted), benefits) in inputs.iter_mut().zip(wanted).zip(node.benefits_from_input_partitioning()) {
        let old = Arc::clone(input);
        *input = match wanted {
            Distribution::UnspecifiedDistribution if benefits && is_worth_splitting(&old, options)? => {
                Arc::new(RepartitionExec::try_new(old, Partitioning::RoundRobinBatch(target))?)
            }
            Distribution::SinglePartition if partitions(&old) > 1 => Arc::new(CoalescePartitionsExec::new(old)),
            Distribution::UnspecifiedDistribution | Distribution::SinglePartition => old,
            _ if is_serial && node.children().len() == 1 => old,
            by_key => Arc::new(RepartitionExec::try_new(old, by_key.create_partitioning(target))?),
        };
    }
    if node.is::<AggregateExec>() || node.is::<WindowAggExec>() || node.is::<BoundedWindowAggExec>() {
        inputs = inputs.into_iter().map(opaque).collect();
    }
    replace_children_if_necessary(node, inputs)
}

/// Whether `plan` scans several batches with fewer streams than there are cores.
fn is_worth_splitting(plan: &Plan, options: &ConfigOptions) -> Result<bool> {
    if !plan.is::<ScanExec>() || partitions(plan) >= options.execution.target_partitions {
        return Ok(false);
    }
    let rows = StatisticsContext::new().compute(plan.as_ref(), &StatisticsArgs::new())?.num_rows;
    Ok(rows.get_value().is_some_and(|rows| *rows > options.execution.batch_size.get()))
}

fn with_order(node: Plan) -> Result<Plan> {
    let mut inputs: Vec<Plan> = node.children().into_iter().cloned().collect();
    for (input, wanted) in inputs.iter_mut().zip(node.required_input_ordering()) {
        if let Some(wanted) = wanted {
            let sort = SortExec::new(wanted.into_single().into(), Arc::clone(input));
            *input = Arc::new(sort.with_preserve_partitioning(true));
        }
    }
    replace_children_if_necessary(node, inputs)
}
