//! Grammar tests by statement: the accepted forms, and the error messages for refused ones.

mod accounts;
mod broker_load;
mod defines;
mod definitions;
mod jobs;
mod manual;
mod notifications;
mod queries;
mod robust;
mod schedules;
mod shows;

use crate::ast::{ObjectName, Properties, RowCondition, RowFilter, RowOperator, Statement};
use crate::parse;
use coffer_fe_meta::error::{Error, ErrorKind};

fn good(sql: &str) -> Statement {
    parse(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
}

fn bad(sql: &str) -> Error {
    match parse(sql) {
        Ok(statement) => panic!("{sql}: {statement:?}"),
        Err(error) => error,
    }
}

fn same(cases: &[(&str, Statement)]) {
    for (sql, expected) in cases {
        assert_eq!(&good(sql), expected, "{sql}");
    }
}

/// Asserts that each text is refused with a message that has the given prefix.
fn refused(cases: &[(&str, &str)]) {
    for (sql, start) in cases {
        let error = bad(sql);
        assert!(error.message().starts_with(start), "{sql}: {error}");
        assert_eq!(error.kind(), ErrorKind::Invalid, "{sql}: {error}");
    }
}

/// Asserts that each text is a syntax error near the given excerpt.
fn syntax(cases: &[(&str, &str)]) {
    for (sql, near) in cases {
        let error = bad(sql);
        assert_eq!(error.number(), 1064, "{sql}: {error}");
        let found = format!("near '{near}");
        assert!(error.message().contains(&found), "{sql}: {error}");
    }
}

fn not_supported(cases: &[&str]) {
    for sql in cases {
        let error = bad(sql);
        assert_eq!(error.kind(), ErrorKind::NotSupported, "{sql}: {error}");
        assert!(error.message().contains("not supported"), "{sql}: {error}");
    }
}

fn name(text: &str) -> ObjectName {
    match text.split_once('.') {
        Some((database, name)) => ObjectName { database: Some(database.to_owned()), name: name.to_owned() },
        None => ObjectName { database: None, name: text.to_owned() },
    }
}

fn names(all: &[&str]) -> Vec<String> {
    all.iter().map(|&name| name.to_owned()).collect()
}

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn only(column: &str, operator: RowOperator, value: &str) -> RowFilter {
    let condition = RowCondition { column: column.to_owned(), operator, value: value.to_owned() };
    RowFilter { conditions: vec![condition], ..RowFilter::default() }
}
