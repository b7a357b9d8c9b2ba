//! Reads from an encoded [`TabletRecord`] only what a commit needs. An incremental backup passes most records of its base
//! on unchanged, and decoding them would allocate for every rowset and file.

use crate::format::checksum::Checksum;
use crate::format::info::Totals;
use crate::format::layout::PackId;
use crate::format::manifest::TabletRecord;
use crate::format::pack::BlobEntry;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};

#[derive(Debug, Default)]
pub(crate) struct Outline {
    /// The complete record.
    pub(crate) encoded: Bytes,
    pub(crate) tablet_id: u64,
    pub(crate) partition_id: u64,
    pub(crate) version: u64,
    rows: u64,
    pub(crate) has_deletes: bool,
    pub(crate) files: Vec<Extent>,
}

/// Where a file is stored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) pack: PackId,
    pub(crate) blob: BlobEntry,
}

impl Outline {
    pub(crate) fn of(tablet: &TabletRecord) -> Result<Outline> {
        Outline::parse(tablet.encode_to_vec().into())
    }

    pub(crate) fn parse(encoded: Bytes) -> Result<Outline> {
        let mut outline = Outline::default();
        for_each_field(&encoded, |field| {
            match field {
                Field::Number(1, id) => outline.tablet_id = id,
                Field::Number(3, id) => outline.partition_id = id,
                Field::Number(4, version) => outline.version = version,
                Field::Number(5, rows) => outline.rows = rows,
                Field::Bytes(6, rowset) => outline.add_rowset(rowset)?,
                Field::Bytes(7, _) => outline.has_deletes = true,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Outline { encoded, ..outline })
    }

    /// The tablet's id alone, which is found without looking at its files.
    pub(crate) fn tablet_id_in(encoded: &[u8]) -> Result<u64> {
        let mut tablet_id = 0;
        for_each_field(encoded, |field| {
            if let Field::Number(1, id) = field {
                tablet_id = id;
            }
            Ok(())
        })?;
        Ok(tablet_id)
    }

    fn add_rowset(&mut self, rowset: &[u8]) -> Result<()> {
        for_each_field(rowset, |field| match field {
            Field::Bytes(4, file) => self.add_file(file),
            _ => Ok(()),
        })
    }

    fn add_file(&mut self, file: &[u8]) -> Result<()> {
        let (mut checksum, mut pack, mut offset, mut length) = (&[][..], &[][..], 0, 0);
        for_each_field(file, |field| {
            match field {
                Field::Bytes(2, value) => checksum = value,
                Field::Bytes(3, value) => pack = value,
                Field::Number(4, value) => offset = value,
                Field::Number(5, value) => length = value,
                _ => {}
            }
            Ok(())
        })?;
        let place = || format!("a file of tablet {} in the manifest", self.tablet_id);
        let blob = BlobEntry { checksum: Checksum::from_slice(checksum).context(place)?, offset, length };
        let pack = PackId::from_slice(pack).context(place)?;
        self.files.push(Extent { pack, blob });
        Ok(())
    }

    pub(crate) fn totals(&self) -> Totals {
        let bytes = self.files.iter().map(|file| file.blob.length).fold(0, u64::saturating_add);
        Totals { bytes, files: self.files.len() as u64, rows: self.rows, tablets: 1 }
    }
}

/// The tablets of a manifest part, without their files.
#[derive(Debug, Default)]
pub(crate) struct PartTablets {
    /// The id and version of each.
    pub(crate) versions: Vec<(u64, u64)>,
    /// By partition id, the totals over the tablets without DELETEs. A partition may appear several times.
    pub(crate) partitions: Vec<(u64, Totals)>,
    pub(crate) has_deletes: bool,
    /// The size of their records.
    pub(crate) record_bytes: usize,
}

impl PartTablets {
    pub(crate) fn add(&mut self, tablet: &Outline) {
        self.versions.push((tablet.tablet_id, tablet.version));
        self.record_bytes += tablet.encoded.len();
        match self.partitions.last_mut() {
            _ if tablet.has_deletes => self.has_deletes = true,
            Some((id, totals)) if *id == tablet.partition_id => *totals += tablet.totals(),
            _ => self.partitions.push((tablet.partition_id, tablet.totals())),
        }
    }

    /// Approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        self.versions.capacity() * size_of::<(u64, u64)>() + self.partitions.capacity() * size_of::<(u64, Totals)>()
    }
}

/// A protobuf field's tag and value.
enum Field<'a> {
    Number(u32, u64),
    Bytes(u32, &'a [u8]),
}

fn for_each_field<'a>(mut message: &'a [u8], mut visit: impl FnMut(Field<'a>) -> Result<()>) -> Result<()> {
    let broken = |error: DecodeError| Error::corrupt(error.to_string());
    while !message.is_empty() {
        match decode_key(&mut message).map_err(broken)? {
            (tag, WireType::Varint) => visit(Field::Number(tag, decode_varint(&mut message).map_err(broken)?))?,
            (tag, WireType::LengthDelimited) => {
                let length = prost::decode_length_delimiter(&mut message).map_err(broken)?;
                let value = message.split_off(..length).ok_or_else(|| Error::corrupt("a field is truncated"))?;
                visit(Field::Bytes(tag, value))?;
            }
            (tag, other) => skip_field(other, tag, &mut message, DecodeContext::default()).map_err(broken)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::layout::PackPrefix;
    use crate::format::manifest::{DeleteRecord, FileRecord, RowsetRecord};

    #[test]
    fn an_outline_agrees_with_the_decoded_record_at_every_truncation() {
        let file = |offset| FileRecord {
            name: "f".to_owned(),
            blake3: vec![7; 32].into(),
            pack: PackId::random(PackPrefix::random(), 0).as_bytes().to_vec().into(),
            offset,
            length: offset + 300,
            rows: 9,
        };
        let rowset = |files| RowsetRecord { start_version: 2, end_version: 3, rows: 8, files };
        let rowsets = vec![rowset(vec![file(0), file(1 << 40)]), rowset(Vec::new()), rowset(vec![file(16)])];
        let deletes = vec![DeleteRecord::default()];
        let record = TabletRecord { tablet_id: 1, table_id: 2, partition_id: 3, version: 4, rows: 5, rowsets, deletes };
        let unknown_fixed32 = vec![(15 << 3) | 5, 1, 2, 3, 4];
        let encoded = Bytes::from([unknown_fixed32, record.encode_to_vec()].concat());
        for length in 0..=encoded.len() {
            let (found, record) = (Outline::parse(encoded.slice(..length)), TabletRecord::decode(&encoded[..length]));
            assert_eq!(found.is_ok(), record.is_ok(), "{length}");
            let (Ok(found), Ok(record)) = (found, record) else { continue };
            assert_eq!((found.tablet_id, found.partition_id), (record.tablet_id, record.partition_id));
            assert_eq!((found.version, found.has_deletes), (record.version, !record.deletes.is_empty()));
            assert_eq!((found.totals().rows, found.totals().bytes), (record.rows, record.bytes()));
            let extent = |file: &FileRecord| Extent {
                pack: file.pack_id().unwrap(),
                blob: BlobEntry { checksum: file.checksum().unwrap(), offset: file.offset, length: file.length },
            };
            assert_eq!(found.files, record.files().map(extent).collect::<Vec<_>>());
        }
    }
}
