//! Copies and passphrase changes under Object Lock. `tests/tests/security/object_lock.rs` has those on a real server.

mod bucket;
mod copies;
mod keys;
mod many_packs;
mod rewrites;
mod withdrawal;
