//! Webhooks.

use super::clauses::{Properties, RowFilter};
use coffer_stdx::secret::Secret;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotificationStatement {
    /// `CREATE NOTIFICATION [IF NOT EXISTS] name URL "url" [PROPERTIES (...)]`.
    Create {
        name: String,
        if_not_exists: bool,
        url: Secret,
        properties: Properties,
    },
    Drop {
        name: String,
        if_exists: bool,
    },
    Test {
        name: String,
    },
    Show {
        filter: RowFilter,
    },
}

impl NotificationStatement {
    pub(super) fn is_show(&self) -> bool {
        matches!(self, Self::Show { .. })
    }
}
