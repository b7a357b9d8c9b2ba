//! Facts that are recorded only to be shown.

use coffer_proto::ids::TransactionId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Note {
    /// The WHERE condition of an open DELETE or UPDATE, for its table's history.
    Condition { transaction: TransactionId, text: String },
    /// A client has stored an export of the metadata.
    MetadataExported,
    /// How many rows an open DELETE removes, for its table's history.
    Deleted { transaction: TransactionId, rows: u64 },
}
