//! Lists a repository's snapshot folders and classifies all other entries; see [`crate::format::stray`].

use crate::format::layout::{PackPrefix, SnapshotObject, repository_of};
use crate::format::stray::{self, Stray};
use crate::read::bulk_listing::{Contents, Selection};
use crate::repository::Repository;
use crate::repository::objects::{MAX_SMALL_OBJECTS, Stat, unless_transient};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::Entry;
use futures::stream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::collections::BTreeSet;

/// Maximum entries of an unknown folder to search for snapshots. A larger folder is reported as a [`Stray`].
const MAX_SEARCHED_ENTRIES: usize = 100_000;
/// Maximum concurrent label listings and reads of `__info_` objects.
pub(crate) const MAX_CONCURRENT_READS: usize = 32;
const SNAPSHOT: &str = "a snapshot";

#[derive(Debug, Default)]
pub(crate) struct TopLevel {
    /// The labels that have a folder, sorted.
    pub(crate) labels: Vec<String>,
    /// Entries that Coffer did not write, except files that an OS or tool leaves behind, such as `.DS_Store`.
    pub(crate) foreign: Vec<Entry>,
    pub(crate) has_index: bool,
    /// Whether the archive records a database's rename.
    pub(crate) has_renames: bool,
    /// Whether a wrong clock is known to have dated something, or may have.
    pub(crate) has_misdated: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LabelFolder {
    pub(crate) label: String,
    pub(crate) objects: Vec<(SnapshotObject, Stat)>,
    stray: Option<Box<Stray>>,
}

impl LabelFolder {
    pub(crate) fn of(label: &str, objects: Vec<(SnapshotObject, Stat)>) -> LabelFolder {
        LabelFolder { label: label.to_owned(), objects, stray: None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Census {
    pub(crate) folders: Vec<LabelFolder>,
    pub(crate) strays: Vec<Stray>,
}

impl Repository {
    /// Lists the top level, and that of the archive if there is one, without walking the packs.
    pub(crate) async fn top_level(&self) -> Result<TopLevel> {
        let mut top = self.root_folder().await?;
        let is_archive = |entry: &Entry| matches!(entry, Entry::Folder(path) if *path == self.layout.archive());
        if let Some(at) = top.foreign.iter().position(is_archive)
            && let Ok((_, found)) = unless_transient(self.ids_in(&self.layout.archive()).await)?
        {
            top.has_renames = found.iter().any(|entry| entry.path() == self.layout.renames());
            top.has_misdated = found.iter().any(|entry| entry.path() == self.layout.misdated());
            top.foreign.splice(at..=at, self.foreign_in_archive(found));
        }
        Ok(top)
    }

    /// Like [`Repository::top_level`], but the archive counts as foreign.
    pub(crate) async fn root_folder(&self) -> Result<TopLevel> {
        let (layout, mut top) = (&self.layout, TopLevel::default());
        for entry in self.entries_in(layout.root(), false).await? {
            let label = layout.parse_snapshot_folder(entry.path());
            match (&entry, label) {
                (Entry::Folder(_), Some(label)) => top.labels.push(label.to_owned()),
                (Entry::Folder(path), None) if *path == layout.archive() => top.foreign.push(entry),
                (Entry::Folder(path), None) if layout.is_fixed_folder(path) => top.has_index |= *path == layout.index(),
                // Some S3 tools mark a folder with an empty object.
                (Entry::Object(object), Some(_)) if object.bytes == 0 => {}
                _ if stray::is_litter(layout.below_root(entry.path())) => {}
                _ => top.foreign.push(entry),
            }
        }
        top.labels.sort();
        Ok(top)
    }

    /// The entries beside the segments. People also move old snapshots to a folder named `archive`.
    fn foreign_in_archive(&self, mut entries: Vec<Entry>) -> Vec<Entry> {
        entries.retain(|entry| !stray::is_litter(self.layout.below_root(entry.path())));
        let markers = [self.layout.renames(), self.layout.misdated(), self.layout.cuts()];
        entries.retain(|entry| markers.iter().all(|folder| folder != entry.path()));
        entries
    }

    /// Lists a label's folder with one request.
    pub(crate) async fn label_folder(&self, label: &str) -> Result<LabelFolder> {
        let mut contents = Contents::default();
        for entry in self.entries_in(&self.layout.snapshot_folder(label), true).await? {
            self.sort_into(&mut contents, entry);
        }
        Ok(self.classify(label.to_owned(), contents))
    }

    fn classify(&self, label: String, Contents { objects, foreign }: Contents) -> LabelFolder {
        let known: Vec<&SnapshotObject> = objects.iter().map(|(object, _)| object).collect();
        let stray = stray::first_in_label(&self.layout.snapshot_folder(&label), &known, &foreign);
        LabelFolder { stray: stray.map(|entry| Stray::of(&self.layout, entry, SNAPSHOT).into()), label, objects }
    }

    /// The folder of each label, or the reason why it cannot be listed. Many labels share their requests.
    pub(crate) async fn label_folders(
        &self,
        labels: &[String],
        selection: Selection<'_>,
    ) -> Result<Vec<Result<LabelFolder>>> {
        let mut listed = self.bulk_listing(labels, selection).await?;
        let folder = |(label, contents): (String, Option<Contents>)| {
            async move {
                match contents {
                    Some(contents) => Ok(Ok(self.classify(label, contents))),
                    None => unless_transient(self.label_folder(&label).await),
                }
            }
            .boxed()
        };
        let all = Vec::from_iter(labels.iter().map(|label| (label.clone(), listed.remove(label))));
        stream::iter(all).map(folder).buffered(MAX_CONCURRENT_READS).boxed().try_collect().await
    }

    /// The sorted labels that begin with `start` and have a folder. Lists no others, except on HDFS.
    pub async fn labels_starting_with(&self, start: &str) -> Result<Vec<String>> {
        let mut labels = match self.scan_labels(start, MAX_SMALL_OBJECTS).await? {
            Some(found) => found.into_keys().collect(),
            None => self.root_folder().await?.labels,
        };
        labels.retain(|label| label.starts_with(start));
        labels.sort();
        Ok(labels)
    }

    /// Lists the snapshot folders and the [`Stray`] entries whose label or name starts with `prefix`.
    pub(crate) async fn census(&self, top: &TopLevel, prefix: &str) -> Result<Census> {
        let labels: Vec<String> = top.labels.iter().filter(|label| label.starts_with(prefix)).cloned().collect();
        let listed = self.label_folders(&labels, Selection::AllStartingWith(prefix)).await?;
        let or_stray = |(label, folder): (String, Result<LabelFolder>)| {
            folder.unwrap_or_else(|error| {
                let stray = self.unlistable(&self.layout.snapshot_folder(&label), &error);
                LabelFolder { label, objects: Vec::new(), stray: Some(stray.into()) }
            })
        };
        let folders: Vec<LabelFolder> = labels.into_iter().zip(listed).map(or_stray).collect();
        let mut strays = self.strays_among(&top.foreign).await?;
        strays.retain(|stray| stray.name.starts_with(prefix));
        strays.extend(folders.iter().filter_map(|folder| folder.stray.as_deref().cloned()));
        Ok(Census { folders, strays })
    }

    /// Lists all snapshot folders and [`Stray`] entries of the repository, including entries that may be holds.
    pub(crate) async fn full_census(&self) -> Result<Census> {
        self.census_with_holds(&self.top_level().await?).await
    }

    pub(crate) async fn census_with_holds(&self, top: &TopLevel) -> Result<Census> {
        let mut census = self.census(top, "").await?;
        let holds = self.stray_holds(top).await?;
        let new: Vec<Stray> =
            holds.into_iter().filter(|hold| census.strays.iter().all(|s| s.path != hold.path)).collect();
        census.strays.extend(new);
        Ok(census)
    }

    /// Lists the folder and [`Stray`] entries of one label. The top level is listed only if that folder is empty.
    pub(crate) async fn census_of(&self, label: &str) -> Result<Census> {
        let folder = self.label_folder(label).await?;
        let mut strays = Vec::from_iter(folder.stray.as_deref().cloned());
        if folder.objects.is_empty() && strays.is_empty() {
            strays = self.strays_among(&self.top_level().await?.foreign).await?;
            strays.retain(|stray| stray.name == label);
        }
        Ok(Census { folders: vec![folder], strays })
    }

    /// The unreadable entries that may be snapshots or holds; while any exists, no pack is deleted.
    pub async fn strays(&self) -> Result<Vec<Stray>> {
        Ok(self.full_census().await?.strays)
    }

    /// Removes symbolic links to just-emptied folders of `labels`, which would otherwise be reported as [`Stray`].
    pub(crate) async fn remove_emptied_links(&self, labels: BTreeSet<&str>) -> Result<()> {
        if labels.is_empty() || !self.raw.may_be_mount_point() {
            return Ok(());
        }
        for entry in self.root_folder().await?.foreign {
            if let Entry::Unreadable { path, is_leaf: true, .. } = entry
                && self.layout.parse_snapshot_folder(&path).is_some_and(|label| labels.contains(label))
            {
                self.delete(path, false).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn strays_among(&self, foreign: &[Entry]) -> Result<Vec<Stray>> {
        let mut strays = Vec::new();
        for entry in foreign {
            match entry {
                // Skip a nested repository: its snapshots reference only its own packs.
                Entry::Folder(path) if repository_of(self.layout.below_root(path)).is_some() => {}
                _ if stray::may_be_snapshot(self.layout.root(), entry) => {
                    strays.push(Stray::of(&self.layout, entry, SNAPSHOT));
                }
                Entry::Folder(path) => {
                    let found = unless_transient(self.search(path).await)?;
                    strays.extend(found.unwrap_or_else(|error| Some(self.unlistable(path, &error))));
                }
                _ => {}
            }
        }
        strays.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(strays)
    }

    /// Looks for a snapshot in a folder that Coffer did not create.
    async fn search(&self, folder: &str) -> Result<Option<Stray>> {
        let mut entries = self.store.entries(folder, true).await?.enumerate();
        while let Some((count, entry)) = entries.next().await {
            let entry = entry?;
            if count == MAX_SEARCHED_ENTRIES {
                return Ok(Some(Stray::new(&self.layout, folder, SNAPSHOT, "it is too large to search")));
            }
            if !stray::is_litter(self.layout.below_root(entry.path())) && stray::may_be_snapshot(folder, &entry) {
                return Ok(Some(Stray::of(&self.layout, &entry, SNAPSHOT)));
            }
        }
        Ok(None)
    }

    fn unlistable(&self, folder: &str, error: &Error) -> Stray {
        Stray::new(&self.layout, folder, SNAPSHOT, &format!("it cannot be listed ({error})"))
    }

    pub(crate) async fn entries_in(&self, folder: &str, recursive: bool) -> Result<Vec<Entry>> {
        let mut all = Vec::new();
        self.visit_entries(folder, recursive, &mut |entry| all.push(entry)).await.map(|()| all)
    }

    /// The entries of a folder that are named like segments, and the others.
    pub(crate) async fn ids_in(&self, folder: &str) -> Result<(BTreeSet<PackPrefix>, Vec<Entry>)> {
        let (mut ids, mut others) = (Vec::<PackPrefix>::new(), Vec::new());
        let mut sort = |entry: Entry| match entry.path().rsplit('/').next().and_then(|name| name.parse().ok()) {
            Some(id) => ids.push(id),
            None => others.push(entry),
        };
        self.visit_entries(folder, false, &mut sort).await.map(|()| (ids.into_iter().collect(), others))
    }

    async fn visit_entries(&self, folder: &str, recursive: bool, visit: &mut (dyn FnMut(Entry) + Send)) -> Result<()> {
        let doing = || format!("list '{folder}'");
        let mut entries = self.store.entries(folder, recursive).await.context(doing)?;
        for _ in 0..=MAX_SMALL_OBJECTS {
            let Some(entry) = entries.try_next().await.context(doing)? else { return Ok(()) };
            visit(entry);
        }
        Err(Error::limit(format!(
            "'{folder}' has more than {MAX_SMALL_OBJECTS} entries: remove the files that Coffer did not write"
        )))
    }
}
