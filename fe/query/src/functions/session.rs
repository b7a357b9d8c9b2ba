//! Functions and system variables whose values come from the session.

use super::date_format::{DateFormat, StrToDate};
use super::{
    branches, casts, clocks, date_parts, definitions, json, nested, numbers, rounding, strings, times, user_variables,
};
use crate::Caller;
use crate::convert::{MAX_FRACTION, resolution};
use crate::errors::to_engine;
use crate::zone::{to_local, zone};
use coffer_fe_meta::account::AccountName;
use coffer_stdx::Error;
use coffer_table::calendar::DAY_US;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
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
        user_variables::function(Arc::clone(&caller.variables)),
    ];
    functions.extend(casts::functions().chain(branches::functions()).chain(date_parts::functions()));
    let zone = caller.variables.get("time_zone").map_or("UTC", String::as_str);
    functions.extend(clock(now, zone));
    functions.extend(times::functions(zone));
    functions.extend(clocks::functions());
    functions.extend(strings::functions());
    functions.extend(numbers::functions().chain(rounding::functions()));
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

/// Resolves `@@name`.
#[derive(Debug)]
pub(crate) struct Variables {
    pub(crate) values: Arc<BTreeMap<String, String>>,
}

impl Variables {
    fn find(&self, names: &[String]) -> Option<&String> {
        self.values.get(&names.last()?.trim_start_matches('@').to_ascii_lowercase())
    }
}

impl VarProvider for Variables {
    fn get_value(&self, names: Vec<String>) -> Result<ScalarValue> {
        match self.find(&names) {
            Some(value) => {
                Ok(value.parse::<i64>().map_or_else(|_| ScalarValue::from(value.clone()), ScalarValue::from))
            }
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
