//! Where scans get their batches: Arrow Flight from backends, or memory in tests.

use super::pin::Pinned;
use arrow_flight::decode::FlightRecordBatchStream;
use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{FlightDescriptor, Ticket};
use async_trait::async_trait;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::links::RELAY_TO;
use coffer_proto::channel::{Channels, MAX_MESSAGE_BYTES, connect_scans};
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::links;
use coffer_proto::scan::BACKGROUND_HEADER;
use coffer_proto::status::{from_status, is_transport, is_unsent};
use coffer_proto::v1::{ScanFacts, ScanTicket};
use coffer_stdx::net::names;
use coffer_stdx::{Error, ErrorKind, Result};
use datafusion::arrow::array::RecordBatch;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Maximum cached gRPC channels. Twice the maximum number of backends, so reached only if addresses keep changing.
const MAX_CHANNELS: usize = 2 * coffer_fe_meta::limits::MAX_BACKENDS;

pub(crate) type Batches = BoxStream<'static, Result<RecordBatch>>;

/// A replica's version and row count, as its backend last reported them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reported {
    pub(crate) version: u64,
    pub(crate) rows: u64,
}

#[async_trait]
pub(crate) trait Source: fmt::Debug + Send + Sync {
    /// Whether a backend is alive, and so should be tried first.
    fn alive(&self, backend: BackendId) -> bool;

    /// A backend's last report about a tablet, which may be out of date.
    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported>;

    /// Fetches tablet statistics from the backend at `address`, without scanning rows.
    async fn facts(&self, address: &str, ticket: ScanTicket) -> Result<ScanFacts>;

    async fn open(&self, address: &str, ticket: ScanTicket) -> Result<Batches>;

    /// The same source with scans of low priority, or `None` if it has no priorities.
    fn in_background(&self) -> Option<Arc<dyn Source>> {
        None
    }

    /// Completes with an error once the link to a backend is bad.
    async fn until_cut_off(&self, _address: &str) -> Error {
        std::future::pending().await
    }
}

/// Backend liveness and replica statistics, from heartbeats and tablet reports.
pub(crate) trait Health: Send + Sync {
    fn alive(&self, backend: BackendId) -> bool;

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported>;

    fn detour(&self, address: &str) -> Option<Detour>;
}

/// A way to a backend through another frontend.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Detour {
    frontend: String,
    /// Whether the frontend knows its direct link to be bad.
    is_needed: bool,
}

impl Health for Backends {
    fn detour(&self, address: &str) -> Option<Detour> {
        Some(Detour { frontend: self.relay_to(address)?, is_needed: links::fault(address).is_some() })
    }

    fn alive(&self, backend: BackendId) -> bool {
        self.reaches(backend)
    }

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported> {
        self.tablet_stat(tablet, backend).map(|stat| Reported { version: stat.version, rows: stat.rows })
    }
}

/// A copy of what [`Health`] returns for the replicas of some tables, which the frontend sends to a query worker.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reports {
    alive: BTreeSet<BackendId>,
    /// The addresses of the backends' hosts, so that a new worker needs no name server.
    hosts: HashMap<String, Vec<IpAddr>>,
    detours: HashMap<String, Detour>,
    replicas: HashMap<TabletId, Vec<(BackendId, Reported)>>,
}

impl Reports {
    pub(crate) fn about(pinned: &Pinned, health: &dyn Health) -> Reports {
        let mut reports = Reports::default();
        for table in pinned.databases.values().flat_map(|tables| tables.values()) {
            reports.alive.extend(table.addresses.keys().filter(|backend| health.alive(**backend)));
            let hosts = table.addresses.values().map(|address| names::host_of(address));
            reports.hosts.extend(hosts.map(|host| (host.to_owned(), names::known(host))));
            reports.detours.extend(
                table.addresses.values().filter_map(|address| Some((address.clone(), health.detour(address)?))),
            );
            for (_, tablet) in table.table.tablets() {
                let report = |backend: &BackendId| Some((*backend, health.reported(tablet.id, *backend)?));
                let known: Vec<_> = tablet.replicas.iter().filter_map(report).collect();
                if !known.is_empty() {
                    reports.replicas.insert(tablet.id, known);
                }
            }
        }
        reports
    }
}

/// The [`Reports`] that a query worker has received from the frontend for the current statement.
#[derive(Default)]
pub(crate) struct RelayedReports(Mutex<Reports>);

impl RelayedReports {
    pub(crate) fn add(&self, more: Reports) {
        more.hosts.into_iter().for_each(|(host, addresses)| names::inherit(&host, addresses));
        let mut reports = self.lock();
        reports.alive.extend(more.alive);
        reports.detours.extend(more.detours);
        reports.replicas.extend(more.replicas);
    }

    pub(crate) fn clear(&self) {
        *self.lock() = Reports::default();
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Health for RelayedReports {
    fn detour(&self, address: &str) -> Option<Detour> {
        self.lock().detours.get(address).cloned()
    }

    fn alive(&self, backend: BackendId) -> bool {
        self.lock().alive.contains(&backend)
    }

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported> {
        self.lock().replicas.get(&tablet)?.iter().find(|(holder, _)| *holder == backend).map(|(_, report)| *report)
    }
}

#[derive(Clone)]
pub(crate) struct Flight {
    health: Arc<dyn Health>,
    channels: Arc<Channels>,
    is_background: bool,
}

impl fmt::Debug for Flight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Flight")
    }
}

impl Flight {
    pub(crate) fn new(health: Arc<dyn Health>) -> Flight {
        Flight { health, channels: Arc::new(Channels::new(connect_scans, MAX_CHANNELS)), is_background: false }
    }

    /// The backend at `address` itself or, if the link to it is bad, a frontend that relays.
    fn first_hop(&self, address: &str) -> String {
        let detour = self.health.detour(address).filter(|detour| detour.is_needed || links::fault(address).is_some());
        detour.map_or_else(|| address.to_owned(), |detour| detour.frontend)
    }

    /// Sends a request that is safe to repeat, and again if the network has failed it.
    async fn call<M: Clone, T, F: Future<Output = Result<T, Status>>>(
        &self,
        address: &str,
        message: M,
        send: impl Fn(FlightServiceClient<Channel>, Request<M>) -> F,
    ) -> Result<T> {
        let through = |hop: &str| {
            let mut request = Request::new(message.clone());
            if self.is_background {
                request.metadata_mut().insert(BACKGROUND_HEADER, MetadataValue::from_static("1"));
            }
            if hop != address
                && let Ok(backend) = address.parse()
            {
                request.metadata_mut().insert(RELAY_TO, backend);
            }
            Ok::<_, Error>(send(
                FlightServiceClient::new(self.channels.to(hop)?).max_decoding_message_size(MAX_MESSAGE_BYTES),
                request,
            ))
        };
        let mut hop = self.first_hop(address);
        let mut reply = through(&hop)?.await;
        // The cached connection was dead, as after a firewall has forgotten it.
        if reply.as_ref().is_err_and(|status| is_transport(status) && !is_unsent(status)) {
            self.channels.renew(&hop);
            reply = through(&hop)?.await;
        }
        if reply.as_ref().is_err_and(is_transport)
            && hop == address
            && let Some(detour) = self.health.detour(address)
        {
            hop = detour.frontend;
            reply = through(&hop)?.await;
        }
        let detour = if hop == address { String::new() } else { format!(" through frontend {hop}") };
        reply.map_err(|status| from_status(&status, &format!("backend {address}{detour}")))
    }
}

#[async_trait]
impl Source for Flight {
    fn alive(&self, backend: BackendId) -> bool {
        self.health.alive(backend)
    }

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported> {
        self.health.reported(tablet, backend)
    }

    async fn facts(&self, address: &str, ticket: ScanTicket) -> Result<ScanFacts> {
        let peer = format!("backend {address}");
        let wanted = FlightDescriptor::new_cmd(ticket.encode_to_vec());
        let answer = self
            .call(address, wanted, async |mut client, request| client.get_flight_info(request).await)
            .await?
            .into_inner();
        ScanFacts::decode(answer.app_metadata)
            .map_err(|error| Error::new(ErrorKind::Corrupt, format!("{peer}: {error}")))
    }

    async fn open(&self, address: &str, ticket: ScanTicket) -> Result<Batches> {
        let peer = format!("backend {address}");
        let ticket = Ticket { ticket: ticket.encode_to_vec().into() };
        let messages =
            self.call(address, ticket, async |mut client, request| client.do_get(request).await).await?.into_inner();
        let messages = messages.map_err(|status| arrow_flight::error::FlightError::Tonic(Box::new(status)));
        let batches = FlightRecordBatchStream::new_from_flight_data(messages);
        Ok(batches.map_err(move |error| from_flight(&error, &peer)).boxed())
    }

    fn in_background(&self) -> Option<Arc<dyn Source>> {
        Some(Arc::new(Flight { is_background: true, ..self.clone() }))
    }

    async fn until_cut_off(&self, address: &str) -> Error {
        let hop = self.first_hop(address);
        let fault = links::until_bad(&hop, Duration::ZERO).await;
        self.channels.renew(&hop);
        Error::unavailable(format!("backend {address}: {}", fault.detail))
    }
}

fn from_flight(error: &arrow_flight::error::FlightError, peer: &str) -> Error {
    match error {
        arrow_flight::error::FlightError::Tonic(status) => from_status(status, peer),
        other => Error::new(ErrorKind::Corrupt, format!("{peer}: {other}")),
    }
}
