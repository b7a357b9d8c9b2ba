//! Lists the folders of many labels with one listing, where the storage allows it.

use crate::format::layout::SnapshotObject;
use crate::format::stray;
use crate::repository::Repository;
use crate::repository::objects::{MAX_SMALL_OBJECTS, Stat, unless_transient};
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_store::Entry;
use futures::TryStreamExt;
use std::collections::{HashMap, VecDeque};

/// Fewer labels are listed as fast one by one.
const MIN_LABELS: usize = 3;
/// The same if the one listing may also pass other labels.
const MIN_SCATTERED_LABELS: usize = 8;
/// Such a listing is abandoned after this many entries per wanted label: a quarter of the requests of listing each.
const MAX_ENTRIES_PER_LABEL: usize = 250;
/// The pages of a listing come one after the other, so more labels than this are divided among concurrent listings.
const MAX_LABELS_PER_LISTING: usize = 10_000;
/// Labels with this many objects each, as those of a large database have, are divided by their objects instead.
const MANY_OBJECTS: usize = 16;
const OBJECTS_PER_LISTING: usize = 10_000;
/// Before the first listing of this many labels, one of them is listed to see how many objects they have.
const MIN_SAMPLED_LABELS: usize = 100;
/// On S3, each further listing costs at most one more request.
const MAX_LISTINGS: usize = 32;

/// The entries of one label's folder, without those that an OS or tool left behind.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) objects: Vec<(SnapshotObject, Stat)>,
    pub(super) foreign: Vec<Entry>,
}

/// How the labels to list relate to those in the repository.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Selection<'a> {
    /// They are all that start with this text.
    AllStartingWith(&'a str),
    Scattered,
}

type ByLabel = HashMap<String, Contents>;

impl Repository {
    pub(super) fn sort_into(&self, contents: &mut Contents, entry: Entry) {
        match (&entry, self.layout.parse_snapshot_object(entry.path())) {
            (Entry::Object(found), Some((_, object))) => contents.objects.push((object, Stat::from(found))),
            _ if stray::is_litter(self.layout.below_root(entry.path())) => {}
            _ => contents.foreign.push(entry),
        }
    }

    /// The folders of some of `labels`, possibly of none. The caller must list the rest.
    pub(super) async fn bulk_listing(&self, labels: &[String], selection: Selection<'_>) -> Result<ByLabel> {
        let scanned = match selection {
            Selection::AllStartingWith(start) if labels.len() >= MIN_LABELS => {
                let max_labels = match self.objects_per_label(start, labels).await? {
                    per_label @ MANY_OBJECTS.. => (OBJECTS_PER_LISTING / per_label).max(1),
                    _ => MAX_LABELS_PER_LISTING,
                };
                let is_divided = labels.len() > max_labels && !self.store.has_folders();
                let parts = if is_divided { divide(labels, max_labels) } else { vec![start] };
                self.scan_parts(start, &parts, MAX_SMALL_OBJECTS).await?
            }
            Selection::Scattered if labels.len() >= MIN_SCATTERED_LABELS && !self.store.has_folders() => {
                let (start, limit) =
                    (common_start(labels.iter()), MAX_SMALL_OBJECTS.min(labels.len() * MAX_ENTRIES_PER_LABEL));
                let is_too_long = self.summary_cache.as_ref().is_some_and(|cache| cache.object_count(start) > limit);
                if is_too_long { None } else { self.scan_labels(start, limit).await? }
            }
            _ => None,
        };
        let mut found = scanned.unwrap_or_default();
        // An entry in place of the folder itself: only a listing of its own tells what that means.
        found.retain(|_, contents| {
            contents.foreign.iter().all(|entry| self.layout.parse_snapshot_folder(entry.path()).is_none())
        });
        Ok(found)
    }

    /// An estimate for `labels`, which are all that begin with `start`; 0 if it is not worth a request.
    async fn objects_per_label(&self, start: &str, labels: &[String]) -> Result<usize> {
        let cache = self.summary_cache.as_ref();
        let known = cache.map_or(0, |cache| cache.object_count(start));
        let are_few =
            cache.and_then(|cache| cache.object_count_around(start)).is_some_and(|all| all <= OBJECTS_PER_LISTING);
        if known > 0 || are_few || labels.len() < MIN_SAMPLED_LABELS || self.store.has_folders() {
            return Ok(known / labels.len());
        }
        let folder = self.layout.snapshot_folder(&labels[labels.len() / 2]);
        Ok(unless_transient(self.small_entries(&folder).await)?.map_or(0, |entries| entries.len()))
    }

    /// The folders of the labels that begin with `start`; `None` if one listing of `limit` entries cannot tell.
    pub(super) async fn scan_labels(&self, start: &str, limit: usize) -> Result<Option<ByLabel>> {
        self.scan_parts(start, &[start], limit).await
    }

    /// Like [`Repository::scan_labels`], with one listing for each of the longer prefixes in `parts`.
    async fn scan_parts(&self, start: &str, parts: &[&str], limit: usize) -> Result<Option<ByLabel>> {
        // HDFS would take a request per folder too. A directory is walked within one request.
        if self.store.has_folders() && !self.may_be_mount_point() {
            return Ok(None);
        }
        let note = |count, is_complete| {
            self.summary_cache.iter().for_each(|cache| cache.record_object_count(start, count, is_complete))
        };
        let start = self.layout.snapshot_folder(start);
        let parts = Vec::from_iter(parts.iter().map(|part| self.layout.snapshot_folder(part)));
        let scan = async {
            let (mut entries, mut found) = (self.store.scan(&parts).await?, ByLabel::new());
            for count in 0..=limit {
                let Some(entry) = entries.try_next().await? else {
                    note(count, true);
                    return Ok(Some(found));
                };
                if let Some(label) = self.layout.label_above(entry.path()) {
                    self.sort_into(found.entry(label.to_owned()).or_default(), entry);
                }
            }
            note(limit + 1, false);
            Ok(None)
        };
        let scanned: Result<Option<ByLabel>> = scan.await;
        Ok(unless_transient(scanned.context(|| format!("list '{start}'")))?.ok().flatten())
    }
}

/// Prefixes of which each label has exactly one. Where the names allow it, at most `max_labels` share a prefix.
fn divide(labels: &[String], max_labels: usize) -> Vec<&str> {
    let mut sorted = Vec::from_iter(labels);
    sorted.sort();
    let (mut pending, mut starts) = (VecDeque::from([&sorted[..]]), Vec::new());
    while let Some(group) = pending.pop_front() {
        let start = common_start(group.iter().copied());
        let next = |label: &str| label[start.len()..].chars().next();
        let parts = Vec::from_iter(group.chunk_by(|left, right| next(left) == next(right)));
        // The listing of a label such as `daily` would also return `daily_1`.
        if group.len() <= max_labels || group[0] == start || starts.len() + pending.len() + parts.len() > MAX_LISTINGS {
            starts.push(start);
        } else {
            pending.extend(parts);
        }
    }
    starts
}

fn common_start<'a>(labels: impl Iterator<Item = &'a String> + Clone) -> &'a str {
    let (Some(first), Some(last)) = (labels.clone().min(), labels.max()) else { return "" };
    let shared = first.chars().zip(last.chars()).take_while(|(left, right)| left == right);
    &first[..shared.map(|(character, _)| character.len_utf8()).sum()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_label_is_in_exactly_one_of_the_divided_listings() {
        let runs = (0..3_000).map(|n| format!("daily_shop_{}_{}", n % 100, n / 100));
        for (others, count) in [(&[][..], 10), (&["manual", "é1", "è1"], 13), (&["daily_shop_"], 1)] {
            let labels = Vec::from_iter(runs.clone().chain(others.iter().map(ToString::to_string)));
            assert_eq!(divide(&labels, 400).len(), count);
            for starts in [1, 40, 400, 4_000].map(|max_labels| divide(&labels, max_labels)) {
                assert!(starts.len() <= MAX_LISTINGS);
                assert!(
                    labels.iter().all(|label| starts.iter().filter(|start| label.starts_with(**start)).count() == 1)
                );
            }
        }
    }
}
