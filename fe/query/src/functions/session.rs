//! MySQL features that DataFusion lacks: session functions, session variables and MySQL division (dividing integers
//! gives a fraction, and division by zero gives NULL).

use super::date_format::{DateFormat, StrToDate};
use super::{branches, casts, clocks, date_parts, definitions, json, nested, numbers, strings, times};
use crate::Caller;
use crate::convert::{MAX_FRACTION, resolution};
use crate::errors::to_engine;
use crate::zone::{to_local, zone};
use coffer_fe_meta::account::AccountName;
use coffer_stdx::Error;
use coffer_table::calendar::DAY_US;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast, lit, when,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use datafusion::variable::VarProvider;
use std::collections::BTreeMap;
use std::sync::Arc;

const SECOND_US: i64 = 1_000_000;

/// The scalar functions to register for the caller's statement, which starts at `now` (UTC microseconds).
pub(crate) fn of_session(caller: &Caller, now: i64) -> Vec<ScalarUDF> {
    let database = ScalarValue::Utf8(caller.database.clone());
    let user = ScalarValue::from(caller.who.name());
    let account = caller.who.key().unwrap_or(&caller.who.user);
    let account = ScalarValue::from(AccountName::from_key(account).to_string());
    let constant = |names: &[&str], value: &ScalarValue| ScalarUDF::from(Constant::new(names, value.clone()));
    let mut functions = vec![
        constant(&["database", "schema"], &database),
        constant(&["user", "session_user", "system_user"], &user),
        constant(&["current_user"], &account),
        constant(&["version", "current_version"], &ScalarValue::from(caller.version)),
        constant(&["connection_id"], &ScalarValue::from(u64::from(caller.connection))),
        // Sessions do not track generated ids, so this is always 0.
        constant(&["last_insert_id"], &ScalarValue::from(0_u64)),
        ScalarUDF::from(DateFormat::new()),
    ];
    functions.extend(casts::functions().chain(branches::functions()).chain(date_parts::functions()));
    let zone = caller.variables.get("time_zone").map_or("UTC", String::as_str);
    functions.extend(clock(now, zone));
    functions.extend(times::functions(zone));
    functions.extend(clocks::functions());
    functions.extend(strings::functions());
    functions.extend(numbers::functions());
    functions.extend(json::functions());
    functions.extend(definitions().map(|definition| definition.function()).chain([nested::element_at()]));
    functions.push(ScalarUDF::from(StrToDate::new()));
    functions
}

/// The current-time functions in zone `name`, constant for the statement. They return whole seconds unless a precision
/// is given.
fn clock(now: i64, name: &str) -> Vec<ScalarUDF> {
    let local = zone(name).ok().and_then(|zone| to_local(now, zone)).unwrap_or(now);
    let second = |micros: i64| micros.div_euclid(SECOND_US) * SECOND_US;
    let time = |micros: i64| ScalarValue::TimestampMicrosecond(Some(micros), None);
    let day = |micros: i64| ScalarValue::Date32(i32::try_from(micros.div_euclid(DAY_US)).ok());
    let constant = |names: &[&str], value: ScalarValue| ScalarUDF::from(Constant::new(names, value));
    let exact = |digits| constant(&[&format!("now{digits}")], time(local - local.rem_euclid(resolution(digits))));
    let whole = [
        constant(&["now", "current_timestamp"], time(second(local))),
        constant(&["current_date"], day(local)),
        constant(&["current_time"], ScalarValue::Time64Microsecond(Some(second(local).rem_euclid(DAY_US)))),
        constant(&["utc_timestamp"], time(second(now))),
        constant(&["utc_date"], day(now)),
        constant(&["unix_now"], ScalarValue::Int64(Some(now.div_euclid(SECOND_US)))),
    ];
    (0..=MAX_FRACTION).map(exact).chain(whole).collect()
}

/// A function without arguments whose value is constant for the session's statement.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Constant {
    name: String,
    aliases: Vec<String>,
    value: ScalarValue,
    signature: Signature,
}

impl Constant {
    fn new(names: &[&str], value: ScalarValue) -> Constant {
        Constant {
            name: names.first().copied().unwrap_or_default().to_owned(),
            aliases: names.iter().skip(1).map(|name| (*name).to_owned()).collect(),
            value,
            signature: Signature::nullary(Volatility::Stable),
        }
    }
}

impl ScalarUDFImpl for Constant {
    fn name(&self) -> &str {
        &self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.value.data_type())
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(ColumnarValue::Scalar(self.value.clone()))
    }
}

/// Division as in MySQL.
#[derive(Debug)]
pub(crate) struct Division;

impl ExprPlanner for Division {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let op = match &expr.op {
            BinaryOperator::Divide | BinaryOperator::MyIntegerDivide => Operator::Divide,
            BinaryOperator::Modulo => Operator::Modulo,
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let whole = |side: &Expr| side.get_type(schema).is_ok_and(|kind| kind.is_integer());
        let (left, right) = if expr.op == BinaryOperator::Divide && whole(&expr.left) && whole(&expr.right) {
            (cast(expr.left, DataType::Float64), cast(expr.right, DataType::Float64))
        } else {
            (expr.left, expr.right)
        };
        let right = if is_nonzero_literal(&right) { right } else { null_for_zero(right)? };
        let result = Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)));
        let cut = expr.op == BinaryOperator::MyIntegerDivide;
        Ok(PlannerResult::Planned(if cut { cast(result, DataType::Int64) } else { result }))
    }
}

/// Whether `expr` is a non-zero, non-NULL literal.
fn is_nonzero_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(value, _) => {
            !value.is_null() && ScalarValue::new_zero(&value.data_type()).is_ok_and(|zero| zero != *value)
        }
        Expr::Cast(inner) => is_nonzero_literal(&inner.expr),
        _ => false,
    }
}

fn null_for_zero(expr: Expr) -> Result<Expr> {
    when(expr.clone().eq(lit(0_i64)), lit(ScalarValue::Null)).otherwise(expr)
}

/// Resolves `@@name` and `@name`.
#[derive(Debug)]
pub(crate) struct Variables {
    pub(crate) values: Arc<BTreeMap<String, String>>,
    /// Whether these are user variables (`@name`), for which an unknown name gives NULL.
    pub(crate) of_user: bool,
}

impl Variables {
    fn find(&self, names: &[String]) -> Option<&String> {
        let name = names.last()?.trim_start_matches('@').to_ascii_lowercase();
        let key = if self.of_user { format!("@{name}") } else { name };
        self.values.get(&key)
    }
}

impl VarProvider for Variables {
    fn get_value(&self, names: Vec<String>) -> Result<ScalarValue> {
        match self.find(&names) {
            Some(value) => {
                Ok(value.parse::<i64>().map_or_else(|_| ScalarValue::from(value.clone()), ScalarValue::from))
            }
            None if self.of_user => Ok(ScalarValue::Utf8(None)),
            None => {
                let name = names.last().map_or("", |name| name.trim_start_matches('@'));
                let error = Error::invalid(format!("Unknown system variable '{name}'"));
                Err(to_engine(error.numbered(coffer_fe_meta::error::number::UNKNOWN_VARIABLE)))
            }
        }
    }

    fn get_type(&self, names: &[String]) -> Option<DataType> {
        let whole = self.find(names).is_some_and(|value| value.parse::<i64>().is_ok());
        Some(if whole { DataType::Int64 } else { DataType::Utf8 })
    }
}
