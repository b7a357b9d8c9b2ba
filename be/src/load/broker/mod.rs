//! The backend's part of a Broker Load: the `Files` service.
//!
//! Each `Load` call runs one reader, which passes its files in order through the stream load parsers and is one of the
//! [senders](crate::load::senders) of the job's transaction. Only the leader commits or aborts.

mod options;
mod reader;

use crate::limits::PROGRESS_INTERVAL;
use crate::load::stream::StreamDeps;
use crate::sync;
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::files_server::{Files, FilesServer};
use coffer_stdx::Error;
use std::sync::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Maximum request size, with room for a load plan, a statement's options and up to 16 MiB of file names.
const MAX_REQUEST_BYTES: usize = 3 * MAX_MESSAGE_BYTES;

type Update = Result<v1::LoadFilesProgress, Status>;

#[derive(Debug)]
pub struct FilesService {
    deps: StreamDeps,
}

pub fn service(deps: StreamDeps) -> FilesServer<FilesService> {
    FilesServer::new(FilesService { deps }).max_decoding_message_size(MAX_REQUEST_BYTES)
}

#[tonic::async_trait]
impl Files for FilesService {
    type LoadStream = ReceiverStream<Update>;

    async fn check(&self, request: Request<v1::CheckFilesRequest>) -> Result<Response<v1::CheckFilesReply>, Status> {
        let request = request.into_inner();
        let schema = serde_json::from_str(&request.schema)
            .map_err(|error| to_status(&Error::invalid(format!("schema of the load: {error}"))))?;
        let checked = request.groups.iter().try_for_each(|group| options::check(group, &schema));
        checked.map(|()| Response::new(v1::CheckFilesReply {})).map_err(|error| to_status(&error))
    }

    async fn load(&self, request: Request<v1::LoadFilesRequest>) -> Result<Response<Self::LoadStream>, Status> {
        let (updates, stream) = mpsc::channel(1);
        self.deps.shutdown.spawn(report(self.deps.clone(), request.into_inner(), updates));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

/// Run a reader and report its progress, until it ends or the leader drops the call.
async fn report(deps: StreamDeps, request: v1::LoadFilesRequest, updates: mpsc::Sender<Update>) {
    let progress = Mutex::new(v1::LoadFilesProgress::default());
    let ticking = async {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            // Drop this update if the leader has not read the previous one; a later update supersedes it.
            let _ = updates.try_send(Ok(sync::lock(&progress).clone()));
        }
    };
    let written = tokio::select! {
        written = reader::run(&deps, request, &progress) => written,
        () = deps.shutdown.begun() => Err(Error::unavailable("the backend is shutting down")),
        () = updates.closed() => return,
        () = ticking => return,
    };
    let last = written.map(|written| v1::LoadFilesProgress { written: Some(written), ..sync::lock(&progress).clone() });
    let _ = updates.send(last.map_err(|error| to_status(&error))).await;
}
