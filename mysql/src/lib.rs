//! The server side of the MySQL wire protocol, independent of Coffer.
//!
//! The caller accepts sockets and passes each to [`serve`], with a [`Service`] that looks up accounts and opens a
//! [`Session`] per connection. This crate handles the handshake and authentication (`connect`), the command loop
//! (`server`) and text or binary rows (`reply`). It also splits multi-statements ([`split`]) and substitutes prepared
//! parameters ([`params`]), so a session receives single statements as text and returns a [`Reply`].
//!
//! Module layers, each using only those above it:
//!
//! ```text
//! lenenc  error  value                 primitive types, errors, values
//! lex -> split, params, hints          lexing of quotes and comments
//! link -> packet, auth  column         streams, frames, digests, metadata
//! options                              limits and settings
//! handshake  command  binary  text     packet payloads
//! session  cursor  statements  reply   caller traits, cursors, prepared statements, replies
//! connect  server                      the connection state machine
//! ```
//!
//! Nothing here writes to disk. All client-controlled sizes are bounded by [`ServerOptions`], and no client input
//! causes a panic. The server never requests `LOAD DATA LOCAL INFILE`, so it cannot read client files.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(missing_docs)]

mod auth;
mod binary;
mod binary_strings;
mod column;
mod command;
mod connect;
mod cursor;
pub mod error;
mod handshake;
pub mod hints;
mod lenenc;
pub mod lex;
mod link;
mod options;
mod packet;
pub mod params;
mod reply;
mod server;
mod session;
pub mod split;
mod statements;
mod text;
mod value;

pub use auth::{Credentials, Plugin, native_digest, sha2_digest};
pub use column::{Column, ColumnType};
pub use error::ServerError;
pub use options::{Peer, ServerOptions};
pub use server::serve;
pub use session::{Account, Batches, Client, Done, Prepared, Reply, Rows, Service, Session};
pub use value::{Row, Value, quote, quote_identifier};
