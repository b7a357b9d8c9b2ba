//! Webhooks. The state machine queues events in each notification's replicated outbox, and the leader delivers them.

pub(crate) mod delivery;
mod endpoint;
mod format;
mod http;
pub mod manage;
mod message;
pub(crate) mod transitions;
