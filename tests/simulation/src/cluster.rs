//! A cluster of three frontends, three backends and a broker, each on its own machine with a real directory.

use crate::checks::Check;
use crate::os::events::{self, Pid};
use crate::os::process;
use crate::sql::{self, Client};
use crate::{lock, trace};
use anyhow::{Result, bail};
use coffer_fe_raft::offline::{self, Offline};
use coffer_stdx::shutdown::Shutdown;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::cell::Cell;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Beside the machines' directories, so that it outlives their disks.
const METADATA_KEY: &str = "metadata.key";
/// Beside them too. Frontends use it as their `job_hold_dir` if it exists when they start.
const JOB_HOLDS: &str = "job_holds";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Frontend,
    Backend,
    Broker,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) role: Role,
    pub(crate) machine: Ipv4Addr,
    /// What the other nodes call the machine.
    pub(crate) host: String,
    pub(crate) dir: PathBuf,
    /// Further lines of a frontend's configuration.
    pub(crate) options: String,
    quantum_ms: u64,
    pid: Cell<Option<Pid>>,
    /// The operator has stopped it, and nobody else may start it.
    stopped: Cell<bool>,
    /// The frontend through which one with an empty directory joins.
    helper: Cell<Option<Ipv4Addr>>,
    /// Why the process ended by itself.
    exit: Arc<Mutex<Option<String>>>,
}

impl Node {
    pub(crate) fn grpc_address(&self) -> String {
        format!("{}:9010", self.host)
    }

    fn main(&self) -> BoxFuture<'static, coffer_stdx::Result<()>> {
        let (machine, host, dir, grpc) =
            (self.machine, &self.host, self.dir.display(), format!("{}:9010", self.machine));
        let common = format!("trust_network = true\nhttp_listen = '{machine}:8030'");
        match self.role {
            Role::Frontend => {
                let helper = self.helper.get().map(|helper| format!("{helper}:9010")).unwrap_or_default();
                let holds = Some(self.dir.with_file_name(JOB_HOLDS)).filter(|dir| dir.exists()).unwrap_or_default();
                let config = toml::from_str(&format!(
                    "{common}\nmeta_dir = '{dir}'\nhost = '{host}'\nmysql_listen = '{machine}:{}'\n\
                     grpc_listen = '{grpc}'\nhelper = '{helper}'\naudit_log = false\n\
                     notification_hosts = ['{}']\nmetadata_key_file = '{}'\njob_hold_dir = '{}'\n{}",
                    sql::PORT,
                    crate::webhook::MACHINE,
                    self.dir.with_file_name(METADATA_KEY).display(),
                    holds.display(),
                    self.options
                ));
                coffer_fe::node::run(config.expect("a frontend's options"), Shutdown::new()).boxed()
            }
            Role::Backend => {
                let config = toml::from_str(&format!("{common}\ndata_dirs = ['{dir}']\ngrpc_listen = '{grpc}'"));
                coffer_be::node::run(config.expect("a backend's options"), Shutdown::new()).boxed()
            }
            Role::Broker => {
                let config = toml::from_str(&format!("{common}\nlisten = '{grpc}'")).expect("a broker's options");
                async { coffer_broker::Bound::bind(config).await?.serve(Shutdown::new()).await }.boxed()
            }
        }
    }

    /// Starts the process unless it is running or [stopped](Node::stop).
    pub(crate) fn restart(&self) {
        if self.pid.get().is_none() && !self.stopped.get() {
            trace::note(format_args!("start {:?} {}", self.role, self.machine));
            let (main, exit) = (self.main(), Arc::clone(&self.exit));
            let main = main.map(move |ended| *lock(&exit) = Some(format!("{ended:?}")));
            self.pid.set(Some(process::start(self.machine, self.quantum_ms, main)));
        }
    }

    /// kill -9. The directory is out of reach while destructors run, so they clean nothing up.
    pub(crate) fn crash(&self) {
        let Some(pid) = self.pid.take() else { return };
        trace::note(format_args!("kill {:?} {}", self.role, self.machine));
        let hidden = self.dir.with_file_name("hidden");
        process::kill(pid, || fs::rename(&self.dir, &hidden).expect("hide a directory"));
        coffer_stdx::fsx::remove(&self.dir).expect("remove what destructors wrote");
        fs::rename(&hidden, &self.dir).expect("put a directory back");
    }

    pub(crate) fn stop(&self) {
        self.stopped.set(true);
        self.crash();
    }

    pub(crate) fn start(&self) {
        self.stopped.set(false);
        self.restart();
    }

    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.pid.get().into_iter().for_each(|pid| process::set_frozen(pid, frozen));
    }

    /// Kills the process and gives it an empty disk.
    pub(crate) fn lose_disk(&self) -> Result<()> {
        self.crash();
        trace::note(format_args!("empty the disk of {}", self.machine));
        fs::remove_dir_all(&self.dir)?;
        Ok(fs::create_dir(&self.dir)?)
    }

    /// Starts a frontend with an empty directory, which joins the cluster of `helper`.
    pub(crate) fn join(&self, helper: &Node) {
        self.helper.set(Some(helper.machine));
        self.start();
    }

    /// Exports a stopped frontend's metadata, and returns its size.
    pub(crate) fn export(&self, to: &Path) -> Result<u64> {
        Ok(self.as_tool(|| Offline::open(&self.dir)?.export(to))?)
    }

    pub(crate) fn import(&self, from: &Path) -> Result<()> {
        self.helper.set(None);
        Ok(self.as_tool(|| offline::import(&self.dir, from, &self.grpc_address()).map(drop))?)
    }

    fn as_tool<T>(&self, work: impl FnOnce() -> T) -> T {
        events::as_process(Pid { machine: self.machine, number: 0 }, work)
    }

    /// Fails if the process has ended by itself. A frontend that could not join in time is started again, as by systemd.
    pub(crate) fn check_running(&self) -> Result<()> {
        let exit = lock(&self.exit).take();
        match exit {
            Some(why) if why.contains("join the cluster") => {
                Check::Progress.excuse("a frontend could not join in time");
                self.crash();
                self.restart();
            }
            Some(why) => bail!("liveness: {:?} {} has ended: {why}", self.role, self.machine),
            None => {}
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) name: &'static str,
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    /// The machines are `10.number.role.n`, with the roles 1 for frontends, 2 for backends and 3 for the broker.
    pub(crate) fn new(name: &'static str, number: u8, root: &Path, quantum_ms: u64) -> Result<Cluster> {
        Cluster::with_brokers(name, number, root, quantum_ms, 1)
    }

    pub(crate) fn with_brokers(
        name: &'static str,
        number: u8,
        root: &Path,
        quantum_ms: u64,
        brokers: u8,
    ) -> Result<Cluster> {
        fs::write(root.join(METADATA_KEY), "5e".repeat(32))?;
        fs::set_permissions(root.join(METADATA_KEY), fs::Permissions::from_mode(0o600))?;
        let mut nodes = Vec::new();
        for (role, subnet, count) in [(Role::Frontend, 1, 3), (Role::Backend, 2, 3), (Role::Broker, 3, brokers)] {
            for host in 1..=count {
                let machine = Ipv4Addr::new(10, number, subnet, host);
                let dir = root.join(machine.to_string());
                fs::create_dir(&dir)?;
                // Only Raft has timers that are too short for a coarse quantum.
                let quantum_ms = if role == Role::Frontend { quantum_ms } else { 4 * quantum_ms };
                let (pid, stopped, helper, exit) = Default::default();
                nodes.push(Node {
                    role,
                    machine,
                    host: machine.to_string(),
                    dir,
                    options: String::new(),
                    quantum_ms,
                    pid,
                    stopped,
                    helper,
                    exit,
                });
            }
        }
        Ok(Cluster { name, nodes })
    }

    pub(crate) fn of(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    pub(crate) fn job_hold_dir(&self) -> PathBuf {
        self.nodes[0].dir.with_file_name(JOB_HOLDS)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.name, self.of(Role::Frontend).map(|node| node.machine).collect())
    }

    /// Forms the cluster as `deploy/README.md` describes.
    pub(crate) async fn form(&self) -> Result<()> {
        let first = &self.nodes[0];
        first.as_tool(|| offline::init_cluster(&first.dir))?;
        first.start();
        events::sleep(500).await;
        let sql = Client::new(self.name, vec![first.machine]);
        for node in &self.nodes[1..] {
            let kind = match node.role {
                Role::Frontend => "FOLLOWER",
                Role::Backend => "BACKEND",
                Role::Broker => "BROKER gate",
            };
            sql.run(&format!("ALTER SYSTEM ADD {kind} '{}'", node.grpc_address())).await?;
            if node.role == Role::Frontend { node.join(first) } else { node.start() }
        }
        Ok(())
    }
}
