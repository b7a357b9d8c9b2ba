//! Keeps GROUP BY as it was written. No I/O.
//!
//! DataFusion's planner appends the columns that it takes to depend on the groups, so that they may be selected. After
//! `unnest`, for example, they would split a group. A constant marks the end of the written list, and the columns after
//! it become aggregates.

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::{Aggregate, LogicalPlan, lit};
use datafusion::optimizer::AnalyzerRule;
use datafusion::sql::sqlparser::ast::{Expr, GroupByExpr, Select, Value, VisitorMut};
use std::ops::ControlFlow;

const END: &str = "(end of GROUP BY)";

#[derive(Debug)]
pub(crate) struct WrittenGroups;

impl VisitorMut for WrittenGroups {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let GroupByExpr::Expressions(groups, _) = &mut select.group_by
            && !groups.is_empty()
            && !groups.iter().any(|group| matches!(group, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_)))
        {
            groups.push(Expr::Value(Value::SingleQuotedString(END.to_owned()).into()));
        }
        ControlFlow::Continue(())
    }
}

impl AnalyzerRule for WrittenGroups {
    fn name(&self) -> &'static str {
        "written_groups"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        plan.transform_up_with_subqueries(|node| {
            let LogicalPlan::Aggregate(Aggregate { input, mut group_expr, mut aggr_expr, .. }) = node else {
                return Ok(Transformed::no(node));
            };
            if let Some(end) = group_expr.iter().rposition(|group| *group == lit(END)) {
                aggr_expr.extend(group_expr.drain(end..).skip(1).map(|column| {
                    let (table, name) = column.qualified_name();
                    first_value(column, Vec::new()).alias_qualified(table, name)
                }));
            }
            // The schema lists a repeated group once.
            let mut groups = Vec::new();
            for group in group_expr {
                if !groups.contains(&group) {
                    groups.push(group);
                }
            }
            Aggregate::try_new(input, groups, aggr_expr).map(LogicalPlan::Aggregate).map(Transformed::yes)
        })
        .data()
    }
}
