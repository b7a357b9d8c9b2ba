//! Client-side encryption: keys, the chunked object format, and the store that applies it. `FORMAT.md` section 12 has the bytes.
//!
//! Modules, bottom to top: `master` | `credential`, `chunk` | `key_object`, `reading` | `store`, `unlock`.

mod chunk;
mod credential;
mod key_object;
mod master;
mod reading;
mod store;
pub(crate) mod unlock;

pub(crate) use chunk::{MAGIC, PLAIN_BYTES as CHUNK_PLAIN_BYTES, encrypt_with_digests, plain_size};
pub use credential::{Credential, MAX_PASSPHRASE_BYTES, Passphrase};
pub use key_object::{KeyObject, MAX_KEY_OBJECT_BYTES};
pub use master::MasterKey;
pub(crate) use store::Encrypted;
