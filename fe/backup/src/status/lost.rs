//! What a database has to say about its lost tablets. Pure.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;

/// How long a replica that was set aside is mentioned.
const MENTIONED_MS: u64 = 30 * 86_400_000;

pub(super) fn problem(state: &State, database: &Database) -> Option<String> {
    let mut lost = state.extensions().lost.of(database);
    let (table, ..) = lost.next()?;
    let count = 1 + lost.count();
    Some(format!(
        "{count} tablet(s) have no replica left, such as in table {}; see EXPLAIN RESTORE LOST TABLETS",
        table.name
    ))
}

pub(super) fn returned(state: &State, database: &Database, now_ms: u64) -> Option<String> {
    let own = state.extensions().lost.replaced.values().filter(|replaced| replaced.db == database.id);
    let (replaced, (backend, _)) = own
        .filter_map(|replaced| {
            Some((replaced, replaced.returned.filter(|(_, at_ms)| now_ms.abs_diff(*at_ms) < MENTIONED_MS)?))
        })
        .max_by_key(|(_, (_, at_ms))| *at_ms)?;
    Some(format!(
        "Backend {backend} has set aside lost replicas of table {}, which may have newer rows, in set_aside/{}",
        replaced.table, replaced.job
    ))
}
