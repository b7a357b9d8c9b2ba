//! Finds the common type of alternative values: CASE, `if`, `coalesce` and similar functions, the columns of a UNION,
//! and the elements of an array. No I/O.

use super::casts::{Target, cast_to, fraction, kind, resolve};
use super::compare::{align, align_each, project};
use crate::convert::{DATETIME, has_date};
use crate::encode::declared_fraction;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err, plan_datafusion_err, plan_err};
use datafusion::functions::core;
use datafusion::logical_expr::type_coercion::binary::type_union_coercion;
use datafusion::logical_expr::{
    Case, ColumnarValue, Expr, LogicalPlan, RecursiveQuery, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Union, Volatility, lit, when,
};
use std::mem::take;
use std::sync::Arc;

/// The functions that return one of their arguments.
pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    let function = |name| ScalarUDF::from(Choice { name, signature: Signature::variadic_any(Volatility::Immutable) });
    ["coalesce", "greatest", "if", "ifnull", "least", "nullif", "nvl"].into_iter().map(function)
}

fn common_type(kinds: impl IntoIterator<Item = DataType>) -> Result<DataType> {
    kinds.into_iter().try_fold(DataType::Null, |one, other| {
        let both = |test: fn(&DataType) -> bool| test(&one) && test(&other);
        let numbers = both(|kind| kind.is_numeric() || *kind == DataType::Boolean);
        let scalars = both(|kind| kind.is_primitive() || kind.is_string() || *kind == DataType::Boolean);
        Ok(match (&one, &other) {
            _ if one == other => one,
            _ if both(has_date) => DATETIME,
            _ if numbers && (one.is_floating() || other.is_floating()) => DataType::Float64,
            (DataType::Boolean, number) | (number, DataType::Boolean) if numbers => {
                common_type([DataType::Int8, number.clone()])?
            }
            _ if scalars && !numbers => DataType::Utf8,
            (DataType::List(left), DataType::List(right)) => {
                DataType::new_list(common_type([left.data_type().clone(), right.data_type().clone()])?, true)
            }
            _ => type_union_coercion(&one, &other)
                .ok_or_else(|| plan_datafusion_err!("{one} and {other} have no common type: cast one of them"))?,
        })
    })
}

/// The largest number of fractional digits, if all are known.
fn common_fraction(mut fractions: impl Iterator<Item = Option<u8>>) -> Option<u8> {
    fractions.try_fold(0, |most, digits| Some(digits?.max(most)))
}

/// Converts `values` to their common type. If that type is a DATETIME(n), returns n.
pub(crate) fn unify(values: Vec<&mut Expr>, schema: &DFSchema) -> Result<Option<u8>> {
    let common = common_type(values.iter().map(|value| kind(value, schema)))?;
    let digits = (common == DATETIME).then(|| common_fraction(values.iter().map(|value| fraction(value, schema))));
    for value in values {
        *value = cast_to(take(value), &common, schema);
    }
    Ok(digits.flatten())
}

/// Annotates a DATETIME expression with its fractional digits, if they are known.
pub(crate) fn with_fraction(expr: Expr, digits: Option<u8>, schema: &DFSchema) -> Expr {
    if digits.is_some() && kind(&expr, schema) == DATETIME {
        resolve(expr, Target::DateTime(digits), schema)
    } else {
        expr
    }
}

pub(crate) fn case(mut case: Case, schema: &DFSchema) -> Result<Expr> {
    if let Some(operand) = case.expr.take() {
        let whens = case.when_then_expr.iter_mut().map(|(when, _)| take(when.as_mut())).collect();
        let groups = align_each(&operand, whens, schema)?;
        if let [only] = &groups[..] {
            case.expr = Some(Box::new(only.value.clone()));
        }
        for group in groups {
            for (at, item) in group.items {
                *case.when_then_expr[at].0 = if case.expr.is_some() { item } else { group.value.clone().eq(item) };
            }
        }
    }
    let results = case.when_then_expr.iter_mut().map(|(_, then)| then.as_mut());
    let digits = unify(results.chain(case.else_expr.as_deref_mut()).collect(), schema)?;
    Ok(with_fraction(Expr::Case(case), digits, schema))
}

/// Converts the inputs of a UNION to common column types.
pub(crate) fn union(union: Union) -> Result<LogicalPlan> {
    let mut targets = Vec::new();
    for at in 0..union.schema.fields().len() {
        let schemas = || union.inputs.iter().map(|input| input.schema());
        let digits = common_fraction(schemas().map(|schema| fraction(&Expr::from(schema.qualified_field(at)), schema)));
        targets.push((common_type(schemas().map(|schema| schema.field(at).data_type().clone()))?, digits));
    }
    let inputs = union.inputs.into_iter().map(|input| {
        let schema = Arc::clone(input.schema());
        let converted = project(Arc::unwrap_or_clone(input), |at, column| {
            let (common, digits) = &targets[at];
            conform(column, common, *digits, &schema)
        });
        converted.map(Arc::new)
    });
    Union::try_new_with_loose_types(inputs.collect::<Result<_>>()?).map(LogicalPlan::Union)
}

/// Converts both terms of a recursive query to the types that its self-references were planned with.
pub(crate) fn recursion(query: RecursiveQuery) -> Result<LogicalPlan> {
    for (planned, actual) in query.schema.fields().iter().zip(query.static_term.schema().fields()) {
        if places(actual.data_type()) > places(planned.data_type()) {
            return plan_err!(
                "column '{}' of recursive query '{}' mixes types, and would lose digits: CAST it in the first SELECT",
                planned.name(),
                query.name
            );
        }
    }
    let convert = |term: Arc<LogicalPlan>| {
        let schema = Arc::clone(term.schema());
        let converted = project(Arc::unwrap_or_clone(term), |at, column| {
            let field = query.schema.field(at);
            conform(column, field.data_type(), declared_fraction(field), &schema)
        });
        converted.map(Arc::new)
    };
    RecursiveQuery::try_new(query.name, convert(query.static_term)?, convert(query.recursive_term)?, query.is_distinct)
        .map(LogicalPlan::RecursiveQuery)
}

/// Ranks a type by how much of a fraction it keeps.
fn places(kind: &DataType) -> i8 {
    match kind {
        DataType::Decimal128(_, scale) => *scale,
        _ if kind.is_integer() || matches!(kind, DataType::Boolean | DataType::Date32) => 0,
        _ => i8::MAX,
    }
}

/// Casts a column to `target`. A DATETIME result is declared with `digits` fractional digits, or undeclared if `None`.
fn conform(column: Expr, target: &DataType, digits: Option<u8>, schema: &DFSchema) -> Expr {
    if *target == DATETIME {
        resolve(column, Target::DateTime(digits), schema)
    } else {
        cast_to(column, target, schema)
    }
}

/// A placeholder for a function such as `coalesce` that returns one of its arguments, used until their types are final.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Choice {
    name: &'static str,
    signature: Signature,
}

impl Choice {
    /// Rewrites the call to DataFusion's own expressions.
    pub(crate) fn resolve(&self, mut args: Vec<Expr>, schema: &DFSchema) -> Result<Expr> {
        self.return_type(&args.iter().map(|arg| kind(arg, schema)).collect::<Vec<_>>())?;
        let function = match (self.name, &mut args[..]) {
            ("if", [condition, then, otherwise]) => {
                let branch = (Box::new(take(condition)), Box::new(take(then)));
                return case(Case::new(None, vec![branch], Some(Box::new(take(otherwise)))), schema);
            }
            ("nullif", [value, other]) => {
                let (mut compared, digits) = (value.clone(), fraction(value, schema));
                align([&mut compared, &mut *other], schema)?;
                let chosen = if compared == *value && kind(value, schema) == kind(other, schema) {
                    core::nullif().call(args)
                } else {
                    when(compared.eq(take(other)), lit(ScalarValue::Null)).otherwise(take(value))?
                };
                return Ok(with_fraction(chosen, digits, schema));
            }
            ("greatest", _) => core::greatest(),
            ("least", _) => core::least(),
            _ => core::coalesce(),
        };
        if function.name() == "coalesce" {
            let digits = unify(args.iter_mut().collect(), schema)?;
            return Ok(with_fraction(function.call(args), digits, schema));
        }
        let digits = common_fraction(args.iter().map(|arg| fraction(arg, schema)));
        align(&mut args, schema)?;
        if args.iter().any(|arg| kind(arg, schema).is_numeric()) {
            for text in args.iter_mut().filter(|arg| kind(arg, schema).is_string()) {
                *text = resolve(take(text), Target::Number(0), schema);
            }
        }
        unify(args.iter_mut().collect(), schema)?;
        Ok(with_fraction(function.call(args), digits, schema))
    }
}

impl ScalarUDFImpl for Choice {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match (self.name, types) {
            ("nullif", [value, _]) => Ok(value.clone()),
            ("if", [_, one, other]) | ("ifnull" | "nvl", [one, other]) => common_type([one.clone(), other.clone()]),
            ("greatest" | "least", _) if types.iter().any(DataType::is_primitive) => {
                common_type(types.iter().filter(|kind| !kind.is_string()).cloned())
            }
            ("coalesce" | "greatest" | "least", [_, ..]) => common_type(types.iter().cloned()),
            (name, _) => plan_err!("{name}() does not take {} arguments", types.len()),
        }
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{}() was not resolved", self.name)
    }
}
