//! Where scans get their batches: Arrow Flight from backends, or memory in tests.

use super::pin::Pinned;
use arrow_flight::decode::FlightRecordBatchStream;
use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{FlightDescriptor, Ticket};
use async_trait::async_trait;
use coffer_fe_cluster::backends::Backends;
use coffer_proto::channel::{Channels, MAX_MESSAGE_BYTES, connect_scans};
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::status::from_status;
use coffer_proto::v1::{ScanFacts, ScanTicket};
use coffer_stdx::{Error, ErrorKind, Result};
use datafusion::arrow::array::RecordBatch;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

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
}

/// Backend liveness and replica statistics, from heartbeats and tablet reports.
pub(crate) trait Health: Send + Sync {
    fn alive(&self, backend: BackendId) -> bool;

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported>;
}

impl Health for Backends {
    fn alive(&self, backend: BackendId) -> bool {
        Backends::alive(self, backend)
    }

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported> {
        self.tablet_stat(tablet, backend).map(|stat| Reported { version: stat.version, rows: stat.rows })
    }
}

/// A copy of what [`Health`] returns for the replicas of some tables, which the frontend sends to a query worker.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reports {
    alive: BTreeSet<BackendId>,
    replicas: HashMap<TabletId, Vec<(BackendId, Reported)>>,
}

impl Reports {
    pub(crate) fn about(pinned: &Pinned, health: &dyn Health) -> Reports {
        let mut reports = Reports::default();
        for table in pinned.databases.values().flat_map(|tables| tables.values()) {
            reports.alive.extend(table.addresses.keys().filter(|backend| health.alive(**backend)));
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
        let mut reports = self.lock();
        reports.alive.extend(more.alive);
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
    fn alive(&self, backend: BackendId) -> bool {
        self.lock().alive.contains(&backend)
    }

    fn reported(&self, tablet: TabletId, backend: BackendId) -> Option<Reported> {
        self.lock().replicas.get(&tablet)?.iter().find(|(holder, _)| *holder == backend).map(|(_, report)| *report)
    }
}

pub(crate) struct Flight {
    health: Arc<dyn Health>,
    channels: Channels,
}

impl fmt::Debug for Flight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Flight")
    }
}

impl Flight {
    pub(crate) fn new(health: Arc<dyn Health>) -> Flight {
        Flight { health, channels: Channels::new(connect_scans, MAX_CHANNELS) }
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
        let mut client = FlightServiceClient::new(self.channels.to(address)?);
        let peer = format!("backend {address}");
        let wanted = FlightDescriptor::new_cmd(ticket.encode_to_vec());
        let answer = client.get_flight_info(wanted).await.map_err(|status| from_status(&status, &peer))?.into_inner();
        ScanFacts::decode(answer.app_metadata)
            .map_err(|error| Error::new(ErrorKind::Corrupt, format!("{peer}: {error}")))
    }

    async fn open(&self, address: &str, ticket: ScanTicket) -> Result<Batches> {
        let mut client =
            FlightServiceClient::new(self.channels.to(address)?).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let peer = format!("backend {address}");
        let ticket = Ticket { ticket: ticket.encode_to_vec().into() };
        let messages = client.do_get(ticket).await.map_err(|status| from_status(&status, &peer))?.into_inner();
        let messages = messages.map_err(|status| arrow_flight::error::FlightError::Tonic(Box::new(status)));
        let batches = FlightRecordBatchStream::new_from_flight_data(messages);
        Ok(batches.map_err(move |error| from_flight(&error, &peer)).boxed())
    }
}

fn from_flight(error: &arrow_flight::error::FlightError, peer: &str) -> Error {
    match error {
        arrow_flight::error::FlightError::Tonic(status) => from_status(status, peer),
        other => Error::new(ErrorKind::Corrupt, format!("{peer}: {other}")),
    }
}
