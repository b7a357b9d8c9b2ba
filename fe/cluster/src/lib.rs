//! The cluster as the leader sees it: backend and broker status, task dispatch, replica repair and decommission. Also
//! holds the frontend configuration and the keyring that encrypts repository credentials.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod backends;
mod compat;
pub mod config;
pub mod handover;
pub mod key_management;
pub mod keyring;
pub mod links;
pub mod protection;
pub mod rate_hours;
pub mod replica;
pub mod repositories;
pub mod running_queries;
pub mod segments;
pub mod timeouts;
