//! Has one replica of each tablet upload the files of a record, with one request per backend.

use super::batch::Batch;
use crate::context::Context;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_proto::channel::MAX_FILE_LIST_BYTES;
use coffer_proto::ids::BackendId;
use coffer_proto::v1::continuations_client::ContinuationsClient;
use coffer_proto::v1::versions_client::VersionsClient;
use coffer_proto::{status, v1};
use coffer_repo::TabletRecord;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::join_all;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// A tablet that no backend has uploaded yet.
struct Wanted {
    span: v1::TabletSpan,
    /// The replicas still to try, best last.
    replicas: Vec<BackendId>,
    /// `Conflict` while every replica that was tried has lost the versions.
    error: Error,
}

impl Wanted {
    fn failed(&mut self, error: &Error, is_lost: bool) {
        if self.error.kind() == ErrorKind::Conflict {
            self.error = if is_lost { Error::conflict(error.message()) } else { Error::unavailable(error.message()) };
        }
    }
}

/// Adds the tablets to the record. `Conflict` if no replica has some version any more.
pub(super) async fn upload(context: &Context, state: &State, repository: &Repository, batch: &mut Batch) -> Result<()> {
    let (mut wanted, mut failed) = (wanted(context, state, batch), BTreeMap::new());
    let cut_off = context.backends.cut_off(state, repository.id);
    wanted.iter_mut().for_each(|tablet| tablet.replicas.sort_by_key(|backend| !cut_off.contains_key(backend)));
    while !wanted.is_empty() {
        let mut by_backend: BTreeMap<BackendId, Vec<Wanted>> = BTreeMap::new();
        for mut tablet in wanted.drain(..) {
            let Some(backend) = tablet.replicas.pop() else { return Err(tablet.error) };
            by_backend.entry(backend).or_default().push(tablet);
        }
        let mut requests = Vec::new();
        for (backend, tablets) in &by_backend {
            let (spans, known) = (tablets.iter().map(|tablet| tablet.span).collect(), failed.get(backend).cloned());
            let request = request(context, state, repository, batch, *backend, spans);
            requests.push(async move { if let Some(error) = known { Err(error) } else { request.await } });
        }
        let replies = join_all(requests).await;
        for (reply, (backend, mut tablets)) in replies.into_iter().zip(by_backend) {
            match reply {
                Ok((reply, continued)) => {
                    batch.record.tablets.extend(accept(reply, &mut tablets)?);
                    for (tablet, (replaced, version)) in
                        continued.iter().filter_map(|id| batch.predecessors.get_key_value(id))
                    {
                        batch.record.continue_tablet(*tablet, *replaced, *version);
                    }
                }
                Err(error) => {
                    tablets.iter_mut().for_each(|tablet| tablet.failed(&error, false));
                    failed.insert(backend, error);
                }
            }
            wanted.extend(tablets);
        }
    }
    Ok(())
}

fn wanted(context: &Context, state: &State, batch: &Batch) -> Vec<Wanted> {
    let alive: BTreeSet<&BackendId> =
        state.backends.keys().filter(|backend| context.backends.alive(**backend)).collect();
    let mut all = Vec::new();
    for (span, tablet) in batch.spans.values().flat_map(|span| span.tablets.iter().map(move |tablet| (span, tablet))) {
        let whole = span.is_whole && !batch.present.contains(&tablet.id.0);
        if !whole && span.first == span.last {
            continue;
        }
        let mut replicas = tablet.replicas.clone();
        if span.is_erased {
            let others = state.backends.keys().filter(|backend| !tablet.replicas.contains(backend));
            // A backend that has not reported since this leader began may have it too.
            let has_moved = tablet.replicas.iter().any(|backend| !state.backends.contains_key(backend));
            replicas.extend(
                others.filter(|backend| has_moved || context.backends.tablet_stat(tablet.id, **backend).is_some()),
            );
        }
        let is_down = |backend: &&BackendId| state.backends.contains_key(backend) && !alive.contains(backend);
        let error = match replicas.iter().find(is_down) {
            Some(down) => Error::unavailable(format!(
                "tablet {} needs backend {down}, which is down; see SHOW BACKENDS",
                tablet.id
            )),
            None => Error::conflict(format!("tablet {} has no replica", tablet.id)),
        };
        all.push(Wanted {
            span: v1::TabletSpan { tablet_id: tablet.id.0, first: span.first, last: span.last, whole },
            replicas: replicas.into_iter().rev().filter(|backend| alive.contains(backend)).collect(),
            error,
        });
    }
    all
}

/// Returns the uploaded records, and leaves the failed ones in `tablets`.
fn accept(reply: v1::VersionsArchived, tablets: &mut Vec<Wanted>) -> Result<Vec<TabletRecord>> {
    let failure =
        |failure: v1::TabletFailure| (failure.tablet_id, status::from_wire(&failure.error.unwrap_or_default()));
    let failures: BTreeMap<u64, Error> = reply.failures.into_iter().map(failure).collect();
    tablets.retain_mut(|tablet| {
        let Some(error) = failures.get(&tablet.span.tablet_id) else { return false };
        tablet.failed(error, matches!(error.kind(), ErrorKind::Conflict | ErrorKind::NotFound | ErrorKind::Corrupt));
        true
    });
    let decode =
        |record| TabletRecord::decode(record).map_err(|error| Error::bug(format!("an archived tablet: {error}")));
    reply.records.into_iter().map(decode).collect()
}

/// Also returns the tablets whose records continue their predecessors.
async fn request(
    context: &Context,
    state: &State,
    repository: &Repository,
    batch: &Batch,
    backend: BackendId,
    tablets: Vec<v1::TabletSpan>,
) -> Result<(v1::VersionsArchived, Vec<u64>)> {
    let found = &state.backends[&backend];
    let storage = context.backends.storage_spec(state, repository, &found.host, backend.0)?;
    let work = v1::ArchiveVersions {
        storage: Some(v1::StorageSpec { task_id: "archive".to_owned(), ..storage }),
        repository: repository.remote_name.clone(),
        segment: batch.record.segment.id.to_string(),
        tablets,
    };
    let mut request = v1::ArchiveContinued::default();
    let archived = |span: &v1::TabletSpan| Some((span.tablet_id, batch.predecessors.get(&span.tablet_id)?.1));
    request.archived_versions.extend(work.tablets.iter().filter_map(archived));
    let call = async |channel: tonic::transport::Channel| {
        if !request.archived_versions.is_empty() {
            request.work = Some(work.clone());
            let mut client = ContinuationsClient::new(channel.clone()).max_decoding_message_size(MAX_FILE_LIST_BYTES);
            match client.archive(request).await.map(tonic::Response::into_inner) {
                // A backend of release 0.3.0 uploads the whole tablets.
                Err(status) if status.code() == tonic::Code::Unimplemented => {}
                reply => return reply.map(|reply| (reply.archived.unwrap_or_default(), reply.continued)),
            }
        }
        let reply = VersionsClient::new(channel).max_decoding_message_size(MAX_FILE_LIST_BYTES).archive(work).await?;
        Ok((reply.into_inner(), Vec::new()))
    };
    context.backends.call(found, call).await
}
