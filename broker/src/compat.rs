//! Deprecated paths of earlier releases. Each `in_*` module is re-exported by the module that used to hold its items.

use crate::rate_limits::BrokerLimits;
use coffer_proto::v1::PingRequest;

#[deprecated(note = "renamed to `rate_limits`")]
pub use crate::rate_limits as pace;

pub(crate) mod in_limits {
    #[deprecated(note = "renamed")]
    pub use crate::limits::{SWEEP_INTERVAL as SWEEP_EVERY, WRITE_IDLE_TIMEOUT as SILENCE};
}

pub(crate) mod in_rate_limits {
    #[deprecated(note = "renamed")]
    pub use crate::rate_limits::BrokerLimits as Pace;
}

impl BrokerLimits {
    #[deprecated(note = "use `apply_ping`")]
    pub fn hear(&self, ping: &PingRequest) {
        self.apply_ping(ping)
    }
}
