//! Simulates network partitions between frontends: every frontend advertises a proxy instead of its own port.
//!
//! A proxy identifies the connecting process (the socket's inode in /proc/net/tcp, then the process that holds it), so
//! that a frontend can be cut off from the other frontends while backends still reach it. A simulated partition drops
//! bytes in both directions and keeps connections open until it heals, then closes them. It can also block only
//! incoming calls, like a firewall, so that the frontend can still call its peers.

use anyhow::Context;
use coffer_tests::cluster::Builder;
use coffer_tests::{Cluster, Outcome};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The proxy in front of one frontend.
struct Route {
    name: String,
    address: String,
    target: Target,
}

/// A proxy's upstream address, once it is known.
type Target = Arc<Mutex<Option<String>>>;

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning can be ignored, because nothing panics while holding one of these locks.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The frontend that is cut off.
#[derive(Debug, Clone)]
struct Cut {
    name: String,
    /// Whether its outgoing calls are blocked too.
    both_ways: bool,
}

/// The proxies of one cluster.
pub(crate) struct Network {
    routes: Vec<Route>,
    cut: watch::Sender<Option<Cut>>,
    dir: Arc<Mutex<Option<PathBuf>>>,
}

impl Network {
    pub(crate) async fn new(frontends: usize) -> anyhow::Result<Network> {
        let (cut, dir) = (watch::Sender::new(None), Arc::new(Mutex::new(None)));
        let mut ways = Vec::new();
        for n in 1..=frontends {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let address = listener.local_addr()?.to_string();
            let target = Target::default();
            let proxy =
                Proxy { name: format!("fe-{n}"), target: target.clone(), cut: cut.subscribe(), dir: dir.clone() };
            ways.push(Route { name: proxy.name.clone(), address, target });
            tokio::spawn(proxy.run(listener));
        }
        Ok(Network { routes: ways, cut, dir })
    }

    /// Have the frontends advertise the proxies.
    pub(crate) fn configure(&self, mut builder: Builder) -> Builder {
        for Route { name, address, .. } in &self.routes {
            builder = builder.config(name, &format!("grpc_advertise = \"{address}\""));
        }
        builder
    }

    /// Start a cluster behind the proxies.
    pub(crate) async fn start(&self, builder: Builder) -> anyhow::Result<Cluster> {
        let cluster = self.configure(builder).strangers().start().await?;
        *locked(&self.dir) = Some(cluster.dir().to_owned());
        for Route { name, target, .. } in &self.routes {
            *locked(target) = Some(cluster.node(name).grpc.clone());
        }
        cluster.join().await?;
        Ok(cluster)
    }

    /// Cut frontend `name` off from the other frontends, in both directions.
    pub(crate) fn cut(&self, name: &str) {
        self.cut.send_replace(Some(Cut { name: name.to_owned(), both_ways: true }));
    }

    /// Block calls from the other frontends to frontend `name`; its outgoing calls still work.
    pub(crate) fn cut_inbound(&self, name: &str) {
        self.cut.send_replace(Some(Cut { name: name.to_owned(), both_ways: false }));
    }

    pub(crate) fn heal(&self) {
        self.cut.send_replace(None);
    }
}

#[derive(Clone)]
struct Proxy {
    name: String,
    target: Target,
    cut: watch::Receiver<Option<Cut>>,
    dir: Arc<Mutex<Option<PathBuf>>>,
}

impl Proxy {
    async fn run(self, listener: TcpListener) {
        while let Ok((client, _)) = listener.accept().await {
            let proxy = self.clone();
            // Connection errors are expected here, so ignore them.
            tokio::spawn(async move { proxy.serve(client).await.ok() });
        }
    }

    async fn serve(mut self, mut client: TcpStream) -> Outcome {
        let ports = (client.peer_addr()?.port(), client.local_addr()?.port());
        let dir = locked(&self.dir).clone();
        let from = tokio::task::spawn_blocking(move || dir.and_then(|dir| frontend_with(ports, &dir))).await?;
        let target = locked(&self.target).clone().context("no target yet")?;
        let mut server = TcpStream::connect(target).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut up, mut down) = (vec![0; 64 << 10], vec![0; 64 << 10]);
        loop {
            if self.is_cut(from.as_deref()) {
                // Forward nothing until the network partition heals, then close the connection.
                while self.is_cut(from.as_deref()) {
                    self.cut.changed().await?;
                }
                return Ok(());
            }
            tokio::select! {
                read = client.read(&mut up) => match read? {
                    0 => return Ok(()),
                    bytes if !self.is_cut(from.as_deref()) => server.write_all(&up[..bytes]).await?,
                    _ => {}
                },
                read = server.read(&mut down) => match read? {
                    0 => return Ok(()),
                    bytes if !self.is_cut(from.as_deref()) => client.write_all(&down[..bytes]).await?,
                    _ => {}
                },
                changed = self.cut.changed() => changed?,
            }
        }
    }

    /// Whether traffic from frontend `from` to this proxy's frontend is blocked.
    fn is_cut(&self, from: Option<&str>) -> bool {
        match (self.cut.borrow().as_ref(), from) {
            (Some(cut), Some(from)) => {
                from != self.name && (cut.name == self.name || cut.both_ways && cut.name == from)
            }
            _ => false,
        }
    }
}

/// Maximum reads of `/proc/net/tcp` per lookup. A read can miss an entry while other sockets open and close.
const TABLE_READS: usize = 10;

/// The inode of the socket from local port `from` to port `to`. Both are matched, because sockets can share a port.
fn inode_of(from: u16, to: u16) -> Option<String> {
    let port = |field: &str| u16::from_str_radix(field.rsplit_once(':')?.1, 16).ok();
    (0..TABLE_READS).find_map(|_| {
        let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
        table.lines().find_map(|line| {
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            let ends = (port(fields.get(1)?)?, port(fields.get(2)?)?);
            (ends == (from, to)).then(|| fields.get(9).map(|inode| (*inode).to_owned()))?
        })
    })
}

/// The name of the frontend that connected from local port `from` to `to`, among those configured in `dir`.
fn frontend_with((from, to): (u16, u16), dir: &Path) -> Option<String> {
    let inode = inode_of(from, to)?;
    let wanted = format!("socket:[{inode}]");
    for entry in std::fs::read_dir("/proc").ok()?.flatten() {
        let Ok(command) = std::fs::read_to_string(entry.path().join("cmdline")) else { continue };
        let config = command.split('\0').map(Path::new).find(|part| part.parent() == Some(dir));
        let Some(name) = config.and_then(|config| config.file_stem()?.to_str()).filter(|name| name.starts_with("fe-"))
        else {
            continue;
        };
        let Ok(files) = std::fs::read_dir(entry.path().join("fd")) else { continue };
        if files.flatten().any(|file| std::fs::read_link(file.path()).is_ok_and(|link| link == Path::new(&wanted))) {
            return Some(name.to_owned());
        }
    }
    None
}
