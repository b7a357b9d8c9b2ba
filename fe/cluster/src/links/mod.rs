//! The leader's view of the network: which links its nodes report as bad, and what follows from that.
//!
//! Nodes are identified by their "host:port" in the catalog. One of an older release reports nothing.

pub(crate) mod choice;
mod nodes;
mod relay;
mod reports;
pub(crate) mod survey;

pub use nodes::addresses;
pub(crate) use nodes::{FaultsByNode, Nodes};
pub use relay::{RELAY_TO, Relay};
pub(crate) use reports::Reports;
pub use survey::BadLink;
