//! Gives a lost tablet the files of a restored one, through hard links.
//!
//! It is installed like a clone (see `tablet::replace`), so a crash leaves it complete or absent.

use crate::tablet::replace::Replacement;
use crate::tablet::{TabletMeta, TabletStore};
use coffer_proto::v1;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use coffer_table::Schema;
use std::sync::Arc;

/// Blocking.
pub(crate) fn run(store: &Arc<TabletStore>, work: &v1::RebuildTablets) -> Result<()> {
    let schema: Schema = serde_json::from_str(&work.schema)
        .map_err(|error| Error::invalid(format!("cannot rebuild lost tablets: the table schema from the frontend is unreadable ({error}); upgrade this backend")))?;
    for tablet in &work.tablets {
        let id = tablet.tablet_id;
        if store.tablet(id).is_none_or(|here| here.meta().version < tablet.version) {
            rebuild(store, work, tablet, &schema).context(|| format!("rebuild tablet {id}"))?;
        }
    }
    Ok(())
}

fn rebuild(
    store: &Arc<TabletStore>,
    work: &v1::RebuildTablets,
    wanted: &v1::RebuildTablet,
    schema: &Schema,
) -> Result<()> {
    let restored = wanted.restored_id.map(|id| store.find(id)).transpose()?;
    let pinned = restored.as_ref().map(|tablet| tablet.pin_current());
    let mut meta = TabletMeta::empty(wanted.tablet_id, work.table_id, work.partition_id, schema.clone());
    if let Some((source, _)) = &pinned {
        (meta.version, meta.rowsets, meta.deletes) = (source.version, source.rowsets.clone(), source.deletes.clone());
    }
    let branches = work.lineage.iter().flat_map(|lineage| &lineage.branches);
    meta.lineage = branches.map(|branch| (branch.epoch, branch.first_version)).collect();
    if meta.version < wanted.version {
        meta = meta.next(Vec::new());
        meta.version = wanted.version;
        meta.rowsets.last_mut().into_iter().for_each(|vacant| vacant.to = wanted.version);
    }
    meta.check()?;
    let run = uuid::Uuid::new_v4().simple().to_string();
    let copy = match &restored {
        Some(tablet) => Replacement::on(store, tablet.disk().clone(), meta.clone(), &run)?,
        None => Replacement::begin(store, meta.clone(), &run)?,
    };
    for (tablet, file) in restored.iter().flat_map(|tablet| meta.files().map(move |file| (tablet, file))) {
        fsx::link(&tablet.file_path(&file.name), &copy.path(&file.name))?;
    }
    copy.commit()
}
