//! Reads one segment for a survey: its first and last records, or all of them.

use super::model::{DamageAfter, Load, Read, Surveyed};
use crate::archive::segment::unless_outage;
use crate::format::record::Record;
use crate::repository::Repository;
use coffer_stdx::Result;
use coffer_stdx::time::Lag;
use futures::StreamExt;
use std::collections::BTreeMap;

/// A file takes at least this much of a record, because its hash cannot be compressed.
const BYTES_PER_ITEM: u64 = 24;

impl Repository {
    /// `None` if a PRUNE has deleted the segment.
    pub(super) async fn survey_segment(&self, mut one: Surveyed) -> Result<Option<Surveyed>> {
        let (id, segment) = (one.segment.head.id, &one.segment);
        one.read = Read::Ends;
        // Most segments of an idle database are like this, and need no listing.
        if segment.is_closed && segment.known_last == 0 {
            let (first, damage) = futures::join!(self.read_record(id, 0), self.segment_damage(id));
            if let Ok((record, _)) = unless_outage(first)?
                && damage?.is_none()
            {
                one.lags = lags_in(&record, &one);
                return Ok(Some(one));
            }
        }
        let listed = self.list_small(&self.layout.records(id)).await?;
        let sizes = BTreeMap::from_iter(
            listed.into_iter().filter_map(|object| Some((self.layout.parse_record(id, &object.path)?, object.bytes))),
        );
        // Records after the one that the next segment continues were written by a copy of the cluster.
        let last =
            sizes.keys().next_back().filter(|_| !segment.is_closed).copied().unwrap_or(0).max(segment.known_last);
        let records = (0..=last).take_while(|number| sizes.contains_key(number)).count() as u64;
        (one.records, one.unreadable) =
            (records, (records <= last).then(|| format!("'{}' is missing", self.layout.record(id, records))));
        if records > 1 {
            self.end_of_record(&mut one, 0).await?;
        }
        if let Some(known) = self.segment_damage(id).await?.filter(|known| known.record < one.records) {
            self.end_of_record(&mut one, known.record).await?;
            one.damage = Some(DamageAfter {
                intact_until_ms: self.end_of_records(&mut one, known.record).await?,
                problem: known.problem,
            });
        }
        let end_ms = self.end_of_records(&mut one, records).await?;
        one.times.push(end_ms);
        if one.load.is_estimate {
            one.load.items = one.load.items.max(sizes.range(..records).map(|(_, bytes)| bytes / BYTES_PER_ITEM).sum());
        }
        let is_pruned = one.unreadable.is_some() && !one.is_open && self.was_pruned(id, one.segment.marked_end).await?;
        Ok((!is_pruned).then_some(one))
    }

    /// The time that the readable ones among the first `count` records reach.
    async fn end_of_records(&self, one: &mut Surveyed, count: u64) -> Result<u64> {
        for number in (0..count.min(one.records)).rev() {
            if let Some(end_ms) = self.end_of_record(one, number).await? {
                return Ok(end_ms);
            }
        }
        Ok(one.segment.head.start_ms)
    }

    /// The time that a record reaches. If it is unreadable, the segment ends before it.
    async fn end_of_record(&self, one: &mut Surveyed, number: u64) -> Result<Option<u64>> {
        let read = unless_outage(self.read_record(one.segment.head.id, number).await)?;
        match &read {
            Ok((record, _)) => (one.load, one.lags) = (load_up_to(record), lags_in(record, one)),
            Err(error) => (one.records, one.unreadable) = (number, Some(error.to_string())),
        }
        Ok(read.ok().map(|(record, _)| record.until_ms()))
    }

    /// Completes the survey by reading every record.
    pub(super) async fn scan_segment(&self, one: &mut Surveyed) -> Result<()> {
        (one.read, one.load) = (Read::All, Load::default());
        let Some(last) = one.records.checked_sub(1) else { return Ok(()) };
        let mut records = self.read_records(vec![(one.segment.head.id, last)]);
        (one.records, one.renames) = (0, Vec::new());
        one.times.truncate(1);
        let mut steps = Vec::new();
        while let Some(read) = records.next().await {
            let record = match unless_outage(read)? {
                Ok((record, _)) => record,
                Err(error) => {
                    one.unreadable = Some(error.to_string());
                    break;
                }
            };
            let mut packs = record.tablets.iter().flat_map(|tablet| tablet.files()).flat_map(|file| file.pack_id());
            if let Some(pack) = packs.find(|pack| self.suspect_packs.contains(pack)) {
                let problem = format!("a job could not read '{}'", self.layout.pack(&pack));
                let found = DamageAfter { intact_until_ms: one.last_change_ms(), problem };
                one.damage = one.damage.take().into_iter().chain([found]).min();
            }
            one.records += 1;
            one.renames.extend(renames_in(&record));
            one.times.extend(record.changes.iter().map(|change| change.at_ms));
            one.load.items = one.load.items.saturating_add(record.items());
            steps.extend(record.changes.first().map(|change| (change.at_ms, one.load.items)));
        }
        one.load.steps = steps.into();
        Ok(())
    }
}

pub(super) fn renames_in(record: &Record) -> Vec<(u64, String)> {
    record.changes.iter().filter_map(|change| Some((change.at_ms, change.database.clone()?))).collect()
}

/// Every record repeats the earlier lags. To save memory, only the last segment of a timeline keeps those from before its start.
fn lags_in(record: &Record, one: &Surveyed) -> Box<[Lag]> {
    record
        .lags
        .iter()
        .copied()
        .filter(|lag| !one.segment.is_closed || lag.end_ms >= one.segment.head.start_ms)
        .collect()
}

fn load_up_to(record: &Record) -> Load {
    let earlier = record.earlier_items.unwrap_or(record.items().saturating_mul(record.number.saturating_sub(1)));
    Load {
        items: earlier.saturating_add(record.items()),
        is_estimate: record.earlier_items.is_none() && record.number > 1,
        ..Load::default()
    }
}
