//! Adds to a syntax error the statements that could have been meant, from the syntax sections of HELP.

use super::help::{TOPICS, Topic};
use coffer_fe_meta::error::{Error, number};
use std::collections::BTreeSet;
use std::sync::LazyLock;

const MAX_SUGGESTIONS: usize = 8;
/// Only this much of a statement is compared.
const HEAD_BYTES: usize = 100;

/// The leading keywords of every form of every statement.
static FORMS: LazyLock<BTreeSet<Vec<&str>>> = LazyLock::new(|| TOPICS.values().flat_map(forms).collect());

fn forms(topic: &Topic) -> Vec<Vec<&str>> {
    let name = Vec::from_iter(topic.name.split(' '));
    let is_keyword = |word: &&str| word.bytes().all(|letter| letter.is_ascii_uppercase());
    let lines = topic
        .syntax_lines()
        .map(|line| Vec::from_iter(line.trim_start_matches("[EXPLAIN] ").split_whitespace().take_while(is_keyword)));
    lines
        .filter(|words| words.first() == name.first())
        .map(|words| if name.starts_with(&words) { name.clone() } else { words })
        .collect()
}

fn candidates(sql: &str) -> Vec<String> {
    let head = sql[..sql.floor_char_boundary(HEAD_BYTES)].to_ascii_uppercase();
    let words = Vec::from_iter(
        head.split(|letter: char| letter.is_whitespace() || "(;".contains(letter)).filter(|word| !word.is_empty()),
    );
    let is_alike =
        |(keyword, word): &(&&str, &&str)| strsim::osa_distance(keyword, word) <= usize::from(keyword.len() > 3);
    let matched = |form: &Vec<&str>| form.iter().zip(&words).take_while(is_alike).count();
    let best = FORMS.iter().map(matched).max().unwrap_or(0).max(1);
    let mut found = Vec::from_iter(FORMS.iter().filter(|form| matched(form) == best));
    // If the keywords are right, the error already says what is wrong after them.
    if found.iter().any(|form| words.starts_with(form)) && (best > 1 || found.len() == 1) {
        return Vec::new();
    }
    let next = match words.get(best).copied().unwrap_or_default() {
        "JOBS" => "BACKUP",
        word => word,
    };
    found.sort_by_key(|form| form[best..].iter().map(|keyword| strsim::osa_distance(keyword, next)).min());
    found.into_iter().take(MAX_SUGGESTIONS).map(|form| form.join(" ")).collect()
}

pub(super) fn add(error: Error, sql: &str) -> Error {
    let found = if error.number() == number::SYNTAX { candidates(sql) } else { Vec::new() };
    if found.is_empty() {
        return error;
    }
    let text = format!("{}. Similar statements, which HELP explains: {}", error.message(), found.join(", "));
    Error::new(error.kind(), text).numbered(error.number())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_keywords_get_suggestions_and_right_ones_do_not() {
        for (sql, meant) in [
            ("restore table t from r", "RESTORE DATABASE"),
            ("SHOW BACKUPS;", "SHOW BACKUP SCHEDULES"),
            ("SHOW SCHEDULES", "SHOW BACKUP SCHEDULES"),
            ("VERFIY REPOSITORY r", "VERIFY REPOSITORY"),
        ] {
            assert!(candidates(sql).iter().any(|found| found == meant), "{sql}: {:?}", candidates(sql));
        }
        for sql in ["CREATE TABLE t (", "SELECT (", "", "ü".repeat(80).as_str()] {
            assert_eq!(candidates(sql), [""; 0], "{sql}");
        }
    }
}
