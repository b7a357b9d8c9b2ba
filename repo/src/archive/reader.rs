//! Reads the tablets of a manifest part, or of a point in the archive.

use super::replay::{Point, Replay};
use crate::format::layout::SnapshotId;
use crate::format::manifest::TabletRecord;
use crate::format::manifest_reader::ManifestReader;
use crate::repository::Repository;
use coffer_stdx::{Error, Result};
use futures::{FutureExt, TryStreamExt};
use prost::Message;
use std::collections::BTreeSet;

/// Yields manifest records. They can be trusted only once the end has been reached.
pub struct TabletReader<'a> {
    repository: &'a Repository,
    snapshot: &'a SnapshotId,
    part: Option<ManifestReader>,
    /// The parts still to read, last first.
    parts: Vec<String>,
    replay: Option<Replay>,
    /// Tablets that are in no part.
    others: Vec<TabletRecord>,
}

impl Repository {
    /// Reads the manifest part `name`. If `name` is a [`Point`], reads all tablets of the snapshot as they were then.
    pub async fn tablets<'a>(&'a self, snapshot: &'a SnapshotId, name: &str) -> Result<TabletReader<'a>> {
        let mut reader = TabletReader {
            repository: self,
            snapshot,
            part: None,
            parts: vec![name.to_owned()],
            replay: None,
            others: Vec::new(),
        };
        if let Some(point) = Point::parse(name) {
            reader.replay_to(point).boxed().await?;
        }
        Ok(reader)
    }
}

impl TabletReader<'_> {
    async fn replay_to(&mut self, point: Point) -> Result<()> {
        let repository = self.repository;
        let info = repository.read_info(self.snapshot).await?;
        let changed =
            || Error::corrupt(format!("the archive after snapshot {} was changed during the restore", self.snapshot));
        let mut chain = vec![(point.record.segment, point.record.number)];
        while !info.belongs_to(&chain[0].0) {
            let previous = repository.read_record(chain[0].0, 0).await?.0.previous;
            let link = previous.filter(|link| chain.iter().all(|(id, _)| *id != link.segment)).ok_or_else(changed)?;
            chain.insert(0, (link.segment, link.number));
        }
        let (mut replay, mut records) =
            (Replay::new(repository.read_meta(&info).await?), repository.read_records(chain));
        while let Some((record, link)) = records.try_next().await? {
            replay.add(record, link, point.at_ms)?;
        }
        if replay.point != Some(point) {
            return Err(changed());
        }
        let partitions = info.tables.iter().flat_map(|table| &table.partitions);
        let listed: BTreeSet<u64> =
            partitions.filter(|partition| partition.version > 1).map(|partition| partition.id).collect();
        self.others = replay.empty_tablets(|partition| !listed.contains(&partition));
        self.parts = info.manifests.into_iter().rev().map(|part| part.name).collect();
        self.replay = Some(replay);
        Ok(())
    }

    /// The next tablet, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<TabletRecord>> {
        while let Some(tablet) = self.next_stored().await? {
            let Some(replay) = &mut self.replay else { return Ok(Some(tablet)) };
            if let Some(advanced) = replay.advance(tablet)? {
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
        loop {
            if let Some(part) = &mut self.part
                && let Some(tablet) = part.next().await?
            {
                return Ok(Some(tablet));
            }
            self.part = None;
            let Some(name) = self.parts.pop() else { return Ok(self.others.pop()) };
            self.part = Some(self.repository.manifest(self.snapshot, &name).await?);
        }
    }
}
