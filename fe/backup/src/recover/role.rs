//! Finds out whether another cluster takes the writes of a recovered database. Pure.

use super::choose::{Cluster, Evidence};
use crate::repository::points::Listing;
use coffer_fe_meta::catalog::database::{READ_ONLY, STANDBY};
use coffer_fe_meta::catalog::migration::Role;
use coffer_fe_sql::ast::Properties;

/// The database's properties in the newest snapshot after `at_ms`. Going back to a time before a cutover does not undo it.
pub(super) fn later<'a>(
    listing: &'a Listing,
    cluster: &'a Cluster<'_>,
    database: &Evidence<'a>,
    at_ms: u64,
) -> Option<&'a Properties> {
    after(listing, cluster, database, at_ms).pop()
}

/// The database's properties in each snapshot after `at_ms`, oldest first.
fn after<'a>(
    listing: &'a Listing,
    cluster: &'a Cluster<'_>,
    database: &Evidence<'a>,
    at_ms: u64,
) -> Vec<&'a Properties> {
    let id = database.saved.map(|saved| saved.id).or(database.snapshot.map(|one| one.database_id));
    let all = listing.snapshots.iter().flat_map(|one| &one.summary);
    let own = all.filter(|one| Some(one.database_id) == id && one.cluster_id == cluster.id && !one.is_global());
    let mut dated = Vec::from_iter(own.map(|one| (one.backup_time_ms, &one.database_properties)));
    dated.extend(database.saved.zip(cluster.catalog()).map(|(saved, (_, listed_ms))| (listed_ms, &saved.properties)));
    if let Some((listed_ms, databases)) = &cluster.last_catalog {
        dated.extend(databases.iter().find(|saved| Some(saved.id) == id).map(|saved| (*listed_ms, &saved.properties)));
    }
    dated.sort_by_key(|(ms, _)| *ms);
    dated.into_iter().filter(|(ms, _)| *ms > at_ms).map(|(_, properties)| properties).collect()
}

/// For a database that comes back writable: a warning if it was cut over after `at_ms`. Dropping it needs it writable too.
pub(super) fn reopened(
    listing: &Listing,
    cluster: &Cluster<'_>,
    database: &Evidence<'_>,
    at_ms: u64,
) -> Option<String> {
    after(listing, cluster, database, at_ms).into_iter().rev().find_map(|stored| match Role::in_backup(stored)? {
        Role::Moved(target) => Some(format!(
            "it was later cut over to {target}, and then opened again, so it comes back writable. Check that this \
             cluster should take its writes"
        )),
        _ => None,
    })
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
