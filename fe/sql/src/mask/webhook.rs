//! Finds the secrets of a statement about a notification, whose whole URL is one, even if the statement is misspelled.

use coffer_mysql::lex::{self, Comments, Kind};
use std::ops::Range;

/// After the word that marks such a statement: every string and comment, except the name, property keys and the events.
pub(super) fn secrets(sql: &str) -> Vec<Range<usize>> {
    let lower = sql.to_ascii_lowercase();
    if !lower.contains("notif") && !lower.contains("url") {
        return Vec::new();
    }
    let mut found = Vec::new();
    let (mut start, mut previous, mut words) = (None, "", 0);
    for (kind, range) in lex::tokens(sql, Comments::EnterExecutable) {
        let (text, rest) = (&lower[range.clone()], lower[range.end..].trim_start());
        match (kind, start) {
            (Kind::Symbol(b';'), _) => words = 0,
            (Kind::Word, _) => {
                let is_subject =
                    text.starts_with("notif") && ["create", "alter", "drop", "test", "replace"].contains(&previous);
                let is_url = text == "url" && (1..8).contains(&words) && rest.starts_with(['"', '\'']);
                start = start.or((is_subject || is_url).then_some(range.end));
                (previous, words) = (text, words + 1);
            }
            (Kind::Quoted, Some(_)) => {
                let inner = &text[1..text.len() - 1];
                let is_named = ["notification", "exists", "events"].contains(&previous) || rest.starts_with('=');
                if !is_named || inner.contains(['/', ':']) {
                    found.push(range.start + 1..range.end - 1);
                }
                previous = inner;
            }
            (Kind::Comment, Some(_)) if text.contains("://") => found.push(range),
            // A missing quote turns strings into words, so nothing can be told apart.
            (Kind::Unclosed | Kind::Symbol(b':' | b'/'), Some(start))
                if !text.starts_with('/') || !lower[..range.start].ends_with('*') =>
            {
                found.push(start..sql.len());
                break;
            }
            _ => {}
        }
    }
    found
}
