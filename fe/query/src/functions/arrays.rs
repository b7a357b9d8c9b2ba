//! Array functions whose name means something else in DataFusion than in Doris. Pure.

use super::nested::index;
use super::scalar::Definition;
use super::scalar::Parameter::{Any, Integer};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Decimal128Array, Float64Array, ListArray, UInt64Array, make_comparator,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{SortOptions, cast, cast_with_options, sum, sum_checked, take};
use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Float64Type, Int64Type};
use datafusion::common::format::DEFAULT_CAST_OPTIONS;
use datafusion::common::{Result, exec_err};
use std::ops::Range;
use std::sync::Arc;

pub(crate) static FUNCTIONS: [Definition; 3] = [
    Definition {
        name: "array_compact",
        parameters: &[Any],
        arity: 1..=1,
        returns: |types| types[0].clone(),
        kernel: compact,
    },
    Definition {
        name: "array_slice",
        parameters: &[Any, Integer],
        arity: 2..=3,
        returns: |types| types[0].clone(),
        kernel: slice,
    },
    Definition {
        name: "array_sum",
        parameters: &[Any],
        arity: 1..=1,
        returns: |types| sum_type(&types[0]),
        kernel: total,
    },
];

/// Keeps some elements of each array. `choose` takes a row and the indexes of its elements, and returns `None` for NULL.
fn select<I: Iterator<Item = usize>>(
    arrays: &ArrayRef,
    choose: impl Fn(usize, Range<usize>) -> Option<I>,
) -> Result<ArrayRef> {
    let (field, lists) = match arrays.data_type() {
        DataType::List(field) => (Arc::clone(field), arrays.as_list::<i32>()),
        DataType::Null => return Ok(Arc::clone(arrays)),
        other => return exec_err!("array_slice() and array_compact() take an ARRAY, not {other}: cast the value"),
    };
    let (mut indexes, mut offsets, mut valid) = (Vec::new(), vec![0], Vec::new());
    for (row, ends) in lists.value_offsets().windows(2).enumerate() {
        let chosen = choose(row, ends[0] as usize..ends[1] as usize).filter(|_| lists.is_valid(row));
        valid.push(chosen.is_some());
        indexes.extend(chosen.into_iter().flatten().map(|at| at as u64));
        offsets.push(indexes.len() as i32);
    }
    let values = take(lists.values(), &UInt64Array::from(indexes), None)?;
    Ok(Arc::new(ListArray::try_new(field, OffsetBuffer::new(offsets.into()), values, Some(valid.into()))?))
}

/// Removes each element that equals the one before it.
fn compact(args: &[ArrayRef]) -> Result<ArrayRef> {
    let elements = args[0].as_list_opt::<i32>().map_or(&args[0], ListArray::values);
    let compare = &make_comparator(elements, elements, SortOptions::default())?;
    select(&args[0], |_, all| Some(all.clone().filter(move |at| *at == all.start || compare(at - 1, *at).is_ne())))
}

/// `array_slice(array, start[, length])`.
fn slice(args: &[ArrayRef]) -> Result<ArrayRef> {
    select(&args[0], |row, all| {
        let number = |values: &ArrayRef| values.is_valid(row).then(|| values.as_primitive::<Int64Type>().value(row));
        let skipped = index(number(&args[1])?, all.len()).unwrap_or(all.len());
        Some(all.skip(skipped).take(usize::try_from(args.get(2).map_or(Some(i64::MAX), number)?).unwrap_or(0)))
    })
}

fn sum_type(array: &DataType) -> DataType {
    let DataType::List(element) = array else { return DataType::Float64 };
    match element.data_type() {
        DataType::Decimal128(_, scale) => DataType::Decimal128(DECIMAL128_MAX_PRECISION, *scale),
        kind if kind.is_integer() => DataType::Int64,
        _ => DataType::Float64,
    }
}

fn total(args: &[ArrayRef]) -> Result<ArrayRef> {
    let result = sum_type(args[0].data_type());
    let wide = if result.is_integer() { DataType::Decimal128(DECIMAL128_MAX_PRECISION, 0) } else { result.clone() };
    let lists = cast(&args[0], &DataType::new_list(wide.clone(), true))?;
    let lists = lists.as_list::<i32>().iter();
    if result.is_floating() {
        return Ok(Arc::new(lists.map(|list| sum(list?.as_primitive::<Float64Type>())).collect::<Float64Array>()));
    }
    let sums = lists.map(|list| list.map_or(Ok(None), |list| sum_checked(list.as_primitive::<Decimal128Type>())));
    let sums = sums.collect::<Result<Decimal128Array, _>>()?.with_data_type(wide);
    Ok(cast_with_options(&sums, &result, &DEFAULT_CAST_OPTIONS)?)
}
