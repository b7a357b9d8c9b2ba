//! The main loop of a worker process.
//!
//! The main thread only moves messages; planning and execution have other threads. It therefore always notices when the
//! frontend closes the socket or dies, and exits.

use super::batches::{self, Encoder};
use super::protocol::{self, Action, Command, MAX_COMMAND_BYTES, Reply, Setup, read_frame, write_frame};
use crate::backup_state::{ShownRows, StateRequest};
use crate::lookup::{Lookup, Metadata};
use crate::scan::pin::Pinned;
use crate::scan::source::{Flight, RelayedReports};
use crate::thread_pool::QueryRuntime;
use crate::{Executor, PLAN_STACK_BYTES, Request};
use arrow::array::RecordBatch;
use async_trait::async_trait;
use coffer_fe_meta::error::{Error, Result};
use datafusion::execution::memory_pool::MemoryConsumer;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, mpsc};

/// Serve the frontend on standard input until it closes the socket. `version` is what `version()` returns.
pub fn run_worker(version: &'static str) -> Result<()> {
    let socket = std::os::unix::net::UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (mut input, output) = UnixStream::from_std(socket)?.into_split();
        let setup: Setup = protocol::decode(&read_frame(&mut input, MAX_COMMAND_BYTES).await?)?;
        coffer_stdx::telemetry::start(&setup.log);
        set_resource_limits(setup.memory_bytes);
        setup.credentials.install()?;
        let (sender, commands) = mpsc::channel(2);
        let frontend =
            Arc::new(Frontend { output: Mutex::new(output), commands: Mutex::new(commands), reports: Arc::default() });
        let source = Arc::new(Flight::new(Arc::clone(&frontend.reports) as _));
        let executor = Executor::new(source, setup.memory_bytes)?;
        let ended = tokio::select! {
            biased;
            ended = listen(input, sender, &executor) => ended,
            ended = serve(&frontend, &executor, version) => ended,
        };
        // The frontend also removes the spill directory, but it may have died.
        let _ = std::fs::remove_dir_all(&setup.spill_dir);
        ended
    })
}

/// Sets resource limits. Failure is not fatal, because the frontend also measures and limits the worker's memory.
fn set_resource_limits(memory_bytes: usize) {
    // Leave headroom, because RLIMIT_DATA also counts untouched pages: thread stacks and spare buffer capacity.
    let data = memory_bytes.saturating_mul(2).saturating_add(QueryRuntime::stack_bytes() + 2 * PLAN_STACK_BYTES);
    for (resource, limit) in [(Resource::Data, data as u64), (Resource::Core, 0)] {
        let inherited = getrlimit(resource);
        let current = Some(inherited.current.map_or(limit, |current| current.min(limit)));
        if let Err(error) = setrlimit(resource, Rlimit { current, ..inherited }) {
            tracing::warn!(%error, ?resource, "cannot set a resource limit");
        }
    }
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "1000") {
        tracing::warn!(%error, "cannot raise oom_score_adj");
    }
    // Set the process name for `ps` and `top`, which would otherwise show "exe".
    let _ = rustix::thread::set_name(c"coffer-query");
}

async fn listen(mut input: OwnedReadHalf, commands: mpsc::Sender<Command>, executor: &Executor) -> Result<()> {
    let withheld = MemoryConsumer::new("other queries").register(&executor.base().runtime_env().memory_pool);
    while let Ok(frame) = read_frame(&mut input, MAX_COMMAND_BYTES).await {
        match protocol::decode(&frame)? {
            Command::Withhold(bytes) => withheld.resize(bytes),
            command => commands.try_send(command).map_err(|_| unexpected())?,
        }
    }
    Ok(())
}

async fn serve(frontend: &Arc<Frontend>, executor: &Executor, version: &'static str) -> Result<()> {
    loop {
        frontend.send(&Reply::Ready, None).await?;
        let Some(Command::Run(action, mut request)) = frontend.receive().await else { return Err(unexpected()) };
        request.caller.version = version;
        let last = run(frontend, executor, action, request).await;
        frontend.send(&last.unwrap_or_else(|error| Reply::Failed(error.into())), None).await?;
        frontend.reports.clear();
        // Wait before reporting `Ready`: after an error or a LIMIT, branches of the plan may still be computing.
        executor.runtime.idle().await;
    }
}

/// Run a statement and return the reply that ends it.
async fn run(frontend: &Arc<Frontend>, executor: &Executor, action: Action, request: Request) -> Result<Reply> {
    let metadata = Arc::clone(frontend);
    let stream = match action {
        Action::Query => executor.query(request, metadata).await?,
        Action::Prepare => executor.prepare(request, metadata).await?,
        Action::Describe => return executor.describe(request, metadata).await.map(Reply::Described),
    };
    let names = stream.columns.iter().map(|column| column.name.clone()).collect();
    let schema = batches::encode(&RecordBatch::new_empty(stream.schema()))?;
    frontend.send(&Reply::Planned(names), Some(&schema)).await?;
    let mut encoder = Encoder::new(stream.into_batches());
    while let Some(batch) = encoder.next().await? {
        frontend.send(&Reply::Rows, Some(&batch)).await?;
    }
    Ok(Reply::End)
}

struct Frontend {
    output: Mutex<OwnedWriteHalf>,
    commands: Mutex<mpsc::Receiver<Command>>,
    reports: Arc<RelayedReports>,
}

impl Frontend {
    async fn send(&self, reply: &Reply, batch: Option<&[u8]>) -> Result<()> {
        let mut output = self.output.lock().await;
        write_frame(&mut *output, &protocol::encode(reply)?).await?;
        match batch {
            Some(batch) => write_frame(&mut *output, batch).await,
            None => Ok(()),
        }
    }

    async fn receive(&self) -> Option<Command> {
        let mut commands = self.commands.lock().await;
        loop {
            match commands.recv().await? {
                // The scan that asked was abandoned, because another part of its plan failed.
                Command::Shown(_) => {}
                command => return Some(command),
            }
        }
    }
}

#[async_trait]
impl Metadata for Frontend {
    async fn lookup(&self, lookup: Lookup) -> Result<Pinned> {
        self.send(&Reply::Lookup(lookup), None).await?;
        let Some(Command::Resolved(resolved)) = self.receive().await else { return Err(unexpected()) };
        let (pinned, reports) = resolved?;
        self.reports.add(reports);
        Ok(pinned)
    }

    async fn backup_state(&self, request: StateRequest) -> Result<ShownRows> {
        // Scans are planned concurrently, so the lock pairs each request with its answer.
        let mut commands = self.commands.lock().await;
        self.send(&Reply::BackupState(request), None).await?;
        let Some(Command::Shown(rows)) = commands.recv().await else { return Err(unexpected()) };
        Ok(rows?)
    }
}

fn unexpected() -> Error {
    Error::bug("a query worker received an unexpected command")
}
