//! Splits a Doris, StarRocks or Coffer table definition into its columns, partitions and properties. No I/O.

use super::lexer::{Token, tokens};
use crate::sql::properties_clause;
use coffer_stdx::{Error, Result};
use std::fmt;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Definition {
    /// The definitions of columns and indexes.
    pub(super) columns: Vec<String>,
    /// The clauses before the partition list, or all clauses if there is no list.
    pub(super) head: String,
    pub(super) is_partitioned: bool,
    /// `None` without a partition list. StarRocks prints none for tables that are partitioned by an expression.
    pub(super) partitions: Option<Vec<Partition>>,
    /// The clauses between the partition list and PROPERTIES.
    pub(super) tail: String,
    pub(super) properties: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) name: String,
    /// `PARTITION name VALUES ...`.
    pub(super) clause: String,
}

impl Definition {
    /// Parses the output of SHOW CREATE TABLE, ignoring the text before the column list.
    pub(super) fn parse(sql: &str) -> Result<Definition> {
        Definition::try_parse(sql)
            .ok_or_else(|| Error::not_supported("the output of SHOW CREATE TABLE has an unknown form"))
    }

    fn try_parse(sql: &str) -> Option<Definition> {
        let all = tokens(sql);
        let end = all.iter().position(|token| token.is(";")).unwrap_or(all.len());
        let parts = groups(all.get(all.iter().position(|token| token.is("("))?..end)?)?;
        let (columns, mut clauses) = parts.split_first()?;
        let columns = items(columns)?.iter().map(|item| text(sql, item)).collect();
        let mut definition = Definition { columns, ..Definition::default() };
        if let [rest @ .., [keyword], list] = clauses
            && keyword.is("PROPERTIES")
        {
            let pair = |item: &Vec<Token<'_>>| item.first()?.string().zip(item.get(2)?.string());
            definition.properties = items(list)?.iter().map(pair).collect::<Option<_>>()?;
            clauses = rest;
        }
        let is_list = |part: &&[Token<'_>]| part.get(1).is_some_and(|first| first.is(")") || first.is("PARTITION"));
        let keyword = clauses.iter().position(|part| part[0].is("PARTITION"));
        definition.is_partitioned = keyword.is_some();
        if let Some(at) = keyword.and_then(|start| Some(start + clauses[start..].iter().position(is_list)?)) {
            let partition = |item: &Vec<Token<'_>>| {
                let name = text(sql, item.get(1..item.iter().position(|token| token.is("VALUES"))?)?);
                Some(Partition { name: name.trim_matches('`').to_owned(), clause: text(sql, item) })
            };
            definition.partitions = Some(items(clauses[at])?.iter().map(partition).collect::<Option<_>>()?);
            definition.tail = text(sql, &clauses[at + 1..].concat());
            clauses = &clauses[..at];
        }
        definition.head = text(sql, &clauses.concat());
        Some(definition)
    }

    pub(super) fn without_partitions(&self) -> Definition {
        Definition { partitions: self.partitions.as_ref().map(|_| Vec::new()), ..self.clone() }
    }

    pub(super) fn partition_clause(&self, name: &str) -> Option<&str> {
        self.partitions.iter().flatten().find(|partition| partition.name == name).map(|found| found.clause.as_str())
    }
}

/// Prints the part of CREATE TABLE after the table name.
impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "(\n  {}\n) {}", self.columns.join(",\n  "), self.head)?;
        if let Some(partitions) = &self.partitions {
            let clauses: Vec<&str> = partitions.iter().map(|partition| partition.clause.as_str()).collect();
            write!(f, "\n({})", clauses.join(",\n"))?;
        }
        write!(f, "\n{}{}", self.tail, properties_clause(&self.properties))
    }
}

fn text(sql: &str, run: &[Token<'_>]) -> String {
    run.first().zip(run.last()).map_or("", |(first, last)| &sql[first.span.start..last.span.end]).to_owned()
}

/// Splits `run` into single tokens and bracketed groups. Any bracket closes any other, as in the range `[a, b)`.
fn groups<'r, 'a>(run: &'r [Token<'a>]) -> Option<Vec<&'r [Token<'a>]>> {
    let (mut found, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (at, token) in run.iter().enumerate() {
        match token.text {
            "(" | "[" | "<" => depth += 1,
            ")" | "]" | ">" => depth = depth.checked_sub(1)?,
            _ => {}
        }
        if depth == 0 {
            found.push(&run[start..=at]);
            start = at + 1;
        }
    }
    (depth == 0).then_some(found)
}

/// The comma-separated items of a bracketed group.
pub(super) fn items<'a>(group: &[Token<'a>]) -> Option<Vec<Vec<Token<'a>>>> {
    let [_, inner @ .., _] = group else { return None };
    Some(groups(inner)?.split(|part| part[0].is(",")).filter(|item| !item.is_empty()).map(<[_]>::concat).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_survives_printing() {
        let sql = r#"CREATE TABLE `t` (`k` int COMMENT 'a, (', `m` map<int,int>) COMMENT "PARTITION"
            PARTITION BY RANGE(`k`) (PARTITION p-1 VALUES [("1"), ("2")), PARTITION `q` VALUES [("2"), (MAXVALUE)))
            DISTRIBUTED BY RANDOM PROPERTIES ("a" = "b");"#;
        let parsed = Definition::parse(sql).unwrap();
        assert_eq!(parsed.partition_clause("p-1"), Some(r#"PARTITION p-1 VALUES [("1"), ("2"))"#));
        assert!(parsed.columns.len() == 2 && parsed.properties.len() == 1 && parsed.partition_clause("q").is_some());
        for definition in [parsed.without_partitions(), parsed] {
            assert_eq!(Definition::parse(&definition.to_string()).unwrap(), definition);
        }
        let unlisted = Definition::parse("(d date) PARTITION BY date_trunc('day', d) DISTRIBUTED BY HASH(d)").unwrap();
        assert!(unlisted.is_partitioned && unlisted.partitions.is_none());
        for wrong in ["", "(", "; (k int)", "(k int))", "(k int) PROPERTIES x"] {
            assert!(Definition::parse(wrong).is_err(), "{wrong}");
        }
    }
}
