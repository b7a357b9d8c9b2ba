//! `date_format(time, format)` and `str_to_date(text, format)` with MySQL's format specifiers, which differ from
//! DataFusion's. No I/O.
//!
//! A time outside the years 0000 to 9999 gives NULL, and so does text that does not match the format.

use super::times::shaped;
use coffer_table::date_format::{format, parse_prefix};
use datafusion::arrow::array::{AsArray, StringArray, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::{DataType, TimeUnit, TimestampMicrosecondType};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility};
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DateFormat {
    signature: Signature,
}

impl DateFormat {
    pub(crate) fn new() -> DateFormat {
        DateFormat { signature: Signature::user_defined(Volatility::Immutable) }
    }
}

impl ScalarUDFImpl for DateFormat {
    fn name(&self) -> &'static str {
        "date_format"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let [time, _] = types else { return plan_err!("date_format() takes two arguments, {} given", types.len()) };
        let text = matches!(time, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Null);
        if !text && !time.is_primitive() {
            return plan_err!("date_format() takes a date or time first, not {time}");
        }
        Ok(vec![DataType::Timestamp(TimeUnit::Microsecond, None), DataType::Utf8])
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [times, formats] = &arrays[..] else {
            return internal_err!("date_format() with {} arguments", arrays.len());
        };
        let (times, formats) = (times.as_primitive::<TimestampMicrosecondType>(), formats.as_string::<i32>());
        let pairs = times.iter().zip(formats.iter());
        let texts: StringArray = pairs.map(|(time, form)| format(time?, form?)).collect();
        Ok(ColumnarValue::Array(Arc::new(texts)))
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct StrToDate {
    signature: Signature,
}

impl StrToDate {
    pub(crate) fn new() -> StrToDate {
        StrToDate { signature: Signature::user_defined(Volatility::Immutable) }
    }
}

impl ScalarUDFImpl for StrToDate {
    fn name(&self) -> &'static str {
        "str_to_date"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Timestamp(TimeUnit::Microsecond, None))
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match types.len() {
            2 => Ok(vec![DataType::Utf8; 2]),
            given => plan_err!("str_to_date() takes two arguments, {given} given"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [texts, forms] = &arrays[..] else {
            return internal_err!("str_to_date() with {} arguments", arrays.len());
        };
        let pairs = texts.as_string::<i32>().iter().zip(forms.as_string::<i32>().iter());
        let times: TimestampMicrosecondArray = pairs.map(|(text, form)| parse_prefix(text?, form?)).collect();
        shaped(&args.args, Arc::new(times))
    }
}
