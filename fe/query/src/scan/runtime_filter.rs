//! Runtime join filters. The keys of a join's build side are sent with the scans of its probe side, so that backends
//! drop rows without a match.
//!
//! DataFusion gives scans the minimum and maximum key through a dynamic filter, which it fills once the build side is
//! read ([`Hint`]). The keys themselves are collected as hashes by [`KeysExec`], between the join and its build side.
//! Non-numeric keys and oversized sets are left to the join.

use super::conditions::implied;
use coffer_proto::scan::{KeySketch, key_hash};
use coffer_proto::v1::scan_condition::Kind;
use coffer_proto::v1::{ScanCondition, ScanKeys};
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

/// Maximum build side keys collected per join. Each key adds two bytes to every scan request.
const MAX_KEYS: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Keys {
    collected: Mutex<Collected>,
}

#[derive(Debug)]
struct Collected {
    /// Build side partitions that are not fully read yet.
    parts: usize,
    /// Key hashes per column; `None` if there are too many or they are not numbers.
    hashes: Vec<Option<Vec<u64>>>,
    /// A `KeySketch` of each column's hashes, built once all partitions are read.
    sketches: Option<Vec<Option<bytes::Bytes>>>,
}

impl Keys {
    pub(crate) fn new(parts: usize, columns: usize) -> Arc<Keys> {
        let noted = Collected { parts, hashes: vec![Some(Vec::new()); columns], sketches: None };
        Arc::new(Keys { collected: Mutex::new(noted) })
    }

    fn lock(&self) -> MutexGuard<'_, Collected> {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// The serialized `KeySketch` of each key column. Empty until the whole build side has been read.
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

/// Hashes of a numeric column, without NULLs, which never match. `None` for other types.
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

/// A dynamic filter from an operator above the scan, which identifies unneeded rows during execution.
#[derive(Debug, Clone)]
pub(crate) struct Hint {
    pub(crate) filter: Arc<dyn PhysicalExpr>,
    /// If the filter comes from a join, the join's build side keys for the filter's columns.
    pub(crate) keys: Option<Arc<Keys>>,
}

impl Hint {
    /// The conditions that the filter implies at this point of the execution, to send with a scan request.
    pub(crate) fn current_conditions(&self, schema: &Schema) -> Vec<ScanCondition> {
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

/// Passes a join's build side through and collects its keys.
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

    /// Removes this operator when a recursive query reruns the plan, because its keys are from the first iteration.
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
