//! The definitions of ARRAY, MAP and STRUCT types. Values are Arrow lists, maps and structs, in memory and in files.

use super::ColumnType;
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

/// Maximum nesting depth of a type, as in Doris.
pub const MAX_DEPTH: usize = 9;
/// Maximum number of fields in a STRUCT.
pub const MAX_FIELDS: usize = 1_024;
/// Maximum number of distinct nested types that statements may define in one process; a STRUCT counts once per field.
const MAX_INTERNED: usize = 1 << 18;

/// A nested type. Definitions are interned for the life of the process, which keeps [`ColumnType`] `Copy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Nested(&'static Container);

/// The definition of a nested type. Elements, map values and fields may be NULL; map keys may not.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Container {
    /// `ARRAY<element>`.
    Array(ColumnType),
    /// `MAP<key, value>`.
    Map {
        /// The type of the keys, which must be scalar.
        key: ColumnType,
        /// The type of the values.
        value: ColumnType,
    },
    /// `STRUCT<name: type, ...>`.
    Struct(Vec<StructField>),
}

/// One field of a STRUCT.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StructField {
    /// The field name; compared ignoring ASCII case.
    pub name: String,
    /// The field's type.
    pub kind: ColumnType,
}

#[derive(Default)]
struct Interned {
    containers: HashSet<&'static Container>,
    members: usize,
}

static INTERNED: LazyLock<Mutex<Interned>> = LazyLock::new(Mutex::default);

impl Container {
    /// The types of the direct members.
    pub fn members(&self) -> Vec<ColumnType> {
        match self {
            Container::Array(element) => vec![*element],
            Container::Map { key, value } => vec![*key, *value],
            Container::Struct(fields) => fields.iter().map(|field| field.kind).collect(),
        }
    }

    fn depth(&self) -> usize {
        let depth = |kind| if let ColumnType::Nested(nested) = kind { nested.0.depth() } else { 0 };
        1 + self.members().into_iter().map(depth).max().unwrap_or(0)
    }

    fn check(&self) -> Result<()> {
        let is_opaque = |kind: &ColumnType| kind.is_json() || matches!(kind, ColumnType::Binary { .. });
        if let Some(kind) = self.members().into_iter().find(is_opaque) {
            return Err(Error::not_supported(format!(
                "{kind} inside ARRAY, MAP or STRUCT is not supported: use STRING there, or make the whole column JSON"
            )));
        }
        if self.depth() > MAX_DEPTH {
            return Err(Error::limit(format!("a type may be nested at most {MAX_DEPTH} levels deep")));
        }
        match self {
            Container::Map { key: key @ ColumnType::Nested(_), .. } => {
                Err(Error::invalid(format!("the key of a MAP must have a scalar type, not {key}")))
            }
            Container::Struct(fields) if !(1..=MAX_FIELDS).contains(&fields.len()) => {
                Err(Error::limit(format!("a STRUCT has 1 to {MAX_FIELDS} fields")))
            }
            Container::Struct(fields) => {
                let mut names = HashSet::new();
                match fields.iter().find(|field| !names.insert(field.name.to_ascii_lowercase())) {
                    Some(field) => Err(Error::invalid(format!("Duplicate field name '{}' in STRUCT", field.name))),
                    None => Ok(()),
                }
            }
            Container::Array(_) | Container::Map { .. } => Ok(()),
        }
    }
}

impl Nested {
    /// Validates and interns a definition from a statement.
    pub fn new(container: Container) -> Result<Nested> {
        container.check()?;
        let mut interned = INTERNED.lock().unwrap_or_else(PoisonError::into_inner);
        if interned.members >= MAX_INTERNED && !interned.containers.contains(&container) {
            return Err(Error::limit(format!(
                "this process has seen {MAX_INTERNED} distinct nested types and STRUCT fields: restart it to define more"
            )));
        }
        Ok(interned.intern(container))
    }

    /// The definition.
    pub fn container(self) -> &'static Container {
        self.0
    }

    /// The Arrow type, with the field names that DataFusion's functions use.
    pub(crate) fn arrow(self) -> DataType {
        match self.0 {
            Container::Array(element) => DataType::List(element_field(*element)),
            Container::Map { key, value } => DataType::Map(entries_field(*key, *value), false),
            Container::Struct(fields) => DataType::Struct(struct_fields(fields)),
        }
    }
}

impl Interned {
    fn intern(&mut self, container: Container) -> Nested {
        if let Some(known) = self.containers.get(&container) {
            return Nested(known);
        }
        self.members += container.members().len();
        let leaked = Box::leak(Box::new(container));
        self.containers.insert(leaked);
        Nested(leaked)
    }
}

pub(crate) fn element_field(element: ColumnType) -> FieldRef {
    Arc::new(Field::new_list_field(element.arrow(), true))
}

pub(crate) fn entry_fields(key: ColumnType, value: ColumnType) -> Fields {
    Fields::from(vec![Field::new("key", key.arrow(), false), Field::new("value", value.arrow(), true)])
}

pub(crate) fn entries_field(key: ColumnType, value: ColumnType) -> FieldRef {
    Arc::new(Field::new("entries", DataType::Struct(entry_fields(key, value)), false))
}

pub(crate) fn struct_fields(fields: &[StructField]) -> Fields {
    fields.iter().map(|field| Field::new(&field.name, field.kind.arrow(), true)).collect()
}

impl Serialize for Nested {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

/// Deserialization ignores the `MAX_INTERNED` limit, because stored types must always load.
impl<'de> Deserialize<'de> for Nested {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Nested, D::Error> {
        let container = Container::deserialize(deserializer)?;
        container.check().map_err(serde::de::Error::custom)?;
        Ok(INTERNED.lock().unwrap_or_else(PoisonError::into_inner).intern(container))
    }
}

/// Prints the type as in CREATE TABLE.
impl fmt::Display for Nested {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Container::Array(element) => write!(f, "array<{element}>"),
            Container::Map { key, value } => write!(f, "map<{key},{value}>"),
            Container::Struct(fields) => {
                let field = |field: &StructField| format!("`{}`:{}", field.name.replace('`', "``"), field.kind);
                write!(f, "struct<{}>", fields.iter().map(field).collect::<Vec<_>>().join(","))
            }
        }
    }
}
