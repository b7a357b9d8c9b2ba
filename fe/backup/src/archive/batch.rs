//! Turns the journal entries that an archive lacks into its next record. Pure.

use crate::backup::snapshot::{partition_meta, table_meta, view_meta};
use coffer_fe_cluster::segments;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::history::{Entry, Journal, Previous};
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::migration::stored;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, PartitionId};
use coffer_repo::archive::{Change, Record};
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};

/// A record takes no further change once it has about this many files, DELETEs and definitions.
const RECORD_ITEMS: u64 = 50_000;
/// A change to more tablets ends the timeline, because only a snapshot spreads its manifest over the backends.
const MAX_TABLETS_PER_CHANGE: u64 = 200_000;

#[derive(Debug, Clone)]
pub(super) struct Batch {
    /// Without its tablets, which backends supply.
    pub(super) record: Record,
    pub(super) spans: BTreeMap<PartitionId, Span>,
    /// The tablets of whole partitions whose rows up to [`Span::first`] the segment already has.
    pub(super) present: BTreeSet<u64>,
    /// For a tablet that a standby's pass has brought, the id and version of the one that it replaced.
    pub(super) predecessors: BTreeMap<u64, (u64, u64)>,
}

/// The versions of a partition that a record covers; see `v1::TabletSpan`.
#[derive(Debug, Clone)]
pub(super) struct Span {
    pub(super) tablets: Vec<Tablet>,
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) is_whole: bool,
    /// The partition is in neither the catalog nor the recycle bin, so its replicas may be elsewhere than `tablets` says.
    pub(super) is_erased: bool,
}

/// `None` if the archive is up to date. `Conflict` if its timeline cannot continue.
pub(super) fn next(state: &State, schedule: &Schedule, db: DbId, archive: &Archive) -> Result<Option<Batch>> {
    let previous = archive.segment.as_ref().map(segments::last_record).transpose()?;
    let empty = |anchor| {
        let mut record = Record::after(previous, segments::head(state, schedule, db, anchor)?);
        record.lags = state.history.clock().repository_lags();
        Ok::<_, Error>(Batch {
            record,
            spans: BTreeMap::new(),
            present: BTreeSet::new(),
            predecessors: BTreeMap::new(),
        })
    };
    if let Some(anchor) = archive.due_anchor() {
        return empty(anchor).map(Some);
    }
    let Some((segment, journal)) = archive.segment.as_ref().zip(state.history.journal(db)) else { return Ok(None) };
    let end =
        end_of_batch(journal, segment.position, archive.anchors.front().map_or(u64::MAX, |anchor| anchor.position))?;
    let mut batch = empty(&segment.anchor)?;
    batch.record.earlier_items = (segment.number > 0).then_some(segment.items);
    let mut database =
        state.databases.get(&db).map_or_else(|| Database::new(db, ""), |found| state.finished_part(found));
    for (position, entry) in journal.entries_from(segment.position).rev() {
        if position < end {
            batch.add(entry, &database)?;
        }
        entry.revert(&mut database);
    }
    batch.record.changes.reverse();
    // Replicas may have moved since a partition was dropped.
    for placed in state.all_partitions() {
        if let Some(span) = batch.spans.get_mut(&placed.partition.id) {
            (span.tablets, span.is_erased) = (placed.partition.tablets.clone(), false);
        }
    }
    Ok(Some(batch).filter(|batch| !batch.record.changes.is_empty()))
}

/// A change that brings whole partitions must be the first of its record: their rowsets replace what earlier records
/// say, so they are valid only for restores that include that change.
fn end_of_batch(journal: &Journal, start: u64, limit: u64) -> Result<u64> {
    let (mut end, mut items) = (start, 0);
    for (position, entry) in
        journal.entries_from(start).take_while(|(position, entry)| *position < limit && !entry.drops_database())
    {
        items += entry.tablets + entry.weight();
        if position > start && (entry.brings_rows() || items > RECORD_ITEMS) {
            break;
        }
        if entry.tablets > MAX_TABLETS_PER_CHANGE {
            return Err(Error::conflict(format!("one change affected over {MAX_TABLETS_PER_CHANGE} tablets")));
        }
        end = position + 1;
    }
    Ok(end)
}

impl Batch {
    /// Adds the change that led to `after`. Changes are added newest first.
    fn add(&mut self, entry: &Entry, after: &Database) -> Result<()> {
        let mut change = Change::default();
        (change.at_ms, change.kind, change.label) = (entry.at_ms, entry.author.kind.clone(), entry.label.clone());
        let find = |table, partition| after.tables.get(table)?.partitions.get(partition);
        let unknown = || Error::conflict("the journal of changes does not match the catalog");
        for previous in &entry.previous {
            match previous {
                Previous::Version { table, partition, version } => {
                    let loaded = find(table, partition).ok_or_else(unknown)?;
                    change.versions.insert(partition.0, loaded.visible_version);
                    self.span(loaded).first = *version;
                    if let Some(next) = after.tables[table].next_id() {
                        self.record.next_ids.entry(table.0).or_insert(next);
                    }
                }
                Previous::Table { table, .. } => match after.tables.get(table) {
                    Some(found) => {
                        change.tables.push(table_meta(&Table { partitions: Map::new(), ..found.clone() }));
                        if let Some(next) = found.next_id() {
                            self.record.next_ids.entry(table.0).or_insert(next);
                        }
                    }
                    None => change.dropped.push(table.0),
                },
                Previous::Partition { table, partition, definition } => match find(table, partition) {
                    Some(found) => {
                        change.partitions.push((table.0, partition_meta(found)));
                        match definition {
                            None if found.visible_version > FIRST_VERSION => self.span(found).is_whole = true,
                            Some(old) if old.visible_version != found.visible_version => return Err(unknown()),
                            _ => {}
                        }
                    }
                    None => change.dropped.push(partition.0),
                },
                Previous::View { view, .. } => match after.views.get(view) {
                    Some(found) => change.views.push(view_meta(found)),
                    None => change.dropped.push(view.0),
                },
                Previous::Name(_) => change.database = Some(after.name.clone()),
                Previous::Properties(_) => change.properties = Some(stored(&after.properties)),
                _ => return Err(unknown()),
            }
        }
        self.add_predecessors(entry);
        self.record.changes.push(change);
        Ok(())
    }

    fn add_predecessors(&mut self, entry: &Entry) {
        let successors = BTreeMap::from_iter(entry.predecessors.iter().map(|(new, old)| (old, new)));
        for previous in &entry.previous {
            if let Previous::Partition { definition: Some(old), .. } = previous
                && let Some(span) = successors.get(&old.id).and_then(|new| self.spans.get(new))
            {
                let pairs = span.tablets.iter().zip(&old.tablets);
                self.predecessors.extend(pairs.map(|(new, replaced)| (new.id.0, (replaced.id.0, old.visible_version))));
            }
        }
    }

    fn span(&mut self, partition: &Partition) -> &mut Span {
        let version = partition.visible_version;
        self.spans.entry(partition.id).or_insert_with(|| Span {
            tablets: partition.tablets.clone(),
            first: version,
            last: version,
            is_whole: false,
            is_erased: true,
        })
    }
}
