//! Lists a folder tree page by page, holding one page per level in memory.
//!
//! hdfs-native cannot resume a listing, so a failed folder listing is restarted and skipped up to the last entry seen.
//! Entries created or deleted during the walk may or may not be listed.

use super::pool::CALL_TIMEOUT;
use super::{HdfsLocation, failure};
use crate::path::TEMPORARY;
use crate::{Child, ObjectInfo};
use coffer_stdx::{Error, ErrorKind, Result, retry};
use hdfs_native::HdfsError;
use hdfs_native::client::{FileStatus, ListStatusIterator};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Maximum consecutive restarts of a folder listing without progress.
const MAX_RESTARTS: u32 = 4;
const RESTART_DELAY: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// The folder's direct children, including subfolders.
    One,
    /// All objects at any depth, without folders.
    All,
    /// Only temporary files, at any depth.
    Temporary,
}

pub(super) struct Walk {
    place: Arc<HdfsLocation>,
    depth: Depth,
    open: Vec<Level>,
    /// Entries before this path are skipped.
    from: String,
    /// Entries left to examine before the walk stops at the next folder.
    entries: u64,
    stopped: Option<String>,
}

struct Level {
    folder: String,
    entries: Arc<ListStatusIterator>,
    last: Option<String>,
    // Set after a restart, while entries up to `last` are being skipped.
    skipping: bool,
    restarts: u32,
}

impl Walk {
    /// Starts a walk of `folder`, which is an HDFS path.
    pub(super) fn start(place: Arc<HdfsLocation>, folder: String, depth: Depth) -> Walk {
        let from = String::new();
        let mut walk = Walk { place, depth, open: Vec::new(), from, entries: u64::MAX, stopped: None };
        walk.enter(folder);
        walk
    }

    /// Walks the location's temporary files, starting at the folder `from`. Once `entries` entries have been examined,
    /// stops before the next folder.
    pub(super) fn of_temporary(place: Arc<HdfsLocation>, from: String, entries: u64) -> Walk {
        let folder = place.folder.clone();
        Walk { from, entries, ..Walk::start(place, folder, Depth::Temporary) }
    }

    /// The folder to resume at, if the walk stopped early.
    pub(super) fn stopped(self) -> Option<String> {
        self.stopped
    }

    fn entries(&self, folder: &str) -> Arc<ListStatusIterator> {
        let folder = if folder.is_empty() { "/" } else { folder };
        Arc::new(self.place.cluster.client().list_status_iter(folder, false))
    }

    fn enter(&mut self, folder: String) {
        let entries = self.entries(&folder);
        self.open.push(Level { folder, entries, last: None, skipping: false, restarts: 0 });
    }

    /// Returns the next entry without validating its name, or `None` at the end. After an error, the walk continues
    /// after the folder that could not be listed.
    pub(super) async fn next(&mut self) -> Result<Option<Child>> {
        while let Some(level) = self.open.last_mut() {
            let doing = format!("list {}", self.place.url_of(&level.folder));
            let entries = Arc::clone(&level.entries);
            let cluster = &self.place.cluster;
            let next = cluster.call_once(&doing, CALL_TIMEOUT, move |_| {
                let entries = Arc::clone(&entries);
                async move { entries.next().await.transpose() }
            });
            match next.await {
                Ok(None) if level.skipping => {
                    return Err(Error::unavailable(format!(
                        "{doing}: the folder changed while its listing was repeated"
                    )));
                }
                Ok(None) => drop(self.open.pop()),
                // The folder was deleted during the walk, or never existed.
                Err(error) if error.kind() == ErrorKind::NotFound => drop(self.open.pop()),
                Err(error) => self.restart_folder(error).await?,
                Ok(Some(entry)) => {
                    if let Some(child) = self.visit(entry) {
                        return Ok(Some(child));
                    }
                }
            }
        }
        Ok(None)
    }

    async fn restart_folder(&mut self, error: Error) -> Result<()> {
        let breaks = self.open.last().map_or(MAX_RESTARTS, |level| level.restarts);
        if breaks >= MAX_RESTARTS || !error.kind().is_transient() {
            self.open.pop();
            return Err(error);
        }
        retry::note(&error);
        tracing::debug!(%error, "listing is begun again");
        tokio::time::sleep(RESTART_DELAY * (breaks + 1)).await;
        let folder = self.open.last().map(|level| level.folder.clone()).unwrap_or_default();
        let entries = self.entries(&folder);
        if let Some(level) = self.open.last_mut() {
            level.entries = entries;
            level.skipping = level.last.is_some();
            level.restarts += 1;
        }
        Ok(())
    }

    fn visit(&mut self, entry: FileStatus) -> Option<Child> {
        let level = self.open.last_mut()?;
        let name = entry.path.rsplit('/').next().unwrap_or_default();
        if level.skipping {
            level.skipping = level.last.as_deref() != Some(name);
            return None;
        }
        // The folder turned out to be a file: nothing lies below it.
        if entry.path == level.folder {
            return None;
        }
        level.last = Some(name.to_owned());
        level.restarts = 0;
        let side = side(&entry.path, &self.from);
        match side {
            Side::Before => return None,
            // Ancestors of the start do not count against the limit, so every walk makes progress.
            Side::StartOrAncestor => {}
            Side::After => self.entries = self.entries.saturating_sub(1),
        }
        if entry.isdir && self.depth != Depth::One {
            if self.entries == 0 && side == Side::After {
                self.open.clear();
                self.stopped = Some(entry.path);
            } else {
                self.enter(entry.path);
            }
            return None;
        }
        let path = self.place.object(&entry.path)?;
        if self.depth == Depth::Temporary {
            return name.starts_with(TEMPORARY).then(|| Child::Object(info(path, &entry)));
        }
        Some(if entry.isdir { Child::Folder(path) } else { Child::Object(info(path, &entry)) })
    }
}

/// A path's position relative to the start of a walk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    /// The path and all its descendants sort before the start.
    Before,
    /// The path is the start or one of its ancestors.
    StartOrAncestor,
    After,
}

fn side(path: &str, from: &str) -> Side {
    match Path::new(from).starts_with(path) {
        true => Side::StartOrAncestor,
        false if sort_key(path).lt(sort_key(from)) => Side::Before,
        false => Side::After,
    }
}

/// Sort key that matches the NameNode's listing order, which compares names as signed Java bytes.
fn sort_key(path: &str) -> impl Iterator<Item = Option<i8>> {
    path.bytes().map(|byte| (byte != b'/').then_some(byte as i8))
}

pub(super) fn info(path: String, status: &FileStatus) -> ObjectInfo {
    ObjectInfo { path, bytes: status.length as u64, modified_ms: status.modification_time }
}

/// Converts the "not found" errors of a status lookup to `None`.
pub(super) fn none_if_missing(outcome: Result<FileStatus, HdfsError>) -> Result<Option<FileStatus>, HdfsError> {
    match outcome {
        Ok(status) => Ok(Some(status)),
        Err(HdfsError::FileNotFound(_)) => Ok(None),
        Err(error) if failure::parent_is_file(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_resumes_at_the_folder_where_it_stopped() {
        let cases: [(Side, &[&str]); 3] = [
            (Side::Before, &["/r/a", "/r/a/z", "/r/b/a", "/r/ü"]),
            (Side::StartOrAncestor, &["/r", "/r/b", "/r/b/m", "/r/b/m/x"]),
            (Side::After, &["/r/b-c", "/r/b/m/x/y", "/r/b/m/z", "/r/c"]),
        ];
        for (wanted, paths) in cases {
            for path in paths {
                assert_eq!(side(path, "/r/b/m/x"), wanted, "{path}");
            }
        }
        assert_eq!(side("/a", ""), Side::After);
    }
}
