//! Chooses the order of inner joins, and the keys of hash joins.

use super::lower::unsign_zero;
use super::plans::{columns, covers, filter, join, project, restrict};
use datafusion::common::{Column, DFSchema, JoinType, NullEquality, Result};
use datafusion::logical_expr::utils::{can_hash, merge_schema};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Join, LogicalPlan, Operator, build_join_schema};

/// Joins at least one input in the order written, but postpones those that no equality connects yet.
pub(super) fn join_in_order(mut inputs: Vec<LogicalPlan>, mut conditions: Vec<Expr>) -> Result<LogicalPlan> {
    let mut joined = inputs.remove(0);
    while !inputs.is_empty() {
        let is_connected =
            |input: &LogicalPlan| conditions.iter().any(|one| key(one, joined.schema(), input.schema()).is_some());
        let next = inputs.remove(inputs.iter().position(is_connected).unwrap_or(0));
        let both = merge_schema(&[&joined, &next]);
        let on = conditions.extract_if(.., |condition| covers(&both, condition)).collect();
        joined = hash_join(joined, next, JoinType::Inner, on)?;
    }
    filter(joined, conditions)
}

/// A join that hashes on the equalities among `conditions`, if there are any.
pub(super) fn hash_join(
    mut left: LogicalPlan,
    mut right: LogicalPlan,
    kind: JoinType,
    conditions: Vec<Expr>,
) -> Result<LogicalPlan> {
    let schema = build_join_schema(left.schema(), right.schema(), &kind)?;
    let keys: Vec<_> = conditions.iter().map(|condition| key(condition, left.schema(), right.schema())).collect();
    // All keys of a join treat NULL alike. If there is a `<=>`, each `=` is therefore tested again on the matches.
    let nulls_match = keys.iter().flatten().any(|key| key.nulls_match);
    let (mut on, mut rest) = (Vec::new(), Vec::new());
    for (at, (condition, key)) in conditions.into_iter().zip(keys).enumerate() {
        if key.as_ref().is_none_or(|key| key.nulls_match != nulls_match) {
            rest.push(condition);
        }
        if let Some(key) = key {
            on.push((
                key_column(&mut left, key.left, &format!("__left{at}"))?,
                key_column(&mut right, key.right, &format!("__right{at}"))?,
            ));
        }
    }
    let null_equality = if nulls_match { NullEquality::NullEqualsNull } else { NullEquality::NullEqualsNothing };
    let only_keys = rest.is_empty() && !on.is_empty();
    let joined = join(left, right, kind, rest)?;
    let filter = joined.filter.filter(|_| !only_keys);
    restrict(LogicalPlan::Join(Join { on, null_equality, filter, ..joined }), &schema)
}

/// Computes a key below the join. DataFusion would do that too, but confuses expressions that differ only in a cast.
pub(super) fn key_column(input: &mut LogicalPlan, mut key: Expr, name: &str) -> Result<Expr> {
    unsign_zero(&mut key, input.schema())?;
    if matches!(key, Expr::Column(_)) {
        return Ok(key);
    }
    // A mark join takes the qualifier of its result from whichever columns remain.
    let table = input.schema().iter().find_map(|(table, _)| table.cloned());
    let mut values = columns(input.schema());
    values.push(key.alias_qualified(table.clone(), name));
    *input = project(std::mem::take(input), values)?;
    Ok(Column::new(table, name).into())
}

struct Key {
    left: Expr,
    right: Expr,
    nulls_match: bool,
}

fn key(condition: &Expr, left: &DFSchema, right: &DFSchema) -> Option<Key> {
    let Expr::BinaryExpr(BinaryExpr { left: one, op: op @ (Operator::Eq | Operator::IsNotDistinctFrom), right: other }) =
        condition
    else {
        return None;
    };
    let belongs = |value: &Expr, side: &DFSchema| {
        value.any_column_refs()
            && covers(side, value)
            && !value.is_volatile()
            && value.get_type(side).is_ok_and(|kind| can_hash(&kind) && !kind.is_null())
    };
    let (one, other) = [(one, other), (other, one)].into_iter().find(|(a, b)| belongs(a, left) && belongs(b, right))?;
    Some(Key { left: *one.clone(), right: *other.clone(), nulls_match: *op != Operator::Eq })
}
