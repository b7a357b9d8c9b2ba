//! Follows one run of a schedule. Only a backup that began after the statement counts, because an earlier one may lack rows.

use super::jobs::{Finished, Tally, outcome};
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::schedule::{GLOBAL, Schedule, Target};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use std::time::Duration;
use tokio::time::Instant;

/// The schedule retries a backup that cannot start for ever. The statement gives up after this long, which outlasts a fail-over.
const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(in crate::forward) struct Run {
    /// The schedule as it was before the statement.
    before: Option<Box<Schedule>>,
    open: Vec<Awaited>,
}

struct Awaited {
    name: String,
    db: Option<DbId>,
    before: Target,
    failing_since: Option<Instant>,
}

impl Run {
    pub(super) fn before(state: &State, name: &str) -> Run {
        Run { before: state.find_schedule(name).cloned().map(Box::new), open: Vec::new() }
    }

    /// Notes the databases of the run, once it is queued.
    pub(super) fn queued(&mut self, state: &State) {
        let Some(before) = &self.before else { return };
        for name in state.schedules.get(&before.id).into_iter().flat_map(|now| now.targets.keys()) {
            let (db, before) = (
                state.find_database(name).map(|found| found.id),
                before.targets.get(name).cloned().unwrap_or_default(),
            );
            self.open.push(Awaited { name: name.clone(), db, before, failing_since: None });
        }
    }

    /// Once every backup has ended: the label if there is only one, and a summary.
    pub(super) fn check(&mut self, state: &State, tally: &mut Tally) -> Option<Result<(String, String)>> {
        let Some((before, schedule)) =
            self.before.as_ref().and_then(|before| Some((before, state.schedules.get(&before.id)?)))
        else {
            return Some(Err(Error::conflict("Stopped waiting, because the schedule was dropped. See SHOW BACKUP")));
        };
        self.open.retain_mut(|one| {
            match one.check(state, schedule, before.sequence) {
                None => return true,
                Some(Err(error)) if one.name == GLOBAL => tally.fail("the global snapshot", error.message()),
                Some(Ok(finished)) if one.name == GLOBAL || finished.label.is_empty() => {}
                Some(ended) => tally.add(&one.name, ended),
            }
            false
        });
        self.open.is_empty().then(|| {
            tally.check("backed up", "Remove the cause and run the schedule again")?;
            let copy = schedule.spec.properties.get(COPY_TO).map(|name| format!("; the copy to {name} follows"));
            let label = if let [only] = &tally.labels[..] { only.clone() } else { String::new() };
            Ok((label, format!("{} database(s) backed up{}", tally.labels.len(), copy.unwrap_or_default())))
        })
    }
}

impl Awaited {
    /// `None` while it is queued or running. The label is empty if there was nothing to back up.
    fn check(&mut self, state: &State, schedule: &Schedule, sequence: u64) -> Option<Result<Finished>> {
        let (database, failed) =
            (self.db.and_then(|db| state.databases.get(&db)), |cause: &str| Some(Err(Error::conflict(cause))));
        let Some(target) = schedule.targets.get(database.map_or(&self.name, |found| &found.name)) else {
            return failed("it was dropped or renamed meanwhile");
        };
        let job = target.job.and_then(|job| state.job_summary(job));
        let new_job = job
            .filter(|job| Some(job.id) != self.before.job && job.activity() != Activity::Yielded && !job.is_continued);
        if let Some(ended) = new_job.and_then(|job| outcome(state, job.id)) {
            return Some(ended);
        }
        // RUN queues no second global snapshot while one is being written.
        let is_new_global = self.name == GLOBAL && target.success != self.before.success;
        if let Some(success) = target.success.as_ref().filter(|success| is_new_global || success.sequence > sequence) {
            return Some(Ok(Finished { label: success.label.clone(), ..Finished::default() }));
        }
        let error = target.error.as_ref().filter(|_| target.error != self.before.error);
        match (error, target.ticket) {
            _ if job.is_some_and(|job| job.is_active) => None,
            (Some(error), Some(_))
                if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= START_TIMEOUT =>
            {
                failed(&error.message)
            }
            (_, Some(_)) => None,
            (Some(error), None) => failed(&error.message),
            (None, None) if database.is_some_and(|found| !state.has_own_objects(found)) => {
                Some(Ok(Finished::default()))
            }
            (None, None) => failed("its backup did not start, because the schedule was paused or the database dropped"),
        }
    }
}
