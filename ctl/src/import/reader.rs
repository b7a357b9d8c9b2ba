//! Reads the rows of one chunk, checksums them, and encodes them for a stream load.

use super::canonical::{Kind, hash};
use super::checksum::Checksum;
use super::server::Server;
use super::table::{Column, Product, Table};
use super::{csv, json};
use crate::sql::{RawRow, RowStream};
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use std::borrow::Cow;

const BATCH_BYTES: usize = 256 << 10;

pub(super) struct Reader {
    rows: RowStream,
    columns: Vec<Column>,
    kinds: Vec<Kind>,
    /// For each column, the number of cells after it that hold its nested strings in hex.
    hex_cells: Vec<usize>,
    /// Whether any column needs decoding. Otherwise cells are used as they arrive.
    decodes: bool,
    compares_hex: bool,
    pub(super) checksum: Checksum,
}

struct Cell<'a> {
    value: Option<Cow<'a, [u8]>>,
    hash: u64,
}

impl Reader {
    pub(super) async fn open(server: &Server, table: &Table, chunk: &str) -> Result<Reader> {
        let (mut selects, mut hex_cells) = (Vec::new(), Vec::new());
        for column in &table.columns {
            let shape = column.shape.as_ref().filter(|_| server.product == Product::Doris);
            let hex = shape.map(|shape| shape.hex_selects(&column.select)).unwrap_or_default();
            hex_cells.push(hex.len());
            selects.push(column.select.clone());
            selects.extend(hex);
        }
        let select = format!("SELECT {} FROM {} {chunk}", selects.join(", "), server.qualified(&table.name));
        Ok(Reader {
            rows: server.session().stream(&select).await?,
            columns: table.columns.clone(),
            kinds: table.kinds(),
            hex_cells,
            decodes: table.columns.iter().any(|column| column.shape.is_some()),
            compares_hex: table.compares_hex,
            checksum: Checksum::empty(table.columns.len()),
        })
    }

    /// Reads the remaining rows only for their checksum.
    pub(super) async fn finish(mut self) -> Result<Checksum> {
        while let Some(row) = self.rows.next().await? {
            self.add(&row)?;
        }
        Ok(self.checksum)
    }

    /// The next rows in the load format for `target`; `None` after the last.
    pub(super) async fn next_batch(&mut self, target: Product) -> Result<Option<Bytes>> {
        let mut batch = Vec::with_capacity(BATCH_BYTES + BATCH_BYTES / 8);
        while batch.len() < BATCH_BYTES
            && let Some(row) = self.rows.next().await?
        {
            match self.add(&row)? {
                Some(cells) => self.write(&mut batch, target, cells.iter().map(|cell| cell.value.as_deref()))?,
                None => self.write(&mut batch, target, row.values())?,
            }
        }
        Ok((!batch.is_empty()).then(|| batch.into()))
    }

    fn write<'a>(
        &self,
        out: &mut Vec<u8>,
        target: Product,
        values: impl Iterator<Item = Option<&'a [u8]>>,
    ) -> Result<()> {
        if target != Product::Coffer {
            return json::write_row(out, &self.columns, target, values);
        }
        csv::write_row(out, values);
        Ok(())
    }

    /// Adds a row to the checksum. Returns its cells if they needed decoding.
    fn add<'a>(&mut self, row: &'a RawRow) -> Result<Option<Vec<Cell<'a>>>> {
        let mut values = row.values();
        if !self.decodes {
            self.checksum.add_row(&self.kinds, values);
            return Ok(None);
        }
        let mut cells = Vec::with_capacity(self.columns.len());
        for (column, hex_cells) in self.columns.iter().zip(&self.hex_cells) {
            let value = values.next().flatten();
            cells.push(self.decode(column, value, &values.by_ref().take(*hex_cells).collect::<Vec<_>>())?);
        }
        self.checksum.add_hashes(cells.iter().map(|cell| cell.hash));
        Ok(Some(cells))
    }

    fn decode<'a>(&self, column: &Column, value: Option<&'a [u8]>, hex: &[Option<&[u8]>]) -> Result<Cell<'a>> {
        let (Some(shape), Some(text)) = (&column.shape, value) else {
            return Ok(Cell { value: value.map(Cow::Borrowed), hash: hash(column.kind, value) });
        };
        let decoded = if hex.is_empty() { shape.decode_escaped(text) } else { shape.decode_unescaped(text, hex) };
        let decoded = decoded.ok_or_else(|| {
            Error::not_supported(format!(
                "a value of column {} cannot be read exactly: it is not UTF-8, or its text does not match its type and \
                 strings; move this table as Parquet",
                column.name
            ))
        })?;
        let structure = hash(column.kind, Some(if hex.is_empty() { text } else { &decoded.json }));
        let strings = if self.compares_hex { decoded.strings } else { 0 };
        Ok(Cell { hash: structure.wrapping_add(strings), value: Some(Cow::Owned(decoded.json)) })
    }
}
