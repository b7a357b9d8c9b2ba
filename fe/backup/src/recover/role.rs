//! Finds out whether another cluster takes the writes of a recovered database. Pure.

use super::choose::{Cluster, Evidence};
use crate::repository::points::Listing;
use coffer_fe_meta::catalog::database::{READ_ONLY, STANDBY};
use coffer_fe_meta::catalog::migration::Role;
use coffer_fe_sql::ast::Properties;

/// The database's properties in the newest snapshot after `at_ms`. Going back to a time before a cutover does not undo it.
pub(super) fn later<'a>(
    listing: &'a Listing,
    cluster: &Cluster<'_>,
    database: &Evidence<'a>,
    at_ms: u64,
) -> Option<&'a Properties> {
    let id = database.saved.map(|saved| saved.id).or(database.snapshot.map(|one| one.database_id))?;
    let all = listing.snapshots.iter().flat_map(|one| &one.summary);
    let own = all.filter(|one| one.database_id == id && one.cluster_id == cluster.id && !one.is_global());
    let global = database.saved.zip(cluster.catalog()).map(|(saved, (_, listed_ms))| (listed_ms, &saved.properties));
    let dated = own.map(|one| (one.backup_time_ms, &one.database_properties)).chain(global);
    dated.filter(|(ms, _)| *ms > at_ms).max_by_key(|(ms, _)| *ms).map(|(_, properties)| properties)
}

pub(super) fn warning(name: &str, stored: &Properties) -> Option<String> {
    let (what, key) = match Role::in_backup(stored)? {
        Role::Moved(target) => (format!("has moved: it was cut over to {target}"), READ_ONLY),
        Role::Moving(target) => (format!("was being cut over to {target}, and may have moved"), READ_ONLY),
        Role::Standby(source) => (format!("was a standby of {source}"), STANDBY),
        _ => return None,
    };
    Some(format!(
        "it {what}, so it comes back read-only. If that cluster does not take its writes, run after the restore: ALTER \
         DATABASE `{name}` SET PROPERTIES ('{key}' = 'false')"
    ))
}
