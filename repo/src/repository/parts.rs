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
use futures::FutureExt;
use futures::future::try_join_all;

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

impl Repository {
    /// Read a manifest part.
    pub async fn manifest(&self, snapshot: &SnapshotId, name: &str) -> Result<ManifestReader> {
        self.open_part(snapshot, name, Copies::FirstIntact).await
    }

    pub(crate) async fn open_part(&self, snapshot: &SnapshotId, name: &str, copies: Copies) -> Result<ManifestReader> {
        let path = self.layout.snapshot_object(snapshot.label(), name);
        // The name is checked before it becomes part of a request.
        checksum_in(name, "a manifest part")?;
        let body = self.store.get(&path, None).await.context(|| format!("read manifest '{path}'"))?;
        let mut reader = ManifestReader::new(body, snapshot, name, path.clone())?;
        if let Some(part) = reader.read_if_layered().await? {
            reader.continue_with(self.expand(part, &path, copies).boxed().await?);
        }
        Ok(reader)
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

    /// Reads the layers. Only a transient error fails; callers need to know a part's job and layers even if it is lost.
    async fn expand(&self, part: LayeredPart, path: &str, copies: Copies) -> Result<Expanded> {
        let reads: Vec<_> = part.layers.iter().map(|layer| self.read_layer(*layer, copies)).collect();
        let mut intact = Vec::new();
        let assembled = async {
            let layers = try_join_all(reads).await?;
            intact.extend(layers.iter().take_while(|(_, is_intact)| *is_intact).map(|(bytes, _)| bytes.clone()));
            let (part, layers) = (part.clone(), Vec::from_iter(layers.into_iter().map(|(bytes, _)| bytes)));
            offload(layers.iter().map(Bytes::len).sum(), move || part.assemble(&layers)).await
        };
        let assembled = unless_transient(assembled.await.context(|| format!("read manifest '{path}'")))?;
        let of_layers =
            assembled.as_ref().ok().filter(|_| copies == Copies::Both).map(|(of_layers, _)| of_layers.clone());
        Ok(Expanded { part, intact, content: assembled.map(|(_, content)| content), of_layers })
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
