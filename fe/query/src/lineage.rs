//! Traces a result column of a query back to the table column or JSON cast that it comes from unchanged. No I/O.

use crate::scan::table::CofferTable;
use coffer_table::ColumnType;
use datafusion::common::Column;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// The declared type of a result column's source. Unlike the Arrow type, it includes the length and distinguishes JSON.
pub(crate) fn declared_type(plan: &LogicalPlan, at: usize) -> Option<ColumnType> {
    let from_input = |column: &Column| {
        plan.inputs().into_iter().find_map(|input| declared_type(input, input.schema().maybe_index_of_column(column)?))
    };
    match plan {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source).ok()?;
            let schema = provider.downcast_ref::<CofferTable>()?.definition();
            Some(schema.columns[schema.index_of(plan.schema().field(at).name())?].kind)
        }
        LogicalPlan::Projection(projection) => match projection.expr.get(at)?.clone().unalias_nested().data {
            Expr::Column(column) => from_input(&column),
            Expr::ScalarFunction(call) if matches!(call.name(), "parse_json" | "try_parse_json" | "to_json") => {
                Some(ColumnType::Json)
            }
            _ => None,
        },
        LogicalPlan::SubqueryAlias(alias) => declared_type(&alias.input, at),
        LogicalPlan::Filter(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Distinct(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::Aggregate(_) => from_input(&Column::from(plan.schema().qualified_field(at))),
        _ => None,
    }
}
