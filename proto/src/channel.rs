//! gRPC channels and servers, with tuned flow control, limits and keep-alives.
//!
//! Measured on two cores: 256 KiB to 1 MiB messages, an 8 MiB stream window, a 16 MiB connection window and 1 MiB
//! frames give two to three times the default throughput. Accepted sockets without TCP_NODELAY are 5 to 20 times
//! slower.

pub use crate::compat::in_channel::*;
use crate::listener::{self, Handshake, Io};
use crate::secret::user_agent;
use crate::tls;
use coffer_stdx::net::{Listener, Socket};
use coffer_stdx::{Error, Result};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint, Server};

/// Payload bytes of one streamed message.
pub const MESSAGE_BYTES: usize = 512 << 10;
/// The largest object that is put in a single message. Small, because a broker receives such a message before it
/// reserves memory for it, at most one per stream of each connection.
pub const SMALL_OBJECT_BYTES: usize = 32 << 10;
/// The maximum accepted message size.
pub const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// Maximum size of a message that lists the files of many versions.
pub const MAX_FILE_LIST_BYTES: usize = 128 << 20;
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Stream window for scans: the bytes that a scan may send before they are consumed.
const SCAN_WINDOW_BYTES: u32 = 256 << 10;
/// Connection window for scans: the HTTP/2 maximum, so that unread scans never block others. A join reads one side
/// completely while the other side's scans stay open.
const SCANS_WINDOW_BYTES: u32 = (1 << 31) - 1;
const FRAME_BYTES: u32 = 1 << 20;
/// Timeout for the connection to one address, and then for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum streams that the server may reset over a connection's lifetime. Every put rejected before its body is read
/// causes a reset, and connections live for days. The transport's default is 1,024.
const MAX_LOCAL_RESETS: usize = 1 << 20;
const MAX_STREAMS: u32 = 8_192;
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// Maximum requests per connection that are reset before the server accepts them. A frontend that wakes from a pause
/// finds hundreds of such requests from the leader, and the transport's default of 20 would close the connection.
const MAX_PENDING_RESETS: usize = 4_096;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Keep-alive timeout for object transfers, which are expensive to repeat.
const BULK_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the peer's kernel may take to acknowledge data. This ends a connection that a firewall has forgotten.
const ACK_TIMEOUT: Duration = Duration::from_secs(8);
/// The kernel also applies the timeout to a full receive window, which a load causes as soon as its peer pauses. So a
/// load waits for as long as the link probes take to give up on that peer.
const LOAD_ACK_TIMEOUT: Duration = Duration::from_secs(12);
/// A scan is cheap to repeat on a new connection.
const SCAN_ACK_TIMEOUT: Duration = Duration::from_secs(4);

/// A lazily connecting channel to "host:port".
pub fn connect(address: &str) -> Result<Channel> {
    open(address, STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES, KEEP_ALIVE_TIMEOUT, Some(ACK_TIMEOUT))
}

/// Like [`connect`], for object transfers. A longer keep-alive timeout lets them survive a briefly unresponsive peer.
pub fn connect_bulk(address: &str) -> Result<Channel> {
    open(address, STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES, BULK_KEEP_ALIVE_TIMEOUT, None)
}

/// Like [`connect`], for the rows of loads.
pub fn connect_loads(address: &str) -> Result<Channel> {
    open(address, STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES, KEEP_ALIVE_TIMEOUT, Some(LOAD_ACK_TIMEOUT))
}

/// Like [`connect`], for scans, where many streams are open but only some are being read.
pub fn connect_scans(address: &str) -> Result<Channel> {
    open(address, SCAN_WINDOW_BYTES, SCANS_WINDOW_BYTES, KEEP_ALIVE_TIMEOUT, Some(SCAN_ACK_TIMEOUT))
}

fn open(
    address: &str,
    stream_window: u32,
    connection_window: u32,
    silence: Duration,
    ack_timeout: Option<Duration>,
) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| Error::invalid(format!("address '{address}': {error}")))?;
    let endpoint = match user_agent() {
        Some(agent) => endpoint
            .user_agent(agent)
            .map_err(|error| Error::bug(format!("the cluster secret in a header: {error}")))?,
        None => endpoint,
    };
    let endpoint = endpoint
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .max_frame_size(FRAME_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(silence)
        .keep_alive_while_idle(true);
    let tls = tls::loaded().mutual.map(|(_, opening)| opening);
    Ok(endpoint.connect_with_connector_lazy(Connector { tls, ack_timeout }))
}

/// Channels by address, opened on first use.
#[derive(Debug)]
pub struct Channels {
    connect: fn(&str) -> Result<Channel>,
    capacity: usize,
    open: Mutex<HashMap<String, Channel>>,
}

impl Channels {
    /// Creates a cache of at most `most` channels, which is cleared when full.
    pub fn new(connect: fn(&str) -> Result<Channel>, most: usize) -> Channels {
        Channels { connect, capacity: most, open: Mutex::default() }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<String, Channel>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The channel to "host:port".
    pub fn to(&self, address: &str) -> Result<Channel> {
        let mut open = self.open();
        if let Some(channel) = open.get(address) {
            return Ok(channel.clone());
        }
        if open.len() >= self.capacity {
            open.clear();
        }
        let channel = (self.connect)(address)?;
        open.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Evicts the channel to `address`, so that the next call reconnects. Calls in flight continue.
    pub fn renew(&self, address: &str) {
        self.open().remove(address);
    }
}

/// The cause of a connection that failed in its TLS handshake.
#[derive(Debug)]
pub(crate) struct HandshakeFailed(pub(crate) io::Error);

impl std::fmt::Display for HandshakeFailed {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A peer without TLS closes the connection during the handshake, so the error suggests checking its `[tls]`.
        write!(to, "TLS handshake: {}; does that process have certificates of this cluster, in [tls]?", self.0)
    }
}

impl std::error::Error for HandshakeFailed {}

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

#[derive(Clone)]
struct Connector {
    tls: Option<Arc<ClientConfig>>,
    ack_timeout: Option<Duration>,
}

impl Connector {
    async fn open(self, uri: Uri) -> io::Result<TokioIo<Box<dyn Transport>>> {
        let wrong = |what: &str| io::Error::new(io::ErrorKind::InvalidInput, format!("{what} in address {uri}"));
        let host = uri.host().ok_or_else(|| wrong("no host"))?;
        let socket =
            Socket::connect_within(&format!("{host}:{}", uri.port_u16().unwrap_or(80)), CONNECT_TIMEOUT).await?;
        if let Some(tcp) = socket.tcp() {
            tcp.set_nodelay(true)?;
            SockRef::from(tcp).set_tcp_user_timeout(self.ack_timeout)?;
        }
        let Some(config) = self.tls else { return Ok(TokioIo::new(Box::new(socket))) };
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| wrong("not a name"))?;
        match tokio::time::timeout(CONNECT_TIMEOUT, TlsConnector::from(config).connect(name, socket)).await {
            Ok(Ok(stream)) => Ok(TokioIo::new(Box::new(stream))),
            Ok(Err(error)) => Err(io::Error::new(error.kind(), HandshakeFailed(error))),
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the TLS handshake timed out: the peer is stopped or overloaded, or the link drops large packets",
            )),
        }
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Transport>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().open(uri))
    }
}

/// A server with the same settings as the channels. Wrap its services in [`guard`](crate::secret::guard).
pub fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .http2_max_local_error_reset_streams(Some(MAX_LOCAL_RESETS))
        .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

/// Accepts connections on `listener`, with TLS if the cluster uses certificates between processes.
pub fn incoming(listener: impl Into<Listener>) -> impl Stream<Item = io::Result<Io>> {
    let greeting = tls::loaded().mutual.map_or(Handshake::Http2, |(accepting, _)| Handshake::Tls(accepting));
    ReceiverStream::new(listener::open(listener.into(), greeting)).map(Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_channel_cache_is_bounded_and_reconnects_on_request() {
        let channels = Channels::new(connect, 2);
        for address in ["h:1", "h:2", "h:2"] {
            channels.to(address).unwrap();
        }
        assert_eq!(channels.open().len(), 2);
        channels.renew("h:1");
        assert!(!channels.open().contains_key("h:1"));
        channels.to("h:1").unwrap();
        channels.to("h:3").unwrap();
        assert_eq!(channels.open().keys().collect::<Vec<_>>(), ["h:3"]);
        assert!(channels.to("no address").is_err());
    }

    #[tokio::test]
    async fn a_load_outlasts_a_peer_that_reads_nothing_for_nine_seconds() {
        use tokio::io::AsyncWriteExt;
        const BYTES: usize = 64 << 20;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri: Uri = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let connector = Connector { tls: None, ack_timeout: Some(LOAD_ACK_TIMEOUT) };
        let mut connection = connector.open(uri).await.unwrap().into_inner();
        let sending = async move { connection.write_all(&vec![7; BYTES]).await };
        let receiving = async {
            let (mut peer, _) = listener.accept().await?;
            // The pause is the fault under test.
            tokio::time::sleep(Duration::from_secs(9)).await;
            tokio::io::copy(&mut peer, &mut tokio::io::sink()).await
        };
        let ((), received) = tokio::try_join!(sending, receiving).unwrap();
        assert_eq!(received, BYTES as u64);
    }
}
