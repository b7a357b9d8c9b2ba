//! Statements that copy between repositories, or recover a whole cluster.

use super::clauses::{Properties, RowFilter};

#[derive(Debug, Clone, PartialEq)]
pub enum ResilienceStatement {
    Copy(CopySnapshots),
    ShowCopy { repository: Option<String>, filter: RowFilter },
    CancelCopy { repository: Option<String>, job: Option<u64> },
    RestoreAll(RestoreAll),
}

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

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct RestoreAll {
    pub explain: bool,
    pub repository: String,
    pub as_of: Option<String>,
    pub properties: Properties,
}

impl ResilienceStatement {
    pub(super) fn is_show(&self) -> bool {
        matches!(self, Self::ShowCopy { .. })
    }
}
