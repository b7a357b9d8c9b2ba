//! Records set-aside rows, and resolves them when they are dismissed or their load becomes visible.

use crate::catalog::database::Database;
use crate::catalog::set_aside::{SetAside, TabletCopy};
use crate::catalog::transaction::TransactionState;
use crate::command::SetAsideChange;
use crate::error::{Error, Result};
use crate::state::State;
use coffer_proto::ids::{BackendId, TabletId};
use std::collections::BTreeSet;

/// Beyond this, the oldest tablets are forgotten. Their rows are reported again if their files still exist.
const MAX_RESOLVED_TABLETS: usize = 1_000_000;

pub(super) fn change(state: &mut State, change: &SetAsideChange) -> Result<()> {
    let aside = &mut state.resilience.lost.set_aside;
    match change {
        SetAsideChange::Listed { backend, copies, moved } => listed(state, *backend, copies, moved),
        SetAsideChange::Load { transaction, copies } => {
            let busy: BTreeSet<TabletId> = aside.loading.values().flatten().map(|copy| copy.tablet).collect();
            if copies.iter().any(|copy| busy.contains(&copy.tablet) || aside.unresolved(copy).as_ref() != Some(copy)) {
                return Err(Error::conflict(
                    "another statement is loading these rows, or has just loaded or dismissed them; try again later",
                ));
            }
            aside.loading.insert(*transaction, copies.clone());
        }
        SetAsideChange::Dismiss { tables, unlisted } => {
            aside.unlisted.values_mut().for_each(|tablets| tablets.retain(|id| !unlisted.contains(id)));
            aside.unlisted.retain(|_, tablets| !tablets.is_empty());
            let copies =
                tables.iter().filter_map(|id| aside.tables.remove(id)).flat_map(|table| table.copies).collect();
            resolve(aside, copies);
        }
    }
    Ok(())
}

fn listed(state: &mut State, backend: BackendId, copies: &[TabletCopy], moved: &BTreeSet<TabletId>) {
    let lost = &mut state.resilience.lost;
    let aside = &mut lost.set_aside;
    aside.tables.values_mut().for_each(|table| table.copies.retain(|copy| copy.backend != backend));
    for copy in copies {
        let table = aside.tables.get_or_default(copy.table);
        if table.copies.is_empty() && table.origin.is_none() {
            let find = |database: &Database| Some((database.id, database.tables.get(&copy.table)?.name.clone()));
            let replaced = lost.replaced.get(&copy.tablet).map(|one| (one.db, one.table.clone()));
            table.origin = state.databases.values().find_map(find).or(replaced);
        }
        table.copies.push(copy.clone());
    }
    let left = aside.unlisted.get(&backend).map(|tablets| tablets - moved);
    aside.unlisted.set(backend, left.filter(|tablets| !tablets.is_empty()));
    remove_resolved(aside);
}

/// Resolves copies in the log entry that makes their load visible, so that no crash can lose or double their rows.
pub(super) fn after_command(state: &mut State) {
    for id in Vec::from_iter(state.resilience.lost.set_aside.loading.keys().copied()) {
        let (aside, load) = (&mut state.resilience.lost.set_aside, state.transactions.get(&id).map(|load| &load.state));
        if load.is_none_or(TransactionState::is_over)
            && let Some(copies) = aside.loading.remove(&id)
            && matches!(load, Some(TransactionState::Visible { .. }))
        {
            resolve(aside, copies);
        }
    }
}

fn resolve(aside: &mut SetAside, copies: Vec<TabletCopy>) {
    for copy in copies {
        if aside.unresolved(&copy).is_some() {
            aside.resolved.get_or_default(copy.tablet).push(copy);
        }
    }
    remove_resolved(aside);
    let excess = aside.resolved.len().saturating_sub(MAX_RESOLVED_TABLETS);
    for tablet in Vec::from_iter(aside.resolved.keys().take(excess).copied()) {
        aside.resolved.remove(&tablet);
    }
}

fn remove_resolved(aside: &mut SetAside) {
    let mut tables = std::mem::take(&mut aside.tables);
    for table in tables.values_mut() {
        table.copies = table.copies.iter().filter_map(|copy| aside.unresolved(copy)).collect();
    }
    tables.retain(|_, table| !table.copies.is_empty());
    aside.tables = tables;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::catalog::recovery::Lineage;
    use crate::command::{Command, Extension};
    use crate::error::ErrorKind;

    fn list(sample: &mut Sample, backend: usize, version: u64, lineage: Lineage) -> Vec<TabletCopy> {
        let (backend, table, tablet) = (sample.backends[backend], sample.table, TabletId(7));
        let copies = vec![TabletCopy {
            table,
            tablet,
            backend,
            folder: 1,
            lineage,
            version,
            changed_version: version,
            after_version: 2,
        }];
        sample.ok(&Extension::SetAside(SetAsideChange::Listed {
            backend,
            copies: copies.clone(),
            moved: BTreeSet::new(),
        })
        .at(1));
        copies
    }

    fn pending(sample: &Sample) -> Vec<(u64, u64)> {
        let tables = sample.state.resilience.lost.set_aside.tables.values();
        tables.flat_map(|table| &table.copies).map(|copy| (copy.after_version, copy.version)).collect()
    }

    #[test]
    fn the_stored_form_is_read() {
        let copy = r#"[{"table":3,"tablet":7,"backend":1,"folder":9,"lineage":[[9,4]],"version":6,"changed_version":5,"after_version":2}]"#;
        let tables = format!(r#""tables":{{"3":{{"origin":[2,"t"],"copies":{copy}}}}}"#);
        let stored =
            format!(r#"{{{tables},"unlisted":{{"1":[8]}},"loading":{{"4":{copy}}},"resolved":{{"7":{copy}}}}}"#);
        assert_eq!(serde_json::to_string(&serde_json::from_str::<SetAside>(&stored).unwrap()).unwrap(), stored);
    }

    #[test]
    fn only_a_visible_load_resolves_rows_and_only_one_may_read_them() {
        let mut sample = Sample::new();
        let copies = list(&mut sample, 0, 5, Lineage::default());
        let load =
            |transaction| Extension::SetAside(SetAsideChange::Load { transaction, copies: copies.clone() }).at(2);
        let [aborted, transaction, late] = ["a", "b", "c"].map(|label| sample.begin(label));
        sample.ok(&load(aborted));
        sample.refuses(&load(transaction), ErrorKind::Conflict, "another statement");
        sample.ok(&Command::AbortTransaction { transaction: aborted, reason: String::new(), now_ms: 20 });
        sample.ok(&load(transaction));
        let (partitions, tablets, missed) = (vec![sample.partition("p1")], Vec::new(), Vec::new());
        sample.ok(&Command::CommitTransaction { transaction, partitions, rows: 1, tablets, missed, now_ms: 20 });
        assert_eq!(pending(&sample), [(2, 5)]);
        sample.ok(&Command::MakeVisible { transaction, now_ms: 21 });
        assert_eq!(pending(&sample), []);
        sample.refuses(&load(late), ErrorKind::Conflict, "another statement");
    }

    #[test]
    fn a_replica_that_appears_later_counts_only_for_what_is_new() {
        let mut sample = Sample::new();
        list(&mut sample, 0, 5, Lineage::default());
        let unlisted = BTreeSet::from([TabletId(8)]);
        sample.state.resilience.lost.set_aside.unlisted.insert(sample.backends[0], unlisted.clone());
        sample.ok(&Extension::SetAside(SetAsideChange::Dismiss { tables: vec![sample.table], unlisted }).at(2));
        assert!(sample.state.resilience.lost.set_aside.unlisted.is_empty());
        list(&mut sample, 1, 5, Lineage::default());
        assert_eq!(pending(&sample), []);
        list(&mut sample, 1, 6, Lineage::default());
        list(&mut sample, 2, 5, Lineage::default().branch(3, 99));
        assert_eq!(pending(&sample), [(5, 6), (3, 5)]);

        // A later rollback takes version 2 out of the table as well.
        let earlier = TabletCopy { after_version: 1, ..list(&mut sample, 0, 5, Lineage::default()).remove(0) };
        let aside = &sample.state.resilience.lost.set_aside;
        assert!(aside.unresolved(&earlier).as_ref() == Some(&earlier) && aside.overlaps_resolved(&earlier));
    }
}
