//! A listener with connection limits and a handshake timeout.
//!
//! The handshake is TLS on TLS ports and the HTTP/2 preface on plain gRPC ports, and must finish within
//! [`HANDSHAKE_TIMEOUT`]. Each runs in its own task, so a slow client blocks no other. An unauthenticated client can
//! only occupy connection slots: [`MAX_CONNECTIONS`] per port, and [`MAX_PER_ADDRESS`] per [`origin`].

pub use crate::compat::in_listener::*;
use bytes::{Buf, Bytes, BytesMut};
use coffer_stdx::net::{Listener, Socket};
use rustls::ServerConfig;
use socket2::{SockRef, TcpKeepalive};
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Maximum open connections per port. Further ones wait in the kernel's accept queue.
pub const MAX_CONNECTIONS: usize = 4_096;
/// Maximum open connections per port from one address (IPv6: one /64). Further ones are closed immediately.
pub const MAX_PER_ADDRESS: usize = 1_024;
/// Connection slots that one address may always use while any are free. Above this number, an address may hold at most
/// half as many slots as are free, so exhausting the port takes many addresses.
const MIN_PER_ADDRESS: usize = 16;
/// Timeout for a client's handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a failed accept, e.g. when file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Minimum interval between warnings about rejected connections, so that clients cannot flood the log.
pub const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// Capacity of the queue of connections that have completed the handshake but are not served yet.
const ACCEPTED_QUEUE: usize = 16;
/// Idle time before TCP keep-alive probes start.
const PROBE_AFTER: Duration = Duration::from_secs(60);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Unanswered keep-alive probes after which the connection is dropped.
const PROBES: u32 = 4;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of every TLS connection.
const TLS_RECORD_HANDSHAKE: u8 = 22;
/// The response to a plain HTTP request on an HTTPS port, which is common just after HTTPS is enabled.
const HTTPS_ONLY_MESSAGE: &str =
    "this port accepts only HTTPS: use https:// and the cluster's CA certificate (curl --cacert ca.pem)\n";
/// Bytes of a plain HTTP request that are read before it is rejected.
const PLAIN_BYTES: usize = 4 << 10;

#[derive(Debug, Clone)]
pub(crate) enum Handshake {
    /// No handshake; the HTTP/1 server enforces its own limits.
    None,
    Http2,
    Tls(Arc<ServerConfig>),
    /// A TLS handshake. Plain HTTP clients get an explanatory error response.
    Https(Arc<ServerConfig>),
}

/// An accepted connection that has completed its handshake.
#[derive(Debug)]
pub struct Io {
    stream: Stream,
    peer: SocketAddr,
    _slot: Slot,
}

#[derive(Debug)]
enum Stream {
    /// A plain socket, with the bytes already read from it.
    Plain(Bytes, Socket),
    Tls(Box<TlsStream<Socket>>),
}

impl Io {
    /// The peer's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }
}

/// Accepts connections until the returned receiver is dropped.
pub(crate) fn open(listener: Listener, greeting: Handshake) -> mpsc::Receiver<Io> {
    let (sender, receiver) = mpsc::channel(ACCEPTED_QUEUE);
    tokio::spawn(accept(listener, greeting, sender));
    receiver
}

async fn accept(listener: Listener, greeting: Handshake, sender: mpsc::Sender<Io>) {
    let (places, strangers) = (Slots::default(), LogThrottle::default());
    loop {
        let accepted = tokio::select! {
            () = sender.closed() => return,
            accepted = places.next(&listener) => accepted,
        };
        match accepted {
            Ok(Some((socket, peer, place))) => {
                let (greeting, sender, strangers) = (greeting.clone(), sender.clone(), strangers.clone());
                tokio::spawn(async move {
                    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(socket, greeting)).await {
                        // Sending fails only if the service has stopped.
                        Ok(Ok(stream)) => drop(sender.send(Io { stream, peer, _slot: place }).await),
                        // Warn, because a protocol mismatch is often a cluster process with different [tls] settings.
                        Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData && strangers.should_log() => {
                            tracing::warn!(%peer, %error, "rejected a connection");
                        }
                        Ok(Err(error)) => tracing::debug!(%peer, %error, "rejected a connection"),
                        Err(_) => tracing::debug!(%peer, "a connection's handshake timed out"),
                    }
                });
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Configures an accepted socket: TCP_NODELAY, and keep-alive so that a vanished client (power loss, dropped firewall
/// state) frees its slot.
pub fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_INTERVAL).with_retries(PROBES);
    SockRef::from(socket).set_tcp_keepalive(&probes)
}

async fn handshake(mut socket: Socket, greeting: Handshake) -> io::Result<Stream> {
    // The connection still works if tuning fails.
    let _ = socket.tcp().map(tune);
    match greeting {
        Handshake::None => Ok(Stream::Plain(Bytes::new(), socket)),
        Handshake::Http2 => {
            let read = preface(&mut socket).await?;
            Ok(Stream::Plain(read, socket))
        }
        Handshake::Tls(config) => Ok(Stream::Tls(Box::new(TlsAcceptor::from(config).accept(socket).await?))),
        Handshake::Https(config) => {
            let mut first = [TLS_RECORD_HANDSHAKE];
            if let Some(socket) = socket.tcp() {
                socket.peek(&mut first).await?;
            }
            if first != [TLS_RECORD_HANDSHAKE] {
                return Err(reject_plain_http(socket)
                    .await
                    .err()
                    .unwrap_or_else(|| io::ErrorKind::ConnectionAborted.into()));
            }
            Ok(Stream::Tls(Box::new(TlsAcceptor::from(config).accept(socket).await?)))
        }
    }
}

async fn reject_plain_http(mut socket: Socket) -> io::Result<()> {
    // Read the request first: closing with unread data resets the connection and discards the response.
    socket.read_buf(&mut BytesMut::with_capacity(PLAIN_BYTES)).await?;
    let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length:";
    socket.write_all(format!("{head} {}\r\n\r\n{HTTPS_ONLY_MESSAGE}", HTTPS_ONLY_MESSAGE.len()).as_bytes()).await?;
    socket.shutdown().await
}

async fn preface(socket: &mut Socket) -> io::Result<Bytes> {
    let mut read = BytesMut::with_capacity(PREFACE.len());
    while read.len() < PREFACE.len() {
        if socket.read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let length = read.len().min(PREFACE.len());
        if read[..length] != PREFACE[..length] {
            let speaks = if read[0] == TLS_RECORD_HANDSHAKE {
                "TLS, for which there are no certificates in [tls]"
            } else {
                "no HTTP/2"
            };
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("it speaks {speaks}")));
        }
    }
    Ok(read.freeze())
}

/// The key for per-address limits. IPv6 addresses are grouped by /64, because one machine or site owns a whole /64.
pub fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((u128::from(address) & !u128::from(u64::MAX)).into()),
        address => address,
    }
}

type ByAddress = Arc<Mutex<HashMap<IpAddr, usize>>>;

struct Slots {
    all: Arc<Semaphore>,
    by_address: ByAddress,
    /// Throttles the warnings about addresses that exceed their limit.
    over_limit_warnings: LogThrottle,
}

/// Rate-limits a warning by recording when it was last logged.
#[derive(Debug, Clone, Default)]
struct LogThrottle(Arc<Mutex<Option<Instant>>>);

impl LogThrottle {
    /// Returns whether a warning may be logged now, and if so records it as logged.
    fn should_log(&self) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let due = last.is_none_or(|last| last.elapsed() >= WARN_INTERVAL);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

impl Default for Slots {
    fn default() -> Slots {
        let all = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        Slots { all, by_address: Arc::default(), over_limit_warnings: LogThrottle::default() }
    }
}

impl Slots {
    /// Waits for a free slot, then accepts a client. `None` if the client's address is at its limit.
    async fn next(&self, listener: &Listener) -> io::Result<Option<(Socket, SocketAddr, Slot)>> {
        let permit = Arc::clone(&self.all).acquire_owned().await.map_err(io::Error::other)?;
        let (socket, peer) = listener.accept().await?;
        let place = self.claim(peer.ip(), permit);
        if place.is_none() && self.over_limit_warnings.should_log() {
            tracing::warn!(%peer, MAX_PER_ADDRESS, "too many connections from one address");
        }
        Ok(place.map(|place| (socket, peer, place)))
    }

    fn claim(&self, address: IpAddr, permit: OwnedSemaphorePermit) -> Option<Slot> {
        let address = origin(address);
        let mut taken = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        let count = taken.entry(address).or_default();
        if *count >= (self.all.available_permits() / 2).clamp(MIN_PER_ADDRESS, MAX_PER_ADDRESS) {
            return None;
        }
        *count += 1;
        Some(Slot { address, by_address: Arc::clone(&self.by_address), _permit: permit })
    }
}

/// A connection slot, released on drop.
#[derive(Debug)]
struct Slot {
    address: IpAddr,
    by_address: ByAddress,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = taken.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.address);
            }
        }
    }
}

impl Connected for Io {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo { local_addr: None, remote_addr: Some(self.peer) }
    }
}

impl AsyncRead for Io {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(read, _) if !read.is_empty() => {
                let length = read.len().min(buf.remaining());
                buf.put_slice(&read[..length]);
                read.advance(length);
                Poll::Ready(Ok(()))
            }
            Stream::Plain(_, socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Io {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Stream::Plain(_, socket) => Pin::new(socket).poll_write(cx, bytes),
            Stream::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(_, socket) => Pin::new(socket).poll_flush(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(_, socket) => Pin::new(socket).poll_shutdown(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Stream::Plain(_, socket) => Pin::new(socket).poll_write_vectored(cx, slices),
            Stream::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Stream::Plain(_, socket) => socket.is_write_vectored(),
            Stream::Tls(stream) => stream.is_write_vectored(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn port() -> (Listener, SocketAddr) {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn only_http2_clients_are_accepted_and_no_byte_is_lost() {
        let (listener, address) = port().await;
        let mut port_of = open(listener, Handshake::Http2);
        for stranger in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"\0", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\r"] {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(stranger).await.unwrap();
            // The server closes the connection, possibly with a reset.
            let mut rest = Vec::new();
            let _ = client.read_to_end(&mut rest).await;
            assert!(rest.is_empty(), "{stranger:?}");
        }
        let mut client = TcpStream::connect(address).await.unwrap();
        for part in [&PREFACE[..5], &PREFACE[5..], b"more"] {
            client.write_all(part).await.unwrap();
            client.flush().await.unwrap();
        }
        let mut io = port_of.recv().await.unwrap();
        assert_eq!(io.peer(), client.local_addr().unwrap());
        let mut got = vec![0; PREFACE.len() + 4];
        io.read_exact(&mut got).await.unwrap();
        assert_eq!(got, [PREFACE, b"more"].concat());
    }

    #[tokio::test]
    async fn accepted_sockets_use_tcp_keepalive() {
        let (listener, address) = port().await;
        let mut port_of = open(listener, Handshake::None);
        let _client = TcpStream::connect(address).await.unwrap();
        let Stream::Plain(_, socket) = port_of.recv().await.unwrap().stream else { panic!("no TLS was asked for") };
        let socket = SockRef::from(socket.tcp().unwrap());
        assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), PROBE_AFTER);
    }

    #[tokio::test]
    async fn slots_per_address_are_limited_and_released() {
        let places = Slots::default();
        let [one, other] = [IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2])];
        let permit = || Arc::clone(&places.all).try_acquire_owned().unwrap();
        let mut held: Vec<Slot> = (0..MAX_PER_ADDRESS).map(|_| places.claim(one, permit()).unwrap()).collect();
        assert!(places.claim(one, permit()).is_none() && places.claim(other, permit()).is_some());
        held.pop();
        assert!(places.claim(one, permit()).is_some());
        drop(held);
        assert!(places.by_address.lock().unwrap().is_empty());
        let near = |last| IpAddr::from([0x2001, 0xdb8, 0, 7, 1, 2, 3, last]);
        let held: Vec<Slot> = (0..MAX_PER_ADDRESS).map(|n| places.claim(near(n as u16), permit()).unwrap()).collect();
        let next_listener = IpAddr::from([0x2001, 0xdb8, 0, 8, 0, 0, 0, 1]);
        assert!(places.claim(near(0xffff), permit()).is_none() && places.claim(next_listener, permit()).is_some());
        drop(held);
        assert_eq!(places.all.available_permits(), MAX_CONNECTIONS);
    }

    #[tokio::test]
    async fn a_few_addresses_cannot_take_all_slots() {
        let places = Slots::default();
        let take = |address| places.claim(address, Arc::clone(&places.all).try_acquire_owned().ok()?);
        let mut held = Vec::new();
        for last in 0..12 {
            held.extend(std::iter::from_fn(|| take(IpAddr::from([10, 0, 0, last]))));
        }
        held.extend((0..MIN_PER_ADDRESS).map(|_| take(IpAddr::from([10, 0, 1, 1])).unwrap()));
        assert!(held.len() > MAX_CONNECTIONS / 2);
    }

    #[tokio::test]
    async fn the_port_closes_when_the_receiver_is_dropped() {
        let (listener, address) = port().await;
        drop(open(listener, Handshake::None));
        for _ in 0..1_000 {
            if tokio::net::TcpListener::bind(address).await.is_ok() {
                return;
            }
            tokio::task::yield_now().await;
        }
        panic!("{address} is still taken");
    }
}
