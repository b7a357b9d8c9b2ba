//! Streams a manifest part one tablet at a time, buffering one record and one chunk from the store. A layered
//! part is held in memory, and only [`crate::Repository::manifest`] can open it.
//!
//! The name contains the BLAKE3 of the whole part, so **do not act on records from [`ManifestReader::next`] until it
//! has returned `None`**. Only then is the checksum verified; before that, a record is merely well formed.

use crate::check_version;
use crate::format::checksum::Checksum;
use crate::format::layered::{self, CATALOG_PART, Expanded, Layer, LayeredPart};
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject, checksum_in};
use crate::format::manifest::{End, HEADER_BYTES, Head, MAGIC, MAX_RECORD_BYTES, Record, RecordKind, TabletRecord};
use crate::format::outline::Outline;
use crate::offload::offload;
use bytes::{Buf, Bytes, BytesMut};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::ByteStream;
use futures::{StreamExt, TryStreamExt};
use prost::Message;

/// Reads one part.
pub struct ManifestReader {
    body: ByteStream,
    path: String,
    object: SnapshotObject,
    label: String,
    buffer: BytesMut,
    hasher: blake3::Hasher,
    counts: End,
    state: State,
    job: Option<PackPrefix>,
    expanded: Option<Expanded>,
    /// The unread records of a layered part.
    records: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Tablets,
    Ended,
}

impl std::fmt::Debug for ManifestReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ManifestReader").field("path", &self.path).field("state", &self.state).finish_non_exhaustive()
    }
}

impl ManifestReader {
    /// Read the part `name` of `snapshot` from `body`; `path` is for error texts.
    pub fn new(body: ByteStream, snapshot: &SnapshotId, name: &str, path: String) -> Result<ManifestReader> {
        let object = checksum_in(name, "a manifest part")?;
        if !matches!(object.kind, ObjectKind::Manifest(_)) || object.timestamp != snapshot.timestamp() {
            return Err(Error::invalid(format!("'{name}' is not a manifest part of snapshot {snapshot}")));
        }
        Ok(ManifestReader {
            body: body.fuse().boxed(),
            path,
            object,
            label: snapshot.label().to_owned(),
            buffer: BytesMut::new(),
            hasher: blake3::Hasher::new(),
            counts: End::default(),
            state: State::Start,
            job: None,
            expanded: None,
            records: Bytes::new(),
        })
    }

    /// The next tablet; `None` once the whole part has been read and verified.
    pub async fn next(&mut self) -> Result<Option<TabletRecord>> {
        if self.expanded.is_some() {
            return Ok(self.next_layered(TabletRecord::decode)?.inspect(|tablet| self.counts.add(tablet)));
        }
        if self.state == State::Start {
            self.start().await?;
        }
        while self.state == State::Tablets {
            match self.record().await? {
                RecordKind::Tablet(tablet) => {
                    self.counts.add(&tablet);
                    return Ok(Some(tablet));
                }
                RecordKind::End(end) => self.end(end).await?,
                RecordKind::Head(_) => return Err(self.corrupt("has a second head")),
            }
        }
        Ok(None)
    }

    /// The next tablet whose id `is_wanted`. A layered part's other records are not decoded, and not [counted](Self::counts).
    pub(crate) async fn next_among(&mut self, is_wanted: impl Fn(u64) -> bool) -> Result<Option<TabletRecord>> {
        while self.is_layered() {
            let rest = self.records.clone();
            match self.next_layered(|record| Outline::tablet_id_in(&record))? {
                Some(id) if is_wanted(id) => {
                    self.records = rest;
                    break;
                }
                Some(_) => {}
                None => return Ok(None),
            }
        }
        while let Some(tablet) = self.next().await? {
            if is_wanted(tablet.tablet_id) {
                return Ok(Some(tablet));
            }
        }
        Ok(None)
    }

    /// If so, it has been read and verified, and holds no request open.
    pub(crate) fn is_layered(&self) -> bool {
        self.expanded.is_some()
    }

    /// Like [`ManifestReader::next`], but returns the tablet's id and its protobuf-encoded record, for forwarding.
    pub async fn next_encoded(&mut self) -> Result<Option<(u64, Vec<u8>)>> {
        Ok(self.next().await?.map(|tablet| (tablet.tablet_id, tablet.encode_to_vec())))
    }

    /// Passes each record to `visit`, and returns the final `state` with the layers of a layered part. For such a part this
    /// is faster than [`ManifestReader::next`].
    pub(crate) async fn fold_outlines<S: Send + 'static>(
        mut self,
        mut state: S,
        visit: impl Fn(&mut S, Outline) + Send + 'static,
    ) -> Result<(S, Option<Expanded>)> {
        if self.expanded.is_none() {
            while let Some(tablet) = self.next().await? {
                visit(&mut state, Outline::of(&tablet)?);
            }
            return Ok((state, None));
        }
        offload(self.records.len(), move || {
            while let Some(tablet) = self.next_layered(Outline::parse)? {
                visit(&mut state, tablet);
            }
            Ok((state, self.expanded))
        })
        .await
    }

    /// Totals over the records read so far; complete once [`ManifestReader::next`] has returned `None`.
    pub fn counts(&self) -> End {
        self.counts
    }

    /// The job that wrote the part, if the part records it.
    pub(crate) fn job(&self) -> Option<PackPrefix> {
        self.job
    }

    /// The packs that hold the part's own content, if it shares that with other snapshots.
    pub fn metadata_packs(&self) -> impl Iterator<Item = PackId> {
        self.layers().iter().flat_map(Layer::packs)
    }

    pub(crate) fn layers(&self) -> &[Layer] {
        self.expanded.as_ref().map_or(&[], |expanded| &expanded.part.layers)
    }

    pub(crate) fn into_expanded(self) -> Option<Expanded> {
        self.expanded
    }

    /// Reads and verifies the whole object if it is a layered part. Otherwise consumes nothing.
    pub(crate) async fn read_if_layered(&mut self) -> Result<Option<LayeredPart>> {
        if !self.fill(HEADER_BYTES).await? || !self.buffer.starts_with(layered::HEADER) {
            return Ok(None);
        }
        if self.fill(layered::MAX_OBJECT_BYTES + 1).await? || Checksum::finish(&self.hasher) != self.object.checksum {
            return Err(self.corrupt("does not match the BLAKE3 in its name"));
        }
        let part = LayeredPart::parse(&self.buffer[HEADER_BYTES..]);
        let part = part.map_err(|error| self.corrupt(&format!("is invalid: {error}")))?;
        self.check_head(&part.head)?;
        Ok(Some(part))
    }

    pub(crate) fn continue_with(&mut self, expanded: Expanded) {
        if expanded.part.head.part != CATALOG_PART {
            self.records = expanded.content.clone().unwrap_or_default();
        }
        (self.job, self.expanded) = (Some(expanded.part.job), Some(expanded));
    }

    fn next_layered<T, E: std::fmt::Display>(&mut self, decode: fn(Bytes) -> Result<T, E>) -> Result<Option<T>> {
        if let Some(Expanded { content: Err(error), .. }) = &self.expanded {
            return Err(error.clone());
        }
        if self.records.is_empty() {
            return Ok(None);
        }
        let length = self.records.try_get_u32_le().map_or(usize::MAX, |length| length as usize);
        if length > self.records.len().min(MAX_RECORD_BYTES) {
            return Err(self.corrupt("has a record with an invalid length"));
        }
        let tablet = decode(self.records.split_to(length));
        tablet.map(Some).map_err(|error| self.corrupt(&format!("has a broken record: {error}")))
    }

    async fn start(&mut self) -> Result<()> {
        let header = self.take(HEADER_BYTES).await?;
        if &header[..8] != MAGIC {
            return Err(self.corrupt("has an invalid manifest header"));
        }
        let version = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
        if let Err(error) = check_version(version, crate::FORMAT_VERSION, &format!("manifest '{}'", self.path)) {
            // Only the checksum tells a newer format from a damaged version number.
            while self.fill(self.buffer.len() + 1).await? {
                self.buffer.clear();
            }
            let is_intact = Checksum::finish(&self.hasher) == self.object.checksum;
            return Err(if is_intact { error } else { self.corrupt("does not match the BLAKE3 in its name") });
        }
        let RecordKind::Head(head) = self.record().await? else {
            return Err(self.corrupt("has no head"));
        };
        self.check_head(&head)?;
        self.state = State::Tablets;
        Ok(())
    }

    fn check_head(&self, head: &Head) -> Result<()> {
        let ours = head.label == self.label
            && head.timestamp == self.object.timestamp
            && ObjectKind::Manifest(head.part) == self.object.kind;
        if !ours {
            let text = format!("says it is part {} of '{}' of {}", head.part, head.label, head.timestamp);
            return Err(self.corrupt(&text));
        }
        Ok(())
    }

    async fn end(&mut self, end: End) -> Result<()> {
        if self.fill(1).await? {
            return Err(self.corrupt("has data after its end record"));
        }
        if Checksum::finish(&self.hasher) != self.object.checksum {
            return Err(self.corrupt("does not match the BLAKE3 in its name"));
        }
        if end != self.counts {
            return Err(self.corrupt("has tablet, file, byte or row counts that differ from its end record"));
        }
        self.state = State::Ended;
        Ok(())
    }

    async fn record(&mut self) -> Result<RecordKind> {
        let length = self.take(4).await?.get_u32_le() as usize;
        if length > MAX_RECORD_BYTES {
            return Err(self.corrupt(&format!("has a record of {length} bytes")));
        }
        let bytes = self.take(length).await?;
        match Record::decode(bytes) {
            Ok(Record { kind: Some(kind), pack_prefix }) => {
                if self.state == State::Start {
                    self.job = pack_prefix.parse().ok();
                }
                Ok(kind)
            }
            Ok(Record { kind: None, .. }) => Err(self.corrupt("has a record of unknown kind")),
            Err(error) => Err(self.corrupt(&format!("has a broken record: {error}"))),
        }
    }

    async fn take(&mut self, length: usize) -> Result<Bytes> {
        if !self.fill(length).await? {
            return Err(self.corrupt("ends too early: it is truncated"));
        }
        Ok(self.buffer.split_to(length).freeze())
    }

    /// Reads until `length` bytes are buffered. Returns false at the end of the object.
    async fn fill(&mut self, length: usize) -> Result<bool> {
        while self.buffer.len() < length {
            let path = &self.path;
            let Some(chunk) = self.body.try_next().await.context(|| format!("read manifest '{path}'"))? else {
                return Ok(false);
            };
            self.hasher.update(&chunk);
            self.buffer.extend_from_slice(&chunk);
        }
        Ok(true)
    }

    fn corrupt(&self, what: &str) -> Error {
        Error::corrupt(format!("manifest '{}' {what}", self.path))
    }
}

#[cfg(test)]
mod tests;
