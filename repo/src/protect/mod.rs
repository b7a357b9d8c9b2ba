//! What keeps snapshots and packs from being deleted or lost: leases, deletion intents, guards, holds, Object Lock and keys.

pub(crate) mod guard;
pub(crate) mod hold;
pub(crate) mod intent;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod object_lock;
