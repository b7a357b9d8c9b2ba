//! Table scans: version pinning, pruning, predicate pushdown, replica choice and streaming from backends.

pub(crate) mod assign;
pub(crate) mod buckets;
pub(crate) mod conditions;
pub(crate) mod exec;
pub(crate) mod fetch;
pub(crate) mod key_columns;
pub(crate) mod lists;
pub(crate) mod pin;
pub(crate) mod prune;
pub(crate) mod runtime_filter;
pub(crate) mod runtime_filter_rule;
pub(crate) mod source;
pub(crate) mod statistics;
pub(crate) mod stored;
pub(crate) mod table;
