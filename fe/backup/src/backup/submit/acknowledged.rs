//! Waits for loads that were acknowledged before a BACKUP but are not yet visible, since a backup contains only visible
//! versions.

use crate::backup::submit::objects::Chosen;
use crate::context::Context;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum wait for committed loads to become visible, which usually takes milliseconds but hours with a backend down.
const WAIT: Duration = Duration::from_secs(3);

/// Waits briefly for the committed loads to become visible, and returns a warning for each table where some did not.
/// Loads that commit during the wait are not awaited.
pub(super) async fn wait_until_visible(context: &Context, db: DbId, chosen: &Chosen) -> Vec<String> {
    let awaited = context.meta.view(|state| state.databases.get(&db).map(|database| committed(database, chosen)));
    let awaited = awaited.unwrap_or_default();
    if awaited.is_empty() {
        return Vec::new();
    }
    let mut applied = context.meta.applied();
    let waiting = async {
        loop {
            applied.borrow_and_update();
            if context.meta.view(|state| unpublished_tables(state, db, &awaited).is_empty())
                || applied.changed().await.is_err()
            {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(WAIT, waiting).await;
    let late = context.meta.view(|state| unpublished_tables(state, db, &awaited));
    let warning = |table| {
        format!(
            "table '{table}': loads that are committed, but not visible yet, are not in this backup; check SHOW \
             BACKENDS for a backend that is down"
        )
    };
    late.into_iter().map(warning).collect()
}

/// The committed version of each chosen partition that has loads which are not yet visible.
fn committed(database: &Database, chosen: &Chosen) -> BTreeMap<PartitionId, u64> {
    let wanted = |table: &str, partition: &str| {
        let named = chosen.iter().find(|(name, _)| name == table).map(|(_, partitions)| partitions);
        chosen.is_empty() || named.is_some_and(|named| named.is_empty() || named.iter().any(|name| name == partition))
    };
    let partitions = database.tables.values().flat_map(|table| {
        table
            .partitions
            .values()
            .filter(move |partition| !partition.is_settled() && wanted(&table.name, &partition.name))
    });
    partitions.map(|partition| (partition.id, partition.committed_version)).collect()
}

/// The tables in which an awaited version is not yet visible.
fn unpublished_tables(state: &State, db: DbId, awaited: &BTreeMap<PartitionId, u64>) -> BTreeSet<String> {
    let tables = state.databases.get(&db).into_iter().flat_map(|database| database.tables.values());
    let late = tables.filter(|table| {
        let late = |(id, version): (&PartitionId, &u64)| {
            table.partitions.get(id).is_some_and(|partition| partition.visible_version < *version)
        };
        awaited.iter().any(late)
    });
    late.map(|table| table.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::fixtures::{database, table};

    #[test]
    fn only_unpublished_loads_of_chosen_partitions_are_awaited() {
        let mut database = database(vec![table("a", &["p1", "p2"]), table("b", &["q"])]);
        let all = Chosen::new();
        assert!(committed(&database, &all).is_empty());
        for table in database.tables.values_mut() {
            for partition in table.partitions.values_mut().filter(|partition| partition.name != "p1") {
                partition.committed_version = partition.visible_version + 1;
            }
        }
        assert_eq!(committed(&database, &all).len(), 2);
        let named = |table: &str, partitions: &[&str]| {
            vec![(table.to_owned(), partitions.iter().map(|name| (*name).to_owned()).collect())]
        };
        assert!(committed(&database, &named("a", &["p1"])).is_empty());
        assert_eq!(committed(&database, &named("a", &[])).len(), 1);
        let awaited = committed(&database, &named("b", &[]));
        let mut state = State::default();
        let db = database.id;
        state.databases.insert(db, database);
        assert_eq!(unpublished_tables(&state, db, &awaited).into_iter().collect::<Vec<_>>(), ["b"]);
        assert!(unpublished_tables(&state, db, &BTreeMap::new()).is_empty());
    }
}
