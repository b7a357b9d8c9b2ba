//! What a database has to say about acknowledged rows that are set aside. Pure.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;
use std::collections::BTreeSet;

const ADVICE: &str =
    "load them into new tables with RECOVER SET ASIDE ROWS, or give them up with DISMISS SET ASIDE ROWS";

/// Rows of an unknown database may be anyone's, so every database reports them, in the same words.
pub(super) fn problems(state: &State, database: &Database) -> Vec<String> {
    let (lost, mut own, mut unknown) = (&state.extensions().lost, BTreeSet::new(), 0);
    for (id, table) in lost.set_aside.tables.iter() {
        match table.origin.as_ref().filter(|(db, _)| state.databases.contains_key(db)) {
            Some((db, name)) if *db == database.id => {
                _ = own.insert(database.tables.get(id).map_or(name, |table| &table.name))
            }
            Some(_) => {}
            None => unknown += 1,
        }
    }
    let unlisted = lost.set_aside.unlisted.iter().filter(|(backend, _)| state.backends.contains_key(backend));
    let returned = unlisted.flat_map(|(_, tablets)| tablets).filter_map(|tablet| lost.replaced.get(tablet));
    own.extend(returned.filter(|one| one.db == database.id).map(|one| &one.table));
    let own = own.first().map(|first| match own.len() - 1 {
        0 => format!("table {first}"),
        more => format!("table {first} and {more} more"),
    });
    let unknown = (unknown > 0).then(|| format!("{unknown} table(s) that the catalog does not have"));
    let text = |tables| format!("Acknowledged rows of {tables} are only in the backends' set_aside folders; {ADVICE}");
    own.into_iter().chain(unknown).map(text).collect()
}
