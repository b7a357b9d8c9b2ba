//! String escapes that sqlparser and MySQL read differently. Pure.

use coffer_mysql::lex::{Comments, Kind, tokens};
use std::borrow::Cow;

/// Drops the backslash of `\a` and `\f` in strings. They are letters in MySQL, but control characters in sqlparser.
pub(super) fn normalize(sql: &str) -> Cow<'_, str> {
    if !sql.contains("\\a") && !sql.contains("\\f") {
        return Cow::Borrowed(sql);
    }
    let mut out = String::with_capacity(sql.len());
    for (kind, range) in tokens(sql, Comments::Whole) {
        let is_string = kind == Kind::Quoted && !sql[range.start..].starts_with('`');
        let mut escaped = false;
        for letter in sql[range].chars() {
            if escaped && matches!(letter, 'a' | 'f') {
                out.pop();
            }
            out.push(letter);
            escaped = is_string && !escaped && letter == '\\';
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        /// `cofferctl` reads pasted statements with `lex`.
        #[test]
        fn the_parser_and_the_lexer_read_a_string_alike(inside in r#"(\\[0abfnrtZq%_'"\\é]|''|[a-c"%_é \n]){0,12}"#) {
            let token = format!("'{inside}'");
            prop_assert_eq!(crate::string_literal(&super::normalize(&token)), Some(coffer_mysql::lex::unquoted(&token)));
        }
    }
}
