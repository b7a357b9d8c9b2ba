//! Reads the requested columns of tablets at exact versions, in an order that lets another replica resume the scan (see
//! `coffer_rowset::rows`).

use crate::tablet::meta::FIRST_VERSION;
use crate::tablet::pinned::Pinned;
use crate::tablet::rows::{counts_are_exact, ranges, within};
use crate::tablet::rowset::from_arrow;
use crate::tablet::{Rowset, TabletMeta, TabletStore};
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DECIMAL64_MAX_PRECISION, DataType, Field, Schema as ArrowSchema, SchemaRef};
use coffer_proto::scan::{AFTER_VERSION, CONDITION, LAYOUT, format_layout, parse_layout};
use coffer_proto::v1;
use coffer_rowset::condition::Condition;
use coffer_rowset::{Origin, ReadPlan, RowReader, tombstone};
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Maximum rows in a count-only batch (one without columns): larger than any normal batch, but far from overflowing.
const MAX_COUNT_BATCH_ROWS: u64 = 1 << 30;

/// A scan whose tablets are all available at the requested versions. It holds no thread between batches.
#[derive(Debug)]
pub struct Scan {
    tablets: VecDeque<PinnedTablet>,
    schema: SchemaRef,
    open: Option<RowReader>,
    /// Rows of the current tablet that are still to be returned in count-only batches (those without columns).
    count_only_rows: u64,
    /// Rows remaining before the scan's limit.
    left: u64,
    /// The version ranges of the replica whose scan this one resumes; they fix the row order. Single-tablet scans only.
    layout: Option<Vec<(u64, u64)>>,
}

pub(crate) type Readable = (TabletMeta, Arc<dyn Origin>);

/// A tablet to read. Its files stay pinned until the scan has finished reading it.
#[derive(Debug)]
struct PinnedTablet {
    origin: Arc<dyn Origin>,
    meta: TabletMeta,
    /// The columns to read, by position in the tablet's schema.
    columns: Vec<usize>,
    condition: Option<Arc<Condition>>,
}

impl Scan {
    /// Open a scan. Fails with `NotFound`, `Conflict` or `Corrupt` if a tablet is missing, stale or bad; another
    /// replica may have it.
    pub fn open(store: &Arc<TabletStore>, ticket: &v1::ScanTicket) -> Result<Scan> {
        Scan::over(ticket, |wanted, may| {
            // A tablet that was never loaded does not exist on any backend.
            if wanted.version <= FIRST_VERSION && store.tablet(wanted.tablet_id).is_none() {
                return Ok(None);
            }
            let (meta, pin) = store.find(wanted.tablet_id)?.pinned(wanted.version, may)?;
            Ok(Some((meta, Pinned::origin(store, pin))))
        })
    }

    /// Opens a scan of the tablets that `find` provides, each built from rowsets that the given predicate accepts.
    pub(super) fn over(
        ticket: &v1::ScanTicket,
        find: impl Fn(&v1::TabletVersion, &dyn Fn(&Rowset) -> bool) -> Result<Option<Readable>>,
    ) -> Result<Scan> {
        let layout = if ticket.layout.is_empty() { None } else { Some(parse_layout(&ticket.layout)?) };
        if layout.is_some() && ticket.tablets.len() != 1 {
            return Err(Error::invalid("a layout is that of one tablet"));
        }
        let changed = altered_schema(ticket)?;
        let mut tablets = VecDeque::with_capacity(ticket.tablets.len());
        let mut schema = None;
        for wanted in &ticket.tablets {
            let after = ticket.after_version;
            let may = |rowset: &Rowset| {
                rowset.to <= after
                    || (rowset.from > after && layout.as_ref().is_none_or(|layout| within(layout, rowset)))
            };
            let Some((mut meta, origin)) = find(wanted, &may)? else { continue };
            if after > FIRST_VERSION {
                keep_after(&mut meta, after)?;
            }
            if meta.table_id != ticket.table_id {
                return Err(Error::invalid(format!(
                    "tablet {} belongs to table {}, not to {}",
                    wanted.tablet_id, meta.table_id, ticket.table_id
                )));
            }
            if let Some(changed) = &changed {
                meta.schema = changed.clone();
            }
            let is_changed = meta.schema.past.is_in_files();
            if is_changed && changed.is_none() && ticket.condition.is_some() {
                return Err(Error::conflict(format!(
                    "the columns of table {} were changed after this query began; repeat it",
                    ticket.table_id
                )));
            }
            let columns = positions(&meta, &ticket.columns)?;
            if schema.is_none() {
                schema = Some(projected(&meta, &columns, ticket.narrow && !is_changed));
            }
            let condition = ticket.condition.as_ref().map(|wanted| Condition::new(wanted, &meta.schema).map(Arc::new));

            tablets.push_back(PinnedTablet { origin, meta, columns, condition: condition.transpose()? });
        }
        let mut schema = schema.unwrap_or_else(ArrowSchema::empty);
        let mut told = HashMap::new();
        if let [only] = tablets.make_contiguous()
            && only.meta.schema.model.is_duplicate()
        {
            let shown = format_layout(layout.as_deref().unwrap_or(&ranges(&only.meta)));
            told.insert(LAYOUT.to_owned(), shown);
        }
        if ticket.condition.is_some() {
            told.insert(CONDITION.to_owned(), String::new());
        }
        if ticket.after_version > 0 {
            told.insert(AFTER_VERSION.to_owned(), String::new());
        }
        schema = schema.with_metadata(told);
        let left = if ticket.limit == 0 { u64::MAX } else { ticket.limit };
        Ok(Scan { tablets, schema: Arc::new(schema), open: None, count_only_rows: 0, left, layout })
    }

    /// The schema of every batch; empty if none of the tablets was ever loaded.
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// The next batch, or `None` at the end. Blocking.
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        while self.left > 0 {
            if self.count_only_rows > 0 {
                return self.count().map(Some);
            }
            if let Some(open) = &mut self.open {
                let Some(batch) = open.next().transpose()? else {
                    self.open = None;
                    continue;
                };
                let rows = batch.num_rows() as u64;
                let batch = if rows > self.left { batch.slice(0, self.left as usize) } else { batch };
                self.left -= batch.num_rows() as u64;
                return Ok(Some(batch));
            }
            let Some(PinnedTablet { origin, meta, columns, condition }) = self.tablets.pop_front() else { break };
            if columns.is_empty() && condition.is_none() && counts_are_exact(&meta) {
                self.count_only_rows = meta.rows();
                continue;
            }
            let plan = ReadPlan::build(origin, &meta.schema, &meta.deletes, &columns, self.schema.clone(), condition)?;
            let plan = plan.limited(usize::try_from(self.left).ok());
            self.open = Some(plan.read(&meta.rowsets, self.layout.as_deref()));
        }
        Ok(None)
    }

    /// A batch without columns that carries only a row count.
    fn count(&mut self) -> Result<RecordBatch> {
        let rows = self.count_only_rows.min(self.left).min(MAX_COUNT_BATCH_ROWS);
        self.left -= rows;
        self.count_only_rows -= rows;
        let options = RecordBatchOptions::new().with_row_count(Some(rows as usize));
        RecordBatch::try_new_with_options(self.schema.clone(), vec![], &options).map_err(from_arrow)
    }
}

/// Drop the rowsets up to `version` from `meta`. Fails if there is a later DELETE, because the remaining rowsets would
/// not describe every change.
fn keep_after(meta: &mut TabletMeta, version: u64) -> Result<()> {
    let signed = meta.rowsets.iter().filter(|rowset| rowset.files.iter().any(tombstone::is_in_file));
    let deletes = meta.deletes.iter().filter(|delete| !tombstone::is_marker(delete)).map(|delete| delete.version);
    if let Some(delete) = deletes.chain(signed.map(|rowset| rowset.to)).find(|delete| *delete > version) {
        return Err(Error::conflict(format!(
            "version {delete} of tablet {} is a DELETE; read the partition without after_version",
            meta.tablet_id
        )));
    }
    if let Some(emptied) =
        meta.rowsets.iter().find(|rowset| rowset.emptied && (rowset.from..rowset.to).contains(&version))
    {
        return Err(Error::conflict(format!(
            "version {} of tablet {} removed all earlier rows; read the partition without after_version",
            emptied.to, meta.tablet_id
        )));
    }
    meta.rowsets.retain(|rowset| rowset.to > version);
    Ok(())
}

/// The table's schema from the ticket, set if ALTER TABLE changed it. A tablet's own copy lags until its next load.
fn altered_schema(ticket: &v1::ScanTicket) -> Result<Option<Schema>> {
    if ticket.schema.is_empty() {
        return Ok(None);
    }
    let schema = serde_json::from_str(&ticket.schema);
    schema.map(Some).map_err(|error| Error::invalid(format!("the columns of table {}: {error}", ticket.table_id)))
}

fn positions(meta: &TabletMeta, columns: &[String]) -> Result<Vec<usize>> {
    let position = |name: &String| {
        meta.schema.index_of(name).ok_or_else(|| {
            Error::not_found(format!("tablet {} of table {} has no column '{name}'", meta.tablet_id, meta.table_id))
        })
    };
    columns.iter().map(position).collect()
}

/// The schema of the requested columns. `narrow` uses 64-bit decimals where the precision allows.
fn projected(meta: &TabletMeta, columns: &[usize], narrow: bool) -> ArrowSchema {
    let whole = meta.schema.arrow();
    let field = |column: &usize| {
        let field = whole.field(*column).clone();
        match field.data_type() {
            DataType::Decimal128(precision, scale) if narrow && *precision <= DECIMAL64_MAX_PRECISION => {
                let kind = DataType::Decimal64(*precision, *scale);
                field.with_data_type(kind)
            }
            _ => field,
        }
    };
    ArrowSchema::new(columns.iter().map(field).collect::<Vec<Field>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::{batch, delete, load, schema};
    use crate::tablet::{LoadWriter, Publish, PublishTablet, rowset};
    use arrow::array::ArrayRef;
    use coffer_proto::v1::{ScanOperator, scan_comparison, scan_condition, scan_value};
    use coffer_stdx::ErrorKind;

    fn store(dir: &std::path::Path) -> Arc<TabletStore> {
        let store = TabletStore::open(&[dir.to_owned()]).unwrap();
        for (transaction, version, ids) in [(100, 2, vec![3, 1]), (101, 3, vec![2])] {
            let mut writer = LoadWriter::begin(&store, transaction).unwrap();
            let dir = writer.dir(7).unwrap();
            writer.add(7, rowset::write_file(&dir, &schema(), &[batch(&ids)]).unwrap());
            writer.finish().unwrap();
            let tablets = vec![PublishTablet { tablet_id: 7, partition_id: 2, version, rows_expected: true }];
            let publish = Publish { transaction_id: transaction, table_id: 1, schema: schema(), delete: None, tablets };
            assert!(store.publish(&publish).is_empty());
        }
        store
    }

    fn ticket(tablets: &[(u64, u64)], columns: &[&str], limit: u64) -> v1::ScanTicket {
        let version =
            |(tablet_id, version): &(u64, u64)| v1::TabletVersion { tablet_id: *tablet_id, version: *version };
        v1::ScanTicket {
            table_id: 1,
            tablets: tablets.iter().map(version).collect(),
            columns: columns.iter().map(|name| (*name).to_owned()).collect(),
            limit,
            ..v1::ScanTicket::default()
        }
    }

    fn rows(store: &Arc<TabletStore>, ticket: &v1::ScanTicket) -> Result<Vec<String>> {
        let mut rows = Vec::new();
        let mut scan = Scan::open(store, ticket)?;
        while let Some(batch) = scan.next_batch()? {
            for row in 0..batch.num_rows() {
                let value = |array: &ArrayRef| arrow::util::display::array_value_to_string(array, row).unwrap();
                rows.push(batch.columns().iter().map(value).collect::<Vec<_>>().join(","));
            }
        }
        Ok(rows)
    }

    #[test]
    fn a_version_is_read_exactly_and_columns_in_the_order_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        assert_eq!(rows(&store, &ticket(&[(7, 3)], &["name", "ID"], 0)).unwrap(), ["n1,1", "n3,3", "n2,2"]);
        assert_eq!(rows(&store, &ticket(&[(7, 2)], &["id"], 0)).unwrap(), ["1", "3"]);
        assert_eq!(rows(&store, &ticket(&[(7, 1), (99, 1)], &["id"], 0)).unwrap(), Vec::<String>::new());
        assert_eq!(rows(&store, &ticket(&[(7, 3)], &["id"], 1)).unwrap(), ["1"]);
        assert_eq!(rows(&store, &ticket(&[(7, 3)], &[], 0)).unwrap().len(), 3);
        assert_eq!(rows(&store, &ticket(&[(7, 3), (7, 3)], &[], 4)).unwrap().len(), 4);
    }

    #[test]
    fn only_rows_loaded_after_a_version_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let after = |after_version, columns: &[&str]| {
            rows(&store, &v1::ScanTicket { after_version, ..ticket(&[(7, 3)], columns, 0) }).unwrap()
        };
        assert_eq!(after(1, &["id"]), ["1", "3", "2"]);
        assert_eq!(after(2, &["id"]), ["2"]);
        assert_eq!((after(2, &[]).len(), after(3, &[]).len()), (1, 0));
    }

    /// A condition that compares `id` with a number.
    fn id(operator: ScanOperator, value: i128) -> Option<v1::ScanCondition> {
        let value = v1::ScanValue { kind: Some(scan_value::Kind::Whole(value.to_le_bytes().to_vec().into())) };
        let compare = v1::ScanComparison {
            column: "id".to_owned(),
            operator: operator.into(),
            with: Some(scan_comparison::With::Value(value)),
        };
        Some(v1::ScanCondition { kind: Some(scan_condition::Kind::Compare(compare)) })
    }

    #[test]
    fn only_rows_that_meet_a_condition_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let found = |columns: &[&str], condition, limit| {
            rows(&store, &v1::ScanTicket { condition, ..ticket(&[(7, 3)], columns, limit) }).unwrap()
        };
        assert_eq!(found(&["name"], id(ScanOperator::GreaterOrEqual, 2), 0), ["n3", "n2"]);
        assert_eq!(found(&["name"], id(ScanOperator::GreaterOrEqual, 2), 1), ["n3"]);
        assert_eq!(found(&[], id(ScanOperator::Less, 3), 0).len(), 2, "counted without a column");
        assert_eq!(found(&["id"], id(ScanOperator::Greater, 3), 0), Vec::<String>::new());
        let wanted = v1::ScanTicket { condition: id(ScanOperator::Less, 3), ..ticket(&[(7, 3)], &["id"], 0) };
        assert!(Scan::open(&store, &wanted).unwrap().schema().metadata().contains_key(CONDITION));
        // The condition also works when a later DELETE applies, and when rows are merged.
        let less = coffer_table::Condition {
            column: "id".to_owned(),
            comparison: coffer_table::Comparison::Less,
            values: vec!["2".to_owned()],
        };
        delete(&store, 7, 4, &schema(), coffer_table::Predicate { conditions: vec![less] });
        let kept = v1::ScanTicket { condition: id(ScanOperator::Less, 3), ..ticket(&[(7, 4)], &["name"], 0) };
        assert_eq!(rows(&store, &kept).unwrap(), ["n2"]);
        let unique = coffer_table::Schema { model: coffer_table::Model::Unique, ..schema() };
        load(&store, 8, 2, &unique, &[batch(&[1, 2, 3])]);
        load(&store, 8, 3, &unique, &[batch(&[2, 3, 4])]);
        let merged = v1::ScanTicket { condition: id(ScanOperator::Greater, 1), ..ticket(&[(8, 3)], &["name"], 0) };
        assert_eq!(rows(&store, &merged).unwrap(), ["n2", "n3", "n4"]);
    }

    #[test]
    fn a_condition_from_before_the_columns_changed_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let old = v1::ScanTicket { condition: id(ScanOperator::Less, 3), ..ticket(&[(7, 3)], &["id"], 0) };
        let before = rows(&store, &v1::ScanTicket { condition: None, ..old.clone() }).unwrap();
        let tablet = store.tablet(7).unwrap();
        let mut meta = (*tablet.meta()).clone();
        meta.schema.past.changes = 1;
        tablet.replace(meta);
        let refused = Scan::open(&store, &old).err().map(|error| error.kind());
        assert_eq!(refused, Some(coffer_stdx::ErrorKind::Conflict));
        assert_eq!(rows(&store, &v1::ScanTicket { condition: None, ..old }).unwrap(), before);
    }

    #[test]
    fn narrow_scans_return_64_bit_decimals() {
        let dir = tempfile::tempdir().unwrap();
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        let decimal = |name: &str, precision| coffer_table::Column {
            name: name.to_owned(),
            kind: coffer_table::ColumnType::Decimal { precision, scale: 2 },
            ..schema().columns[1].clone()
        };
        let columns = vec![schema().columns[0].clone(), decimal("a", 6), decimal("b", 15), decimal("c", 20)];
        let wide = coffer_table::Schema { columns, model: coffer_table::Model::Unique, ..schema() };
        for (version, id) in [(2, "1"), (3, "2")] {
            let mut builder = coffer_table::BatchBuilder::new(&wide);
            for (column, value) in [id, "-1.25", "123456789.01", "5.50"].into_iter().enumerate() {
                builder.push(column, Some(value.as_bytes())).unwrap();
            }
            builder.end_row();
            load(&store, 7, version, &wide, &[builder.finish().unwrap()]);
        }
        // Version 2 has one file, which is read directly; version 3 has two files, which are merged.
        for version in [2, 3] {
            let narrow = v1::ScanTicket { narrow: true, ..ticket(&[(7, version)], &["a", "b", "c"], 0) };
            assert_eq!(rows(&store, &narrow).unwrap(), vec!["-1.25,123456789.01,5.50"; version as usize - 1]);
            let schema = Scan::open(&store, &narrow).unwrap().schema();
            assert_eq!(schema.field(1).data_type(), &DataType::Decimal64(15, 2));
            assert_eq!(schema.field(2).data_type(), &DataType::Decimal128(20, 2));
        }
    }

    #[test]
    fn missing_data_errors_are_distinguished() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let kind = |ticket: &v1::ScanTicket| rows(&store, ticket).unwrap_err().kind();
        assert_eq!(kind(&ticket(&[(7, 4)], &["id"], 0)), ErrorKind::Conflict);
        assert_eq!(kind(&ticket(&[(99, 2)], &["id"], 0)), ErrorKind::NotFound);
        assert_eq!(kind(&ticket(&[(7, 3)], &["nope"], 0)), ErrorKind::NotFound);
        assert_eq!(kind(&v1::ScanTicket { table_id: 2, ..ticket(&[(7, 3)], &["id"], 0) }), ErrorKind::Invalid);
    }

    #[test]
    fn corrupt_data_is_never_served() {
        let dir = tempfile::tempdir().unwrap();
        let first = store(dir.path());
        let tablet = first.tablet(7).unwrap();
        let path = tablet.file_path(&tablet.meta().files().next().unwrap().name);
        drop((tablet, first));
        let good = std::fs::read(&path).unwrap();
        for at in (0..good.len()).step_by(37) {
            let mut bytes = good.clone();
            bytes[at] ^= 4;
            std::fs::write(&path, &bytes).unwrap();
            let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
            let found = rows(&store, &ticket(&[(7, 2)], &["id", "name"], 0));
            assert_eq!(found.unwrap_err().kind(), ErrorKind::Corrupt, "byte {at}");
            assert_eq!(store.bad_tablets().len(), 1);
        }
        std::fs::write(&path, &good).unwrap();
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        assert_eq!(rows(&store, &ticket(&[(7, 2)], &["id"], 0)).unwrap().len(), 2);
    }

    #[test]
    fn a_broken_file_makes_its_tablet_bad() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let tablet = store.tablet(7).unwrap();
        let name = tablet.meta().files().next().unwrap().name.clone();
        std::fs::write(tablet.file_path(&name), b"garbage").unwrap();
        assert_eq!(rows(&store, &ticket(&[(7, 3)], &["id"], 0)).unwrap_err().kind(), ErrorKind::Corrupt);
        assert_eq!(store.bad_tablets().len(), 1);
    }

    #[test]
    fn an_intact_file_that_mismatches_the_schema_does_not_mark_its_tablet_bad() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let tablet = store.tablet(7).unwrap();
        let file = tablet.meta().files().next().unwrap().clone();
        let mut meta = (*tablet.meta()).clone();
        meta.schema.columns[0].name = "ID".to_owned();
        tablet.replace(meta.clone());
        assert_eq!(rows(&store, &ticket(&[(7, 2)], &["Id", "name"], 0)).unwrap(), ["1,n1", "3,n3"]);
        meta.schema.columns[1].name = "other".to_owned();
        tablet.replace(meta);
        let error = rows(&store, &ticket(&[(7, 2)], &["other"], 0)).unwrap_err();
        assert_eq!((error.kind(), store.bad_tablets().len()), (ErrorKind::Corrupt, 0), "{error}");
        tablet.verify(&file).unwrap();
        std::fs::remove_file(tablet.file_path(&file.name)).unwrap();
        assert_eq!(rows(&store, &ticket(&[(7, 2)], &["Id"], 0)).unwrap_err().kind(), ErrorKind::Corrupt);
        assert_eq!(store.bad_tablets().len(), 1);
    }
}
