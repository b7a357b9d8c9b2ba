//! Scalar functions defined declaratively by a name, parameter types and a kernel. Arguments are converted to the
//! parameter types by MySQL's rules before the kernel runs. No I/O.

use super::times::shaped;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use std::hash::{Hash, Hasher};
use std::ops::RangeInclusive;

/// The type in which a kernel receives an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parameter {
    /// Passed as Utf8.
    Text,
    /// Passed as Binary: the bytes of a binary value, or of any other value's text.
    Bytes,
    /// Passed as Binary for a binary value, otherwise as Utf8.
    TextOrBytes,
    /// Passed as Int64.
    Integer,
    /// Passed as Float64.
    Double,
    Any,
}

impl Parameter {
    fn data_type(self, given: &DataType) -> DataType {
        match self {
            Parameter::Bytes => DataType::Binary,
            Parameter::TextOrBytes if given.is_binary() => DataType::Binary,
            Parameter::Text | Parameter::TextOrBytes => DataType::Utf8,
            Parameter::Integer => DataType::Int64,
            Parameter::Double => DataType::Float64,
            Parameter::Any => given.clone(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    /// Parameter types. The last one repeats for further arguments.
    pub(crate) parameters: &'static [Parameter],
    pub(crate) arity: RangeInclusive<usize>,
    pub(crate) returns: fn(&[DataType]) -> DataType,
    /// The implementation. It receives arrays of equal length.
    pub(crate) kernel: fn(&[ArrayRef]) -> Result<ArrayRef>,
}

impl Definition {
    pub(crate) fn parameter(&self, position: usize) -> Parameter {
        self.parameters.get(position).or(self.parameters.last()).copied().unwrap_or(Parameter::Any)
    }

    pub(crate) fn function(&'static self) -> ScalarUDF {
        ScalarUDF::from(DefinedFunction { definition: self, signature: Signature::user_defined(Volatility::Immutable) })
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Definition) -> bool {
        self.name == other.name
    }
}

impl Eq for Definition {}

impl Hash for Definition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DefinedFunction {
    definition: &'static Definition,
    signature: Signature,
}

impl ScalarUDFImpl for DefinedFunction {
    fn name(&self) -> &str {
        self.definition.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok((self.definition.returns)(types))
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if !self.definition.arity.contains(&types.len()) {
            return plan_err!("{}() does not take {} arguments", self.name(), types.len());
        }
        Ok(types.iter().enumerate().map(|(at, given)| self.definition.parameter(at).data_type(given)).collect())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        shaped(&args.args, (self.definition.kernel)(&ColumnarValue::values_to_arrays(&args.args)?)?)
    }
}
