//! Views.

use super::ObjectName;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ViewStatement {
    CreateView(CreateView),
    DropView {
        view: ObjectName,
        if_exists: bool,
    },
    ShowCreateView(ObjectName),
    /// SHOW VIEW FROM t [FROM db]: the views that read a table.
    ShowViewsOf(ObjectName),
    ShowViews {
        database: Option<String>,
        like: Option<String>,
    },
}

impl ViewStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::CreateView(_) | Self::DropView { .. } => false,
            Self::ShowCreateView(_) | Self::ShowViewsOf(_) | Self::ShowViews { .. } => true,
        }
    }
}

/// ALTER VIEW, or CREATE [OR REPLACE] VIEW [IF NOT EXISTS] name [(column [COMMENT "text"], ...)] [COMMENT "text"] AS query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateView {
    pub view: ObjectName,
    /// Whether this is ALTER VIEW, which requires an existing view.
    pub alter: bool,
    pub or_replace: bool,
    pub if_not_exists: bool,
    /// Column names and comments; empty means the query's own column names.
    pub columns: Vec<(String, String)>,
    pub comment: String,
    pub query: String,
}
