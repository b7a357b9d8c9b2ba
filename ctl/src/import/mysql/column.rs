//! Maps a MariaDB or MySQL column to a Coffer column. No I/O.

use crate::import::canonical::Kind;
use crate::import::lexer::tokens;
use crate::import::table::{Dialect, Literal};
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::{Error, Result};

/// The longest text or binary value that Coffer holds.
const MAX_VALUE_BYTES: u64 = 1 << 20;
const MAX_DECIMAL_DIGITS: u64 = 38;
const SPATIAL: [&str; 9] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geometrycollection",
    "geomcollection",
];

/// A row of `information_schema.COLUMNS`, and what a scan of the column found.
#[derive(Debug, Clone, Default)]
pub(super) struct SourceColumn {
    pub(super) name: String,
    /// The type name, such as `int`. MariaDB's JSON alias is reported as `json`.
    pub(super) data_type: String,
    pub(super) unsigned: bool,
    pub(super) nullable: bool,
    /// Maximum length in characters, or in bytes for binary types.
    pub(super) length: u64,
    pub(super) precision: u64,
    /// Fractional digits of a decimal or time type.
    pub(super) scale: u64,
    pub(super) charset: String,
    pub(super) default: Option<String>,
    /// The EXTRA column, in lower case.
    pub(super) extra: String,
    pub(super) comment: String,
    /// The next id, if the column is AUTO_INCREMENT.
    pub(super) next_id: Option<u64>,
    /// Number of values that the usual target type cannot hold: invalid dates, or text without a UTF-8 form.
    pub(super) misfits: u64,
    pub(super) longest_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mapped {
    pub(super) sql_type: String,
    pub(super) kind: Kind,
    pub(super) select: String,
    /// How to write the column's values as range bounds; `None` if the column cannot split the table into chunks.
    pub(super) literal: Option<Literal>,
    pub(super) notes: Vec<String>,
}

impl Mapped {
    pub(super) fn can_be_key(&self) -> bool {
        !matches!(self.kind, Kind::Float | Kind::Double | Kind::Json)
    }

    fn split_by(self, literal: Literal) -> Mapped {
        Mapped { literal: Some(literal), ..self }
    }

    fn read_as(self, select: String) -> Mapped {
        Mapped { select, ..self }
    }

    fn with_note(mut self, note: impl Into<String>) -> Mapped {
        self.notes.push(note.into());
        self
    }
}

impl SourceColumn {
    fn quoted(&self) -> String {
        quote_identifier(&self.name)
    }

    /// A SQL aggregate that counts unrepresentable values: invalid dates, and text that has no UTF-8 form.
    pub(super) fn misfits_query(&self) -> Option<String> {
        let (column, charset) = (self.quoted(), &self.charset);
        if matches!(self.data_type.as_str(), "date" | "datetime" | "timestamp") {
            return Some(format!("count({column}) - count({column} + INTERVAL 0 DAY)"));
        }
        let converts = charset.is_empty() || charset.starts_with("utf8") || charset == "latin1";
        let round_trip = format!("CONVERT(CONVERT({column} USING utf8mb4) USING {})", quote_identifier(charset));
        (!converts).then(|| format!("sum(CAST({round_trip} AS BINARY) <> CAST({column} AS BINARY))"))
    }

    /// A SQL aggregate for the longest value's length, if the type allows values above [`MAX_VALUE_BYTES`].
    pub(super) fn longest_query(&self) -> Option<String> {
        let is_unbounded = ["medium", "long", "json"].iter().any(|start| self.data_type.starts_with(start));
        if !(is_unbounded && self.data_type != "mediumint" || SPATIAL.contains(&self.data_type.as_str())) {
            return None;
        }
        let column = self.quoted();
        let value = if self.charset.is_empty() { column } else { format!("CONVERT({column} USING utf8mb4)") };
        Some(format!("max(octet_length({value}))"))
    }

    /// The narrowest Coffer type that holds every value.
    pub(super) fn map(&self) -> Result<Mapped> {
        if self.longest_bytes > MAX_VALUE_BYTES {
            return Err(Error::not_supported(format!(
                "column {} has a value of {} bytes, and Coffer holds at most {MAX_VALUE_BYTES}",
                self.name, self.longest_bytes
            )));
        }
        let mapped = self.number().or_else(|| self.time()).or_else(|| self.text()).or_else(|| self.binary());
        mapped.ok_or_else(|| {
            Error::not_supported(format!("column {} has type {}, which Coffer lacks", self.name, self.data_type))
        })
    }

    fn stored_as(&self, sql_type: impl Into<String>, kind: Kind) -> Mapped {
        Mapped { sql_type: sql_type.into(), kind, select: self.quoted(), literal: None, notes: Vec::new() }
    }

    fn number(&self) -> Option<Mapped> {
        let integer = |bits: u64| {
            let sizes = [(8, "TINYINT"), (16, "SMALLINT"), (32, "INT"), (64, "BIGINT")];
            let name = sizes.iter().find(|(size, _)| bits <= *size).map_or("LARGEINT", |(_, name)| *name);
            self.stored_as(name, Kind::Number)
        };
        let sized = |bits: u64| integer(bits + u64::from(self.unsigned)).split_by(Literal::Integer);
        // The server prints FLOAT with six digits, and FLOAT(m, d) and DOUBLE(m, d) with d decimals. Multiplying by 1e0
        // keeps all digits.
        let float = |name: &str, kind| self.stored_as(name, kind).read_as(format!("{} * 1e0", self.quoted()));
        Some(match self.data_type.as_str() {
            "tinyint" | "smallint" | "mediumint" | "int" if self.next_id.is_some() => {
                integer(64).split_by(Literal::Integer).with_note("widened to BIGINT, which AUTO_INCREMENT needs")
            }
            "tinyint" => sized(8),
            "smallint" => sized(16),
            "mediumint" => sized(24),
            "int" => sized(32),
            "bigint" => sized(64),
            "year" => integer(16),
            "bit" => integer(self.precision + 1).read_as(format!("CAST({} AS UNSIGNED)", self.quoted())),
            "float" => float("FLOAT", Kind::Float),
            "double" => float("DOUBLE", Kind::Double),
            "decimal" if self.precision > MAX_DECIMAL_DIGITS => self
                .stored_as(format!("VARCHAR({})", self.precision + 3), Kind::Bytes)
                .with_note(format!("stored as text, because DECIMAL has at most {MAX_DECIMAL_DIGITS} digits")),
            "decimal" => self.stored_as(format!("DECIMAL({}, {})", self.precision, self.scale), Kind::Number),
            _ => return None,
        })
    }

    fn time(&self) -> Option<Mapped> {
        let mapped = match self.data_type.as_str() {
            "time" => self.stored_as("VARCHAR(17)", Kind::Bytes).with_note("TIME is stored as text"),
            "date" | "datetime" | "timestamp" if self.misfits > 0 => {
                self.stored_as("VARCHAR(26)", Kind::Bytes).with_note(format!(
                    "stored as text, because {} values are zero or invalid dates; for a date column, set them to NULL \
                     at the source first",
                    self.misfits
                ))
            }
            "date" => self.stored_as("DATE", Kind::Time).split_by(Literal::Date),
            "datetime" | "timestamp" => {
                self.stored_as(format!("DATETIME({})", self.scale), Kind::Time).split_by(Literal::Date)
            }
            _ => return None,
        };
        Some(if self.data_type == "timestamp" {
            mapped.with_note("TIMESTAMP values are stored in UTC")
        } else {
            mapped
        })
    }

    fn text(&self) -> Option<Mapped> {
        let utf8_bytes_per_character = match self.charset.as_str() {
            "ascii" => 1,
            "latin1" | "utf8" | "utf8mb3" => 3,
            _ => 4,
        };
        let varchar =
            self.stored_as(format!("VARCHAR({})", self.length.max(1) * utf8_bytes_per_character), Kind::Bytes);
        let mapped = match self.data_type.as_str() {
            "char" | "varchar" => varchar.split_by(Literal::Text),
            "enum" | "set" => varchar.with_note(format!("{} is stored as text", self.data_type.to_uppercase())),
            "tinytext" | "text" | "mediumtext" | "longtext" => self.stored_as("STRING", Kind::Bytes),
            "json" => self.stored_as("JSON", Kind::Json).with_note("JSON is stored without whitespace"),
            "uuid" => self.stored_as("VARCHAR(36)", Kind::Bytes).split_by(Literal::Text),
            "inet4" | "inet6" => self.stored_as("VARCHAR(45)", Kind::Bytes),
            _ => return None,
        };
        if self.misfits == 0 {
            return Some(mapped);
        }
        let note = format!("stored as {} bytes, because {} values have no UTF-8 form", self.charset, self.misfits);
        Some(
            self.stored_as("VARBINARY", Kind::Bytes)
                .read_as(format!("CAST({} AS BINARY)", self.quoted()))
                .with_note(note),
        )
    }

    fn binary(&self) -> Option<Mapped> {
        let unbounded = self.stored_as("VARBINARY", Kind::Bytes);
        Some(match self.data_type.as_str() {
            "binary" | "varbinary" => {
                self.stored_as(format!("VARBINARY({})", self.length.max(1)), Kind::Bytes).split_by(Literal::Hex)
            }
            "tinyblob" | "blob" | "mediumblob" | "longblob" => unbounded,
            spatial if SPATIAL.contains(&spatial) => unbounded.with_note("stored as bytes: a 4-byte SRID, then WKB"),
            _ => return None,
        })
    }

    /// The column's line in CREATE TABLE. Each attribute that is dropped gets an entry in `mapped.notes`.
    pub(super) fn definition(&self, mapped: &mut Mapped, dialect: Dialect) -> String {
        let null = if self.nullable { "NULL" } else { "NOT NULL" };
        let mut line = format!("{} {} {null}", self.quoted(), mapped.sql_type);
        if let Some(default) = self.default.as_deref().filter(|text| dialect == Dialect::MySql || *text != "NULL") {
            match self.default_value(default, mapped, dialect) {
                Some(value) => line.push_str(&format!(" DEFAULT {value}")),
                None => mapped.notes.push(format!("DEFAULT {default} is dropped")),
            }
        }
        if self.extra.contains("on update") {
            match self.now().filter(|now| line.ends_with(&format!(" DEFAULT {now}"))) {
                Some(now) => line.push_str(&format!(" ON UPDATE {now}")),
                None => mapped.notes.push("ON UPDATE is dropped".to_owned()),
            }
        }
        match self.next_id {
            Some(next) if mapped.sql_type == "BIGINT" => line.push_str(&format!(" AUTO_INCREMENT({next})")),
            Some(_) => mapped.notes.push("AUTO_INCREMENT is dropped, because it needs a signed BIGINT".to_owned()),
            None => {}
        }
        if !self.comment.is_empty() {
            line.push_str(&format!(" COMMENT {}", quote(&self.comment)));
        }
        for (marker, note) in [
            (" generated", "the generated values are stored, without their expression"),
            ("invisible", "it is no longer INVISIBLE"),
        ] {
            if self.extra.contains(marker) {
                mapped.notes.push(note.to_owned());
            }
        }
        line
    }

    /// CURRENT_TIMESTAMP with the column's precision, if the column maps to DATETIME.
    fn now(&self) -> Option<String> {
        let digits = if self.scale == 0 { String::new() } else { format!("({})", self.scale) };
        let is_datetime = matches!(self.data_type.as_str(), "datetime" | "timestamp") && self.misfits == 0;
        is_datetime.then(|| format!("CURRENT_TIMESTAMP{digits}"))
    }

    /// The column's default as Coffer SQL, if it can be kept. MariaDB reports a default as SQL, MySQL as a bare value.
    fn default_value(&self, default: &str, mapped: &Mapped, dialect: Dialect) -> Option<String> {
        if default.to_lowercase().starts_with("current_timestamp")
            && let Some(now) = self.now()
        {
            return Some(now);
        }
        if mapped.kind == Kind::Json || mapped.sql_type.starts_with("VARBINARY") {
            return None;
        }
        let value = match (self.data_type.as_str(), dialect, &tokens(default)[..]) {
            ("bit", ..) => u64::from_str_radix(default.strip_prefix("b'")?.strip_suffix('\'')?, 2).ok()?.to_string(),
            (_, Dialect::MySql, _) => {
                let is_expression =
                    self.extra.contains("default_generated") || default.starts_with("CURRENT_TIMESTAMP");
                (!is_expression).then(|| default.to_owned())?
            }
            (.., [only]) if only.text.starts_with('\'') => only.string()?,
            _ => default.parse::<f64>().is_ok().then(|| default.to_owned())?,
        };
        let is_valid = mapped.kind != Kind::Time || value.parse::<jiff::civil::Date>().is_ok();
        is_valid.then(|| quote(&value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(data_type: &str) -> SourceColumn {
        SourceColumn { name: "c".into(), data_type: data_type.into(), nullable: true, ..SourceColumn::default() }
    }

    #[test]
    fn every_type_maps_to_one_that_holds_its_range() {
        let unsigned = |name| SourceColumn { unsigned: true, ..column(name) };
        let digits = |name, precision| SourceColumn { precision, ..column(name) };
        let text =
            |charset: &str, misfits| SourceColumn { length: 10, charset: charset.into(), misfits, ..column("char") };
        for (source, expected, noted) in [
            (column("tinyint"), "TINYINT", false),
            (unsigned("tinyint"), "SMALLINT", false),
            (unsigned("mediumint"), "INT", false),
            (unsigned("int"), "BIGINT", false),
            (unsigned("bigint"), "LARGEINT", false),
            (digits("bit", 7), "TINYINT", false),
            (digits("bit", 8), "SMALLINT", false),
            (digits("bit", 64), "LARGEINT", false),
            (digits("decimal", 38), "DECIMAL(38, 0)", false),
            (digits("decimal", 65), "VARCHAR(68)", true),
            (text("utf8mb4", 0), "VARCHAR(40)", false),
            (text("latin1", 0), "VARCHAR(30)", false),
            (text("ascii", 1), "VARBINARY", true),
            (SourceColumn { misfits: 1, ..column("date") }, "VARCHAR(26)", true),
            (column("timestamp"), "DATETIME(0)", true),
            (column("point"), "VARBINARY", true),
        ] {
            let mapped = source.map().unwrap();
            assert_eq!((mapped.sql_type.as_str(), !mapped.notes.is_empty()), (expected, noted), "{source:?}");
        }
        assert!(column("vector").map().unwrap_err().message().contains("type vector"));
        assert!(SourceColumn { longest_bytes: MAX_VALUE_BYTES + 1, ..column("longblob") }.map().is_err());
    }

    #[test]
    fn a_default_is_kept_or_reported() {
        for (dialect, data_type, default, extra, expected) in [
            (Dialect::MariaDb, "varchar", r"'it''s\\'", "", Some(r"'it''s\\'")),
            (Dialect::MariaDb, "varchar", "'NULL'", "", Some("'NULL'")),
            (Dialect::MariaDb, "varchar", "uuid()", "", None),
            (Dialect::MariaDb, "int", "-1", "", Some("'-1'")),
            (Dialect::MariaDb, "bit", "b'101'", "", Some("'5'")),
            (Dialect::MariaDb, "date", "'0000-00-00'", "", None),
            (Dialect::MariaDb, "datetime", "'2024-02-29 01:02:03'", "", Some("'2024-02-29 01:02:03'")),
            (Dialect::MariaDb, "timestamp", "current_timestamp()", "", Some("CURRENT_TIMESTAMP")),
            (
                Dialect::MySql,
                "datetime",
                "CURRENT_TIMESTAMP",
                "on update",
                Some("CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP"),
            ),
            (Dialect::MySql, "varchar", "NULL", "", Some("'NULL'")),
            (Dialect::MySql, "varchar", "", "", Some("''")),
            (Dialect::MySql, "varchar", "uuid()", "default_generated", None),
        ] {
            let source = SourceColumn { default: Some(default.into()), extra: extra.into(), ..column(data_type) };
            let mut mapped = source.map().unwrap();
            let line = source.definition(&mut mapped, dialect);
            assert_eq!(line.split_once(" DEFAULT ").map(|(_, value)| value), expected, "{default}");
            assert_eq!(mapped.notes.iter().any(|note| note.starts_with("DEFAULT")), expected.is_none(), "{default}");
        }
    }
}
