//! A loopback TCP proxy that makes a nearby S3 server look remote: it adds latency and caps each connection's bandwidth.

use bytes::{Bytes, BytesMut};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

const ENDPOINT: &str = "s3.endpoint";
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks in flight per connection and direction.
const QUEUE: usize = 64;
/// Burst allowance of the rate limiter, which compensates for timer resolution.
const BURST: Duration = Duration::from_millis(5);

/// The simulated network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Link {
    /// The delay added to each round trip.
    pub(super) latency: Duration,
    /// The bandwidth limit per connection and direction; 0 is unlimited.
    pub(super) bytes_per_second: u64,
}

/// Forwards connections until it is dropped.
#[derive(Debug)]
pub(super) struct Proxy {
    _listener: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy and redirects the endpoint in `properties` to it. `None` if `link` has no latency or rate limit.
    /// TLS passes through, so the certificate of an HTTPS endpoint must be valid for 127.0.0.1.
    pub(super) async fn insert(link: Link, properties: &mut [(String, String)]) -> Result<Option<Proxy>> {
        if link.latency.is_zero() && link.bytes_per_second == 0 {
            return Ok(None);
        }
        let unusable = || {
            Error::invalid(format!("--latency and --connection-rate need --property {ENDPOINT}=http[s]://host:port"))
        };
        let (_, endpoint) = properties.iter_mut().find(|(key, _)| key == ENDPOINT).ok_or_else(unusable)?;
        let (scheme, server) =
            endpoint.split_once("://").filter(|(_, rest)| rest.contains(':')).ok_or_else(unusable)?;
        let server = server.trim_end_matches('/').to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.context(|| "start the proxy")?;
        *endpoint = format!("{scheme}://{}", listener.local_addr().context(|| "start the proxy")?);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                // Reap finished connections. Ignore their errors, which the client and the server see directly.
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(client, server.clone(), link));
            }
        });
        Ok(Some(Proxy { _listener: task }))
    }
}

async fn forward(mut client: TcpStream, server: String, link: Link) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(relay(from_client, to_server, link), relay(from_server, to_client, link)).map(drop)
}

async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, link: Link) -> io::Result<()> {
    let (send, mut in_flight) = mpsc::channel::<(Instant, Bytes)>(QUEUE);
    let read = async move {
        let (mut buffer, mut free_at) = (BytesMut::new(), Instant::now());
        loop {
            buffer.reserve(CHUNK_BYTES);
            let bytes = from.read_buf(&mut buffer).await?;
            if bytes == 0 {
                return Ok(());
            }
            if link.bytes_per_second > 0 {
                let takes = Duration::from_secs_f64(bytes as f64 / link.bytes_per_second as f64);
                free_at = free_at.max(Instant::now() - BURST) + takes;
                sleep_until(free_at).await;
            }
            let arrives = Instant::now() + link.latency / 2;
            send.send((arrives, buffer.split().freeze())).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    };
    let write = async {
        while let Some((arrives, chunk)) = in_flight.recv().await {
            sleep_until(arrives).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bytes_arrive_unchanged_and_no_sooner_than_the_link_allows() {
        let sent: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
        let link = Link { latency: Duration::from_millis(100), bytes_per_second: 10_000_000 };
        let (mut received, begun) = (Vec::new(), Instant::now());
        relay(sent.as_slice(), &mut received, link).await.unwrap();
        assert!(received == sent);
        assert!(begun.elapsed() >= Duration::from_millis(150));
    }

    #[tokio::test]
    async fn an_endpoint_keeps_its_scheme_and_needs_a_port() {
        let link = Link { latency: Duration::from_millis(1), bytes_per_second: 0 };
        let mut properties = [(ENDPOINT.to_owned(), "https://localhost:1".to_owned())];
        assert!(Proxy::insert(link, &mut properties).await.unwrap().is_some());
        assert!(properties[0].1.starts_with("https://127.0.0.1:"));
        let mut properties = [(ENDPOINT.to_owned(), "https://localhost".to_owned())];
        assert!(Proxy::insert(link, &mut properties).await.is_err());
        assert!(Proxy::insert(link, &mut []).await.is_err());
        assert!(Proxy::insert(Link { latency: Duration::ZERO, ..link }, &mut []).await.unwrap().is_none());
    }
}
