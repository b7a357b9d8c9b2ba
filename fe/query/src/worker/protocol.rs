//! Messages between the frontend and a worker. Both run the same executable, so the format has no versions.
//!
//! A frame is a 32-bit length and that many bytes. A message is a frame of JSON; some are followed by a frame of Arrow IPC.

use super::credentials::Credentials;
use crate::backup_state::{ShownRows, StateRequest};
use crate::lookup::Lookup;
use crate::scan::pin::Pinned;
use crate::scan::source::Reports;
use crate::{Described, Request};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::limits::{MAX_RESULT_ROW_BYTES, MAX_TEXT_BYTES};
use coffer_stdx::telemetry::LogConfig;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The only command-line argument of a query worker.
pub const WORKER_ARGUMENT: &str = "--query-worker";
/// The frontend sets this environment variable together with its own `GLIBC_TUNABLES`, which workers must not inherit.
pub const TUNED_VARIABLE: &str = "COFFER_FE_ALLOCATOR_TUNED";
/// The largest frame that the frontend accepts.
pub(super) const MAX_REPLY_BYTES: usize = MAX_RESULT_ROW_BYTES;
/// The largest frame that a worker accepts, enough for the catalog entries of millions of tablets.
pub(super) const MAX_COMMAND_BYTES: usize = 1 << 30;

/// The first message to a worker.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Setup {
    /// `query_memory_mb` in bytes.
    pub(super) memory_bytes: usize,
    pub(super) credentials: Credentials,
    pub(super) log: LogConfig,
    pub(super) spill_dir: PathBuf,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Action {
    Query,
    Prepare,
    Describe,
}

/// A message from the frontend to a worker.
#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Run(Action, Request),
    /// Answers [`Reply::Lookup`].
    Resolved(Result<(Pinned, Reports), Failure>),
    /// Answers [`Reply::BackupState`].
    Shown(Result<ShownRows, Failure>),
    /// Leave this many bytes of the DataFusion memory pool unused, because other workers need the memory.
    Withhold(usize),
}

/// A message from a worker to the frontend. `Described`, `End` and `Failed` end a statement.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Ready,
    Lookup(Lookup),
    BackupState(StateRequest),
    /// Planning is done; these are the column names. An empty batch with the schema follows.
    Planned(Vec<String>),
    /// The next frame holds a batch of rows as Arrow IPC.
    Rows,
    Described(Described),
    End,
    Failed(Failure),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Failure {
    kind: String,
    number: u16,
    message: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        // Truncate the message, because an error may quote a value of any size.
        let message = error.message()[..error.message().floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
        Failure { kind: error.kind().name().to_owned(), number: error.number(), message }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        let kind = ErrorKind::from_name(&failure.kind).unwrap_or(ErrorKind::Bug);
        Error::new(kind, failure.message).numbered(failure.number)
    }
}

pub(super) fn encode(message: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(message).map_err(|error| Error::bug(format!("encode a query worker message: {error}")))
}

pub(super) fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<T> {
    serde_json::from_slice(frame).map_err(|error| Error::bug(format!("decode a query worker message: {error}")))
}

pub(super) async fn write_frame(to: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> Result<()> {
    let length = u32::try_from(frame.len()).unwrap_or(u32::MAX).to_be_bytes();
    Ok(to.write_all_buf(&mut bytes::Buf::chain(&length[..], frame)).await?)
}

/// Fails with [`ErrorKind::Limit`] on a frame above `limit`; any other error means that the peer is gone.
pub(super) async fn read_frame(from: &mut (impl AsyncRead + Unpin), limit: usize) -> Result<Vec<u8>> {
    let length = from.read_u32().await? as usize;
    if length > limit {
        let limit = limit >> 20;
        return Err(Error::limit(format!("the query's metadata exceeds the limit of {limit} MiB; simplify the query")));
    }
    let mut frame = vec![0; length];
    from.read_exact(&mut frame).await?;
    Ok(frame)
}
