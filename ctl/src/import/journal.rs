//! The import's progress, in an append-only file of JSON lines.
//!
//! A table's chunks are recorded before its first load, so a chunk has the same rows and load label in every run. Each
//! load is recorded after it commits; if the process dies first, the next run finds the load's label at the target.

use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const FILE: &str = "journal.jsonl";

/// The source and target that a journal belongs to. Contains no passwords.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) from: String,
    pub(super) database: String,
    pub(super) to: String,
    pub(super) to_database: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Prefix of the load labels; a table that is copied again gets a new one.
    pub(super) prefix: String,
    pub(super) chunks: Vec<String>,
    /// Loaded row counts by chunk number.
    #[serde(skip)]
    pub(super) loaded: BTreeMap<usize, u64>,
}

/// A name that no other run generates.
pub(super) fn unique_name(prefix: &str) -> String {
    format!("{prefix}_{}_{:016x}", coffer_stdx::time::now_ms(), RandomState::new().hash_one(prefix))
}

impl Progress {
    pub(super) fn label(&self, chunk: usize) -> String {
        format!("{}_{chunk}", self.prefix)
    }

    pub(super) fn pending(&self) -> Vec<usize> {
        (0..self.chunks.len()).filter(|chunk| !self.loaded.contains_key(chunk)).collect()
    }

    pub(super) fn loaded_rows(&self) -> u64 {
        self.loaded.values().sum()
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Record {
    Import(Request),
    Table { name: String, progress: Progress },
    Loaded { table: String, chunk: usize, rows: u64 },
}

/// Progress by table name.
pub(super) type Saved = BTreeMap<String, Progress>;

/// The open journal file. It is locked, so that a second import cannot use the same directory.
#[derive(Debug)]
pub(super) struct Journal {
    file: Mutex<File>,
    path: PathBuf,
}

impl Journal {
    /// Read the progress of earlier runs without creating or changing anything.
    pub(super) fn peek(dir: &Path, request: &Request) -> Result<Saved> {
        let path = dir.join(FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Saved::new()),
            read => replay(complete_lines(&read.context(|| format!("read {}", path.display()))?), request, &path),
        }
    }

    /// Open or create the journal, and return what earlier runs recorded.
    pub(super) fn open(dir: &Path, request: &Request) -> Result<(Journal, Saved)> {
        fsx::create_dir(dir)?;
        let path = dir.join(FILE);
        let opening = || format!("open {}", path.display());
        // Mode 600, because chunk bounds contain table data.
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(&path).context(opening)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return Err(Error::conflict(format!("another import is using {}; wait for it", dir.display())));
            }
            locked => locked.map_err(std::io::Error::from).context(opening)?,
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).context(opening)?;
        let complete = complete_lines(&bytes);
        let saved = replay(complete, request, &path)?;
        file.set_len(complete.len() as u64).context(opening)?;
        let journal = Journal { file: Mutex::new(file), path };
        if complete.is_empty() {
            journal.append(&Record::Import(request.clone()))?;
            fsx::sync_dir(dir)?;
        }
        Ok((journal, saved))
    }

    pub(super) fn append(&self, record: &Record) -> Result<()> {
        let mut line = serde_json::to_vec(record).map_err(|error| Error::bug(format!("journal record: {error}")))?;
        line.push(b'\n');
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let writing = || format!("write {}", self.path.display());
        let length = file.metadata().context(writing)?.len();
        let written = file.write_all(&line).and_then(|()| file.sync_data());
        if written.is_err() {
            // Remove the partial line, because the imports of other tables continue to append records.
            let _ = file.set_len(length);
        }
        written.context(writing)
    }
}

/// Strip a partial last line left by a crash.
fn complete_lines(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1)]
}

fn replay(lines: &[u8], request: &Request, path: &Path) -> Result<Saved> {
    let mut saved = Saved::new();
    for record in serde_json::Deserializer::from_slice(lines).into_iter() {
        let unreadable = |error| {
            Error::corrupt(format!("{} is damaged, or was written by a newer cofferctl: {error}", path.display()))
        };
        match record.map_err(unreadable)? {
            Record::Import(other) if other != *request => {
                let Request { from, database, to, to_database } = other;
                return Err(Error::invalid(format!(
                    "{} belongs to the import of {database} at {from} into {to_database} at {to}; name another \
                     directory with --dir",
                    path.display()
                )));
            }
            Record::Import(_) => {}
            Record::Table { name, progress } => drop(saved.insert(name, progress)),
            Record::Loaded { table, chunk, rows } => drop(saved.entry(table).or_default().loaded.insert(chunk, rows)),
        }
    }
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> Request {
        Request { from: "a:1".into(), database: "d".into(), to: "b:1".into(), to_database: "d".into() }
    }

    fn table(prefix: &str) -> Record {
        let progress = Progress { prefix: prefix.into(), chunks: vec![String::new(); 2], ..Progress::default() };
        Record::Table { name: "t".into(), progress }
    }

    #[test]
    fn a_journal_truncated_at_any_byte_opens_and_accepts_records() {
        let dir = tempfile::tempdir().unwrap();
        let loaded = |chunk| Record::Loaded { table: "t".into(), chunk, rows: 7 };
        let (journal, _) = Journal::open(dir.path(), &request()).unwrap();
        [table("old"), loaded(0), table("new"), loaded(1)].iter().for_each(|record| journal.append(record).unwrap());
        drop(journal);
        let progress = Journal::peek(dir.path(), &request()).unwrap().remove("t").unwrap();
        assert_eq!((progress.label(0), progress.pending(), progress.loaded_rows()), ("new_0".into(), vec![0], 7));
        let whole = std::fs::read(dir.path().join(FILE)).unwrap();
        for length in 0..whole.len() {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join(FILE), &whole[..length]).unwrap();
            Journal::open(dir.path(), &request()).unwrap().0.append(&table("next")).unwrap();
            assert_eq!(Journal::peek(dir.path(), &request()).unwrap()["t"].prefix, "next", "{length}");
        }
    }

    #[test]
    fn a_directory_serves_one_import_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let _open = Journal::open(dir.path(), &request()).unwrap();
        assert!(Journal::open(dir.path(), &request()).unwrap_err().message().contains("another import is using"));
        let other = Request { to: "c:1".into(), ..request() };
        assert!(Journal::peek(dir.path(), &other).unwrap_err().message().contains("--dir"));
    }
}
