//! A layered manifest part, which shares its content with other snapshots.
//!
//! The content is the result of a chain of [deltas](crate::format::delta). All but a small last one are *layers*: blobs
//! in packs, which later snapshots reference as they do data. Each such pack has an identical mirror, because a lost
//! layer would cost many snapshots and no backend could supply it again.

use crate::format::checksum::Checksum;
use crate::format::delta;
use crate::format::layout::{PackId, PackPrefix};
use crate::format::manifest::{HEADER_BYTES, Head, MAX_RECORD_BYTES};
use crate::format::meta::MAX_META_BYTES;
use crate::format::pack::BlobEntry;
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use prost::Message;

/// The header of a manifest part with format version 3. Version 2 is the guard.
pub(crate) const HEADER: &[u8; HEADER_BYTES] = b"CFRMANI\n\x03\0\0\0\0\0\0\0";
/// The number of the part whose content is the snapshot's meta instead of tablets.
pub(crate) const CATALOG_PART: u32 = u32::MAX - 1;
/// Maximum size of a layered part's own object.
pub(crate) const MAX_OBJECT_BYTES: usize = 1 << 20;
pub(crate) const MAX_LAYERS: usize = 6;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LayeredPart {
    pub(crate) head: Head,
    pub(crate) job: PackPrefix,
    pub(crate) layers: Vec<Layer>,
    /// The last delta, if it is stored in the part itself.
    pub(crate) inline: Option<Bytes>,
    pub(crate) content: Checksum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Layer {
    pub(crate) pack: PackId,
    pub(crate) blob: BlobEntry,
}

/// A layered part whose layers were read.
#[derive(Debug)]
pub(crate) struct Expanded {
    pub(crate) part: LayeredPart,
    /// The layers' bytes, up to the first one with a copy that could not be read.
    pub(crate) intact: Vec<Bytes>,
    pub(crate) content: Result<Bytes>,
    /// The content without the inline delta, if a new snapshot is to build on the part.
    pub(crate) of_layers: Option<Bytes>,
}

#[derive(Message)]
struct StoredPart {
    #[prost(message, required, tag = "1")]
    head: Head,
    #[prost(string, tag = "2")]
    pack_prefix: String,
    #[prost(message, repeated, tag = "3")]
    layers: Vec<StoredLayer>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    inline: Option<Bytes>,
    #[prost(bytes = "vec", tag = "5")]
    blake3: Vec<u8>,
}

#[derive(Message)]
struct StoredLayer {
    #[prost(bytes = "vec", tag = "1")]
    blake3: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pack: Vec<u8>,
    #[prost(uint64, tag = "3")]
    offset: u64,
    #[prost(uint64, tag = "4")]
    length: u64,
}

/// Maximum size of the content of the part with this number, and of each of its layers.
pub(crate) fn content_limit(part: u32) -> u64 {
    if part == CATALOG_PART { MAX_META_BYTES } else { 2 * MAX_RECORD_BYTES as u64 }
}

impl Layer {
    pub(crate) fn packs(&self) -> [PackId; 2] {
        [self.pack, self.pack.mirror()]
    }
}

impl LayeredPart {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let layer = |Layer { pack, blob }: &Layer| StoredLayer {
            blake3: blob.checksum.as_bytes().to_vec(),
            pack: pack.as_bytes().to_vec(),
            offset: blob.offset,
            length: blob.length,
        };
        let stored = StoredPart {
            head: self.head.clone(),
            pack_prefix: self.job.to_string(),
            layers: self.layers.iter().map(layer).collect(),
            inline: self.inline.clone(),
            blake3: self.content.as_bytes().to_vec(),
        };
        [&HEADER[..], &stored.encode_to_vec()].concat()
    }

    /// Identifies the content and the layers that hold it. An unchanged part keeps it in the next snapshot and in a copy.
    pub(crate) fn content_key(&self) -> Checksum {
        let mut hasher = blake3::Hasher::new();
        hasher
            .update(self.content.as_bytes())
            .update(&[(self.head.part == CATALOG_PART).into(), self.layers.len() as u8]);
        for Layer { pack, blob } in &self.layers {
            hasher.update(pack.as_bytes()).update(&[pack.is_archived().into()]).update(blob.checksum.as_bytes());
            hasher.update(&blob.offset.to_le_bytes()).update(&blob.length.to_le_bytes());
        }
        Checksum::finish(hasher.update(self.inline.as_deref().unwrap_or_default()))
    }

    /// Parses what follows the [`HEADER`].
    pub(crate) fn parse(bytes: &[u8]) -> Result<LayeredPart> {
        let stored = StoredPart::decode(bytes).map_err(|error| Error::corrupt(error.to_string()))?;
        let limit = content_limit(stored.head.part);
        let fits = |layer: &StoredLayer| (1..=limit).contains(&layer.length) && layer.offset <= u64::MAX - limit;
        if stored.layers.len() > MAX_LAYERS || !stored.layers.iter().all(fits) {
            return Err(Error::corrupt("its layers exceed the limits of the format"));
        }
        let layer = |StoredLayer { blake3, pack, offset, length }| {
            let blob = BlobEntry { checksum: Checksum::from_slice(&blake3)?, offset, length };
            Ok(Layer { pack: PackId::from_slice(&pack)?, blob })
        };
        Ok(LayeredPart {
            head: stored.head,
            job: stored.pack_prefix.parse()?,
            layers: stored.layers.into_iter().map(layer).collect::<Result<_>>()?,
            inline: stored.inline,
            content: Checksum::from_slice(&stored.blake3)?,
        })
    }

    /// The content of the layers alone and the part's verified content, given the bytes of all layers.
    pub(crate) fn assemble(&self, layers: &[Bytes]) -> Result<(Bytes, Bytes)> {
        let limit = content_limit(self.head.part);
        let of_layers = Bytes::from(delta::decode_chain(layers, limit)?);
        let content = match &self.inline {
            Some(inline) => delta::decode(&of_layers, inline, limit)?.into(),
            None => of_layers.clone(),
        };
        if Checksum::of(&content) != self.content {
            return Err(Error::corrupt("the content of its layers does not match its BLAKE3"));
        }
        Ok((of_layers, content))
    }
}
