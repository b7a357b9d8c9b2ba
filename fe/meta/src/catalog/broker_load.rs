//! The Broker Load details that SHOW LOAD reports in addition to the transaction. Paths and credentials are never
//! stored.

use serde::{Deserialize, Serialize};

/// The description and progress of a job. Its id, label, state and times are those of its transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerLoadJob {
    /// The user who submitted the job.
    pub user: String,
    pub comment: String,
    /// The maximum fraction of rows that may be rejected as invalid, as a decimal number.
    pub max_filter_ratio: String,
    /// When the files were listed and reading began, in milliseconds; 0 while the job is pending.
    pub started_ms: u64,
    /// The number of parallel readers among which the files are divided.
    pub readers: u64,
    pub files: u64,
    /// Total size of the files.
    pub bytes: u64,
    pub read_files: u64,
    pub read_bytes: u64,
    /// Rows in the files that were read.
    pub rows: u64,
    /// Rows rejected as invalid.
    pub filtered_rows: u64,
    /// Rows excluded by WHERE.
    pub unselected_rows: u64,
    /// The backend URL that lists the filtered rows; empty if there are none.
    pub error_url: String,
}
