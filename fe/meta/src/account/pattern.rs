//! Matching of LIKE patterns and host patterns.

use std::collections::BTreeSet;
use std::convert::identity;

/// The addresses that the host pattern `localhost` matches.
const LOCAL_ADDRESSES: [&str; 2] = ["127.0.0.1", "::1"];

/// Whether a text matches a LIKE pattern: `%`, `_`, backslash escapes; ASCII case does not matter.
pub fn like(pattern: &str, text: &str) -> bool {
    matches(&pieces(pattern, lower), text, lower)
}

/// A case-sensitive [`like`], as used for labels.
pub fn like_exactly(pattern: &str, text: &str) -> bool {
    matches(&pieces(pattern, identity), text, identity)
}

/// Compile a LIKE pattern into a matcher. Without a pattern, everything matches.
pub fn chooser(pattern: Option<&str>) -> impl Fn(&str) -> bool + use<> {
    let pattern = pattern.map(|pattern| pieces(pattern, lower));
    move |text| pattern.as_ref().is_none_or(|pattern| matches(pattern, text, lower))
}

fn lower(c: char) -> char {
    c.to_ascii_lowercase()
}

/// Match `text` against a parsed pattern; `read` normalizes each character.
fn matches(pattern: &[Piece], text: &str, read: fn(char) -> char) -> bool {
    let text: Vec<char> = text.chars().map(read).collect();
    // Greedy matching that backtracks only to the last `%`. Linear in practice, O(pattern * text) at worst.
    let (mut p, mut t, mut back) = (0, 0, None);
    while t < text.len() {
        match pattern.get(p) {
            Some(Piece::Any) => {
                back = Some((p, t));
                p += 1;
            }
            Some(Piece::One) => (p, t) = (p + 1, t + 1),
            Some(Piece::Char(wanted)) if *wanted == text[t] => (p, t) = (p + 1, t + 1),
            Some(Piece::Char(_)) | None => match back {
                Some((star, from)) => {
                    back = Some((star, from + 1));
                    (p, t) = (star + 1, from + 1);
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|piece| *piece == Piece::Any)
}

#[derive(PartialEq)]
enum Piece {
    Any,
    One,
    Char(char),
}

fn pieces(pattern: &str, read: fn(char) -> char) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        pieces.push(match c {
            '%' => Piece::Any,
            '_' => Piece::One,
            '\\' => Piece::Char(read(chars.next().unwrap_or('\\'))),
            other => Piece::Char(read(other)),
        });
    }
    pieces
}

/// How specifically a host pattern matches an address: larger is more specific, and `None` is no match.
pub(super) fn host_rank(pattern: &str, host: &str) -> Option<(bool, usize)> {
    let local = pattern.eq_ignore_ascii_case("localhost") && LOCAL_ADDRESSES.contains(&host);
    (local || like(pattern, host)).then(|| specificity(pattern))
}

pub(super) fn specificity(pattern: &str) -> (bool, usize) {
    let literal = pattern.find(['%', '_']).unwrap_or(pattern.len());
    (literal == pattern.len(), literal)
}

/// Whether some text matches both host patterns.
pub(super) fn hosts_overlap(left: &str, right: &str) -> bool {
    if LOCAL_ADDRESSES.iter().any(|host| host_rank(left, host).and(host_rank(right, host)).is_some()) {
        return true;
    }
    let (left, right) = (pieces(left, lower), pieces(right, lower));
    // The pairs of positions that one text can reach. Each step leads to a later pair, so none is visited twice.
    let mut open = BTreeSet::from([(0, 0)]);
    while let Some((l, r)) = open.pop_first() {
        match (left.get(l), right.get(r)) {
            (None, None) => return true,
            (Some(Piece::Any), _) | (_, Some(Piece::Any)) => {
                open.extend(
                    [(l + 1, r), (l, r + 1)].into_iter().filter(|(l, r)| *l <= left.len() && *r <= right.len()),
                );
            }
            (Some(one), Some(other)) if one == other || [one, other].contains(&&Piece::One) => {
                _ = open.insert((l + 1, r + 1))
            }
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn like_supports_wildcards_escapes_and_backtracking() {
        for (pattern, text, expected) in [
            ("%", "", true),
            ("", "", true),
            ("", "a", false),
            ("a_c", "ABC", true),
            ("a_c", "ac", false),
            ("%ab%ab", "abxabab", true),
            ("%ab", "abx", false),
            ("a\\_c", "abc", false),
            ("a\\_c", "a_c", true),
            ("100\\%", "100%", true),
            ("é%", "école", true),
            ("tail\\", "tail\\", true),
        ] {
            assert_eq!(like(pattern, text), expected, "{pattern} {text}");
            assert_eq!(chooser(Some(pattern))(text), expected, "{pattern} {text}");
        }
        assert!(chooser(None)("a"));
    }

    #[test]
    fn case_sensitive_like_has_the_same_wildcards_and_escapes() {
        for (pattern, text, expected) in [
            ("S%", "S1", true),
            ("S%", "s1", false),
            ("s_", "s1", true),
            ("a\\_C", "a_C", true),
            ("a\\_C", "a_c", false),
        ] {
            assert_eq!(like_exactly(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn hosts_rank_by_how_much_of_them_is_literal() {
        assert_eq!(host_rank("10.%", "10.1.2.3"), Some((false, 3)));
        assert_eq!(host_rank("10.1.2.3", "10.1.2.3"), Some((true, 8)));
        assert_eq!(host_rank("10.1.2._", "10.1.2.33"), None);
        assert_eq!(host_rank("LOCALHOST", "::1"), Some((true, 9)));
        assert_eq!(host_rank("localhost", "10.0.0.1"), None);
    }
}
