//! Parts of dates and times: `year(t)` and the like, `week` and `yearweek`, and the units of EXTRACT. Pure.

use super::clocks::{Moment, moments};
use super::times::shaped;
use crate::convert::DATETIME;
use coffer_table::calendar::{DAY_US, date_of};
use coffer_table::date_format::week;
use datafusion::arrow::array::{AsArray, Int64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type, TimeUnit};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

const FIELDS: [&str; 7] = ["year", "month", "day", "hour", "minute", "second", "microsecond"];
const DAY: usize = 2;
const MICROSECOND: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Unit {
    /// The concatenated digits of a range of [`FIELDS`], from first to last index, as in `DAY_SECOND`.
    Fields(usize, usize),
    Quarter,
    Week,
    YearWeek,
}

fn units() -> impl Iterator<Item = (String, Unit)> {
    let single = (0..FIELDS.len()).map(|at| (FIELDS[at].to_owned(), Unit::Fields(at, at)));
    let pairs = (DAY..MICROSECOND).flat_map(|first| (first + 1..=MICROSECOND).map(move |last| (first, last)));
    let combined = pairs
        .chain([(0, 1)])
        .map(|(first, last)| (format!("{}_{}", FIELDS[first], FIELDS[last]), Unit::Fields(first, last)));
    let others = [("quarter", Unit::Quarter), ("week", Unit::Week), ("yearweek", Unit::YearWeek)];
    single.chain(combined).chain(others.map(|(name, unit)| (name.to_owned(), unit)))
}

pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    units().map(|(name, unit)| function(name, unit))
}

/// Whether `name` is a unit with an extraction function.
pub(crate) fn is_unit(name: &str) -> bool {
    units().any(|(known, _)| known == name)
}

pub(crate) fn microsecond(time: Expr) -> Expr {
    function(FIELDS[MICROSECOND].to_owned(), Unit::Fields(MICROSECOND, MICROSECOND)).call(vec![time])
}

fn function(name: String, unit: Unit) -> ScalarUDF {
    ScalarUDF::from(Part { name, unit, signature: Signature::user_defined(Volatility::Immutable) })
}

impl Unit {
    fn needs_date(self) -> bool {
        !matches!(self, Unit::Fields(first, _) if first > DAY)
    }

    fn of(self, moment: Moment, week_mode: u8) -> Option<i64> {
        let (days, time) = match moment {
            Moment::Date(micros) => (i32::try_from(micros.div_euclid(DAY_US)).ok()?, micros.rem_euclid(DAY_US)),
            Moment::Time(micros) => (0, micros.checked_abs()?),
        };
        let ((year, month, day), seconds) = (date_of(days), time / 1_000_000);
        let fields =
            [year.into(), month.into(), day.into(), seconds / 3_600, seconds / 60 % 60, seconds % 60, time % 1_000_000];
        Some(match self {
            Unit::Fields(first, last) => (first..=last)
                .fold(0, |digits, at| digits * if at == MICROSECOND { 1_000_000 } else { 100 } + fields[at]),
            Unit::Quarter => month.div_ceil(3).into(),
            Unit::Week => week(days, week_mode)?.1.into(),
            Unit::YearWeek => week(days, week_mode | 2).map(|(year, week)| year * 100 + week)?.into(),
        })
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Part {
    name: String,
    unit: Unit,
    signature: Signature,
}

impl ScalarUDFImpl for Part {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(match self.unit {
            Unit::Fields(first, last) if first != last => DataType::Int64,
            Unit::Week => DataType::Int64,
            _ => DataType::Int32,
        })
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let time = |kind: &DataType| match kind {
            DataType::Date32 => DataType::Date32,
            DataType::Time32(_) | DataType::Time64(_) if !self.unit.needs_date() => {
                DataType::Time64(TimeUnit::Microsecond)
            }
            DataType::Duration(_) if !self.unit.needs_date() => DataType::Duration(TimeUnit::Microsecond),
            _ if self.unit.needs_date() || kind.is_temporal() => DATETIME,
            _ => DataType::Utf8,
        };
        match (self.unit, types) {
            (_, [kind]) => Ok(vec![time(kind)]),
            (Unit::Week | Unit::YearWeek, [kind, _]) => Ok(vec![time(kind), DataType::Int64]),
            _ => plan_err!("{}() does not take {} arguments", self.name, types.len()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let mut modes = arrays.get(1).into_iter().flat_map(|modes| modes.as_primitive::<Int64Type>());
        let parts = moments(&arrays[0])?.into_iter().map(|moment| {
            let mode = modes.next().unwrap_or(Some(0))?;
            self.unit.of(moment?, (mode & 7) as u8)
        });
        shaped(&args.args, cast(&parts.collect::<Int64Array>(), args.return_type())?)
    }
}
