//! The address under which the cluster lists this backend; see [`coffer_proto::addressee`].

use crate::sync;
use crate::tablet::TabletStore;
use coffer_proto::addressee::{DROPPED, INTENDED, REACHED};
use coffer_proto::status;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;
use std::sync::RwLock;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Has no address until a leader names one, and several while a disk from another backend is not yet adopted.
#[derive(Debug)]
pub(crate) struct Identity(RwLock<BTreeSet<String>>);

impl Identity {
    /// Blocking.
    pub(crate) fn load(store: &TabletStore) -> Result<Identity> {
        let stored = store.usable_disks().filter_map(|disk| disk.backend_address().transpose());
        Ok(Identity(RwLock::new(stored.collect::<Result<_>>()?)))
    }

    /// Refuses a call that is meant for another backend.
    pub(crate) fn check(&self, call: &MetadataMap) -> Result<()> {
        let known = sync::read(&self.0);
        let Some((own, intended)) = known.first().zip(INTENDED.get(call)) else { return Ok(()) };
        if known.contains(&intended) || DROPPED.get(call).as_ref() == Some(own) {
            return Ok(());
        }
        Err(Error::unavailable(format!(
            "a call for backend {intended} has reached backend {own}; check the name servers, and that each machine has its own \
             data directories. If one machine was added under two names, drop the name that has no replicas"
        )))
    }

    /// The status for a refused call, which says whom it has reached.
    pub(crate) fn refusal(&self, error: &Error) -> Status {
        let mut refusal = status::to_status(error);
        if let Some(own) = sync::read(&self.0).first() {
            REACHED.set(refusal.metadata_mut(), own);
        }
        refusal
    }

    /// Takes the address from a leader's call that has passed [`Identity::check`]. Blocking.
    pub(crate) fn adopt(&self, store: &TabletStore, call: &MetadataMap) {
        let address = INTENDED.get(call);
        *sync::write(&self.0) = address.iter().cloned().collect();
        let Some(address) = address else { return };
        // A backend with a full disk must still follow its leader. The next control stream tries again.
        for error in store.usable_disks().filter_map(|disk| disk.set_backend_address(&address).err()) {
            tracing::warn!(%error, "cannot store this backend's address");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::addressee::request_for;

    #[test]
    fn the_stored_address_changes_only_after_it_was_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("backend_address");
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        std::fs::write(&file, "be1:9050").unwrap();
        let identity = Identity::load(&store).unwrap();
        let [first, mut second] = ["be1:9050", "be2:9050"].map(|address| request_for(address, ()).into_parts().0);
        assert!(identity.check(&first).is_ok() && identity.check(&MetadataMap::new()).is_ok());
        let refusal = identity.refusal(&identity.check(&second).unwrap_err());
        assert_eq!(REACHED.get(refusal.metadata()).as_deref(), Some("be1:9050"));

        DROPPED.set(&mut second, "be1:9050");
        identity.check(&second).unwrap();
        identity.adopt(&store, &second);
        assert!(identity.check(&first).is_err());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "be2:9050");
    }
}
