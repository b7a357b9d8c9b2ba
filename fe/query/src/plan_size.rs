//! Bounds the size of a plan. Every reference to a CTE or view copies its plan, so a short statement can expand
//! exponentially. CTEs are counted before planning, because the planner already walks their copies. Pure.

use crate::errors::to_engine;
use crate::statement::Parsed;
use coffer_fe_meta::limits::MAX_PLAN_NODES;
use coffer_stdx::Error;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{ObjectName, ObjectNamePart, Query, Select, VisitorMut};
use std::collections::{HashMap, VecDeque};
use std::ops::ControlFlow;

pub(super) fn check_statement(parsed: &mut Parsed) -> Result<()> {
    let mut expansion = Expansion::default();
    parsed.visit(&mut expansion);
    check(expansion.largest)
}

/// Refuses a plan with more than `MAX_PLAN_NODES` nodes. Counting stops at the limit.
pub(super) fn check_plan(plan: &LogicalPlan) -> Result<()> {
    let mut nodes = 0;
    let count = |_: &LogicalPlan| {
        nodes += 1;
        check(nodes).map(|()| TreeNodeRecursion::Continue)
    };
    plan.apply_with_subqueries(count).map(drop)
}

fn check(nodes: usize) -> Result<()> {
    if nodes <= MAX_PLAN_NODES {
        return Ok(());
    }
    Err(to_engine(Error::limit(format!(
        "the query exceeds the plan size limit of {MAX_PLAN_NODES} operators; each reference to a CTE or view counts in \
         full, so store repeated parts in a table"
    ))))
}

/// Counts SELECTs and table references with CTEs expanded: a lower bound of the plan's nodes.
#[derive(Default)]
struct Expansion {
    scopes: Vec<Scope>,
    largest: usize,
}

/// Node counts for a query or subquery that is being visited.
#[derive(Default)]
struct Scope {
    /// Names of the query's CTEs not yet visited. The visitor reaches them before any other subquery.
    pending: VecDeque<String>,
    /// Node counts of the CTEs already visited.
    ctes: HashMap<String, usize>,
    nodes: usize,
}

impl Expansion {
    fn add(&mut self, nodes: usize) -> ControlFlow<()> {
        if let Some(scope) = self.scopes.last_mut() {
            scope.nodes += nodes;
            self.largest = self.largest.max(scope.nodes);
        }
        if self.largest > MAX_PLAN_NODES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

impl VisitorMut for Expansion {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let names = query.with.iter().flat_map(|with| &with.cte_tables).map(|cte| cte.alias.name.value.clone());
        self.scopes.push(Scope { pending: names.collect(), ..Scope::default() });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        let nodes = self.scopes.pop().map_or(0, |scope| scope.nodes);
        if let Some(outer) = self.scopes.last_mut()
            && let Some(name) = outer.pending.pop_front()
        {
            outer.ctes.insert(name, nodes);
            return ControlFlow::Continue(());
        }
        self.add(nodes)
    }

    fn pre_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.add(1)
    }

    fn pre_visit_relation(&mut self, relation: &mut ObjectName) -> ControlFlow<()> {
        let cte = match relation.0.as_slice() {
            [ObjectNamePart::Identifier(name)] => {
                self.scopes.iter().rev().find_map(|scope| scope.ctes.get(&name.value))
            }
            _ => None,
        };
        self.add(1 + cte.copied().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::parse;

    fn chain(body: &str, levels: usize) -> Result<()> {
        let cte = |n: usize| format!(", c{} AS ({})", n + 1, body.replace('?', &format!("c{n}")));
        let ctes: String = (0..levels).map(cte).collect();
        check_statement(&mut parse(&format!("WITH c0 AS (SELECT 1 x){ctes} SELECT * FROM c{levels}")).expect("valid"))
    }

    #[test]
    fn each_reference_to_a_cte_counts_in_full() {
        for doubling in [
            "SELECT x FROM ? UNION ALL SELECT x FROM ?",
            "SELECT a.x FROM ? a, ? b",
            "SELECT (SELECT x FROM ?) + (SELECT x FROM ?) x",
            "WITH i AS (SELECT x FROM ?) SELECT x FROM i WHERE x IN (SELECT x FROM i)",
        ] {
            assert!(chain(doubling, 6).is_ok(), "{doubling}");
            assert!(chain(doubling, 80).unwrap_err().to_string().contains("plan size limit"), "{doubling}");
        }
        assert!(chain("SELECT x FROM ?", 500).is_ok());
    }
}
