//! Views: named queries.

use coffer_proto::ids::TableId;
use coffer_table::Column;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The view id, from the same counter as table ids.
    pub id: TableId,
    /// Name, case-sensitive.
    pub name: String,
    /// The query's result columns when the view was created: names, types and nullability.
    pub columns: Vec<Column>,
    /// The query, with every table name qualified by its database.
    pub query: String,
    #[serde(default)]
    pub comment: String,
    pub created_ms: u64,
}

impl View {
    /// Whether two views have the same column names.
    pub fn has_columns_of(&self, other: &View) -> bool {
        let names = |view: &View| view.columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>();
        names(self) == names(other)
    }
}
