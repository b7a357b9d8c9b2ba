//! Finds the newest recovery point that has each lost tablet.

use crate::context::Context;
use crate::repository::findings::Findings;
use crate::repository::points::{Listing, READ_TIMEOUT};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_cluster::segments;
use coffer_fe_meta::catalog::archive::OpenSegment;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::{Partition, Table, Tablet};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, TabletId};
use coffer_repo::archive::{Link, Located};
use coffer_repo::layout::timestamp_text;
use coffer_repo::points::{DatabasePoints, RecoveryPoint};
use coffer_repo::{SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A record may be in the repository shortly before the metadata knows it.
const RECORD_WAIT: Duration = Duration::from_secs(3);

pub(super) type Lost<'a> = (&'a Table, &'a Partition, &'a Tablet);

/// A recovery point, and the lost tablets for which it is the newest.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) snapshot: SnapshotId,
    /// The names under which [`coffer_repo::Repository::tablets`] reads the point.
    pub(super) manifests: Vec<String>,
    pub(super) at_ms: u64,
    /// The partitions that this cluster's records show it to have stored, so that equal versions have equal rows.
    pub(super) own: BTreeSet<u64>,
    /// The version that it has of each tablet; `None` if the tablet is newer than the point.
    pub(super) versions: BTreeMap<TabletId, Option<u64>>,
    /// The ids under which it has the tablets that were rolled back after it.
    pub(super) former_ids: BTreeMap<TabletId, TabletId>,
}

impl Source {
    /// Stands in for a recovery point in a job that only empties tablets, and so reads nothing.
    pub(super) fn none(now_ms: u64) -> Result<Source> {
        let snapshot = SnapshotId::new("no_backup", &timestamp_text(now_ms))?;
        let (manifests, at_ms, own, versions, former_ids) = Default::default();
        Ok(Source { snapshot, manifests, at_ms, own, versions, former_ids })
    }

    pub(super) fn stored_id(&self, tablet: TabletId) -> TabletId {
        self.former_ids.get(&tablet).copied().unwrap_or(tablet)
    }
}

/// What a repository has of some lost tablets.
#[derive(Default)]
pub(super) struct Searched {
    /// The points to restore from, newest first.
    pub(super) sources: Vec<Source>,
    /// The database's points, with the damage that the search has found.
    pub(super) points: DatabasePoints,
    /// The tablets that a snapshot has with a version which a metadata recovery abandoned.
    pub(super) abandoned: BTreeMap<TabletId, SnapshotId>,
}

/// Damaged points are passed over, and newly found damage is recorded. Only an exhaustive search goes on behind a whole
/// point that lacks a tablet, which may have been in the recycle bin at that time.
pub(super) async fn sources(
    context: &Context,
    listing: &Listing,
    database: &Database,
    lost: &[Lost<'_>],
    is_exhaustive: bool,
) -> Result<Searched> {
    let Some(points) = listing.points.database(&listing.state.cluster_id, database.id.0) else {
        return Ok(Searched::default());
    };
    let (mut searched, mut findings) =
        (Searched { points: points.clone(), ..Searched::default() }, Findings::default());
    let searching = search(context, listing, &mut searched, lost.to_vec(), is_exhaustive, &mut findings);
    let outcome = within_more("the repository", READ_TIMEOUT, searching.boxed()).await;
    findings.add_replay(&listing.state, listing.repository.id, searched.points.clone());
    listing.record(context, findings).await.and(outcome).map(|()| searched)
}

async fn search(
    context: &Context,
    listing: &Listing,
    searched: &mut Searched,
    mut left: Vec<Lost<'_>>,
    is_exhaustive: bool,
    findings: &mut Findings,
) -> Result<()> {
    let (Searched { sources: found, points, abandoned }, open, mut tried) = (searched, &listing.open, BTreeSet::new());
    let key = |point: &RecoveryPoint| (point.start_ms, point.end_ms, point.is_range(), point.snapshot.clone());
    while !left.is_empty() {
        let may_have = |point: &RecoveryPoint| {
            left.iter().any(|(table, partition, _)| !point.lost.has(&table.name, &partition.name))
        };
        let accepts = |point: &RecoveryPoint| point.damage.is_none() && may_have(point) && !tried.contains(&key(point));
        let Some((point, located)) = open.best_state(points, u64::MAX, &accepts).await? else { break };
        let db = DbId(point.database_id);
        let info = open.read_info(located.as_ref().map_or(&point.snapshot, |located| &located.base)).await?;
        let (meta, archived) = match located {
            Some(Located { meta, point: Some(archived), .. }) => (meta, Some(archived)),
            _ => (findings.read_meta(open, &info).await?, None),
        };
        let former_ids = former_ids(&listing.state, &meta, &left);
        let versions = take_matches(&meta, !point.partial && !is_exhaustive, &former_ids, &mut left);
        let stored =
            BTreeSet::from_iter(meta.tables.iter().flat_map(|table| &table.partitions).flat_map(|one| &one.tablets));
        for (.., tablet) in left.iter().filter(|(.., tablet)| stored.contains(&tablet.id.0)) {
            abandoned.entry(tablet.id).or_insert_with(|| point.snapshot.clone());
        }
        if !versions.is_empty() {
            let has_changes = match archived {
                Some(archived) => has_written(context, db, archived.record).await,
                None => false,
            };
            let is_taken = context.meta.view(|state| has_taken(state, db, &info));
            let taken: BTreeSet<_> =
                info.tables.iter().flat_map(|table| &table.partitions).map(|one| (one.id, one.version)).collect();
            let partitions = meta.tables.iter().flat_map(|table| &table.partitions);
            let own = partitions
                .filter(|one| has_changes || is_taken && taken.contains(&(one.id, one.visible_version)))
                .map(|one| one.id)
                .collect();
            let manifests = archived.map_or_else(
                || info.manifests.iter().map(|part| part.name.clone()).collect(),
                |one| vec![one.to_string()],
            );
            found.push(Source { snapshot: info.id()?, manifests, at_ms: point.end_ms, own, versions, former_ids });
        }
        tried.insert(key(&point));
    }
    Ok(())
}

/// A rollback gives a tablet a new id. Maps each lost tablet that was rolled back after the recovery point `meta` to the id
/// under which that point has it. Pure.
fn former_ids(state: &State, meta: &SnapshotMeta, lost: &[Lost<'_>]) -> BTreeMap<TabletId, TabletId> {
    let partitions: BTreeMap<u64, _> =
        meta.tables.iter().flat_map(|table| &table.partitions).map(|one| (one.id, one)).collect();
    let former = |(_, partition, tablet): &Lost<'_>| {
        let bucket = partition.tablets.iter().position(|other| other.id == tablet.id)?;
        let stored = TabletId(*partitions.get(&partition.id.0)?.tablets.get(bucket)?);
        state.extensions().lost.replaced.contains_key(&stored).then_some((tablet.id, stored))
    };
    lost.iter().filter_map(former).collect()
}

/// Removes from `left` the tablets that `meta` has, and those that a whole point lacks. Pure.
fn take_matches(
    meta: &SnapshotMeta,
    is_whole: bool,
    former_ids: &BTreeMap<TabletId, TabletId>,
    left: &mut Vec<Lost<'_>>,
) -> BTreeMap<TabletId, Option<u64>> {
    let partitions: BTreeMap<u64, _> =
        meta.tables.iter().flat_map(|table| &table.partitions).map(|one| (one.id, one)).collect();
    let mut versions = BTreeMap::new();
    left.retain(|(_, partition, tablet)| {
        let version = partitions
            .get(&partition.id.0)
            .filter(|stored| stored.tablets.contains(&tablet.id.0) || former_ids.contains_key(&tablet.id))
            .map(|stored| stored.visible_version);
        // A later version comes from a history that a recovery of the metadata has abandoned.
        let is_settled = version.map_or(is_whole, |version| version <= partition.visible_version);
        versions.extend(is_settled.then_some((tablet.id, version)));
        !is_settled
    });
    versions
}

fn has_taken(state: &State, db: DbId, info: &SnapshotInfo) -> bool {
    let mut backups = state.repositories.values().flat_map(|one| state.past_backups(db, one));
    backups.any(|past| past.same_lineage && past.pack_prefix == info.pack_prefix && past.timestamp == info.timestamp)
}

/// Whether `link` belongs to a segment that this cluster is writing. Its record would differ if another had written it.
async fn has_written(context: &Context, db: DbId, link: Link) -> bool {
    let lasts = |state: &State| {
        let written =
            state.history.archives().filter(|(of, ..)| *of == db).filter_map(|(.., archive)| archive.segment.as_ref());
        let copied =
            state.extensions().schedule_copies.values().filter_map(|copies| copies.archives.get(&db)?.copied.as_ref());
        let known: Vec<&OpenSegment> =
            written.chain(copied).chain(state.extensions().lost.broken_archives.get(&db)).collect();
        Vec::from_iter(
            known
                .into_iter()
                .filter_map(|open| segments::last_record(open).ok())
                .filter(|last| last.segment == link.segment),
        )
    };
    let reaches =
        |state: &State| lasts(state).iter().any(|last| *last == link || last.number > link.number).then_some(());
    !context.meta.view(lasts).is_empty() && tokio::time::timeout(RECORD_WAIT, context.until(reaches)).await.is_ok()
}
