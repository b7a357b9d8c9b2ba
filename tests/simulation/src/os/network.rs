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
/// Connections that a port queues while its process is frozen.
const BACKLOG: usize = 1_024;

/// A fault of the link from one machine to another. The opposite direction is another link.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Trouble {
    Cut,
    /// Each segment takes up to this many milliseconds.
    Slow(u64),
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

/// Calls `arrive` when a segment that is sent now reaches `to`.
pub(super) fn transmit(from: Ipv4Addr, to: Ipv4Addr, arrive: impl FnOnce() + Send + 'static) {
    let trouble = lock(&TROUBLE).get(&(from, to)).copied();
    match trouble {
        None => events::after(1, arrive),
        Some(Trouble::Slow(ms)) => events::after(random::SYSTEM.between(1, ms), arrive),
        Some(Trouble::Cut) => events::after(RETRANSMIT_MS, move || transmit(from, to, arrive)),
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
    transmit(client.machine, machine, move || {
        transmit(machine, client.machine, move || {
            if sender.send(()).is_ok() {
                events::make_ready(client);
            }
        });
    });
    answered.await.map_err(io::Error::other)?;
    let port = lock(&PORTS).get(&address).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
    let (up, down) = (Pipe::new(client, port.owner), Pipe::new(port.owner, client));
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
    fn new(writer: Pid, reader: Pid) -> Arc<Pipe> {
        Arc::new(Pipe { writer, reader, state: Mutex::default() })
    }

    fn send(self: &Arc<Pipe>, bytes: &[u8], shut: bool) {
        let mut state = lock(&self.state);
        state.sent.extend_from_slice(bytes);
        state.shut |= shut;
        if !std::mem::replace(&mut state.in_flight, true) {
            let pipe = Arc::clone(self);
            transmit(self.writer.machine, self.reader.machine, move || pipe.arrive());
        }
    }

    fn arrive(&self) {
        let mut state = lock(&self.state);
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
