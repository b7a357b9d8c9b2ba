//! Typed user variables. No I/O.
//!
//! A session keeps its variables as a map of strings, which is also sent to the leader and to workers. `@name` maps to
//! the value as text, and `type:@name` to its type. A value without a type is an integer if it looks like one, and
//! otherwise text. A missing variable is NULL.

use crate::column_types::{column_type, parse};
use crate::convert::{to_text, written_fraction};
use crate::encode::{FRACTION, declared_fraction};
use crate::errors::from_engine;
use coffer_table::ColumnType;
use datafusion::arrow::array::{ArrayRef, AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The function that `@name` is rewritten to. Its argument is the name.
pub(crate) const FUNCTION: &str = "user_variable";
const TYPE_PREFIX: &str = "type:";

/// The value of a user variable. The default is NULL.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UserValue {
    /// Hexadecimal for a binary value.
    text: Option<String>,
    kind: Option<ColumnType>,
}

impl UserValue {
    pub fn string(text: String) -> UserValue {
        UserValue { text: Some(text), kind: Some(ColumnType::String) }
    }

    /// The value of a system variable, which has no declared type.
    pub fn setting(text: String) -> UserValue {
        UserValue { text: Some(text), kind: None }
    }

    /// The first value of a result column.
    pub fn first_of(values: &ArrayRef, field: &Field) -> coffer_stdx::Result<UserValue> {
        let text = first_text(values, field).map_err(|error| from_engine(&error))?;
        let kind = text.as_deref().map(|text| column_type(values.data_type(), written_fraction(text)));
        Ok(UserValue { text, kind })
    }

    /// The size of the value in bytes.
    pub fn bytes(&self) -> usize {
        let stored = self.text.as_ref().map_or(0, String::len);
        if matches!(self.kind, Some(ColumnType::Binary { .. })) { stored / 2 } else { stored }
    }

    /// Stores the value among a session's variables. `name` is in lower case and starts with `@`.
    pub fn store(self, name: &str, variables: &mut BTreeMap<String, String>) {
        let kind = self.kind.map(|kind| serde_json::json!(kind).to_string());
        for (key, value) in [(name.to_owned(), self.text), (format!("{TYPE_PREFIX}{name}"), kind)] {
            match value {
                Some(value) => variables.insert(key, value),
                None => variables.remove(&key),
            };
        }
    }

    /// Whether this key of a session's variables holds a type instead of a variable.
    pub fn is_type_key(key: &str) -> bool {
        key.starts_with(TYPE_PREFIX)
    }

    fn load(name: &str, variables: &BTreeMap<String, String>) -> UserValue {
        let kind = variables.get(&format!("{TYPE_PREFIX}{name}")).and_then(|kind| serde_json::from_str(kind).ok());
        UserValue { text: variables.get(name).cloned(), kind }
    }

    fn scalar(&self) -> Result<ScalarValue> {
        let Some(text) = self.text.as_deref() else { return Ok(ScalarValue::Null) };
        match self.kind {
            None => Ok(text.parse::<i64>().map_or_else(|_| text.into(), ScalarValue::from)),
            Some(ColumnType::String) => Ok(text.into()),
            Some(ColumnType::Binary { .. }) => Ok(ScalarValue::Binary(hex::decode(text).ok())),
            Some(kind) => ScalarValue::try_from_array(&parse(&StringArray::from(vec![text]), kind, true)?, 0),
        }
    }
}

fn first_text(values: &ArrayRef, field: &Field) -> Result<Option<String>> {
    Ok(if values.data_type().is_binary() {
        cast(values, &DataType::Binary)?.as_binary::<i32>().iter().next().flatten().map(hex::encode)
    } else {
        to_text(values, declared_fraction(field))?.iter().next().flatten().map(str::to_owned)
    })
}

pub(crate) fn function(variables: Arc<BTreeMap<String, String>>) -> ScalarUDF {
    ScalarUDF::from(Read { variables, signature: Signature::any(1, Volatility::Stable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Read {
    variables: Arc<BTreeMap<String, String>>,
    signature: Signature,
}

impl Read {
    fn value(&self, name: Option<&ScalarValue>) -> Result<UserValue> {
        match name.and_then(|name| name.try_as_str()?) {
            Some(name) => Ok(UserValue::load(&name.to_ascii_lowercase(), &self.variables)),
            None => plan_err!("{FUNCTION}() is internal: write @name"),
        }
    }
}

impl ScalarUDFImpl for Read {
    fn name(&self) -> &str {
        FUNCTION
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(args.iter().filter_map(Expr::as_literal).map(ToString::to_string).collect())
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type of a user variable depends on its name")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let value = self.value(args.scalar_arguments[0])?;
        let mut field = Field::new(FUNCTION, value.scalar()?.data_type(), true);
        if let Some(ColumnType::DateTime { scale }) = value.kind {
            field.set_metadata([(FRACTION.to_owned(), scale.to_string())].into());
        }
        Ok(Arc::new(field))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let name = ScalarValue::try_from_array(&args.args[0].to_array(1)?, 0)?;
        self.value(Some(&name))?.scalar().map(ColumnarValue::Scalar)
    }
}
