//! Opens manifest parts, and reads the layers of those that share their content.

use super::Repository;
use super::objects::unless_transient;
use crate::format::checksum::Checksum;
use crate::format::info::{SnapshotInfo, parse_json};
use crate::format::layered::{CATALOG_PART, Expanded, Layer, LayeredPart};
use crate::format::layout::{ObjectKind, PackId, SnapshotId, SnapshotObject, checksum_in};
use crate::format::manifest_reader::ManifestReader;
use crate::format::meta::SnapshotMeta;
use crate::format::pack::BlobEntry;
use crate::offload::offload;
use crate::verdict::is_damage;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::future::{BoxFuture, try_join_all};

pub(crate) fn is_catalog(name: &str) -> bool {
    SnapshotObject::parse(name).is_some_and(|object| object.kind == ObjectKind::Manifest(CATALOG_PART))
}

/// Which copies of each layer to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Copies {
    FirstIntact,
    /// For a snapshot that is going to rely on the layers.
    Both,
}

/// A manifest part of which only the header has been read, or the whole object if it is layered.
pub(crate) struct OpenPart {
    reader: ManifestReader,
    path: String,
    pub(crate) layered: Option<LayeredPart>,
}

/// A part whose layers have been read and hashed, but not decompressed.
pub(crate) struct FetchedPart {
    pub(crate) open: OpenPart,
    /// The bytes of each layer, and whether every copy that was read is intact.
    layers: Result<Vec<(Bytes, bool)>>,
    copies: Copies,
}

impl OpenPart {
    /// See [`LayeredPart::content_key`].
    pub(crate) fn content_key(&self) -> Option<Checksum> {
        self.layered.as_ref().map(LayeredPart::content_key)
    }
}

impl FetchedPart {
    /// Whether the content can be assembled.
    pub(crate) fn has_layers(&self) -> bool {
        self.layers.is_ok()
    }

    /// The part, if it is layered and all copies that were read are intact.
    pub(crate) fn if_intact(&self) -> Option<&LayeredPart> {
        let is_intact = self.layers.as_ref().is_ok_and(|layers| layers.iter().all(|(_, is_intact)| *is_intact));
        self.open.layered.as_ref().filter(|_| is_intact)
    }

    /// Decompresses the layers. A part with a lost layer opens too, because callers need to know its job and layers.
    pub(crate) async fn into_reader(self) -> ManifestReader {
        let FetchedPart { open: OpenPart { mut reader, path, layered }, layers, copies } = self;
        let Some(part) = layered else { return reader };
        let intact = layers.iter().flatten().take_while(|(_, is_intact)| *is_intact).map(|(bytes, _)| bytes.clone());
        let intact = intact.collect();
        let assembled = async {
            let (part, layers) = (part.clone(), Vec::from_iter(layers?.into_iter().map(|(bytes, _)| bytes)));
            offload(layers.iter().map(Bytes::len).sum(), move || part.assemble(&layers)).await
        };
        let assembled = assembled.await.context(|| format!("read manifest '{path}'"));
        let of_layers =
            assembled.as_ref().ok().filter(|_| copies == Copies::Both).map(|(of_layers, _)| of_layers.clone());
        reader.continue_with(Expanded { part, intact, content: assembled.map(|(_, content)| content), of_layers });
        reader
    }
}

impl Repository {
    /// Read a manifest part.
    pub async fn manifest(&self, snapshot: &SnapshotId, name: &str) -> Result<ManifestReader> {
        self.read_on(self.open_part(snapshot, name).await?).await
    }

    pub(crate) async fn open_part(&self, snapshot: &SnapshotId, name: &str) -> Result<OpenPart> {
        let path = self.layout.snapshot_object(snapshot.label(), name);
        // The name is checked before it becomes part of a request.
        checksum_in(name, "a manifest part")?;
        let body = self.store.get(&path, None).await.context(|| format!("read manifest '{path}'"))?;
        let mut reader = ManifestReader::new(body, snapshot, name, path.clone())?;
        Ok(OpenPart { layered: reader.read_if_layered().await?, reader, path })
    }

    pub(crate) fn read_on(&self, open: OpenPart) -> BoxFuture<'_, Result<ManifestReader>> {
        Box::pin(async move { Ok(self.fetch_layers(open, Copies::FirstIntact).await?.into_reader().await) })
    }

    /// Only a transient error fails.
    pub(crate) fn fetch_layers(&self, open: OpenPart, copies: Copies) -> BoxFuture<'_, Result<FetchedPart>> {
        Box::pin(async move {
            let layers = open.layered.iter().flat_map(|part| &part.layers);
            let reads = Vec::from_iter(layers.map(|layer| self.read_layer(*layer, copies)));
            let layers = unless_transient(try_join_all(reads).await);
            Ok(FetchedPart { layers: layers.context(|| format!("read manifest '{}'", open.path))?, open, copies })
        })
    }

    /// The meta of a snapshot whose `__meta_` object is a [placeholder](SnapshotMeta::placeholder).
    pub(crate) async fn read_catalog(&self, info: &SnapshotInfo) -> Result<SnapshotMeta> {
        let id = info.id()?;
        let absent = || Error::corrupt(format!("snapshot {id} has no manifest part with its table definitions"));
        let name = &info.manifests.iter().find(|part| is_catalog(&part.name)).ok_or_else(absent)?.name;
        Ok(SnapshotMeta { pack_prefix: info.pack_prefix.clone(), ..self.read_catalog_part(&id, name).await? })
    }

    pub(crate) async fn read_catalog_part(&self, id: &SnapshotId, name: &str) -> Result<SnapshotMeta> {
        let not_layered = || Error::corrupt(format!("snapshot {id} has no manifest part with its table definitions"));
        let content = self.manifest(id, name).await?.into_expanded().ok_or_else(not_layered)?.content?;
        parse_json(&content, name, crate::NEWEST_SNAPSHOT_VERSION)
    }

    /// The layer's bytes, and whether every copy that was read is intact.
    async fn read_layer(&self, Layer { pack, blob }: Layer, copies: Copies) -> Result<(Bytes, bool)> {
        let (first, second) = (self.read_blob(pack, blob), self.read_blob(pack.mirror(), blob));
        let both = match copies {
            Copies::Both => futures::join!(first, second),
            Copies::FirstIntact => match first.await {
                Ok(bytes) => return Ok((bytes, true)),
                failed => (failed, second.await),
            },
        };
        match both {
            (Ok(bytes), Ok(_)) => Ok((bytes, true)),
            (Ok(bytes), Err(error)) | (Err(error), Ok(bytes)) => {
                tracing::warn!(%error, "one copy of shared metadata is unreadable; run VERIFY REPOSITORY");
                Ok((bytes, false))
            }
            (Err(error), _) | (_, Err(error)) if !is_damage(&error) => Err(error),
            _ => Err(Error::corrupt(format!("its metadata pack {pack} and the mirror are missing or damaged"))),
        }
    }

    /// Reads a blob that fits in memory, and verifies it.
    pub(crate) async fn read_blob(&self, pack: PackId, blob: BlobEntry) -> Result<Bytes> {
        let path = self.layout.pack(&pack);
        let range = blob.offset..blob.offset.saturating_add(blob.length);
        let bytes = self.slice(&path, range).await.context(|| format!("read pack '{path}'"))?;
        if Checksum::of(&bytes) != blob.checksum {
            return Err(Error::corrupt(format!("the blob at {} of '{path}' does not match its BLAKE3", blob.offset)));
        }
        Ok(bytes.into())
    }
}
