//! Deletes the key objects that a passphrase change has replaced, once their lock has ended.

use super::report::{Reason, Tally};
use crate::crypto::unlock::{read_keys, replaced_keys};
use crate::repository::Repository;
use coffer_stdx::Result;

impl Repository {
    /// `clock` caches the store's time.
    pub(super) async fn prune_keys(&self, dry_run: bool, clock: &mut Option<u64>, tally: &mut Tally) -> Result<()> {
        if !self.is_encrypted() || !self.purges {
            return Ok(());
        }
        let current = read_keys(&*self.store, &self.layout).await?;
        // Without an intact key object, a replaced one may be the last that has the master key.
        if current.iter().all(|(_, key)| key.is_err()) {
            return Ok(());
        }
        for key in replaced_keys(&*self.store, &self.layout).await? {
            let lock = self.lock_on(&key.path, clock).await?;
            if lock.is_none() && key.until_ms >= self.store_time(clock).await? {
                // A passphrase change has yet to lock it.
                continue;
            }
            let is_deleted = lock.is_none() && !dry_run;
            tally.add(self.layout.keys(), lock.map_or(Reason::Unreferenced, Reason::Locked), key.bytes);
            if is_deleted {
                // The original is a version behind a delete marker, unless the change was interrupted.
                let original = self.layout.key(&key.checksum);
                if current.iter().all(|(path, _)| *path != original) {
                    self.delete(original, false).await?;
                }
                self.delete(key.path, false).await?;
            }
        }
        Ok(())
    }
}
