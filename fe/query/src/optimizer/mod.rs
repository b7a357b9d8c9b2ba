//! The complete list of rules that rewrite a plan. DataFusion's defaults are not used, so an upgrade adds no rule.
//!
//! A rule is either required, because some plan cannot run without it, or optional. Each runs once, in the order given
//! here. `tests/differential` compares results with and without the optional rules. No I/O.

mod columns;
mod conditions;
mod distinct;
mod exchanges;
mod filters;
mod joins;
mod lower;
mod marker;
mod opaque;
mod plans;
pub(crate) mod recheck;
mod statistics;
mod subqueries;

use crate::rewrite::subqueries::LABEL;
use crate::rewrite::typing;
use crate::rewrite::volatile::ONCE;
use crate::rewrite::written_groups::WrittenGroups;
use crate::scan::runtime_filter_rule::SendKeys;
use crate::thread_pool::YieldOften;
use datafusion::common::config::ConfigOptions;
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::ScalarUDF;
use datafusion::optimizer::push_down_limit::PushDownLimit;
use datafusion::optimizer::{AnalyzerRule, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::ensure_coop::EnsureCooperative;
use datafusion::physical_optimizer::filter_pushdown::FilterPushdown;
use datafusion::physical_optimizer::join_selection::JoinSelection;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Required,
    Optional,
}
use Level::{Optional, Required};

/// Installs the rules for a session with these variables.
pub(crate) fn install(mut builder: SessionStateBuilder, variables: &BTreeMap<String, String>) -> SessionStateBuilder {
    let is_off = |value: &String| ["0", "off", "false"].iter().any(|off| value.eq_ignore_ascii_case(off));
    let level = if variables.get("enable_optional_rules").is_some_and(is_off) { Required } else { Optional };
    configure(builder.config().get_or_insert_default().options_mut(), level);
    builder
        .with_analyzer_rules(analyzer(level))
        .with_optimizer_rules(up_to(level, logical()))
        .with_physical_optimizer_rules(up_to(level, physical()))
}

/// The functions that rewritten statements call by name.
pub(crate) fn markers() -> [ScalarUDF; 2] {
    [LABEL, ONCE].map(marker::function)
}

fn up_to<T>(level: Level, rules: Vec<(Level, T)>) -> Vec<T> {
    rules.into_iter().filter(|(from, _)| *from <= level).map(|(_, rule)| rule).collect()
}

fn analyzer(level: Level) -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    let mut rules = typing::rules();
    rules.insert(0, Arc::new(WrittenGroups));
    rules.insert(1, Arc::new(subqueries::OuterTypes));
    rules.push(Arc::new(subqueries::Subqueries { semi_joins: level == Optional }));
    rules
}

fn logical() -> Vec<(Level, Arc<dyn OptimizerRule + Send + Sync>)> {
    vec![
        (Required, Arc::new(lower::Lower)),
        // Pruning, conditions on backends, and hash joins instead of cross products.
        (Optional, Arc::new(filters::PushDownFilters)),
        // LIMIT stops a scan, and ORDER BY with LIMIT keeps only that many rows.
        (Optional, Arc::new(PushDownLimit::new())),
        // Lets count(DISTINCT x) spill.
        (Optional, Arc::new(distinct::DistinctByGrouping)),
        // Scans read only the columns that are used.
        (Optional, Arc::new(columns::PruneColumns)),
    ]
}

fn physical() -> Vec<(Level, Arc<dyn PhysicalOptimizerRule + Send + Sync>)> {
    vec![
        // count, min and max of a whole table read no rows.
        (Optional, Arc::new(statistics::FromStatistics)),
        (Required, Arc::new(JoinSelection::new())),
        (Required, Arc::new(exchanges::Exchanges)),
        (Required, Arc::new(EnsureCooperative::new())),
        // These two send a join's keys to the scan of its other side.
        (Optional, Arc::new(FilterPushdown::new_post_optimization())),
        (Optional, Arc::new(SendKeys)),
        (Required, Arc::new(YieldOften)),
    ]
}

fn configure(options: &mut ConfigOptions, level: Level) {
    options.optimizer.max_passes = 1;
    options.optimizer.join_reordering = level == Optional;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    // Logical and physical expressions infer nullability and metadata differently. Operators use only the latter.
    options.execution.skip_physical_aggregate_schema_check = true;
}
