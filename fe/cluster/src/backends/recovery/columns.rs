//! Checks whether a table can adopt column changes that its replicas received after the metadata was saved. Pure.

use coffer_table::stored_type::Fit;
use coffer_table::{Column, Schema};

/// Whether ALTER TABLE statements could lead from `earlier` to `later`, so that files of `earlier` are readable with
/// `later`. Schemas from different imports may diverge, in which case neither extends the other.
pub(super) fn extends(later: &Schema, earlier: &Schema) -> bool {
    let stored = |schema: &Schema, column: &Column| schema.stored_name(&column.name).to_ascii_lowercase();
    let continues = |new: &Column, old: &Column| {
        let (new_default, old_default) = (later.added(&new.name), earlier.added(&old.name));
        (new.key, new.aggregate) == (old.key, old.aggregate)
            && (new.nullable || !old.nullable)
            && new.fit(&old.kind.arrow()).is_ok_and(|fit| fit != Fit::Wider)
            && later.summed_as(&new.name).starts_with(earlier.summed_as(&old.name))
            && if new.kind == old.kind {
                new_default == old_default
            } else {
                new_default.is_some() == old_default.is_some()
            }
    };
    let is_kept = |old: &Column| match later.columns.iter().find(|new| stored(later, new) == stored(earlier, old)) {
        Some(new) => continues(new, old),
        None => later.past.retired.contains(&stored(earlier, old)),
    };
    let is_readable = |new: &Column| {
        later.added(&new.name).is_some() || earlier.columns.iter().any(|old| stored(earlier, old) == stored(later, new))
    };
    later.past.changes > earlier.past.changes
        && later.model == earlier.model
        && later.past.retired.is_superset(&earlier.past.retired)
        && earlier.columns.iter().all(is_kept)
        && later.columns.iter().all(is_readable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::ColumnType;

    fn altered(schema: &Schema, change: impl FnOnce(&mut Schema)) -> Schema {
        let mut next = schema.clone();
        change(&mut next);
        next.past.changes += 1;
        next
    }

    #[test]
    fn later_columns_extend_earlier_ones_but_not_those_of_another_branch() {
        let base = coffer_fe_meta::fixtures::table("t", &["t"]).schema;
        let add = |kind| move |schema: &mut Schema| schema.add_column(Column::new("e", kind), 2, None);
        let (number, text) = (altered(&base, add(ColumnType::Int)), altered(&base, add(ColumnType::Json)));
        let widened = altered(&number, |schema| schema.widen_column(1, ColumnType::BigInt).unwrap());
        let renamed = altered(&widened, |schema| schema.rename_column(1, "w"));
        let dropped = altered(&renamed, |schema| schema.drop_column(1));
        let history = [&base, &number, &widened, &renamed, &dropped];
        for (a, later) in history.iter().enumerate() {
            for (b, earlier) in history.iter().enumerate() {
                assert_eq!(extends(later, earlier), a > b, "{a} after {b}");
            }
        }
        assert!(!extends(&widened, &text) && !extends(&altered(&text, |_| ()), &number));
    }
}
