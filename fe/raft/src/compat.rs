//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::peers::Peers;
use coffer_fe_meta::error::Result;
use std::time::Duration;
use tonic::{Response, Status};

pub(crate) mod in_membership {
    #[deprecated(note = "renamed")]
    pub use crate::membership::wait_until_removed as gone;
}

pub(crate) mod in_offline {
    #[deprecated(note = "renamed")]
    pub use crate::offline::init_cluster as found;
}

pub(crate) mod in_request {
    #[deprecated(note = "renamed")]
    pub use crate::preparatory as ahead;
}

impl Peers {
    #[deprecated(note = "use `await_reply`")]
    pub async fn answer<T>(
        &self,
        (address, limit): (&str, Duration),
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T> {
        self.await_reply(address, limit, call).await
    }
}
