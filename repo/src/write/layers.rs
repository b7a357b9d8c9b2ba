//! Writes layered manifest parts: picks the layers of the base to keep, and packs the new ones.

use crate::format::checksum::Checksum;
use crate::format::delta;
use crate::format::info::ManifestRef;
use crate::format::layered::{Expanded, Layer, LayeredPart, MAX_LAYERS, content_limit};
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId};
use crate::format::manifest::Head;
use crate::format::pack::{self, BlobEntry};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use crate::write::base::BaseIndex;
use crate::write::writer::object;
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use futures::FutureExt;

/// Each layer is at least this many times as large as the next, which bounds both their number and their rewrites.
const LAYER_RATIO: usize = 3;
/// Buffered layers and parts are written once they reach either limit.
const PACK_BYTES: usize = 8 << 20;
const MAX_PENDING_PARTS: usize = 1_024;

pub(super) struct LayerWriter<'a> {
    pub(super) repository: &'a Repository,
    pub(super) snapshot: SnapshotId,
    pub(super) job: PackPrefix,
    pub(super) bases: &'a BaseIndex,
    pub(super) inline_bytes: usize,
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

/// How many of `layers` to keep, and the delta from them to `content` if there is a difference. Pure.
fn rebase(layers: &[Bytes], content: &[u8], inline_bytes: usize, limit: u64) -> Result<(usize, Option<Vec<u8>>)> {
    // Do not keep a large layer alive for the little that is left of it.
    let is_oversized = |layer: &Bytes| delta::content_bytes(layer) > Some(2 * content.len() as u64);
    let mut kept = layers.iter().position(is_oversized).unwrap_or(layers.len());
    loop {
        let earlier = delta::decode_chain(&layers[..kept], limit)?;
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
        content: &[u8],
        tablets: u64,
        base: Option<Expanded>,
    ) -> Result<()> {
        let (label, timestamp) = (self.snapshot.label().to_owned(), self.snapshot.timestamp().to_owned());
        let mut part = LayeredPart {
            head: Head { label, timestamp, part: number },
            job: self.job,
            layers: Vec::new(),
            inline: None,
            content: Checksum::of(content),
        };
        let (mut usable, mut is_unchanged, mut new_layer) = (Vec::new(), false, None);
        if let Some(base) = base {
            let is_kept = |pack: &PackId| !self.bases.unusable.contains(pack) && !self.bases.sparse.contains(pack);
            usable = base.intact;
            usable.truncate(base.part.layers.iter().take_while(|layer| layer.packs().iter().all(is_kept)).count());
            is_unchanged = base.part.content == part.content && usable.len() == base.part.layers.len();
            (part.layers, part.inline) = (base.part.layers, base.part.inline);
        }
        if !is_unchanged {
            let (kept, mut frame) = rebase(&usable, content, self.inline_bytes, content_limit(number))?;
            part.layers.truncate(kept);
            part.inline = frame.take_if(|frame| frame.len() <= self.inline_bytes).map(Bytes::from);
            new_layer = frame;
        }
        self.pending.push(Pending { part, tablets, new_layer });
        let buffered: usize = self.pending.iter().flat_map(|pending| &pending.new_layer).map(Vec::len).sum();
        if buffered >= PACK_BYTES || self.pending.len() >= MAX_PENDING_PARTS {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes the pending parts and their pack. All names follow from the content, so a retry adds no garbage.
    pub(super) async fn flush(&mut self) -> Result<()> {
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
        for length in (500..=all.len()).step_by(500) {
            let (kept, frame) = rebase(&layers, &all[..length], 0, u64::MAX).unwrap();
            layers.truncate(kept);
            layers.push(frame.unwrap().into());
            written += layers[kept].len();
            assert!(layers.len() <= MAX_LAYERS && delta::decode_chain(&layers, u64::MAX).unwrap() == all[..length]);
        }
        // Complete copies would take 100 times the final size.
        assert!(written < 12 * all.len(), "{written}");
        assert_eq!(rebase(&layers, &all, 0, u64::MAX).unwrap(), (layers.len(), None));
        assert_eq!(rebase(&layers, &all[..10_000], 0, u64::MAX).unwrap().0, 0);
    }
}
