//! Records which rows the backends have set aside, and chooses the replicas to read them from.

use super::client::{REQUEST_TIMEOUT, call};
use super::columns::extends;
use crate::backends::{Backends, Replica};
use coffer_fe_meta::catalog::cluster::Backend;
use coffer_fe_meta::catalog::set_aside::TabletCopy;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::command::{Extension, SetAsideChange};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, PartitionId, TabletId};
use coffer_proto::v1::set_aside_rows_client::SetAsideRowsClient;
use coffer_proto::{channel, status, v1};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use coffer_table::{Predicate, Schema};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tonic::transport::Channel;

/// The most copies that are recorded per backend. Others follow once these are resolved.
const MAX_COPIES: usize = 10_000;
/// The most conditions of deletions that a group keeps.
const MAX_CONDITIONS: usize = 20;

fn client(channel: Channel) -> SetAsideRowsClient<Channel> {
    SetAsideRowsClient::new(channel).max_decoding_message_size(channel::MAX_MESSAGE_BYTES)
}

/// Brings the record of a backend's set-aside rows up to date, unless it is down.
pub async fn refresh(meta: &Meta, backends: &Backends, backend: &Backend) -> Result<()> {
    if !backends.alive(backend.id) {
        return Ok(());
    }
    let mut moved = meta.view(|state| unlisted(state, backend.id));
    moved.retain(|tablet| backends.replica(*tablet, backend.id) == Replica::Missing);
    record(meta, backend.id, &backend.address(), moved).await
}

fn unlisted(state: &State, backend: BackendId) -> BTreeSet<TabletId> {
    state.extensions().lost.set_aside.unlisted.get(&backend).cloned().unwrap_or_default()
}

/// `moved` are returned replicas that the backend no longer serves.
pub(super) async fn record(
    meta: &Meta,
    backend: BackendId,
    address: &str,
    mut moved: BTreeSet<TabletId>,
) -> Result<()> {
    let mut client = client(channel::connect(address)?);
    let listing = async {
        match client.list(v1::ListSetAside::default()).await {
            // A backend of an earlier release is asked again later.
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
            answer => answer?.into_inner().try_collect::<Vec<_>>().await.map(Some),
        }
    };
    let Some(parts) = call(&format!("backend {address}"), REQUEST_TIMEOUT, listing).await? else { return Ok(()) };
    let state = meta.view(State::clone);
    let (listed, awaited) = (Vec::from_iter(parts.iter().flat_map(|part| &part.copies)), unlisted(&state, backend));
    let is_partial = parts.iter().any(|part| part.is_partial);
    // A returned replica may be among the copies that cannot be read.
    moved.retain(|_| !is_partial);
    moved.extend(listed.iter().map(|one| TabletId(one.tablet_id)).filter(|tablet| awaited.contains(tablet)));
    if let Some(change) = change(&state, backend, &listed, is_partial, moved) {
        meta.propose(Extension::SetAside(change).at(now_ms())).await?;
    }
    Ok(())
}

/// `None` if the record is up to date. A partial listing keeps the recorded copies that it lacks.
fn change(
    state: &State,
    backend: BackendId,
    listed: &[&v1::SetAsideCopy],
    is_partial: bool,
    moved: BTreeSet<TabletId>,
) -> Option<SetAsideChange> {
    let recorded = state.extensions().lost.set_aside.tables.values().flat_map(|table| &table.copies);
    let recorded = BTreeSet::from_iter(recorded.filter(|copy| copy.backend == backend));
    let places = BTreeSet::from_iter(listed.iter().map(|one| (one.folder, one.tablet_id)));
    let unseen = recorded.iter().copied().filter(|copy| is_partial && !places.contains(&(copy.folder, copy.tablet.0)));
    let all =
        BTreeSet::from_iter(listed.iter().filter_map(|one| unresolved(state, backend, one)).chain(unseen.cloned()));
    // One copy of each table comes first, so that the limit hides no table.
    let mut tables = BTreeSet::new();
    let (first, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|copy| tables.insert(copy.table));
    let copies = Vec::from_iter(first.into_iter().chain(others).take(MAX_COPIES));
    let differs = !moved.is_empty() || BTreeSet::from_iter(&copies) != recorded;
    (differs && state.rules >= CLAIMS).then_some(SetAsideChange::Listed { backend, copies, moved })
}

fn unresolved(state: &State, backend: BackendId, listed: &v1::SetAsideCopy) -> Option<TabletCopy> {
    let (lost, mut copy) = (&state.extensions().lost, TabletCopy::new(backend, listed));
    let lineage = state.recovery.lineage(PartitionId(listed.partition_id));
    let shared = lineage.map(|lineage| copy.lineage.shared_with(lineage, copy.version));
    let restored = lost.replaced.get(&copy.tablet).map(|one| one.restored_version.unwrap_or(FIRST_VERSION));
    copy.after_version = shared.into_iter().chain(restored).min().unwrap_or(FIRST_VERSION);
    lost.set_aside.unresolved(&copy)
}

/// Copies whose rows fit into one table.
#[derive(Debug)]
#[non_exhaustive]
pub struct Group {
    pub schema: Schema,
    /// Whether the copies give all their rows, of which the original table may have some.
    pub is_whole: bool,
    /// Whether the set-aside versions also delete rows.
    pub has_deletes: bool,
    /// The conditions by which they do, each with the partitions that it applied to.
    pub deletes: Vec<(Predicate, BTreeSet<PartitionId>)>,
    /// Whether rows were deleted that `deletes` does not account for.
    pub has_unnamed_deletes: bool,
    pub copies: Vec<TabletCopy>,
}

impl Group {
    fn absorb(&mut self, mut other: Group) {
        self.has_deletes |= other.has_deletes;
        self.has_unnamed_deletes |= other.has_unnamed_deletes;
        self.copies.append(&mut other.copies);
        for (predicate, partitions) in other.deletes {
            match self.deletes.iter().position(|(known, _)| *known == predicate) {
                Some(at) => self.deletes[at].1.extend(partitions),
                None if self.deletes.len() < MAX_CONDITIONS => self.deletes.push((predicate, partitions)),
                None => self.has_unnamed_deletes = true,
            }
        }
    }
}

/// Chooses one intact replica for each version in a table's `copies`. Also returns an error for each tablet that has
/// none. `current` is the table's schema, if the catalog has it.
pub async fn choose(
    state: &State,
    backends: &Backends,
    mut copies: Vec<TabletCopy>,
    current: Option<&Schema>,
) -> (Vec<Group>, Vec<Error>) {
    copies.sort_by_key(|copy| (copy.tablet, Reverse(copy.version)));
    let (mut chosen, mut errors) = (Vec::new(), Vec::new());
    let tablets = Vec::from_iter(copies.chunk_by(|left, right| left.tablet == right.tablet));
    for replicas in tablets {
        let (mut taken, mut failure) = (Vec::new(), None);
        for accepts_whole in [false, true] {
            for replica in replicas {
                let Some(copy) = replica.beyond(&taken) else { continue };
                match inspect(state, backends, &copy).await {
                    Ok(one) if one.is_whole && !accepts_whole => {}
                    Ok(one) => {
                        taken.push(copy);
                        chosen.push(one);
                    }
                    Err(error) => failure = Some(error),
                }
            }
        }
        errors.extend(failure.filter(|_| replicas.iter().any(|replica| replica.beyond(&taken).is_some())));
    }
    (merge(chosen, current), errors)
}

/// A tablet's schema lags until its next load, so each copy is read with the newest schema that extends its own.
fn merge(mut chosen: Vec<Group>, current: Option<&Schema>) -> Vec<Group> {
    chosen.sort_by_key(|one| (one.is_whole, Reverse(one.schema.past.changes)));
    let mut groups: Vec<Group> = Vec::new();
    for one in chosen {
        let reads = |schema: &Schema| *schema == one.schema || extends(schema, &one.schema);
        if let Some(group) = groups.iter_mut().find(|group| group.is_whole == one.is_whole && reads(&group.schema)) {
            group.absorb(one);
        } else {
            groups.push(Group { schema: current.filter(|schema| reads(schema)).unwrap_or(&one.schema).clone(), ..one });
        }
    }
    groups
}

fn request<'a>(state: &'a State, copy: &TabletCopy) -> Result<(&'a Backend, v1::ReadSetAside)> {
    let mut request = v1::ReadSetAside::default();
    (request.tablet_id, request.folder) = (copy.tablet.0, copy.folder);
    (request.version, request.after_version) = (copy.version, copy.after_version);
    let gone = || Error::not_found(format!("backend {} was dropped", copy.backend));
    Ok((state.backends.get(&copy.backend).ok_or_else(gone)?, request))
}

async fn inspect(state: &State, backends: &Backends, copy: &TabletCopy) -> Result<Group> {
    let (backend, request) = request(state, copy)?;
    let found = backends.call(backend, async |channel| client(channel).inspect(request).await).await?.into_inner();
    let schema = serde_json::from_str(&found.schema).map_err(|error| Error::invalid(format!("schema: {error}")))?;
    let has_unknown_start =
        state.extensions().lost.replaced.get(&copy.tablet).is_some_and(|one| one.restored_version.is_none());
    let deletes = found.delete_conditions.iter().map(|json| {
        let predicate = serde_json::from_str(json).map_err(|error| Error::invalid(format!("condition: {error}")))?;
        Ok((predicate, BTreeSet::from([PartitionId(found.partition_id)])))
    });
    Ok(Group {
        schema,
        deletes: deletes.collect::<Result<_>>()?,
        has_unnamed_deletes: found.has_deletes && !found.names_all_deletes,
        is_whole: found.is_whole || has_unknown_start || state.extensions().lost.set_aside.overlaps_resolved(copy),
        has_deletes: found.has_deletes,
        copies: vec![copy.clone()],
    })
}

/// The rows of one copy of a [`Group`] with this `schema`.
pub async fn read(
    state: &State,
    backends: &Backends,
    copy: &TabletCopy,
    schema: &Schema,
) -> Result<BoxStream<'static, Result<v1::SetAsideBatch>>> {
    let (backend, mut request) = request(state, copy)?;
    request.schema = serde_json::to_string(schema).map_err(|error| Error::bug(format!("schema: {error}")))?;
    let batches = backends.call(backend, async |channel| client(channel).read(request).await).await?.into_inner();
    let peer = format!("backend {}", backend.address());
    Ok(batches.map_err(move |error| status::from_status(&error, &peer)).boxed())
}
