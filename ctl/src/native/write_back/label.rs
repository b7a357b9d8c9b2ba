//! Writes one snapshot into its label's folder.
//!
//! The order is a marker, the files, the meta, `__repo_info` if there is none, the info, and the removal of the marker.
//! After a crash the label is complete or has no info, and the marker lets the same command continue.

use super::files::Writer;
use super::plan::Pick;
use crate::native::format::layout::{self, RESTORING};
use crate::native::source::{Digest, Listing, Reader};
use crate::native::vault::Stored;
use coffer_repo::{FileRecord, Repository, TabletRecord};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes, path};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;

const CONCURRENT_CHECKS: usize = 16;
const MARKER: &str = "cofferctl native restore is writing this snapshot. Run it again to finish.\n";

/// The files of a snapshot that are written.
pub(super) struct Contents<'a> {
    stored: &'a Stored,
    /// The ids of the partitions, unless all are written.
    partitions: Option<HashSet<u64>>,
    digest: String,
    pub(super) files: u64,
    pub(super) bytes: u64,
}

impl<'a> Contents<'a> {
    pub(super) async fn of(vault: &Repository, pick: &'a Pick, only_needed: bool) -> Result<Contents<'a>> {
        let (stored, totals) = (&pick.stored, pick.stored.info.totals);
        let all = Contents {
            stored,
            partitions: None,
            digest: stored.native.listing.clone(),
            files: totals.files,
            bytes: totals.bytes,
        };
        if !only_needed || pick.is_whole() {
            return Ok(all);
        }
        let partitions =
            Some(pick.tables.iter().flat_map(|table| &table.partitions).map(|partition| partition.id).collect());
        let (mut some, mut digest) = (Contents { partitions, files: 0, bytes: 0, ..all }, Digest::default());
        for part in &stored.info.manifests {
            for file in some.files_in(stored.records(vault, &part.name).await?) {
                digest.add(&file.name, file.length);
                (some.files, some.bytes) = (some.files + 1, some.bytes + file.length);
            }
        }
        Ok(Contents { digest: digest.to_string(), ..some })
    }

    fn files_in(&self, mut records: Vec<TabletRecord>) -> impl Iterator<Item = FileRecord> + use<> {
        records.retain(|record| {
            record.tablet_id == 0 || self.partitions.as_ref().is_none_or(|ids| ids.contains(&record.partition_id))
        });
        records.into_iter().flat_map(|record| record.rowsets).flat_map(|rowset| rowset.files)
    }

    /// Whether an earlier run has written all of it, and it is still intact.
    pub(super) async fn is_written(&self, writer: &Writer) -> Result<bool> {
        let existing = Listing::read(&*writer.store, &writer.folder).await?;
        if !existing.markers.is_empty() || existing.digest.to_string() != self.digest {
            return Ok(false);
        }
        let (reader, existing) = (&Reader { store: writer.store.clone(), meter: writer.meter.clone() }, &existing);
        reader.meter.begin(format!("checking {}", self.stored.native.label), Some(self.bytes));
        let check = |at: usize| async move {
            reader.hashes(existing, at).await.map(|found| found.matches(existing.files[at].md5()))
        };
        stream::iter(0..existing.files.len())
            .map(check)
            .buffer_unordered(CONCURRENT_CHECKS)
            .try_all(std::future::ready)
            .await
    }
}

pub(super) async fn write(
    writer: &Writer,
    contents: &Contents<'_>,
    repo_info_path: &str,
    repo_info: Vec<u8>,
) -> Result<()> {
    let (store, folder, native) = (&*writer.store, &writer.folder, &contents.stored.native);
    let (markers, existing) = (path::join(folder, RESTORING), Listing::read(store, folder).await?);
    let marker = path::join(&markers, &contents.digest);
    if !existing.is_empty() && existing.markers.iter().all(|found| found.path != marker) {
        return Err(Error::invalid(format!(
            "cannot write snapshot {}: '{folder}' already exists at the target, and is never overwritten. Choose another \
             location or --to-repository",
            native.label
        )));
    }
    store
        .put_metadata(&marker, from_bytes(MARKER), PutOptions::default())
        .await
        .context(|| format!("write '{marker}'"))?;
    let unfinished = |error: Error| {
        let advice = match error.kind() {
            ErrorKind::Corrupt => {
                "run `cofferctl native repair` with the source or a copy of the vault, or restore another snapshot"
            }
            _ => "run the command again to continue",
        };
        Error::new(error.kind(), format!("{error}. '{folder}' has no info, so no cluster restores it; {advice}"))
    };
    let info = write_all_but_info(writer, contents, existing).await.map_err(unfinished)?;
    let finish = async {
        match store
            .put_metadata(repo_info_path, from_bytes(repo_info), PutOptions { create_new: true, length_hint: None })
            .await
        {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            written => written.map(drop).context(|| format!("write '{repo_info_path}'"))?,
        }
        writer.write_all(stream::iter([Ok(info)])).await
    };
    finish.await.map_err(unfinished)?;
    store
        .delete(&markers, true)
        .await
        .context(|| format!("the snapshot is complete, but '{markers}' cannot be deleted"))
}

/// Returns the record of the info, unless that exists already.
async fn write_all_but_info(writer: &Writer, contents: &Contents<'_>, existing: Listing) -> Result<Vec<FileRecord>> {
    let (stored, mut top) = (contents.stored, Vec::new());
    writer
        .meter
        .begin(format!("writing {}", stored.native.label), Some(contents.bytes.saturating_sub(existing.bytes())));
    let is_there =
        |file: &FileRecord| existing.find(&file.name).is_some_and(|at| existing.files[at].bytes == file.length);
    let parts = stream::iter(&stored.info.manifests).then(|part| stored.records(&writer.vault, &part.name));
    let batches = parts.map_ok(|records| {
        let files = contents.files_in(records);
        let (below, own): (Vec<_>, Vec<_>) =
            files.filter(|file| !is_there(file)).partition(|file| file.name.contains('/'));
        top.extend(own);
        below
    });
    writer.write_all(batches).await?;
    let (infos, metas): (Vec<_>, _) = top.into_iter().partition(|file| layout::info_timestamp(&file.name).is_some());
    writer.write_all(stream::iter([Ok(metas)])).await?;
    let mut digest: Digest = Listing::digest_now(&*writer.store, &writer.folder).await?;
    infos.iter().for_each(|info| digest.add(&info.name, info.length));
    if digest.to_string() != contents.digest {
        return Err(Error::conflict(
            "the target does not list exactly the snapshot's files; check that nothing else writes there",
        ));
    }
    Ok(infos)
}
