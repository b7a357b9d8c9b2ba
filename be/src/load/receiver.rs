//! Writes the rows of one load to the files of this backend's tablets.
//!
//! Rows are buffered per tablet. A file is written whenever a tablet's rows reach [`TABLET_BUFFER_BYTES`], and at the
//! end. File boundaries depend only on the rows, so all replicas write the same bytes and a scan can resume at the same
//! row on another replica. A load above its memory share spills rows to *runs*: plain Arrow files that are read back
//! when the tablet's file is written.
//!
//! Nothing is durable or visible until [`Receiver::finish`] returns; a receiver dropped earlier removes its files.

use crate::limits::TABLET_BUFFER_BYTES;
use crate::load::LoadDeps;
use crate::load::batches::batch_bytes;
use crate::load::memory::{Held, LoadMemory};
use crate::load::senders::{Sender, SenderWriter};
use crate::sync;
use crate::tablet::{DataFile, rowset};
use crate::task::blocking;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use coffer_proto::v1;
use coffer_rowset::tombstone;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use coffer_table::Schema;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;

#[derive(Debug)]
pub struct Receiver {
    deps: LoadDeps,
    schema: Arc<Schema>,
    writer: Writer,
    buffers: BTreeMap<u64, Buffer>,
    /// Rows received per tablet. The files may hold fewer, because rows with equal keys are merged.
    received_rows: BTreeMap<u64, u64>,
    /// Bytes of rows in memory: those in `buffers`, plus those being written in the background.
    buffered: usize,
    held: Held,
}

/// The file writer, or the background task that currently owns it.
#[derive(Debug)]
enum Writer {
    Idle(SenderWriter),
    /// A full tablet buffer is being written while more rows arrive.
    Busy {
        task: JoinHandle<Result<SenderWriter>>,
        bytes: usize,
    },
    /// A file operation failed, which fails the load.
    Failed,
}

/// Rows of one tablet that are not in a data file yet, in arrival order: first `runs` (spill files), then `batches`.
#[derive(Debug, Default)]
struct Buffer {
    runs: Vec<PathBuf>,
    batches: Vec<RecordBatch>,
    /// Bytes in memory.
    bytes: usize,
    /// Bytes in spill files and in memory together.
    total: usize,
}

type Work = Vec<(u64, Buffer)>;

impl Receiver {
    /// Begin receiving rows; fails with `Conflict` if the transaction already has rows on this backend.
    pub fn begin(deps: &LoadDeps, transaction: u64, schema: Arc<Schema>) -> Result<Receiver> {
        Receiver::begin_for(deps, transaction, schema, Sender::ONLY)
    }

    /// Begin receiving the rows of one of the transaction's senders.
    pub fn begin_for(deps: &LoadDeps, transaction: u64, schema: Arc<Schema>, sender: Sender) -> Result<Receiver> {
        Ok(Receiver {
            deps: deps.clone(),
            schema,
            writer: Writer::Idle(deps.writers.join(&deps.store, transaction, sender)?),
            buffers: BTreeMap::new(),
            received_rows: BTreeMap::new(),
            buffered: 0,
            held: deps.memory.hold(),
        })
    }

    /// Accept rows of one tablet, in table column order.
    pub async fn push(&mut self, tablet: u64, batch: RecordBatch) -> Result<()> {
        let bytes = batch_bytes(&batch);
        *self.received_rows.entry(tablet).or_default() += batch.num_rows() as u64;
        let buffer = self.buffers.entry(tablet).or_default();
        buffer.batches.push(batch);
        buffer.bytes += bytes;
        buffer.total += bytes;
        let full = buffer.total >= TABLET_BUFFER_BYTES;
        self.hold(self.buffered + bytes);
        if full && let Some(buffer) = self.buffers.remove(&tablet) {
            self.write_behind(tablet, buffer).await?;
        }
        if self.held.is_over() {
            self.wait().await?;
        }
        if self.held.is_over() {
            self.spill().await?;
        }
        Ok(())
    }

    /// Write all remaining rows to files and make them durable. Returns what was written to each tablet.
    pub async fn finish(mut self) -> Result<Vec<v1::TabletWritten>> {
        let work: Work = std::mem::take(&mut self.buffers).into_iter().collect();
        let memory = self.deps.memory.clone();
        self.with_writer(move |writer, schema| write_files(writer, schema, &memory, work)).await?;
        self.hold(0);
        let written = self.take_writer().await?.finish().await?;
        for (_, rows, bytes) in &written {
            self.deps.metrics.written_rows.inc_by(*rows);
            self.deps.metrics.written_bytes.inc_by(*bytes);
        }
        let taken = |tablet: u64| self.received_rows.get(&tablet).copied().unwrap_or_default();
        let tablet = |(tablet_id, _, bytes)| v1::TabletWritten {
            tablet_id,
            rows: taken(tablet_id),
            bytes,
            backend_ids: Vec::new(),
        };
        Ok(written.into_iter().map(tablet).collect())
    }

    fn hold(&mut self, bytes: usize) {
        self.buffered = bytes;
        self.held.set(bytes);
    }

    /// Spills the largest tablet buffers to temporary files, freeing at least half of the buffered bytes.
    async fn spill(&mut self) -> Result<()> {
        let mut sizes: Vec<(usize, u64)> =
            self.buffers.iter().map(|(tablet, buffer)| (buffer.bytes, *tablet)).collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let (mut freed, half) = (0, self.buffered / 2);
        let mut work = Vec::new();
        for (bytes, tablet) in sizes {
            if let Some(buffer) = self.buffers.get_mut(&tablet) {
                work.push((tablet, std::mem::take(&mut buffer.batches)));
                freed += std::mem::take(&mut buffer.bytes);
            }
            if freed >= half || bytes == 0 {
                break;
            }
        }
        let runs = self.with_writer(move |writer, _| write_runs(writer, work)).await?;
        for (tablet, run) in runs {
            self.buffers.entry(tablet).or_default().runs.push(run);
        }
        self.hold(self.buffered - freed);
        Ok(())
    }

    /// Write a full tablet buffer to a file in the background.
    async fn write_behind(&mut self, tablet: u64, buffer: Buffer) -> Result<()> {
        let (mut writer, schema, bytes) = (self.take_writer().await?, self.schema.clone(), buffer.bytes);
        let memory = self.deps.memory.clone();
        let write = move || write_files(&mut writer, &schema, &memory, vec![(tablet, buffer)]).map(|()| writer);
        self.writer = Writer::Busy { task: tokio::spawn(blocking(write)), bytes };
        Ok(())
    }

    /// Waits for the background file write, if any, to finish.
    async fn wait(&mut self) -> Result<()> {
        let writer = self.take_writer().await?;
        self.writer = Writer::Idle(writer);
        Ok(())
    }

    /// Take the writer once it is idle; the caller must put it back.
    async fn take_writer(&mut self) -> Result<SenderWriter> {
        match std::mem::replace(&mut self.writer, Writer::Failed) {
            Writer::Idle(writer) => Ok(writer),
            Writer::Busy { task, bytes } => {
                let writer = task.await.map_err(|_| Error::bug("writing a file of a load panicked"))??;
                self.hold(self.buffered - bytes);
                Ok(writer)
            }
            Writer::Failed => Err(Error::cancelled("the load failed before")),
        }
    }

    /// Run blocking file work with the writer. A failure drops the writer and fails the load.
    async fn with_writer<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut SenderWriter, &Schema) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (mut writer, schema) = (self.take_writer().await?, self.schema.clone());
        let (writer, done) = blocking(move || work(&mut writer, &schema).map(|done| (writer, done))).await?;
        self.writer = Writer::Idle(writer);
        Ok(done)
    }
}

fn write_runs(writer: &mut SenderWriter, work: Vec<(u64, Vec<RecordBatch>)>) -> Result<Vec<(u64, PathBuf)>> {
    let mut runs = Vec::with_capacity(work.len());
    for (tablet, mut batches) in work {
        tombstone::align(&mut batches)?;
        let Some(first) = batches.first() else { continue };
        let path = writer.dir(tablet)?.join(format!("{}.run", uuid::Uuid::new_v4().simple()));
        writer.make_room(batches.iter().map(RecordBatch::get_array_memory_size).sum());
        let file = File::create(&path).context(|| format!("create {}", path.display()))?;
        let write = || {
            let mut stream = StreamWriter::try_new_buffered(file, first.schema_ref())?;
            batches.iter().try_for_each(|batch| stream.write(batch))?;
            stream.finish()
        };
        write().map_err(from_ipc).context(|| format!("put rows aside in {}", path.display()))?;
        runs.push((tablet, path));
    }
    Ok(runs)
}

fn read_run(path: &Path) -> Result<Vec<RecordBatch>> {
    let file = File::open(path).context(|| format!("open {}", path.display()))?;
    let read = || StreamReader::try_new_buffered(file, None)?.collect::<std::result::Result<Vec<_>, _>>();
    read().map_err(from_ipc).context(|| format!("read rows put aside in {}", path.display()))
}

fn from_ipc(error: ArrowError) -> Error {
    match error {
        ArrowError::IoError(_, cause) => Error::from(cause),
        other => Error::corrupt(other.to_string()),
    }
}

/// Write one file per tablet, several at a time.
fn write_files(writer: &mut SenderWriter, schema: &Schema, memory: &LoadMemory, work: Work) -> Result<()> {
    let bytes = work.iter().map(|(_, buffer)| buffer.total).sum();
    let with_dir = |(tablet, buffer): (u64, Buffer)| writer.dir(tablet).map(|dir| (tablet, dir, Mutex::new(buffer)));
    let work: Vec<(u64, PathBuf, Mutex<Buffer>)> = work.into_iter().map(with_dir).collect::<Result<_>>()?;
    writer.make_room(bytes);
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(work.len());
    let (next, done) = (AtomicUsize::new(0), Mutex::new(Ok::<Vec<(u64, DataFile)>, Error>(Vec::new())));
    let write = || {
        while let Some((tablet, dir, buffer)) = work.get(next.fetch_add(1, Ordering::Relaxed)) {
            let buffer = std::mem::take(&mut *sync::lock(buffer));
            let place = memory.place(buffer.total);
            let written = write_file(dir, schema, buffer);
            drop(place);
            let mut done = sync::lock(&done);
            match (done.as_mut(), written) {
                (Ok(files), Ok(file)) => files.push((*tablet, file)),
                (Ok(_), Err(error)) => *done = Err(error),
                (Err(_), _) => return,
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(write);
        }
        write();
    });
    let done = std::mem::replace(&mut *sync::lock(&done), Ok(Vec::new()));
    done?.into_iter().for_each(|(tablet, file)| writer.add(tablet, file));
    Ok(())
}

fn write_file(dir: &Path, schema: &Schema, buffer: Buffer) -> Result<DataFile> {
    let mut batches = Vec::new();
    for run in &buffer.runs {
        batches.extend(read_run(run)?);
        fsx::remove(run)?;
    }
    batches.extend(buffer.batches);
    rowset::write_rows(dir, schema, batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::testing::deps;
    use crate::tablet::testing::{batch, schema};

    #[tokio::test]
    async fn a_small_load_makes_one_file_per_tablet() {
        let dir = tempfile::tempdir().unwrap();
        let deps = deps(dir.path(), 64 << 20);
        let mut receiver = Receiver::begin(&deps, 100, Arc::new(schema())).unwrap();
        for (tablet, ids) in [(7, [1, 2]), (8, [3, 4]), (7, [5, 6])] {
            receiver.push(tablet, batch(&ids)).await.unwrap();
        }
        let written = receiver.finish().await.unwrap();
        let rows: Vec<(u64, u64)> = written.iter().map(|tablet| (tablet.tablet_id, tablet.rows)).collect();
        assert_eq!(rows, [(7, 4), (8, 2)]);
        assert_eq!(std::fs::read_dir(dir.path().join("staging/100/7")).unwrap().count(), 1);
        assert_eq!(deps.store.staged_transactions(), [100]);
        assert_eq!(deps.metrics.load_memory_bytes.get(), 0);
    }

    #[tokio::test]
    async fn memory_is_bounded_and_does_not_change_the_files() {
        assert_eq!(load(10_000).await, load(64 << 20).await);
    }

    /// Run a load with a budget of `memory` bytes and return the hashes of its files.
    async fn load(memory: u64) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let deps = deps(dir.path(), memory);
        let mut receiver = Receiver::begin(&deps, 100, Arc::new(schema())).unwrap();
        for number in 0..20 {
            let ids: Vec<i32> = (0..200).map(|row| number * 200 + row).collect();
            receiver.push(7 + u64::from(number % 2 == 0), batch(&ids)).await.unwrap();
            assert!(deps.metrics.load_memory_bytes.get() as u64 <= memory);
        }
        let runs = std::fs::read_dir(dir.path().join("staging/100/7")).map_or(0, Iterator::count);
        assert_eq!(runs > 0, memory == 10_000);
        let written = receiver.finish().await.unwrap();
        assert_eq!(written.iter().map(|tablet| tablet.rows).sum::<u64>(), 4_000);
        let file = |tablet: u64| {
            let entries = std::fs::read_dir(dir.path().join(format!("staging/100/{tablet}"))).unwrap();
            let paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
            assert_eq!(paths.len(), 1);
            blake3::hash(&std::fs::read(&paths[0]).unwrap()).to_hex().to_string()
        };
        vec![file(7), file(8)]
    }

    #[tokio::test]
    async fn a_failed_load_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let deps = deps(dir.path(), 1);
        let mut receiver = Receiver::begin(&deps, 100, Arc::new(schema())).unwrap();
        receiver.push(7, batch(&[1])).await.unwrap();
        assert!(dir.path().join("staging/100/7").exists());
        drop(receiver);
        assert!(!dir.path().join("staging/100").exists());
        assert!(deps.store.staged_transactions().is_empty());
    }
}
