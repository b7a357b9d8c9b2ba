//! Padding, trimming, splitting and searching text, where DataFusion's functions follow PostgreSQL. Pure.

use super::scalar::Definition;
use super::scalar::Parameter::{Bytes, Integer, Text};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int32Array, StringArray};
use datafusion::arrow::datatypes::DataType::{Int32, Utf8};
use datafusion::arrow::datatypes::Int64Type;
use datafusion::arrow::error::ArrowError;
use datafusion::common::Result;
use std::sync::Arc;

pub(crate) static FUNCTIONS: [Definition; 10] = [
    Definition { name: "ascii", parameters: &[Bytes], arity: 1..=1, returns: |_| Int32, kernel: ascii },
    Definition { name: "char", parameters: &[Integer], arity: 1..=1, returns: |_| Utf8, kernel: character },
    Definition { name: "find_in_set", parameters: &[Text], arity: 2..=2, returns: |_| Int32, kernel: find_in_set },
    Definition { name: "locate", parameters: &[Text, Text, Integer], arity: 3..=3, returns: |_| Int32, kernel: locate },
    Definition {
        name: "lpad",
        parameters: &[Text, Integer, Text],
        arity: 2..=3,
        returns: |_| Utf8,
        kernel: |args| pad(args, |text, padding| [padding, text].concat()),
    },
    Definition {
        name: "rpad",
        parameters: &[Text, Integer, Text],
        arity: 2..=3,
        returns: |_| Utf8,
        kernel: |args| pad(args, |text, padding| [text, padding].concat()),
    },
    Definition {
        name: "ltrim",
        parameters: &[Text],
        arity: 1..=2,
        returns: |_| Utf8,
        kernel: |args| trim(args, |text, word| text.trim_start_matches(word)),
    },
    Definition {
        name: "rtrim",
        parameters: &[Text],
        arity: 1..=2,
        returns: |_| Utf8,
        kernel: |args| trim(args, |text, word| text.trim_end_matches(word)),
    },
    Definition {
        name: "trim",
        parameters: &[Text],
        arity: 1..=2,
        returns: |_| Utf8,
        kernel: |args| trim(args, |text, word| text.trim_start_matches(word).trim_end_matches(word)),
    },
    Definition {
        name: "split_part",
        parameters: &[Text, Text, Integer],
        arity: 3..=3,
        returns: |_| Utf8,
        kernel: split_part,
    },
];

/// The values of a text argument. An omitted argument is a space.
fn texts(args: &[ArrayRef], at: usize) -> impl Iterator<Item = Option<&str>> {
    let given = args.get(at).map(AsArray::as_string::<i32>);
    (0..args[0].len()).map(move |row| given.map_or(Some(" "), |texts| texts.is_valid(row).then(|| texts.value(row))))
}

fn integers(args: &[ArrayRef], at: usize) -> impl Iterator<Item = Option<i64>> {
    args[at].as_primitive::<Int64Type>().iter()
}

fn ascii(args: &[ArrayRef]) -> Result<ArrayRef> {
    let first = |bytes: &[u8]| bytes.first().copied().map_or(0, i32::from);
    Ok(Arc::new(args[0].as_binary::<i32>().iter().map(|bytes| bytes.map(first)).collect::<Int32Array>()))
}

/// Reads the low four bytes of a number as UTF-8. NULL gives an empty text, and invalid UTF-8 gives NULL.
fn character(args: &[ArrayRef]) -> Result<ArrayRef> {
    let bytes = |code: u32| code.to_be_bytes()[(code.leading_zeros() as usize / 8).min(3)..].to_vec();
    let texts =
        integers(args, 0).map(|code| String::from_utf8(code.map_or(Vec::new(), |code| bytes(code as u32))).ok());
    Ok(Arc::new(texts.collect::<StringArray>()))
}

fn find_in_set(args: &[ArrayRef]) -> Result<ArrayRef> {
    let positions = texts(args, 0).zip(texts(args, 1)).map(|(wanted, list)| {
        let (wanted, list) = (wanted?, list?);
        let found = list.split(',').position(|item| item == wanted).filter(|_| !list.is_empty());
        Some(found.map_or(0, |at| at as i32 + 1))
    });
    Ok(Arc::new(positions.collect::<Int32Array>()))
}

fn locate(args: &[ArrayRef]) -> Result<ArrayRef> {
    let find = |wanted: &str, text: &str, start: i64| {
        let skipped = usize::try_from(start).ok()?.checked_sub(1)?;
        let from = text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(skipped)?;
        Some(text[..from + text[from..].find(wanted)?].chars().count() as i32 + 1)
    };
    let rows = texts(args, 0).zip(texts(args, 1)).zip(integers(args, 2));
    Ok(Arc::new(
        rows.map(|((wanted, text), start)| Some(find(wanted?, text?, start?).unwrap_or(0))).collect::<Int32Array>(),
    ))
}

fn pad(args: &[ArrayRef], join: fn(&str, &str) -> String) -> Result<ArrayRef> {
    // Refuse lengths that exceed the 2 GiB of one array before allocating them.
    let total = integers(args, 1).filter_map(|length| usize::try_from(length?).ok()).fold(0, usize::saturating_add);
    i32::try_from(total).map_err(|_| ArrowError::OffsetOverflowError(total))?;
    let padded = texts(args, 0).zip(integers(args, 1)).zip(texts(args, 2)).map(|((text, length), filler)| {
        let (text, length, filler) = (text?, usize::try_from(length?).ok()?, filler?);
        Some(match length.saturating_sub(text.chars().count()) {
            0 => text.chars().take(length).collect(),
            _ if filler.is_empty() => String::new(),
            missing => {
                let width = filler.chars().count();
                let mut padding = filler.repeat(missing / width);
                padding.extend(filler.chars().take(missing % width));
                join(text, &padding)
            }
        })
    });
    Ok(Arc::new(padded.collect::<StringArray>()))
}

fn trim(args: &[ArrayRef], strip: for<'a> fn(&'a str, &str) -> &'a str) -> Result<ArrayRef> {
    let rows = texts(args, 0).zip(texts(args, 1));
    Ok(Arc::new(rows.map(|(text, word)| Some(strip(text?, word?))).collect::<StringArray>()))
}

fn split_part(args: &[ArrayRef]) -> Result<ArrayRef> {
    let parts = texts(args, 0).zip(texts(args, 1)).zip(integers(args, 2)).map(|((text, separator), position)| {
        let (text, separator, position) = (text?, separator?, position?);
        let skipped = usize::try_from(position.unsigned_abs()).ok()?.checked_sub(1)?;
        match position {
            _ if separator.is_empty() => Some(""),
            ..0 => text.rsplit(separator).nth(skipped),
            _ => text.split(separator).nth(skipped),
        }
    });
    Ok(Arc::new(parts.collect::<StringArray>()))
}
