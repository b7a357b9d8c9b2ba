//! Compares a column's type in a file with its type in the table, and converts the file's values.
//!
//! A file has a narrower type if it was written before the column was widened. It has a wider type if release 0.1.0
//! compacted it during a backup; its values were all loaded under the narrower type, so they convert back losslessly.

use crate::model::Aggregate;
use crate::schema::Column;
use crate::sum::Sum;
use crate::types::ColumnType;
use arrow::array::{ArrayRef, AsArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Decimal128Type, TimeUnit};
use coffer_stdx::{Error, Result};

/// How the type in a file relates to the column's type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fit {
    /// The file has the column's type.
    Same,
    /// The column's type can hold all values of the file's type.
    Narrower,
    /// The file's type can hold values that the column's type cannot.
    Wider,
}

impl Column {
    /// How the file's type `stored` relates to the column's type. Fails with `Corrupt` if they are incompatible.
    pub fn fit(&self, stored: &DataType) -> Result<Fit> {
        let own = self.kind.arrow();
        if same_type(stored, &own) {
            Ok(Fit::Same)
        } else if widens(stored, &own) {
            Ok(Fit::Narrower)
        } else if widens(&own, stored) || digits(&own).and(digits(stored)).is_some() {
            Ok(Fit::Wider)
        } else {
            Err(Error::corrupt(format!("column '{}' is stored as {stored}, but its type is {}", self.name, self.kind)))
        }
    }

    /// Converts a file's values to the column's type. Fails with `Corrupt` if that would change a value.
    pub fn convert_stored(&self, values: &ArrayRef) -> Result<ArrayRef> {
        let (stored, own) = (values.data_type(), self.kind.arrow());
        let converted = match self.fit(stored)? {
            Fit::Same | Fit::Narrower => cast(values, &own),
            Fit::Wider if self.aggregate == Some(Aggregate::Sum) => narrow_sums(values, &own),
            Fit::Wider => cast(values, &own).filter(|own| cast(own, stored).is_some_and(|back| &back == values)),
        };
        converted.ok_or_else(|| {
            let (name, kind) = (&self.name, self.kind);
            Error::corrupt(format!("column '{name}' is stored as {stored}, with a value that {kind} cannot hold"))
        })
    }
}

impl ColumnType {
    /// The widest of the `stored` types, if it holds all the others and is narrower than `self`; otherwise `self`.
    pub fn narrowest_for(self, stored: &[&DataType]) -> ColumnType {
        let widest = stored.iter().find(|wide| stored.iter().all(|other| other == *wide || widens(other, wide)));
        match widest.filter(|widest| widens(widest, &self.arrow())) {
            Some(DataType::Int8) => ColumnType::TinyInt,
            Some(DataType::Int16) => ColumnType::SmallInt,
            Some(DataType::Int32) => ColumnType::Int,
            Some(DataType::Int64) => ColumnType::BigInt,
            Some(DataType::Float32) => ColumnType::Float,
            Some(DataType::Date32) => ColumnType::Date,
            Some(DataType::Decimal128(precision, scale)) => {
                ColumnType::Decimal { precision: *precision, scale: scale.unsigned_abs() }
            }
            _ => self,
        }
    }
}

/// Whether two types are equal, ignoring what differs between Parquet writers: the names of list and map members, and
/// the width of offsets.
fn same_type(stored: &DataType, own: &DataType) -> bool {
    use DataType::{Binary, BinaryView, LargeBinary, LargeList, LargeUtf8, List, Map, Struct, Utf8, Utf8View};
    match (stored, own) {
        (LargeUtf8 | Utf8View, Utf8) | (LargeBinary | BinaryView, Binary) => true,
        (List(stored) | LargeList(stored), List(own)) | (Map(stored, _), Map(own, _)) => {
            same_type(stored.data_type(), own.data_type())
        }
        (Struct(stored), Struct(own)) => {
            stored.len() == own.len() && stored.iter().zip(own).all(|(a, b)| same_type(a.data_type(), b.data_type()))
        }
        _ => stored == own || digits(stored).is_some_and(|stored| Some(stored) == digits(own)),
    }
}

/// Whether ALTER TABLE can widen `from` to `to`.
fn widens(from: &DataType, to: &DataType) -> bool {
    use DataType::{Date32, Decimal128, Float32, Float64, Timestamp};
    match (from, to) {
        (Float32, Float64) | (Date32, Timestamp(TimeUnit::Microsecond, None)) => true,
        (_, Decimal128(38, 0)) if from.is_signed_integer() => true,
        _ if from.is_signed_integer() && to.is_signed_integer() => from.primitive_width() < to.primitive_width(),
        _ => digits(from).zip(digits(to)).is_some_and(|(from, to)| from != to && from.0 <= to.0 && from.1 <= to.1),
    }
}

/// The digits of a decimal before and after its point.
fn digits(kind: &DataType) -> Option<(i16, i16)> {
    let (DataType::Decimal64(precision, scale) | DataType::Decimal128(precision, scale)) = kind else { return None };
    Some((i16::from(*precision) - i16::from(*scale), i16::from(*scale)))
}

fn cast(values: &ArrayRef, kind: &DataType) -> Option<ArrayRef> {
    cast_with_options(values, kind, &CastOptions { safe: false, ..CastOptions::default() }).ok()
}

/// Convert sums from a wider type to `own`, rounding or wrapping them as if they had been computed in `own`.
fn narrow_sums(values: &ArrayRef, own: &DataType) -> Option<ArrayRef> {
    let (scale, most) = match own {
        DataType::Float32 => return cast(values, own),
        DataType::Decimal128(precision, scale) => (*scale, Some(10_i128.pow(u32::from(*precision)) - 1)),
        _ => (0, None),
    };
    let wide = DataType::Decimal128(38, scale);
    let sums = cast(values, &wide).filter(|sums| cast(sums, values.data_type()).is_some_and(|back| &back == values))?;
    let wrap = |sum: i128| match most {
        Some(most) if sum.abs() > most => {
            let rest = sum.rem_euclid(2 * most + 1);
            if rest > most { rest - 2 * most - 1 } else { rest }
        }
        _ => sum,
    };
    let sums: Vec<_> = sums.as_primitive::<Decimal128Type>().iter().map(|sum| sum.map(wrap).map(Sum::Whole)).collect();
    Sum::column(&sums, own).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::read_value;
    use ColumnType::{BigInt, Date, DateTime, Double, Float, Int, LargeInt, TinyInt};

    const fn decimal(precision: u8, scale: u8) -> ColumnType {
        ColumnType::Decimal { precision, scale }
    }

    fn value(kind: ColumnType, text: &str) -> ArrayRef {
        read_value(&Column::new("c", kind), text).unwrap()
    }

    #[test]
    fn a_wider_file_is_read_only_if_no_value_changes() {
        for (own, stored, fitting, other) in [
            (decimal(6, 2), decimal(10, 4), "1.25", "1.2501"),
            (decimal(6, 2), decimal(10, 2), "-9999.99", "10000"),
            (decimal(12, 2), decimal(10, 4), "1.25", "1.255"),
            (Int, BigInt, "-7", "3000000000"),
            (TinyInt, LargeInt, "127", "128"),
            (Float, Double, "0.5", "0.1"),
            (Date, DateTime { scale: 0 }, "0001-02-03", "1969-12-31 10:00:00"),
        ] {
            let column = Column::new("c", own);
            assert_eq!(column.fit(&stored.arrow()).unwrap(), Fit::Wider);
            assert_eq!(&column.convert_stored(&value(stored, fitting)).unwrap(), &value(own, fitting), "{own}");
            assert!(column.convert_stored(&value(stored, other)).unwrap_err().message().contains("cannot hold"));
        }
    }

    #[test]
    fn unrelated_types_are_refused_even_if_the_values_could_be_cast() {
        for (own, stored) in [(Int, ColumnType::String), (ColumnType::String, Int), (Date, Int), (Double, BigInt)] {
            let error = Column::new("c", own).convert_stored(&value(stored, "1")).unwrap_err();
            assert!(error.message().contains("but its type is"), "{error}");
        }
    }

    #[test]
    fn sums_of_a_wider_file_wrap_and_round_in_the_type_of_the_column() {
        for (own, stored, sum, expected) in [
            (TinyInt, Int, "200", "-56"),
            (decimal(3, 1), decimal(9, 2), "100", "-99.9"),
            (decimal(3, 1), decimal(9, 2), "-1.5", "-1.5"),
            (Float, Double, "0.1", "0.1"),
        ] {
            let column = Column { aggregate: Some(Aggregate::Sum), ..Column::new("c", own) };
            assert_eq!(&column.convert_stored(&value(stored, sum)).unwrap(), &value(own, expected), "{own}");
        }
    }

    #[test]
    fn the_narrowest_type_holds_every_stored_type() {
        let of = |own: ColumnType, stored: &[ColumnType]| {
            let stored: Vec<DataType> = stored.iter().map(|kind| kind.arrow()).collect();
            own.narrowest_for(&stored.iter().collect::<Vec<_>>())
        };
        assert_eq!(of(LargeInt, &[TinyInt, Int, TinyInt]), Int);
        assert_eq!(of(BigInt, &[Int, BigInt]), BigInt);
        assert_eq!(of(Int, &[BigInt]), Int);
        assert_eq!(of(decimal(20, 4), &[decimal(10, 4), decimal(12, 2)]), decimal(20, 4));
        assert_eq!(of(Double, &[]), Double);
    }
}
