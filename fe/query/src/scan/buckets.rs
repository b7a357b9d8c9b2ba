//! Bucket pruning. Rows are placed by a hash of the distribution columns, so if the conditions limit each of those
//! columns to a few values, only the matching buckets are read. No I/O.

use coffer_fe_meta::catalog::table::Table;
use coffer_table::route::hash_rows;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum combinations of distribution column values to hash. With more, every bucket is read.
const MAX_KEYS: usize = 1_024;

/// The distribution hashes that the conditions allow, or `None` for all.
#[derive(Debug)]
pub(crate) struct Buckets(Option<BTreeSet<u32>>);

impl Buckets {
    pub(crate) fn new(table: &Table, conditions: &[Expr]) -> Buckets {
        Buckets(hashes(table, conditions))
    }

    /// Whether bucket number `bucket` of `count` may hold matching rows.
    pub(crate) fn may_hold(&self, bucket: usize, count: usize) -> bool {
        self.0.as_ref().is_none_or(|hashes| hashes.iter().any(|hash| *hash as usize % count.max(1) == bucket))
    }
}

fn hashes(table: &Table, conditions: &[Expr]) -> Option<BTreeSet<u32>> {
    if table.bucket_columns.is_empty() {
        return None;
    }
    let mut keys: Vec<Vec<ScalarValue>> = vec![Vec::new()];
    let mut fields = Vec::new();
    for name in &table.bucket_columns {
        let kind = table.schema.columns[table.schema.index_of(name)?].kind.arrow();
        let values = conditions.iter().find_map(|condition| values(condition, name, &kind))?;
        if keys.len().saturating_mul(values.len()) > MAX_KEYS {
            return None;
        }
        let longer = |key: &Vec<ScalarValue>| {
            let with = |value: &ScalarValue| key.iter().cloned().chain([value.clone()]).collect();
            values.iter().map(with).collect::<Vec<Vec<ScalarValue>>>()
        };
        keys = keys.iter().flat_map(longer).collect();
        fields.push(Field::new(name, kind, true));
    }
    if keys.is_empty() {
        return Some(BTreeSet::new());
    }
    let column = |at: usize| ScalarValue::iter_to_array(keys.iter().map(|key| key[at].clone())).ok();
    let columns = (0..fields.len()).map(column).collect::<Option<Vec<_>>>()?;
    let positions: Vec<usize> = (0..fields.len()).collect();
    let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).ok()?;
    hash_rows(&batch, &positions).ok().map(|hashes| hashes.into_iter().collect())
}

/// The values that a condition restricts a column to, in the column's type.
fn values(condition: &Expr, name: &str, kind: &DataType) -> Option<Vec<ScalarValue>> {
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(column) if column.name.eq_ignore_ascii_case(name));
    let value = |expr: &Expr| match expr {
        Expr::Literal(value, _) if value.data_type() == *kind && !value.is_null() => Some(value.clone()),
        _ => None,
    };
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_column(left) => Some(vec![value(right)?]),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_column(right) => Some(vec![value(left)?]),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            values(left, name, kind).or_else(|| values(right, name, kind))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let (mut some, others) = (values(left, name, kind)?, values(right, name, kind)?);
            some.extend(others);
            Some(some)
        }
        Expr::InList(InList { expr, list, negated: false }) if is_column(expr) => list.iter().map(value).collect(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::map::Map;
    use coffer_proto::ids::TableId;
    use coffer_table::{Column, ColumnType, Layout, LayoutPartition, Model, Past, Router};
    use datafusion::arrow::array::{Int32Array, StringArray};
    use datafusion::prelude::{col, lit};

    fn table() -> Table {
        Table {
            id: TableId(1),
            name: "t".to_owned(),
            schema: coffer_table::Schema {
                columns: vec![Column::new("k", ColumnType::Int), Column::new("Name", ColumnType::String)],
                model: Model::Duplicate,
                past: Past::default(),
            },
            partition_columns: Vec::new(),
            partitioning: Default::default(),
            bucket_columns: vec!["Name".to_owned(), "k".to_owned()],
            properties: Default::default(),
            comment: String::new(),
            created_ms: 0,
            had_deletes: false,
            partitions: Map::default(),
        }
    }

    #[test]
    fn pruning_matches_row_placement() {
        let table = table();
        let tablets: Vec<u64> = (0..7).collect();
        let layout = Layout {
            partition_columns: Vec::new(),
            bucket_columns: table.bucket_columns.clone(),
            partitions: vec![LayoutPartition { id: 1, name: "t".to_owned(), range: None, tablets }],
        };
        let mut router = Router::new(&table.schema, &layout).unwrap();
        for number in 0..50 {
            let columns: Vec<datafusion::arrow::array::ArrayRef> =
                vec![Arc::new(Int32Array::from(vec![number])), Arc::new(StringArray::from(vec![format!("n{number}")]))];
            let row = RecordBatch::try_new(table.schema.arrow(), columns).unwrap();
            let there = router.route(&row).unwrap().tablets[0].0 as usize;
            let conditions = [col("k").eq(lit(number)), lit(format!("n{number}")).eq(col("Name"))];
            let buckets = Buckets::new(&table, &conditions);
            let read: Vec<usize> = (0..7).filter(|bucket| buckets.may_hold(*bucket, 7)).collect();
            assert_eq!(read, [there]);
        }
        let several =
            [col("k").in_list(vec![lit(1), lit(2)], false), col("Name").eq(lit("x")).or(col("Name").eq(lit("y")))];
        assert_eq!(hashes(&table, &several).unwrap().len(), 4);
        let wider = [col("k").eq(lit(1_i64)), col("Name").eq(lit("x"))];
        for unknown in [&several[..1], &wider, &[col("k").gt(lit(1)), col("Name").eq(lit("x"))]] {
            assert!(hashes(&table, unknown).is_none(), "{unknown:?}");
        }
    }
}
