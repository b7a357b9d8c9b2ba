//! Released functions that Coffer itself no longer calls, on top of recovery points.

use super::corrections::{Correction, WrongClock};
use super::database::RecoveryPoints;
use super::misdated::new_markers;
use super::model::{Condition, RecoveryPoint};
use super::survey::Scope;
use crate::archive::replay::Replay;
use crate::archive::{Ending, Located, RestorableRange};
use crate::format::summary::SnapshotSummary;
use crate::repository::Repository;
use crate::view::list::Listed;
use coffer_stdx::Result;

impl Repository {
    /// Looks for the state at `until_ms` of the database that `newest`, its last snapshot by then, was taken of. `all`
    /// lists the repository. `None` if its archive had not begun by that time.
    pub async fn locate(&self, all: &[Listed], newest: &SnapshotSummary, until_ms: u64) -> Result<Option<Located>> {
        let points = self.recovery_points(all, Scope::Named(&newest.database)).await?;
        let Some(mut database) = points.database(&newest.cluster_id, newest.database_id).cloned() else {
            return Ok(None);
        };
        self.check_segment_readable(&database, &newest.id).await?;
        if let Some((_, located)) = self.best_state(&mut database, until_ms, &RecoveryPoint::is_range).await? {
            return Ok(located);
        }
        Ok(database.archive_end(until_ms).map(|(at_ms, ending)| Located {
            base: newest.id.clone(),
            point: None,
            at_ms: at_ms.min(newest.backup_time_ms.saturating_sub(1)),
            ending,
            meta: Replay::default().meta(),
            database: newest.database.clone(),
            properties: None,
            known_damage: None,
        }))
    }

    /// The ranges of all databases, oldest first. `all` lists the repository.
    pub async fn restorable_ranges(&self, all: &[Listed]) -> Result<Vec<RestorableRange>> {
        let mut ranges: Vec<RestorableRange> = Vec::new();
        for database in self.recovery_points(all, Scope::All).await?.databases() {
            let head = |id| {
                database
                    .segments
                    .iter()
                    .map(|one| &*one.segment.head)
                    .find(|head| Some(head.id) == id)
                    .map(|head| head.expanded())
            };
            for point in database.points().iter().filter(|point| point.condition() == Condition::Restorable) {
                let Some((mut first, last)) = head(point.segments().next()).zip(head(point.segments().next_back()))
                else {
                    continue;
                };
                // A rename does not end one of these ranges.
                if let Some(at) = ranges.iter().rposition(|range| range.last.id == first.id) {
                    first = ranges.remove(at).first;
                }
                let damage = if let Some(Ending::Damage(why)) = &point.ending { Some(why.clone()) } else { None };
                ranges.push(RestorableRange { first, last, until_ms: point.end_ms, damage });
            }
        }
        ranges.sort_by_key(|range| range.first.start_ms);
        Ok(ranges)
    }

    /// Marks those of a cluster's `points` that were dated by a `clock` which was corrected at the true time
    /// `corrected_ms`. Returns whether any were not yet marked.
    pub async fn mark_misdated(
        &self,
        points: &RecoveryPoints,
        cluster_id: &str,
        clock: &WrongClock,
        corrected_ms: u64,
    ) -> Result<bool> {
        let markers = new_markers(&[Correction::new(cluster_id, clock.clone(), corrected_ms)], points);
        self.store_markers(&markers).await.map(|()| !markers.0.is_empty())
    }
}
