//! Lists the folders of many labels with one recursive listing of the repository.

use crate::format::layout::SnapshotObject;
use crate::repository::Repository;
use crate::repository::objects::{MAX_SMALL_OBJECTS, Stat, unless_transient};
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_store::Entry;
use futures::TryStreamExt;
use std::collections::{HashMap, HashSet};

/// Fewer labels are listed faster one by one.
const MIN_LABELS: usize = 32;
/// The recursive listing includes packs, so it is abandoned after this many entries per label.
const MAX_ENTRIES_PER_LABEL: usize = 100;

type ObjectsByLabel = HashMap<String, Vec<(SnapshotObject, Stat)>>;

impl Repository {
    /// The folders that hold snapshot objects and nothing else. The caller must list the rest of `labels`, possibly all.
    pub(crate) async fn bulk_listing(&self, labels: &[String]) -> Result<ObjectsByLabel> {
        // HDFS would take a request per pack folder too. A directory is walked within one request.
        if (self.lists_by_folder && !self.may_be_mount_point()) || labels.len() < MIN_LABELS {
            return Ok(HashMap::new());
        }
        let listed = self.list_recursively(labels).await.context(|| format!("list '{}'", self.layout.root()));
        Ok(unless_transient(listed)?.unwrap_or_default())
    }

    async fn list_recursively(&self, labels: &[String]) -> Result<ObjectsByLabel> {
        let (mut found, mut irregular) = (ObjectsByLabel::new(), HashSet::new());
        let mut entries = self.store.entries(self.layout.root(), true).await?;
        let (mut previous, mut is_sorted) = (String::new(), true);
        for _ in 0..MAX_SMALL_OBJECTS.min(labels.len() * MAX_ENTRIES_PER_LABEL) {
            let entry = entries.try_next().await?;
            // S3 lists in key order, in which all labels precede the packs.
            let is_past_labels = |entry: &Entry| {
                is_sorted && found.len() >= labels.len() && self.layout.parse_pack(entry.path()).is_some()
            };
            let Some(entry) = entry.filter(|entry| !is_past_labels(entry)) else {
                found.retain(|label, _| !irregular.contains(&self.layout.snapshot_folder(label)));
                return Ok(found);
            };
            is_sorted &= previous.as_str() < entry.path();
            entry.path().clone_into(&mut previous);
            if let (Entry::Object(info), Some((label, object))) = (&entry, self.layout.parse_snapshot_object(&previous))
            {
                found.entry(label.to_owned()).or_default().push((object, Stat::from(info)));
            } else {
                let folder = self.layout.below_root(&previous).split('/').next().unwrap_or_default();
                irregular.insert(format!("{}/{folder}", self.layout.root()));
            }
        }
        Ok(HashMap::new())
    }
}
