//! Gets the checksums of some tablets from one backend.

use crate::context::Context;
use arrow_flight::Ticket;
use arrow_flight::decode::FlightRecordBatchStream;
use arrow_flight::error::FlightError;
use arrow_flight::flight_service_client::FlightServiceClient;
use coffer_fe_meta::catalog::cluster::Backend;
use coffer_proto::channel::{MAX_FILE_LIST_BYTES, MAX_MESSAGE_BYTES};
use coffer_proto::ids::BackendId;
use coffer_proto::scan::{AFTER_VERSION, BACKGROUND_HEADER};
use coffer_proto::status::{from_wire, to_status};
use coffer_proto::v1;
use coffer_proto::v1::checksums_client::ChecksumsClient;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_table::checksum::Sums;
use futures::TryStreamExt;
use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Passes on results as they arrive, each with its tablet's position in the request. After an error, the remaining tablets
/// have no result.
pub(super) async fn ask(
    context: &Context,
    backend: BackendId,
    request: v1::ComputeChecksums,
    mut deliver: impl FnMut(Vec<(usize, Result<Sums>)>) + Send,
) -> Result<()> {
    let (backend, message) = (context.backend(backend)?, request.clone());
    let call = async |channel| {
        let mut client = ChecksumsClient::new(channel).max_decoding_message_size(MAX_FILE_LIST_BYTES);
        let mut replies = client.compute(message).await?.into_inner();
        while let Some(reply) = replies.message().await? {
            deliver(reply.tablets.into_iter().map(|one| (one.position as usize, sums(one))).collect());
        }
        Ok(())
    };
    match context.backends.call(&backend, call).await {
        Err(error) if error.kind() == ErrorKind::NotSupported => scan_all(context, &backend, request, deliver).await,
        answered => answered,
    }
}

fn sums(reply: v1::TabletChecksums) -> Result<Sums> {
    let mut sums = Sums::default();
    (sums.rows, sums.of_rows, sums.columns) = (reply.rows, reply.of_rows, reply.columns);
    reply.error.map_or(Ok(sums), |error| Err(from_wire(&error)))
}

/// A backend of release 0.4.0 or earlier computes no checksums, so it sends its rows, as it does for a query.
async fn scan_all(
    context: &Context,
    backend: &Backend,
    request: v1::ComputeChecksums,
    mut deliver: impl FnMut(Vec<(usize, Result<Sums>)>) + Send,
) -> Result<()> {
    let mut position = 0;
    for one in request.scans {
        let mut ticket = one.ticket.unwrap_or_default();
        for tablet in std::mem::take(&mut ticket.tablets) {
            // A caller that asks for no rows wants the older files checked, which such a backend does only by reading them.
            let is_check = ticket.after_version == tablet.version;
            let (after_version, none) =
                (if is_check { 0 } else { ticket.after_version }, Sums::new(ticket.columns.len()));
            let ticket = v1::ScanTicket { tablets: vec![tablet], after_version, ..ticket.clone() };
            let sums = context.backends.call(backend, |channel| scan(channel, ticket, one.row_columns as usize)).await;
            deliver(vec![(position, sums.map(|sums| if is_check { none } else { sums }))]);
            position += 1;
        }
    }
    Ok(())
}

async fn scan(channel: Channel, ticket: v1::ScanTicket, row_columns: usize) -> Result<Sums, Status> {
    let mut request = Request::new(Ticket::new(ticket.encode_to_vec()));
    request.metadata_mut().insert(BACKGROUND_HEADER, MetadataValue::from_static("1"));
    let messages =
        FlightServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).do_get(request).await?;
    let mut batches = FlightRecordBatchStream::new_from_flight_data(messages.into_inner().map_err(FlightError::from));
    let mut sums = Sums::new(ticket.columns.len());
    while let Some(batch) = batches.try_next().await? {
        if ticket.after_version > 0 && !batch.schema_ref().metadata().contains_key(AFTER_VERSION) {
            return Err(to_status(&Error::not_supported("a backend is too old to leave out versions; upgrade it")));
        }
        // The threads of this runtime also serve Raft.
        let hashed = tokio::task::spawn_blocking(move || Sums::of(&batch, row_columns)).await;
        sums.add(&hashed.map_err(|error| Status::internal(error.to_string()))?.map_err(FlightError::from)?);
    }
    Ok(sums)
}
