//! Writes layered manifest parts: picks the layers of the base to keep, and packs the new ones.

use crate::format::checksum::Checksum;
use crate::format::delta;
use crate::format::info::ManifestRef;
use crate::format::layered::{Expanded, Layer, LayeredPart, MAX_LAYERS, content_limit};
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId};
use crate::format::manifest::Head;
use crate::format::pack::{self, BlobEntry};
use crate::offload::offload;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use crate::write::base::BaseIndex;
use crate::write::writer::object;
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use std::collections::VecDeque;

/// Each layer is at least this many times as large as the next, which bounds both their number and their rewrites.
const LAYER_RATIO: usize = 3;
/// Buffered layers and parts are written once they reach either limit.
const PACK_BYTES: usize = 8 << 20;
const MAX_PENDING_PARTS: usize = 1_024;
/// Maximum parts that are compressed at once.
const MAX_ENCODING_PARTS: usize = 4;

pub(super) struct LayerWriter<'a> {
    pub(super) repository: &'a Repository,
    pub(super) snapshot: SnapshotId,
    pub(super) job: PackPrefix,
    pub(super) bases: &'a BaseIndex,
    pub(super) inline_bytes: usize,
    /// The parts that are being compressed, in order. They become `pending`, and then `written`.
    pub(super) encoding: VecDeque<BoxFuture<'static, Result<Pending>>>,
    pub(super) pending: Vec<Pending>,
    /// The parts that are stored, and all their layers.
    pub(super) written: Vec<ManifestRef>,
    pub(super) layers: Vec<Layer>,
}

pub(super) struct Pending {
    part: LayeredPart,
    tablets: u64,
    /// A last layer that has no pack yet.
    new_layer: Option<Vec<u8>>,
}

/// The layers of a base's part that a new part may keep.
#[derive(Default)]
struct Usable {
    layers: Vec<Bytes>,
    /// What all of them decode to, if that is known.
    content: Option<Bytes>,
}

/// How many of the `usable` layers to keep, and the delta from them to `content` if there is a difference. Pure.
fn rebase(usable: &Usable, content: &[u8], inline_bytes: usize, limit: u64) -> Result<(usize, Option<Vec<u8>>)> {
    let layers = &usable.layers;
    // Do not keep a large layer alive for the little that is left of it.
    let is_oversized = |layer: &Bytes| delta::content_bytes(layer) > Some(2 * content.len() as u64);
    let mut kept = layers.iter().position(is_oversized).unwrap_or(layers.len());
    loop {
        let earlier = match &usable.content {
            Some(known) if kept == layers.len() => known.clone(),
            _ => delta::decode_chain(&layers[..kept], limit)?.into(),
        };
        if earlier == content {
            return Ok((kept, None));
        }
        let frame = delta::encode(&earlier, content)?;
        let fits_on_top = kept == 0 || kept < MAX_LAYERS && frame.len() * LAYER_RATIO <= layers[kept - 1].len();
        if fits_on_top || frame.len() <= inline_bytes {
            if delta::decode(&earlier, &frame, limit)? != content {
                return Err(Error::bug("compressed metadata does not decompress to its input"));
            }
            return Ok((kept, Some(frame)));
        }
        kept -= 1;
    }
}

impl LayerWriter<'_> {
    /// Adds the part `number`. `base` is a part with similar content.
    pub(super) async fn add(
        &mut self,
        number: u32,
        content: Vec<u8>,
        tablets: u64,
        base: Option<Expanded>,
    ) -> Result<()> {
        let (head, job, inline_bytes) = (self.head(number), self.job, self.inline_bytes);
        let (usable, base) = base.map(|base| self.usable(base)).unzip();
        let (usable, bytes) = (usable.unwrap_or_default(), content.len());
        let encode = move || {
            let checksum = Checksum::of(&content);
            let is_unchanged =
                |base: &LayeredPart| base.content == checksum && usable.layers.len() == base.layers.len();
            let (layers, inline, new_layer) = match base {
                Some(base) if is_unchanged(&base) => (base.layers, base.inline, None),
                base => {
                    let (kept, mut frame) = rebase(&usable, &content, inline_bytes, content_limit(number))?;
                    let inline = frame.take_if(|frame| frame.len() <= inline_bytes).map(Bytes::from);
                    (base.into_iter().flat_map(|base| base.layers).take(kept).collect(), inline, frame)
                }
            };
            Ok(Pending { part: LayeredPart { head, job, layers, inline, content: checksum }, tablets, new_layer })
        };
        self.encoding.push_back(offload(bytes, encode));
        self.await_encoding(MAX_ENCODING_PARTS - 1).await
    }

    /// Adds the part `number` with the content and the layers of `base`, all of which it [may keep](LayerWriter::may_keep).
    pub(super) async fn add_unchanged(&mut self, number: u32, base: LayeredPart, tablets: u64) -> Result<()> {
        let part = LayeredPart { head: self.head(number), job: self.job, ..base };
        self.encoding.push_back(ready(Ok(Pending { part, tablets, new_layer: None })).boxed());
        self.await_encoding(MAX_ENCODING_PARTS - 1).await
    }

    /// Whether the new snapshot may use the packs of this layer.
    pub(super) fn may_keep(&self, layer: &Layer) -> bool {
        layer.packs().iter().all(|pack| !self.bases.unusable.contains(pack) && !self.bases.sparse.contains(pack))
    }

    fn head(&self, part: u32) -> Head {
        Head { label: self.snapshot.label().to_owned(), timestamp: self.snapshot.timestamp().to_owned(), part }
    }

    /// Writes all parts that were added.
    pub(super) async fn finish(&mut self) -> Result<()> {
        self.await_encoding(0).await?;
        self.flush().await
    }

    fn usable(&self, base: Expanded) -> (Usable, LayeredPart) {
        let mut layers = base.intact;
        layers.truncate(base.part.layers.iter().take_while(|layer| self.may_keep(layer)).count());
        let content = base.of_layers.filter(|_| layers.len() == base.part.layers.len());
        (Usable { layers, content }, base.part)
    }

    /// Waits until at most `left` parts are being compressed.
    async fn await_encoding(&mut self, left: usize) -> Result<()> {
        while self.encoding.len() > left
            && let Some(encoding) = self.encoding.pop_front()
        {
            self.pending.push(encoding.await?);
            let buffered: usize = self.pending.iter().flat_map(|pending| &pending.new_layer).map(Vec::len).sum();
            if buffered >= PACK_BYTES || self.pending.len() >= MAX_PENDING_PARTS {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Writes the pending parts and their pack. All names follow from the content, so a retry adds no garbage.
    async fn flush(&mut self) -> Result<()> {
        let (repository, mut bytes) = (self.repository, pack::header().to_vec());
        let mut append = |layer: Vec<u8>| {
            let offset = bytes.len() as u64;
            bytes.extend_from_slice(&layer);
            BlobEntry { checksum: Checksum::of(&layer), offset, length: layer.len() as u64 }
        };
        let blobs: Vec<_> = self.pending.iter_mut().map(|pending| pending.new_layer.take().map(&mut append)).collect();
        let entries: Vec<BlobEntry> = blobs.iter().flatten().copied().collect();
        let trailer = pack::trailer(&entries, bytes.len() as u64);
        let (pack, mut objects) = (PackId::for_metadata(self.job, Checksum::of(&trailer)), Vec::new());
        if !entries.is_empty() {
            bytes.extend_from_slice(&trailer);
            objects.push((repository.layout.pack(&pack.mirror()), bytes.clone()));
            objects.push((repository.layout.pack(&pack), bytes));
        }
        for (Pending { mut part, tablets, .. }, blob) in self.pending.drain(..).zip(blobs) {
            part.layers.extend(blob.map(|blob| Layer { pack, blob }));
            let bytes = part.encode();
            let object = object(&self.snapshot, ObjectKind::Manifest(part.head.part), &bytes);
            self.written.push(ManifestRef { name: object.name(), bytes: bytes.len() as u64, tablets });
            self.layers.extend(part.layers);
            objects.push((repository.layout.path_of(&self.snapshot, &object), bytes));
        }
        let put = |(path, bytes): (String, Vec<u8>)| async move { repository.put_small(&path, bytes).await }.boxed();
        concurrently(objects, put).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_content_has_few_layers_and_is_rewritten_a_few_times() {
        let mut all = vec![0; 100_000];
        blake3::Hasher::new().finalize_xof().fill(&mut all);
        let (mut layers, mut written) = (Vec::<Bytes>::new(), 0);
        let usable = |layers: &[Bytes], content: Option<&[u8]>| Usable {
            layers: layers.to_vec(),
            content: content.map(Bytes::copy_from_slice),
        };
        for length in (500..=all.len()).step_by(500) {
            let (kept, frame) = rebase(&usable(&layers, None), &all[..length], 0, u64::MAX).unwrap();
            let with_content =
                rebase(&usable(&layers, Some(&all[..length - 500])), &all[..length], 0, u64::MAX).unwrap();
            assert!(with_content == (kept, frame.clone()));
            layers.truncate(kept);
            layers.push(frame.unwrap().into());
            written += layers[kept].len();
            assert!(layers.len() <= MAX_LAYERS && delta::decode_chain(&layers, u64::MAX).unwrap() == all[..length]);
        }
        // Complete copies would take 100 times the final size.
        assert!(written < 12 * all.len(), "{written}");
        assert_eq!(rebase(&usable(&layers, None), &all, 0, u64::MAX).unwrap(), (layers.len(), None));
        assert_eq!(rebase(&usable(&layers, Some(&all)), &all[..10_000], 0, u64::MAX).unwrap().0, 0);
    }
}
