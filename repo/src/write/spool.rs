//! Keeps the manifest records of many tablets without holding them in memory.

use crate::format::manifest::TabletRecord;
use crate::offload::offload;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use prost::Message;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

/// Records are buffered in memory up to this many bytes, then spilled to the temporary file.
const BUFFER_BYTES: usize = 4 << 20;

/// Encoded records: the first `spilled` bytes are in an unnamed temporary file, the rest in `buffer`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RecordSpool {
    dir: PathBuf,
    file: Option<File>,
    spilled: u64,
    buffer: Vec<u8>,
}

/// The place of a record in a [`RecordSpool`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Spooled {
    offset: u64,
    length: usize,
}

impl RecordSpool {
    /// An empty spool, whose file will be in `dir`.
    pub fn new(dir: PathBuf) -> RecordSpool {
        RecordSpool { dir, ..RecordSpool::default() }
    }

    /// Adds a record. After an error, the spool must not be used again.
    pub async fn append(&mut self, record: &TabletRecord) -> Result<Spooled> {
        if self.buffer.len() >= BUFFER_BYTES {
            let (file, dir, full) = (self.file.take(), self.dir.clone(), std::mem::take(&mut self.buffer));
            self.spilled += full.len() as u64;
            let spill = move || {
                let mut file = file.map_or_else(|| tempfile::tempfile_in(dir), Ok)?;
                file.write_all(&full)?;
                Ok(file)
            };
            let file = offload(BUFFER_BYTES, spill).await;
            self.file = Some(file.context(|| format!("write a temporary file in {}", self.dir.display()))?);
        }
        let (offset, encoded) = (self.spilled + self.buffer.len() as u64, record.encode_to_vec());
        self.buffer.extend_from_slice(&encoded);
        Ok(Spooled { offset, length: encoded.len() })
    }

    /// Reads a record back. Blocking.
    pub fn read(&self, Spooled { offset, length }: Spooled) -> Result<TabletRecord> {
        let decoded = match self.file.as_ref().filter(|_| offset < self.spilled) {
            Some(file) => TabletRecord::decode(&fsx::read_at(file, offset, length)?[..]),
            None => TabletRecord::decode(&self.buffer[(offset - self.spilled) as usize..][..length]),
        };
        decoded.map_err(|error| Error::unavailable(format!("read the local copy of a manifest: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::manifest::DeleteRecord;

    #[tokio::test]
    async fn records_are_read_back_from_the_file_and_from_the_buffer() {
        let dir = tempfile::tempdir().unwrap();
        let (mut spool, mut kept) = (RecordSpool::new(dir.path().to_owned()), Vec::new());
        for tablet_id in 0..10 {
            let deletes = vec![DeleteRecord { version: tablet_id, predicate: "x".repeat(BUFFER_BYTES / 4) }];
            let record = TabletRecord { tablet_id, deletes, ..TabletRecord::default() };
            kept.push((spool.append(&record).await.unwrap(), record));
        }
        assert!(spool.spilled > 0 && spool.buffer.len() < BUFFER_BYTES);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "a crash leaves no file");
        kept.into_iter().for_each(|(place, record)| assert_eq!(spool.read(place).unwrap(), record));
    }
}
