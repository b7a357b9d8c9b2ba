//! Deprecated paths of earlier releases.

/// Re-exported by `limits`.
pub(crate) mod in_limits {
    #[deprecated(note = "renamed")]
    pub use crate::limits::{SWEEP_INTERVAL as SWEEP_EVERY, WRITE_IDLE_TIMEOUT as SILENCE};
}

/// Re-exported by `rate_limits`.
pub(crate) mod in_rate_limits {
    use crate::rate_limits::BrokerLimits;
    use coffer_proto::v1::PingRequest;

    #[deprecated(note = "renamed")]
    pub use crate::rate_limits::BrokerLimits as Pace;

    impl BrokerLimits {
        /// The former name of `apply_ping`.
        #[deprecated(note = "use `apply_ping`")]
        pub fn hear(&self, ping: &PingRequest) {
            self.apply_ping(ping)
        }
    }
}

#[deprecated(note = "renamed to `rate_limits`")]
pub use crate::rate_limits as pace;
