//! The log's segment files: `<dir>/<number of the first batch, 16 hex digits>.log`.
//!
//! A new segment is created atomically (write, fsync, rename, directory fsync) after the previous one is synced. Its
//! first batch repeats the vote and the purge point, so older segments can be deleted once their entries are purged. A
//! crash leaves at most a `*.tmp` file and a torn batch at the end of the newest segment; the next start removes both.

use super::frame::{self, Batch, Damage, HEAD_BYTES, Head, Kind, MARK_BYTES};
use super::index::LogContents;
use coffer_fe_meta::error::{Context, Error, Result};
use coffer_fe_meta::limits;
use coffer_stdx::fsx;
use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SUFFIX: &str = "log";
const FIRST_BATCH: u64 = 1;

/// A segment file, kept open for reading while any record location refers to it.
#[derive(Debug)]
pub(crate) struct Segment {
    path: PathBuf,
    file: File,
}

#[derive(Debug, Clone)]
pub(crate) struct RecordLocation {
    segment: Arc<Segment>,
    offset: u64,
    length: usize,
}

impl RecordLocation {
    /// Reads the payload and verifies its checksum.
    pub(crate) fn read(&self) -> Result<Vec<u8>> {
        let mut bytes = vec![0; self.length];
        let path = &self.segment.path;
        let read = self.segment.file.read_exact_at(&mut bytes, self.offset);
        read.context(|| format!("read metadata log {} at byte {}", path.display(), self.offset))?;
        match frame::read_record(&bytes) {
            Ok((Kind::Entry, payload)) => Ok(payload.to_vec()),
            Ok(_) => Err(self.damaged("another record is there")),
            Err(why) => Err(self.damaged(why)),
        }
    }

    pub(crate) fn damaged(&self, why: &str) -> Error {
        damaged(&self.segment.path, self.offset, why)
    }
}

fn damaged(path: &Path, offset: u64, why: &str) -> Error {
    Error::corrupt(format!(
        "metadata log {} is damaged at byte {offset}: {why}; restore the file, or, if the other frontends have a \
         quorum, replace this one: run ALTER SYSTEM DROP FOLLOWER and ADD FOLLOWER there, move this metadata \
         directory aside, and start with --helper",
        path.display()
    ))
}

/// The log's segments, open for writing.
#[derive(Debug)]
pub(super) struct Files {
    dir: PathBuf,
    /// The older segments, each with the index of its last entry.
    older: VecDeque<(Arc<Segment>, u64)>,
    newest: Arc<Segment>,
    salt: u64,
    /// Offset of the next batch in the newest segment.
    end: u64,
    /// Offset up to which the newest segment is zero-filled.
    filled: u64,
    /// Index of the last entry in the newest segment.
    last_entry: u64,
    next_batch: u64,
    /// Whether the newest segment has no records yet, so the next batch must repeat the vote and the last purged id.
    pub(super) fresh: bool,
}

/// Reads all segments without modifying them, ignoring a torn tail.
pub(super) fn read(dir: &Path) -> Result<LogContents<RecordLocation>> {
    match dir.try_exists().context(|| format!("look at {}", dir.display()))? {
        true => load(dir, false).map(|(book, _)| book),
        false => Ok(LogContents::default()),
    }
}

type Loaded = (LogContents<RecordLocation>, Option<Files>);

/// Reads all segments. With `cut`, truncates a torn tail.
fn load(dir: &Path, cut: bool) -> Result<Loaded> {
    let mut book = LogContents::default();
    let mut files: Option<Files> = None;
    let paths = list(dir, cut)?;
    for (at, path) in paths.iter().enumerate() {
        let last = at + 1 == paths.len();
        let file = File::options().read(true).write(cut).open(path);
        let file = file.context(|| format!("open metadata log {}", path.display()))?;
        let bytes = std::fs::read(path).context(|| format!("read metadata log {}", path.display()))?;
        let head = frame::read_head(&bytes, &path.display().to_string())?;
        check_number(path, head, files.as_ref())?;
        let scanned = frame::scan(&bytes, head, last).map_err(|Damage { offset, why }| damaged(path, offset, why))?;
        if scanned.torn && cut {
            cut_tail(&file, path, scanned.end, bytes.len())?;
        }
        let segment = Arc::new(Segment { path: path.clone(), file });
        let mut last_entry = 0;
        for record in &scanned.records {
            let length = frame::RECORD_HEAD_BYTES + record.payload.len();
            let place = RecordLocation { segment: Arc::clone(&segment), offset: record.offset, length };
            if record.kind == Kind::Entry {
                last_entry = last_entry.max(frame::numbered(record.payload).map_or(0, |(index, _)| index));
            }
            book.replay(record.kind, record.payload, place).map_err(|why| damaged(path, record.offset, why))?;
        }
        let older = files.take().map(Files::into_older).unwrap_or_default();
        files = Some(Files {
            dir: dir.to_owned(),
            older,
            newest: segment,
            salt: head.salt,
            end: scanned.end,
            filled: if scanned.torn { scanned.end } else { bytes.len() as u64 },
            last_entry,
            next_batch: scanned.next,
            fresh: scanned.records.is_empty(),
        });
    }
    if let Some(gap) = book.gap() {
        return Err(Error::corrupt(format!("metadata log {}: {gap}", dir.display())));
    }
    Ok((book, files))
}

/// Lists the segments, oldest first. With `clean`, removes temporary files left by a crash.
fn list(dir: &Path, clean: bool) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir).context(|| format!("list {}", dir.display()))? {
        let path = entry.context(|| format!("list {}", dir.display()))?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some(SUFFIX) => paths.push(path),
            Some(fsx::TMP_SUFFIX) if clean => fsx::remove(&path)?,
            _ => {}
        }
    }
    paths.sort();
    Ok(paths)
}

fn check_number(path: &Path, head: Head, before: Option<&Files>) -> Result<()> {
    let name = path.file_stem().and_then(|name| name.to_str()).and_then(|name| u64::from_str_radix(name, 16).ok());
    if name != Some(head.first) {
        return Err(damaged(path, 0, "it has the name of another file"));
    }
    match before {
        Some(before) if before.next_batch != head.first => {
            Err(damaged(path, 0, "the file before it is missing or was cut short"))
        }
        _ => Ok(()),
    }
}

fn cut_tail(file: &File, path: &Path, end: u64, length: usize) -> Result<()> {
    tracing::warn!(path = %path.display(), from = end, bytes = length as u64 - end, "truncated an incomplete write \
         at the end of the metadata log");
    let cut = file.set_len(end).and_then(|()| file.sync_all());
    cut.context(|| format!("cut metadata log {}", path.display()))
}

impl Files {
    /// Opens the segments in a directory, creating the first if there is none.
    pub(super) fn open(dir: &Path) -> Result<(LogContents<RecordLocation>, Files)> {
        match load(dir, true)? {
            (book, Some(files)) => Ok((book, files)),
            (book, None) => {
                let (newest, salt) = create(dir, FIRST_BATCH)?;
                let files = Files {
                    dir: dir.to_owned(),
                    older: VecDeque::new(),
                    newest,
                    salt,
                    end: HEAD_BYTES as u64,
                    filled: HEAD_BYTES as u64,
                    last_entry: 0,
                    next_batch: FIRST_BATCH,
                    fresh: true,
                };
                Ok((book, files))
            }
        }
    }

    fn into_older(self) -> VecDeque<(Arc<Segment>, u64)> {
        let mut older = self.older;
        older.push_back((self.newest, self.last_entry));
        older
    }

    /// Starts a new segment once the newest has reached the target size.
    pub(super) fn rotate(&mut self) -> Result<()> {
        if self.end < limits::LOG_SEGMENT_BYTES {
            return Ok(());
        }
        let old = &self.newest;
        // Trim the zero fill, and sync the last batch's acknowledgement marker.
        let closed = old.file.set_len(self.end).and_then(|()| old.file.sync_all());
        closed.map_err(|error| failed(&old.path, &error))?;
        let (newest, salt) = create(&self.dir, self.next_batch)?;
        self.older.push_back((std::mem::replace(&mut self.newest, newest), self.last_entry));
        (self.salt, self.last_entry, self.fresh) = (salt, 0, true);
        (self.end, self.filled) = (HEAD_BYTES as u64, HEAD_BYTES as u64);
        Ok(())
    }

    /// Writes and syncs a batch, and returns its offset. `last_entry` is the index of its last entry.
    pub(super) fn write(&mut self, batch: Batch, last_entry: Option<u64>) -> Result<u64> {
        let start = self.end;
        let bytes = batch.seal(self.salt, self.next_batch);
        self.fill(start + (bytes.len() + MARK_BYTES) as u64)?;
        let file = &self.newest.file;
        let acknowledged_at = start + bytes.len() as u64;
        let acknowledgement = frame::acknowledgement(self.salt, self.next_batch);
        file.write_all_at(&bytes, start)
            .and_then(|()| file.sync_data())
            .and_then(|()| file.write_all_at(&acknowledgement, acknowledged_at))
            .map_err(|error| failed(&self.newest.path, &error))?;
        (self.end, self.next_batch, self.fresh) = (acknowledged_at + MARK_BYTES as u64, self.next_batch + 1, false);
        self.last_entry = self.last_entry.max(last_entry.unwrap_or(0));
        Ok(start)
    }

    /// Zero-fills the segment ahead of the write position, so that an fsync need not update the file length.
    fn fill(&mut self, needed: u64) -> Result<()> {
        static PIECE: [u8; 64 << 10] = [0; 64 << 10];
        if needed <= self.filled {
            return Ok(());
        }
        let target = needed + limits::LOG_FILL_BYTES;
        while self.filled < target {
            let piece = &PIECE[..(target - self.filled).min(PIECE.len() as u64) as usize];
            let written = self.newest.file.write_all_at(piece, self.filled);
            written.map_err(|error| failed(&self.newest.path, &error))?;
            self.filled += piece.len() as u64;
        }
        Ok(())
    }

    /// The location of a record in a batch that was written at `start`.
    pub(super) fn place(&self, start: u64, (offset, length): (usize, usize)) -> RecordLocation {
        RecordLocation { segment: Arc::clone(&self.newest), offset: start + offset as u64, length }
    }

    /// Deletes the oldest segments as long as all their entries are at or below index `purged`.
    pub(super) fn remove_up_to(&mut self, purged: u64) -> Result<()> {
        while let Some((segment, _)) = self.older.front().filter(|(_, last)| *last <= purged) {
            fsx::remove(&segment.path)?;
            self.older.pop_front();
        }
        Ok(())
    }
}

fn create(dir: &Path, first: u64) -> Result<(Arc<Segment>, u64)> {
    let path = dir.join(format!("{first:016x}.{SUFFIX}"));
    let salt = rand::random();
    fsx::write_durably(&path, &frame::head(Head { salt, first }))?;
    let file = File::options().read(true).write(true).open(&path);
    let file = file.context(|| format!("open metadata log {}", path.display()))?;
    Ok((Arc::new(Segment { path, file }), salt))
}

fn failed(path: &Path, error: &std::io::Error) -> Error {
    let path = path.display();
    match error.kind() {
        std::io::ErrorKind::StorageFull => {
            Error::no_space(format!("metadata log {path}: no space left; free space and start again"))
        }
        _ => Error::unavailable(format!("metadata log {path}: {error}")),
    }
}
