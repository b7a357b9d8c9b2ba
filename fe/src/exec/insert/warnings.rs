//! Warnings about an INSERT whose column list may not do what its author expects. No I/O.

use crate::exec::answer::Answer;
use coffer_table::{Model, Schema};

pub(in crate::exec) fn attach(mut answer: Answer, warnings: impl IntoIterator<Item = String>) -> Answer {
    if let Answer::Done(done) = &mut answer {
        done.warnings.extend(warnings);
    }
    answer
}

/// The positions of the columns that the list `named` leaves out. An empty list stands for all columns.
fn omitted(schema: &Schema, named: &[String]) -> Vec<usize> {
    let mut listed = vec![named.is_empty(); schema.columns.len()];
    named.iter().filter_map(|name| schema.index_of(name)).for_each(|at| listed[at] = true);
    (0..listed.len()).filter(|at| !listed[*at]).collect()
}

/// There is no warning for DEFAULT CURRENT_TIMESTAMP, which is meant to be left out.
pub(super) fn omitted_sequence(schema: &Schema, named: &[String]) -> Option<String> {
    let column = &schema.columns[schema.sequence().filter(|at| omitted(schema, named).contains(at))?];
    let value = if column.default.is_some() { "its default" } else { "NULL" };
    (!column.default_is_now()).then(|| {
        format!(
            "INSERT leaves out the sequence column '{}', so its rows have {value} there and lose to any row with the \
             same key and a larger value; add the column to the list",
            column.name
        )
    })
}

/// There is no warning if the keys are generated, because no row is replaced then.
pub(super) fn partial_row(schema: &Schema, named: &[String]) -> Option<String> {
    let omitted = omitted(schema, named);
    let generates_keys = schema.auto_increment().is_some_and(|at| schema.columns[at].key && omitted.contains(&at));
    let column = &schema.columns[*omitted.last()?];
    (schema.model == Model::Primary && !generates_keys).then(|| {
        format!(
            "INSERT into a PRIMARY KEY table replaces whole rows and is not a partial update as in StarRocks: columns \
             that it leaves out, such as '{}', get their defaults or NULL; list all columns, or use UPDATE",
            column.name
        )
    })
}
