//! Downloads the files of one tablet into a temporary directory, and checks each against its BLAKE3.

use coffer_repo::{Checksum, DeleteRecord, FileRecord, Repository, TabletRecord};
use coffer_rowset::{DataFile, Deletion, Rowset};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const CONCURRENT_FILES: usize = 4;

/// A tablet whose files are downloaded and verified. They are removed on drop.
#[derive(Debug)]
pub(super) struct DownloadedTablet {
    pub(super) id: u64,
    pub(super) dir: TempDir,
    pub(super) rowsets: Vec<Rowset>,
    pub(super) deletes: Vec<Deletion>,
}

pub(super) async fn tablet(
    repository: &Repository,
    record: &TabletRecord,
    scratch: &Path,
    bar: &ProgressBar,
) -> Result<DownloadedTablet> {
    let deletes = record.deletes.iter().map(deletion).collect::<Result<_>>()?;
    let dir = tempfile::tempdir_in(scratch).context(|| format!("create a directory in {}", scratch.display()))?;
    let (mut rowsets, mut blobs) = (Vec::new(), Vec::new());
    for rowset in &record.rowsets {
        let mut files = Vec::new();
        for file in &rowset.files {
            // Number the local files, because the file name in the manifest is not safe to use as a path.
            let name = blobs.len().to_string();
            blobs.push((file, dir.path().join(&name)));
            files.push(DataFile { name, bytes: file.length, rows: file.rows, blake3: file.checksum()?.to_string() });
        }
        let (from, to) = (rowset.start_version, rowset.end_version);
        rowsets.push(Rowset { from, to, rows: rowset.rows, files, emptied: false });
    }
    let downloads = stream::iter(blobs).map(|(file, path)| blob(repository, file, path, bar));
    downloads.buffer_unordered(CONCURRENT_FILES).try_collect::<()>().await?;
    Ok(DownloadedTablet { id: record.tablet_id, dir, rowsets, deletes })
}

fn deletion(record: &DeleteRecord) -> Result<Deletion> {
    let unreadable = |error| Error::corrupt(format!("a DELETE in its manifest cannot be read: {error}"));
    Ok(Deletion { version: record.version, predicate: serde_json::from_str(&record.predicate).map_err(unreadable)? })
}

async fn blob(repository: &Repository, file: &FileRecord, path: PathBuf, bar: &ProgressBar) -> Result<()> {
    let pack = file.pack_id()?;
    let missing = |error: Error| match error.kind() {
        ErrorKind::NotFound => Error::corrupt(error.message()),
        _ => error,
    };
    let range = file.offset..file.offset.saturating_add(file.length);
    let mut body = repository.read_pack(&pack, range).await.map_err(missing)?;
    let mut output = std::fs::File::create(&path).context(|| format!("create {}", path.display()))?;
    let (mut hasher, mut bytes) = (blake3::Hasher::new(), 0);
    while let Some(chunk) = body.try_next().await.map_err(missing)? {
        bytes += chunk.len() as u64;
        if bytes > file.length {
            break;
        }
        hasher.update(&chunk);
        output.write_all(&chunk).context(|| format!("write {}", path.display()))?;
        bar.inc(chunk.len() as u64);
    }
    if bytes != file.length || Checksum::finish(&hasher) != file.checksum()? {
        let (pack, offset) = (repository.layout().pack(&pack), file.offset);
        return Err(Error::corrupt(format!("the blob at offset {offset} of pack '{pack}' does not match its BLAKE3")));
    }
    Ok(())
}
