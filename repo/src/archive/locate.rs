//! Finds the state of a database at a time, as a snapshot and a point in the archive.

use super::replay::{Point, Replay};
use super::segment::{Segment, Segments, unless_outage};
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::meta::SnapshotMeta;
use crate::format::summary::SnapshotSummary;
use crate::repository::Repository;
use crate::summary::Listed;
use coffer_stdx::{Error, Result};
use futures::StreamExt;
use std::collections::BTreeMap;

/// The latest state at or before a time that the archive can provide.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Located {
    /// The snapshot to which the changes apply.
    pub base: SnapshotId,
    /// `None` if no record can be applied.
    pub point: Option<Point>,
    /// The time of the state.
    pub at_ms: u64,
    /// Why no later change is included.
    pub ending: Ending,
    /// The definitions at that time.
    pub meta: SnapshotMeta,
    /// The database's name at that time.
    pub database: String,
    /// The database's properties, if they changed after the snapshot.
    pub properties: Option<BTreeMap<String, String>>,
    /// Damage that a verification found in the files of these changes.
    pub known_damage: Option<String>,
}

/// What follows a [`Located`] state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The next change came after the requested time, so the state is exact.
    Exact,
    /// Nothing: the source was idle, or stopped archiving.
    LastRecord,
    /// A gap, and then another timeline that starts at this time.
    Gap(u64),
    /// A record that cannot be read, and why.
    Damage(String),
}

impl Repository {
    /// Looks for the state at `until_ms` of the database that `newest`, its last snapshot by then, was taken of. `all`
    /// lists the repository. `None` if its archive had not begun by that time.
    pub async fn locate(&self, all: &[Listed], newest: &SnapshotSummary, until_ms: u64) -> Result<Option<Located>> {
        let mut segments = self.segments().await?;
        self.check_segment_readable(&segments, &newest.id).await?;
        segments.readable.retain(|segment| segment.head.source() == (&newest.cluster_id, newest.database_id));
        let is_intact: BTreeMap<&SnapshotId, bool> =
            all.iter().filter_map(|one| Some((&one.summary.as_ref()?.id, one.health.damage().is_none()))).collect();
        let usable = segments.reachable(|segment| is_intact.contains_key(&segment.head.snapshot));
        let fits = |segment: &Segment| usable.contains(&segment.head.id) && segment.head.start_ms <= until_ms;
        let Some(at) = segments.readable.iter().rposition(fits) else {
            let orphan = segments.readable.iter().rfind(|segment| segment.head.start_ms <= until_ms);
            return Ok(orphan.map(|orphan| without_base(orphan, newest)));
        };

        let last = &segments.readable[at];
        let mut chain = timeline(&segments.readable[..at], last, self.last_record(last).await?);
        let base = (0..chain.len()).max_by_key(|at| is_intact.get(&chain[*at].0.head.snapshot)).unwrap_or(0);
        let (base, chain) =
            (chain[base].0, chain.drain(base..).map(|(segment, last)| (segment.head.id, last)).collect());
        let mut located = self.replay_until(base, chain, until_ms).await?;
        if located.ending == Ending::LastRecord {
            let later = &segments.readable[at + 1..];
            if later.iter().any(|next| next.previous == located.point.map(|point| point.record)) {
                located.ending = Ending::Exact;
            } else if let Some(next) = later.first() {
                located.ending = Ending::Gap(next.head.start_ms);
            }
        }
        Ok(Some(located))
    }

    async fn check_segment_readable(&self, segments: &Segments, snapshot: &SnapshotId) -> Result<()> {
        if segments.unreadable.is_empty() {
            return Ok(());
        }
        let id = self.read_info(snapshot).await?.pack_prefix.parse()?;
        if !segments.unreadable.contains(&id) || self.is_expired(id).await? {
            return Ok(());
        }
        Err(Error::corrupt(format!(
            "the changes after snapshot {snapshot} cannot be restored: no record in '{}' is readable. RESTORE SNAPSHOT \
             restores it without them",
            self.layout.segment(id)
        )))
    }

    async fn replay_until(&self, base: &Segment, chain: Vec<(PackPrefix, u64)>, until_ms: u64) -> Result<Located> {
        let info = self.read_info(&base.head.snapshot).await?;
        if !info.belongs_to(&base.head.id) {
            let id = &base.head.snapshot;
            return Err(Error::conflict(format!(
                "snapshot {id} is not the one that the archive continues; use RESTORE SNAPSHOT"
            )));
        }
        let (mut replay, mut ending) = (Replay::new(self.read_meta(&info).await?), Ending::LastRecord);
        let mut records = self.read_records(chain.clone());
        while ending == Ending::LastRecord
            && let Some(read) = records.next().await
        {
            match unless_outage(read)? {
                Ok((record, link)) => ending = if replay.add(record, link, until_ms)? { Ending::Exact } else { ending },
                Err(damage) => ending = Ending::Damage(damage.to_string()),
            }
        }
        drop(records);
        // An unmounted file system would look like the end of the archive.
        self.check_there().await?;
        let mut known_damage = None;
        for (id, last) in chain {
            let last =
                replay.point.filter(|point| point.record.segment == id).map_or(last, |point| point.record.number);
            known_damage = known_damage.or(self.segment_damage(id).await?.filter(|damage| damage.record <= last));
        }
        Ok(Located {
            base: base.head.snapshot.clone(),
            point: replay.point,
            at_ms: replay.point.map_or(base.head.start_ms, |point| point.at_ms),
            ending,
            meta: replay.meta(),
            database: replay.database.unwrap_or(info.database),
            properties: replay.properties,
            known_damage: known_damage.map(|damage| damage.problem),
        })
    }
}

/// The result when no snapshot leads to `orphan`: the archive has nothing newer than `newest`.
fn without_base(orphan: &Segment, newest: &SnapshotSummary) -> Located {
    Located {
        base: newest.id.clone(),
        point: None,
        at_ms: orphan.head.start_ms.min(newest.backup_time_ms.saturating_sub(1)),
        ending: Ending::Damage(format!("its snapshot {} was dropped or is unfinished", orphan.head.snapshot)),
        meta: Replay::default().meta(),
        database: newest.database.clone(),
        properties: None,
        known_damage: None,
    }
}

/// The segments that lead to `last`, oldest first, each with the number of its last record.
fn timeline<'a>(earlier: &'a [Segment], last: &'a Segment, last_record: u64) -> Vec<(&'a Segment, u64)> {
    let (mut chain, mut wanted) = (vec![(last, last_record)], last.previous);
    for segment in earlier.iter().rev() {
        if let Some(link) = wanted.filter(|link| link.segment == segment.head.id) {
            chain.push((segment, link.number));
            wanted = segment.previous;
        }
    }
    chain.reverse();
    chain
}
