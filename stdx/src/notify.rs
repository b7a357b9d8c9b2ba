//! systemd notifications (`Type=notify`, `WatchdogSec=`): ready, stopping, watchdog pings and startup status.
//!
//! Outside systemd the variables are not set and these functions do nothing.

use crate::shutdown::Shutdown;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// Reports readiness, and spawns a task that pings the watchdog and reports the shutdown. Returns immediately.
pub fn ready(shutdown: &Shutdown) {
    let Some(socket) = Socket::from_environment() else { return };
    socket.send("READY=1\nSTATUS=");
    let shutdown = shutdown.clone();
    tokio::spawn(async move {
        let period = watchdog_period(std::env::var("WATCHDOG_USEC").ok().as_deref());
        loop {
            let tick = async {
                match period {
                    Some(period) => tokio::time::sleep(period).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = shutdown.begun() => break socket.send("STOPPING=1"),
                () = tick => socket.send("WATCHDOG=1"),
            }
        }
    });
}

/// Sets the text that `systemctl status` shows until the process is ready.
pub fn status(text: &str) {
    if let Some(socket) = Socket::from_environment() {
        socket.send(&format!("STATUS={}", text.replace('\n', " ")));
    }
}

/// Begins the log message of [`starting`]. `cofferctl cluster start` looks for it.
pub const STARTING: &str = "still starting: ";

/// Reports progress of a slow start to the log and to systemd, which then waits at least five more minutes.
pub fn starting(progress: &str) {
    tracing::info!("{STARTING}{progress}");
    status(progress);
    if let Some(socket) = Socket::from_environment() {
        socket.send("EXTEND_TIMEOUT_USEC=300000000");
    }
}

/// The watchdog ping interval: half of systemd's timeout.
fn watchdog_period(microseconds: Option<&str>) -> Option<Duration> {
    let microseconds = microseconds?.parse::<u64>().ok().filter(|number| *number > 0)?;
    Some(Duration::from_micros(microseconds / 2))
}

#[derive(Debug)]
struct Socket {
    socket: UnixDatagram,
}

impl Socket {
    fn from_environment() -> Option<Socket> {
        Socket::at(&std::env::var("NOTIFY_SOCKET").ok()?)
    }

    /// Connects to a socket path, or to an abstract socket name that starts with `@`.
    fn at(address: &str) -> Option<Socket> {
        use std::os::linux::net::SocketAddrExt;
        use std::os::unix::net::SocketAddr;
        let address = match address.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(address),
        };
        let socket = UnixDatagram::unbound().ok()?;
        socket.connect_addr(&address.ok()?).ok()?;
        Some(Socket { socket })
    }

    fn send(&self, text: &str) {
        if let Err(error) = self.socket.send(text.as_bytes()) {
            tracing::debug!(%error, "tell systemd {text}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_arrive_and_a_missing_listener_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let listener = UnixDatagram::bind(&path).unwrap();
        Socket::at(path.to_str().unwrap()).unwrap().send("READY=1");
        let mut buffer = [0; 32];
        let length = listener.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1");
        assert!(Socket::at(dir.path().join("nobody").to_str().unwrap()).is_none());
    }

    #[test]
    fn the_watchdog_is_fed_twice_per_period() {
        assert_eq!(watchdog_period(Some("30000000")), Some(Duration::from_secs(15)));
        assert_eq!((watchdog_period(None), watchdog_period(Some("0")), watchdog_period(Some("x"))), (None, None, None));
    }
}
