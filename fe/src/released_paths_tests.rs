//! Proves released paths and traits that `tests/api` cannot check, or that have been lost before.

use std::any::TypeId;
use std::panic::{RefUnwindSafe, UnwindSafe};

#[test]
fn a_module_of_another_crate_keeps_its_released_path() {
    let released: fn(_, _) -> _ = coffer_fe_backup::submit::restore::as_of::parse;
    let current: fn(_, _) -> _ = coffer_fe_sql::as_of::parse;
    assert_eq!(released("2026-01-02 03:04:05", "UTC"), current("2026-01-02 03:04:05", "UTC"));
}

#[test]
fn renamed_types_keep_their_released_names() {
    use coffer_fe_meta::{catalog, command};
    assert_eq!(TypeId::of::<command::ResilienceChange>(), TypeId::of::<command::Extension>());
    assert_eq!(TypeId::of::<catalog::resilience::Resilience>(), TypeId::of::<catalog::extensions::Extensions>());
}

const _: () = {
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_unwind_safe::<coffer_fe_backup::Jobs>();
};

#[expect(unused_imports, deprecated, reason = "that these paths compile is the test")]
mod re_exported {
    use crate::exec::ddl::{AUTO_BUCKET, COLOCATE_WITH, REPLICATION_ALLOCATION, REPLICATION_NUM, show_allocation};
    use crate::exec::filter::{chooser, like, like_exactly};
    use coffer_fe_cluster::config::{Flag, Live};
    use coffer_fe_query::{is_same_view, named_by_view, new_view_texts, view_in_database, view_reads};
    use coffer_fe_schema::auto_partition::AUTO_PARTITION;
    use coffer_fe_schema::indexes::index_definitions;
    use coffer_fe_schema::text::quoted;
}
