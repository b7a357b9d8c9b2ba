//! Reads the tablets of a manifest part, or of a point in the archive.

mod digests;
mod origins;

use super::replay::{Point, Replay};
use crate::format::info::SnapshotInfo;
use crate::format::layout::SnapshotId;
use crate::format::manifest::TabletRecord;
use crate::format::manifest_reader::ManifestReader;
use crate::format::record::Record;
use crate::repository::Repository;
use coffer_stdx::{Error, Result};
use futures::future::try_join_all;
use futures::{FutureExt, TryStreamExt};
use prost::Message;
use std::collections::{BTreeSet, HashSet, VecDeque};

/// Layered parts that are read at once. Each has about 2 MiB.
const READ_AHEAD: usize = 16;

/// Yields manifest records. They can be trusted only once the end has been reached.
pub struct TabletReader<'a> {
    repository: &'a Repository,
    snapshot: &'a SnapshotId,
    open: VecDeque<ManifestReader>,
    /// The parts still to open.
    parts: VecDeque<String>,
    /// `None` for all tablets.
    wanted: Option<&'a HashSet<u64>>,
    replay: Option<Replay>,
    /// Tablets that are in no part.
    others: Vec<TabletRecord>,
}

impl Repository {
    /// Reads the manifest part `name`. If `name` is a [`Point`], reads all tablets of the snapshot as they were then.
    pub async fn tablets<'a>(&'a self, snapshot: &'a SnapshotId, name: &str) -> Result<TabletReader<'a>> {
        if let Some(point) = Point::parse(name) {
            return TabletReader::at(self, snapshot, point).boxed().await;
        }
        let (open, parts) = (VecDeque::new(), [name.to_owned()].into());
        Ok(TabletReader { repository: self, snapshot, open, parts, wanted: None, replay: None, others: Vec::new() })
    }
}

impl<'a> TabletReader<'a> {
    async fn at(repository: &'a Repository, snapshot: &'a SnapshotId, point: Point) -> Result<TabletReader<'a>> {
        let info = repository.read_info(snapshot).await?;
        let changed =
            || Error::corrupt(format!("the archive after snapshot {snapshot} was changed during the restore"));
        let mut replay = Replay::new(repository.read_meta(&info).await?);
        if let Some(records) =
            repository.summary_cache.as_ref().and_then(|cache| cache.replayed(snapshot, point.record))
        {
            for bytes in records.iter() {
                let (record, link) = Record::decode(bytes, "a cached record")?;
                replay.add(record, link, point.at_ms)?;
                tokio::task::consume_budget().await;
            }
        } else {
            let mut chain = vec![(point.record.segment, point.record.number)];
            while !info.belongs_to(&chain[0].0) {
                let previous = repository.read_record(chain[0].0, 0).await?.0.previous;
                let link =
                    previous.filter(|link| chain.iter().all(|(id, _)| *id != link.segment)).ok_or_else(changed)?;
                chain.insert(0, (link.segment, link.number));
            }
            let mut records = repository.read_records(chain);
            while let Some((record, link)) = records.try_next().await? {
                replay.add(record, link, point.at_ms)?;
            }
        }
        if replay.point != Some(point) {
            return Err(changed());
        }
        Ok(TabletReader::replaying(repository, snapshot, info, replay))
    }

    fn replaying(repository: &'a Repository, snapshot: &'a SnapshotId, info: SnapshotInfo, replay: Replay) -> Self {
        let partitions = info.tables.iter().flat_map(|table| &table.partitions);
        let listed: BTreeSet<u64> =
            partitions.filter(|partition| partition.version > 1).map(|partition| partition.id).collect();
        let others = replay.other_tablets(|partition| listed.contains(&partition));
        let parts = info.manifests.into_iter().map(|part| part.name).collect();
        TabletReader { repository, snapshot, open: VecDeque::new(), parts, wanted: None, replay: Some(replay), others }
    }

    /// Yields only these tablets, which is much faster if they are few.
    #[must_use]
    pub fn only(mut self, tablets: &'a HashSet<u64>) -> Self {
        self.others.retain(|tablet| tablets.contains(&tablet.tablet_id));
        TabletReader { wanted: Some(tablets), ..self }
    }

    /// The next tablet, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<TabletRecord>> {
        while let Some(tablet) = self.next_stored().await? {
            let Some(replay) = &mut self.replay else { return Ok(Some(tablet)) };
            if let Some(advanced) = replay.advance_stored(tablet)?
                && self.wanted.is_none_or(|wanted| wanted.contains(&advanced.tablet_id))
            {
                return Ok(Some(advanced));
            }
        }
        while let Some((replay, tablet)) = self.replay.as_mut().zip(self.others.pop()) {
            if let Some(advanced) = replay.advance_other(tablet)? {
                return Ok(Some(advanced));
            }
        }
        Ok(None)
    }

    /// Like [`TabletReader::next`], with the tablet's id and its encoded record.
    pub async fn next_encoded(&mut self) -> Result<Option<(u64, Vec<u8>)>> {
        Ok(self.next().await?.map(|tablet| (tablet.tablet_id, tablet.encode_to_vec())))
    }

    async fn next_stored(&mut self) -> Result<Option<TabletRecord>> {
        let (wanted, replay) = (self.wanted, self.replay.as_ref());
        let is_needed =
            |id| wanted.is_none_or(|wanted| wanted.contains(&id)) || replay.is_some_and(|replay| replay.is_root(id));
        loop {
            if let Some(part) = self.open.front_mut()
                && let Some(tablet) = part.next_among(is_needed).await?
            {
                return Ok(Some(tablet));
            }
            // Any other part would keep its request open, and with it a broker's memory, until its turn.
            let count = if self.open.pop_front().is_some_and(|part| part.is_layered()) { READ_AHEAD } else { 1 };
            if !self.open.is_empty() {
                continue;
            }
            let names = Vec::from_iter(self.parts.drain(..count.min(self.parts.len())));
            if names.is_empty() {
                return Ok(None);
            }
            let filter = wanted.map(|_| &is_needed as &(dyn Fn(u64) -> bool + Sync));
            let reads =
                names.iter().map(|name| self.repository.manifest_if_needed(self.snapshot, name, filter).boxed());
            self.open.extend(try_join_all(Vec::from_iter(reads)).await?.into_iter().flatten());
        }
    }
}
