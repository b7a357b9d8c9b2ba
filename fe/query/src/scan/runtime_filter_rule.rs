//! The last optimizer rule: makes hash joins send their keys to probe side scans (see [`super::runtime_filter`]).

use super::exec::ScanExec;
use super::runtime_filter::{Keys, KeysExec};
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use std::collections::HashSet;
use std::sync::Arc;

/// Inserts [`KeysExec`] into hash joins. Runs after DataFusion's rules, which push dynamic filters down to scans.
#[derive(Debug)]
pub(crate) struct SendKeys;

impl PhysicalOptimizerRule for SendKeys {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(connect).data()
    }

    fn name(&self) -> &'static str {
        "SendKeys"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn connect(plan: Arc<dyn ExecutionPlan>) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    let Some(join) = plan.downcast_ref::<HashJoinExec>() else { return Ok(Transformed::no(plan)) };
    let filter = join.dynamic_expressions_produced().into_iter().next();
    let Some(id) = filter.and_then(|filter| filter.expression_id()) else { return Ok(Transformed::no(plan)) };
    // Drop the dynamic filter for nested key types, because DataFusion cannot compute the minimum or maximum of a MAP.
    let schema = join.left().schema();
    if join.on().iter().any(|(key, _)| key.data_type(&schema).is_ok_and(|kind| kind.is_nested()))
        || join.right().exists(|node| Ok(reuses_a_name(node.as_ref())))?
    {
        return plan.reset_state().map(Transformed::yes);
    }
    let keys = Keys::new(join.left().output_partitioning().partition_count(), join.on().len());
    let tell = |node: Arc<dyn ExecutionPlan>| {
        let told = node.downcast_ref::<ScanExec>().and_then(|scan| scan.with_keys(id, &keys));
        Ok(told.map_or_else(|| Transformed::no(node), |scan| Transformed::yes(Arc::new(scan) as _)))
    };
    let right = Arc::clone(join.right()).transform_up(tell)?;
    if !right.transformed {
        return Ok(Transformed::no(plan));
    }
    let columns = join.on().iter().map(|(left, _)| Arc::clone(left)).collect();
    let left = Arc::new(KeysExec::new(Arc::clone(join.left()), columns, keys));
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    Arc::clone(&plan).replace_children(vec![left, right.data], options).map(Transformed::yes)
}

/// Whether one name means different columns around `node`. DataFusion moves dynamic filters by unqualified name, so a
/// filter for `a.id` could then reach the scan of `b.id`.
fn reuses_a_name(node: &dyn ExecutionPlan) -> bool {
    let names = |plan: &dyn ExecutionPlan| -> Vec<String> {
        plan.schema().fields().iter().map(|field| field.name().clone()).collect()
    };
    let repeats = |names: &[String]| names.iter().collect::<HashSet<_>>().len() < names.len();
    let own = names(node);
    let inputs: Vec<_> = node.children().into_iter().map(|input| names(input.as_ref())).collect();
    if node.is::<UnionExec>() {
        return inputs.iter().any(|input| *input != own);
    }
    let mut groups = node.downcast_ref::<AggregateExec>().into_iter().flat_map(|node| node.group_expr().expr());
    repeats(&own)
        || repeats(&inputs.concat())
        || groups.any(|(value, name)| {
            inputs[0].contains(name) && value.downcast_ref::<Column>().is_none_or(|column| column.name() != name)
        })
}
