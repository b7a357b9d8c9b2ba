//! Checked reads of packs for another repository, and repairs from one.

use super::check::{PackContents, Tail};
use super::references::Window;
use super::report::damage_of;
use super::request::Selection;
use crate::format::health::PackDamage;
use crate::format::layout::{PackId, SnapshotId};
use crate::format::pack::BlobEntry;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use coffer_store::ByteStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use tokio::io::AsyncWriteExt;

impl Repository {
    /// The bytes of a pack. Unless every blob is intact, the stream fails before the trailer.
    pub(crate) async fn read_checked(&self, pack: &PackContents) -> Result<ByteStream> {
        let (tail, repository, id) = (self.read_tail(pack).await?, self.clone(), pack.id);
        let head = match tail.start {
            0 => stream::empty().boxed(),
            end => stream::once(async move { repository.read_pack(&id, 0..end).await }).try_flatten().boxed(),
        };
        let next = |reading: Option<(ByteStream, Tail)>| async move {
            let Some((mut head, mut tail)) = reading else { return Ok::<_, Error>(None) };
            let Some(chunk) = head.try_next().await? else { return Ok(Some((Bytes::from(tail.finish()?), None))) };
            tail.hasher.feed(&chunk);
            Ok(Some((chunk, Some((head, tail)))))
        };
        Ok(stream::try_unfold(Some((head, tail)), next).boxed())
    }

    /// The blobs that these manifest parts expect in the `wanted` packs, for as many of the packs as fit in memory.
    pub(crate) async fn expected_blobs(
        &self,
        parts: Vec<(SnapshotId, String)>,
        wanted: &BTreeSet<PackId>,
    ) -> Result<Vec<PackContents>> {
        let mut window = Window::new(0, u64::MAX);
        for (id, name) in parts {
            let part = damage_of(self.read_part(&id, &name).await)?.ok().filter(|part| part.lost.is_none());
            let part =
                part.ok_or_else(|| Error::unavailable(format!("snapshot '{}' became unreadable", id.label())))?;
            for file in part.files.iter().filter(|file| wanted.contains(&file.pack)) {
                window.add(Selection::All.position(&file.pack), file);
            }
        }
        Ok(window.into_packs().map(|pack| pack.contents).collect())
    }

    /// Refills a pack's lost blobs from the same pack in `copy`, through temporary files in the directory `scratch`.
    /// Returns the damage that remains.
    pub async fn repair_from(
        &self,
        copy: &Repository,
        pack: &PackContents,
        damage: PackDamage,
        scratch: &Path,
    ) -> Result<Option<PackDamage>> {
        if !damage.lost.is_empty() && !copy.exists(&copy.layout.pack(&pack.id)).await? {
            return Ok(Some(damage));
        }
        let dir = tempfile::tempdir_in(scratch)?;
        let lost = pack.blobs.iter().copied().filter(|blob| damage.loses(blob)).collect();
        let fetch = |blob: BlobEntry| {
            let path = dir.path().join(format!("{}-{}", blob.offset, blob.checksum));
            async move { Ok(damage_of(copy.save_blob(pack.id, blob, &path).await)?.ok().map(|()| (blob.checksum, path))) }.boxed()
        };
        let mut sources: HashMap<_, Vec<PathBuf>> = HashMap::new();
        for (checksum, path) in concurrently(lost, fetch).await?.into_iter().flatten() {
            sources.entry(checksum).or_default().push(path);
        }
        match self.rebuild_pack(pack, &damage, &sources, tempfile::tempfile_in(scratch)?).await? {
            true => self.diagnose(pack).await,
            false => Ok(Some(damage)),
        }
    }

    async fn save_blob(&self, pack: PackId, blob: BlobEntry, path: &Path) -> Result<()> {
        let mut body = self.read_pack(&pack, blob.offset..blob.offset.saturating_add(blob.length)).await?;
        let mut file = tokio::fs::File::create(path).await?;
        while let Some(chunk) = body.try_next().await? {
            file.write_all(&chunk).await?;
        }
        Ok(file.flush().await?)
    }
}
