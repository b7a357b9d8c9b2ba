//! DECOMMISSION BACKEND, which is refused immediately if the remaining backends cannot host the replicas. No I/O.

use coffer_fe_meta::command::{Command, DrainChange};
use coffer_fe_meta::decommission::PartitionRef;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::BackendId;

/// The command that starts decommissioning `named`. Fails if too few live backends would remain for their replicas.
pub(super) fn decommission(state: &State, named: Vec<BackendId>, alive: impl Fn(BackendId) -> bool) -> Result<Command> {
    match decommission_blocker(state, &named, alive) {
        Some(reason) => Err(Error::invalid(format!("the backends cannot be decommissioned: {reason}"))),
        None => Ok(Command::Drain(DrainChange::Decommission { backends: named, on: true })),
    }
}

/// Why the remaining live backends cannot host the replicas of `named`; `None` if they can.
pub(in crate::exec) fn decommission_blocker(
    state: &State,
    named: &[BackendId],
    alive: impl Fn(BackendId) -> bool,
) -> Option<String> {
    let staying = state.backends.values().filter(|backend| !backend.decommissioned && !named.contains(&backend.id));
    let living = staying.filter(|backend| alive(backend.id)).count();
    if living == 0 {
        return Some("no live backend would be left; add another one first".to_owned());
    }
    let wanted = |placed: &PartitionRef<'_>| {
        let here = placed.partition.tablets.iter().filter(|tablet| tablet.replicas.iter().any(|id| named.contains(id)));
        here.map(|tablet| tablet.replicas.len()).max().unwrap_or_default()
    };
    let placed = state.all_partitions().find(|placed| wanted(placed) > living)?;
    let (name, cure) = name_of(state, &placed);
    Some(format!(
        "{name} has {} replicas per tablet, and {living} other live backends would be left; add one first{cure}",
        wanted(&placed)
    ))
}

/// Describes a partition for the error message, and returns the end of the advice, which differs for the recycle bin.
fn name_of(state: &State, placed: &PartitionRef<'_>) -> (String, &'static str) {
    let table = placed.db.and_then(|db| state.table_by_id(db, placed.table));
    match table {
        Some((database, table)) => {
            (format!("table '{}.{}'", database.name, table.name), " with ALTER SYSTEM ADD BACKEND")
        }
        None => (
            format!("partition '{}' in the recycle bin", placed.partition.name),
            ", or wait until it expires (see SHOW CATALOG RECYCLE BIN)",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_meta::apply::apply;

    #[test]
    fn the_error_names_the_table_that_cannot_be_moved() {
        let mut state = sample::state();
        let [first, second] = [BackendId(10_001), BackendId(10_002)];
        let text = |state: &State, named: &[BackendId], alive: fn(BackendId) -> bool| {
            decommission(state, named.to_vec(), alive).err().map(|error| error.message().to_owned()).unwrap_or_default()
        };
        let found = text(&state, &[first], |_| true);
        assert!(found.contains("table 'db.t' has 2 replicas per tablet, and 1 other live backends"), "{found}");
        assert!(text(&state, &[first, second], |_| true).contains("no live backend would be left"));
        assert!(text(&state, &[first], |id| id == BackendId(10_001)).contains("no live backend would be left"));
        let addresses = vec![("b3".to_owned(), 9050)];
        apply(&mut state, &Command::AddBackends { addresses, now_ms: 1 });
        let command = decommission(&state, vec![first], |_| true).unwrap();
        assert!(
            matches!(&command, Command::Drain(DrainChange::Decommission { backends, on: true }) if *backends == [first])
        );
        apply(&mut state, &command);
        let found = text(&state, &[second], |_| true);
        assert!(found.contains("and 1 other live backends"), "one that leaves does not count: {found}");
    }

    #[test]
    fn replicas_in_the_recycle_bin_count() {
        let mut state = sample::state();
        let db = state.find_database("db").unwrap().id;
        let recycle = coffer_fe_meta::definition::Definition::RecycleDatabase { db, now_ms: 1 };
        apply(&mut state, &Command::Define(recycle));
        let error = decommission(&state, vec![BackendId(10_002)], |_| true).unwrap_err();
        assert!(error.message().contains("partition 'p1' in the recycle bin has 2 replicas"), "{error}");
    }
}
