//! What a join knows before it reads its second side: the keys of the first. They go to the backends with the scans of the
//! second side, so that rows without a partner are left out where they lie.
//!
//! The engine tells scans the least and the greatest key, through a filter that it fills in when the first side is read
//! ([`Hint`]). The keys themselves are noted here, by an operator between the join and its first side ([`KeysExec`]), as
//! hashes of numbers; other types, and sets that are too large, are left to the join.

use super::conditions::implied;
use coffer_proto::scan::{KeySketch, key_hash};
use coffer_proto::v1::{ScanCondition, ScanKeys, scan_condition::Kind};
use datafusion::arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type, Schema, TimeUnit,
    TimestampMicrosecondType,
};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{Column, DynamicFilterPhysicalExpr};
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::statistics::{ChildStats, StatisticsArgs};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Keys of one join that are noted; two bytes of each go with every request.
const MAX_KEYS: usize = 1 << 20;

/// The keys of the first side of a join.
#[derive(Debug)]
pub(crate) struct Keys {
    noted: Mutex<Noted>,
}

#[derive(Debug)]
struct Noted {
    /// Parts of the side that are not read to their end.
    parts: usize,
    /// Of each column; `None`: too many, or not numbers.
    hashes: Vec<Option<Vec<u64>>>,
    /// What was made of them when all parts were read.
    sketches: Option<Vec<Option<bytes::Bytes>>>,
}

impl Keys {
    pub(crate) fn new(parts: usize, columns: usize) -> Arc<Keys> {
        let noted = Noted { parts, hashes: vec![Some(Vec::new()); columns], sketches: None };
        Arc::new(Keys { noted: Mutex::new(noted) })
    }

    fn lock(&self) -> MutexGuard<'_, Noted> {
        // Nothing panics while it holds the lock.
        self.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, columns: &[ArrayRef]) {
        let new: Vec<Option<Vec<u64>>> = columns.iter().map(hashes).collect();
        for (known, new) in self.lock().hashes.iter_mut().zip(new) {
            *known = match (known.take(), new) {
                (Some(mut known), Some(new)) if known.len() + new.len() <= MAX_KEYS => {
                    known.extend(new);
                    Some(known)
                }
                _ => None,
            };
        }
    }

    fn part_ended(&self) {
        let mut noted = self.lock();
        noted.parts = noted.parts.saturating_sub(1);
    }

    /// A sketch of each column, once all keys are known.
    fn sketches(&self) -> Vec<Option<bytes::Bytes>> {
        let mut noted = self.lock();
        if noted.parts > 0 {
            return Vec::new();
        }
        if let Some(made) = &noted.sketches {
            return made.clone();
        }
        let sketch = |hashes: Vec<u64>| KeySketch::new(hashes.iter().copied(), hashes.len()).to_bytes();
        let made: Vec<_> = std::mem::take(&mut noted.hashes).into_iter().map(|hashes| hashes.map(sketch)).collect();
        noted.sketches = Some(made.clone());
        made
    }
}

/// Hashes of the numbers of a column, without NULL, which equals nothing. None for other types.
fn hashes(column: &ArrayRef) -> Option<Vec<u64>> {
    fn of<T: ArrowPrimitiveType<Native: Into<i128>>>(column: &ArrayRef) -> Option<Vec<u64>> {
        Some(column.as_primitive::<T>().iter().flatten().map(|value| key_hash(value.into())).collect())
    }
    match column.data_type() {
        DataType::Int8 => of::<Int8Type>(column),
        DataType::Int16 => of::<Int16Type>(column),
        DataType::Int32 => of::<Int32Type>(column),
        DataType::Int64 => of::<Int64Type>(column),
        DataType::Date32 => of::<Date32Type>(column),
        DataType::Timestamp(TimeUnit::Microsecond, None) => of::<TimestampMicrosecondType>(column),
        DataType::Decimal128(..) => of::<Decimal128Type>(column),
        _ => None,
    }
}

/// What an operator above a scan finds out, while the statement runs, about rows that it has no use for.
#[derive(Debug, Clone)]
pub(crate) struct Hint {
    pub(crate) filter: Arc<dyn PhysicalExpr>,
    /// When it is a join: the values of the columns that the filter is about.
    pub(crate) keys: Option<Arc<Keys>>,
}

impl Hint {
    /// What is known by now.
    pub(crate) fn now(&self, schema: &Schema) -> Vec<ScanCondition> {
        let filter = self.filter.as_ref().downcast_ref::<DynamicFilterPhysicalExpr>();
        let current = filter.and_then(|filter| filter.current().ok());
        let limits = current.and_then(|current| implied(&current, schema));
        let sketches = self.keys.iter().flat_map(|keys| keys.sketches());
        let keys = self.filter.children().into_iter().zip(sketches).filter_map(|(column, sketch)| {
            let column = column.as_ref().downcast_ref::<Column>()?.name().to_owned();
            Some(ScanCondition { kind: Some(Kind::Keys(ScanKeys { column, sketch: sketch? })) })
        });
        limits.into_iter().chain(keys).collect()
    }
}

/// Passes on what the first side of a join gives, and notes the keys.
#[derive(Debug)]
pub(crate) struct KeysExec {
    input: Arc<dyn ExecutionPlan>,
    columns: Vec<Arc<dyn PhysicalExpr>>,
    keys: Arc<Keys>,
}

impl KeysExec {
    pub(crate) fn new(input: Arc<dyn ExecutionPlan>, columns: Vec<Arc<dyn PhysicalExpr>>, keys: Arc<Keys>) -> KeysExec {
        KeysExec { input, columns, keys }
    }
}

impl DisplayAs for KeysExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<String> = self.columns.iter().map(ToString::to_string).collect();
        write!(f, "KeysExec: to the other side=[{}]", columns.join(", "))
    }
}

impl ExecutionPlan for KeysExec {
    fn name(&self) -> &'static str {
        "KeysExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        let mut next = TreeNodeRecursion::Continue;
        for column in &self.columns {
            next = visit(column)?;
            if next == TreeNodeRecursion::Stop {
                break;
            }
        }
        Ok(next)
    }

    fn replace_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let input = children.pop().unwrap_or_else(|| Arc::clone(&self.input));
        Ok(Arc::new(KeysExec::new(input, self.columns.clone(), Arc::clone(&self.keys))))
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut input = self.input.execute(partition, context)?;
        let (columns, keys) = (self.columns.clone(), Arc::clone(&self.keys));
        let note = move |batch: &RecordBatch| -> Result<()> {
            let values = columns.iter().map(|column| column.evaluate(batch)?.into_array(batch.num_rows()));
            keys.add(&values.collect::<Result<Vec<_>>>()?);
            Ok(())
        };
        let (schema, keys) = (input.schema(), Arc::clone(&self.keys));
        let noted = futures::stream::poll_fn(move |context| {
            let next = futures::ready!(input.poll_next_unpin(context));
            std::task::Poll::Ready(match next {
                Some(Ok(batch)) => Some(note(&batch).map(|()| batch)),
                Some(Err(error)) => Some(Err(error)),
                None => None,
            })
        });
        let end = futures::stream::once(async move { keys.part_ended() }).filter_map(|()| std::future::ready(None));
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, noted.chain(end))))
    }

    /// A plan that runs again, in a recursive query, runs without: these are the keys of the first time.
    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::clone(&self.input))
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(&self, inputs: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(Arc::clone(&inputs[0]))
    }
}
