//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::dynamic::plan::Plan;
use crate::dynamic::spec::Spec;
use crate::periods::Moment;
use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_meta::error::Result;
use coffer_fe_sql::ast::{Properties, StepUnit};
use coffer_table::{ColumnType, KeyRange};

pub(crate) mod in_colocate {
    use super::*;

    #[deprecated(note = "renamed")]
    pub use crate::colocate::matches_placement as lies_as;
    #[deprecated(note = "use `check_dynamic_partitions`")]
    pub fn check_ahead(properties: &Properties, (buckets, replicas): (u32, u32)) -> Result<()> {
        crate::colocate::check_dynamic_partitions(properties, buckets, replicas)
    }
}

pub(crate) mod in_plan {
    use super::*;
    #[deprecated(note = "use `plan_changes`")]
    pub fn plan<'a>(
        spec: &Spec,
        kind: ColumnType,
        partitions: impl Iterator<Item = &'a Partition> + Clone,
        (now, most): (Moment, u64),
    ) -> Plan {
        crate::dynamic::plan::plan_changes(spec, kind, partitions, now, most)
    }
}

pub(crate) mod in_periods {
    use super::*;
    #[deprecated(note = "use `step_ranges`")]
    pub fn steps(
        (from, to): (&str, &str),
        (every, unit): (u32, Option<StepUnit>),
        kind: ColumnType,
    ) -> Result<Vec<(String, KeyRange)>> {
        crate::periods::step_ranges(from, to, every, unit, kind)
    }
}
