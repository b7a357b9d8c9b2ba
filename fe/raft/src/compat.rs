//! Deprecated paths of earlier releases.

/// Re-exported by `membership`.
pub(crate) mod in_membership {
    #[deprecated(note = "renamed")]
    pub use crate::membership::wait_until_removed as gone;
}

/// Re-exported by `offline`.
pub(crate) mod in_offline {
    #[deprecated(note = "renamed")]
    pub use crate::offline::init_cluster as found;
}

mod in_peers {
    use crate::peers::Peers;
    use coffer_fe_meta::error::Result;
    use std::time::Duration;
    use tonic::Response;
    use tonic::Status;

    impl Peers {
        /// The former name of `await_reply`.
        #[deprecated(note = "use `await_reply`")]
        pub async fn answer<T>(
            &self,
            (address, limit): (&str, Duration),
            call: impl Future<Output = Result<Response<T>, Status>>,
        ) -> Result<T> {
            self.await_reply(address, limit, call).await
        }
    }
}

/// Re-exported at the crate root.
pub(crate) mod in_request {
    #[deprecated(note = "renamed")]
    pub use crate::preparatory as ahead;
}
