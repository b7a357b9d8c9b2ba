//! Translates a Coffer table definition for Doris or StarRocks, with a note for everything that changes. No I/O.

use super::definition::Definition;
use super::lexer::{Token, rewrite, tokens};
use super::table::{Product, Table};
use coffer_ddl::properties::{REPLICATION_ALLOCATION, REPLICATION_NUM, SEQUENCE_COLUMN, allocated_replicas};
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

const DORIS_MAX_VARCHAR: u32 = 65_533;
const AUTO_RANGE: &str = "AUTO PARTITION BY RANGE ( date_trunc ( _ , _ ) )";
const MERGE_ON_WRITE: &str = "enable_unique_key_merge_on_write";
const COMMON_PROPERTIES: [&str; 3] = [REPLICATION_NUM, "colocate_with", "bloom_filter_columns"];
/// The `dynamic_partition.` properties that StarRocks has.
const STARROCKS_DYNAMIC: [&str; 10] = [
    "enable",
    "time_unit",
    "time_zone",
    "start",
    "end",
    "prefix",
    "buckets",
    "replication_num",
    "start_day_of_week",
    "start_day_of_month",
];

pub(super) fn translate(table: &mut Table, target: Product) -> Result<()> {
    let mut definition = Definition::parse(&table.definition)?;
    let mut translator =
        Translator { is_doris: target == Product::Doris, nullable: Vec::new(), notes: BTreeSet::new() };
    let has = |word: &str| tokens(&definition.head).iter().any(|token| token.is(word));
    let (is_primary, is_automatic) = (has("PRIMARY"), has("AUTO") || has("time_slice"));
    let nullable = |line: &&String| !tokens(line).windows(2).any(|pair| starts(pair, "NOT NULL"));
    translator.nullable = definition
        .columns
        .iter()
        .filter(nullable)
        .filter_map(|line| Some(tokens(line).first()?.text.to_owned()))
        .collect();
    for clauses in [&mut definition.head, &mut definition.tail] {
        *clauses = rewrite(clauses, |run| translator.clause(run));
    }
    // The key, partition and bucket columns.
    let clauses = format!("{} {}", definition.head, definition.tail);
    let is_key = |name: &str| tokens(&clauses).iter().any(|token| token.text.eq_ignore_ascii_case(name));
    for line in std::mem::take(&mut definition.columns) {
        match &tokens(&line)[..] {
            [name, kind, ..] if kind.is("varbinary") => {
                return Err(Error::not_supported(format!(
                    "column {} is VARBINARY, which a JSON load cannot carry; use `cofferctl repository export`",
                    name.text
                )));
            }
            [keyword, ..] if keyword.is("INDEX") => translator.note(&format!("dropped: {line}")),
            words => {
                let is_key = words.first().is_some_and(|name| is_key(name.text));
                definition.columns.push(rewrite(&line, |run| translator.column(run, is_key)));
            }
        }
    }
    if !translator.is_doris {
        definition.partitions.take_if(|_| is_automatic);
        definition.partitions.iter_mut().flatten().for_each(|partition| unwrap_list_values(&mut partition.clause));
    }
    definition.properties.retain_mut(|(key, value)| translator.property(key, value));
    if translator.is_doris && is_primary {
        definition.properties.push((MERGE_ON_WRITE.to_owned(), "true".to_owned()));
    }
    table.definition = definition.to_string();
    table.notes.extend(translator.notes);
    Ok(())
}

/// StarRocks writes the values of a single LIST column as `IN ("a", "b")`, and Coffer as `IN (("a"), ("b"))`.
fn unwrap_list_values(clause: &mut String) {
    if tokens(clause).iter().any(|token| token.is("IN")) {
        *clause = rewrite(clause, |run| starts(run, "( _ )").then(|| (3, run[1].text.to_owned())));
    }
}

/// Whether `run` starts with the words of `pattern`, in which `_` matches any token.
fn starts(run: &[Token<'_>], pattern: &str) -> bool {
    pattern.split(' ').enumerate().all(|(at, word)| run.get(at).is_some_and(|token| word == "_" || token.is(word)))
}

struct Translator {
    is_doris: bool,
    /// The quoted names of the columns that may be NULL.
    nullable: Vec<String>,
    notes: BTreeSet<String>,
}

impl Translator {
    fn note(&mut self, note: &str) {
        self.notes.insert(note.to_owned());
    }

    /// Applies the first rule that matches. A rule is a pattern, its replacement, and a note unless only syntax changes.
    fn apply(&mut self, run: &[Token<'_>], rules: &[[&str; 3]]) -> Option<(usize, String)> {
        let [pattern, replacement, note] = rules.iter().find(|[pattern, ..]| starts(run, pattern))?;
        if !note.is_empty() {
            self.note(note);
        }
        Some((pattern.split(' ').count(), (*replacement).to_owned()))
    }

    fn column(&mut self, run: &[Token<'_>], is_key: bool) -> Option<(usize, String)> {
        if run[0].is("AUTO_INCREMENT") {
            self.note("the AUTO_INCREMENT counter is not copied; raise it above the largest id before you write");
        }
        if self.is_doris {
            let is_long = run.get(2).and_then(|length| length.text.parse::<u32>().ok()) > Some(DORIS_MAX_VARCHAR);
            let pattern = if is_long { "varchar ( _ )" } else { "string" };
            let shorter = "STRING or a longer VARCHAR in a key, partition or bucket column becomes VARCHAR(65533)";
            return match (is_key, is_long) {
                (true, _) => self.apply(run, &[[pattern, "varchar(65533)", shorter]]),
                (false, true) => self.apply(run, &[[pattern, "string", "VARCHAR above 65533 bytes becomes STRING"]]),
                (false, false) => None,
            };
        }
        let rules = [
            ["datetime ( _ )", "datetime", "DATETIME(n) becomes DATETIME"],
            ["string", "varchar(1048576)", "STRING becomes VARCHAR(1048576)"],
            ["variant", "json", "VARIANT becomes JSON"],
            ["ON UPDATE CURRENT_TIMESTAMP ( _ )", "", "ON UPDATE is dropped"],
            ["ON UPDATE CURRENT_TIMESTAMP", "", "ON UPDATE is dropped"],
            ["CURRENT_TIMESTAMP ( _ )", "CURRENT_TIMESTAMP", "DEFAULT CURRENT_TIMESTAMP loses its precision"],
            ["AUTO_INCREMENT ( _ )", "AUTO_INCREMENT", ""],
            [":", " ", ""],
        ];
        self.apply(run, &rules)
    }

    fn clause(&mut self, run: &[Token<'_>]) -> Option<(usize, String)> {
        let word = |at: usize| run.get(at).map_or("", |token| token.text);
        if !self.is_doris {
            let truncated = format!("PARTITION BY date_trunc({}, {})", word(9), word(7));
            let rules = [
                [AUTO_RANGE, truncated.as_str(), ""],
                ["AUTO PARTITION BY LIST", "PARTITION BY", ""],
                ["BUCKETS AUTO", "", ""],
            ];
            return self.apply(run, &rules);
        }
        if starts(run, "ORDER BY") {
            self.note("ORDER BY is dropped");
            return Some((run.iter().position(|token| token.is(")"))? + 1, String::new()));
        }
        // Doris creates range partitions only for a column that is NOT NULL.
        if self.nullable.iter().any(|name| name.eq_ignore_ascii_case(word(7))) && starts(run, AUTO_RANGE) {
            let plain = format!("PARTITION BY RANGE({})", word(7));
            return self.apply(run, &[[AUTO_RANGE, plain.as_str(), "loads no longer create partitions"]]);
        }
        let range = format!("RANGE({})", word(2));
        let rules = [
            ["PRIMARY KEY", "UNIQUE KEY", "PRIMARY KEY becomes UNIQUE KEY with merge-on-write"],
            ["time_slice ( _ , INTERVAL _ _ )", range.as_str(), "loads no longer create partitions"],
        ];
        self.apply(run, &rules)
    }

    /// Translates a property, and returns whether the target has it.
    fn property(&mut self, key: &mut String, value: &mut String) -> bool {
        if let (Some(prefix), Some(replicas)) = (key.strip_suffix(REPLICATION_ALLOCATION), allocated_replicas(value)) {
            *key = format!("{prefix}{REPLICATION_NUM}");
            *value = replicas.to_string();
        }
        let is_kept = match key.strip_prefix("dynamic_partition.") {
            Some(name) => self.is_doris || STARROCKS_DYNAMIC.contains(&name),
            None if COMMON_PROPERTIES.contains(&key.as_str()) => true,
            None if self.is_doris => [SEQUENCE_COLUMN, MERGE_ON_WRITE].contains(&key.as_str()),
            None => key == "partition_live_number",
        };
        if !is_kept {
            self.note(&format!("property {key} is dropped"));
        }
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(definition: &str, target: Product) -> String {
        let mut table = Table { definition: definition.into(), ..Table::default() };
        translate(&mut table, target).unwrap();
        table.definition.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_target_gets_its_own_syntax() {
        let definition = r#"(`d` datetime(3) NOT NULL, `s` struct<`string`:varchar(70000)>, INDEX i (`d`)) PRIMARY KEY(`d`)
            AUTO PARTITION BY RANGE (date_trunc(`d`, 'day')) () DISTRIBUTED BY HASH(`d`) BUCKETS AUTO ORDER BY (`d`)
            PROPERTIES ("replication_allocation" = "tag.location.default: 2", "history_retention" = "0")"#;
        assert_eq!(
            translated(definition, Product::Doris),
            "( `d` datetime(3) NOT NULL, `s` struct<`string`:string> ) UNIQUE KEY(`d`) AUTO PARTITION BY RANGE \
             (date_trunc(`d`, 'day')) () DISTRIBUTED BY HASH(`d`) BUCKETS AUTO PROPERTIES (\"replication_num\" = \"2\", \
             \"enable_unique_key_merge_on_write\" = \"true\")"
        );
        assert_eq!(
            translated(definition, Product::StarRocks),
            "( `d` datetime NOT NULL, `s` struct<`string` varchar(70000)> ) PRIMARY KEY(`d`) PARTITION BY date_trunc('day', `d`) \
             DISTRIBUTED BY HASH(`d`) ORDER BY (`d`) PROPERTIES (\"replication_num\" = \"2\")"
        );
        let keyed = r#"(`k` string, `b` varchar(70000), `d` date NULL, `v` string) DUPLICATE KEY(`k`)
            AUTO PARTITION BY RANGE (date_trunc(`d`, 'day')) () DISTRIBUTED BY HASH(`b`) ORDER BY (`v`)"#;
        assert_eq!(
            translated(keyed, Product::Doris),
            "( `k` varchar(65533), `b` varchar(65533), `d` date NULL, `v` string ) DUPLICATE KEY(`k`) PARTITION BY \
             RANGE(`d`) () DISTRIBUTED BY HASH(`b`)"
        );
        let list = r#"(`k` int) PARTITION BY LIST (`k`) (PARTITION `p` VALUES IN (("1"), ("2")))"#;
        assert!(translated(list, Product::StarRocks).ends_with(r#"IN ("1", "2"))"#));
    }
}
