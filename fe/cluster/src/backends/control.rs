//! The leader's `Agent.Control` stream to each backend in the catalog.
//!
//! The supervisor opens a link per backend, closes those of removed backends, and closes all when leadership ends,
//! which fails pending tasks with `NotLeader`. A link first waits for the backend's [admission](super::recovery). It
//! sends Hello with all backend addresses and this backend's rate limits (again whenever they change), waits for
//! Registered, and then relays messages both ways. After `heartbeat_timeout_ms` of silence it reconnects, with
//! exponential backoff up to two seconds. A newly added backend is connected at once.

use super::hub::{Event, Hub};
use super::recovery::Admission;
use super::registry::Presence;
use coffer_fe_meta::catalog::cluster::{Access, Backend};
use coffer_fe_raft::{Leadership, Meta};
use coffer_proto::ids::{BackendId, TransactionId};
use coffer_proto::links::{self, Cause, Faults};
use coffer_proto::v1::agent_client::AgentClient;
use coffer_proto::v1::{self, backend_message, leader_message};
use coffer_proto::{addressee, channel, status};
use coffer_stdx::retry::Policy;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a redial, so that a backend which restarts under two names keeps its first one.
const MOVED_AFTER: Duration = Duration::from_secs(8);
const DOWN_MESSAGES: usize = 64;
const REDIAL: Policy = Policy { attempts: u32::MAX, first_ms: 100, max_ms: 2_000 };

/// The data from which each link builds its Hello.
#[derive(Debug, Clone, Default, PartialEq)]
struct HelloData {
    cluster_id: String,
    term: u64,
    backends: Vec<v1::BackendAddress>,
    /// Each backend's rate limits for repositories without a broker.
    limits: BTreeMap<BackendId, Vec<v1::RateLimit>>,
}

struct Links {
    hub: Arc<Hub>,
    admission: Arc<Admission>,
    shutdown: Shutdown,
    common: watch::Sender<Arc<HelloData>>,
    open: BTreeMap<BackendId, CancellationToken>,
    leadership: Leadership,
}

/// Keeps a `Link` (control stream) open to each catalog backend while this frontend leads, until shutdown.
pub(super) async fn supervise(meta: Meta, hub: Arc<Hub>, shutdown: Shutdown) {
    let mut applied = meta.applied();
    let mut leadership = meta.leadership();
    let (mut changes, mut carrying) = (hub.registry.changes(), hub.tasks.carrying());
    let mut links = Links {
        hub,
        admission: Arc::default(),
        shutdown: shutdown.clone(),
        common: watch::Sender::default(),
        open: BTreeMap::new(),
        leadership: Leadership::default(),
    };
    loop {
        applied.borrow_and_update();
        let now = *leadership.borrow_and_update();
        if now != links.leadership {
            links.close_all();
            links.leadership = now;
            links.hub.rates.lead(now.leading.then_some(now.term));
        }
        let moved = changes.has_changed().unwrap_or(false);
        changes.borrow_and_update();
        carrying.borrow_and_update();
        if links.leadership.leading {
            links.follow(&meta, moved);
        }
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { break },
            changed = leadership.changed() => if changed.is_err() { break },
            _ = changes.changed() => (),
            _ = carrying.changed() => (),
            // The hours of a rate limit begin and end on a full minute.
            () = tokio::time::sleep(Duration::from_millis(60_000 - coffer_stdx::time::now_ms() % 60_000)) => (),
            () = shutdown.begun() => break,
        }
    }
    links.close_all();
}

impl Links {
    fn close_all(&mut self) {
        for token in std::mem::take(&mut self.open).into_values() {
            token.cancel();
        }
        self.hub.tasks.close_all(&Error::not_leader("this frontend does not lead any more"));
        self.hub.registry.clear();
    }

    /// Opens and closes links to match the catalog. Resends the addresses if a backend went up or down (`moved`).
    fn follow(&mut self, meta: &Meta, moved: bool) {
        let open = &self.open;
        let (cluster_id, added, gone, limits) = meta.view(|state| {
            let added: Vec<Backend> =
                state.backends.values().filter(|backend| !open.contains_key(&backend.id)).cloned().collect();
            let gone: Vec<BackendId> = open.keys().filter(|id| !state.backends.contains_key(id)).copied().collect();
            let direct = state.repositories.values().filter(|one| !matches!(one.access, Access::Broker(_)));
            let mut limits: BTreeMap<BackendId, Vec<v1::RateLimit>> = BTreeMap::new();
            for (backend, limit) in direct.filter_map(|one| self.hub.limits_at_backends(state, one)).flatten() {
                limits.entry(backend).or_default().push(limit);
            }
            (state.cluster_id.clone(), added, gone, limits)
        });
        for id in gone {
            if let Some(token) = self.open.remove(&id) {
                token.cancel();
            }
            self.hub.tasks.close(id, &Error::unavailable(format!("backend {id} left the cluster")));
            self.hub.registry.remove(id);
        }
        let stale = {
            let known = self.common.borrow();
            known.term != self.leadership.term || known.limits != limits
        };
        if moved || stale {
            let common = HelloData { cluster_id, term: self.leadership.term, backends: self.hub.addresses(), limits };
            self.common.send_if_modified(|current| {
                let differs = **current != common;
                if differs {
                    *current = Arc::new(common);
                }
                differs
            });
        }
        for backend in added {
            self.open(meta, backend);
        }
    }

    fn open(&mut self, meta: &Meta, backend: Backend) {
        let token = self.shutdown.token();
        self.hub.registry.add(backend.id, &backend.address());
        self.hub.tasks.open(backend.id);
        let link = Link {
            id: backend.id,
            address: backend.address(),
            reached: None,
            hub: Arc::clone(&self.hub),
            meta: meta.clone(),
            admission: Arc::clone(&self.admission),
            common: self.common.subscribe(),
        };
        self.open.insert(backend.id, token.clone());
        self.shutdown.spawn(async move { token.run_until_cancelled(link.keep_connected()).await });
    }
}

struct Link {
    id: BackendId,
    address: String,
    /// The identity of the backend that refused the last attempt, and since when it has done so.
    reached: Option<(String, Instant)>,
    hub: Arc<Hub>,
    meta: Meta,
    admission: Arc<Admission>,
    common: watch::Receiver<Arc<HelloData>>,
}

impl Link {
    async fn keep_connected(mut self) {
        let mut failures = 0;
        loop {
            let mut registered = false;
            let address = self.address.clone();
            let error = tokio::select! {
                biased;
                error = until_large_packets_are_lost(&address) => error,
                Err(error) = self.session(&mut registered) => error,
            };
            links::suspect(&address);
            failures = if registered { 0 } else { failures + 1 };
            if registered {
                tracing::warn!(backend = %self.id, address = %self.address, %error, "lost a backend");
                // Sending fails only if nobody subscribes to the events, which is fine.
                let _ = self.hub.events.send(Event::Down { backend: self.id });
            } else {
                tracing::debug!(backend = %self.id, address = %self.address, %error, "cannot reach a backend");
            }
            self.hub.registry.down(self.id, error.message());
            tokio::time::sleep(REDIAL.ceiling(failures + 2)).await;
        }
    }

    fn peer(&self) -> String {
        format!("backend {}", self.address)
    }

    fn hello(&mut self) -> (v1::LeaderMessage, u64) {
        let common = Arc::clone(&self.common.borrow_and_update());
        let config = &self.hub.config;
        let hello = v1::Hello {
            cluster_id: common.cluster_id.clone(),
            backend_id: self.id.0,
            term: common.term,
            frontend: config.grpc_address(),
            heartbeat_ms: u32::try_from(config.heartbeat_ms).unwrap_or(u32::MAX),
            backends: common.backends.clone(),
            limits: common.limits.get(&self.id).cloned().unwrap_or_default(),
        };
        (v1::LeaderMessage { kind: Some(leader_message::Kind::Hello(hello)) }, common.term)
    }

    /// Connects, registers, and relays messages until an error occurs.
    async fn session(&mut self, registered: &mut bool) -> Result<!> {
        let term = self.common.borrow().term;
        self.admission.admit(&self.meta, self.id, &self.address, term).await?;
        let (down, receiver) = mpsc::channel(DOWN_MESSAGES);
        let (hello, term) = self.hello();
        // Cannot fail, because the receiver is still in scope.
        let _ = down.send(hello).await;
        let channel = channel::connect(&self.address)?;
        let mut client = AgentClient::new(channel.clone())
            .max_decoding_message_size(channel::MAX_MESSAGE_BYTES)
            .max_encoding_message_size(channel::MAX_MESSAGE_BYTES);
        let peer = self.peer();
        let silent =
            || Error::unavailable(format!("{peer}: no answer to Hello within {} s", REGISTER_TIMEOUT.as_secs()));
        let mut request = addressee::request_for(&self.address, ReceiverStream::new(receiver));
        let reached = self.reached.take();
        if let Some((old, _)) = reached.as_ref().filter(|(old, since)| self.may_replace(old, since.elapsed())) {
            addressee::DROPPED.set(request.metadata_mut(), old);
        }
        let opening = async {
            let response = client.control(request).await;
            let refuser = response.as_ref().err().and_then(|refusal| addressee::REACHED.get(refusal.metadata()));
            self.reached = refuser
                .map(|now| reached.filter(|(before, _)| *before == now).unwrap_or_else(|| (now, Instant::now())));
            let mut up = response.map_err(|error| status::from_status(&error, &peer))?.into_inner();
            let first = next(&mut up, &peer).await?;
            Ok::<_, Error>((up, first))
        };
        let (up, first) = timeout(REGISTER_TIMEOUT, opening).await.map_err(|_| silent())??;
        let backend_message::Kind::Registered(said) = first else {
            return Err(Error::bug(format!("{peer}: the first message is not Registered")));
        };
        *registered = true;
        self.on_registered(&said);
        let (hub, address) = (Arc::clone(&self.hub), self.address.clone());
        links::reconsider(&address);
        tokio::select! {
            ended = self.pump(down, up, term) => ended,
            never = hub.links.follow(&address, || Ok(channel.clone())) => Ok(never),
        }
    }

    /// Whether the backend that answers here as `old` may become this one: `old` was dropped, or its machine has moved to this
    /// address, which was added later and has no replicas.
    fn may_replace(&self, old: &str, answered_for: Duration) -> bool {
        let listed = self.meta.view(|state| state.backends.values().find(|one| one.address() == old).map(|one| one.id));
        let Some(old) = listed else { return true };
        let is_gone = matches!(self.hub.registry.presence(old), Presence::Down { since } if since.min(answered_for) >= MOVED_AFTER);
        is_gone
            && old < self.id
            && self.meta.view(|state| {
                let tables = state.databases.values().flat_map(|database| database.tables.values());
                !tables.flat_map(|table| table.tablets()).any(|(_, tablet)| tablet.replicas.contains(&self.id))
            })
    }

    fn on_registered(&self, said: &v1::Registered) {
        tracing::info!(backend = %self.id, address = %self.address, version = %said.version, "backend is up");
        let before = self.hub.registry.status(self.id).map(|status| status.start_ms);
        if before != Some(said.start_time_ms) {
            self.hub.tasks.restarted(self.id);
        }
        self.hub.tasks.reconnected(self.id);
        self.hub.registry.up(self.id, said);
        self.hub.registry.jobs_held(self.id, &said.jobs);
        let staged = said.staged_transactions.iter().copied().map(TransactionId).collect();
        // Sending fails only if nobody subscribes to the events, which is fine.
        let _ = self.hub.events.send(Event::Up { backend: self.id, staged });
    }

    async fn pump(
        &mut self,
        down: mpsc::Sender<v1::LeaderMessage>,
        mut up: Streaming<v1::BackendMessage>,
        term: u64,
    ) -> Result<!> {
        let (peer, silence) = (self.peer(), self.hub.config.heartbeat_timeout());
        let notify = self.hub.tasks.notify(self.id);
        let mut deadline = Instant::now() + silence;
        // Whether the backend has been sent the current Hello.
        let mut greeted = true;
        loop {
            let ready = !greeted || self.hub.tasks.has_next(self.id);
            tokio::select! {
                message = timeout_at(deadline, next(&mut up, &peer)) => {
                    let quiet = |_| Error::unavailable(format!("{peer}: no heartbeat for {} ms", silence.as_millis()));
                    self.handle_message(message.map_err(quiet)??);
                    deadline = Instant::now() + silence;
                }
                // Reserve a permit instead of sending, so that a full channel does not block reading.
                permit = down.reserve(), if ready => {
                    let permit = permit.map_err(|_| Error::unavailable(format!("{peer}: stream closed")))?;
                    if !greeted {
                        greeted = true;
                        permit.send(self.hello().0);
                    } else if let Some(kind) = self.hub.tasks.next(self.id, term) {
                        permit.send(v1::LeaderMessage { kind: Some(kind) });
                    }
                }
                () = notify.notified(), if !ready => (),
                // Rate limits change with every transfer, so coalesce Hellos: a slow backend gets only the latest.
                changed = self.common.changed(), if greeted => {
                    changed.map_err(|_| Error::cancelled("this frontend stops"))?;
                    greeted = false;
                }
            }
        }
    }

    fn handle_message(&self, kind: backend_message::Kind) {
        let (registry, tasks) = (&self.hub.registry, &self.hub.tasks);
        match kind {
            backend_message::Kind::Registered(said) => registry.up(self.id, &said),
            backend_message::Kind::Heartbeat(said) => {
                registry.jobs_held(self.id, &said.jobs);
                registry.heartbeat(self.id, said);
            }
            backend_message::Kind::Progress(said) => tasks.progress(self.id, said),
            backend_message::Kind::Result(mut said) => {
                if let Some(v1::task_result::Output::Tablets(done)) = &mut said.output {
                    registry.advanced(self.id, std::mem::take(&mut done.stats));
                }
                tasks.finished(self.id, said);
            }
            backend_message::Kind::Tablets(said) => registry.report(self.id, said),
        }
    }
}

/// Heartbeats pass such a link, but tasks and reports do not, so the backend has to count as down.
async fn until_large_packets_are_lost(address: &str) -> Error {
    let detail = |faults: &Faults| {
        faults.get(address).filter(|fault| fault.cause == Cause::LargePackets).map(|fault| fault.detail.clone())
    };
    let found =
        links::faults().wait_for(|faults| detail(faults).is_some()).await.ok().and_then(|faults| detail(&faults));
    Error::unavailable(format!("backend {address}: {}", found.unwrap_or_default()))
}

async fn next(up: &mut Streaming<v1::BackendMessage>, peer: &str) -> Result<backend_message::Kind> {
    let message = up.message().await.map_err(|error| status::from_status(&error, peer))?;
    let message = message.ok_or_else(|| Error::unavailable(format!("{peer}: closed the stream")))?;
    message.kind.ok_or_else(|| Error::bug(format!("{peer}: sent a message of a kind that this frontend does not know")))
}
