//! Deprecated paths of earlier releases.

use crate::condition::Condition;
use crate::meta::Deletion;
use crate::origin::Origin;
use crate::rows::ReadPlan;
use arrow::datatypes::SchemaRef;
use coffer_stdx::Result;
use coffer_table::Schema;
use std::sync::Arc;

impl ReadPlan {
    #[deprecated(note = "use `build`")]
    pub fn new(
        origin: Arc<dyn Origin>,
        (schema, deletes): (&Schema, &[Deletion]),
        (columns, wanted): (&[usize], SchemaRef),
        condition: Option<Arc<Condition>>,
    ) -> Result<ReadPlan> {
        Self::build(origin, schema, deletes, columns, wanted, condition)
    }
}
