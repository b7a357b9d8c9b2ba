//! Warns of the snapshots that a recovery would have consulted, but goes on without.

use super::choose::Cluster;
use super::databases::change;
use crate::damage;
use crate::global::Change;
use crate::repository::points::Listing;
use coffer_repo::layout::timestamp_text;
use coffer_repo::verdict::DamageKind;
use coffer_repo::{Listed, SnapshotId, SnapshotStatus};
use coffer_stdx::{Error, Result};

const MAY_RECORD_CUTOVER: &str = "it may be the only record that a database was cut over after the time to restore. Check \
                                  that no other cluster has taken over a database that comes back writable";

/// `oldest_ms` is the time of the oldest state of a database that is restored.
pub(super) async fn warnings(
    cluster: &Cluster<'_>,
    listing: &Listing,
    oldest_ms: u64,
    until_ms: Option<u64>,
) -> Result<Vec<Change>> {
    let warning = |label: &str, detail: String| change("WARNING", "SNAPSHOT", label, detail);
    let unreadable =
        |label: &str, why: &str| warning(label, format!("it cannot be read ({why}), and {MAY_RECORD_CUTOVER}"));
    let mut found =
        Vec::from_iter(cluster.unreadable_later.iter().map(|(one, error)| unreadable(one.id.label(), error.message())));
    let since = cluster.catalog().map(|(_, listed_ms)| timestamp_text(oldest_ms.min(listed_ms)));
    let (until, known) =
        (until_ms.map(timestamp_text), cluster.last_catalog.as_ref().map(|(ms, _)| timestamp_text(*ms)));
    // Without its info, nothing tells whether a snapshot is a global one.
    for Listed { entry, damage, .. } in listing.snapshots.iter().filter(|one| one.summary.is_none()) {
        let is_later = until.as_ref().is_some_and(|until| entry.timestamp > *until);
        if Some(&entry.timestamp) < if is_later { known.as_ref() } else { since.as_ref() } {
            continue;
        }
        if entry.status != SnapshotStatus::Incomplete {
            // An earlier one fails the recovery.
            let why = damage.as_ref().map_or("it has more than one info file", Error::message);
            found.extend(is_later.then(|| unreadable(&entry.label, why)));
            continue;
        }
        let id = SnapshotId::new(&entry.label, &entry.timestamp)?;
        if damage::presence(&listing.open, &id).await?.is(DamageKind::LostInfo) {
            found.push(match is_later {
                true => unreadable(&entry.label, "it has lost its info"),
                false => warning(
                    &entry.label,
                    "it may be newer than what is restored, but has lost its info. Put that object back or use a second \
                     repository if you need it"
                        .to_owned(),
                ),
            });
        }
    }
    Ok(found)
}
