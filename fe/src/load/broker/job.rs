//! Runs one Broker Load job: lists its files, has backends read them, and commits or aborts its transaction.

use super::pattern::{self, MAX_FILES, Pattern};
use super::shares;
use crate::load::{Begin, Loads};
use coffer_fe_meta::catalog::broker_load::BrokerLoadJob;
use coffer_fe_meta::command::Command;
use coffer_proto::channel::{MAX_MESSAGE_BYTES, connect};
use coffer_proto::ids::{BackendId, TransactionId};
use coffer_proto::status::{from_status, from_status_naming};
use coffer_proto::v1::files_client::FilesClient;
use coffer_proto::{tls, v1};
use coffer_stdx::error::Context;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::LocalAccess;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Prefix of the failure reason of a job that filtered too many rows.
pub(crate) const QUALITY_ERROR: &str = coffer_proto::messages::DATA_QUALITY_ERROR;
/// Maximum readers (backend tasks that each read some of the files) per job. Each needs buffers on every backend.
const MAX_READERS: usize = 32;
/// Maximum total length of a job's file names.
const MAX_NAME_BYTES: usize = 16 << 20;
/// How often progress is written to the metadata log.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for the error of the reader that made the others fail.
const ROOT_CAUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a job reads. It holds credentials, so it is neither printed nor stored.
pub(crate) struct Spec {
    /// Each DATA INFILE clause with its path patterns. `FileGroup::files` stays empty until the paths are listed.
    pub(crate) groups: Vec<(v1::FileGroup, Vec<Pattern>)>,
    pub(crate) broker: Option<String>,
    pub(crate) storage: HashMap<String, String>,
    pub(crate) max_filter_ratio: f64,
    pub(crate) readers_per_backend: usize,
}

pub(super) struct Job {
    pub(super) loads: Loads,
    pub(super) begin: Begin,
    pub(super) plan: v1::LoadPlan,
    pub(super) spec: Spec,
    pub(super) record: BrokerLoadJob,
}

struct Reader {
    backend: v1::BackendAddress,
    progress: v1::LoadFilesProgress,
}

impl Job {
    pub(super) async fn run(mut self) {
        let (loads, id) = (self.loads.clone(), self.id());
        let written = tokio::select! {
            written = self.load() => written,
            reason = interrupted(&loads, id) => Err(reason),
        };
        self.save().await;
        let finished = match written {
            Ok(request) => loads.finish(&request).await.map(|_| request.rows),
            Err(error) => Err(error),
        };
        let Begin { label, database, table, .. } = &self.begin;
        match finished {
            Ok(rows) => tracing::info!(transaction = %id, label, database, table, rows, "broker load committed"),
            Err(error) => {
                tracing::info!(transaction = %id, label, database, table, %error, "broker load failed");
                // Abort even after CANCEL LOAD, to discard rows staged later. If this fails, the next leader aborts.
                if let Err(error) = loads.abort(id, error.message()).await {
                    tracing::info!(transaction = %id, %error, "cannot abort a broker load");
                }
            }
        }
    }

    fn id(&self) -> TransactionId {
        TransactionId(self.plan.transaction_id)
    }

    /// Runs the job up to, but not including, the commit.
    async fn load(&mut self) -> Result<v1::FinishLoadRequest> {
        let loads = self.loads.clone();
        let _slot = loads.shared.broker_slots.acquire().await;
        let groups = self.list().await?;
        let mut backends = loads.shared.backends.addresses();
        backends.retain(|backend| loads.shared.backends.alive(BackendId(backend.backend_id)));
        if backends.is_empty() {
            return Err(Error::unavailable("no backend is alive; see SHOW BACKENDS"));
        }
        let poor = loads.shared.backends.poor_coordinators();
        if poor.len() < backends.len() {
            backends.retain(|backend| !poor.contains(&BackendId(backend.backend_id)));
        }
        let first = self.plan.transaction_id as usize % backends.len();
        backends.rotate_left(first);
        let shares = shares::divide(groups, (backends.len() * self.spec.readers_per_backend).min(MAX_READERS));
        let (senders, mut readers, mut updates) = (shares.len(), Vec::new(), stream::SelectAll::new());
        for (index, (groups, backend)) in shares.into_iter().zip(backends.iter().cycle()).enumerate() {
            let host = backend.grpc.rsplit_once(':').map_or("", |(host, _)| host);
            let request = v1::LoadFilesRequest {
                plan: Some(v1::LoadPlan { backends: backends.clone(), ..self.plan.clone() }),
                sender: index as u32,
                senders: senders as u32,
                storage: Some(self.storage(host, index as u64)?),
                groups,
                database: self.begin.database.clone(),
                table: self.begin.table.clone(),
            };
            updates.push(start_reader(backend.grpc.clone(), request)?.map_ok(move |progress| (index, progress)));
            readers.push(Reader { backend: backend.clone(), progress: v1::LoadFilesProgress::default() });
        }
        (self.record.started_ms, self.record.readers) = (now_ms(), senders as u64);
        self.track_progress(&mut readers, updates).await?;
        self.check_quality(&readers)?;
        if shares::ids_collide(&readers.iter().map(|reader| &reader.progress).collect::<Vec<_>>()) {
            return Err(coffer_table::auto_increment::collision());
        }
        let written: Option<Vec<v1::IngestReply>> = readers.into_iter().map(|reader| reader.progress.written).collect();
        let written = written.ok_or_else(|| Error::bug("a reader of the load ended without a result"))?;
        Ok(shares::combine(self.plan.transaction_id, &written))
    }

    /// The storage spec without a location. Brokers on host `near` are preferred; `turn` is a round-robin offset.
    fn storage(&self, near: &str, turn: u64) -> Result<v1::StorageSpec> {
        let shared = &self.loads.shared;
        let brokers = match &self.spec.broker {
            Some(name) => shared.meta.view(|state| shared.backends.broker_addresses(state, name, near, turn))?,
            None => Vec::new(),
        };
        Ok(v1::StorageSpec { properties: self.spec.storage.clone(), brokers, ..v1::StorageSpec::default() })
    }

    /// Lists the files that each DATA INFILE clause matches. Empty files, such as `_SUCCESS`, are left out.
    async fn list(&mut self) -> Result<Vec<v1::FileGroup>> {
        let config = &self.loads.shared.config;
        let access = LocalAccess { roots: config.local_roots.clone(), conf_dir: config.conf_dir.clone() };
        let storage = self.storage(&config.host, 0)?;
        let (mut groups, mut name_bytes) = (Vec::new(), 0);
        for (group, patterns) in &self.spec.groups {
            let (mut files, mut seen) = (Vec::new(), HashSet::new());
            for pattern in patterns {
                let location = &pattern.location;
                let spec = v1::StorageSpec { location: location.clone(), ..storage.clone() };
                let listing = async { pattern.files(&*coffer_store::open_nonblocking(&spec, &access).await?).await };
                for (path, bytes) in listing.await.context(|| format!("path {location}{}", pattern.relative))? {
                    if bytes > 0 && seen.insert(format!("{location}{path}")) {
                        name_bytes += location.len() + path.len();
                        self.record.files += 1;
                        self.record.bytes += bytes;
                        files.push(v1::SourceFile { location: location.clone(), path, bytes });
                    }
                    if self.record.files > MAX_FILES as u64 || name_bytes > MAX_NAME_BYTES {
                        return Err(pattern::too_many());
                    }
                }
            }
            groups.push(v1::FileGroup { files, ..group.clone() });
        }
        Ok(groups)
    }

    /// Records the readers' progress until all have finished or one fails.
    async fn track_progress(
        &mut self,
        readers: &mut [Reader],
        mut updates: impl Stream<Item = Result<(usize, v1::LoadFilesProgress)>> + Unpin,
    ) -> Result<()> {
        let mut next_save = Instant::now();
        while let Some(update) = updates.next().await {
            let (index, progress) = match update {
                Ok(update) => update,
                Err(error) => return Err(root_cause(error, updates).await),
            };
            readers[index].progress = progress;
            self.tally(readers);
            if self.spec.max_filter_ratio == 0.0 {
                self.check_quality(readers)?;
            }
            if Instant::now() >= next_save {
                self.save().await;
                next_save = Instant::now() + SAVE_INTERVAL;
            }
        }
        Ok(())
    }

    fn tally(&mut self, readers: &[Reader]) {
        let sum = |of: fn(&v1::LoadFilesProgress) -> u64| readers.iter().map(|reader| of(&reader.progress)).sum();
        let record = &mut self.record;
        record.read_files = sum(|progress| progress.files);
        record.read_bytes = sum(|progress| progress.bytes);
        record.rows = sum(|progress| progress.rows);
        record.filtered_rows = sum(|progress| progress.filtered_rows);
        record.unselected_rows = sum(|progress| progress.unselected_rows);
        let with_warnings = || readers.iter().find(|reader| !reader.progress.error_log.is_empty());
        if let Some(Reader { backend, progress }) = first_with_rejects(readers).or_else(with_warnings) {
            let scheme = tls::http_scheme();
            record.error_url = format!("{scheme}://{}/api/_load_error_log?file={}", backend.http, progress.error_log);
        }
    }

    fn check_quality(&self, readers: &[Reader]) -> Result<()> {
        let (filtered, selected) = (self.record.filtered_rows, self.record.rows - self.record.unselected_rows);
        let ratio = self.spec.max_filter_ratio;
        if filtered as f64 <= ratio * selected as f64 {
            return Ok(());
        }
        let first = first_with_rejects(readers).map_or("", |reader| &reader.progress.first_reason);
        Err(Error::invalid(format!(
            "{QUALITY_ERROR}too many filtered rows: {filtered} of {selected}, max_filter_ratio is {ratio}; first: {first}"
        )))
    }

    /// Writes the job record to the metadata log. A failure is only logged, because the record only feeds SHOW LOAD.
    async fn save(&self) {
        let command = Command::DescribeBrokerLoad { transaction: self.id(), job: Box::new(self.record.clone()) };
        if let Err(error) = self.loads.meta().propose(command).await {
            tracing::info!(transaction = %self.id(), %error, "cannot save the progress of a broker load");
        }
    }
}

fn first_with_rejects(readers: &[Reader]) -> Option<&Reader> {
    readers.iter().find(|reader| reader.progress.filtered_rows > 0)
}

/// The error of the reader that failed first. The other readers then fail with Cancelled, which may arrive earlier.
async fn root_cause<T>(first: Error, mut updates: impl Stream<Item = Result<T>> + Unpin) -> Error {
    if first.kind() != ErrorKind::Cancelled {
        return first;
    }
    let cause = async {
        loop {
            match updates.next().await? {
                Err(error) if error.kind() != ErrorKind::Cancelled => return Some(error),
                Ok(_) | Err(_) => {}
            }
        }
    };
    tokio::time::timeout(ROOT_CAUSE_TIMEOUT, cause).await.ok().flatten().unwrap_or(first)
}

/// Returns once the job must stop: its transaction was aborted, or this frontend lost leadership or is shutting down.
async fn interrupted(loads: &Loads, id: TransactionId) -> Error {
    let (mut applied, mut leadership) = (loads.meta().applied(), loads.meta().leadership());
    let term = leadership.borrow().term;
    let aborted = async {
        let is_open = || loads.meta().view(|state| state.transactions.get(&id).is_some_and(|it| it.state.is_open()));
        while is_open() && applied.changed().await.is_ok() {}
    };
    let deposed = async { leadership.wait_for(|now| !now.leading || now.term != term).await.is_ok() };
    tokio::select! {
        () = aborted => Error::cancelled("its transaction was aborted"),
        _ = deposed => Error::unavailable("the leader changed during the load; submit it again"),
        () = loads.shared.shutdown.begun() => Error::unavailable("the leader shut down during the load; submit it again"),
    }
}

/// Starts a reader and returns its progress stream. Dropping the stream stops the reader.
fn start_reader(
    address: String,
    request: v1::LoadFilesRequest,
) -> Result<BoxStream<'static, Result<v1::LoadFilesProgress>>> {
    let mut client = client(&address)?;
    let call = async move { client.load(request).await.map(tonic::Response::into_inner) };
    let located = move |status: Status| {
        too_old(&status, &address).unwrap_or_else(|| from_status_naming(&status, &format!("backend {address}")))
    };
    Ok(stream::once(call).try_flatten().map_err(located).boxed())
}

pub(super) fn client(address: &str) -> Result<FilesClient<Channel>> {
    Ok(FilesClient::new(connect(address)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
}

pub(super) fn backend_error(status: &Status, address: &str) -> Error {
    too_old(status, address).unwrap_or_else(|| from_status(status, &format!("backend {address}")))
}

fn too_old(status: &Status, address: &str) -> Option<Error> {
    (status.code() == Code::Unimplemented && status.details().is_empty())
        .then(|| Error::not_supported(format!("backend {address} runs a release without Broker Load; upgrade it")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_reported_error_is_the_one_that_stopped_the_other_readers() {
        let (follower, cause) = (Error::cancelled("another reader"), Error::invalid("bad file"));
        let updates = stream::iter([Ok(()), Err(follower.clone()), Err(cause.clone())]);
        assert_eq!(root_cause(follower.clone(), updates).await, cause);
        assert_eq!(root_cause(follower.clone(), stream::iter([Ok(())])).await, follower);
    }
}
