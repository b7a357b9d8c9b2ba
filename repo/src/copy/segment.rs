//! Copies the records of one segment of the archive, oldest first, each after its packs.

use super::packs::{Mover, PackCopy};
use super::report::ArchiveEntry;
use crate::archive::segment::{StoredRecord, unless_outage};
use crate::format::layout::{PackId, PackPrefix};
use crate::format::pack::BlobEntry;
use crate::format::record::{Link, Record};
use crate::repository::Repository;
use crate::repository::objects::{PARALLEL, Packs, concurrently, if_present};
use crate::verify::PackContents;
use bytes::Bytes;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes};
use futures::{FutureExt, StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The packs of this many records move together, or of fewer once they have this many files.
const BATCH_RECORDS: usize = 256;
const BATCH_FILES: u64 = 50_000;

struct Read {
    record: Record,
    link: Link,
    bytes: Bytes,
}

impl Read {
    fn blobs(&self) -> Result<Vec<(PackId, BlobEntry)>> {
        let mut blobs = Vec::new();
        for file in self.record.tablets.iter().flat_map(|tablet| tablet.files()) {
            blobs.push((
                file.pack_id()?,
                BlobEntry { checksum: file.checksum()?, offset: file.offset, length: file.length },
            ));
        }
        Ok(blobs)
    }
}

pub(super) struct SegmentCopy<'a> {
    source: &'a Repository,
    target: &'a Repository,
    id: PackPrefix,
    /// The last record that the target has together with all before it.
    pub(super) reached: Option<Link>,
    /// The packs that the target has, without those that are known to be damaged.
    stored: Packs,
    /// The records before this one are intact and locked in the target, but their packs may be missing.
    intact_before: u64,
    /// The records that the target had when the copy resumed.
    present: BTreeSet<u64>,
}

impl<'a> SegmentCopy<'a> {
    /// Continues after a record that the target is known to have. Makes no request.
    pub(super) fn after(source: &'a Repository, target: &'a Repository, reached: Link) -> SegmentCopy<'a> {
        SegmentCopy {
            source,
            target,
            id: reached.segment,
            reached: Some(reached),
            stored: Packs::new(),
            intact_before: 0,
            present: BTreeSet::new(),
        }
    }

    /// Starts a segment with its first record.
    pub(super) async fn begin(
        source: &'a Repository,
        target: &'a Repository,
        first: StoredRecord,
        mover: &dyn Mover,
    ) -> Result<SegmentCopy<'a>> {
        let (record, link, bytes) = first;
        let mut copy = SegmentCopy { reached: None, ..SegmentCopy::after(source, target, link) };
        copy.store(vec![Read { record, link, bytes }], mover, &mut ArchiveEntry::default()).await.map(|()| copy)
    }

    /// Finds where to continue. The copy starts over if the target may lack a pack or a lock, or has recorded damage.
    /// It never goes back before `known`, so that a follower can catch up.
    pub(super) async fn resume(
        source: &'a Repository,
        target: &'a Repository,
        id: PackPrefix,
        known: Option<Link>,
    ) -> Result<SegmentCopy<'a>> {
        if target.is_expired(id).await? {
            return Err(Error::conflict(
                "cannot copy these archived changes, because a PRUNE has begun to delete them from the target. Run PRUNE \
                 REPOSITORY on the target, and copy again",
            ));
        }
        let present = target.record_numbers(id).await?;
        let mut copy =
            SegmentCopy { source, target, id, reached: known, stored: Packs::new(), intact_before: 0, present };
        let Some(last) = (0..).take_while(|number| copy.present.contains(number)).last() else { return Ok(copy) };
        let packs = |repository: &'a Repository| repository.packs_in(vec![repository.layout.segment_packs(id)]);
        let (offered, stored, damage) = futures::try_join!(packs(source), packs(target), target.segment_damage(id))?;
        let has_lock =
            target.object_lock.is_none() || target.locked_until(&target.layout.record(id, last)).await?.is_some();
        let has_packs =
            offered.iter().all(|(pack, stat)| stored.get(pack).is_some_and(|there| there.bytes == stat.bytes));
        if has_lock && (known.is_some() || has_packs && damage.is_none()) {
            let found = unless_outage(target.read_record(id, last).await)?.ok().map(|(_, link)| link);
            copy.reached = found.filter(|link| known.is_none_or(|known| known.number <= link.number)).or(known);
        } else if has_lock && damage.is_none() {
            copy.intact_before = last;
        }
        copy.stored = stored;
        copy.stored.retain(|pack, stat| {
            offered.get(pack).is_none_or(|here| here.bytes == stat.bytes)
                && damage.as_ref().is_none_or(|known| !known.packs.contains(pack))
        });
        Ok(copy)
    }

    /// Copies the records up to `last`, and adds what it moved to `done`. Damage in the source is `Corrupt`.
    pub(super) async fn run(&mut self, last: u64, mover: &dyn Mover, done: &mut ArchiveEntry) -> Result<()> {
        let (source, id, first) = (self.source, self.id, self.reached.map_or(0, |link| link.number + 1));
        let mut reads = stream::iter(first..=last)
            .map(|number| source.read_stored_record(id, number).boxed())
            .buffered(PARALLEL)
            .boxed();
        let (mut batch, mut files) = (Vec::new(), 0);
        while let Some(read) = reads.next().await {
            let (record, link, bytes) = match unless_outage(read)? {
                Ok(read) => read,
                Err(error) => return self.store(batch, mover, done).await.and(Err(damaged(error.message()))),
            };
            files += record.items();
            batch.push(Read { record, link, bytes });
            // A segment with packs and no record counts as damaged.
            if link.number == 0 || batch.len() == BATCH_RECORDS || files >= BATCH_FILES {
                self.store(std::mem::take(&mut batch), mover, done).await?;
                files = 0;
            }
        }
        self.store(batch, mover, done).await
    }

    async fn store(&mut self, batch: Vec<Read>, mover: &dyn Mover, done: &mut ArchiveEntry) -> Result<()> {
        let packs = self.missing_packs(&batch).await?;
        let sizes: BTreeMap<PackId, u64> = packs.iter().map(|pack| (pack.contents.id, pack.contents.bytes)).collect();
        let lost = BTreeMap::from_iter(if packs.is_empty() { Vec::new() } else { mover.transfer(packs).await? });
        for (_, bytes) in sizes.iter().filter(|(pack, _)| !lost.contains_key(pack)) {
            (done.packs, done.pack_bytes) = (done.packs + 1, done.pack_bytes + bytes);
        }
        for read in batch {
            let mut packs: Vec<PackId> = read.blobs()?.into_iter().map(|(pack, _)| pack).collect();
            packs.sort_unstable();
            packs.dedup();
            if let Some((pack, problem)) = packs.iter().find_map(|pack| lost.get_key_value(pack)) {
                return Err(damaged(&format!("'{}': {problem}", self.source.layout.pack(pack))));
            }
            if self.reached.is_some_and(|reached| read.record.previous != Some(reached)) {
                return Err(diverged());
            }
            if read.link.number >= self.intact_before || packs.iter().any(|pack| sizes.contains_key(pack)) {
                done.records += u64::from(self.write(&read).await?);
                self.target.lock_record(&self.target.layout.record(self.id, read.link.number), packs).await?;
                self.target.remember_head(&read.record);
                self.target.mark_if_first(&read.record).await?;
            }
            self.reached = Some(read.link);
        }
        Ok(())
    }

    /// Whether the target has this record or a later one. Another attempt may then resume after it.
    fn was_copied(&self, read: &Read) -> bool {
        self.present.last() >= Some(&read.link.number)
    }

    async fn missing_packs(&self, batch: &[Read]) -> Result<Vec<PackCopy>> {
        let (source, mut wanted) = (self.source, BTreeMap::<PackId, (bool, Vec<BlobEntry>)>::new());
        for read in batch {
            for (pack, blob) in read.blobs()?.into_iter().filter(|(pack, _)| !self.stored.contains_key(pack)) {
                wanted.entry(pack).or_insert((self.was_copied(read), Vec::new())).1.push(blob);
            }
        }
        let describe = |(id, (is_in_use, mut blobs)): (PackId, (bool, Vec<BlobEntry>))| {
            async move {
                blobs.sort_by_key(|blob| blob.offset);
                blobs.dedup_by_key(|blob| blob.offset);
                let bytes = if_present(source.store.stat(&source.layout.pack(&id)).await)?.map_or(0, |stat| stat.bytes);
                Ok(PackCopy {
                    contents: PackContents { id, bytes, blobs },
                    is_metadata: false,
                    needs_new_version: false,
                    is_in_use,
                })
            }
            .boxed()
        };
        concurrently(wanted.into_iter().collect(), describe).await
    }

    /// Returns false if the target had the record already. An unreadable one is replaced.
    async fn write(&self, read: &Read) -> Result<bool> {
        let (target, number) = (self.target, read.link.number);
        let path = target.layout.record(self.id, number);
        target.mark_renames(&read.record).await?;
        let options = PutOptions { create_new: true, length_hint: Some(read.bytes.len() as u64) };
        let put = target.put(&path, from_bytes(read.bytes.clone()), options, || None).boxed();
        let was_lost = self.was_copied(read) && !self.present.contains(&number);
        let written = if was_lost { target.rewrite(&path, put).await } else { put.await };
        match written {
            Err(error) if error.kind() == ErrorKind::Conflict => Err(Error::unavailable(error.message())),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                match unless_outage(target.read_record(self.id, number).await)? {
                    Ok((_, link)) if link == read.link => Ok(false),
                    Err(error) if error.kind() == ErrorKind::Corrupt => {
                        target.rewrite(&path, target.put_small(&path, read.bytes.to_vec()).boxed()).await.map(|()| true)
                    }
                    Ok(_) => Err(diverged()),
                    Err(error) => Err(Error::unavailable(error.message())),
                }
            }
            written => written.map(|()| true),
        }
    }
}

fn damaged(problem: &str) -> Error {
    Error::corrupt(format!(
        "the archive is damaged in the source ({problem}). See SHOW ARCHIVE on the source, and take a new backup"
    ))
}

fn diverged() -> Error {
    Error::already_exists(
        "the target has different changes under this record number, because two clusters wrote to one archive. Take a new backup",
    )
}
