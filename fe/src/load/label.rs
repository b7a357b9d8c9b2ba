//! Validation of load labels.

use coffer_fe_sql::names::ANY_SCRIPT;
use coffer_stdx::{Error, Result};
use coffer_table::name::is_name_char;

const MAX_CHARS: usize = 128;

/// Checks that a label has 1 to 128 characters: letters and digits of any script, `-`, `_`, `:` and `.`.
pub(crate) fn check(label: &str) -> Result<()> {
    let allowed = |character: char| is_name_char(character) || ":.".contains(character);
    if (1..=MAX_CHARS).contains(&label.chars().count()) && label.chars().all(allowed) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "Label format error. regex: ^[-_A-Za-z0-9:.]{{1,{MAX_CHARS}}}$, label: {label} {ANY_SCRIPT}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_follow_the_known_rule() {
        for label in ["a", "load_2024-01-01", "a:b.c", &"导".repeat(128), &"x".repeat(128)] {
            assert_eq!(check(label), Ok(()), "{label}");
        }
        for label in ["", "a b", "€", "a/b", &"x".repeat(129)] {
            assert!(check(label).unwrap_err().message().starts_with("Label format error. regex:"), "{label}");
        }
    }
}
