//! COPY SNAPSHOT and COPY REPOSITORY.

use super::clauses::Properties;

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct CopySnapshots {
    pub explain: bool,
    /// `None` for COPY REPOSITORY.
    pub label: Option<String>,
    pub source: String,
    pub target: String,
    pub properties: Properties,
}
