//! Chooses one database's expired snapshots, and reads from the repository what that choice relies on.

use super::retention::{Candidate, Policy, expired, hold_before_losses, successors};
use super::timing;
use crate::backup::{row_counts, tally};
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::schedule::{Schedule, Success};
use coffer_repo::verify::{Depth, Request, Scope, Selection};
use coffer_repo::view::Infos;
use coffer_repo::{Repository, SnapshotId};
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// Added to the repository timeout for reading the manifests of one snapshot.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);
const REPOSITORY: &str = "the repository";

#[derive(Clone, Copy)]
pub(super) struct Chooser<'a> {
    pub(super) schedule: &'a Schedule,
    pub(super) open: &'a Repository,
    /// From the listing that the series come from.
    pub(super) infos: &'a Infos,
}

impl Chooser<'_> {
    /// The expired snapshots. If the listing alone expires any, reads what it lacks: losses, row counts, and whether the
    /// snapshots that take their place are still readable.
    pub(super) async fn select(
        self,
        mut series: Vec<Candidate>,
        success: &Success,
        policy: &Policy,
    ) -> Result<Vec<SnapshotId>> {
        let zone = timing::zone_of(self.schedule);
        series.retain(|one| one.sequence <= success.sequence);
        let is_idle = expired(&series, success, policy, zone)?.is_empty();
        let Some(newest) = series.iter().find(|one| !is_idle && one.id.label() == success.label) else {
            return Ok(Vec::new());
        };
        let mut readable = BTreeSet::from([newest.id.clone()]);
        let (_, newest) = within(REPOSITORY, self.infos.read(&newest.id)).await?;
        'choose: loop {
            let mut judged = series.clone();
            hold_before_losses(&mut judged, &newest, self.schedule.spec.keep_after_loss_ms());
            if newest.rows.iter().all(|rows| *rows <= Some(0)) {
                self.find_rows(&mut judged).await?;
            }
            let ids = expired(&judged, success, policy, zone)?;
            for id in successors(&judged, &ids) {
                if readable.insert(id.clone())
                    && tally::readable(within(REPOSITORY, self.infos.read(id)).await)?.is_none()
                {
                    // A listing leaves out a snapshot whose info it cannot read, too.
                    series.retain(|one| one.id != *id);
                    continue 'choose;
                }
            }
            return Ok(ids);
        }
    }

    /// Finds out which snapshots have rows, up to the newest that has.
    async fn find_rows(self, series: &mut [Candidate]) -> Result<()> {
        for one in series.iter_mut().filter(|one| !one.damaged && one.has_rows != Some(false)).collect::<Vec<_>>() {
            let reading = Box::pin(row_counts::has_rows(self.open, &one.id));
            one.has_rows = tally::readable(within_more(REPOSITORY, CHECK_TIMEOUT, reading).await)?.flatten();
            if one.has_rows == Some(true) {
                break;
            }
        }
        Ok(())
    }

    /// Passes `expired` on if the `newest` snapshot is intact. Its commit checked the packs, but that may be long ago.
    pub(super) async fn if_intact(self, expired: Vec<SnapshotId>, newest: &Success) -> Result<Vec<SnapshotId>> {
        let label = &newest.label;
        let scope = Scope::Label { label: label.clone(), timestamp: None };
        let request = Request { scope, depth: Depth::Quick, selection: Selection::All };
        if expired.is_empty()
            || within_more(REPOSITORY, CHECK_TIMEOUT, Box::pin(self.open.verify(&request, &()))).await?.damaged_objects
                == 0
        {
            return Ok(expired);
        }
        Err(Error::corrupt(format!(
            "older snapshots were kept, because the newest one, '{label}', is damaged; free space with DROP SNAPSHOT, \
             or use RUN BACKUP SCHEDULE"
        )))
    }
}
