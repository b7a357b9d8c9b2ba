//! A tablet's metadata: ids, schema, version and rowsets.
//!
//! A tablet starts empty at version 1. The load that creates version v adds one rowset `[v, v]`, or extends a trailing
//! empty rowset if it has no rows for this tablet. Rowsets cover versions 2 to `version` in order, without gaps.
//!
//! File format: 8 magic bytes; the format number, body length and body CRC32C (4 bytes each, little endian); then the
//! JSON body. A failed check is `Corrupt`, and a newer format is rejected with its number. The file is replaced
//! atomically, so a crash leaves either the old or the new content.

use crate::tablet::provenance::Provenance;
use coffer_rowset::tombstone;
pub use coffer_rowset::{DataFile, Deletion, Rowset};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::{Predicate, Schema};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const MAGIC: &[u8; 8] = b"COFFERTM";
const FORMAT: u32 = 1;
/// The format of metadata that may list files with tombstones.
const TOMBSTONE_FORMAT: u32 = 2;
const HEADER_BYTES: usize = 20;

/// The version of a tablet that was never loaded.
pub const FIRST_VERSION: u64 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TabletMeta {
    pub tablet_id: u64,
    pub table_id: u64,
    pub partition_id: u64,
    pub schema: Schema,
    /// The tablet has all versions up to and including this one.
    pub version: u64,
    /// The rowsets in version order, covering 2 to `version` without gaps.
    pub rowsets: Vec<Rowset>,
    /// The DELETE predicates that apply to older rowsets, in version order, and the tombstone marker if any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletes: Vec<Deletion>,
    /// Versions that compaction avoids merging with later ones. Advisory: losing the list only makes a backup larger.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boundaries: Vec<u64>,
    /// The snapshot that the tablet was restored from, if a restore created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<Box<Provenance>>,
    /// `(epoch, first version)` for each recovery epoch that issued versions of this tablet, as of the last publish.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lineage: Vec<(u64, u64)>,
}

impl TabletMeta {
    pub fn empty(tablet_id: u64, table_id: u64, partition_id: u64, schema: Schema) -> TabletMeta {
        TabletMeta {
            tablet_id,
            table_id,
            partition_id,
            schema,
            version: FIRST_VERSION,
            rowsets: Vec::new(),
            deletes: Vec::new(),
            boundaries: Vec::new(),
            provenance: None,
            lineage: Vec::new(),
        }
    }

    pub fn rows(&self) -> u64 {
        self.rowsets.iter().map(|rowset| rowset.rows).sum()
    }

    pub fn bytes(&self) -> u64 {
        self.files().map(|file| file.bytes).sum()
    }

    /// All files, oldest first.
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.rowsets.iter().flat_map(|rowset| &rowset.files)
    }

    /// Whether any file may have tombstones, including those that compaction replaced.
    pub(crate) fn has_tombstones(&self) -> bool {
        self.deletes.iter().any(tombstone::is_marker)
    }

    /// `schema`, extended if needed so that rewriting this tablet's files keeps their tombstones.
    pub(crate) fn keeping_tombstones(&self, schema: &Schema) -> Schema {
        if self.has_tombstones() { tombstone::extend(schema) } else { schema.clone() }
    }

    /// The meta of the next version, which adds `files`.
    pub fn next(&self, files: Vec<DataFile>) -> TabletMeta {
        let mut next = self.clone();
        next.version += 1;
        if files.iter().any(tombstone::is_in_file) && !self.has_tombstones() {
            next.deletes.push(tombstone::marker());
        }
        match next.rowsets.last_mut() {
            Some(last) if files.is_empty() && last.is_vacant() => last.to = next.version,
            _ => {
                let rows = files.iter().map(|file| file.rows).sum();
                next.rowsets.push(Rowset { from: next.version, to: next.version, rows, files, emptied: false });
            }
        }
        next
    }

    /// The meta of the next version, which deletes the rows that match `predicate`.
    pub fn without(&self, predicate: Predicate) -> TabletMeta {
        self.replacing(predicate, Vec::new())
    }

    /// The meta of the next version, in which `files` replace the rows that match `predicate`. With [`Predicate::ALL`],
    /// a single new rowset replaces all earlier rowsets, as after a compaction up to the new version.
    pub fn replacing(&self, predicate: Predicate, files: Vec<DataFile>) -> TabletMeta {
        if predicate == Predicate::ALL {
            let (next, rows) = (self.next(files.clone()), files.iter().map(|file| file.rows).sum());
            let only = Rowset { from: FIRST_VERSION + 1, to: next.version, rows, emptied: files.is_empty(), files };
            return TabletMeta { rowsets: vec![only], ..next };
        }
        let mut next = self.next(files);
        next.deletes.push(Deletion { version: next.version, predicate });
        next.deletes.sort_by_key(|delete| delete.version);
        next
    }

    /// Whether a later DELETE or a tombstone may have removed rows from `rowset`.
    pub fn is_reduced(&self, rowset: &Rowset) -> bool {
        !rowset.files.is_empty() && self.deletes.iter().any(|delete| delete.version > rowset.to)
    }

    /// The tablet as it was at exactly `version`.
    pub fn at(&self, version: u64) -> Result<TabletMeta> {
        self.at_with(version, &[], |_| true)
    }

    /// Like [`TabletMeta::at`], but may also use the `replaced` rowsets, and uses only rowsets that `may` accepts or
    /// that have no files. Picks the combination with the fewest rowsets.
    pub fn at_with(&self, version: u64, replaced: &[Rowset], may: impl Fn(&Rowset) -> bool) -> Result<TabletMeta> {
        if version > self.version {
            return Err(Error::conflict(format!(
                "tablet {} is at version {}, behind {version}",
                self.tablet_id, self.version
            )));
        }
        let end = |rowset: &Rowset| if rowset.is_vacant() { rowset.to.min(version) } else { rowset.to };
        let fits = |rowset: &&Rowset| {
            rowset.from <= version && end(rowset) <= version && (rowset.files.is_empty() || may(rowset))
        };
        let mut usable: Vec<&Rowset> = self.rowsets.iter().chain(replaced).filter(fits).collect();
        usable.sort_by_key(|rowset| rowset.from);
        // Maps each reachable version to the fewest rowsets that cover the versions up to it: (count, last rowset).
        let mut ways: BTreeMap<u64, (usize, Option<&Rowset>)> = BTreeMap::from([(FIRST_VERSION, (0, None))]);
        for rowset in usable {
            let Some((count, _)) = ways.get(&(rowset.from - 1)).copied() else { continue };
            let way = ways.entry(end(rowset)).or_insert((usize::MAX, None));
            if count + 1 < way.0 {
                *way = (count + 1, Some(rowset));
            }
        }
        let mut meta = TabletMeta { version, rowsets: Vec::new(), ..self.clone() };
        meta.deletes.retain(|delete| delete.version <= version || tombstone::is_marker(delete));
        let mut at = version;
        while at > FIRST_VERSION {
            let Some((_, Some(last))) = ways.get(&at) else { return Err(self.compacted_error(version)) };
            meta.rowsets.push(Rowset { to: at, ..(*last).clone() });
            at = last.from - 1;
        }
        meta.rowsets.reverse();
        Ok(meta)
    }

    fn compacted_error(&self, version: u64) -> Error {
        let over = self.rowsets.iter().find(|rowset| rowset.from <= version && version < rowset.to);
        let which =
            over.map_or_else(String::new, |over| format!(": versions {} to {} were merged", over.from, over.to));
        Error::conflict(format!("tablet {} has no version {version} of this form any more{which}", self.tablet_id))
    }

    /// Check the meta for internal consistency.
    pub fn check(&self) -> Result<()> {
        let mut next = FIRST_VERSION + 1;
        for rowset in &self.rowsets {
            let rows: u64 = rowset.files.iter().map(|file| file.rows).sum();
            if rowset.from != next || rowset.to < rowset.from || rows != rowset.rows {
                return Err(Error::corrupt(format!(
                    "tablet {}: rowset {}-{} does not follow version {} or does not count its rows",
                    self.tablet_id,
                    rowset.from,
                    rowset.to,
                    next - 1
                )));
            }
            next = rowset.to + 1;
        }
        if self.version + 1 != next {
            return Err(Error::corrupt(format!(
                "tablet {}: version {} but rowsets up to {}",
                self.tablet_id,
                self.version,
                next - 1
            )));
        }
        Ok(())
    }

    pub fn encode(&self) -> Result<Vec<u8>> {
        encode_listing(self, self.has_tombstones())
    }

    pub fn decode(bytes: &[u8]) -> Result<TabletMeta> {
        let mut meta: TabletMeta = decode(bytes)?;
        meta.check()?;
        // Decoding reserves at least four elements in each list, and a backend keeps the metas of all its tablets.
        meta.rowsets.iter_mut().for_each(|rowset| rowset.files.shrink_to_fit());
        meta.rowsets.shrink_to_fit();
        meta.provenance.iter_mut().for_each(|provenance| provenance.pieces.shrink_to_fit());
        Ok(meta)
    }

    pub fn load(path: &Path) -> Result<TabletMeta> {
        let read = || -> Result<TabletMeta> { TabletMeta::decode(&std::fs::read(path)?) };
        read().context(|| format!("tablet meta {}", path.display()))
    }
}

/// Encode any value in the checksummed format of a meta file.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    encode_listing(value, false)
}

/// Like [`encode`], for a value that lists files. With `has_tombstones`, releases that would misread them refuse it.
pub(super) fn encode_listing<T: Serialize>(value: &T, has_tombstones: bool) -> Result<Vec<u8>> {
    let format = if has_tombstones { TOMBSTONE_FORMAT } else { FORMAT };
    let body = serde_json::to_vec(value).map_err(|error| Error::bug(format!("encode meta: {error}")))?;
    let length = u32::try_from(body.len()).map_err(|_| Error::limit("a meta file of 4 GiB or more"))?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&format.to_le_bytes());
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

/// Splits the concatenated results of [`encode`]. A truncated one is left out.
pub(crate) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_le_bytes(*bytes.get(12..)?.first_chunk()?) as usize;
        bytes.split_off(..HEADER_BYTES + length)
    })
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let word = |from: usize| bytes.get(from..from + 4).and_then(|word| word.try_into().ok()).map(u32::from_le_bytes);
    let (Some(format), Some(length), Some(sum)) = (word(8), word(12), word(16)) else {
        return Err(Error::corrupt(format!("{} bytes, too short", bytes.len())));
    };
    if bytes[..8] != *MAGIC {
        return Err(Error::corrupt("not a meta file of Coffer"));
    }
    if format > TOMBSTONE_FORMAT {
        return Err(Error::not_supported(format!(
            "format {format} is newer than this program, which reads {TOMBSTONE_FORMAT}"
        )));
    }
    let body = &bytes[HEADER_BYTES..];
    if body.len() != length as usize || crc32c::crc32c(body) != sum {
        return Err(Error::corrupt("length or checksum does not match"));
    }
    serde_json::from_slice(body)
        .map_err(|error| Error::corrupt(format!("checksum matches but content does not: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;
    use coffer_table::{Column, ColumnType};
    use proptest::prelude::*;

    fn file(rows: u64) -> DataFile {
        DataFile { name: format!("{rows}.parquet"), bytes: rows * 10, rows, blake3: "00".repeat(32) }
    }

    fn tablet() -> TabletMeta {
        let column = Column {
            name: "id".to_owned(),
            kind: ColumnType::Int,
            nullable: false,
            default: None,
            key: true,
            comment: String::new(),
            aggregate: None,
        };
        TabletMeta::empty(
            7,
            5,
            6,
            Schema {
                columns: vec![column],
                model: coffer_table::Model::Duplicate,
                past: coffer_table::Past::default(),
            },
        )
    }

    #[test]
    fn versions_without_rows_share_one_rowset() {
        let meta = tablet().next(vec![]).next(vec![]).next(vec![file(3)]).next(vec![]);
        let spans: Vec<(u64, u64, u64)> = meta.rowsets.iter().map(|r| (r.from, r.to, r.rows)).collect();
        assert_eq!(spans, [(2, 3, 0), (4, 4, 3), (5, 5, 0)]);
        assert_eq!((meta.version, meta.rows(), meta.bytes()), (5, 3, 30));
        meta.check().unwrap();
    }

    #[test]
    fn an_earlier_version_is_exact_or_refused() {
        let meta = tablet().next(vec![file(1)]).next(vec![]).next(vec![]).next(vec![file(2)]);
        for (version, rows) in [(1, 0), (2, 1), (3, 1), (4, 1), (5, 3)] {
            let then = meta.at(version).unwrap();
            then.check().unwrap();
            assert_eq!((then.version, then.rows()), (version, rows));
        }
        assert_eq!(meta.at(6).unwrap_err().kind(), ErrorKind::Conflict);
        let mut merged = meta.clone();
        merged.rowsets = vec![Rowset { from: 2, to: 5, rows: 3, files: vec![file(3)], emptied: false }];
        merged.check().unwrap();
        assert_eq!(merged.at(4).unwrap_err().kind(), ErrorKind::Conflict);
        assert_eq!(merged.at(5).unwrap(), merged);
        // While the replaced rowsets are kept, earlier versions stay readable, as do other rowset combinations.
        let spans = |found: Result<TabletMeta>| -> Vec<(u64, u64)> {
            found.unwrap().rowsets.iter().map(|rowset| (rowset.from, rowset.to)).collect()
        };
        assert_eq!(spans(merged.at_with(4, &meta.rowsets, |_| true)), [(2, 2), (3, 4)]);
        assert_eq!(spans(merged.at_with(5, &meta.rowsets, |_| true)), [(2, 5)]);
        assert_eq!(
            spans(merged.at_with(5, &meta.rowsets, |rowset| rowset.to <= 4 || rowset.from > 4)),
            [(2, 2), (3, 4), (5, 5)]
        );
        assert!(merged.at_with(5, &meta.rowsets[..2], |rowset| rowset.to < 5).is_err());
    }

    #[test]
    fn a_rowset_emptied_by_deletes_is_not_empty_at_earlier_versions() {
        let meta = tablet().next(vec![file(1)]).next(vec![file(2)]).next(vec![]);
        let mut emptied = meta.clone();
        emptied.rowsets = vec![Rowset { from: 2, to: 4, rows: 0, files: Vec::new(), emptied: true }];
        assert_eq!(emptied.at(4).unwrap().rows(), 0);
        assert_eq!(emptied.at(2).unwrap_err().kind(), ErrorKind::Conflict, "never read as empty");
        assert_eq!(emptied.at_with(2, &meta.rowsets, |_| true).unwrap().rows(), 1);
        let later = emptied.next(vec![]);
        assert_eq!((later.at(4).unwrap().rows(), later.at(5).unwrap().rows()), (0, 0));
        assert_eq!(TabletMeta::decode(&later.encode().unwrap()).unwrap(), later);
    }

    #[test]
    fn contradictions_are_found() {
        let good = tablet().next(vec![file(1)]);
        let mut gap = good.clone();
        gap.rowsets[0].from = 3;
        let mut short = good.clone();
        short.version = 3;
        let mut count = good;
        count.rowsets[0].rows = 2;
        for meta in [gap, short, count] {
            assert_eq!(TabletMeta::decode(&meta.encode().unwrap()).unwrap_err().kind(), ErrorKind::Corrupt);
        }
    }

    /// The stored form of the optional fields that were added to format 1 after commit b35f628. Never change it.
    const GOLDEN_OPTIONAL_FIELDS: &str = r#","boundaries":[2],"provenance":{"source_key":9,"version":2,"pieces":[{"from":2,"to":2,"digest":18446744073709551616}],"downloaded":3,"peer_copied":4,"reused":5}}"#;

    #[test]
    fn boundaries_and_provenance_keep_their_stored_form() {
        let plain = serde_json::to_string(&tablet().next(vec![file(1)])).unwrap();
        let stored = format!("{}{GOLDEN_OPTIONAL_FIELDS}", plain.strip_suffix('}').unwrap());
        let meta: TabletMeta = serde_json::from_str(&stored).unwrap();
        let bytes = meta.encode().unwrap();
        assert_eq!(&bytes[HEADER_BYTES..], stored.as_bytes());
        assert_eq!(TabletMeta::decode(&bytes).unwrap(), meta);
    }

    #[test]
    fn a_lineage_keeps_its_stored_form() {
        let plain = serde_json::to_string(&tablet()).unwrap();
        let stored = format!(r#"{},"lineage":[[1800000000000000,3]]}}"#, plain.strip_suffix('}').unwrap());
        let meta = TabletMeta { lineage: vec![(1_800_000_000_000_000, 3)], ..tablet() };
        assert_eq!(&meta.encode().unwrap()[HEADER_BYTES..], stored.as_bytes());
        assert_eq!(serde_json::from_str::<TabletMeta>(&stored).unwrap(), meta);
    }

    #[test]
    fn a_newer_format_is_refused_by_name() {
        let mut bytes = tablet().encode().unwrap();
        bytes[8] = 3;
        let error = TabletMeta::decode(&bytes).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotSupported);
        assert!(error.message().contains("format 3"), "{error}");
    }

    proptest! {
        #[test]
        fn any_changed_byte_is_noticed(at in 0_usize..200, flip in 1_u8..) {
            let meta = tablet().next(vec![file(1)]);
            let mut bytes = meta.encode().unwrap();
            prop_assert_eq!(&TabletMeta::decode(&bytes).unwrap(), &meta);
            let at = at % bytes.len();
            bytes[at] ^= flip;
            prop_assert!((8..12).contains(&at) || TabletMeta::decode(&bytes).is_err());
            bytes.truncate(at);
            prop_assert!(TabletMeta::decode(&bytes).is_err());
        }
    }
}
