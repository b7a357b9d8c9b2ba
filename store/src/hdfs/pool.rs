//! A process-wide pool of HDFS clients.
//!
//! An hdfs-native client that has written a file keeps a task and a connection until its runtime ends. So stores share
//! one client per cluster and identity, on a dedicated runtime that lives as long as the process. That runtime also
//! isolates callers from the library's panics and blocking calls, such as Kerberos requests to a KDC.

use super::failure;
use super::settings::{ClusterSettings, Kerberos};
use super::sweep_schedule::SweepSchedule;
use base64::Engine;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, retry};
use hdfs_native::{Client, ClientBuilder, HdfsError};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

/// Maximum number of pooled clients. The least recently used one is evicted first.
const MAX_CLUSTERS: usize = 64;
/// Worker threads of the HDFS runtime, shared by all clusters. Some may block on a KDC.
const THREADS: usize = 4;
/// Timeout for an ordinary NameNode call.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for NameNode calls that process many files.
pub(super) const BULK_CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to retry when there are several NameNodes, to cover a fail-over.
const FAILOVER_RETRY_TIMEOUT: Duration = Duration::from_secs(12);
/// How long to retry when there is only one NameNode.
const SINGLE_NAMENODE_RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a NameNode with default settings may keep assigning blocks to a dead DataNode.
const DEAD_DATANODE_WINDOW: Duration = Duration::from_secs(16 * 60);
/// Minimum time between two new logins after a refusal. Each replaces the client, which may leave a connection behind.
const LOGIN_INTERVAL: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// A dummy configuration folder for hdfs-native, because Coffer has already read Hadoop's `*-site.xml` files.
const DUMMY_CONF_DIR: &str = "/dev/null";

/// The runtime of all HDFS calls. It has the normal priority, because the archive and HDFS's leases depend on it.
pub(super) fn io() -> Result<Handle> {
    static IO: OnceLock<Result<Runtime>> = OnceLock::new();
    fn start() -> Result<Runtime> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let built = builder.worker_threads(THREADS).thread_name("hdfs").enable_all().build();
        built.context(|| "start threads for HDFS")
    }
    let made =
        IO.get().map_or_else(|| coffer_stdx::background::at_normal_priority(|| Ok(IO.get_or_init(start))), Ok)?;
    made.as_ref().map(|runtime| runtime.handle().clone()).map_err(Error::clone)
}

/// A task handle that aborts the task when dropped.
pub(super) struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> AbortOnDrop<T> {
    /// Waits for the task to finish.
    pub(super) async fn join(&mut self) -> Result<T> {
        (&mut self.0).await.map_err(|error| task_error(&error))
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Spawns `work` on the HDFS runtime. Errors that `work` passes to `retry::note` still reach the waiting caller.
pub(super) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Result<AbortOnDrop<T>> {
    Ok(AbortOnDrop(io()?.spawn(retry::carried(work))))
}

pub(super) async fn on_io<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Result<T> {
    spawn(work)?.join().await
}

fn task_error(error: &JoinError) -> Error {
    match error.is_panic() {
        true => Error::bug("the HDFS client failed unexpectedly"),
        false => Error::cancelled("the HDFS client stopped"),
    }
}

/// The client for one HDFS cluster and identity.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) settings: ClusterSettings,
    // Kept open because `keytab_path` refers to this file descriptor.
    _keytab: Option<File>,
    keytab_path: Option<String>,
    current: Mutex<Current>,
    rounds: Mutex<SweepSchedule>,
    erasure_coded: Mutex<BTreeMap<String, Instant>>,
    /// When a write last failed at a DataNode.
    last_datanode_failure: Mutex<Option<Instant>>,
    /// When a refusal last caused a new login.
    last_login: Mutex<Option<Instant>>,
    /// The file and offset that a DataNode last delivered.
    last_read: Mutex<Option<(String, u64)>>,
}

#[derive(Debug)]
struct Current {
    client: Client,
    generation: u64,
}

type Pool = Mutex<BTreeMap<ClusterSettings, (Arc<Cluster>, Instant)>>;

/// Returns the pooled client for these settings, creating it on first use.
pub(super) fn cluster(settings: &ClusterSettings) -> Result<Arc<Cluster>> {
    static POOL: OnceLock<Pool> = OnceLock::new();
    let mut pool = locked(POOL.get_or_init(Mutex::default));
    if let Some((cluster, used)) = pool.get_mut(settings) {
        *used = Instant::now();
        return Ok(Arc::clone(cluster));
    }
    let cluster = Arc::new(Cluster::new(settings.clone())?);
    if pool.len() >= MAX_CLUSTERS {
        let oldest = pool.iter().min_by_key(|(_, (_, used))| *used).map(|(settings, _)| settings.clone());
        oldest.and_then(|settings| pool.remove(&settings));
    }
    pool.insert(settings.clone(), (Arc::clone(&cluster), Instant::now()));
    Ok(cluster)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Ignore poisoning: no code panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Cluster {
    fn new(settings: ClusterSettings) -> Result<Cluster> {
        let keytab = settings.kerberos.as_ref().map(keytab).transpose()?.flatten();
        let path = keytab.as_ref().map(|file| format!("/proc/self/fd/{}", file.as_raw_fd()));
        let given = settings.kerberos.as_ref().and_then(|kerberos| kerberos.keytab.clone());
        let keytab_path = given.or(path);
        let client = connect(&settings, keytab_path.as_deref(), 0)?;
        let current = Mutex::new(Current { client, generation: 0 });
        Ok(Cluster {
            settings,
            _keytab: keytab,
            keytab_path,
            current,
            rounds: Mutex::default(),
            erasure_coded: Mutex::default(),
            last_datanode_failure: Mutex::default(),
            last_login: Mutex::default(),
            last_read: Mutex::default(),
        })
    }

    /// The schedule for removing old temporary files from this cluster's locations.
    pub(super) fn rounds(&self) -> MutexGuard<'_, SweepSchedule> {
        locked(&self.rounds)
    }

    /// The folders whose erasure coding policy was accepted, and when.
    pub(super) fn erasure_coded(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        locked(&self.erasure_coded)
    }

    pub(super) fn note_failed_datanode(&self) {
        *locked(&self.last_datanode_failure) = Some(Instant::now());
    }

    /// Whether the NameNode may still be assigning new blocks to a dead DataNode.
    pub(super) fn may_have_dead_datanode(&self) -> bool {
        locked(&self.last_datanode_failure).is_some_and(|at| at.elapsed() < DEAD_DATANODE_WINDOW)
    }

    pub(super) fn note_read(&self, path: &str, offset: u64) {
        *locked(&self.last_read) = Some((path.to_owned(), offset));
    }

    /// The path and offset of the last successful read.
    pub(super) fn last_read(&self) -> Option<(String, u64)> {
        locked(&self.last_read).clone()
    }

    pub(super) fn client(&self) -> Client {
        locked(&self.current).client.clone()
    }

    /// Makes a NameNode call, retrying lost connections, fail-overs and timeouts for a limited time. `ask` must be
    /// idempotent.
    pub(super) async fn call<T, F>(&self, doing: &str, within: Duration, ask: impl Fn(Client) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, HdfsError>> + Send + 'static,
    {
        let timeout =
            if self.settings.namenodes.len() > 1 { FAILOVER_RETRY_TIMEOUT } else { SINGLE_NAMENODE_RETRY_TIMEOUT };
        let (begun, mut pause) = (Instant::now(), INITIAL_BACKOFF);
        let mut first_client = Some(self.generation());
        loop {
            match self.call_once(doing, within, &ask).await {
                // Repeat a denied call once if there was a new login since it began.
                Err(error)
                    if error.kind() == ErrorKind::Denied
                        && first_client.take().is_some_and(|first| first != self.generation()) => {}
                Err(error) if failure::is_retryable(&error) && begun.elapsed() + pause < timeout => {
                    retry::note(&error);
                    tracing::debug!(%error, "asking again");
                }
                outcome => return outcome,
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_BACKOFF);
        }
    }

    /// Like [`Cluster::call`], without retries.
    pub(super) async fn call_once<T, F>(&self, doing: &str, within: Duration, ask: impl Fn(Client) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, HdfsError>> + Send + 'static,
    {
        let (client, number) = {
            let current = locked(&self.current);
            (current.client.clone(), current.generation)
        };
        match tokio::time::timeout(within, on_io(ask(client))).await {
            Ok(outcome) => {
                let outcome = outcome?.map_err(|error| failure::convert(doing, &self.settings, error));
                if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied) {
                    self.log_in_again(number);
                }
                outcome
            }
            Err(_) => {
                self.reconnect(number);
                Err(failure::timed_out(doing, &self.settings, within.as_secs()))
            }
        }
    }

    fn generation(&self) -> u64 {
        locked(&self.current).generation
    }

    /// Replaces a client that was denied, so that a rotated keytab or ticket cache is read. Without Kerberos there are
    /// no credentials to reload.
    fn log_in_again(&self, number: u64) {
        let mut last = locked(&self.last_login);
        if self.settings.kerberos.is_some() && last.is_none_or(|at| at.elapsed() >= LOGIN_INTERVAL) {
            *last = Some(Instant::now());
            self.reconnect(number);
        }
    }

    /// Replaces the client, starting with the next NameNode, because hdfs-native would keep using an unresponsive one.
    fn reconnect(&self, number: u64) {
        let mut current = locked(&self.current);
        if current.generation != number {
            return;
        }
        match connect(&self.settings, self.keytab_path.as_deref(), number as usize + 1) {
            Ok(client) => *current = Current { client, generation: number + 1 },
            Err(error) => tracing::warn!(%error, "HDFS client is not renewed"),
        }
    }
}

/// Creates a client that tries the NameNodes starting at index `first`.
fn connect(settings: &ClusterSettings, keytab: Option<&str>, first: usize) -> Result<Client> {
    let mut properties = settings.properties.clone();
    if let Some(name) = &settings.nameservice {
        let mut ids: Vec<&str> = settings.namenodes.iter().map(|node| node.id.as_str()).collect();
        let first = first % ids.len().max(1);
        ids.rotate_left(first);
        properties.insert(format!("dfs.ha.namenodes.{name}"), ids.join(","));
    }
    let mut builder = ClientBuilder::new()
        .with_url(&settings.url)
        .with_config_dir(DUMMY_CONF_DIR)
        .with_config(properties)
        .with_io_runtime(io()?);
    if let Some(user) = &settings.user {
        builder = builder.with_user(user);
    }
    if let Some(kerberos) = &settings.kerberos {
        if let Some(principal) = &kerberos.principal {
            builder = builder.with_kerberos_principal(expand_principal(principal));
        }
        if let Some(cache) = &kerberos.cache {
            builder = builder.with_kerberos_cache(cache);
        }
        if let Some(keytab) = keytab {
            builder = builder.with_kerberos_keytab(keytab);
        }
    }
    builder.build().map_err(|error| failure::convert("connect to HDFS", settings, error))
}

/// Replaces `_HOST` in a principal with this machine's host name.
fn expand_principal(principal: &str) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().to_ascii_lowercase();
    principal.replace("_HOST", &host)
}

/// Puts an inline keytab into an in-memory file, which never touches a disk and disappears with the process.
fn keytab(kerberos: &Kerberos) -> Result<Option<File>> {
    if let Some(path) = &kerberos.keytab {
        let opened = File::open(path).map(drop);
        opened.map_err(|error| Error::denied(format!("kerberos_keytab '{path}' cannot be read here: {error}")))?;
    }
    let Some(content) = &kerberos.keytab_content else { return Ok(None) };
    let bytes = base64::engine::general_purpose::STANDARD
        .decode(content.0.reveal())
        .map_err(|_| Error::invalid("property 'kerberos_keytab_content' must be base64"))?;
    let memory = rustix::fs::memfd_create("keytab", rustix::fs::MemfdFlags::CLOEXEC);
    let mut file = File::from(memory.map_err(std::io::Error::from).context(|| "keep a keytab in memory")?);
    file.write_all(&bytes).context(|| "keep a keytab in memory")?;
    Ok(Some(file))
}
