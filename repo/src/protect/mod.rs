//! Protects snapshots and packs from deletion or loss: leases, deletion intents, guards, holds, Object Lock and keys.

pub(crate) mod guard;
pub(crate) mod hold;
pub(crate) mod intent;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod lock_policy;
mod lock_properties;
pub(crate) mod object_lock;
mod pack_locks;
mod required_lock;
mod rewrite;
mod unconfirmed;
mod vault_markers;
