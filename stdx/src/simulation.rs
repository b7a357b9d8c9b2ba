//! The hooks through which `tests/simulation` runs many Coffer processes in one, on virtual time.
//!
//! Only [`crate::time`], [`crate::net`], [`crate::blocking`], [`crate::per_process`], [`crate::fsx::space`] and
//! [`is_planted`] call the simulator. Without the `testing` feature none can be installed, and the compiler removes
//! those branches.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// One end of a simulated connection.
pub trait Connection: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

/// A connection that is being opened.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Connection>>> + Send>>;
/// A host name that is being resolved.
pub type Resolving = Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>> + Send>>;
/// The connections that arrive at a port, each with its peer's address.
pub type Incoming = mpsc::Receiver<(Box<dyn Connection>, SocketAddr)>;
/// A value that lives as long as the program.
pub type Leaked = &'static (dyn Any + Send + Sync);

/// Stands in for the operating system. Each call concerns the simulated process that is running at that moment.
pub trait Simulator: Send + Sync {
    /// The wall clock, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Opens a port.
    fn listen(&self, address: SocketAddr) -> io::Result<Incoming>;

    /// Connects to a port.
    fn connect(&self, address: SocketAddr) -> Connecting;

    /// Resolves a host name.
    fn look_up(&self, _host: &str) -> Resolving {
        Box::pin(async { Err(io::ErrorKind::NotFound.into()) })
    }

    /// Total and available bytes of the disk that holds `path`.
    fn space(&self, path: &Path) -> (u64, u64);

    /// Suspends the calling blocking thread until `poll` is ready.
    fn wait(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>);

    /// The process's value for `key`, made on first use.
    fn per_process(&self, key: usize, make: &dyn Fn() -> Leaked) -> Leaked;

    /// Whether this run has the planted fault of that name.
    fn is_planted(&self, _fault: &str) -> bool {
        false
    }
}

#[cfg(feature = "testing")]
static INSTALLED: std::sync::OnceLock<&'static dyn Simulator> = std::sync::OnceLock::new();

/// Hands this program over to `simulator`. Returns false if it already has one.
#[cfg(feature = "testing")]
pub fn install(simulator: &'static dyn Simulator) -> bool {
    INSTALLED.set(simulator).is_ok()
}

#[cfg(feature = "testing")]
#[inline]
pub(crate) fn simulator() -> Option<&'static dyn Simulator> {
    INSTALLED.get().copied()
}

#[cfg(not(feature = "testing"))]
#[inline]
pub(crate) fn simulator() -> Option<&'static dyn Simulator> {
    None
}

/// Whether this program is a simulation.
#[inline]
pub fn is_active() -> bool {
    simulator().is_some()
}

/// Whether the simulation wants Coffer to make this mistake, to prove that its checks notice it.
/// `tests/simulation/src/planted/mod.rs` lists the names. Always false in deployed programs.
#[inline]
pub fn is_planted(fault: &str) -> bool {
    simulator().is_some_and(|simulator| simulator.is_planted(fault))
}
