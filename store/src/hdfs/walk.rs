//! Listing a tree of folders page by page: memory holds one page per level.
//!
//! A folder whose listing breaks off is begun again and read up to the entry that came last, because hdfs-native cannot
//! go on in the middle. What appears or goes meanwhile may be listed or not.

use super::pool::ANSWER_WITHIN;
use super::{Place, failure};
use crate::path::TEMPORARY;
use crate::{Child, ObjectInfo};
use coffer_stdx::{Error, ErrorKind, Result, retry};
use hdfs_native::HdfsError;
use hdfs_native::client::{FileStatus, ListStatusIterator};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Times one folder is begun again without an entry in between.
const BREAKS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(300);

/// How far down a walk goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Only the folder itself: folders in it are named.
    One,
    /// Everything below; folders are not named.
    All,
    /// The temporary files below, which are no objects, instead of those.
    Temporary,
}

/// A walk that has got somewhere.
pub(super) struct Walk {
    place: Arc<Place>,
    depth: Depth,
    open: Vec<Level>,
    /// What lies before this path is passed over.
    from: String,
    /// Entries until it stops at a folder.
    entries: u64,
    stopped: Option<String>,
}

struct Level {
    folder: String,
    entries: Arc<ListStatusIterator>,
    last: Option<String>,
    // Entries up to `last` are still to be passed over.
    passing: bool,
    breaks: u32,
}

impl Walk {
    /// At the beginning of a folder, a path in HDFS.
    pub(super) fn start(place: Arc<Place>, folder: String, depth: Depth) -> Walk {
        let from = String::new();
        let mut walk = Walk { place, depth, open: Vec::new(), from, entries: u64::MAX, stopped: None };
        walk.enter(folder);
        walk
    }

    /// Through the temporary files of the location, from a folder on. It ends at the first folder after so many entries.
    pub(super) fn of_temporary(place: Arc<Place>, from: String, entries: u64) -> Walk {
        let folder = place.folder.clone();
        Walk { from, entries, ..Walk::start(place, folder, Depth::Temporary) }
    }

    /// The folder at which it ended early, to go on with.
    pub(super) fn stopped(self) -> Option<String> {
        self.stopped
    }

    fn entries(&self, folder: &str) -> Arc<ListStatusIterator> {
        let folder = if folder.is_empty() { "/" } else { folder };
        Arc::new(self.place.cluster.client().list_status_iter(folder, false))
    }

    fn enter(&mut self, folder: String) {
        let entries = self.entries(&folder);
        self.open.push(Level { folder, entries, last: None, passing: false, breaks: 0 });
    }

    /// What comes next, whatever its name; none at the end.
    /// After an error it goes on behind the folder that cannot be listed.
    pub(super) async fn next(&mut self) -> Result<Option<Child>> {
        while let Some(level) = self.open.last_mut() {
            let doing = format!("list {}", self.place.shown(&level.folder));
            let entries = Arc::clone(&level.entries);
            let cluster = &self.place.cluster;
            let next = cluster.ask_once(&doing, ANSWER_WITHIN, move |_| {
                let entries = Arc::clone(&entries);
                async move { entries.next().await.transpose() }
            });
            match next.await {
                Ok(None) if level.passing => {
                    return Err(Error::unavailable(format!(
                        "{doing}: the folder changed while its listing was repeated"
                    )));
                }
                Ok(None) => drop(self.open.pop()),
                // The folder went meanwhile, or there is none.
                Err(error) if error.kind() == ErrorKind::NotFound => drop(self.open.pop()),
                Err(error) => self.again(error).await?,
                Ok(Some(entry)) => {
                    if let Some(child) = self.visit(entry) {
                        return Ok(Some(child));
                    }
                }
            }
        }
        Ok(None)
    }

    async fn again(&mut self, error: Error) -> Result<()> {
        let breaks = self.open.last().map_or(BREAKS, |level| level.breaks);
        if breaks >= BREAKS || !error.kind().is_transient() {
            self.open.pop();
            return Err(error);
        }
        retry::note(&error);
        tracing::debug!(%error, "listing is begun again");
        tokio::time::sleep(PAUSE * (breaks + 1)).await;
        let folder = self.open.last().map(|level| level.folder.clone()).unwrap_or_default();
        let entries = self.entries(&folder);
        if let Some(level) = self.open.last_mut() {
            level.entries = entries;
            level.passing = level.last.is_some();
            level.breaks += 1;
        }
        Ok(())
    }

    fn visit(&mut self, entry: FileStatus) -> Option<Child> {
        let level = self.open.last_mut()?;
        let name = entry.path.rsplit('/').next().unwrap_or_default();
        if level.passing {
            level.passing = level.last.as_deref() != Some(name);
            return None;
        }
        // The folder turned out to be a file: nothing lies below it.
        if entry.path == level.folder {
            return None;
        }
        level.last = Some(name.to_owned());
        level.breaks = 0;
        let side = side(&entry.path, &self.from);
        match side {
            Side::Before => return None,
            // So that every walk gets beyond its beginning.
            Side::Towards => {}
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

/// Where a path lies, seen from the beginning of a walk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    /// It and all below it come before.
    Before,
    /// It is the beginning, or a folder around that.
    Towards,
    After,
}

fn side(path: &str, from: &str) -> Side {
    match Path::new(from).starts_with(path) {
        true => Side::Towards,
        false if listed(path).lt(listed(from)) => Side::Before,
        false => Side::After,
    }
}

/// A path as something to compare: NameNodes list a folder by the bytes of its names, which Java takes for signed.
fn listed(path: &str) -> impl Iterator<Item = Option<i8>> {
    path.bytes().map(|byte| (byte != b'/').then_some(byte as i8))
}

/// A file as an object.
pub(super) fn info(path: String, status: &FileStatus) -> ObjectInfo {
    ObjectInfo { path, bytes: status.length as u64, modified_ms: status.modification_time }
}

/// What a look at a path found; nothing is no failure.
pub(super) fn found(outcome: Result<FileStatus, HdfsError>) -> Result<Option<FileStatus>, HdfsError> {
    match outcome {
        Ok(status) => Ok(Some(status)),
        Err(HdfsError::FileNotFound(_)) => Ok(None),
        Err(error) if failure::runs_through_a_file(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_goes_on_with_the_folder_where_it_stopped() {
        let cases: [(Side, &[&str]); 3] = [
            (Side::Before, &["/r/a", "/r/a/z", "/r/b/a", "/r/ü"]),
            (Side::Towards, &["/r", "/r/b", "/r/b/m", "/r/b/m/x"]),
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
