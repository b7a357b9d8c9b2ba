//! The short list of what is wrong in a cluster. `cofferctl status`, the doctor, the console and notifications show it.
//!
//! The [health](super::coverage) of a database lists symptoms. An unmounted repository, for example, fails the run, the
//! archive and the copy of each of a thousand databases. Here each symptom is assigned to one culprit (`culprit`), and each
//! culprit is described once (`wording`), with the statements that clear its symptoms (`steps`). No symptom is dropped: once
//! the repository is back, the failed run is its schedule's problem.

mod culprit;
pub(super) mod outages;
mod steps;
mod symptom;
mod wording;

use super::cause::Cause;
use super::coverage::Health;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use culprit::Culprit;
use outages::Outages;
use std::collections::{BTreeMap, BTreeSet};
use symptom::Symptom;

/// Most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    Problem,
    /// Databases have no backup, but nothing has failed.
    Unprotected,
    /// Something needs a decision, but backups work.
    Warning,
}

impl Severity {
    /// As SHOW prints it.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Problem => "PROBLEM",
            Severity::Unprotected => "UNPROTECTED",
            Severity::Warning => "WARNING",
        }
    }
}

/// One thing that is at fault, with all that it causes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Problem {
    /// That of its worst symptom.
    pub severity: Severity,
    /// What sort of thing is at fault, such as `REPOSITORY`.
    pub kind: &'static str,
    /// Whether acknowledged rows are missing from their tables, or cannot be read.
    pub misses_rows: bool,
    /// The thing at fault, such as `repository safe`.
    pub subject: String,
    /// One sentence, without a full stop.
    pub summary: String,
    /// The whole message, if the summary is only its start.
    pub detail: Option<String>,
    /// The causes of health that it explains.
    pub causes: BTreeSet<Cause>,
    /// The names of the databases that it affects.
    pub databases: BTreeSet<String>,
    /// What the operator has to do before the steps.
    pub advice: String,
    /// Statements and commands to run in this order. Only text in angle brackets and `THIS_CLUSTER` have to be replaced.
    pub steps: Vec<String>,
    explains: BTreeSet<(DbId, Cause)>,
}

impl Problem {
    pub(crate) fn explains(&self, db: DbId, cause: Cause) -> bool {
        self.explains.contains(&(db, cause))
    }

    /// The problem as one line, with its first step.
    pub(crate) fn line(&self) -> String {
        let step = self.steps.first().map(|step| format!(" {step}")).unwrap_or_default();
        format!("{}: {}. {}{step}", self.subject, self.summary, self.advice)
    }
}

/// All that the list is derived from.
#[derive(Clone, Copy)]
struct Scene<'a> {
    state: &'a State,
    health: &'a BTreeMap<DbId, Health>,
    outages: &'a Outages,
    now_ms: u64,
}

/// Missing rows come first, and then the others by severity. Pure.
pub(super) fn list(state: &State, health: &BTreeMap<DbId, Health>, outages: &Outages, now_ms: u64) -> Vec<Problem> {
    let scene = Scene { state, health, outages, now_ms };
    let groups = culprit::assign(scene, symptom::all(scene));
    let mut problems = Vec::from_iter(groups.iter().map(|(culprit, symptoms)| problem(scene, culprit, symptoms)));
    problems.sort_by_key(|problem| (!problem.misses_rows, problem.severity));
    // A step that two problems share must run only once: a second BACKUP would find its label taken.
    let mut given = BTreeSet::new();
    for problem in &mut problems {
        let had_steps = !problem.steps.is_empty();
        problem.steps.retain(|step| given.insert(step.clone()));
        problem.advice = wording::before_steps(&problem.advice, had_steps, !problem.steps.is_empty());
    }
    problems
}

/// `symptoms` has the most telling first. It is empty for an outage that has had no effect yet.
fn problem(scene: Scene<'_>, culprit: &Culprit, symptoms: &[Symptom]) -> Problem {
    let words = wording::of(scene, culprit, symptoms);
    let name = |one: &Symptom| Some(scene.state.databases.get(&one.db?)?.name.clone());
    let (summary, detail) = wording::first_sentence(&words.text);
    Problem {
        severity: culprit
            .severity()
            .into_iter()
            .chain(symptoms.iter().map(|one| one.severity))
            .min()
            .unwrap_or(Severity::Problem),
        kind: words.kind,
        misses_rows: words.misses_rows,
        subject: words.subject,
        summary,
        detail,
        causes: symptoms.iter().map(|one| one.cause).collect(),
        databases: words.databases.unwrap_or_else(|| symptoms.iter().filter_map(name).collect()),
        advice: words.advice,
        steps: steps::of(scene, culprit, symptoms),
        explains: symptoms.iter().filter_map(|one| Some((one.db?, one.cause))).collect(),
    }
}

#[cfg(test)]
mod tests;
