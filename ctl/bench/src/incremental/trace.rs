//! A loopback proxy that delays and records the requests to an S3 server.
//!
//! It does not parse HTTP: client bytes that follow server bytes start a new round trip.

use coffer_stdx::Result;
use coffer_stdx::error::Context;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const BUFFER_BYTES: usize = 64 << 10;
/// The log keeps this many of the latest requests.
const MAX_REQUESTS: usize = 100_000;
const MAX_LINE_BYTES: usize = 1 << 10;

#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The method and target.
    pub(super) line: String,
    pub(super) start: Instant,
    /// When the last bytes of the response arrived.
    pub(super) end: Instant,
}

/// Requests by start time and client port.
type Log = Arc<Mutex<BTreeMap<(Instant, u16), Request>>>;

/// Forwards connections until it is dropped.
pub(super) struct Trace {
    log: Log,
    _listener: JoinSet<()>,
}

impl Trace {
    /// Starts a proxy and redirects `s3.endpoint` to it. `None` unless that property is `http://host:port`.
    pub(super) async fn insert(delay: Duration, properties: &mut [(String, String)]) -> Result<Option<Trace>> {
        let Some((_, endpoint)) = properties.iter_mut().find(|(key, _)| key == "s3.endpoint") else { return Ok(None) };
        let Some(server) = endpoint.strip_prefix("http://").filter(|rest| rest.contains(':')) else { return Ok(None) };
        let server = server.trim_end_matches('/').to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.context(|| "start the proxy")?;
        *endpoint = format!("http://{}", listener.local_addr()?);
        let (log, mut task) = (Log::default(), JoinSet::new());
        let shared = Arc::clone(&log);
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(client, server.clone(), delay, Arc::clone(&shared)));
            }
        });
        Ok(Some(Trace { log, _listener: task }))
    }

    /// The requests that began after `start` and have been answered, oldest first.
    pub(super) fn since(&self, start: Instant) -> Vec<Request> {
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.range((start, 0)..).map(|(_, request)| request.clone()).collect()
    }
}

async fn forward(mut client: TcpStream, server: String, delay: Duration, log: Log) -> io::Result<()> {
    let (mut server, port) = (TcpStream::connect(server).await?, client.peer_addr()?.port());
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut up, mut down) = (vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES]);
    let (mut line, mut start, mut is_answered) = (String::new(), Instant::now(), true);
    loop {
        tokio::select! {
            read = client.read(&mut up) => {
                let bytes @ 1.. = read? else { return Ok(()) };
                if std::mem::take(&mut is_answered) {
                    let head = String::from_utf8_lossy(&up[..bytes.min(MAX_LINE_BYTES)]);
                    head.split_once(" HTTP/1.").map_or("(request body)", |(line, _)| line).clone_into(&mut line);
                    start = Instant::now();
                    tokio::time::sleep(delay).await;
                }
                server.write_all(&up[..bytes]).await?;
            }
            read = server.read(&mut down) => {
                let bytes @ 1.. = read? else { return Ok(()) };
                is_answered = true;
                record(&log, port, Request { line: line.clone(), start, end: Instant::now() });
                client.write_all(&down[..bytes]).await?;
            }
        }
    }
}

fn record(log: &Log, port: u16, request: Request) {
    let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
    log.insert((request.start, port), request);
    if log.len() > MAX_REQUESTS {
        log.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_on_one_connection_are_recorded_separately() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut properties = [("s3.endpoint".to_owned(), format!("http://{}", listener.local_addr().unwrap()))];
        let (begun, trace) = (Instant::now(), Trace::insert(Duration::ZERO, &mut properties).await.unwrap().unwrap());
        let mut client = TcpStream::connect(properties[0].1.trim_start_matches("http://")).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        for request in ["PUT /a HTTP/1.1\r\n", "GET /b HTTP/1.1\r\n"] {
            for part in [request, "\r\n"] {
                client.write_all(part.as_bytes()).await.unwrap();
                server.read_exact(&mut vec![0; part.len()]).await.unwrap();
            }
            for byte in [1, 2] {
                server.write_u8(byte).await.unwrap();
                assert_eq!(client.read_u8().await.unwrap(), byte);
            }
        }
        assert_eq!(trace.since(begun).iter().map(|request| &request.line).collect::<Vec<_>>(), ["PUT /a", "GET /b"]);
        assert!(Trace::insert(Duration::ZERO, &mut []).await.unwrap().is_none());
    }
}
