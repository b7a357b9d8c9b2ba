//! Executable comments such as `/*!40101 SET NAMES utf8 */`, which dumps and drivers use for MySQL-specific syntax.

use crate::lex::{Comments, Kind, tokens};
use std::borrow::Cow;

/// The MySQL version, as in the default `ServerOptions::version`. A `/*!NNNNN` comment with a higher one is ignored.
const VERSION: u32 = 80_033;

/// Replaces the delimiters of executable comments with spaces, so that their text becomes part of the statement. All
/// other bytes keep their offsets.
pub fn expand(sql: &str) -> Cow<'_, str> {
    if !sql.contains("/*!") {
        return Cow::Borrowed(sql);
    }
    let mut out = String::with_capacity(sql.len());
    let mut at = 0;
    for (_, range) in tokens(sql, Comments::Whole).filter(|(kind, _)| *kind == Kind::Executable) {
        if let Some(inside) = sql[range.clone()].strip_prefix("/*!") {
            out.push_str(&sql[at..range.start]);
            push_expanded(&mut out, inside);
            at = range.end;
        }
    }
    out.push_str(&sql[at..]);
    Cow::Owned(out)
}

fn push_expanded(out: &mut String, inside: &str) {
    let digits = inside.bytes().take(6).take_while(u8::is_ascii_digit).count();
    let (version, text) = inside.split_at(if digits < 5 { 0 } else { digits });
    let newer = version.parse::<u32>().is_ok_and(|version| version > VERSION);
    let (text, end) = text.strip_suffix("*/").map_or((text, ""), |text| (text, "  "));
    out.extend(std::iter::repeat_n(' ', "/*!".len() + version.len()));
    if newer {
        out.extend(text.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
    } else {
        out.push_str(text);
    }
    out.push_str(end);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn comment_delimiters_become_spaces() {
        for (sql, expected) in [
            ("select 1", "select 1"),
            ("/*!40101 SET NAMES utf8 */", "         SET NAMES utf8   "),
            ("/*! a */ '/*!b*/' /* c */", "    a    '/*!b*/' /* c */"),
            ("/*!99999 a\nb */c", "          \n    c"),
            ("/*!4 a */", "   4 a   "),
            ("/*!é", "   é"),
            ("é /*!é*/ü", "é    é  ü"),
        ] {
            assert_eq!(expand(sql), expected, "{sql}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics_and_the_length_stays(sql in r#"([a-z0-9;'"`*/! \n-]|/\*!|\*/|é){0,40}"#) {
            prop_assert_eq!(expand(&sql).len(), sql.len());
        }
    }
}
