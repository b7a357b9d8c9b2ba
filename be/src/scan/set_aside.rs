//! The `SetAsideRows` service: lists the tablet copies in `set_aside/`, and reads the rows that their tables lack.

use crate::limits::REPORT_TABLETS;
use crate::tablet::meta::FIRST_VERSION;
use crate::tablet::rowset::from_arrow;
use crate::tablet::set_aside::SetAside;
use crate::tablet::{Rowset, TabletMeta, TabletStore, checksum_mismatch, hash_file};
use crate::task::blocking;
use arrow::array::RecordBatch;
use arrow::ipc::writer::StreamWriter;
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::set_aside_rows_server::SetAsideRows;
use coffer_rowset::{Directory, ReadPlan, RowReader, tombstone};
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::path::PathBuf;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Larger batches are split between rows.
const BATCH_BYTES: usize = 4 << 20;
/// The most conditions of deletions that are reported for one copy.
const MAX_CONDITIONS: usize = 20;

pub(crate) struct SetAsideService(pub(crate) Arc<TabletStore>);

fn list(store: &TabletStore) -> Result<Vec<v1::SetAsideListing>> {
    let (mut copies, mut last) = (Vec::new(), v1::SetAsideListing::default());
    last.is_partial = store.usable_disks().count() < store.disks().len();
    for disk in store.usable_disks() {
        for (folder, tablet) in SetAside::list(disk)? {
            match SetAside::open(disk, folder, tablet) {
                Ok(copy) if copy.meta.tablet_id == tablet => copies.push(describe(&copy.meta, folder)),
                _ => last.is_partial = true,
            }
        }
    }
    let part = |copies: &[v1::SetAsideCopy]| {
        let mut part = v1::SetAsideListing::default();
        part.copies = copies.to_vec();
        part
    };
    Ok(copies.chunks(REPORT_TABLETS).map(part).chain([last]).collect())
}

fn describe(meta: &TabletMeta, folder: u64) -> v1::SetAsideCopy {
    let branch = |&(epoch, first_version): &(u64, u64)| v1::LineageBranch { epoch, first_version };
    let loads = meta.rowsets.iter().filter(|rowset| !rowset.is_vacant()).map(|rowset| rowset.to);
    let mut copy = v1::SetAsideCopy::default();
    (copy.tablet_id, copy.table_id, copy.partition_id) = (meta.tablet_id, meta.table_id, meta.partition_id);
    (copy.folder, copy.version) = (folder, meta.version);
    copy.changed_version = loads.fold(last_delete(meta), u64::max);
    copy.lineage = Some(v1::Lineage { branches: meta.lineage.iter().map(branch).collect() });
    copy
}

/// The last version that may have deleted rows.
fn last_delete(meta: &TabletMeta) -> u64 {
    let deletes = meta.deletes.iter().filter(|delete| !tombstone::is_marker(delete)).map(|delete| delete.version);
    deletes.fold(last_deleting_load(meta), u64::max)
}

/// The last version that may have deleted rows without leaving a condition.
fn last_deleting_load(meta: &TabletMeta) -> u64 {
    let loads = meta.rowsets.iter().filter(|rowset| rowset.emptied || rowset.files.iter().any(tombstone::is_in_file));
    loads.map(|rowset| rowset.to).fold(FIRST_VERSION, u64::max)
}

/// The wanted rowsets of a copy, whose files have been verified.
struct Selection {
    dir: PathBuf,
    meta: TabletMeta,
    is_whole: bool,
}

fn select(store: &TabletStore, wanted: &v1::ReadSetAside) -> Result<Selection> {
    let (folder, tablet, after) = (wanted.folder, wanted.tablet_id, wanted.after_version);
    let mut copies = store.usable_disks().filter_map(|disk| SetAside::open(disk, folder, tablet).ok());
    let copy = copies.find(|copy| copy.meta.version == wanted.version);
    let SetAside { dir, meta, replaced } =
        copy.ok_or_else(|| {
        Error::not_found(format!(
            "cannot read the set-aside rows of tablet {tablet}: no data directory of this backend has a readable folder \
             set_aside/{folder}/{tablet}. Bring its disk back, or give the rows up with DISMISS SET ASIDE ROWS"
        ))
    })?;
    let is_separate = |rowset: &Rowset| rowset.to <= after || rowset.from > after;
    let (meta, is_whole) = match meta.at_with(meta.version, &replaced, is_separate) {
        Ok(mut later) => {
            later.rowsets.retain(|rowset| rowset.to > after);
            (later, false)
        }
        Err(_) => (meta, true),
    };
    for file in meta.files() {
        if hash_file(&dir.join(&file.name))? != file.blake3 {
            return Err(checksum_mismatch(&file.name));
        }
    }
    Ok(Selection { dir, meta, is_whole })
}

fn inspect(store: &TabletStore, wanted: &v1::ReadSetAside) -> Result<v1::SetAsideContents> {
    let (Selection { meta, is_whole, .. }, mut contents) = (select(store, wanted)?, v1::SetAsideContents::default());
    contents.schema = serde_json::to_string(&meta.schema).map_err(|error| Error::bug(format!("schema: {error}")))?;
    (contents.is_whole, contents.has_deletes) = (is_whole, last_delete(&meta) > wanted.after_version);
    let deletes = meta.deletes.iter().filter(|one| !tombstone::is_marker(one) && one.version > wanted.after_version);
    let predicates = Vec::from_iter(deletes.map(|one| &one.predicate));
    for predicate in predicates.iter().take(MAX_CONDITIONS) {
        let json = serde_json::to_string(predicate).map_err(|error| Error::bug(format!("condition: {error}")))?;
        contents.delete_conditions.push(json);
    }
    contents.names_all_deletes =
        predicates.len() <= MAX_CONDITIONS && last_deleting_load(&meta) <= wanted.after_version;
    contents.partition_id = meta.partition_id;
    Ok(contents)
}

fn open(store: &TabletStore, wanted: &v1::ReadSetAside) -> Result<RowReader> {
    let schema: Schema =
        serde_json::from_str(&wanted.schema).map_err(|error| Error::invalid(format!("schema: {error}")))?;
    let (Selection { dir, meta, .. }, columns) = (select(store, wanted)?, Vec::from_iter(0..schema.columns.len()));
    let plan = ReadPlan::build(Arc::new(Directory(dir)), &schema, &meta.deletes, &columns, schema.arrow(), None)?;
    Ok(plan.read(&meta.rowsets, None))
}

fn encode(batch: &RecordBatch) -> Result<Vec<v1::SetAsideBatch>> {
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).map_err(from_arrow)?;
    writer.write(batch).map_err(from_arrow)?;
    let (bytes, half) = (writer.into_inner().map_err(from_arrow)?, batch.num_rows() / 2);
    if bytes.len() > BATCH_BYTES && half > 0 {
        return Ok([encode(&batch.slice(0, half))?, encode(&batch.slice(half, batch.num_rows() - half))?].concat());
    }
    let mut message = v1::SetAsideBatch::default();
    message.rows = bytes.into();
    Ok(vec![message])
}

impl SetAsideService {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&TabletStore) -> Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let store = Arc::clone(&self.0);
        blocking(move || work(&store)).await.map_err(|error| to_status(&error))
    }
}

#[tonic::async_trait]
impl SetAsideRows for SetAsideService {
    type ListStream = BoxStream<'static, Result<v1::SetAsideListing, Status>>;
    type ReadStream = BoxStream<'static, Result<v1::SetAsideBatch, Status>>;

    async fn list(&self, _: Request<v1::ListSetAside>) -> Result<Response<Self::ListStream>, Status> {
        Ok(Response::new(stream::iter(self.run(list).await?).map(Ok).boxed()))
    }

    async fn inspect(&self, request: Request<v1::ReadSetAside>) -> Result<Response<v1::SetAsideContents>, Status> {
        self.run(move |store| inspect(store, request.get_ref())).await.map(Response::new)
    }

    async fn read(&self, request: Request<v1::ReadSetAside>) -> Result<Response<Self::ReadStream>, Status> {
        let reader = self.run(move |store| open(store, request.get_ref())).await?;
        let batches = stream::try_unfold(reader, |mut reader| {
            blocking(move || {
                let Some(batch) = reader.next().transpose()? else { return Ok(None) };
                Ok(Some((stream::iter(encode(&batch)?).map(Ok), reader)))
            })
        });
        Ok(Response::new(batches.map_err(|error| to_status(&error)).try_flatten().boxed()))
    }
}
