//! Lets backends compute the row counts and checksums of tablets, for ADMIN CHECKSUM TABLE and for drills.
//!
//! `read` says what is read, `call` asks one backend, `dispatch` chooses replicas and retries, and `statement` resolves names.

mod call;
mod dispatch;
mod read;
mod statement;

pub(crate) use dispatch::compute;
pub(crate) use read::{Columns, Read, is_inexact};
pub use statement::{Checksummed, of_tables};
