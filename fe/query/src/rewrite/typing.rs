//! MySQL's type rules, applied to a logical plan from the bottom up. No I/O.
//!
//! Types are not final while DataFusion builds the plan: a UNION or CASE has the type of its first branch, and an alias
//! can hide a column. So [`super::operands`] only marks how each operand is used, and this module converts it.

use crate::convert::{DATETIME, MAX_FRACTION};
use crate::functions::branches::{self, Choice, with_fraction};
use crate::functions::casts::{self, Conversion, array_as_text, cast_to, fraction, kind};
use crate::functions::compare::{align, align_list, align_with_subquery, project};
use crate::functions::division::Quotient;
use crate::functions::rounding::Rounding;
use crate::functions::{date_parts, integers, nested};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::functions_nested::expr_fn::array_reverse;
use datafusion::logical_expr::expr::{ScalarFunction, WindowFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr, cast, lit};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::resolve_grouping_function::ResolveGroupingFunction;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;
use std::mem::take;
use std::sync::Arc;

/// The analyzer rules: DataFusion's own, with `Types` before and `ImplicitCasts` after its type coercion.
pub(crate) fn rules() -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    vec![
        Arc::new(ResolveGroupingFunction::new()),
        Arc::new(Types),
        Arc::new(TypeCoercion::new()),
        Arc::new(ImplicitCasts),
    ]
}

#[derive(Debug)]
struct Types;

impl AnalyzerRule for Types {
    fn name(&self) -> &'static str {
        "mysql_types"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        Ok(plan
            .transform_up_with_subqueries(|node| aggregates(join_keys(rewrite(node, typed)?)?).map(Transformed::yes))?
            .data)
    }
}

/// Gives MySQL semantics to the casts that type coercion added.
#[derive(Debug)]
struct ImplicitCasts;

impl AnalyzerRule for ImplicitCasts {
    fn name(&self) -> &'static str {
        "mysql_implicit_casts"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let casts = |node| {
            let node = rewrite(node, |expr, schema| Ok(casts::rewrite(expr, schema)))?;
            rewrite(node, |expr, _| Ok(casts::named(expr))).map(Transformed::yes)
        };
        Ok(plan.transform_up_with_subqueries(casts)?.data)
    }
}

/// Applies `rule` to each expression of one plan node. The node's columns keep their names.
fn rewrite(node: LogicalPlan, rule: fn(Expr, &DFSchema) -> Result<Expr>) -> Result<LogicalPlan> {
    let node = match node {
        LogicalPlan::Union(union) => return branches::union(union),
        LogicalPlan::RecursiveQuery(query) => return branches::recursion(query),
        other => other,
    };
    let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
    let column = |expr: Expr| {
        let name = names.save(&expr);
        let rewritten = expr.transform_up(|expr| rule(expr, &schema).map(Transformed::yes))?;
        Ok(rewritten.update_data(|expr| name.restore(expr)))
    };
    let node = node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(column),
        _ => column(expr),
    });
    node?.data.recompute_schema()
}

/// Converts the join keys of USING, NATURAL JOIN, INTERSECT and EXCEPT, which are compared without an `=` expression.
fn join_keys(mut node: LogicalPlan) -> Result<LogicalPlan> {
    if let LogicalPlan::Join(join) = &mut node {
        let schema = merge_schema(&[&join.left, &join.right]);
        for (left, right) in join.on.iter_mut().filter(|(left, right)| kind(left, &schema) != kind(right, &schema)) {
            align([left, right], &schema)?;
        }
    }
    Ok(node)
}

fn typed(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    Ok(match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => binary(*left, op, *right, schema)?,
        Expr::Negative(value) if kind(&value, schema) == DataType::Int64 => {
            integers::checked(lit(0_i64), Operator::Minus, *value)
        }
        Expr::Between(mut between) => {
            align([&mut *between.expr, &mut *between.low, &mut *between.high], schema)?;
            Expr::Between(between)
        }
        Expr::InList(list) => align_list(list, schema)?,
        Expr::InSubquery(mut test) => {
            align_with_subquery(&mut test.expr, &mut test.subquery, schema)?;
            Expr::InSubquery(test)
        }
        Expr::SetComparison(mut test) => {
            align_with_subquery(&mut test.expr, &mut test.subquery, schema)?;
            Expr::SetComparison(test)
        }
        Expr::WindowFunction(call) => window(*call, schema)?,
        Expr::Case(case) => branches::case(case, schema)?,
        Expr::ScalarFunction(call) => function(call, schema)?,
        other => casts::rewrite(other, schema),
    })
}

fn binary(mut left: Expr, op: Operator, mut right: Expr, schema: &DFSchema) -> Result<Expr> {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    if matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom) {
        align([&mut left, &mut right], schema)?;
    } else if op.is_numerical_operators() || integers::replaces(op) {
        let kinds = [kind(&left, schema), kind(&right, schema)];
        if integers::replaces(op) && kinds.iter().all(DataType::is_signed_integer) {
            return Ok(integers::checked(left, op, right));
        }
        let divides_integers = op == Operator::Divide && kinds.iter().all(DataType::is_integer);
        if divides_integers || (kinds.iter().all(DataType::is_numeric) && kinds.iter().any(DataType::is_floating)) {
            for (side, _) in
                [&mut left, &mut right].into_iter().zip(kinds).filter(|(_, kind)| *kind != DataType::Float64)
            {
                *side = cast_to(take(side), &DataType::Float64, schema);
            }
        }
    }
    Ok(binary_expr(left, op, right))
}

fn function(mut call: ScalarFunction, schema: &DFSchema) -> Result<Expr> {
    if let Some(choice) = call.func.inner().downcast_ref::<Choice>() {
        return choice.resolve(call.args, schema);
    }
    if let (Some(conversion), [value]) = (call.func.inner().downcast_ref::<Conversion>(), &mut call.args[..]) {
        return Ok(casts::resolve(take(value), conversion.target, schema));
    }
    if let (Some(quotient), [left, right]) = (call.func.inner().downcast_ref::<Quotient>(), &mut call.args[..]) {
        if quotient.truncates && kind(left, schema).is_integer() && kind(right, schema).is_integer() {
            return Ok(integers::checked(take(left), Operator::Divide, take(right)));
        }
        let exact = binary(take(left), Operator::Divide, take(right), schema)?;
        return Ok(if quotient.truncates { cast(exact, DataType::Int64) } else { exact });
    }
    if let Some(rounding) = call.func.inner().downcast_ref::<Rounding>() {
        return Ok(rounding.returning(kind(&Expr::ScalarFunction(call.clone()), schema)).call(call.args));
    }
    if let Some(array) = call.args.last().and_then(|last| array_as_text(last, schema)) {
        // As in Doris, `reverse` and `concat_ws` of an array work on its elements.
        match (call.func.name(), &call.args[..]) {
            ("reverse", [_]) => return Ok(array_reverse(array.clone())),
            ("concat_ws", [separator, _]) => return Ok(nested::join_elements(array.clone(), separator.clone())),
            _ => {}
        }
    }
    let digits = match (call.func.name(), &mut call.args[..]) {
        ("make_array", elements) => branches::unify(elements.iter_mut().collect(), schema).map(|_| None)?,
        ("integer_part", [value]) if kind(value, schema).is_integer() => return Ok(take(value)),
        ("unix_timestamp", [time]) => {
            let Some(digits @ 1..) = fraction(time, schema) else { return Ok(Expr::ScalarFunction(call)) };
            let rest = date_parts::microsecond(time.clone()) * lit(ScalarValue::Decimal128(Some(1), 6, 6));
            return Ok(cast(Expr::ScalarFunction(call) + rest, DataType::Decimal128(18, digits.cast_signed())));
        }
        ("time_add", [_, _, unit]) if *unit == lit("MICROSECOND") => Some(MAX_FRACTION),
        ("time_add", [time, count, unit]) if *unit == lit("SECOND") => {
            fraction(time, schema).zip(fraction(count, schema)).map(|(time, count)| time.max(count))
        }
        ("convert_tz" | "date_add" | "from_unixtime" | "time_add", [time, ..]) => fraction(time, schema),
        ("date_trunc", args) => {
            let unit = args.iter().find_map(|arg| arg.as_literal()?.try_as_str()?).map(str::to_ascii_lowercase);
            unit.filter(|unit| !unit.starts_with("milli") && !unit.starts_with("micro")).map(|_| 0)
        }
        ("str_to_date", [_, Expr::Literal(form, _)]) if !form.to_string().contains("%f") => Some(0),
        ("now" | "utc_timestamp", []) => Some(0),
        _ => None,
    };
    Ok(with_fraction(Expr::ScalarFunction(call), digits, schema))
}

/// Checks and converts the arguments that DataFusion's window functions would ignore or round.
fn window(mut call: WindowFunction, schema: &DFSchema) -> Result<Expr> {
    match (call.fun.name(), &mut call.params.args[..]) {
        (name @ ("first_value" | "last_value"), [_, _, ..]) => {
            return plan_err!("invalid second argument of {name}(): write TRUE to skip NULLs, or FALSE");
        }
        (name @ ("lag" | "lead"), [_, offset, ..]) if kind(offset, schema).is_null() => {
            return plan_err!("the offset of {name}() is NULL: write a number of rows");
        }
        ("lag" | "lead", [value, _, default]) => {
            let own = kind(value, schema);
            if kind(default, schema).is_string() && own.is_temporal() {
                let digits = fraction(default, schema);
                *default = with_fraction(cast_to(take(default), &own, schema), digits, schema);
            }
            if !kind(default, schema).is_string() {
                let digits = branches::unify(vec![&mut *value, default], schema)?;
                if kind(value, schema) == DATETIME {
                    *value = casts::resolve(take(value), casts::Target::DateTime(digits), schema);
                }
            }
        }
        _ => {}
    }
    Ok(call.into())
}

enum Finish {
    Nothing,
    /// Narrow the result, which was computed in a wider type.
    Narrow,
    /// Declare the result as a DATETIME with these fractional digits.
    Fraction(u8),
}

/// Widens sums so that they cannot overflow, and makes `max` and similar keep the digits of a DATETIME(n).
fn aggregates(mut node: LogicalPlan) -> Result<LogicalPlan> {
    let declared = Arc::clone(node.schema());
    let (calls, input) = match &mut node {
        LogicalPlan::Aggregate(aggregate) => (&mut aggregate.aggr_expr, aggregate.input.schema()),
        LogicalPlan::Window(window) => (&mut window.window_expr, window.input.schema()),
        _ => return Ok(node),
    };
    let finishes: Vec<Finish> = calls.iter_mut().map(|call| prepare(call, input)).collect();
    let first = declared.fields().len() - finishes.len();
    project(node.recompute_schema()?, |at, column| match at.checked_sub(first).map(|call| &finishes[call]) {
        Some(Finish::Narrow) => {
            integers::resized(column, declared.field(at).data_type().clone(), declared.field(at).name())
        }
        Some(Finish::Fraction(digits)) => with_fraction(column, Some(*digits), &declared),
        Some(Finish::Nothing) | None => column,
    })
}

/// Whether an argument is an INT or smaller, converted to BIGINT.
fn is_widened_integer(value: &Expr, schema: &DFSchema) -> bool {
    let Expr::ScalarFunction(call) = value else { return false };
    call.func.inner().downcast_ref::<Conversion>().is_some() && kind(&call.args[0], schema).is_signed_integer()
}

fn prepare(call: &mut Expr, schema: &DFSchema) -> Finish {
    let (name, args) = match call {
        Expr::Alias(alias) => return prepare(&mut alias.expr, schema),
        Expr::AggregateFunction(call) => (call.func.name(), &mut call.params.args),
        // Do not widen: distinct INT values cannot overflow, and DataFusion's sliding distinct sum needs BIGINT.
        Expr::WindowFunction(call)
            if call.params.distinct && call.params.args.iter().all(|arg| is_widened_integer(arg, schema)) =>
        {
            return Finish::Nothing;
        }
        Expr::WindowFunction(call) => (call.fun.name(), &mut call.params.args),
        _ => return Finish::Nothing,
    };
    let [value, ..] = &mut args[..] else { return Finish::Nothing };
    let kind = kind(value, schema);
    let adds = name == "sum" || (name == "avg" && kind.is_decimal());
    if let Some(wide) = integers::accumulator_type(&kind).filter(|_| adds) {
        *value = integers::resized(take(value), wide, name);
        return Finish::Narrow;
    }
    match fraction(value, schema) {
        Some(digits) if kind == DATETIME => Finish::Fraction(digits),
        _ => Finish::Nothing,
    }
}
