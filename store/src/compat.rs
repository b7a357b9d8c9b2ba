//! Deprecated paths of earlier releases.

/// Re-exported by `hdfs`.
pub(crate) mod in_spelling {
    #[deprecated(note = "renamed")]
    pub use crate::hdfs::suggest_property as meant;
}

mod in_local {
    use crate::local::LocalStore;
    use std::time::Duration;

    impl LocalStore {
        /// The former name of `with_stall_timeout`.
        #[deprecated(note = "use `with_stall_timeout`")]
        pub fn within(self, standstill: Duration) -> LocalStore {
            self.with_stall_timeout(standstill)
        }
    }
}

/// Re-exported by `open` and at the crate root.
pub(crate) mod in_open {
    #[deprecated(note = "renamed")]
    pub use crate::open::{
        open_nonblocking as open_aside, open_nonblocking_with_budget as open_within_aside,
        open_with_budget as open_within,
    };
}
