//! A fault-injecting TCP proxy for tests.
//!
//! It listens on a loopback port and forwards to a target. An armed fault fires once, after a given number of bytes in
//! one direction across all connections. It cuts the connection, stalls it, corrupts one byte, or takes the proxy down
//! until it is healed.

use coffer_stdx::Result;
use coffer_stdx::error::Context;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;

const CHUNK: usize = 64 << 10;

/// A direction of traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// From the client to the server.
    Up,
    /// From the server to the client.
    Down,
}

/// The fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// Cut the connection on which the fault fires. Other and new connections keep working.
    Cut,
    /// Break all connections and refuse new ones until healed.
    Down,
    /// Corrupt one byte.
    Garble,
    /// Stop forwarding in this direction but keep the connection open. Other and new connections keep working.
    Silence,
}

#[derive(Debug, Clone, Copy)]
struct Armed {
    way: Way,
    harm: Harm,
    // Bytes to forward before the fault fires.
    left: u64,
}

#[derive(Debug, Default)]
struct State {
    armed: Option<Armed>,
    faults_fired: u64,
    is_down: bool,
    impostor: Option<Impostor>,
}

/// Answers HTTP requests in place of the server.
#[derive(Debug)]
struct Impostor {
    /// Selects requests by their head.
    selects: fn(&str) -> bool,
    response: String,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    // Incremented to close all connections.
    broken: watch::Sender<u64>,
}

/// A fault-injecting proxy in front of one server.
#[derive(Debug)]
pub struct Wire {
    address: String,
    shared: Arc<Shared>,
    accepting: AbortHandle,
}

impl Wire {
    /// Starts a proxy to `target` ("host:port") on a free loopback port.
    pub async fn to(target: &str) -> Result<Wire> {
        Wire::between("127.0.0.1:0", target).await
    }

    /// Starts a proxy to `target` that listens on `address`.
    pub async fn between(address: &str, target: &str) -> Result<Wire> {
        let listener = TcpListener::bind(address).await.context(|| format!("listen at {address} for the relay"))?;
        let address = listener.local_addr().context(|| "look at the relay's port")?.to_string();
        let shared = Arc::new(Shared { state: Mutex::default(), broken: watch::Sender::new(0) });
        let (target, ours) = (target.to_owned(), Arc::clone(&shared));
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if !ours.state().is_down {
                    tokio::spawn(relay(client, target.clone(), Arc::clone(&ours)));
                }
            }
        });
        Ok(Wire { address, shared, accepting: accepting.abort_handle() })
    }

    /// The listening address, as "host:port".
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Arms `harm` to fire after `after` more bytes have passed in direction `way`.
    pub fn arm(&self, way: Way, after: u64, harm: Harm) {
        let mut state = self.shared.state();
        state.armed = Some(Armed { way, harm, left: after });
        state.faults_fired = 0;
    }

    /// Until healed, answers the HTTP requests whose head `selects` accepts with `response`, as a gateway would.
    pub(super) fn impersonate(&self, selects: fn(&str) -> bool, response: String) {
        let mut state = self.shared.state();
        (state.impostor, state.faults_fired) = (Some(Impostor { selects, response }), 0);
    }

    /// Whether the armed fault has fired.
    pub fn has_harmed(&self) -> bool {
        self.shared.state().faults_fired > 0
    }

    /// Clears any armed fault and accepts connections again.
    pub fn heal(&self) {
        let mut state = self.shared.state();
        state.armed = None;
        state.is_down = false;
        state.impostor = None;
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.accepting.abort();
        self.shared.broken.send_modify(|count| *count += 1);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while holding the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The impostor's response, if it selects the request that `bytes` begin.
    fn own_response(&self, bytes: &[u8]) -> Option<String> {
        let mut state = self.state();
        let impostor = state.impostor.as_ref().filter(|one| (one.selects)(&String::from_utf8_lossy(bytes)))?;
        let response = impostor.response.clone();
        state.faults_fired += 1;
        Some(response)
    }

    /// Applies the armed fault to `bytes`. If the fault stops the stream, returns (length to forward first, fault).
    fn pass(&self, way: Way, bytes: &mut [u8]) -> Option<(usize, Harm)> {
        let mut state = self.state();
        let armed = state.armed.as_mut().filter(|armed| armed.way == way)?;
        let length = bytes.len() as u64;
        if armed.left >= length {
            armed.left -= length;
            return None;
        }
        let (at, harm) = (armed.left as usize, armed.harm);
        state.armed = None;
        state.faults_fired += 1;
        if harm == Harm::Garble {
            bytes[at] ^= 0x55;
            return None;
        }
        state.is_down = harm == Harm::Down;
        drop(state);
        if harm == Harm::Down {
            self.broken.send_modify(|count| *count += 1);
        }
        Some((at, harm))
    }
}

/// Forwards one connection until either side closes it or a fault cuts it.
async fn relay(client: TcpStream, target: String, shared: Arc<Shared>) -> Result<()> {
    let mut broken = shared.broken.subscribe();
    let server = TcpStream::connect(&target).await.context(|| format!("relay to {target}"))?;
    for socket in [&client, &server] {
        socket.set_nodelay(true).context(|| "relay")?;
    }
    let ((from_client, mut to_client), (from_server, mut to_server)) = (client.into_split(), server.into_split());
    let both = async {
        tokio::try_join!(
            pump(from_client, &mut to_server, Way::Up, &shared),
            pump(from_server, &mut to_client, Way::Down, &shared),
        )
    };
    // Dropping the sockets closes both sides, even mid-message.
    let outcome = tokio::select! {
        outcome = both => outcome,
        _ = broken.changed() => return Ok(()),
    };
    match outcome {
        Err(Some(response)) => to_client.write_all(response.as_bytes()).await.context(|| "relay"),
        _ => Ok(()),
    }
}

/// Forwards one direction. An error ends the connection, after the impostor's response if it holds one.
async fn pump(
    mut from: OwnedReadHalf,
    to: &mut OwnedWriteHalf,
    way: Way,
    shared: &Shared,
) -> Result<(), Option<String>> {
    let mut buffer = vec![0; CHUNK];
    loop {
        let read = from.read(&mut buffer).await.map_err(|_| None)?;
        if read == 0 {
            return to.shutdown().await.map_err(|_| None);
        }
        if way == Way::Up
            && let Some(response) = shared.own_response(&buffer[..read])
        {
            return Err(Some(response));
        }
        let harmed = shared.pass(way, &mut buffer[..read]);
        to.write_all(&buffer[..harmed.map_or(read, |(passed, _)| passed)]).await.map_err(|_| None)?;
        match harmed {
            None => {}
            // Stall until the other direction ends.
            Some((_, Harm::Silence)) => std::future::pending().await,
            Some(_) => return Err(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts an echo server, and connects a client to it through a proxy.
    async fn echo() -> (Wire, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut from, mut to) = socket.split();
                    tokio::io::copy(&mut from, &mut to).await
                });
            }
        });
        let wire = Wire::to(&address).await.unwrap();
        let client = TcpStream::connect(wire.address()).await.unwrap();
        (wire, client)
    }

    async fn said(client: &mut TcpStream, text: &str) -> String {
        client.write_all(text.as_bytes()).await.unwrap();
        let mut heard = vec![0; text.len()];
        let mut length = 0;
        while length < heard.len() {
            match client.read(&mut heard[length..]).await {
                Ok(0) | Err(_) => break,
                Ok(more) => length += more,
            }
        }
        String::from_utf8_lossy(&heard[..length]).into_owned()
    }

    #[tokio::test]
    async fn the_proxy_forwards_cuts_corrupts_and_heals() {
        let (wire, mut client) = echo().await;
        assert_eq!(said(&mut client, "hello").await, "hello");
        wire.arm(Way::Up, 2, Harm::Garble);
        assert_eq!(said(&mut client, "hello").await, "he9lo");
        wire.arm(Way::Down, 3, Harm::Cut);
        assert_eq!(said(&mut client, "hello").await, "hel");
        assert!(wire.has_harmed());
        let mut client = TcpStream::connect(wire.address()).await.unwrap();
        assert_eq!(said(&mut client, "again").await, "again");
        wire.arm(Way::Down, 0, Harm::Silence);
        let silence = tokio::time::timeout(std::time::Duration::from_millis(50), said(&mut client, "hello")).await;
        assert!(silence.is_err() && wire.has_harmed(), "{silence:?}");
        let mut client = TcpStream::connect(wire.address()).await.unwrap();
        wire.arm(Way::Up, 0, Harm::Down);
        assert_eq!(said(&mut client, "hello").await, "");
        wire.heal();
        let mut client = TcpStream::connect(wire.address()).await.unwrap();
        assert_eq!(said(&mut client, "hello").await, "hello");
    }
}
