//! Deletes the objects of write tests that were killed before they could delete them.

use super::report::{Reason, Tally};
use crate::delays::PROBE_LIFETIME_MS;
use crate::read::census::TopLevel;
use crate::repository::Repository;
use coffer_stdx::Result;
use coffer_store::Entry;

impl Repository {
    /// `clock` caches the store's time.
    pub(super) async fn prune_probes(
        &self,
        top: &TopLevel,
        dry_run: bool,
        clock: &mut Option<u64>,
        tally: &mut Tally,
    ) -> Result<()> {
        for entry in &top.foreign {
            if let Entry::Object(probe) = entry
                && self.layout.is_write_test(&probe.path)
                && self.store_time(clock).await?.saturating_sub(probe.modified_ms) > PROBE_LIFETIME_MS
            {
                tally.add(probe.path.clone(), Reason::Unreferenced, probe.bytes);
                self.delete_all(Vec::from_iter((!dry_run).then(|| probe.path.clone()))).await?;
            }
        }
        Ok(())
    }
}
