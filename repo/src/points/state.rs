//! Reads the state of a database at a time, from its best recovery point.

use super::database::DatabasePoints;
use super::model::{Leg, RecoveryPoint};
use crate::archive::replay::Replay;
use crate::archive::segment::{Damage, unless_outage};
use crate::archive::{Ending, Located};
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::repository::Repository;
use crate::repository::summary_cache::{MAX_REPLAYED_BYTES, SMALL_BYTES};
use crate::verdict::is_damage;
use bytes::Bytes;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Repository {
    /// The best point for `until_ms` that `accepts` takes and, if it is a range, the state at that time. A record that
    /// proves unreadable is added to what `database` knows, and the choice is made again.
    pub async fn best_state(
        &self,
        database: &mut DatabasePoints,
        until_ms: u64,
        accepts: &(dyn Fn(&RecoveryPoint) -> bool + Sync),
    ) -> Result<Option<(RecoveryPoint, Option<Located>)>> {
        loop {
            let best = RecoveryPoint::ranked(database.points(), until_ms).into_iter().find(|point| accepts(point));
            let Some(point) = best.cloned() else { return Ok(None) };
            let Some(leg) = point.legs.iter().rfind(|leg| leg.start_ms <= until_ms).copied() else {
                if !point.contains(until_ms) {
                    self.check_segment_readable(database, &point.snapshot).await?;
                }
                return Ok(Some((point, None)));
            };
            if let Some(located) = self.replay(database, &point, leg, until_ms).await? {
                return Ok(Some((point, Some(located))));
            }
            Box::pin(self.survey_rest(Arc::make_mut(&mut database.segments))).await?;
            database.compute();
        }
    }

    /// Reads each unreadable record of `database` again. It counts as discovered damage unless it has arrived, has been
    /// pruned, is of a newer format or is already recorded.
    pub async fn confirm_lost_records(&self, database: &mut DatabasePoints) -> Result<()> {
        let ends = database.shortened_segments().map(|one| (one.segment.head.id, one.records, one.segment.marked_end));
        for (id, record, marked_end) in Vec::from_iter(ends) {
            if self.segment_damage(id).await?.is_some() {
                continue;
            }
            let problem = match unless_outage(self.read_record(id, record).await)? {
                Err(error) if error.kind() != ErrorKind::NotSupported => error.to_string(),
                _ => continue,
            };
            if !self.was_pruned(id, marked_end).await? {
                database.discovered.push((id, Damage { record, problem, ..Damage::default() }));
            }
        }
        Ok(())
    }

    /// Stores the damage that [`Repository::best_state`] found, so that every listing shows it.
    pub async fn record_discovered_damage(&self, database: &DatabasePoints) -> Result<()> {
        for (id, problem) in &database.unreadable_bases {
            self.record_metadata_damage(id, problem).await?;
        }
        let segments = Vec::from_iter(database.discovered.iter().map(|(id, _)| *id));
        if !segments.is_empty() {
            self.record_segments(&segments, &BTreeSet::new()).await?;
        }
        for (id, found) in &database.discovered {
            let known = self.segment_damage(*id).await?;
            if known.as_ref().is_none_or(|known| found.record < known.record) {
                self.set_segment_damage(*id, Some(&Damage { packs: known.unwrap_or_default().packs, ..found.clone() }))
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn check_segment_readable(&self, database: &DatabasePoints, snapshot: &SnapshotId) -> Result<()> {
        if database.nameless.is_empty() {
            return Ok(());
        }
        let id = self.read_info(snapshot).await?.pack_prefix.parse()?;
        if !database.nameless.contains(&id) || self.is_expired(id).await? {
            return Ok(());
        }
        Err(Error::corrupt(format!(
            "the changes after snapshot {snapshot} cannot be restored: no record in '{}' is readable. RESTORE SNAPSHOT \
             restores it without them",
            self.layout.segment(id)
        )))
    }

    /// `None` if the snapshot or a record proves unreadable; `database` then has new points.
    async fn replay(
        &self,
        database: &mut DatabasePoints,
        range: &RecoveryPoint,
        leg: Leg,
        until_ms: u64,
    ) -> Result<Option<Located>> {
        let (base, chain) = route(database, leg)?;
        let read = match self.read_info(&base).await {
            Ok(info) if !info.belongs_to(&leg.base) => {
                return Err(Error::conflict(format!(
                    "snapshot {base} is not the one that the archive continues; use RESTORE SNAPSHOT"
                )));
            }
            Ok(info) => self.read_meta(&info).await.map(|meta| (info, meta)),
            // The listing may have taken the info from the cache.
            Err(error) if error.kind() == ErrorKind::Corrupt => Err(error),
            Err(error) => return Err(error),
        };
        let (info, meta) = match read {
            Err(error) if is_damage(&error) && !database.unreadable_bases.contains_key(&base) => {
                self.check_snapshot_there(&base).await?;
                database.add_unreadable_snapshot(base, error.message());
                return Ok(None);
            }
            read => read?,
        };
        let mut replay = Replay::new(meta);
        let (mut records, mut used) = (self.read_stored_records(chain.clone()), Used::default());
        'chain: for (id, last) in chain {
            for number in 0..=last {
                let read = records.next().await.ok_or_else(|| Error::bug("a replay ran out of records"))?;
                match unless_outage(read)? {
                    Ok((record, link, bytes)) => {
                        let has_later = replay.add(record, link, until_ms.min(range.end_ms))?;
                        if replay.point.is_some_and(|point| point.record == link) {
                            used.add(&bytes);
                        }
                        if has_later {
                            break 'chain;
                        }
                    }
                    Err(error) => {
                        drop(records);
                        self.check_there().await?;
                        cut(database, id, number, replay.point.map_or(0, |point| point.at_ms), &error);
                        return Ok(None);
                    }
                }
            }
        }
        if let Some((cache, point)) = self.summary_cache.as_ref().zip(replay.point).filter(|_| used.fits()) {
            cache.record_replayed(base.clone(), point.record, used.records);
        }
        let first = database.segments.iter().map(|one| &one.segment.head).find(|head| head.id == leg.base);
        let base_ms = first.map_or(0, |head| head.start_ms).min(range.end_ms).max(range.start_ms);
        Ok(Some(Located {
            base,
            point: replay.point,
            at_ms: replay.point.map_or(base_ms, |point| point.at_ms),
            ending: range.ending.clone().filter(|_| range.end_ms <= until_ms).unwrap_or(Ending::Exact),
            meta: replay.meta(),
            database: replay.database.unwrap_or(info.database),
            properties: replay.properties,
            known_damage: range.damage.clone(),
        }))
    }
}

/// The encoded records of a replay, so that the restore which follows need not read them again.
#[derive(Default)]
struct Used {
    records: Vec<Bytes>,
    bytes: usize,
}

impl Used {
    fn add(&mut self, record: &[u8]) {
        self.bytes += SMALL_BYTES + record.len();
        // A slice would keep its network buffer alive.
        self.records.extend(self.fits().then(|| Bytes::copy_from_slice(record)));
    }

    fn fits(&self) -> bool {
        self.bytes <= MAX_REPLAYED_BYTES
    }
}

/// The snapshot of `leg`, and the segments from there, each with the number of its last record.
pub(super) fn route(database: &DatabasePoints, leg: Leg) -> Result<(SnapshotId, Vec<(PackPrefix, u64)>)> {
    let (mut chain, mut wanted, mut limit) = (Vec::new(), leg.segment, u64::MAX);
    for one in database.segments.iter().rev() {
        if one.segment.head.id != wanted {
            continue;
        }
        chain.extend(one.records.checked_sub(1).map(|last| (wanted, last.min(limit))));
        if wanted == leg.base {
            chain.reverse();
            return Ok((one.segment.head.snapshot.clone(), chain));
        }
        let Some(link) = one.segment.previous() else { break };
        (wanted, limit) = (link.segment, link.number);
    }
    Err(Error::bug("a range does not lead to its snapshot"))
}

/// Ends a segment before record `number`. The records before it reach `reached_ms`.
fn cut(database: &mut DatabasePoints, id: PackPrefix, number: u64, reached_ms: u64, error: &Error) {
    for one in Arc::make_mut(&mut database.segments).iter_mut().filter(|one| one.segment.head.id == id) {
        (one.records, one.unreadable) = (number, Some(error.to_string()));
        let end_ms = reached_ms.max(one.segment.head.start_ms);
        one.times.retain(|ms| *ms < end_ms);
        one.times.push(end_ms);
    }
    // A missing record may have been pruned, which `confirm_lost_records` checks. A newer format is no damage.
    if error.kind() == ErrorKind::Corrupt {
        database.discovered.push((id, Damage { record: number, problem: error.to_string(), ..Damage::default() }));
    }
    database.compute();
}
