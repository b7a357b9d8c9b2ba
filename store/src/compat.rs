//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::local::LocalStore;
use std::time::Duration;

pub(crate) mod in_spelling {
    #[deprecated(note = "renamed")]
    pub use crate::hdfs::suggest_property as meant;
}

pub(crate) mod in_open {
    #[deprecated(note = "renamed")]
    pub use crate::open::{
        open_nonblocking as open_aside, open_nonblocking_with_budget as open_within_aside,
        open_with_budget as open_within,
    };
}

impl LocalStore {
    /// The former name of `with_stall_timeout`.
    #[deprecated(note = "use `with_stall_timeout`")]
    pub fn within(self, standstill: Duration) -> LocalStore {
        self.with_stall_timeout(standstill)
    }
}
