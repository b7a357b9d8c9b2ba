//! The persistent state of a local cluster: `cluster.json`, rewritten atomically after each process start.
//!
//! ```text
//! DIR/cluster.json   nodes, addresses, process ids        DIR/conf/<node>.toml   node configuration
//! DIR/cluster.lock   held while a command runs            DIR/logs/<node>.log    node logs
//! DIR/<node>/        node data                            DIR/repos/             local repositories
//! ```
//! If cofferctl crashes between starting a process and writing the file, the process is not recorded. The next `start`
//! then finds its ports in use and names it.

use crate::cluster::process::Identity;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::path::{Path, PathBuf};

/// Format version of `cluster.json`.
const FORMAT: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Frontend,
    Backend,
    Broker,
}

impl Role {
    /// The prefix of node names.
    fn short(self) -> &'static str {
        match self {
            Role::Frontend => "fe",
            Role::Backend => "be",
            Role::Broker => "broker",
        }
    }

    /// The role's name in command output.
    pub fn name(self) -> &'static str {
        match self {
            Role::Frontend => "frontend",
            Role::Backend => "backend",
            Role::Broker => "broker",
        }
    }

    pub(crate) fn program(self) -> String {
        format!("coffer-{}", self.short())
    }
}

/// A process's listen addresses, each as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// MySQL protocol; frontends only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mysql: Option<String>,
    /// HTTP, for health checks, metrics and stream loads.
    pub http: String,
    pub grpc: String,
}

impl Addresses {
    pub(crate) fn all(&self) -> Vec<(&'static str, &str)> {
        let mysql = self.mysql.as_deref().map(|address| ("mysql", address));
        mysql.into_iter().chain([("http", self.http.as_str()), ("grpc", self.grpc.as_str())]).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Such as `fe-1`, `be-2` or `broker-1`; also used in the node's file names.
    pub name: String,
    pub role: Role,
    #[serde(flatten)]
    pub addresses: Addresses,
    /// The process; `None` until the first start.
    #[serde(flatten)]
    pub process: Option<Identity>,
}

impl Node {
    pub(crate) fn new(role: Role, number: u16, addresses: Addresses) -> Node {
        Node { name: format!("{}-{number}", role.short()), role, addresses, process: None }
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some_and(Identity::is_running)
    }
}

/// The contents of `cluster.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    format: u32,
    /// The name of the broker group.
    pub broker_name: String,
    /// Directories that may contain local repositories.
    pub local_roots: Vec<PathBuf>,
    pub processes: Vec<Node>,
}

impl State {
    pub(crate) fn new(local_roots: Vec<PathBuf>, processes: Vec<Node>) -> State {
        State { format: FORMAT, broker_name: "local_broker".to_owned(), local_roots, processes }
    }

    pub fn of_role(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.processes.iter().filter(move |node| node.role == role)
    }

    pub fn mysql(&self) -> Result<&str> {
        let first = self.of_role(Role::Frontend).find_map(|node| node.addresses.mysql.as_deref());
        first.ok_or_else(|| Error::corrupt("cluster.json names no frontend"))
    }
}

/// A cluster's directory.
#[derive(Debug, Clone)]
pub struct Home {
    dir: PathBuf,
}

impl Home {
    /// Stores `dir` as an absolute path. The directory need not exist.
    pub fn new(dir: &Path) -> Result<Home> {
        let dir = std::path::absolute(dir).context(|| format!("directory {}", dir.display()))?;
        Ok(Home { dir })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn repos(&self) -> PathBuf {
        self.dir.join("repos")
    }

    pub fn secret(&self) -> PathBuf {
        self.dir.join("cluster.secret")
    }

    /// The key file with which all frontends encrypt secrets in the metadata.
    pub(crate) fn metadata_key(&self) -> PathBuf {
        self.dir.join("metadata.key")
    }

    pub(crate) fn config(&self, node: &str) -> PathBuf {
        self.dir.join("conf").join(format!("{node}.toml"))
    }

    pub(crate) fn log(&self, node: &str) -> PathBuf {
        self.dir.join("logs").join(format!("{node}.log"))
    }

    pub fn data(&self, node: &str) -> PathBuf {
        self.dir.join(node)
    }

    fn state_file(&self) -> PathBuf {
        self.dir.join("cluster.json")
    }

    pub fn has_cluster(&self) -> bool {
        self.state_file().is_file()
    }

    pub fn load(&self) -> Result<State> {
        let path = self.state_file();
        let text = std::fs::read_to_string(&path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => Error::invalid(format!(
                "no cluster in {}: create one with `cofferctl cluster up --dir {0}`",
                self.dir.display()
            )),
            _ => Error::new(Error::from(error).kind(), format!("read {}", path.display())),
        })?;
        let state: State =
            serde_json::from_str(&text).map_err(|error| Error::corrupt(format!("{}: {error}", path.display())))?;
        if state.format != FORMAT {
            let found = state.format;
            return Err(Error::not_supported(format!("{} has format {found}, this is {FORMAT}", path.display())));
        }
        self.check_not_moved(&state)?;
        Ok(state)
    }

    /// Reject a directory that was moved or copied. Its configuration files refer to the old path, where the processes
    /// would find no data, or another cluster's.
    fn check_not_moved(&self, state: &State) -> Result<()> {
        // The first of `local_roots` is `repos` inside the directory where the cluster was created.
        let Some(made) = state.local_roots.first().and_then(|repos| repos.parent()) else { return Ok(()) };
        let same = |old: PathBuf| std::fs::canonicalize(&self.dir).is_ok_and(|new| new == old);
        if made == self.dir || std::fs::canonicalize(made).is_ok_and(same) {
            return Ok(());
        }
        let (new, old) = (self.dir.display(), made.display());
        Err(Error::invalid(format!(
            "the cluster in {new} was made in {old}, and the files in {new}/conf still refer to that path: move it \
             back, or replace {old} with {new} in {new}/conf/*.toml and {new}/cluster.json (if it is running, stop \
             it at the old path first)"
        )))
    }

    /// Write `cluster.json` atomically and durably.
    pub(crate) fn save(&self, state: &State) -> Result<()> {
        let text = serde_json::to_string_pretty(state).map_err(|error| Error::bug(format!("cluster.json: {error}")))?;
        fsx::write_durably(&self.state_file(), text.as_bytes())
    }

    /// Lock the cluster against other cofferctl commands until the returned file is dropped.
    pub fn lock(&self) -> Result<File> {
        let path = self.dir.join("cluster.lock");
        let file = File::create(&path).context(|| format!("open {}", path.display()))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(std::fs::TryLockError::WouldBlock) => {
                let text = format!("another cofferctl is using {}: wait for it", self.dir.display());
                Err(Error::new(ErrorKind::Conflict, text))
            }
            Err(std::fs::TryLockError::Error(error)) => Err(error).context(|| format!("lock {}", path.display())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_reads_back_as_written() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::new(dir.path()).unwrap();
        assert_eq!(home.load().unwrap_err().kind(), ErrorKind::Invalid);
        let addresses = Addresses { mysql: Some("127.0.0.1:1".into()), http: "127.0.0.1:2".into(), grpc: "h:3".into() };
        let mut node = Node::new(Role::Frontend, 1, addresses);
        let mut state = State::new(vec![home.repos()], vec![node.clone()]);
        home.save(&state).unwrap();
        assert_eq!(home.load().unwrap(), state);
        node.process = Some(Identity { pid: 1, start_ticks: 2 });
        state.processes = vec![node];
        home.save(&state).unwrap();
        assert_eq!(home.load().unwrap(), state);
        assert_eq!(state.mysql().unwrap(), "127.0.0.1:1");
    }

    #[test]
    fn moved_directory_is_rejected_but_a_symlink_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new, link) = (dir.path().join("old"), dir.path().join("new"), dir.path().join("link"));
        std::fs::create_dir(&old).unwrap();
        let home = Home::new(&old).unwrap();
        home.save(&State::new(vec![home.repos()], Vec::new())).unwrap();
        home.load().unwrap();
        std::os::unix::fs::symlink(&old, &link).unwrap();
        Home::new(&link).unwrap().load().unwrap();
        std::fs::rename(&old, &new).unwrap();
        let moved = || Home::new(&new).unwrap().load().unwrap_err();
        let error = moved();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        for path in [&old, &new] {
            assert!(error.message().contains(&path.display().to_string()), "{error}");
        }
        // Still rejected when another directory now exists at the old path.
        std::fs::create_dir(&old).unwrap();
        assert_eq!(moved().kind(), ErrorKind::Invalid);
    }

    #[test]
    fn lock_excludes_a_second_command() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::new(dir.path()).unwrap();
        let held = home.lock().unwrap();
        assert_eq!(home.lock().unwrap_err().kind(), ErrorKind::Conflict);
        drop(held);
        home.lock().unwrap();
    }
}
