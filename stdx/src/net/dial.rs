//! Connects to the first address of a host that answers, with overlapping attempts as in RFC 8305.

use super::names;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// The head start of each address over the next.
const STAGGER: Duration = Duration::from_millis(250);

/// Resolves "host:port", and gives `open` up to `limit` for each address.
pub(super) async fn connect<T, F>(address: &str, limit: Duration, open: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    if let Ok(numeric) = address.parse() {
        return Ok(race(vec![numeric], limit, open).await?.1);
    }
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) =
        parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("'{address}' is not host:port")))?;
    let addresses = names::resolve(host).await?;
    let (winner, connection) =
        race(addresses.iter().map(|ip| SocketAddr::new(*ip, port)).collect(), limit, open).await?;
    addresses.into_iter().take_while(|ip| *ip != winner.ip()).for_each(|ip| names::demote(host, ip));
    Ok(connection)
}

async fn race<T, F>(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    open: impl Fn(SocketAddr) -> F,
) -> io::Result<(SocketAddr, T)>
where
    F: Future<Output = io::Result<T>>,
{
    let (mut untried, mut running, mut failures) = (addresses.into_iter(), FuturesUnordered::new(), Vec::new());
    loop {
        if let Some(address) = untried.next() {
            let attempt = timeout(limit, open(address));
            running
                .push(async move { (address, attempt.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))) });
        }
        match timeout(if untried.len() > 0 { STAGGER } else { limit }, running.next()).await {
            Ok(Some((address, Ok(connection)))) => return Ok((address, connection)),
            Ok(Some((address, Err(error)))) => failures.push((address, error)),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    // A refusal says most: that address reaches the host.
    let telling = failures.into_iter().min_by_key(|(_, error)| error.kind() != io::ErrorKind::ConnectionRefused);
    let (address, error) = telling.ok_or(io::ErrorKind::AddrNotAvailable)?;
    Err(io::Error::new(error.kind(), format!("the connection to {address} failed: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    const REFUSES: u16 = 0;
    const SILENT: u16 = u16::MAX;

    /// Each address answers after as many milliseconds as its port says.
    async fn outcome(ports: &[u16]) -> (Result<u16, io::ErrorKind>, u128) {
        let (started, addresses) = (Instant::now(), ports.iter().map(|port| ([10, 0, 0, 1], *port).into()).collect());
        let open = |address: SocketAddr| async move {
            if address.port() == REFUSES {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            sleep(Duration::from_millis(address.port().into())).await;
            Ok(())
        };
        let won = race(addresses, Duration::from_secs(3), open).await;
        (won.map(|(address, ())| address.port()).map_err(|error| error.kind()), started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_overlap_and_the_first_answer_wins() {
        assert_eq!(outcome(&[SILENT, SILENT, 10]).await, (Ok(10), 510));
        assert_eq!(outcome(&[REFUSES, 10]).await, (Ok(10), 10));
        assert_eq!(outcome(&[900, SILENT]).await, (Ok(900), 900));
        assert_eq!(outcome(&[SILENT, SILENT]).await, (Err(io::ErrorKind::TimedOut), 3_250));
        assert_eq!(outcome(&[SILENT, REFUSES]).await, (Err(io::ErrorKind::ConnectionRefused), 3_000));
    }
}
