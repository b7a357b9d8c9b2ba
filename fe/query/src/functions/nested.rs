//! Access to the parts of ARRAY, MAP, STRUCT and JSON values: `element_at`, which subscripts and `s.field` become,
//! `array_size` and `join_elements`. Pure.

use super::json_values;
use super::scalar::Definition;
use super::scalar::Parameter::{Any, Text};
use super::times::shaped;
use crate::convert::to_text;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Int64Array, MapArray, StringArray, UInt64Array, make_comparator, new_null_array,
};
use datafusion::arrow::compute::{SortOptions, cast, is_null, nullif, take};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields, Int64Type};
use datafusion::common::{Column, Result, ScalarValue, TableReference, exec_err, internal_err, plan_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use std::sync::Arc;

/// The functions other than [`element_at`].
pub(crate) static FUNCTIONS: [Definition; 2] = [
    Definition { name: "array_size", parameters: &[Any], arity: 1..=1, returns: |_| DataType::Int64, kernel: size },
    Definition {
        name: "join_elements",
        parameters: &[Any, Text],
        arity: 2..=3,
        returns: |_| DataType::Utf8,
        kernel: join,
    },
];

/// Joins the text of an array's non-NULL elements with a separator.
pub(crate) fn join_elements(array: Expr, separator: Expr) -> Expr {
    FUNCTIONS[1].function().call(vec![array, separator])
}

fn join(args: &[ArrayRef]) -> Result<ArrayRef> {
    if args[0].data_type().is_null() {
        return Ok(new_null_array(&DataType::Utf8, args[0].len()));
    }
    // The optional third argument stands for NULL elements.
    let mut fillers = args.get(2).into_iter().flat_map(AsArray::as_string::<i32>);
    let Some(lists) = args[0].as_list_opt::<i32>() else {
        return exec_err!("only the elements of an ARRAY can be joined");
    };
    let joined = lists.iter().zip(args[1].as_string::<i32>()).map(|(elements, separator)| {
        let filler = fillers.next().flatten();
        let Some((elements, separator)) = elements.zip(separator) else { return Ok(None) };
        Ok(Some(
            leaf_texts(&elements)?
                .iter()
                .filter_map(|text| text.as_deref().or(filler))
                .collect::<Vec<_>>()
                .join(separator),
        ))
    });
    Ok(Arc::new(joined.collect::<Result<StringArray>>()?))
}

/// The texts of an array's elements, with nested arrays flattened.
fn leaf_texts(elements: &ArrayRef) -> Result<Vec<Option<String>>> {
    Ok(match elements.as_list_opt::<i32>() {
        Some(lists) => lists.iter().flatten().map(|list| leaf_texts(&list)).collect::<Result<Vec<_>>>()?.concat(),
        None => to_text(elements, None)?.iter().map(|text| text.map(str::to_owned)).collect(),
    })
}

fn size(args: &[ArrayRef]) -> Result<ArrayRef> {
    let values = &args[0];
    let offsets = match values.data_type() {
        DataType::Null => return Ok(new_null_array(&DataType::Int64, values.len())),
        DataType::List(_) => values.as_list::<i32>().offsets(),
        DataType::Map(..) => values.as_map().offsets(),
        other => return exec_err!("size() takes an ARRAY or a MAP, not {other}: use length() or json_length()"),
    };
    Ok(Arc::new(Int64Array::new(offsets.lengths().map(|length| length as i64).collect(), values.nulls().cloned())))
}

pub(crate) fn element_at() -> ScalarUDF {
    ScalarUDF::from(ElementAt { signature: Signature::user_defined(Volatility::Immutable) })
}

/// Plans `column.field` as [`element_at`], which ignores the case of field names.
#[derive(Debug)]
pub(crate) struct FieldAccess;

impl ExprPlanner for FieldAccess {
    fn plan_compound_identifier(
        &self,
        field: &Field,
        qualifier: Option<&TableReference>,
        names: &[String],
    ) -> Result<PlannerResult<Vec<Expr>>> {
        // Handle only nested columns: if `a` is text, `a.b` is more likely a mistyped table alias than a JSON member.
        if !field.data_type().is_nested() {
            return Ok(PlannerResult::Original(Vec::new()));
        }
        let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
        Ok(PlannerResult::Planned(names.iter().fold(column, |value, name| element_at().call(vec![value, lit(name)]))))
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ElementAt {
    signature: Signature,
}

impl ScalarUDFImpl for ElementAt {
    fn name(&self) -> &'static str {
        "element_at"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let [container, key] = types else { return plan_err!("element_at() does not take {} arguments", types.len()) };
        Ok(match container {
            DataType::List(_) => vec![container.clone(), DataType::Int64],
            DataType::Null | DataType::Map(..) | DataType::Struct(_) => types.to_vec(),
            _ if container.is_string() && key.is_numeric() => vec![DataType::Utf8, DataType::Int64],
            _ if container.is_string() => vec![DataType::Utf8; 2],
            _ => return plan_err!("a subscript needs an ARRAY, MAP, STRUCT, JSON or VARIANT value, not {container}"),
        })
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type of element_at() depends on its arguments")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let kind = match args.arg_fields[0].data_type() {
            DataType::List(element) => element.data_type(),
            DataType::Map(entries, _) => match entries.data_type() {
                DataType::Struct(pair) => pair[1].data_type(),
                other => return internal_err!("a map with entries of type {other}"),
            },
            DataType::Struct(fields) => fields[field_index(fields, args.scalar_arguments[1])?].data_type(),
            other => other,
        };
        Ok(Arc::new(Field::new(self.name(), kind.clone(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let (containers, keys) = (&arrays[0], &arrays[1]);
        let elements = match containers.data_type() {
            _ if containers.is_empty() => new_null_array(args.return_type(), 0),
            DataType::List(_) => list_elements(containers, keys)?,
            DataType::Map(..) => map_values(containers.as_map(), keys)?,
            DataType::Struct(fields) => {
                let at = field_index(fields, Some(&ScalarValue::try_from_array(keys, 0)?))?;
                let column = containers.as_struct().column(at);
                if column.data_type().is_null() { Arc::clone(column) } else { nullif(column, &is_null(containers)?)? }
            }
            DataType::Utf8 => Arc::new(json_elements(containers.as_string(), keys)),
            _ => new_null_array(args.return_type(), containers.len()),
        };
        shaped(&args.args, elements)
    }
}

/// The index for a position that counts from 1, or from the end if it is negative.
pub(super) fn index(position: i64, length: usize) -> Option<usize> {
    let distance = usize::try_from(position.unsigned_abs()).ok().filter(|distance| (1..=length).contains(distance))?;
    Some(if position > 0 { distance - 1 } else { length - distance })
}

fn field_index(fields: &Fields, key: Option<&ScalarValue>) -> Result<usize> {
    let Some(key) = key else { return plan_err!("select the field of a STRUCT with a literal name or position") };
    let names: Vec<&str> = fields.iter().map(|field| field.name().as_str()).collect();
    let found = match key {
        ScalarValue::Int64(Some(position)) => index(*position, names.len()),
        _ => key.try_as_str().flatten().and_then(|wanted| {
            let exact = names.iter().position(|name| *name == wanted);
            exact.or_else(|| names.iter().position(|name| name.eq_ignore_ascii_case(wanted)))
        }),
    };
    found.map_or_else(|| plan_err!("the STRUCT has no field '{key}': its fields are {}", names.join(", ")), Ok)
}

fn list_elements(lists: &ArrayRef, positions: &ArrayRef) -> Result<ArrayRef> {
    let lists = lists.as_list::<i32>();
    let indexes = positions.as_primitive::<Int64Type>().iter().enumerate().map(|(row, position)| {
        let at = index(position.filter(|_| lists.is_valid(row))?, lists.value_length(row) as usize)?;
        Some(lists.value_offsets()[row] as u64 + at as u64)
    });
    Ok(take(lists.values(), &indexes.collect::<UInt64Array>(), None)?)
}

fn map_values(maps: &MapArray, wanted: &ArrayRef) -> Result<ArrayRef> {
    let (stored, given) = (maps.key_type(), wanted.data_type());
    let (keys, wanted): (ArrayRef, ArrayRef) = match comparison_coercion(stored, given) {
        _ if stored.is_string() => (Arc::new(to_text(maps.keys(), None)?), Arc::new(to_text(wanted, None)?)),
        Some(common) if !given.is_string() => (cast(maps.keys(), &common)?, cast(wanted, &common)?),
        _ => (Arc::clone(maps.keys()), cast(wanted, stored)?),
    };
    let compare = make_comparator(&keys, &wanted, SortOptions::default())?;
    let indexes = maps.value_offsets().windows(2).enumerate().map(|(row, ends)| {
        let mut entries = (maps.is_valid(row) && wanted.is_valid(row)).then_some(ends[0] as usize..ends[1] as usize)?;
        entries.find(|entry| compare(*entry, row).is_eq()).map(|entry| entry as u64)
    });
    Ok(take(maps.values(), &indexes.collect::<UInt64Array>(), None)?)
}

fn json_elements(documents: &StringArray, keys: &ArrayRef) -> StringArray {
    match keys.as_primitive_opt::<Int64Type>() {
        Some(positions) => {
            let rows = documents.iter().zip(positions);
            rows.map(|(document, position)| json_values::element(document?, |length| index(position?, length)))
                .collect()
        }
        None => {
            let rows = documents.iter().zip(keys.as_string::<i32>());
            rows.map(|(document, name)| json_values::member(document?, name?)).collect()
        }
    }
}
