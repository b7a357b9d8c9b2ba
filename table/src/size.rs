//! The size of values, independent of how Arrow buffers are shared or sliced.

use arrow::array::{Array, AsArray};
use arrow::datatypes::DataType;

/// The size of a column's values in bytes. It depends only on the values, so that all replicas split their files at the
/// same rows.
pub fn value_bytes(array: &dyn Array) -> usize {
    let rows = array.len();
    let span = |offsets: &[i32]| (offsets[0] as usize, (offsets[rows] - offsets[0]) as usize);
    let members = |values: &dyn Array, (start, length)| rows * 4 + value_bytes(&values.slice(start, length));
    match array.data_type() {
        DataType::Utf8 => rows * 4 + span(array.as_string::<i32>().value_offsets()).1,
        DataType::Binary => rows * 4 + span(array.as_binary::<i32>().value_offsets()).1,
        DataType::List(_) => members(array.as_list::<i32>().values(), span(array.as_list::<i32>().value_offsets())),
        DataType::Map(..) => members(array.as_map().entries(), span(array.as_map().value_offsets())),
        DataType::Struct(_) => array.as_struct().columns().iter().map(|field| value_bytes(field)).sum(),
        other => rows * other.primitive_width().unwrap_or(1),
    }
}
