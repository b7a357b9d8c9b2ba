//! Builds a column of any type from text. Scalars, also those inside nested values, go through [`ColumnBuilder`].

use super::reader::Reader;
use super::{ColumnBuilder, Misfit};
use crate::types::container::{Container, StructField, element_field, entries_field, entry_fields, struct_fields};
use crate::types::{ColumnType, MAX_STRING_BYTES};
use arrow::array::timezone::Tz;
use arrow::array::{ArrayRef, BinaryArray, BooleanBufferBuilder, ListArray, MapArray, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::error::ArrowError;
use coffer_stdx::{Error, Result};
use std::sync::Arc;

/// Builds one column, or one member of a nested column: its elements, keys, values or a struct field.
#[derive(Debug)]
pub(crate) enum ValueBuilder {
    Scalar(ColumnBuilder),
    Json { kind: ColumnType, texts: ColumnBuilder },
    Binary { length: u32, rows: Rows, data: Vec<u8> },
    Nested { container: &'static Container, rows: Rows, members: Vec<ValueBuilder> },
}

/// The null mask of a column, and the offset at which each row's bytes or members end.
#[derive(Debug)]
pub(crate) struct Rows {
    nullable: bool,
    valid: BooleanBufferBuilder,
    offsets: Vec<i32>,
}

impl Rows {
    fn new(nullable: bool) -> Rows {
        Rows { nullable, valid: BooleanBufferBuilder::new(0), offsets: vec![0] }
    }

    fn end(&self) -> usize {
        self.offsets.last().map_or(0, |end| *end as usize)
    }

    fn push(&mut self, valid: bool, end: usize) -> Result<(), Misfit> {
        if !valid && !self.nullable {
            return Err(Misfit::Null);
        }
        self.offsets.push(i32::try_from(end).map_err(|_| Misfit::TooLong)?);
        self.valid.append(valid);
        Ok(())
    }

    fn truncate(&mut self, rows: usize) {
        self.valid.truncate(rows);
        self.offsets.truncate(rows + 1);
    }

    fn finish(&mut self) -> (OffsetBuffer<i32>, Option<NullBuffer>) {
        let nulls = Some(NullBuffer::new(self.valid.finish())).filter(|nulls| nulls.null_count() > 0);
        (OffsetBuffer::new(std::mem::replace(&mut self.offsets, vec![0]).into()), nulls)
    }
}

impl ValueBuilder {
    pub(crate) fn new(kind: ColumnType, nullable: bool) -> ValueBuilder {
        match kind {
            ColumnType::Json | ColumnType::Variant => {
                ValueBuilder::Json { kind, texts: ColumnBuilder::new(ColumnType::String, nullable) }
            }
            ColumnType::Binary { length } => {
                ValueBuilder::Binary { length, rows: Rows::new(nullable), data: Vec::new() }
            }
            ColumnType::Nested(nested) => {
                let container = nested.container();
                let members = container.members().into_iter().map(|kind| ValueBuilder::new(kind, true)).collect();
                ValueBuilder::Nested { container, rows: Rows::new(nullable), members }
            }
            _ => ValueBuilder::Scalar(ColumnBuilder::new(kind, nullable)),
        }
    }

    pub(crate) fn set_zone(&mut self, zone: Tz) {
        match self {
            ValueBuilder::Scalar(values) => values.set_zone(zone),
            ValueBuilder::Nested { members, .. } => members.iter_mut().for_each(|member| member.set_zone(zone)),
            ValueBuilder::Json { .. } | ValueBuilder::Binary { .. } => {}
        }
    }

    /// Appends one value; on an error, appends nothing.
    #[inline]
    pub(crate) fn push(&mut self, text: Option<&[u8]>) -> Result<(), Misfit> {
        match self {
            ValueBuilder::Scalar(values) => values.push(text),
            ValueBuilder::Json { kind, texts } => {
                texts.push(text.map(|text| super::json::normalize(*kind, text)).transpose()?.as_deref())
            }
            ValueBuilder::Binary { length, rows, data } => {
                let bytes = text.unwrap_or_default();
                if bytes.len() > *length as usize {
                    return Err(Misfit::TooLong);
                }
                rows.push(text.is_some(), data.len() + bytes.len())?;
                data.extend_from_slice(bytes);
                Ok(())
            }
            ValueBuilder::Nested { .. } => {
                let before = self.len();
                self.push_nested(text).inspect_err(|_| self.truncate(before))
            }
        }
    }

    fn push_nested(&mut self, text: Option<&[u8]>) -> Result<(), Misfit> {
        let Some(text) = text else { return self.push_null() };
        if text.len() > MAX_STRING_BYTES as usize {
            return Err(Misfit::TooLong);
        }
        let mut reader = Reader::new(text);
        // Report `TooLong` as `Value`, because the `TooLong` message would show the length of the whole nested value.
        self.read(&mut reader).map_err(|misfit| if misfit == Misfit::TooLong { Misfit::Value } else { misfit })?;
        if reader.at_end() { Ok(()) } else { Err(Misfit::Value) }
    }

    fn push_null(&mut self) -> Result<(), Misfit> {
        match self {
            ValueBuilder::Nested { container: Container::Struct(_), rows, members } => {
                members.iter_mut().try_for_each(ValueBuilder::push_null)?;
                rows.push(false, rows.end() + 1)
            }
            ValueBuilder::Nested { rows, .. } => rows.push(false, rows.end()),
            _ => self.push(None),
        }
    }

    fn read(&mut self, reader: &mut Reader<'_>) -> Result<(), Misfit> {
        if reader.eat_null() {
            return self.push_null();
        }
        let ValueBuilder::Nested { container, rows, members } = self else {
            return self.push(Some(&reader.scalar()?));
        };
        match container {
            Container::Array(_) => reader.items(*b"[]", |reader| members[0].read(reader))?,
            Container::Map { .. } => reader.items(*b"{}", |reader| {
                members[0].push(Some(&reader.key()?))?;
                members[1].read(reader)
            })?,
            Container::Struct(fields) => read_struct(reader, fields, members)?,
        }
        rows.push(true, members[0].len())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            ValueBuilder::Scalar(values) | ValueBuilder::Json { texts: values, .. } => values.len(),
            ValueBuilder::Binary { rows, .. } | ValueBuilder::Nested { rows, .. } => rows.valid.len(),
        }
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        match self {
            ValueBuilder::Scalar(values) | ValueBuilder::Json { texts: values, .. } => values.truncate(length),
            ValueBuilder::Binary { rows, data, .. } => {
                rows.truncate(length);
                data.truncate(rows.end());
            }
            ValueBuilder::Nested { rows, members, .. } => {
                rows.truncate(length);
                members.iter_mut().for_each(|member| member.truncate(rows.end()));
            }
        }
    }

    /// Approximate memory use of the values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            ValueBuilder::Scalar(values) | ValueBuilder::Json { texts: values, .. } => values.bytes(),
            ValueBuilder::Binary { rows, data, .. } => rows.offsets.len() * 4 + data.len(),
            ValueBuilder::Nested { rows, members, .. } => {
                rows.offsets.len() * 4 + members.iter().map(ValueBuilder::bytes).sum::<usize>()
            }
        }
    }

    pub(crate) fn finish(&mut self) -> Result<ArrayRef> {
        let built = match self {
            ValueBuilder::Scalar(values) | ValueBuilder::Json { texts: values, .. } => return values.finish(),
            ValueBuilder::Binary { rows, data, .. } => {
                let (offsets, nulls) = rows.finish();
                BinaryArray::try_new(offsets, std::mem::take(data).into(), nulls)
                    .map(|array| Arc::new(array) as ArrayRef)
            }
            ValueBuilder::Nested { container, rows, members } => {
                assemble(container, rows, members.iter_mut().map(ValueBuilder::finish).collect::<Result<_>>()?)
            }
        };
        built.map_err(|error| Error::bug(format!("build a column from text: {error}")))
    }
}

/// Parse a struct: `{"a":1, "b":2}` by name, where missing fields are NULL, or `{1, 2}` with all fields in order.
fn read_struct(reader: &mut Reader<'_>, fields: &[StructField], members: &mut [ValueBuilder]) -> Result<(), Misfit> {
    let before = members[0].len();
    let position = |name: &[u8]| fields.iter().position(|field| field.name.as_bytes().eq_ignore_ascii_case(name));
    let mut ahead = reader.clone();
    let by_name = ahead.eat(b'{') && (ahead.eat(b'}') || ahead.key().is_ok());
    let mut count = 0;
    reader.items(*b"{}", |reader| {
        let at = if by_name { position(&reader.key()?) } else { Some(count) };
        count += 1;
        let member = at.and_then(|at| members.get_mut(at)).filter(|member| member.len() == before);
        member.ok_or(Misfit::Value)?.read(reader)
    })?;
    if !by_name && count != fields.len() {
        return Err(Misfit::Value);
    }
    members.iter_mut().filter(|member| member.len() == before).try_for_each(ValueBuilder::push_null)
}

fn assemble(container: &Container, rows: &mut Rows, mut members: Vec<ArrayRef>) -> Result<ArrayRef, ArrowError> {
    let (offsets, nulls) = rows.finish();
    Ok(match container {
        Container::Array(element) => {
            Arc::new(ListArray::try_new(element_field(*element), offsets, members.remove(0), nulls)?)
        }
        Container::Map { key, value } => {
            let entries = StructArray::try_new(entry_fields(*key, *value), members, None)?;
            Arc::new(MapArray::try_new(entries_field(*key, *value), offsets, entries, nulls, false)?)
        }
        Container::Struct(fields) => Arc::new(StructArray::try_new(struct_fields(fields), members, nulls)?),
    })
}
