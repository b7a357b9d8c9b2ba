//! Judges ended jobs. Pure.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::job_summary::Kind;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use std::collections::BTreeSet;

/// The failures or warnings that one message quotes.
const MAX_QUOTED: usize = 3;

#[derive(Default)]
pub(super) struct Finished {
    pub(super) label: String,
    /// `None` if the answer to the statement says more.
    pub(super) summary: Option<String>,
    pub(super) warnings: Vec<String>,
}

/// `None` while the job runs. Damage that a verification has found is an error too.
pub(super) fn outcome(state: &State, id: JobId) -> Option<Result<Finished>> {
    let Some(job) = state.job_summary(id) else {
        return Some(Err(Error::conflict(format!(
            "The result of job {id} is unknown, because its record is gone. See SHOW BACKUP LOG"
        ))));
    };
    if job.is_active {
        return None;
    }
    let family = job.kind.family().name().to_uppercase();
    let copy = state.extensions().copies.get(&id).and_then(|copy| copy.result.as_ref());
    let problem = match (job.error, copy) {
        (Some(error), _) => format!("did not finish: {}", error.message.trim_end_matches('.')),
        _ if job.damaged_objects > 0 => format!("found {} damaged object(s)", job.damaged_objects),
        (None, Some(copy)) if copy.failed > 0 => format!("could not copy {} snapshot(s)", copy.failed),
        (None, _) => {
            let summary = copy.map(|copy| format!("{} snapshot(s) copied, {} unchanged", copy.copied, copy.unchanged));
            let checked = match state.verifications.get(&id).and_then(|job| job.result.as_ref()) {
                Some(result) if result.repaired_packs > 0 => {
                    format!("{} pack(s) repaired, and no damage is left", result.repaired_packs)
                }
                _ => "No damage found".to_owned(),
            };
            let summary = summary.or((job.kind.family() == Kind::Verify).then_some(checked));
            return Some(Ok(Finished { label: job.label.to_owned(), summary, warnings: job.warnings.to_vec() }));
        }
    };
    Some(Err(Error::conflict(format!("{family} job {id} {problem}. See SHOW {family}"))))
}

/// The results for several databases.
#[derive(Default)]
pub(super) struct Tally {
    /// The snapshot of each database that has succeeded.
    pub(super) labels: Vec<String>,
    pub(super) warnings: BTreeSet<String>,
    failures: Vec<String>,
}

impl Tally {
    pub(super) fn add(&mut self, database: &str, outcome: Result<Finished>) {
        match outcome {
            Ok(finished) => {
                self.labels.push(finished.label);
                self.warnings.extend(finished.warnings.iter().map(|text| format!("{database}: {text}")));
            }
            Err(error) => self.fail(database, error.message()),
        }
    }

    pub(super) fn fail(&mut self, subject: &str, cause: &str) {
        self.failures.push(format!("{subject}: {cause}"));
    }

    pub(super) fn check(&self, verb: &str, advice: &str) -> Result<()> {
        let (done, failed) = (self.labels.len(), self.failures.len());
        if failed == 0 {
            return Ok(());
        }
        let causes = self.failures[..failed.min(MAX_QUOTED)].join("; ");
        Err(Error::conflict(format!("{failed} failed, and {done} database(s) were {verb}. {causes}. {advice}")))
    }

    pub(super) fn first_warnings(&self) -> impl Iterator<Item = String> {
        let more = (self.warnings.len() > MAX_QUOTED).then(|| "SHOW WARNINGS has more".to_owned());
        self.warnings.iter().take(MAX_QUOTED).map(|text| format!("Warning: {text}")).chain(more)
    }
}
