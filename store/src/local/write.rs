//! Writes one object through a temporary file.
//!
//! Dropping a [`Pending`] without committing it removes the temporary file; only a crash leaves it behind.

use super::direct::{self, MIN_DIRECT_BYTES};
use super::dirs::Dirs;
use super::publish::{self, Published};
use super::{owner, temp_owner};
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::fs::{self, File, Metadata};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes written between syncs, so that no single sync is slow, even for a large object.
const SYNC_INTERVAL_BYTES: u64 = 256 << 20;

/// A temporary file beside its target.
#[derive(Debug)]
pub(super) struct Pending {
    file: File,
    // Declared after `file`, so that the file is closed before it is removed.
    temporary: Temporary,
    target: PathBuf,
    create_new: bool,
    unsynced: u64,
    /// Set if the file is written past the page cache.
    direct: Option<direct::Writer>,
}

impl Pending {
    /// Creates an empty temporary file for `target`.
    pub(super) fn create(dirs: Arc<Dirs>, target: PathBuf, create_new: bool) -> Result<Pending> {
        if create_new && target.exists() {
            return Err(exists(&target));
        }
        let path = target.with_file_name(temp_owner::name());
        let file = dirs
            .with_parent(&path, || File::create_new(&path).and_then(|file| owner::inherit(&file, &path).map(|()| file)))
            .context(|| format!("create a file for {}", target.display()))?;
        Ok(Pending {
            file,
            temporary: Temporary { dirs, path, renamed: false },
            target,
            create_new,
            unsynced: 0,
            direct: None,
        })
    }

    /// Prepares for an object of about this many bytes.
    pub(super) fn sized(mut self, bytes: Option<u64>) -> Pending {
        if bytes.is_some_and(|bytes| bytes >= MIN_DIRECT_BYTES) && direct::enable(&self.file) {
            self.direct = Some(direct::Writer::new());
        }
        self
    }

    pub(super) fn write(mut self, batch: &[Bytes]) -> Result<Pending> {
        let doing = || format!("write {}", self.target.display());
        for chunk in batch {
            match &mut self.direct {
                Some(direct) => direct.write(&self.file, chunk).context(doing)?,
                None => self.file.write_all(chunk).context(doing)?,
            }
            self.unsynced += chunk.len() as u64;
        }
        if self.unsynced >= SYNC_INTERVAL_BYTES {
            self.file.sync_data().context(doing)?;
            self.unsynced = 0;
        }
        Ok(self)
    }

    /// Syncs the file, publishes it under the target name, then syncs the directory.
    pub(super) fn commit(mut self) -> Result<Metadata> {
        let target = &self.target;
        let doing = || format!("write {}", target.display());
        self.direct.take().map_or(Ok(()), |direct| direct.finish(&self.file)).context(doing)?;
        self.file.sync_all().context(doing)?;
        let meta = self.file.metadata().context(doing)?;
        let temporary = &self.temporary.path;
        let published = if self.create_new {
            publish::exclusively(temporary, target).map_err(|error| match error.kind() {
                std::io::ErrorKind::AlreadyExists => exists(target),
                _ => Error::from(error),
            })
        } else {
            fs::rename(temporary, target).map(|()| Published::Renamed).map_err(Error::from)
        }
        .context(doing)?;
        self.temporary.renamed = published == Published::Renamed;
        let dir = target.parent().unwrap_or(target).to_owned();
        drop(self);
        fsx::sync_dir(&dir)?;
        Ok(meta)
    }
}

fn exists(target: &Path) -> Error {
    Error::already_exists(format!("object {} exists already", target.display()))
}

#[derive(Debug)]
struct Temporary {
    dirs: Arc<Dirs>,
    path: PathBuf,
    renamed: bool,
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if self.renamed {
            return;
        }
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "temporary file stays behind");
        }
        self.dirs.prune(&self.path);
    }
}
