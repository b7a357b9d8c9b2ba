//! A table of `information_schema` about backups. A scan asks the frontend for rows of text, and gives them their types.

use crate::backup_state::{ShownRows, StateRequest};
use crate::errors::to_engine;
use crate::lookup::Metadata;
use crate::system_tables::{column_names, columns_of, type_of};
use async_trait::async_trait;
use coffer_table::zone::{to_local, zone};
use coffer_table::{Column, calendar};
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::{MemTable, Session, TableProvider};
use datafusion::common::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The columns that hold users' names, where the text `NULL` is a name like any other.
const NAME_COLUMNS: [&str; 6] = ["archive_repository", "copy_repository", "db_name", "label", "name", "repository"];

#[derive(Debug)]
pub(crate) struct BackupTable {
    name: String,
    schema: SchemaRef,
    metadata: Arc<dyn Metadata>,
    /// The session's time zone, so that times compare with `now()`.
    zone: String,
}

impl BackupTable {
    pub(crate) fn new(name: &str, metadata: Arc<dyn Metadata>, zone: &str) -> BackupTable {
        let fields = BackupTable::columns(name).map(|column| Field::new(column.name, column.kind.arrow(), true));
        BackupTable {
            name: name.to_owned(),
            schema: Arc::new(Schema::new(Vec::from_iter(fields))),
            metadata,
            zone: zone.to_owned(),
        }
    }

    pub(crate) fn columns(table: &str) -> impl Iterator<Item = Column> + use<> {
        column_names(table)
            .zip(columns_of(table).unwrap_or_default())
            .map(|(name, marked)| Column::new(name, type_of(marked)))
    }

    fn batch(&self, (names, rows): &ShownRows) -> Result<RecordBatch> {
        let zone = zone(&self.zone).map_err(to_engine)?;
        let time = |text: &str| to_local(calendar::parse_datetime(text.trim_end_matches(" UTC").as_bytes(), 3)?, zone);
        let array = |field: &Arc<Field>| -> Result<ArrayRef> {
            let at = names.iter().position(|name| name.eq_ignore_ascii_case(&field.name().replace('_', "")));
            let is_name = NAME_COLUMNS.contains(&field.name().as_str())
                || (self.name == "snapshots" && field.name() == "snapshot");
            let is_value = |cell: &&str| !cell.is_empty() && (is_name || *cell != "NULL");
            let cells = rows.iter().map(|row| row.get(at?)?.as_deref().filter(is_value));
            Ok(match field.data_type() {
                DataType::Timestamp(..) => {
                    Arc::new(TimestampMicrosecondArray::from_iter(cells.map(|cell| time(cell?))))
                }
                other => cast(&StringArray::from_iter(cells), other)?,
            })
        };
        Ok(RecordBatch::try_new(self.schema(), self.schema.fields().iter().map(array).collect::<Result<_>>()?)?)
    }
}

/// The only values of `column` for which `condition` can hold, if it lists them.
fn allowed(condition: &Expr, column: &str) -> Option<BTreeSet<String>> {
    let is_it = |expr: &Expr| expr.try_as_col().is_some_and(|found| found.name == column);
    let text = |expr: &Expr| Some(expr.as_literal()?.try_as_str()??.to_owned());
    match condition {
        Expr::InList(test) if !test.negated && is_it(&test.expr) => test.list.iter().map(text).collect(),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Eq if is_it(left) => Some([text(right)?].into()),
            Operator::Eq if is_it(right) => Some([text(left)?].into()),
            Operator::Or => Some(&allowed(left, column)? | &allowed(right, column)?),
            Operator::And => allowed(left, column).or_else(|| allowed(right, column)),
            _ => None,
        },
        _ => None,
    }
}

#[async_trait]
impl TableProvider for BackupTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let [repositories, databases] = ["repository", "db_name"]
            .map(|column| filters.iter().filter_map(|filter| allowed(filter, column)).reduce(|a, b| &a & &b));
        let request = StateRequest { table: self.name.clone(), repositories, databases };
        let batch = self.batch(&self.metadata.backup_state(request).await.map_err(to_engine)?)?;
        MemTable::try_new(self.schema(), vec![vec![batch]])?.scan(session, projection, &[], None).await
    }
}
