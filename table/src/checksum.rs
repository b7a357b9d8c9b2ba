//! The order-independent checksum of a column or of whole rows, for SQL's `checksum()` and ADMIN CHECKSUM TABLE.
//!
//! The checksum is the sum, modulo 2^64, of one 64-bit hash per row, and 0 for no rows. With one column, a row's hash
//! is the value's hash. With several, the hashes are chained, so that values swapped between rows change the result.
//!
//! A value's hash is XXH64 of its canonical form, seeded by its class. It does not depend on the storage width: 1 as
//! TINYINT and 1 as LARGEINT hash the same.
//!
//! | class | seed | canonical form |
//! |---|---|---|
//! | NULL | 0 | no bytes |
//! | integers, booleans, decimals | 1 | unscaled value as 16 bytes little endian, then the scale as one byte, after removing trailing fractional zeros |
//! | floating point | 2 | the double as 8 bytes little endian; -0 is 0, and all NaNs are equal |
//! | dates | 3 | days since 1970-01-01 as 4 bytes little endian |
//! | times | 4 | microseconds since 1970-01-01 as 8 bytes little endian |
//! | text and bytes | 5 | the bytes |
//! | arrays, maps, structs | 6 | the text that a client sees |
//! | anything else | 6 | its printed form |
//!
//! It is meant for comparing tables before and after a backup, and does not resist deliberate collisions.

use crate::nested;
use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, PrimitiveArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Date32Type, Decimal64Type, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
    Int64Type, TimeUnit, TimestampMicrosecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use twox_hash::XxHash64;

const NULL: u64 = 0;
const NUMBER: u64 = 1;
const FLOAT: u64 = 2;
const DATE: u64 = 3;
const TIME: u64 = 4;
const TEXT: u64 = 5;
const OTHER: u64 = 6;

/// The number and the checksums of some rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sums {
    /// The number of rows.
    pub rows: u64,
    /// The checksum of whole rows.
    pub of_rows: u64,
    /// The checksum of each column.
    pub columns: Vec<u64>,
}

impl Sums {
    /// The sums of no rows with this many columns.
    pub fn new(columns: usize) -> Sums {
        Sums { columns: vec![0; columns], ..Sums::default() }
    }

    /// The sums of a batch. `of_rows` covers its first `row_columns` columns.
    pub fn of(batch: &RecordBatch, row_columns: usize) -> Result<Sums, ArrowError> {
        Sums::of_columns(batch.columns(), batch.num_rows(), row_columns)
    }

    fn of_columns(columns: &[ArrayRef], rows: usize, row_columns: usize) -> Result<Sums, ArrowError> {
        let (mut sums, mut row_hashes) = (Sums { rows: rows as u64, ..Sums::default() }, Vec::new());
        for (position, column) in columns.iter().enumerate() {
            let mut hashes = Vec::with_capacity(rows);
            each_hash(column, &mut |_, hash| hashes.push(hash))?;
            sums.columns.push(total(&hashes));
            match position {
                _ if position >= row_columns => {}
                0 => row_hashes = hashes,
                _ => {
                    for (row, hash) in row_hashes.iter_mut().zip(hashes) {
                        *row = XxHash64::oneshot(*row, &hash.to_le_bytes());
                    }
                }
            }
        }
        Ok(Sums { of_rows: total(&row_hashes), ..sums })
    }

    /// Adds further rows with the same columns.
    pub fn add(&mut self, more: &Sums) {
        (self.rows, self.of_rows) = (self.rows.saturating_add(more.rows), self.of_rows.wrapping_add(more.of_rows));
        for (sum, more) in self.columns.iter_mut().zip(&more.columns) {
            *sum = sum.wrapping_add(*more);
        }
    }
}

/// The checksum of the rows that these columns form.
pub fn of_rows(columns: &[ArrayRef]) -> Result<u64, ArrowError> {
    Ok(Sums::of_columns(columns, columns.first().map_or(0, Array::len), columns.len())?.of_rows)
}

fn total(hashes: &[u64]) -> u64 {
    hashes.iter().copied().fold(0, u64::wrapping_add)
}

/// Calls `each` with the hash of every value, in order.
fn each_hash(array: &ArrayRef, each: &mut impl FnMut(usize, u64)) -> Result<(), ArrowError> {
    match array.data_type() {
        DataType::Null => (0..array.len()).for_each(|row| each(row, null())),
        DataType::Boolean => {
            for (row, value) in array.as_boolean().iter().enumerate() {
                each(row, value.map_or_else(null, |value| number(i128::from(value), 0)));
            }
        }
        DataType::Int8 => numbers::<Int8Type>(array, each),
        DataType::Int16 => numbers::<Int16Type>(array, each),
        DataType::Int32 => numbers::<Int32Type>(array, each),
        DataType::Int64 => numbers::<Int64Type>(array, each),
        DataType::UInt8 => numbers::<UInt8Type>(array, each),
        DataType::UInt16 => numbers::<UInt16Type>(array, each),
        DataType::UInt32 => numbers::<UInt32Type>(array, each),
        DataType::UInt64 => numbers::<UInt64Type>(array, each),
        DataType::Decimal128(_, scale) => {
            let scale = *scale;
            primitives::<Decimal128Type>(array, each, |value| number(value, scale));
        }
        DataType::Decimal64(_, scale) => {
            let scale = *scale;
            primitives::<Decimal64Type>(array, each, |value| small_decimal(value, scale));
        }
        DataType::Float32 => primitives::<Float32Type>(array, each, |value| float(f64::from(value))),
        DataType::Float64 => primitives::<Float64Type>(array, each, float),
        DataType::Date32 => {
            primitives::<Date32Type>(array, each, |days| XxHash64::oneshot(DATE, &days.to_le_bytes()));
        }
        DataType::Timestamp(TimeUnit::Microsecond, None) => {
            primitives::<TimestampMicrosecondType>(array, each, |micros| {
                XxHash64::oneshot(TIME, &micros.to_le_bytes())
            });
        }
        DataType::Timestamp(_, _) => {
            each_hash(&cast(array, &DataType::Timestamp(TimeUnit::Microsecond, None))?, each)?;
        }
        DataType::Utf8 => texts(array.as_string::<i32>().iter(), each),
        DataType::LargeUtf8 => texts(array.as_string::<i64>().iter(), each),
        DataType::Utf8View => texts(array.as_string_view().iter(), each),
        DataType::Binary => texts(array.as_binary::<i32>().iter(), each),
        DataType::LargeBinary => texts(array.as_binary::<i64>().iter(), each),
        DataType::BinaryView => texts(array.as_binary_view().iter(), each),
        // Hash Coffer's text of a nested value: Arrow's lacks quotes, so `["a, b"]` and `["a", "b"]` would collide.
        kind if kind.is_nested() => {
            for row in 0..array.len() {
                let text = array.is_valid(row).then(|| nested::format(array, row));
                each(row, text.map_or_else(null, |text| XxHash64::oneshot(OTHER, text.as_bytes())));
            }
        }
        _ => {
            let formatter = ArrayFormatter::try_new(array, &FormatOptions::default())?;
            for row in 0..array.len() {
                let shown = (!array.is_null(row)).then(|| formatter.value(row).to_string());
                each(row, shown.map_or_else(null, |text| XxHash64::oneshot(OTHER, text.as_bytes())));
            }
        }
    }
    Ok(())
}

fn primitives<T: ArrowPrimitiveType>(
    array: &ArrayRef,
    each: &mut impl FnMut(usize, u64),
    hash: impl Fn(T::Native) -> u64,
) {
    let array: &PrimitiveArray<T> = array.as_primitive::<T>();
    for (row, value) in array.iter().enumerate() {
        each(row, value.map_or_else(null, &hash));
    }
}

fn numbers<T: ArrowPrimitiveType>(array: &ArrayRef, each: &mut impl FnMut(usize, u64))
where
    T::Native: Into<i128>,
{
    primitives::<T>(array, each, |value| number(value.into(), 0));
}

fn texts<V: AsRef<[u8]>>(values: impl Iterator<Item = Option<V>>, each: &mut impl FnMut(usize, u64)) {
    for (row, value) in values.enumerate() {
        each(row, value.map_or_else(null, |value| XxHash64::oneshot(TEXT, value.as_ref())));
    }
}

fn null() -> u64 {
    XxHash64::oneshot(NULL, &[])
}

/// Like [`number`], which has to divide 128-bit values.
fn small_decimal(mut unscaled: i64, mut scale: i8) -> u64 {
    while scale > 0 && unscaled % 10 == 0 {
        unscaled /= 10;
        scale -= 1;
    }
    canonical_number(unscaled.into(), scale)
}

fn number(mut unscaled: i128, mut scale: i8) -> u64 {
    while scale > 0 && unscaled % 10 == 0 {
        unscaled /= 10;
        scale -= 1;
    }
    canonical_number(unscaled, scale)
}

fn canonical_number(unscaled: i128, scale: i8) -> u64 {
    let mut bytes = [0; 17];
    bytes[..16].copy_from_slice(&unscaled.to_le_bytes());
    bytes[16] = scale.to_le_bytes()[0];
    XxHash64::oneshot(NUMBER, &bytes)
}

fn float(value: f64) -> u64 {
    let canonical = if value == 0.0 {
        0.0
    } else if value.is_nan() {
        f64::NAN
    } else {
        value
    };
    XxHash64::oneshot(FLOAT, &canonical.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{
        BooleanArray, Date32Array, Decimal64Array, Decimal128Array, Float32Array, Float64Array, Int8Array, Int64Array,
        StringArray, StringViewArray, TimestampMicrosecondArray,
    };
    use proptest::prelude::*;
    use std::sync::Arc;

    fn checksum(columns: &[ArrayRef]) -> u64 {
        of_rows(columns).unwrap()
    }

    fn column(values: &[Option<i64>]) -> ArrayRef {
        Arc::new(Int64Array::from(values.to_vec()))
    }

    #[test]
    fn known_values_never_change() {
        assert_eq!(checksum(&[column(&[])]), 0);
        assert_eq!(checksum(&[column(&[None])]), XxHash64::oneshot(0, b""));
        assert_eq!(checksum(&[column(&[None])]), 0xef46_db37_51d8_e999);
        let text: ArrayRef = Arc::new(StringArray::from(vec!["coffer"]));
        assert_eq!(checksum(&[text]), XxHash64::oneshot(5, b"coffer"));
    }

    #[test]
    fn the_width_does_not_matter_but_the_value_and_the_class_do() {
        let one: [ArrayRef; 5] = [
            Arc::new(Decimal64Array::from(vec![1_000]).with_precision_and_scale(15, 3).unwrap()),
            Arc::new(Int8Array::from(vec![1])),
            Arc::new(Int64Array::from(vec![1])),
            Arc::new(BooleanArray::from(vec![true])),
            Arc::new(Decimal128Array::from(vec![100]).with_precision_and_scale(15, 2).unwrap()),
        ];
        assert!(one.iter().all(|array| checksum(&[Arc::clone(array)]) == checksum(&[column(&[Some(1)])])));
        let others: [ArrayRef; 6] = [
            column(&[Some(1)]),
            Arc::new(Float64Array::from(vec![1.0])),
            Arc::new(Date32Array::from(vec![1])),
            Arc::new(TimestampMicrosecondArray::from(vec![1])),
            Arc::new(StringArray::from(vec!["1"])),
            column(&[None]),
        ];
        let mut sums: Vec<u64> = others.iter().map(|array| checksum(&[Arc::clone(array)])).collect();
        sums.sort_unstable();
        sums.dedup();
        assert_eq!(sums.len(), others.len());
    }

    #[test]
    fn equal_floats_and_texts_are_equal_in_every_form() {
        let floats = |values: Vec<f64>| checksum(&[Arc::new(Float64Array::from(values)) as ArrayRef]);
        assert_eq!(floats(vec![0.0]), floats(vec![-0.0]));
        assert_eq!(floats(vec![f64::NAN]), floats(vec![-f64::NAN]));
        assert_eq!(floats(vec![0.5]), checksum(&[Arc::new(Float32Array::from(vec![0.5_f32])) as ArrayRef]));
        let view: ArrayRef = Arc::new(StringViewArray::from(vec!["a long text, longer than a view"]));
        let plain: ArrayRef = Arc::new(StringArray::from(vec!["a long text, longer than a view"]));
        assert_eq!(checksum(&[view]), checksum(&[plain]));
    }

    #[test]
    fn values_swapped_between_rows_are_detected_only_with_several_columns() {
        let (a, b) = (column(&[Some(1), Some(2)]), column(&[Some(3), Some(4)]));
        let swapped = column(&[Some(4), Some(3)]);
        assert_eq!(checksum(std::slice::from_ref(&b)), checksum(std::slice::from_ref(&swapped)));
        assert_ne!(checksum(&[Arc::clone(&a), b]), checksum(&[a, swapped]));
    }

    #[test]
    fn null_differs_from_an_empty_text_and_a_duplicate_does_not_cancel_its_row() {
        let texts = |values: &[Option<&str>]| checksum(&[Arc::new(StringArray::from(values.to_vec())) as ArrayRef]);
        let all = [&[][..], &[None], &[Some("")], &[Some(""), Some("")], &[None, None]].map(texts);
        assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
    }

    proptest! {
        #[test]
        fn order_and_batches_do_not_matter(values in proptest::collection::vec(any::<Option<i64>>(), 0..40), cut in 0_usize..40) {
            let whole = checksum(&[column(&values)]);
            let (left, right) = values.split_at(cut.min(values.len()));
            let mut merged = Sums::new(1);
            for part in [right, left] {
                merged.add(&Sums::of(&RecordBatch::try_from_iter([("c", column(part))]).unwrap(), 1).unwrap());
            }
            prop_assert_eq!((merged.rows, merged.of_rows, merged.columns), (values.len() as u64, whole, vec![whole]));
            let reversed: Vec<Option<i64>> = values.iter().rev().copied().collect();
            prop_assert_eq!(checksum(&[column(&reversed)]), whole);
        }
    }
}
