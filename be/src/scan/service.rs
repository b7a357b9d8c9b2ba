//! The Arrow Flight service: `DoGet` returns the rows of a [`v1::ScanTicket`], and `GetFlightInfo` its statistics.

use crate::limits::{SCAN_QUEUE, SCANS};
use crate::metrics::Metrics;
use crate::scan::checksums::ChecksumService;
use crate::scan::count::{SAMPLE_ROWS, count};
use crate::scan::facts::facts;
use crate::scan::read::{Readable, Scan};
use crate::tablet::TabletStore;
use crate::task::blocking;
use crate::throttle::UserWork;
use arrow::array::RecordBatch;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_flight::flight_service_server::FlightService;
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest, HandshakeResponse,
    PollInfo, PutResult, Result as ActionResult, SchemaResult, Ticket,
};
use coffer_proto::channel::MESSAGE_BYTES;
use coffer_proto::scan::BACKGROUND_HEADER;
use coffer_proto::{status, v1};
use coffer_stdx::{Error, Result, background};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Number of batches read per blocking call.
const READ_AHEAD: usize = 4;
/// Maximum scans of attached snapshots that read at once.
const ATTACHED_SCANS: usize = 8;

/// Opens the tablet that a scan of an attached snapshot reads.
#[tonic::async_trait]
pub(crate) trait AttachedTablets: std::fmt::Debug + Send + Sync {
    async fn open(&self, ticket: &coffer_proto::v1::ScanTicket) -> Result<Readable>;
}

#[derive(Debug, Clone)]
pub struct ScanService {
    store: Arc<TabletStore>,
    metrics: Arc<Metrics>,
    permits: Arc<Semaphore>,
    /// For scans of low priority, which may hold a permit for long on a busy host.
    background_permits: Arc<Semaphore>,
    /// With its own permits, so that a slow repository delays no other scan.
    attached: Option<(Arc<dyn AttachedTablets>, Arc<Semaphore>)>,
}

impl ScanService {
    pub fn new(store: Arc<TabletStore>, metrics: Arc<Metrics>) -> ScanService {
        let permits = || Arc::new(Semaphore::new(SCANS));
        ScanService { store, metrics, permits: permits(), background_permits: permits(), attached: None }
    }

    pub(crate) fn with_attached(self, attached: Arc<dyn AttachedTablets>) -> ScanService {
        ScanService { attached: Some((attached, Arc::new(Semaphore::new(ATTACHED_SCANS)))), ..self }
    }

    pub(crate) fn checksums(&self) -> ChecksumService {
        ChecksumService::new(Arc::clone(&self.store), Arc::clone(&self.metrics))
    }

    async fn scan(&self, request: Request<Ticket>) -> Result<BoxStream<'static, Result<FlightData, Status>>> {
        let is_background = request.metadata().contains_key(BACKGROUND_HEADER);
        let ticket = ticket(request.into_inner().ticket)?;
        let (scan, permits) = match &self.attached {
            Some((attached, permits)) if ticket.attached_database != 0 => {
                let tablet = attached.open(&ticket).await?;
                (Scan::over(&ticket, |_, _| Ok(Some(tablet.clone())))?, permits)
            }
            _ if is_background => (Scan::open(&self.store, &ticket)?, &self.background_permits),
            _ => (Scan::open(&self.store, &ticket)?, &self.permits),
        };
        self.metrics.scans.inc();
        let (schema, (batches, receiver)) = (scan.schema(), mpsc::channel(SCAN_QUEUE));
        tokio::spawn(self.clone().pump(scan, Arc::clone(permits), is_background, batches));
        let encoded = FlightDataEncoderBuilder::new()
            .with_schema(schema)
            .with_max_flight_data_size(MESSAGE_BYTES)
            .build(ReceiverStream::new(receiver));
        Ok(encoded.map_err(Status::from).boxed())
    }
}

#[tonic::async_trait]
impl v1::row_counts_server::RowCounts for ScanService {
    async fn count(&self, request: Request<v1::CountRows>) -> Result<Response<v1::RowsCounted>, Status> {
        let mut reply = v1::RowsCounted::default();
        for (position, ticket) in (0..).zip(request.into_inner().partitions) {
            let (_permit, store) = (self.permits.acquire().await, Arc::clone(&self.store));
            match blocking(move || count(&store, &ticket, SAMPLE_ROWS)).await {
                Ok(rows) => _ = reply.rows.insert(position, rows),
                Err(error) => tracing::info!(%error, "cannot count the rows of a partition"),
            }
        }
        Ok(Response::new(reply))
    }
}

fn ticket(bytes: bytes::Bytes) -> Result<v1::ScanTicket> {
    v1::ScanTicket::decode(bytes)
        .map_err(|error| Error::invalid(format!("the ticket of a scan cannot be read: {error}")))
}

type Batches = mpsc::Sender<Result<RecordBatch, FlightError>>;

impl ScanService {
    /// Read a few batches at a time and send them. A slow client holds neither a thread nor a permit, so scans that
    /// wait for each other at the frontend cannot deadlock here.
    async fn pump(self, mut scan: Scan, permits: Arc<Semaphore>, is_background: bool, batches: Batches) {
        loop {
            // `acquire_owned` fails only on a closed semaphore, and this one is never closed.
            let Ok(place) = permits.clone().acquire_owned().await else { return };
            let read = blocking(move || {
                let _serving = (!is_background).then(UserWork::begin);
                let some: Vec<_> = std::iter::from_fn(|| scan.next_batch().transpose()).take(READ_AHEAD).collect();
                Ok((scan, some))
            });
            let read = if is_background { background::run(read).await } else { read.await };
            drop(place);
            let (back, some) = match read {
                Ok(read) => read,
                Err(error) => return fail(&batches, &error).await,
            };
            let ended = some.len() < READ_AHEAD;
            scan = back;
            for batch in some {
                match batch {
                    Ok(batch) => {
                        self.metrics.scan_rows.inc_by(batch.num_rows() as u64);
                        if batches.send(Ok(batch)).await.is_err() {
                            return;
                        }
                    }
                    Err(error) => return fail(&batches, &error).await,
                }
            }
            if ended {
                return;
            }
        }
    }
}

async fn fail(batches: &Batches, error: &Error) {
    tracing::warn!(%error, "scan failed");
    // Ignore the send error: the client has disconnected.
    let _ = batches.send(Err(FlightError::Tonic(Box::new(status::to_status(error))))).await;
}

fn not_supported<T>(what: &str) -> Result<T, Status> {
    Err(status::to_status(&Error::not_supported(format!("Flight {what} is not supported by backends"))))
}

#[tonic::async_trait]
impl FlightService for ScanService {
    type HandshakeStream = BoxStream<'static, Result<HandshakeResponse, Status>>;
    type ListFlightsStream = BoxStream<'static, Result<FlightInfo, Status>>;
    type DoGetStream = BoxStream<'static, Result<FlightData, Status>>;
    type DoPutStream = BoxStream<'static, Result<PutResult, Status>>;
    type DoExchangeStream = BoxStream<'static, Result<FlightData, Status>>;
    type DoActionStream = BoxStream<'static, Result<ActionResult, Status>>;
    type ListActionsStream = BoxStream<'static, Result<ActionType, Status>>;

    async fn do_get(&self, request: Request<Ticket>) -> Result<Response<Self::DoGetStream>, Status> {
        self.scan(request).await.map(Response::new).map_err(|error| status::to_status(&error))
    }

    async fn handshake(
        &self,
        _: Request<Streaming<HandshakeRequest>>,
    ) -> Result<Response<Self::HandshakeStream>, Status> {
        not_supported("Handshake")
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Result<Response<Self::ListFlightsStream>, Status> {
        not_supported("ListFlights")
    }

    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> Result<Response<FlightInfo>, Status> {
        let facts = async {
            let ticket = ticket(request.into_inner().cmd)?;
            let store = self.store.clone();
            blocking(move || facts(&store, &ticket)).await
        };
        let facts = facts.await.map_err(|error| status::to_status(&error))?;
        let rows: u64 = facts.tablets.iter().map(|tablet| tablet.rows).sum();
        let info = FlightInfo::new().with_total_records(i64::try_from(rows).unwrap_or(i64::MAX));
        Ok(Response::new(info.with_app_metadata(facts.encode_to_vec())))
    }

    async fn poll_flight_info(&self, _: Request<FlightDescriptor>) -> Result<Response<PollInfo>, Status> {
        not_supported("PollFlightInfo")
    }

    async fn get_schema(&self, _: Request<FlightDescriptor>) -> Result<Response<SchemaResult>, Status> {
        not_supported("GetSchema")
    }

    async fn do_put(&self, _: Request<Streaming<FlightData>>) -> Result<Response<Self::DoPutStream>, Status> {
        not_supported("DoPut")
    }

    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Result<Response<Self::DoExchangeStream>, Status> {
        not_supported("DoExchange")
    }

    async fn do_action(&self, _: Request<Action>) -> Result<Response<Self::DoActionStream>, Status> {
        not_supported("DoAction")
    }

    async fn list_actions(&self, _: Request<Empty>) -> Result<Response<Self::ListActionsStream>, Status> {
        not_supported("ListActions")
    }
}
