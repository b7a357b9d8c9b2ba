//! Reads `__info_` objects through the [cache](crate::SummaryCache).

use crate::format::info::{SnapshotInfo, StoredInfo};
use crate::format::layout::{SnapshotId, SnapshotObject};
use crate::format::root::Root;
use crate::format::summary::summarize;
use crate::repository::Repository;
use crate::repository::objects::Stat;
use crate::repository::shelf::Source;
use crate::repository::summary_cache::Described;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::sync::Arc;

impl Repository {
    /// Describes an `__info_` object that was just listed with `stat`. `NotFound` only if it is gone.
    pub(crate) async fn describe_info(
        &self,
        id: &SnapshotId,
        info: &SnapshotObject,
        stat: Stat,
        source: Source,
    ) -> Result<Arc<Described>> {
        let (cache, path, begun_ms) = (self.summary_cache.as_ref(), self.layout.path_of(id, info), now_ms());
        if let Some(known) = cache.and_then(|cache| cache.info(&path, stat, source)) {
            return Ok(known);
        }
        Ok(self.remember_info(id, &path, stat, self.read_listed(id, info).await?, begun_ms))
    }

    /// Describes an info whose read began at `begun_ms`, and caches that.
    pub(crate) fn remember_info(
        &self,
        id: &SnapshotId,
        path: &str,
        stat: Stat,
        stored: StoredInfo<SnapshotInfo>,
        begun_ms: u64,
    ) -> Arc<Described> {
        let described = Arc::new(Described { root: Root::of(&stored.info), summary: summarize(id.clone(), stored) });
        self.summary_cache
            .iter()
            .for_each(|cache| cache.record_info(path, stat, Arc::clone(&described), Some(begun_ms)));
        described
    }
}
