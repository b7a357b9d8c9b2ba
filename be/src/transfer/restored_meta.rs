//! Builds the meta of a restored tablet, from a manifest record or a peer's meta. Pure.

use crate::tablet::layout::META;
use crate::tablet::provenance::Fingerprint;
use crate::tablet::replace::check_ids_and_version;
use crate::tablet::{DataFile, Deletion, Provenance, Rowset, TabletMeta};
use coffer_proto::v1;
use coffer_repo::{DeleteRecord, RowsetRecord, TabletRecord};
use coffer_rowset::tombstone;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use coffer_table::schema::RestoreSchema;
use std::collections::HashSet;

#[derive(Debug)]
pub(super) struct TargetMeta {
    pub(super) meta: TabletMeta,
    /// The schema to convert the files to, if they need conversion.
    pub(super) convert_to: Option<Schema>,
    /// Whether the files come from a peer backend that already converted them, so they differ from the snapshot's.
    pub(super) converted: bool,
}

/// Describes the tablet `target` for error messages.
pub(super) fn name_of(target: &v1::RestoreTablet) -> String {
    format!("tablet {} of the snapshot, restored as {}", target.source_tablet_id, target.tablet_id)
}

/// The tablet's schema in the snapshot, and the schema to convert its files to, if any.
fn schemas(target: &v1::RestoreTablet) -> Result<(Schema, Option<Schema>)> {
    match serde_json::from_str(&target.schema).map_err(|error| Error::bug(format!("schema of the task: {error}")))? {
        RestoreSchema::Unchanged(schema) => Ok((schema, None)),
        RestoreSchema::Converted { from, to } => Ok((from, Some(to))),
    }
}

impl TargetMeta {
    pub(super) fn from_record(target: &v1::RestoreTablet, record: &TabletRecord) -> Result<TargetMeta> {
        let (schema, convert_to) = schemas(target)?;
        let mut meta = new_meta(target, schema, record).context(|| name_of(target))?;
        let record_digest = convert_to.is_none().then(|| record.content_digest());
        meta.provenance =
            Some(Box::new(Provenance { source_key: target.source_key, record_digest, ..provenance_of(&meta)? }));
        Ok(TargetMeta { meta, convert_to, converted: false })
    }

    pub(super) fn from_peer(target: &v1::RestoreTablet, meta: TabletMeta) -> Result<TargetMeta> {
        let (schema, convert_to) = schemas(target)?;
        check_ids_and_version(&meta, target.tablet_id, target.table_id, target.partition_id, target.version)?;
        if meta.version != target.version || meta.schema != *convert_to.as_ref().unwrap_or(&schema) {
            return Err(Error::conflict(format!("its tablet {} has another version or schema", meta.tablet_id)));
        }
        check_file_names(&meta)?;
        Ok(TargetMeta { meta, convert_to: None, converted: convert_to.is_some() })
    }
}

/// Fingerprint the rowsets and DELETEs of `meta`, which must be exactly those of the snapshot.
pub(super) fn provenance_of(meta: &TabletMeta) -> Result<Provenance> {
    let mut pieces = Vec::new();
    for rowset in meta.rowsets.iter().filter(|rowset| !rowset.files.is_empty()) {
        let hashes: String = rowset.files.iter().map(|file| file.blake3.as_str()).collect();
        pieces.push(Fingerprint::new(rowset.from, rowset.to, &hashes));
    }
    for Deletion { version, predicate } in meta.deletes.iter().filter(|delete| !tombstone::is_marker(delete)) {
        let text = serde_json::to_string(predicate).map_err(|error| Error::bug(format!("write a DELETE: {error}")))?;
        pieces.push(Fingerprint::new(*version, *version, &text));
    }
    pieces.sort_unstable();
    Ok(Provenance { version: meta.version, pieces, ..Provenance::default() })
}

/// The meta of the restored tablet: new ids and unchanged rowsets.
pub(super) fn new_meta(target: &v1::RestoreTablet, schema: Schema, record: &TabletRecord) -> Result<TabletMeta> {
    if record.version != target.version {
        return Err(Error::corrupt(format!(
            "its manifest has version {}, but its partition was backed up at version {}",
            record.version, target.version
        )));
    }
    let meta = TabletMeta {
        tablet_id: target.tablet_id,
        table_id: target.table_id,
        partition_id: target.partition_id,
        schema,
        version: target.version,
        rowsets: record.rowsets.iter().map(rowset).collect::<Result<_>>()?,
        deletes: record.deletes.iter().map(deletion).collect::<Result<_>>()?,
        boundaries: Vec::new(),
        provenance: None,
        lineage: Vec::new(),
    };
    meta.check()?;
    check_file_names(&meta)?;
    Ok(meta)
}

fn deletion(record: &DeleteRecord) -> Result<Deletion> {
    let predicate = serde_json::from_str(&record.predicate).map_err(|error| {
        Error::corrupt(format!("the conditions of a DELETE in its manifest cannot be read: {error}"))
    })?;
    Ok(Deletion { version: record.version, predicate })
}

fn rowset(record: &RowsetRecord) -> Result<Rowset> {
    let file = |file: &coffer_repo::FileRecord| -> Result<DataFile> {
        let blake3 = file.checksum()?.to_string();
        Ok(DataFile { name: file.name.clone(), bytes: file.length, rows: file.rows, blake3 })
    };
    Ok(Rowset {
        from: record.start_version,
        to: record.end_version,
        rows: record.rows,
        files: record.files.iter().map(file).collect::<Result<_>>()?,
        // `emptied` matters only for reads of earlier versions, and a restored tablet is never read at those.
        emptied: false,
    })
}

fn check_file_names(meta: &TabletMeta) -> Result<()> {
    let mut seen = HashSet::new();
    for DataFile { name, .. } in meta.files() {
        check_file_name(name)?;
        if !seen.insert(name) {
            return Err(Error::corrupt(format!("its manifest has two files named '{name}'")));
        }
    }
    Ok(())
}

/// Check a file name from an untrusted manifest: it must stay inside the tablet's directory and must not be `meta`.
fn check_file_name(name: &str) -> Result<()> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if name != META && !name.starts_with('.') && (1..=200).contains(&name.len()) && name.bytes().all(plain) {
        return Ok(());
    }
    Err(Error::corrupt(format!("its manifest has a file named '{}', which no tablet has", name.escape_debug())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_stay_in_the_directory() {
        for name in ["a.parquet", "0_1-x.parquet"] {
            check_file_name(name).unwrap();
        }
        for name in ["", "meta", "..", ".hidden", "a/b", "/etc/x", "a\0", "ä", &"x".repeat(201)] {
            assert!(check_file_name(name).is_err(), "{name}");
        }
    }
}
