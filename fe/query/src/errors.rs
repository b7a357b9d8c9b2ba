//! Converts DataFusion errors to Coffer errors. A scan's own error is returned unchanged, and a planning error keeps
//! DataFusion's message without its prefixes.

use coffer_fe_meta::error::{number, syntax};
use coffer_stdx::{Error, ErrorKind};
use datafusion::arrow::error::ArrowError;
use datafusion::common::SchemaError;
use datafusion::error::DataFusionError;

/// DataFusion's message for a subquery in VALUES, where it cannot run one.
const SUBQUERY_OF_VALUES: &str = "ScalarSubqueryExpr evaluated before";
/// DataFusion's message for an unknown expression. The parsed syntax tree follows it.
const UNKNOWN_EXPRESSION: &str = "Unsupported ast node in sqltorel";

/// Error texts with which functions and Arrow report that the strings of one array exceed 2 GiB.
const STRING_OVERFLOWS: [&str; 3] = ["string size overflow", "offset overflow", "Offset overflow"];

/// Wraps a Coffer error so that it passes through DataFusion.
pub(crate) fn to_engine(error: Error) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

pub(crate) fn from_engine(error: &DataFusionError) -> Error {
    let root = error.find_root();
    if root.message().contains(SUBQUERY_OF_VALUES) {
        return Error::not_supported(
            "a subquery is not supported in VALUES: write SELECT, as in INSERT INTO t SELECT ...",
        );
    }
    if STRING_OVERFLOWS.iter().any(|text| root.message().contains(text)) {
        return Error::limit(
            "the query needs too much memory: the strings of one column exceed the limit of 2 GiB per batch of rows, which \
             applies in addition to query_memory_mb; use shorter values",
        );
    }
    match root {
        DataFusionError::External(cause) => {
            cause.downcast_ref::<Error>().cloned().unwrap_or_else(|| Error::invalid(clean(&cause.to_string())))
        }
        DataFusionError::ArrowError(cause, _) => from_arrow(cause),
        DataFusionError::SQL(cause, _) => syntax(clean(&cause.to_string())),
        DataFusionError::SchemaError(cause, _) => match cause.as_ref() {
            SchemaError::FieldNotFound { field, .. } => {
                Error::not_found(format!("Unknown column '{}' in 'field list'", field.flat_name()))
                    .numbered(number::UNKNOWN_COLUMN)
            }
            other => Error::invalid(clean(&other.to_string())),
        },
        DataFusionError::NotImplemented(text) if clean(text).starts_with(UNKNOWN_EXPRESSION) => {
            // The rest of the message is the syntax tree, whose first word names the expression.
            let text = clean(text);
            let node = text.trim_start_matches(UNKNOWN_EXPRESSION).trim_start_matches([':', ' ']);
            let name: String = node.chars().take_while(char::is_ascii_alphanumeric).collect();
            Error::not_supported(format!("the expression {name} is not supported"))
        }
        DataFusionError::NotImplemented(text) => Error::not_supported(format!("{} (not supported)", clean(text))),
        DataFusionError::ResourcesExhausted(text) => Error::limit(format!(
            "the query needs too much memory for the limit query_memory_mb; process fewer rows or raise it: {}",
            clean(text)
        )),
        DataFusionError::IoError(cause) => Error::new(ErrorKind::Unavailable, format!("query: {cause}")),
        DataFusionError::Internal(text) => Error::bug(format!("query: {}", clean(text))),
        DataFusionError::ExecutionJoin(cause) if cause.is_cancelled() => Error::cancelled("the query was cancelled"),
        DataFusionError::ExecutionJoin(cause) => Error::bug(format!("query: {cause}")),
        other => Error::invalid(clean(&other.message())),
    }
}

fn from_arrow(error: &ArrowError) -> Error {
    match error {
        ArrowError::ExternalError(cause) => match cause.downcast_ref::<Error>() {
            Some(ours) => ours.clone(),
            None => match cause.downcast_ref::<DataFusionError>() {
                Some(inner) => from_engine(inner),
                None => Error::invalid(clean(&cause.to_string())),
            },
        },
        ArrowError::MemoryError(text) => Error::limit(clean(text)),
        other => Error::invalid(clean(&other.to_string())),
    }
}

/// Prefixes that name the DataFusion stage of an error, which are of no use to the query's author.
const PREFIXES: [&str; 13] = [
    "Internal error: ",
    "Error during planning: ",
    "Execution error: ",
    "Optimizer rule failed: ",
    "This feature is not implemented: ",
    "Arrow error: ",
    "Cast error: ",
    "Invalid argument error: ",
    "Parser error: ",
    "Schema error: ",
    "External error: ",
    "SQL error: ",
    "type_coercion\ncaused by\n",
];

fn clean(text: &str) -> String {
    let mut text = text.trim();
    loop {
        let before = text;
        for prefix in PREFIXES {
            text = text.strip_prefix(prefix).unwrap_or(text);
        }
        if text == before {
            break;
        }
    }
    // A backtrace, when the engine was built with one, starts after a blank line.
    let text = text.split("\n\nbacktrace:").next().unwrap_or(text);
    // Drop the list of errors for each candidate function signature.
    let text = text.split(", errors: ").next().unwrap_or(text);
    // Drop the list of the planner's grouping expressions.
    let text = text.split(", currently only ").next().unwrap_or(text);
    text.trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coffer_errors_pass_through_unchanged() {
        let ours = Error::unavailable("backend h:1 is down");
        assert_eq!(from_engine(&to_engine(ours.clone())), ours);
        let wrapped = DataFusionError::Context("scan".to_owned(), Box::new(to_engine(ours.clone())));
        assert_eq!(from_engine(&wrapped), ours);
        let arrow = ArrowError::ExternalError(Box::new(to_engine(ours.clone())));
        assert_eq!(from_engine(&DataFusionError::ArrowError(Box::new(arrow), None)), ours);
    }

    #[test]
    fn prefixes_are_stripped_and_kinds_follow_the_cause() {
        let plan = DataFusionError::Plan("type_coercion\ncaused by\nError during planning: no.".to_owned());
        assert_eq!(from_engine(&plan), Error::invalid("no"));
        assert_eq!(from_engine(&DataFusionError::ResourcesExhausted("x".into())).kind(), ErrorKind::Limit);
        assert_eq!(from_engine(&DataFusionError::NotImplemented("y".into())).kind(), ErrorKind::NotSupported);
        assert_eq!(from_engine(&DataFusionError::Internal("z".into())).kind(), ErrorKind::Bug);
    }
}
