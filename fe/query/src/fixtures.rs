//! In-memory tablets that replace backends in this crate's tests.

use crate::scan::conditions::physical;
use crate::scan::source::{Batches, Reported, Source};
use async_trait::async_trait;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::scan::CONDITION;
use coffer_proto::v1::scan_comparison::With;
use coffer_proto::v1::scan_condition::Kind;
use coffer_proto::v1::{
    ColumnFacts, ScanCondition, ScanConditions, ScanFacts, ScanOperator, ScanTicket, ScanValue, TabletFacts,
    TabletVersion, scan_value,
};
use coffer_stdx::{Error, Result};
use datafusion::arrow::array::{AsArray, Int32Array, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::{Int32Type, Schema};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, Operator, binary_expr, ident, lit};
use futures::StreamExt;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

pub(super) fn ints(values: &[i32]) -> RecordBatch {
    let array = Arc::new(Int32Array::from(values.to_vec())) as _;
    RecordBatch::try_from_iter_with_nullable([("n", array, true)]).unwrap()
}

/// The numbers of the first column.
pub(super) fn numbers(batches: &[RecordBatch]) -> Vec<i32> {
    let values = |batch: &RecordBatch| batch.column(0).as_primitive::<Int32Type>().values().to_vec();
    batches.iter().flat_map(values).collect()
}

/// A mock source in which every backend holds every tablet, with injectable failures.
#[derive(Debug, Default)]
pub(super) struct Memory {
    tablets: HashMap<u64, Vec<RecordBatch>>,
    breaks: Mutex<HashMap<(String, u64), (usize, Error)>>,
    opened: Mutex<Vec<(String, u64)>>,
    layouts: Mutex<Vec<String>>,
    conditions: Mutex<Vec<Option<ScanCondition>>>,
    facts_enabled: AtomicBool,
    ignores_conditions: AtomicBool,
}

impl Memory {
    pub(super) fn new(tablets: &[(u64, Vec<Vec<i32>>)]) -> Arc<Memory> {
        let tablets = tablets.iter().map(|(id, batches)| (*id, batches.iter().map(|batch| ints(batch)).collect()));
        Memory::of(tablets.collect())
    }

    pub(super) fn of(tablets: HashMap<u64, Vec<RecordBatch>>) -> Arc<Memory> {
        Arc::new(Memory { tablets, ..Memory::default() })
    }

    /// Makes the scan of a tablet on one backend fail after `batches` batches.
    pub(super) fn break_after(&self, address: &str, tablet: u64, batches: usize, error: Error) {
        self.breaks.lock().unwrap().insert((address.to_owned(), tablet), (batches, error));
    }

    pub(super) fn any_tablet(&self) -> u64 {
        *self.tablets.keys().next().unwrap()
    }

    /// The requested layouts, in order.
    pub(super) fn layouts(&self) -> Vec<String> {
        self.layouts.lock().unwrap().clone()
    }

    /// Enables statistics replies for tablets of the form `(id INT, ...)`.
    pub(super) fn enable_facts(&self) {
        self.facts_enabled.store(true, Ordering::Relaxed);
    }

    /// Makes scans return all rows, as a faulty backend would.
    pub(super) fn ignore_conditions(&self) {
        self.ignores_conditions.store(true, Ordering::Relaxed);
    }

    /// The pushed-down conditions, in request order.
    pub(super) fn conditions(&self) -> Vec<Option<ScanCondition>> {
        self.conditions.lock().unwrap().clone()
    }

    /// The address and tablet of each opened scan, in order.
    pub(super) fn opened(&self) -> Vec<(String, u64)> {
        self.opened.lock().unwrap().clone()
    }
}

#[async_trait]
impl Source for Memory {
    fn alive(&self, _: BackendId) -> bool {
        true
    }

    fn reported(&self, tablet: TabletId, _: BackendId) -> Option<Reported> {
        let batches = self.tablets.get(&tablet.0)?;
        Some(Reported { version: 2, rows: batches.iter().map(|batch| batch.num_rows() as u64).sum() })
    }

    async fn facts(&self, _: &str, ticket: ScanTicket) -> Result<ScanFacts> {
        if !self.facts_enabled.load(Ordering::Relaxed) {
            return Err(Error::unavailable("a backend that does not answer"));
        }
        let whole = |value: i32| {
            let kind = Some(scan_value::Kind::Whole(i128::from(value).to_le_bytes().to_vec().into()));
            ScanValue { kind }
        };
        let facts = |wanted: &TabletVersion| {
            let batches = self.tablets.get(&wanted.tablet_id).cloned().unwrap_or_default();
            let ids = |batch: &RecordBatch| batch.column(0).as_primitive::<Int32Type>().iter().collect::<Vec<_>>();
            let ids: Vec<Option<i32>> = batches.iter().flat_map(ids).collect();
            let id = ColumnFacts {
                least: ids.iter().flatten().min().map(|id| whole(*id)),
                greatest: ids.iter().flatten().max().map(|id| whole(*id)),
                nulls: Some(ids.iter().filter(|id| id.is_none()).count() as u64),
            };
            let columns = vec![id, ColumnFacts::default()];
            let (tablet_id, rows) = (wanted.tablet_id, ids.len() as u64);
            TabletFacts { tablet_id, rows, rows_exact: true, columns, columns_exact: true }
        };
        Ok(ScanFacts { tablets: ticket.tablets.iter().map(facts).collect() })
    }

    async fn open(&self, address: &str, ticket: ScanTicket) -> Result<Batches> {
        let tablet = ticket.tablets[0].tablet_id;
        self.opened.lock().unwrap().push((address.to_owned(), tablet));
        self.layouts.lock().unwrap().push(ticket.layout.clone());
        self.conditions.lock().unwrap().push(ticket.condition.clone());
        let batches = self.tablets.get(&tablet).cloned().unwrap_or_default();
        let batches = batches.iter().map(|batch| match &ticket.condition {
            Some(_) if self.ignores_conditions.load(Ordering::Relaxed) => as_filtered(batch.clone()),
            Some(condition) => chosen(batch, condition),
            None => batch.clone(),
        });
        let mut items: Vec<Result<RecordBatch>> = batches
            .map(|batch| {
                let wanted: Vec<usize> =
                    ticket.columns.iter().map(|name| batch.schema().index_of(name).unwrap()).collect();
                Ok(batch.project(&wanted).unwrap())
            })
            .collect();
        if let Some((count, error)) = self.breaks.lock().unwrap().get(&(address.to_owned(), tablet)).cloned() {
            items.truncate(count);
            items.push(Err(error));
        }
        Ok(futures::stream::iter(items).boxed())
    }
}

/// Filters a batch by a ticket's condition, using DataFusion.
fn chosen(batch: &RecordBatch, condition: &ScanCondition) -> RecordBatch {
    let schema = DFSchema::try_from(batch.schema()).unwrap();
    let condition = physical(&expr(condition, batch.schema_ref()), &schema).unwrap();
    let met = condition.evaluate(batch).unwrap().into_array(batch.num_rows()).unwrap();
    as_filtered(filter_record_batch(batch, met.as_boolean()).unwrap())
}

fn as_filtered(batch: RecordBatch) -> RecordBatch {
    let told = HashMap::from([(CONDITION.to_owned(), String::new())]);
    let schema = batch.schema_ref().as_ref().clone().with_metadata(told);
    batch.with_schema(Arc::new(schema)).unwrap()
}

fn expr(condition: &ScanCondition, schema: &Schema) -> Expr {
    let some = |some: &ScanConditions| some.of.iter().map(|one| expr(one, schema)).collect::<Vec<_>>();
    let literal = |column: &str, value: &ScanValue| {
        let kind = schema.field_with_name(column).unwrap().data_type();
        lit(match (value.kind.clone().unwrap(), kind) {
            (scan_value::Kind::Whole(whole), kind) => {
                let whole = i128::from_le_bytes(whole.as_ref().try_into().unwrap());
                ScalarValue::Int32(Some(whole.try_into().unwrap())).cast_to(kind).unwrap()
            }
            (scan_value::Kind::Real(value), _) => ScalarValue::Float64(Some(value)),
            (scan_value::Kind::Text(text), _) => ScalarValue::Utf8(Some(text)),
        })
    };
    let operator = |operator| match operator {
        ScanOperator::Equal => Operator::Eq,
        ScanOperator::NotEqual => Operator::NotEq,
        ScanOperator::Less => Operator::Lt,
        ScanOperator::LessOrEqual => Operator::LtEq,
        ScanOperator::Greater => Operator::Gt,
        ScanOperator::GreaterOrEqual => Operator::GtEq,
        ScanOperator::Unspecified => panic!("no operator"),
    };
    match condition.kind.as_ref().unwrap() {
        Kind::All(of) => some(of).into_iter().reduce(Expr::and).unwrap_or(lit(true)),
        Kind::Any(of) => some(of).into_iter().reduce(Expr::or).unwrap_or(lit(false)),
        Kind::Not(of) => !some(of).remove(0),
        Kind::Compare(compare) => {
            let other = match compare.with.as_ref().unwrap() {
                With::Value(value) => literal(&compare.column, value),
                With::Other(other) => ident(other),
            };
            binary_expr(ident(&compare.column), operator(compare.operator()), other)
        }
        Kind::OneOf(list) => {
            ident(&list.column).in_list(list.values.iter().map(|value| literal(&list.column, value)).collect(), false)
        }
        Kind::Like(like) if like.negated => ident(&like.column).not_like(lit(&like.pattern)),
        Kind::Like(like) => ident(&like.column).like(lit(&like.pattern)),
        Kind::IsNull(column) => ident(column).is_null(),
        // Ignoring a join key filter is allowed, because the join checks the keys again.
        Kind::Keys(_) => lit(true),
    }
}
