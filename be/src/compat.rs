//! Deprecated paths of earlier releases. Each `in_*` module is re-exported by the module that used to hold its items.

use crate::load::rejects::ErrorLogs;

pub(crate) mod in_dispatch {
    #[deprecated(note = "renamed")]
    pub use crate::agent::dispatch::superseded_prefixes as ends_first;
}

pub(crate) mod in_limits {
    #[deprecated(note = "renamed")]
    pub use crate::limits::{
        COMPACTION_SCAN_INTERVAL as COMPACTION_LOOK_EVERY, DISK_CHECK_INTERVAL as DISK_LOOK_EVERY,
        DISK_CHECK_TIMEOUT as DISK_ANSWER_WITHIN, FRONTEND_CALL_TIMEOUT as FRONTEND_CALL,
        PROGRESS_INTERVAL as PROGRESS_EVERY, REPORT_DELAY as REPORT_AFTER, REPORT_INTERVAL as REPORT_EVERY,
        SWEEP_INTERVAL as SWEEP_EVERY,
    };
}

pub(crate) mod in_memory {
    #[deprecated(note = "renamed")]
    pub use crate::load::memory::WritePermit as Place;
}

impl ErrorLogs {
    #[deprecated(note = "use `store`")]
    pub fn keep(&self, (database, table): (&str, &str), text: String) -> String {
        self.store(database, table, text)
    }
}
