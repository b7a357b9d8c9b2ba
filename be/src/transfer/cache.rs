//! A bounded cache of files from attached snapshots. Nothing in it survives a restart.
//!
//! A file that is evicted while a scan reads it keeps its space until that scan closes it.

use crate::config::Config;
use crate::sync;
use crate::tablet::{DataFile, TabletStore, hash_file};
use coffer_rowset::write::Hashing;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::{NamedTempFile, TempPath};
use tokio::time::Instant;

/// A file that no scan has opened for this long is deleted.
const MAX_IDLE: Duration = Duration::from_secs(900);
const MAX_FILES: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Cache {
    store: Arc<TabletStore>,
    config: Arc<Config>,
    /// By BLAKE3.
    files: Mutex<HashMap<String, Cached>>,
}

#[derive(Debug)]
struct Cached {
    /// Deletes the file when dropped.
    path: Arc<TempPath>,
    bytes: u64,
    used: Instant,
}

impl Cache {
    /// Deletes what an earlier process left. Blocking.
    pub(crate) fn new(store: Arc<TabletStore>, config: Arc<Config>) -> Cache {
        for error in store.usable_disks().filter_map(|disk| fsx::remove(&disk.layout().cache()).err()) {
            tracing::warn!(%error, "cannot empty the cache of attached snapshots");
        }
        Cache { store, config, files: Mutex::default() }
    }

    /// Opens a copy of `file` that matches its hash. If the cache has none, `download` writes one. Blocking.
    pub(super) fn open(&self, file: &DataFile, download: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<File> {
        let known = sync::lock(&self.files).get_mut(&file.blake3).map(|cached| {
            cached.used = Instant::now();
            Arc::clone(&cached.path)
        });
        if let Some(path) = known.filter(|path| hash_file(path).is_ok_and(|hash| hash == file.blake3)) {
            return Ok(File::open(&*path)?);
        }
        let mut copy = self.create(file.bytes)?;
        let mut out = Hashing::new(copy.as_file_mut());
        download(&mut out)?;
        if out.hash() != file.blake3 {
            return Err(Error::corrupt("it does not match its checksum"));
        }
        let opened = copy.reopen()?;
        let cached = Cached { path: Arc::new(copy.into_temp_path()), bytes: file.bytes, used: Instant::now() };
        sync::lock(&self.files).insert(file.blake3.clone(), cached);
        self.evict(0);
        Ok(opened)
    }

    fn create(&self, bytes: u64) -> Result<NamedTempFile> {
        self.evict(bytes);
        let disk = self.store.disk_with_most_free_space()?;
        if disk.room() < bytes {
            return Err(Error::no_space(format!("no room to cache {bytes} bytes: {}", disk.describe_free_space())));
        }
        let dir = disk.layout().cache();
        std::fs::create_dir_all(&dir)
            .and_then(|()| NamedTempFile::new_in(&dir))
            .context(|| format!("write to {}", dir.display()))
    }

    /// Deletes idle files, and the least recently used until `incoming` bytes fit. The cache never exceeds the space
    /// that it leaves free. Blocking.
    pub(crate) fn evict(&self, incoming: u64) {
        let room = self.store.disk_with_most_free_space().map_or(0, |disk| disk.room());
        let mut files = sync::lock(&self.files);
        files.retain(|_, cached| cached.used.elapsed() < MAX_IDLE);
        let mut bytes: u64 = files.values().map(|cached| cached.bytes).sum();
        let limit = (self.config.snapshot_cache_mb.get() << 20).min((bytes + room) / 2);
        while (bytes + incoming > limit || files.len() > MAX_FILES)
            && let Some(oldest) = files.iter().min_by_key(|(_, cached)| cached.used).map(|(hash, _)| hash.clone())
        {
            bytes -= files.remove(&oldest).map_or(0, |cached| cached.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::options::Live;
    use std::io::Read;

    #[test]
    fn the_cache_is_bounded_and_never_serves_damaged_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { snapshot_cache_mb: Live::new(1), ..Config::default() };
        let cache = Cache::new(TabletStore::open(&[dir.path().to_owned()]).unwrap(), Arc::new(config));
        let cached = || {
            std::fs::read_dir(dir.path().join("cache")).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
        };
        let downloads = |byte: u8, sent: u8, kib: usize| {
            let (content, mut read, mut downloaded) = (vec![byte; kib << 10], Vec::new(), false);
            let file = DataFile {
                name: String::new(),
                bytes: content.len() as u64,
                rows: 1,
                blake3: blake3::hash(&content).to_string(),
            };
            let download = |out: &mut dyn Write| {
                downloaded = true;
                Ok(out.write_all(&vec![sent; kib << 10])?)
            };
            cache.open(&file, download).ok()?.read_to_end(&mut read).unwrap();
            assert!(read == content);
            Some(downloaded)
        };
        assert_eq!(
            [1, 2, 1, 3, 1, 2].map(|byte| downloads(byte, byte, 400).unwrap()),
            [true, true, false, true, false, true]
        );
        assert_eq!(cached().len(), 2);
        cached().iter().for_each(|path| std::fs::write(path, "rotten").unwrap());
        assert_eq!((downloads(1, 9, 400), downloads(1, 1, 400)), (None, Some(true)));
        assert_eq!((downloads(4, 4, 2_000), cached().len()), (Some(true), 0));
    }
}
