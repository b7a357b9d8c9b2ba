//! Turns the manifest parts that backends uploaded into layered parts, which share unchanged metadata with the bases.
//!
//! A tablet stays in the part that it had in the base, whichever backend uploaded it, so that the part's delta is
//! small. New tablets and the remains of shrunken parts fill up a last part.

use crate::format::info::{Content, ManifestRef, SnapshotInfo};
use crate::format::layered::{CATALOG_PART, Expanded, LayeredPart, MAX_OBJECT_BYTES};
use crate::format::layout::SnapshotId;
use crate::format::meta::SnapshotMeta;
use crate::format::outline::Outline;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::repository::parts::{Copies, FetchedPart, is_catalog};
use crate::write::base::{BaseContents, PartContents};
use crate::write::checklist::Checklist;
use crate::write::layers::LayerWriter;
use crate::write::references::References;
use bytes::Bytes;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{HashMap, VecDeque};
use std::pin::Pin;

/// A new part ends at either size. Later it may grow to twice the bytes, and is merged once it is below half of both.
const PART_TABLETS: u64 = 2_000;
const PART_BYTES: usize = 2 << 20;
/// Maximum bytes of uploaded records that wait in memory for their place in a base's part. Others start new parts.
const MAX_CHANGED_BYTES: u64 = 128 << 20;
const CONCURRENT_PARTS: usize = 4;
/// The length that precedes each record in a part's content.
const LENGTH_BYTES: usize = size_of::<u32>();

/// Lets a commit share metadata with the snapshot's bases. A snapshot that does so has format version 6.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Sharing<'a> {
    /// The complete meta. If it has a [placeholder](SnapshotMeta::placeholder), `__meta_` must be that.
    pub meta: &'a SnapshotMeta,
    /// The bases; empty for a full backup.
    pub bases: &'a BaseContents,
    /// The bases that are earlier states of the same cluster. Tablets that no uploaded part lists are taken from them.
    pub ancestors: &'a [SnapshotId],
    /// Uploaded parts up to this total size stay as they are, unless something else needs format version 6.
    pub plain_bytes: u64,
    /// A delta up to this size is stored in its part instead of a pack.
    pub inline_bytes: usize,
}

impl<'a> Sharing<'a> {
    /// Sharing with the default sizes.
    pub fn new(meta: &'a SnapshotMeta, bases: &'a BaseContents, ancestors: &'a [SnapshotId]) -> Sharing<'a> {
        // The simulation's small databases need lower thresholds to share anything.
        let plain_bytes = if is_planted("share-small-manifests") { 0 } else { 32 << 10 };
        let inline_bytes = if is_planted("pack-small-layers") { 64 } else { 4 << 10 };
        Sharing { meta, bases, ancestors, plain_bytes, inline_bytes }
    }

    pub(super) fn applies_to(&self, info: &SnapshotInfo) -> bool {
        let sum = |of_part: fn(&ManifestRef) -> u64| info.manifests.iter().map(of_part).sum::<u64>();
        self.bases.is_layered
            || sum(|part| part.bytes) > self.plain_bytes
            || sum(|part| part.tablets) < self.tablets(info).count() as u64
            || self.meta.placeholder().is_some()
    }

    /// The id and version of each tablet that the manifests must list.
    fn tablets(&self, info: &SnapshotInfo) -> impl Iterator<Item = (u64, u64)> {
        let tables = self.meta.tables.iter().filter(|_| info.content == Content::All);
        let loaded = tables.flat_map(|table| &table.partitions).filter(|partition| partition.visible_version > 1);
        loaded.flat_map(|partition| partition.tablets.iter().map(|tablet| (*tablet, partition.visible_version)))
    }
}

struct ReadPart {
    tablets: Vec<Outline>,
    layered: Option<Expanded>,
}

/// A part of a base.
enum BasePart {
    Decoded(Box<ReadPart>),
    /// Its partitions are unchanged, so the new snapshot can probably take it over as it is.
    Fetched(Box<FetchedPart>),
}

async fn decode(part: FetchedPart) -> Result<ReadPart> {
    let (tablets, layered) = part.into_reader().await.fold_outlines(Vec::new(), Vec::push).await?;
    Ok(ReadPart { tablets, layered })
}

/// Whether so many tablets, with content of this size, are 1/`divisor` of a part.
fn fills(tablets: u64, bytes: usize, divisor: u64) -> bool {
    // The simulation's small databases need a lower threshold to have several parts.
    let part_tablets = if is_planted("pack-small-layers") { 6 } else { PART_TABLETS };
    tablets * divisor >= part_tablets || bytes * divisor as usize >= PART_BYTES
}

/// The content of a part that is being assembled.
#[derive(Default)]
struct Group {
    content: Vec<u8>,
    tablets: u64,
    base: Option<Expanded>,
}

impl Group {
    fn push(&mut self, tablet: &Outline) {
        self.content.extend_from_slice(&(tablet.encoded.len() as u32).to_le_bytes());
        self.content.extend_from_slice(&tablet.encoded);
        self.tablets += 1;
    }

    fn fills(&self, divisor: u64) -> bool {
        fills(self.tablets, self.content.len(), divisor)
    }
}

/// Uploaded records by tablet id: their position in upload order, which is also pack order, and their encoding.
type Changed = HashMap<u64, (usize, Bytes)>;

struct Merger<'a> {
    writer: LayerWriter<'a>,
    tablets: Checklist,
    changed: Changed,
    last: Group,
    parts: u32,
    references: References,
}

impl Merger<'_> {
    fn mark(&mut self, tablet_id: u64, version: u64) -> Result<()> {
        if !self.tablets.mark(tablet_id, version) {
            return Err(Error::bug(format!("version {version} of tablet {tablet_id} is unexpected or listed twice")));
        }
        Ok(())
    }

    fn count(&mut self, tablet: &Outline) -> Result<()> {
        self.mark(tablet.tablet_id, tablet.version)?;
        self.references.add_tablet(tablet);
        Ok(())
    }

    /// Adds a tablet to the last part.
    async fn append(&mut self, tablet: &Outline) -> Result<()> {
        self.count(tablet)?;
        self.last.push(tablet);
        self.write_last_if_full().await
    }

    /// Takes over an ancestor's part without decoding it, and returns true, if [`Merger::update`] would write the same.
    async fn take_over(&mut self, part: &LayeredPart, known: &PartContents) -> Result<bool> {
        let (versions, count) = (&known.tablets.versions, known.tablets.versions.len());
        let is_wanted =
            |(id, version): &(u64, u64)| !self.changed.contains_key(id) && self.tablets.is_missing(*id, *version);
        if !fills(count as u64, known.tablets.record_bytes + count * LENGTH_BYTES, 2)
            || !part.layers.iter().all(|layer| self.writer.may_keep(layer))
            || !versions.iter().all(is_wanted)
        {
            return Ok(false);
        }
        for (id, version) in versions {
            self.mark(*id, *version)?;
        }
        // The writer adds the layers.
        self.references.add_files(&known.summary);
        self.parts += 1;
        self.writer.add_unchanged(self.parts, part.clone(), count as u64).await.map(|()| true)
    }

    /// Writes the successor of a base's part.
    async fn update(&mut self, base: ReadPart, is_ancestor: bool) -> Result<()> {
        let content = Vec::with_capacity(base.tablets.iter().map(|old| LENGTH_BYTES + old.encoded.len()).sum());
        let mut group = Group { content, tablets: 0, base: base.layered };
        for old in base.tablets {
            let tablet = match self.changed.remove(&old.tablet_id) {
                Some((_, record)) => Outline::parse(record)?,
                None if is_ancestor && self.tablets.is_missing(old.tablet_id, old.version) => old,
                None => continue,
            };
            if group.base.is_none() || group.content.len() >= 2 * PART_BYTES {
                self.append(&tablet).await?;
            } else {
                self.count(&tablet)?;
                group.push(&tablet);
            }
        }
        if group.fills(2) {
            return self.write(group).await;
        }
        if self.last.base.is_none() && group.tablets > 0 {
            self.last.base = group.base;
        }
        self.last.content.extend(group.content);
        self.last.tablets += group.tablets;
        self.write_last_if_full().await
    }

    async fn write_last_if_full(&mut self) -> Result<()> {
        let full = if self.last.fills(1) { std::mem::take(&mut self.last) } else { return Ok(()) };
        self.write(full).await
    }

    async fn write(&mut self, group: Group) -> Result<()> {
        self.parts += 1;
        self.writer.add(self.parts, group.content, group.tablets, group.base).await
    }

    async fn finish(mut self) -> Result<(Vec<ManifestRef>, References)> {
        let mut new: Vec<_> = std::mem::take(&mut self.changed).into_values().collect();
        new.sort_unstable();
        for (_, record) in new {
            self.append(&Outline::parse(record)?).await?;
        }
        if let Some(tablet) = self.tablets.first_missing() {
            self.writer.repository.check_there().await?;
            return Err(Error::conflict(format!(
                "the base snapshot that holds the unchanged tablet {tablet} was dropped or damaged. Run the backup again"
            )));
        }
        let last = std::mem::take(&mut self.last);
        if last.tablets > 0 {
            self.write(last).await?;
        }
        self.writer.finish().await?;
        self.references.add_layers(&self.writer.layers);
        Ok((self.writer.written, self.references))
    }
}

impl Repository {
    /// Writes the layered parts that replace `info.manifests`, and returns them with the packs that they need.
    pub(super) async fn share(
        &self,
        info: &SnapshotInfo,
        sharing: Sharing<'_>,
    ) -> Result<(Vec<ManifestRef>, References)> {
        let (id, bases) = (info.id()?, &sharing.bases.index);
        let (mut buffered, mut streamed, mut bytes) = (Vec::new(), Vec::new(), 0);
        for part in &info.manifests {
            bytes += part.bytes;
            let waits = sharing.bases.is_layered && bytes <= MAX_CHANGED_BYTES;
            if waits { &mut buffered } else { &mut streamed }.push((id.clone(), part.name.clone()));
        }
        let mut base_parts = self.read_parts_of_bases(sharing.bases).peekable();
        let (changed, ()) = futures::join!(self.read_changed(buffered), async {
            Pin::new(&mut base_parts).peek().await;
        });
        let mut merger = Merger {
            writer: LayerWriter {
                repository: self,
                snapshot: id,
                job: info.pack_prefix.parse()?,
                bases,
                inline_bytes: sharing.inline_bytes.min(MAX_OBJECT_BYTES / 2),
                encoding: VecDeque::new(),
                pending: Vec::new(),
                written: Vec::new(),
                layers: Vec::new(),
            },
            tablets: Checklist::new(sharing.tablets(info)),
            changed: changed?,
            last: Group::default(),
            parts: 0,
            references: References::default(),
        };
        let mut uploaded = self.read_parts(streamed);
        while let Some(part) = uploaded.try_next().await? {
            for tablet in &part.tablets {
                merger.append(tablet).await?;
            }
        }
        let mut catalog = None;
        for (base, known) in bases.parts.iter().zip(&sharing.bases.parts) {
            let Some(read) = base_parts.next().await else { break };
            let is_ancestor = sharing.ancestors.contains(&base.snapshot);
            let read = match read {
                Ok(BasePart::Fetched(part)) => match part.if_intact().filter(|_| is_ancestor).cloned() {
                    Some(intact) if merger.take_over(&intact, known).await? => continue,
                    _ => decode(*part).boxed().await,
                },
                Ok(BasePart::Decoded(part)) => Ok(*part),
                Err(error) => Err(error),
            };
            match unless_transient(read)? {
                Ok(part) if is_catalog(&base.name) => catalog = catalog.or(part.layered),
                Ok(part) => merger.update(part, is_ancestor).await?,
                Err(error) => tracing::warn!(base = %base.snapshot, %error, "cannot share a manifest part of the base"),
            }
        }
        if sharing.meta.placeholder().is_some() {
            let content = SnapshotMeta { pack_prefix: String::new(), ..sharing.meta.clone() }.encode()?;
            merger.writer.add(CATALOG_PART, content, 0, catalog).await?;
        }
        merger.finish().await
    }

    async fn read_changed(&self, parts: Vec<(SnapshotId, String)>) -> Result<Changed> {
        let (mut parts, mut changed) = (self.read_parts(parts), Changed::new());
        while let Some(part) = parts.try_next().await? {
            for tablet in part.tablets {
                changed.insert(tablet.tablet_id, (changed.len(), tablet.encoded));
            }
        }
        Ok(changed)
    }

    fn read_parts(&self, parts: Vec<(SnapshotId, String)>) -> BoxStream<'_, Result<ReadPart>> {
        in_batches(parts, move |(id, name)| {
            async move { decode(self.fetch_both_copies(&id, &name).await?).await }.boxed()
        })
    }

    fn read_parts_of_bases<'a>(&'a self, bases: &'a BaseContents) -> BoxStream<'a, Result<BasePart>> {
        in_batches((0..bases.parts.len()).collect(), move |at| {
            Box::pin(async move {
                let named = &bases.index.parts[at];
                let part = self.fetch_both_copies(&named.snapshot, &named.name).await?;
                match bases.parts[at].is_unchanged && part.open.layered.is_some() {
                    true => Ok(BasePart::Fetched(Box::new(part))),
                    false => decode(part).await.map(Box::new).map(BasePart::Decoded),
                }
            })
        })
    }

    async fn fetch_both_copies(&self, id: &SnapshotId, name: &str) -> Result<FetchedPart> {
        self.fetch_layers(self.open_part(id, name).await?, Copies::Both).await
    }
}

/// Reads whole parts in order. No request is left open between items, when the caller may be writing: it would hold on to a
/// broker's memory or a rate limit.
fn in_batches<'a, I: Send + 'a, T: Send + 'a>(
    parts: Vec<I>,
    read: impl Fn(I) -> BoxFuture<'a, Result<T>> + Send + 'a,
) -> BoxStream<'a, Result<T>> {
    let batches = stream::iter(parts).map(read).chunks(CONCURRENT_PARTS);
    batches.then(futures::future::join_all).flat_map(stream::iter).boxed()
}
