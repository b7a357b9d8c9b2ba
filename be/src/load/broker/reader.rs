//! One reader (a backend's share of a Broker Load): streams its files in order from the store to the replicas.

use super::options;
use crate::load::coordinator::Coordinator;
use crate::load::senders::Sender;
use crate::load::stream::StreamDeps;
use crate::load::stream::read::{Body, Counts, read_file};
use crate::sync;
use bytes::Bytes;
use coffer_proto::v1;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::{ByteStream, LocalAccess, Store};
use futures::TryStreamExt;
use std::sync::{Arc, Mutex};

/// Maximum number of files per reader whose filtered rows are listed in the error log.
const LISTED_FILES: usize = 10;

type Progress = Mutex<v1::LoadFilesProgress>;

/// Load the files. Returns when the rows of all readers of the job are durable.
pub(super) async fn run(
    deps: &StreamDeps,
    mut request: v1::LoadFilesRequest,
    progress: &Progress,
) -> Result<v1::IngestReply> {
    let _place = deps.load.place()?;
    let plan = request.plan.take().ok_or_else(|| Error::invalid("the request has no load plan"))?;
    let mut coordinator = Coordinator::as_sender(&deps.load, plan, Sender::new(request.sender, request.senders)?)?;
    let mut reader =
        Reader { deps, request: &request, progress, store: None, rejects: Vec::new(), warnings: Vec::new() };
    for group in &request.groups {
        coordinator.restrict_to(&group.partitions)?;
        for file in &group.files {
            let name = format!("{}{}", file.location, file.path);
            let counts = reader.load(&mut coordinator, group, file).await.context(|| format!("file {name}"))?;
            reader.count(&name, &counts);
        }
    }
    if reader.rejects.len() > 1 || !reader.warnings.is_empty() {
        reader.keep_error_log();
    }
    if let Some(ids) = coordinator.ids() {
        let mut progress = sync::lock(progress);
        (progress.generated_ids, progress.supplied_ids) = (ids.generated, ids.supplied);
    }
    let written = coordinator.finish().await?;
    Ok(v1::IngestReply { tablets: written.tablets, rows: written.rows, bytes: written.bytes })
}

struct Reader<'a> {
    deps: &'a StreamDeps,
    request: &'a v1::LoadFilesRequest,
    progress: &'a Progress,
    /// The most recently opened location and its store.
    store: Option<(String, Arc<dyn Store>)>,
    /// The error log text for each file with filtered rows, for up to `LISTED_FILES` files.
    rejects: Vec<String>,
    /// The same for files that have only warnings.
    warnings: Vec<String>,
}

impl Reader<'_> {
    async fn load(
        &mut self,
        coordinator: &mut Coordinator,
        group: &v1::FileGroup,
        file: &v1::SourceFile,
    ) -> Result<Counts> {
        let (options, extras) = options::of_file(group, coordinator.schema(), file)?;
        let stream = self.open(&file.location).await?.get(&file.path, None).await?;
        let mut body = Download { stream, listed: file.bytes, read: 0, progress: self.progress };
        read_file(&self.deps.load, coordinator, &options, extras, &mut body).await
    }

    async fn open(&mut self, location: &str) -> Result<Arc<dyn Store>> {
        if let Some((_, store)) = self.store.as_ref().filter(|(open, _)| open == location) {
            return Ok(store.clone());
        }
        let config = &self.deps.config;
        let access = LocalAccess { roots: config.local_roots.clone(), conf_dir: config.conf_dir.clone() };
        let spec =
            v1::StorageSpec { location: location.to_owned(), ..self.request.storage.clone().unwrap_or_default() };
        let store = coffer_store::open_nonblocking(&spec, &access).await?;
        self.store = Some((location.to_owned(), store.clone()));
        Ok(store)
    }

    fn count(&mut self, name: &str, counts: &Counts) {
        if let Some(reason) = counts.rejects.first().filter(|_| self.rejects.len() < LISTED_FILES) {
            self.rejects.push(format!("File: {name}\n{}", counts.rejects.text()));
            // Report the first filtered row at once, because the leader may stop the job as soon as it sees one.
            if self.rejects.len() == 1 {
                sync::lock(self.progress).first_reason = format!("file {name}: {reason}");
                self.keep_error_log();
            }
        }
        if counts.rejects.count() == 0 && !counts.rejects.warnings().is_empty() && self.warnings.len() < LISTED_FILES {
            self.warnings.push(format!("File: {name}\n{}", counts.rejects.text()));
        }
        let mut progress = sync::lock(self.progress);
        progress.files += 1;
        progress.rows += counts.total;
        progress.filtered_rows += counts.rejects.count();
        progress.unselected_rows += counts.unselected;
    }

    fn keep_error_log(&self) {
        let text = self.rejects.concat() + &self.warnings.concat();
        let name = self.deps.error_logs.store(&self.request.database, &self.request.table, text);
        sync::lock(self.progress).error_log = name;
    }
}

/// A file download that fails if its size differs from the listed size.
struct Download<'a> {
    stream: ByteStream,
    listed: u64,
    read: u64,
    progress: &'a Progress,
}

impl Body for Download<'_> {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        let chunk = self.stream.try_next().await?;
        let bytes = chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        self.read += bytes;
        if self.read > self.listed || (chunk.is_none() && self.read < self.listed) {
            return Err(Error::conflict(format!(
                "its size changed since it was listed with {} bytes; load again when the files are complete",
                self.listed
            )));
        }
        sync::lock(self.progress).bytes += bytes;
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_that_grew_or_shrank_is_an_error() {
        for (listed, accepted) in [(4, false), (5, true), (6, false)] {
            let progress = Progress::default();
            let mut body = Download { stream: coffer_store::from_bytes("12345"), listed, read: 0, progress: &progress };
            let read = async {
                while body.next_chunk().await?.is_some() {}
                Ok::<(), Error>(())
            };
            assert_eq!(read.await.is_ok(), accepted, "{listed}");
        }
    }
}
