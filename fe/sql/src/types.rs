//! Column types as written in CREATE TABLE.

use crate::cursor::Cursor;
use coffer_fe_meta::error::{Error, Result};
use coffer_table::ColumnType;
use coffer_table::nested::{Container, MAX_DEPTH, Nested, StructField};
use coffer_table::types::MAX_STRING_BYTES;
use sqlparser::tokenizer::Token;

const MAX_CHAR: u32 = 255;
const DEFAULT_VARCHAR: u32 = 65_533;
const MAX_PRECISION: u8 = 38;
/// Maximum precision of the 256-bit decimals of Doris and StarRocks.
const MAX_WIDE_PRECISION: u8 = 76;
const MAX_TIME_SCALE: u8 = 6;
const DEFAULT_DECIMAL: (u8, u8) = (38, 9);

/// Types of Doris, StarRocks and MySQL that Coffer does not have.
const UNSUPPORTED: [&str; 23] = [
    "HLL",
    "BITMAP",
    "PERCENTILE",
    "QUANTILE_STATE",
    "AGG_STATE",
    "IPV4",
    "IPV6",
    "DECIMAL256",
    "TIME",
    "TIMEV2",
    "TIMESTAMP",
    "TIMESTAMPTZ",
    "YEAR",
    "BLOB",
    "LONGBLOB",
    "LONGTEXT",
    "MEDIUMTEXT",
    "ENUM",
    "BIT",
    "UUID",
    "MEDIUMINT",
    "GEOMETRY",
    "UNSIGNED",
];

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<ColumnType> {
    let mut nesting = Nesting::default();
    let kind = nesting.kind(cursor)?;
    if nesting.closed_ahead { Err(cursor.expected("a type without the extra '>'")) } else { Ok(kind) }
}

/// Tracks the open angle brackets of a nested type.
#[derive(Default)]
struct Nesting {
    depth: usize,
    /// Whether a `>>` token has already closed the enclosing type too.
    closed_ahead: bool,
}

impl Nesting {
    fn kind(&mut self, cursor: &mut Cursor<'_>) -> Result<ColumnType> {
        if !cursor.is_one_of(&["ARRAY", "MAP", "STRUCT"]) {
            return scalar(cursor);
        }
        if self.depth == MAX_DEPTH {
            return Err(Error::limit(format!("a type may be nested at most {MAX_DEPTH} levels deep")));
        }
        let word = cursor.need_one_of(&["ARRAY", "MAP", "STRUCT"])?;
        cursor.need_token(&Token::Lt)?;
        self.depth += 1;
        let container = match word {
            "ARRAY" => Container::Array(self.kind(cursor)?),
            "MAP" => {
                let key = self.kind(cursor)?;
                cursor.need_token(&Token::Comma)?;
                Container::Map { key, value: self.kind(cursor)? }
            }
            _ => {
                let mut fields = vec![self.field(cursor)?];
                while !self.closed_ahead && cursor.eat_token(&Token::Comma) {
                    fields.push(self.field(cursor)?);
                }
                Container::Struct(fields)
            }
        };
        self.depth -= 1;
        if !std::mem::take(&mut self.closed_ahead) {
            self.closed_ahead = cursor.eat_token(&Token::ShiftRight);
            if !self.closed_ahead {
                cursor.need_token(&Token::Gt)?;
            }
        }
        Nested::new(container).map(ColumnType::Nested)
    }

    /// `name[:] type [COMMENT "text"]`. The comment is not kept.
    fn field(&mut self, cursor: &mut Cursor<'_>) -> Result<StructField> {
        // Doris prints field names unquoted, even reserved words.
        let name = match cursor.peek_word().map(str::to_owned) {
            Some(word) => {
                cursor.skip();
                word
            }
            None => cursor.name("a field name")?,
        };
        crate::names::check_column(&name)?;
        cursor.eat_token(&Token::Colon);
        let kind = self.kind(cursor)?;
        if !self.closed_ahead && cursor.eat("COMMENT") {
            cursor.string("a quoted comment")?;
        }
        Ok(StructField { name, kind })
    }
}

/// `VARIANT[<PROPERTIES (...)>]`. The properties are ignored, because they only tune Doris' storage.
fn variant(cursor: &mut Cursor<'_>) -> Result<ColumnType> {
    cursor.skip();
    if cursor.eat_token(&Token::Lt) {
        if !cursor.eat("PROPERTIES") {
            return Err(Error::not_supported("VARIANT with typed paths is not supported: use plain VARIANT"));
        }
        cursor.properties()?;
        cursor.need_token(&Token::Gt)?;
    }
    Ok(ColumnType::Variant)
}

fn scalar(cursor: &mut Cursor<'_>) -> Result<ColumnType> {
    let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
    if UNSUPPORTED.contains(&word.as_str()) {
        return Err(Error::not_supported(format!("column type {word} is not supported")));
    }
    let plain = match word.as_str() {
        "BOOLEAN" | "BOOL" => Some(ColumnType::Boolean),
        "TINYINT" => Some(ColumnType::TinyInt),
        "SMALLINT" => Some(ColumnType::SmallInt),
        "INT" | "INTEGER" => Some(ColumnType::Int),
        "BIGINT" => Some(ColumnType::BigInt),
        "LARGEINT" => Some(ColumnType::LargeInt),
        "FLOAT" => Some(ColumnType::Float),
        "DOUBLE" => Some(ColumnType::Double),
        "JSON" | "JSONB" => Some(ColumnType::Json),
        "DATE" | "DATEV1" | "DATEV2" => Some(ColumnType::Date),
        "STRING" | "TEXT" => Some(ColumnType::String),
        _ => None,
    };
    if let Some(kind) = plain {
        cursor.skip();
        if kind == ColumnType::Double {
            cursor.eat("PRECISION");
        }
        if matches!(
            kind,
            ColumnType::TinyInt | ColumnType::SmallInt | ColumnType::Int | ColumnType::BigInt | ColumnType::LargeInt
        ) {
            // The display width is accepted as in MySQL, and ignored.
            optional_arguments::<u32>(cursor, 1)?;
        }
        return Ok(kind);
    }
    match word.as_str() {
        "DECIMAL" | "DECIMALV2" | "DECIMALV3" | "NUMERIC" => decimal(cursor, DEFAULT_DECIMAL),
        "DECIMAL32" => decimal(cursor, (9, 9)),
        "DECIMAL64" => decimal(cursor, (18, 9)),
        "DECIMAL128" => decimal(cursor, DEFAULT_DECIMAL),
        "VARIANT" => variant(cursor),
        "BINARY" | "VARBINARY" => {
            cursor.skip();
            Ok(ColumnType::Binary { length: length(cursor, "VARBINARY", MAX_STRING_BYTES, MAX_STRING_BYTES)? })
        }
        "DATETIME" | "DATETIMEV1" | "DATETIMEV2" => date_time(cursor),
        "CHAR" | "CHARACTER" => {
            cursor.skip();
            Ok(ColumnType::Char { length: length(cursor, "CHAR", 1, MAX_CHAR)? })
        }
        "VARCHAR" => {
            cursor.skip();
            Ok(ColumnType::Varchar { length: length(cursor, "VARCHAR", DEFAULT_VARCHAR, MAX_STRING_BYTES)? })
        }
        _ => Err(cursor.expected("a column type")),
    }
}

/// `[(n [, n])]`, at most `most` numbers.
fn optional_arguments<N: std::str::FromStr>(cursor: &mut Cursor<'_>, most: usize) -> Result<Vec<N>> {
    if *cursor.peek() != Token::LParen {
        return Ok(Vec::new());
    }
    let mut count = 0;
    cursor.parenthesised(|cursor| {
        count += 1;
        if count > most { Err(cursor.expected("')'")) } else { cursor.number("a number") }
    })
}

fn decimal(cursor: &mut Cursor<'_>, default: (u8, u8)) -> Result<ColumnType> {
    cursor.skip();
    let (precision, scale) = match optional_arguments::<u8>(cursor, 2)?[..] {
        [precision, scale, ..] => (precision, scale),
        [precision] => (precision, 0),
        [] => default,
    };
    if (MAX_PRECISION + 1..=MAX_WIDE_PRECISION).contains(&precision) {
        return Err(Error::not_supported(format!(
            "DECIMAL with {precision} digits is not supported: use at most {MAX_PRECISION}, or a text type"
        )));
    }
    if precision == 0 || precision > MAX_PRECISION {
        return Err(Error::invalid(format!(
            "Precision of decimal must between 1 and {MAX_PRECISION}. Precision was set to: {precision}"
        )));
    }
    if scale > precision {
        return Err(Error::invalid(format!(
            "Scale of decimal must be less than precision. Scale is {scale} and precision is {precision}"
        )));
    }
    Ok(ColumnType::Decimal { precision, scale })
}

fn date_time(cursor: &mut Cursor<'_>) -> Result<ColumnType> {
    cursor.skip();
    let scale = optional_arguments::<u8>(cursor, 1)?.first().copied().unwrap_or(0);
    if scale > MAX_TIME_SCALE {
        return Err(Error::invalid(format!(
            "Scale of Datetime must be between 0 and {MAX_TIME_SCALE}. Scale was set to: {scale}"
        )));
    }
    Ok(ColumnType::DateTime { scale })
}

/// Parses an optional type length, `[(n | *)]`, and checks that it is between 1 and `most`.
fn length(cursor: &mut Cursor<'_>, what: &str, default: u32, most: u32) -> Result<u32> {
    if *cursor.peek() == Token::LParen && *cursor.nth(1) == Token::Mul && *cursor.nth(2) == Token::RParen {
        (0..3).for_each(|_| cursor.skip());
        return Ok(if what == "VARCHAR" { default } else { most });
    }
    let length = optional_arguments(cursor, 1)?.first().copied().unwrap_or(default);
    if length == 0 || length > most {
        return Err(Error::invalid(format!("{what} size must be between 1 and {most}: {length}")));
    }
    Ok(length)
}
