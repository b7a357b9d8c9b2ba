//! Validation of names and labels. They are checked when assigned, so every name in use is well-formed.
//!
//! The patterns are those that Doris quotes in its errors. Where they allow ASCII letters, letters of any script are
//! allowed.

use coffer_fe_meta::error::{Error, Result, number};
use coffer_table::name::is_name_char;

pub const LABEL_PATTERN: &str = "^[-_A-Za-z0-9:]{1,128}$";
/// The pattern for database, partition, repository and broker names.
pub const COMMON_PATTERN: &str = "^[a-zA-Z][a-zA-Z0-9-_]{0,63}$";
pub const TABLE_PATTERN: &str = "^[a-zA-Z][a-zA-Z0-9-_]*$";
/// Maximum characters of a table name.
pub const MAX_TABLE_NAME: usize = 64;
pub const COLUMN_PATTERN: &str = "^[_a-zA-Z@0-9][.a-zA-Z0-9_+-/?@#$%^&*\"\\s,:]{0,255}$";
/// The Doris session variable that enables non-ASCII names.
pub const UNICODE_NAMES: &str = "enable_unicode_name_support";
/// The variable that selects the column layout of SHOW statements.
pub const SHOW_DIALECT: &str = "show_dialect";
/// The note that follows a pattern in error messages.
pub const ANY_SCRIPT: &str = "(non-ASCII letters are allowed too)";
const RESERVED_PARTITION_PREFIX: &str = "placeholder_";

pub fn check_label(label: &str) -> Result<()> {
    let good = |c: char| is_name_char(c) || c == ':';
    if (1..=128).contains(&label.chars().count()) && label.chars().all(good) {
        return Ok(());
    }
    Err(Error::invalid(format!("Label format error. regex: {LABEL_PATTERN}, label: {label} {ANY_SCRIPT}")))
}

pub fn check_database(name: &str) -> Result<()> {
    if is_common(name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "Incorrect database name '{name}'. Database name regex is '{COMMON_PATTERN}' {ANY_SCRIPT}"
    ))
    .numbered(number::BAD_DATABASE_NAME))
}

pub fn check_table(name: &str) -> Result<()> {
    if is_word(name) && name.chars().count() <= MAX_TABLE_NAME {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "Incorrect table name '{name}'. Table name regex is '{TABLE_PATTERN}', at most {MAX_TABLE_NAME} characters \
         {ANY_SCRIPT}"
    ))
    .numbered(number::BAD_TABLE_NAME))
}

pub fn check_partition(name: &str) -> Result<()> {
    if name.get(..RESERVED_PARTITION_PREFIX.len()).is_some_and(|p| p.eq_ignore_ascii_case(RESERVED_PARTITION_PREFIX)) {
        return Err(Error::invalid(format!(
            "Incorrect partition name '{name}'. Names that begin with {RESERVED_PARTITION_PREFIX} are reserved"
        )));
    }
    check_common("partition", name)
}

pub fn check_common(what: &str, name: &str) -> Result<()> {
    if is_common(name) {
        return Ok(());
    }
    Err(Error::invalid(format!("Incorrect {what} name '{name}'. The name must match '{COMMON_PATTERN}' {ANY_SCRIPT}")))
}

pub fn check_column(name: &str) -> Result<()> {
    let first = |c: char| c.is_alphanumeric() || matches!(c, '_' | '@');
    let other =
        |c: char| c.is_alphanumeric() || is_name_char(c) || c.is_ascii_whitespace() || "._+-/?@#$%^&*\",:".contains(c);
    let mut chars = name.chars();
    let good = chars.next().is_some_and(first) && chars.all(other) && name.chars().count() <= 256;
    if good {
        return Ok(());
    }
    Err(Error::invalid(format!("Incorrect column name '{name}'. Column regex is '{COLUMN_PATTERN}' {ANY_SCRIPT}"))
        .numbered(number::BAD_COLUMN_NAME))
}

fn is_word(name: &str) -> bool {
    name.starts_with(char::is_alphabetic) && name.chars().all(is_name_char)
}

fn is_common(name: &str) -> bool {
    is_word(name) && name.chars().count() <= 64
}

const RESERVED_DATABASES: [&str; 3] = ["information_schema", "mysql", "__internal_schema"];

pub fn check_not_reserved(name: &str) -> Result<()> {
    if RESERVED_DATABASES.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
        return Err(coffer_fe_meta::error::database_exists(name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels() {
        for good in ["a", "20240101", "snap-1_x:y", "备份", &"a".repeat(128)] {
            assert!(check_label(good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "€", "a.b", &"a".repeat(129)] {
            assert!(check_label(bad).unwrap_err().message().starts_with("Label format error. regex: "), "{bad}");
        }
    }

    #[test]
    fn names() {
        let long = "a".repeat(65);
        for bad in ["", "1a", "_a", "a.b", "a b", "a\u{3000}b", "\u{301}a", "a🦀", &long] {
            assert!(check_database(bad).unwrap_err().message().starts_with("Incorrect database name"), "{bad}");
            assert!(check_table(bad).unwrap_err().message().starts_with("Incorrect table name"), "{bad}");
            assert!(check_partition(bad).unwrap_err().message().starts_with("Incorrect partition name"), "{bad}");
        }
        for good in ["a", "A-b_1", "é", "ชื่อ", "हिन्दी", &"库".repeat(64)] {
            assert!(check_database(good).is_ok() && check_table(good).is_ok() && check_partition(good).is_ok());
        }
        assert!(check_partition("Placeholder_1").is_err());
        assert!(check_partition("placeholder").is_ok());
    }

    #[test]
    fn columns() {
        for good in ["a", "_x", "@x", "1", "größe", "ชื่อ", "a b", "a.b"] {
            assert!(check_column(good).is_ok(), "{good}");
        }
        for bad in ["", "-a", "a;b", "a`b", "a'b"] {
            assert!(check_column(bad).is_err(), "{bad}");
        }
    }
}
