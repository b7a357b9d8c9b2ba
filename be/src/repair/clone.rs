//! The CloneTablet task: replaces this backend's replica with a copy of another backend's.
//!
//! Files that are identical in the old replica are hard-linked; the others are downloaded and checked against the
//! BLAKE3 hash in the tablet's metadata. The old replica is untouched until the new one is complete (see
//! `tablet::replace`). If a source fails, the next one is tried.

use crate::tablet::replace::{Replacement, check_ids_and_version};
use crate::tablet::{DataFile, Rowset, TabletMeta, checksum_mismatch, meta};
use crate::task::{TaskContext, blocking, changed_tablets, stat};
use coffer_proto::channel::{self, MAX_FILE_LIST_BYTES, MAX_MESSAGE_BYTES};
use coffer_proto::v1::replicas_client::ReplicasClient;
use coffer_proto::v1::task_result::Output;
use coffer_proto::v1::versions_client::VersionsClient;
use coffer_proto::{status, v1};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use std::sync::Arc;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tonic::transport::Channel;

pub async fn run(ctx: &TaskContext, work: v1::CloneTablet) -> Result<Output> {
    let id = work.tablet_id;
    let mut last = Error::unavailable(format!("tablet {id} has no replica to copy from"));
    let mut sources = Vec::from_iter(&work.sources);
    sources.sort_by_cached_key(|source| coffer_proto::links::fault(source).is_some());
    for source in sources {
        ctx.check()?;
        match clone_from(ctx, &work, source).await {
            Ok(()) => {
                tracing::info!(tablet = id, source, "replica repaired");
                return Ok(changed_tablets(
                    Vec::new(),
                    ctx.store.tablet(id).iter().map(|tablet| stat(tablet)).collect(),
                ));
            }
            Err(error) if matches!(error.kind(), ErrorKind::Cancelled | ErrorKind::NoSpace) => return Err(error),
            Err(error) => {
                tracing::warn!(tablet = id, source, %error, "cannot copy a replica");
                last = error;
            }
        }
    }
    Err(last).context(|| format!("copy tablet {id}"))
}

async fn clone_from(ctx: &TaskContext, work: &v1::CloneTablet, source: &str) -> Result<()> {
    if ctx.store.tablet(work.tablet_id).is_some_and(|tablet| tablet.meta().version >= work.version) {
        return Ok(());
    }
    let peer = format!("backend {source}");
    let channel = channel::connect(source)?;
    let mut client = ReplicasClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let (meta, replaced) = describe(channel, &mut client, work.tablet_id, &peer).await?;
    check_ids_and_version(&meta, work.tablet_id, work.table_id, work.partition_id, work.version)
        .context(|| peer.clone())?;
    let files: Vec<DataFile> = meta.files().cloned().collect();
    ctx.progress.set_total(meta.bytes(), files.len() as u64);
    let (store, run) = (ctx.store.clone(), uuid::Uuid::new_v4().simple().to_string());
    let copy = blocking(move || Replacement::begin(&store, meta, &run)).await?;
    let copy = Arc::new(copy);
    for file in files {
        fetch(ctx, &mut client, work.tablet_id, &peer, &file, &copy).await?;
        ctx.progress.add(file.bytes, 1);
    }
    let replaced = copy_replaced(ctx, &mut client, work.tablet_id, &peer, replaced, &copy).await?;
    let copy = Arc::into_inner(copy).ok_or_else(|| Error::bug("a copy of a tablet is still being written"))?;
    blocking(move || copy.keep_replaced(replaced).and_then(|()| copy.commit())).await
}

/// The source's meta and replaced rowsets. An older backend, or one with too long a list, gives only the meta.
async fn describe(
    channel: Channel,
    client: &mut ReplicasClient<Channel>,
    tablet_id: u64,
    peer: &str,
) -> Result<(TabletMeta, Vec<Rowset>)> {
    let request = v1::DescribeTablet { tablet_id };
    let mut versions = VersionsClient::new(channel).max_decoding_message_size(MAX_FILE_LIST_BYTES);
    let (meta, replaced) = match versions.describe(request).await.map(tonic::Response::into_inner) {
        Ok(found) => (found.meta, meta::decode(&found.replaced)?),
        Err(error) if matches!(error.code(), tonic::Code::Unimplemented | tonic::Code::OutOfRange) => (
            client.describe(request).await.map_err(|error| status::from_status(&error, peer))?.into_inner().meta,
            Vec::new(),
        ),
        Err(error) => return Err(status::from_status(&error, peer)),
    };
    Ok((TabletMeta::decode(&meta).context(|| format!("{peer}: description of the tablet"))?, replaced))
}

/// Copies the replaced rowsets, and returns those that arrived. History that is lost or too large must not stop a repair.
async fn copy_replaced(
    ctx: &TaskContext,
    client: &mut ReplicasClient<Channel>,
    tablet_id: u64,
    peer: &str,
    replaced: Vec<Rowset>,
    copy: &Arc<Replacement>,
) -> Result<Vec<Rowset>> {
    let (bytes, target) =
        (replaced.iter().flat_map(|rowset| &rowset.files).map(|file| file.bytes).sum::<u64>(), Arc::clone(copy));
    if blocking(move || Ok(target.room())).await? / 2 < bytes {
        tracing::warn!(tablet = tablet_id, bytes, "no room for the history of a copied replica");
        return Ok(Vec::new());
    }
    let mut copied = Vec::new();
    'rowsets: for rowset in replaced {
        for file in &rowset.files {
            match fetch(ctx, client, tablet_id, peer, file, copy).await {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => {
                    tracing::info!(tablet = tablet_id, %error, "a replaced rowset is not copied");
                    rowset.files.iter().try_for_each(|file| fsx::remove(&copy.path(&file.name)))?;
                    continue 'rowsets;
                }
                fetched => fetched?,
            }
        }
        copied.push(rowset);
    }
    Ok(copied)
}

async fn fetch(
    ctx: &TaskContext,
    client: &mut ReplicasClient<Channel>,
    tablet_id: u64,
    peer: &str,
    file: &DataFile,
    copy: &Arc<Replacement>,
) -> Result<()> {
    ctx.check()?;
    let (old, wanted) = (Arc::clone(copy), file.clone());
    if blocking(move || old.reuse(&wanted)).await? {
        return Ok(());
    }
    let failed = |error: &tonic::Status| status::from_status(error, peer);
    let request = v1::ReadTabletFile { tablet_id, name: file.name.clone() };
    let mut stream = client.read(request).await.map_err(|error| failed(&error))?.into_inner();
    let path = copy.path(&file.name);
    let name = || format!("write {}", path.display());
    let mut out = File::create(&path).await.context(name)?;
    let (mut hasher, mut bytes) = (blake3::Hasher::new(), 0);
    while let Some(message) = stream.message().await.map_err(|error| failed(&error))? {
        ctx.check()?;
        bytes += message.data.len() as u64;
        if bytes > file.bytes {
            break;
        }
        hasher.update(&message.data);
        out.write_all(&message.data).await.context(name)?;
    }
    out.flush().await.context(name)?;
    if bytes == file.bytes && hasher.finalize().to_hex().as_str() == file.blake3 {
        return Ok(());
    }
    Err(checksum_mismatch(&file.name)).context(|| peer.to_owned())
}
