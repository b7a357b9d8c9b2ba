//! The conversions between tablet metas and manifest records, for tests in other modules.

use super::{restored_meta, source};
use crate::tablet::TabletMeta;
use coffer_proto::v1;
use coffer_repo::TabletRecord;
use coffer_table::Schema;

/// The record of a full backup, before the upload.
pub(crate) fn record_of(meta: &TabletMeta) -> TabletRecord {
    source::plan(meta, None).unwrap()
}

/// The validated meta that a restore builds from `record`, keeping the record's ids.
pub(crate) fn meta_of(record: &TabletRecord, schema: &Schema) -> TabletMeta {
    let TabletRecord { tablet_id, table_id, partition_id, version, .. } = *record;
    let target = v1::RestoreTablet { tablet_id, table_id, partition_id, version, ..Default::default() };
    restored_meta::new_meta(&target, schema.clone(), record).unwrap()
}
