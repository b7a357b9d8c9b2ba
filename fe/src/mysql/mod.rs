//! The MySQL listener. `coffer_mysql` implements the protocol, and this module connects it to [`crate::exec`].
//!
//! Modules, bottom to top: `unauthenticated`, `errors`, `reply` | `session` | `server`.

pub mod errors;
mod reply;
mod server;
mod session;
mod unauthenticated;

pub use server::Server;
