//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::backends::Backends;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_proto::v1;
use coffer_stdx::Result;

pub(crate) mod in_replica {
    #[deprecated(note = "use `replica::decommission`")]
    pub use crate::replica::decommission as drain;
}

pub(crate) mod in_replica_locks {
    #[deprecated(note = "renamed")]
    pub use crate::backends::CopyGuard as Kept;
}

pub(crate) mod in_keyring {
    #[deprecated(note = "renamed")]
    pub use crate::keyring::Keyring as Vault;
}

impl Backends {
    #[deprecated(note = "use `storage_spec`")]
    pub fn storage(
        &self,
        state: &State,
        repository: &Repository,
        (near, turn): (&str, u64),
    ) -> Result<v1::StorageSpec> {
        self.storage_spec(state, repository, near, turn)
    }
}

impl crate::backends::Backends {
    #[deprecated(note = "use `keyring`")]
    pub fn vault(&self) -> &crate::keyring::Keyring {
        self.keyring()
    }
}
