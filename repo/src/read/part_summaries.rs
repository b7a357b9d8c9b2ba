//! Reads the [summaries](PartSummary) of manifest parts through the [cache](crate::SummaryCache).
//!
//! A layered part names its content and each of its layers by their hashes. Once this process has decoded that content, a part
//! with the same [key](crate::format::layered::LayeredPart::content_key) is intact if its own object and its layers have the
//! right hashes, and it is not decoded again.

use crate::format::checksum::Checksum;
use crate::format::layout::SnapshotId;
use crate::format::outline::Outline;
use crate::format::part_summary::{PartSummary, Summarizer};
use crate::repository::Repository;
use crate::repository::objects::Stat;
use crate::repository::parts::{Copies, FetchedPart, OpenPart};
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::time::now_ms;
use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

/// The content keys whose layers one operation has found intact. It reads them once, however many snapshots share them.
#[derive(Debug, Default)]
pub(crate) struct IntactLayers(Mutex<HashSet<Checksum>>);

impl IntactLayers {
    fn with<T>(&self, look: impl FnOnce(&mut HashSet<Checksum>) -> T) -> T {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Repository {
    /// Reads and hashes a part and those of its layers that are not known to be `intact`.
    pub(crate) async fn check_part(
        &self,
        id: &SnapshotId,
        name: &str,
        intact: &IntactLayers,
    ) -> Result<Arc<PartSummary>> {
        let open = self.open_part(id, name).await?;
        let Some(key) = open.content_key() else { return self.summarize(open).await };
        let may_skip = intact.with(|keys| keys.contains(&key)) || is_planted("checks-skip-known-layers");
        if let Some(known) = self.known_content(key, Source::Index).filter(|_| may_skip) {
            return Ok(known);
        }
        self.summarize(open).await.inspect(|_| _ = intact.with(|keys| keys.insert(key)))
    }

    /// The summary of a part, from an earlier read if `source` accepts that. `listed` is `None` if the listing did not show it.
    pub(crate) async fn packs_named_by(
        &self,
        id: &SnapshotId,
        name: &str,
        listed: Option<Stat>,
        source: Source,
    ) -> Result<Arc<PartSummary>> {
        let (path, begun_ms) = (self.layout.snapshot_object(id.label(), name), now_ms());
        let cache = self.summary_cache.as_ref().zip(listed);
        if let Some(known) = cache.and_then(|(cache, stat)| cache.part(&path, stat, source)) {
            return Ok(known);
        }
        cache.inspect(|(cache, _)| cache.forget_part(&path));
        let open = self.open_part(id, name).await?;
        let known = open.content_key().and_then(|key| self.known_content(key, source));
        let summary = if let Some(known) = known { known } else { self.summarize(open).await? };
        Ok(if let Some((cache, stat)) = cache { cache.record_part(&path, stat, summary, begun_ms) } else { summary })
    }

    pub(crate) fn known_content(&self, key: Checksum, source: Source) -> Option<Arc<PartSummary>> {
        self.summary_cache.as_ref()?.content(key, source)
    }

    /// Reads and hashes the layers, and decodes the content unless it is known.
    pub(crate) async fn summarize(&self, open: OpenPart) -> Result<Arc<PartSummary>> {
        let (key, begun_ms) = (open.content_key(), now_ms());
        let fetched = self.fetch_layers(open, Copies::FirstIntact).await?;
        match key.and_then(|key| self.known_content(key, Source::Index)).filter(|_| fetched.has_layers()) {
            Some(known) => self.record_content(key, Ok(known), begun_ms),
            None => Ok(self.decode_part(fetched, begun_ms, |(), _| ()).await?.0),
        }
    }

    /// Shows each record to `visit`, which collects what it needs in an `S`. The layers were read at `begun_ms`.
    pub(crate) async fn decode_part<S: Default + Send + 'static>(
        &self,
        fetched: FetchedPart,
        begun_ms: u64,
        visit: impl Fn(&mut S, &Outline) + Send + 'static,
    ) -> Result<(Arc<PartSummary>, S)> {
        let (key, reader, mut found) = (fetched.open.content_key(), fetched.into_reader().await, Summarizer::default());
        found.add_layers(reader.layers());
        let add = move |(found, collected): &mut (Summarizer, S), tablet: Outline| {
            found.add_tablet(&tablet);
            visit(collected, &tablet);
        };
        let (summary, collected) = match reader.fold_outlines((found, S::default()), add).await {
            Ok(((found, collected), _)) => (Ok(Arc::new(found.finish())), collected),
            Err(error) => (Err(error), S::default()),
        };
        Ok((self.record_content(key, summary, begun_ms)?, collected))
    }

    /// Records the result of reading the layers of a content. Returns the copy of the summary that is kept.
    pub(crate) fn record_content(
        &self,
        key: Option<Checksum>,
        read: Result<Arc<PartSummary>>,
        begun_ms: u64,
    ) -> Result<Arc<PartSummary>> {
        let Some((cache, key)) = self.summary_cache.as_ref().zip(key) else { return read };
        read.map(|summary| cache.record_content(key, summary, begun_ms)).inspect_err(|_| cache.forget_layers(key))
    }
}
