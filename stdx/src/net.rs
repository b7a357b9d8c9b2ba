//! TCP listeners and connections, which a simulation replaces with its own network.

mod dial;
pub mod names;

use crate::simulation::{Connection, Incoming, simulator};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

/// The limit for callers that have a deadline of their own. Linux gives up after about this long.
const LONGEST_CONNECT: Duration = Duration::from_secs(130);

/// An open port.
#[derive(Debug)]
pub struct Listener(Port);

#[derive(Debug)]
enum Port {
    Tcp(TcpListener),
    Simulated(SocketAddr, Mutex<Incoming>),
}

// Like `TcpListener`. The mutex guards only a channel's receiver, which a panic cannot leave half changed.
impl std::panic::RefUnwindSafe for Listener {}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Listener {
        Listener(Port::Tcp(listener))
    }
}

impl Listener {
    /// Listens on "host:port".
    pub async fn bind(address: &str) -> io::Result<Listener> {
        let Some(simulator) = simulator() else { return TcpListener::bind(address).await.map(Listener::from) };
        let address = numeric(address)?;
        Ok(Listener(Port::Simulated(address, Mutex::new(simulator.listen(address)?))))
    }

    /// The bound address, with the assigned port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Port::Tcp(listener) => listener.local_addr(),
            Port::Simulated(address, _) => Ok(*address),
        }
    }

    /// The next connection and its peer's address. Cancel safe.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match &self.0 {
            Port::Tcp(listener) => listener.accept().await.map(|(stream, peer)| (Socket(Kind::Tcp(stream)), peer)),
            Port::Simulated(_, incoming) => {
                let (connection, peer) = incoming.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
                Ok((Socket(Kind::Simulated(connection)), peer))
            }
        }
    }
}

/// An open connection.
#[derive(Debug)]
pub struct Socket(Kind);

#[derive(Debug)]
enum Kind {
    Tcp(TcpStream),
    Simulated(Box<dyn Connection>),
}

impl Socket {
    /// Connects to "host:port".
    pub async fn connect(address: &str) -> io::Result<Socket> {
        // A single address needs no timer, so this works on a runtime without one.
        Ok(match (address.parse::<SocketAddr>(), simulator()) {
            (Ok(address), Some(simulator)) => Socket(Kind::Simulated(simulator.connect(address).await?)),
            (Ok(address), None) => Socket(Kind::Tcp(TcpStream::connect(address).await?)),
            (Err(_), _) => Socket::connect_within(address, LONGEST_CONNECT).await?,
        })
    }

    /// Like [`Socket::connect`], with a timeout for each of the host's addresses. It does not cover [`names::resolve`].
    pub async fn connect_within(address: &str, limit: Duration) -> io::Result<Socket> {
        Ok(Socket(match simulator() {
            Some(simulator) => Kind::Simulated(dial::connect(address, limit, |to| simulator.connect(to)).await?),
            None => Kind::Tcp(connect_tcp(address, limit).await?),
        }))
    }

    /// The operating system's socket, for setting options. `None` in a simulation.
    pub fn tcp(&self) -> Option<&TcpStream> {
        match &self.0 {
            Kind::Tcp(stream) => Some(stream),
            Kind::Simulated(_) => None,
        }
    }
}

/// Like [`Socket::connect_within`], for code that no simulation runs.
pub async fn connect_tcp(address: &str, limit: Duration) -> io::Result<TcpStream> {
    dial::connect(address, limit, TcpStream::connect).await
}

/// A simulated listener takes no host name.
fn numeric(address: &str) -> io::Result<SocketAddr> {
    address.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Kind::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Kind::Simulated(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Kind::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Kind::Simulated(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Kind::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Kind::Simulated(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Kind::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Kind::Simulated(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Kind::Tcp(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Kind::Simulated(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            Kind::Tcp(stream) => stream.is_write_vectored(),
            Kind::Simulated(stream) => stream.is_write_vectored(),
        }
    }
}
