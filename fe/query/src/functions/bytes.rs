//! Functions that treat text and binary values as bytes: length, concatenation, and the hex and Base64 encodings. Pure.

use super::scalar::Definition;
use super::scalar::Parameter::{Bytes, Text, TextOrBytes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryArray, StringArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::length::length;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::error::ArrowError;
use datafusion::common::{Result, exec_err};
use std::sync::Arc;

pub(crate) static FUNCTIONS: [Definition; 5] = [
    Definition {
        name: "octet_length",
        parameters: &[TextOrBytes],
        arity: 1..=1,
        returns: |_| DataType::Int32,
        kernel: |args| Ok(length(&args[0])?),
    },
    Definition { name: "concat", parameters: &[TextOrBytes], arity: 1..=usize::MAX, returns: joined, kernel: concat },
    Definition {
        name: "concat_ws",
        parameters: &[TextOrBytes],
        arity: 2..=usize::MAX,
        returns: joined,
        kernel: concat_ws,
    },
    Definition { name: "to_binary", parameters: &[Text], arity: 2..=2, returns: |_| DataType::Binary, kernel: decode },
    Definition {
        name: "from_binary",
        parameters: &[Bytes, Text],
        arity: 2..=2,
        returns: |_| DataType::Utf8,
        kernel: encode,
    },
];

/// The result type of a concatenation. As in MySQL, it is binary if any part is.
fn joined(parts: &[DataType]) -> DataType {
    if parts.contains(&DataType::Binary) { DataType::Binary } else { DataType::Utf8 }
}

fn concat(args: &[ArrayRef]) -> Result<ArrayRef> {
    join_rows(args, |parts, row, out| {
        let valid = parts.iter().all(|part| part.is_valid(row));
        parts.iter().filter(|_| valid).for_each(|part| out.extend_from_slice(part.value(row)));
        valid
    })
}

fn concat_ws(args: &[ArrayRef]) -> Result<ArrayRef> {
    join_rows(args, |parts, row, out| {
        let (separator, parts) = (&parts[0], &parts[1..]);
        for (at, part) in parts.iter().filter(|part| part.is_valid(row) && separator.is_valid(row)).enumerate() {
            if at > 0 {
                out.extend_from_slice(separator.value(row));
            }
            out.extend_from_slice(part.value(row));
        }
        separator.is_valid(row)
    })
}

/// Builds one concatenated value per row. `write` appends a row's value to the buffer, or returns false for NULL.
fn join_rows(args: &[ArrayRef], write: fn(&[BinaryArray], usize, &mut Vec<u8>) -> bool) -> Result<ArrayRef> {
    let parts = args.iter().map(|part| Ok(cast(part, &DataType::Binary)?.as_binary::<i32>().clone()));
    let parts = parts.collect::<Result<Vec<_>>>()?;
    let (mut bytes, mut offsets, mut valid) = (Vec::new(), vec![0], Vec::new());
    for row in 0..args[0].len() {
        valid.push(write(&parts, row, &mut bytes));
        offsets.push(i32::try_from(bytes.len()).map_err(|_| ArrowError::OffsetOverflowError(bytes.len()))?);
    }
    let offsets = OffsetBuffer::new(offsets.into());
    let values = BinaryArray::try_new(offsets, bytes.into(), Some(valid.into()))?;
    let types: Vec<DataType> = args.iter().map(|part| part.data_type().clone()).collect();
    Ok(cast(&values, &joined(&types))?)
}

/// The encodings of `to_binary` and `from_binary`, with the names that StarRocks gives them.
enum Encoding {
    Hex,
    Base64,
    Utf8,
}

impl Encoding {
    fn named(name: &str) -> Result<Encoding> {
        let all = [("hex", Encoding::Hex), ("encode64", Encoding::Base64), ("utf8", Encoding::Utf8)];
        match all.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, encoding)) => Ok(encoding),
            None => exec_err!("unknown binary encoding '{name}': use 'hex', 'encode64' or 'utf8'"),
        }
    }
}

/// Implements `to_binary`. Text that is not valid in the given encoding becomes NULL.
fn decode(args: &[ArrayRef]) -> Result<ArrayRef> {
    let values = args[0].as_string::<i32>().iter().zip(args[1].as_string::<i32>()).map(|(text, encoding)| {
        let Some((text, encoding)) = text.zip(encoding) else { return Ok(None) };
        Ok(match Encoding::named(encoding)? {
            Encoding::Hex if text.len() % 2 == 1 => hex::decode(format!("0{text}")).ok(),
            Encoding::Hex => hex::decode(text).ok(),
            Encoding::Base64 => STANDARD.decode(text.split_ascii_whitespace().collect::<String>()).ok(),
            Encoding::Utf8 => Some(text.into()),
        })
    });
    Ok(Arc::new(values.collect::<Result<BinaryArray>>()?))
}

fn encode(args: &[ArrayRef]) -> Result<ArrayRef> {
    let texts = args[0].as_binary::<i32>().iter().zip(args[1].as_string::<i32>()).map(|(bytes, encoding)| {
        let Some((bytes, encoding)) = bytes.zip(encoding) else { return Ok(None) };
        Ok(match Encoding::named(encoding)? {
            Encoding::Hex => Some(hex::encode_upper(bytes)),
            Encoding::Base64 => Some(STANDARD.encode(bytes)),
            Encoding::Utf8 => String::from_utf8(bytes.into()).ok(),
        })
    });
    Ok(Arc::new(texts.collect::<Result<StringArray>>()?))
}
