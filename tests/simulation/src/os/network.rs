//! TCP between machines. Data arrives in order, after the link's latency; across a cut link, once that is mended.

use super::events::{self, Pid};
use crate::{lock, random};
use bytes::{Buf, Bytes};
use coffer_stdx::simulation::{Connection, Incoming};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

/// How often a segment is sent again across a cut link.
const RETRANSMIT_MS: u64 = 200;
const LARGE_BYTES: usize = 1_300;
/// Connections that a port queues while its process is frozen.
const BACKLOG: usize = 1_024;

/// A fault of the link from one machine to another. The opposite direction is another link.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Trouble {
    Cut,
    /// Each segment takes up to this many milliseconds.
    Slow(u64),
    /// A large segment does not pass, and so blocks its connection.
    DropsLarge,
    /// Connections that the first machine opens are cut. Those of the second work.
    BlocksCalls,
}

#[derive(Clone)]
struct Port {
    owner: Pid,
    queue: mpsc::Sender<(Box<dyn Connection>, SocketAddr)>,
}

static PORTS: Mutex<BTreeMap<SocketAddr, Port>> = Mutex::new(BTreeMap::new());
static TROUBLE: Mutex<BTreeMap<(Ipv4Addr, Ipv4Addr), Trouble>> = Mutex::new(BTreeMap::new());

pub(crate) fn set_trouble(from: Ipv4Addr, to: Ipv4Addr, trouble: Option<Trouble>) {
    match trouble {
        Some(trouble) => lock(&TROUBLE).insert((from, to), trouble),
        None => lock(&TROUBLE).remove(&(from, to)),
    };
}

/// What a link's faults see of a segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) bytes: usize,
    pub(super) is_from_client: bool,
}

/// Calls `arrive` when a segment that is sent now reaches `to`.
pub(super) fn transmit(from: Ipv4Addr, to: Ipv4Addr, segment: Segment, arrive: impl FnOnce() + Send + 'static) {
    let trouble = lock(&TROUBLE).get(&(from, to)).copied();
    match trouble {
        _ if is_lost(from, to, segment) => events::after(RETRANSMIT_MS, move || transmit(from, to, segment, arrive)),
        Some(Trouble::Slow(ms)) => events::after(random::SYSTEM.between(1, ms), arrive),
        _ => events::after(1, arrive),
    }
}

fn is_lost(from: Ipv4Addr, to: Ipv4Addr, segment: Segment) -> bool {
    match lock(&TROUBLE).get(&(from, to)) {
        None | Some(Trouble::Slow(_)) => false,
        Some(Trouble::Cut) => true,
        Some(Trouble::DropsLarge) => segment.bytes > LARGE_BYTES,
        Some(Trouble::BlocksCalls) => segment.is_from_client,
    }
}

pub(super) fn listen(address: SocketAddr) -> io::Result<Incoming> {
    let mut ports = lock(&PORTS);
    if ports.get(&address).is_some_and(|port| !port.queue.is_closed()) {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    let (queue, incoming) = mpsc::channel(BACKLOG);
    ports.insert(address, Port { owner: events::running(), queue });
    Ok(incoming)
}

pub(super) async fn connect(client: Pid, address: SocketAddr) -> io::Result<Box<dyn Connection>> {
    let SocketAddr::V4(server) = address else { return Err(io::ErrorKind::NetworkUnreachable.into()) };
    let (machine, (sender, answered)) = (*server.ip(), futures::channel::oneshot::channel());
    if machine == super::names::DEAD_ADDRESS {
        return std::future::pending().await;
    }
    transmit(client.machine, machine, Segment { bytes: 0, is_from_client: true }, move || {
        transmit(machine, client.machine, Segment { bytes: 0, is_from_client: false }, move || {
            if sender.send(()).is_ok() {
                events::make_ready(client);
            }
        });
    });
    answered.await.map_err(io::Error::other)?;
    let port = lock(&PORTS).get(&address).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
    let (up, down) = (Pipe::new(client, port.owner, true), Pipe::new(port.owner, client, false));
    let accepted = End { reads: Arc::clone(&up), writes: Arc::clone(&down) };
    let peer = SocketAddr::from((client.machine, 50_000));
    port.queue.try_send((Box::new(accepted), peer)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
    events::make_ready(port.owner);
    Ok(Box::new(End { reads: down, writes: up }))
}

/// One direction of a connection. Its buffers are limited only by the protocols above it.
#[derive(Debug)]
struct Pipe {
    writer: Pid,
    reader: Pid,
    is_from_client: bool,
    state: Mutex<Buffers>,
}

#[derive(Debug, Default)]
struct Buffers {
    /// Everything written while a segment is on its way travels with it.
    sent: Vec<u8>,
    in_flight: bool,
    shut: bool,
    arrived: VecDeque<Bytes>,
    ended: bool,
    waker: Option<Waker>,
}

impl Pipe {
    fn new(writer: Pid, reader: Pid, is_from_client: bool) -> Arc<Pipe> {
        Arc::new(Pipe { writer, reader, is_from_client, state: Mutex::default() })
    }

    fn send(self: &Arc<Pipe>, bytes: &[u8], shut: bool) {
        let mut state = lock(&self.state);
        state.sent.extend_from_slice(bytes);
        state.shut |= shut;
        if !std::mem::replace(&mut state.in_flight, true) {
            Arc::clone(self).transmit(state.sent.len());
        }
    }

    fn transmit(self: Arc<Pipe>, bytes: usize) {
        let segment = Segment { bytes, is_from_client: self.is_from_client };
        transmit(self.writer.machine, self.reader.machine, segment, move || self.arrive(segment));
    }

    fn arrive(self: Arc<Pipe>, sent: Segment) {
        let mut state = lock(&self.state);
        let (bytes, lost) = (state.sent.len(), |segment| is_lost(self.writer.machine, self.reader.machine, segment));
        // Later writes have made it too large.
        if lost(Segment { bytes, ..sent }) && !lost(sent) {
            return Arc::clone(&self).transmit(bytes);
        }
        let segment = std::mem::take(&mut state.sent);
        state.arrived.extend((!segment.is_empty()).then(|| segment.into()));
        (state.in_flight, state.ended) = (false, state.shut);
        if let Some(waker) = state.waker.take() {
            waker.wake();
            events::make_ready(self.reader);
        }
    }
}

#[derive(Debug)]
struct End {
    reads: Arc<Pipe>,
    writes: Arc<Pipe>,
}

impl Connection for End {}

impl Drop for End {
    fn drop(&mut self) {
        self.writes.send(&[], true);
    }
}

impl AsyncRead for End {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = lock(&self.reads.state);
        if let Some(mut segment) = state.arrived.pop_front() {
            let length = segment.len().min(into.remaining());
            into.put_slice(&segment[..length]);
            segment.advance(length);
            if !segment.is_empty() {
                state.arrived.push_front(segment);
            }
        } else if !state.ended {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.writes.send(bytes, false);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writes.send(&[], true);
        Poll::Ready(Ok(()))
    }
}
