//! When a backup schedule runs.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    Cron(String),
    Every {
        count: u64,
        /// The unit's keyword, SECOND to WEEK.
        unit: String,
    },
}
