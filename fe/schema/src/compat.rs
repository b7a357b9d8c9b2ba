//! Deprecated paths of earlier releases.

/// Re-exported by `colocate`.
pub(crate) mod in_colocate {
    use coffer_fe_meta::error::Result;
    use coffer_fe_sql::ast::Properties;

    #[deprecated(note = "renamed")]
    pub use crate::colocate::matches_placement as lies_as;

    /// The former name of `check_dynamic_partitions`.
    #[deprecated(note = "use `check_dynamic_partitions`")]
    pub fn check_ahead(properties: &Properties, (buckets, replicas): (u32, u32)) -> Result<()> {
        crate::colocate::check_dynamic_partitions(properties, buckets, replicas)
    }
}

/// Re-exported by `dynamic::plan`.
pub(crate) mod in_plan {
    use crate::dynamic::plan::Plan;
    use crate::dynamic::spec::Spec;
    use crate::periods::Moment;
    use coffer_fe_meta::catalog::table::Partition;
    use coffer_table::ColumnType;

    /// The former name of `plan_changes`.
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

/// Re-exported by `periods`.
pub(crate) mod in_periods {
    use coffer_fe_meta::error::Result;
    use coffer_fe_sql::ast::StepUnit;
    use coffer_table::ColumnType;
    use coffer_table::KeyRange;

    /// The former name of `step_ranges`.
    #[deprecated(note = "use `step_ranges`")]
    pub fn steps(
        (from, to): (&str, &str),
        (every, unit): (u32, Option<StepUnit>),
        kind: ColumnType,
    ) -> Result<Vec<(String, KeyRange)>> {
        crate::periods::step_ranges(from, to, every, unit, kind)
    }
}
