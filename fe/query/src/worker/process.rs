//! One worker process as the frontend sees it: starting, messaging, measuring, killing and cleaning up after it.

use super::protocol::{
    self, Command, MAX_REPLY_BYTES, Reply, Setup, TUNED_VARIABLE, WORKER_ARGUMENT, read_frame, write_frame,
};
use coffer_fe_meta::error::{Context, Error, ErrorKind, Result};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStderr};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a worker has to exit after its socket was closed, before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// Longer lines of a worker's standard error are logged in pieces.
const LOG_LINE_BYTES: u64 = 4 << 10;

/// The state of a worker process that is shared with the pool's `supervise` task.
pub(super) struct Process {
    pid: u32,
    /// `query_memory_mb` in bytes.
    memory_limit: usize,
    /// Bytes of its DataFusion memory pool that the worker should leave unused, because other workers need the memory.
    pub(super) withheld: watch::Sender<usize>,
    cause: OnceLock<Error>,
    ended: CancellationToken,
}

impl Process {
    /// Kills the worker and fails its statement with `cause`, unless an earlier call already set a cause.
    fn end(&self, cause: Error) {
        self.cause.get_or_init(|| cause);
        self.ended.cancel();
    }

    pub(super) fn out_of_memory(&self) {
        self.end(Error::limit(format!(
            "the query needs too much memory: running queries exceeded the limit query_memory_mb = {} and this was the \
             largest; process fewer or shorter rows, or raise the limit",
            self.memory_limit >> 20
        )));
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// The worker's heap and stacks, resident or swapped, in bytes; 0 once it has exited.
    pub(super) fn memory(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let values = status.lines().filter_map(|line| line.strip_prefix("RssAnon:").or(line.strip_prefix("VmSwap:")));
        values.filter_map(|value| value.split_whitespace().next()?.parse::<usize>().ok()).sum::<usize>() << 10
    }

    /// The worker's user and system CPU time; 0 once it has exited.
    pub(super) fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).unwrap_or_default();
        // Fields 14 and 15 of proc_pid_stat(5). Field 2 is the name in parentheses.
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
        let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
        Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second())
    }

    /// Replaces a socket error with the reason why the worker exited.
    async fn explain<T>(&self, result: Result<T>) -> Result<T> {
        match result {
            Err(error) if error.kind() != ErrorKind::Limit => {
                self.ended.cancelled().await;
                Err(self.cause.get().cloned().unwrap_or(error))
            }
            other => other,
        }
    }
}

/// The connection to a worker. Dropping it ends the process.
pub(super) struct Worker {
    pub(super) process: Arc<Process>,
    socket: BufReader<UnixStream>,
    withheld: watch::Receiver<usize>,
    _dropped: DropGuard,
}

impl Worker {
    /// Start a worker with a directory of its own below `setup.spill_dir`, and wait until it is ready.
    pub(super) async fn start(mut setup: Setup) -> Result<Worker> {
        setup.spill_dir.push(format!("coffer-query-{}", uuid::Uuid::new_v4().simple()));
        let (socket, theirs) = UnixStream::pair()?;
        // `/proc/self/exe` is the running executable even after an upgrade has replaced the file.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        if std::env::var_os(TUNED_VARIABLE).is_some() {
            command.env_remove("GLIBC_TUNABLES");
        }
        let child = command
            .arg0("coffer-query")
            .arg(WORKER_ARGUMENT)
            .env("TMPDIR", &setup.spill_dir)
            // Use a separate process group, so that Ctrl-C reaches only the frontend, which lets statements finish.
            .process_group(0)
            .stdin(OwnedFd::from(theirs.into_std()?))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context(|| "start a query worker")?;
        if let Err(error) = std::fs::DirBuilder::new().mode(0o700).create(&setup.spill_dir) {
            tracing::warn!(%error, dir = %setup.spill_dir.display(), "queries cannot spill; check TMPDIR");
        }
        let (sender, withheld) = watch::channel(0);
        let process = Arc::new(Process {
            pid: child.id().unwrap_or_default(),
            memory_limit: setup.memory_bytes,
            withheld: sender,
            cause: OnceLock::new(),
            ended: CancellationToken::new(),
        });
        let dropped = CancellationToken::new();
        tokio::spawn(reap(child, Arc::clone(&process), dropped.clone(), setup.spill_dir.clone()));
        let mut worker = Worker { process, socket: BufReader::new(socket), withheld, _dropped: dropped.drop_guard() };
        worker.send(&protocol::encode(&setup)?).await?;
        match worker.reply().await? {
            Reply::Ready => Ok(worker),
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn send(&mut self, frame: &[u8]) -> Result<()> {
        self.process.explain(write_frame(&mut self.socket, frame).await).await
    }

    pub(super) async fn frame(&mut self) -> Result<Vec<u8>> {
        self.process.explain(read_frame(&mut self.socket, MAX_REPLY_BYTES).await).await
    }

    /// Waits for the worker's next message. Meanwhile sends it `Command::Withhold` whenever `withheld` changes.
    pub(super) async fn reply(&mut self) -> Result<Reply> {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.withheld.changed() => {}
                _ = self.socket.fill_buf() => break,
            }
            let bytes = *self.withheld.borrow_and_update();
            self.send(&protocol::encode(&Command::Withhold(bytes))?).await?;
        }
        protocol::decode(&self.frame().await?)
    }
}

pub(super) fn unexpected() -> Error {
    Error::bug("a query worker sent an unexpected reply")
}

/// Waits for the child to exit, or kills it when required, and then removes its spill files.
async fn reap(mut child: Child, process: Arc<Process>, dropped: CancellationToken, spill_dir: PathBuf) {
    let overdue = async {
        dropped.cancelled().await;
        tokio::time::sleep(EXIT_TIMEOUT).await;
    };
    tokio::select! {
        () = relay_log(child.stderr.take(), &process) => {}
        () = process.ended.cancelled() => {}
        () = overdue => {}
    }
    // The child may have exited already.
    let _ = child.start_kill();
    let status = child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string());
    process.end(Error::unavailable(format!(
        "the query worker ended unexpectedly ({status}); run the statement again, and check the frontend's log and \
         whether the machine has enough memory for query_memory_mb"
    )));
    if let Err(error) = tokio::fs::remove_dir_all(&spill_dir).await
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, dir = %spill_dir.display(), "cannot remove the spill files of a query");
    }
}

/// Logs the worker's stderr until it closes, and detects failed allocations and stack overflows in it. Both end in
/// SIGABRT, so only the Rust runtime's message tells them apart.
async fn relay_log(stderr: Option<ChildStderr>, process: &Process) {
    let Some(mut stderr) = stderr.map(BufReader::new) else { return };
    let mut bytes = Vec::new();
    while (&mut stderr).take(LOG_LINE_BYTES).read_until(b'\n', &mut bytes).await.is_ok_and(|read| read > 0) {
        let line = String::from_utf8_lossy(bytes.trim_ascii());
        tracing::info!(pid = process.pid, "query worker: {line}");
        if line.starts_with("memory allocation of") {
            process.out_of_memory();
        } else if line.ends_with("has overflowed its stack") {
            process.end(Error::limit(
                "the query exceeds the stack size limit once its views, CTEs and functions are expanded; nest them less deeply",
            ));
        }
        bytes.clear();
    }
}
