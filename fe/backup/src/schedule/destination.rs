//! Presents the places where a schedule keeps snapshots in one form, although the metadata stores each differently. Pure.

use super::policy::Policy;
use super::properties::Options;
use crate::job::lease::is_active;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::copy::{GLOBAL_DB, ScheduleCopies};
use coffer_fe_meta::catalog::ledger::Ledger;
use coffer_fe_meta::catalog::schedule::{GLOBAL, Schedule, Success};
use coffer_fe_meta::catalog::verify::Rotation;
use coffer_fe_meta::command::{Command, Extension, LedgerChange, ScheduleChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The repository that the schedule backs up to. The `keep_` rules apply.
    First,
    /// The repository that `copy_to` names. The `copy_keep_` rules apply.
    Copy,
    /// After the schedule has moved to its second repository, the copies that were already there. The `copy_keep_` rules
    /// apply to them.
    FormerCopies,
}

impl Role {
    /// How the names of its retention rules start.
    pub(super) fn rule_prefix(self) -> &'static str {
        if self == Role::First { "keep_" } else { "copy_keep_" }
    }
}

/// The snapshots of one schedule in one repository that one policy governs.
#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub(super) state: &'a State,
    pub(super) schedule: &'a Schedule,
    pub(super) role: Role,
    /// The record of the snapshots that retention may delete. `None` before feature version 10.
    pub(super) ledger: Option<&'a Ledger>,
    /// Set for [`Role::Copy`].
    pub(super) copies: Option<&'a ScheduleCopies>,
}

/// A retention pass that is waiting to run.
pub(super) struct Due {
    /// Changes when another snapshot arrives, so that the next pass does not wait out the backoff of a failed one.
    pub(super) revision: u64,
    pub(super) since_ms: u64,
}

/// The result of a retention pass.
#[derive(Clone, Default)]
pub(super) struct Report {
    /// The first problem.
    pub(super) error: Option<String>,
    /// Whether to repeat the pass, because an error was transient, the storage was full or a snapshot was in use.
    pub(super) retry: bool,
    /// The labels to remove from a copy's ledger.
    pub(super) gone: Vec<String>,
}

impl<'a> Destination<'a> {
    pub(crate) fn first(state: &'a State, schedule: &'a Schedule) -> Destination<'a> {
        Destination { state, schedule, role: Role::First, ledger: state.ledger(schedule), copies: None }
    }

    /// `None` if the schedule has no such destination, or was dropped.
    pub(super) fn find(state: &'a State, id: &String, role: Role) -> Option<Destination<'a>> {
        let first = Destination::first(state, state.schedules.get(id)?);
        let (ledger, copies) = match role {
            Role::First => return Some(first),
            Role::Copy => state.extensions().schedule_copies.get(id).map(|copies| (&copies.ledger, Some(copies)))?,
            Role::FormerCopies => (state.extensions().moved.get(id)?.copies.as_ref()?, None),
        };
        Some(Destination { role, ledger: Some(ledger), copies, ..first })
    }

    /// The destinations that one pass over this repository serves.
    pub(super) fn in_same_repository(self) -> Vec<Destination<'a>> {
        let former = Destination::find(self.state, &self.schedule.id, Role::FormerCopies);
        former.filter(|_| self.role == Role::First).into_iter().chain([self]).collect()
    }

    /// False for a first repository in which nothing ever expires.
    pub(super) fn has_passes(self) -> bool {
        self.role != Role::First || self.schedule.spec.has_retention() || self.in_same_repository().len() > 1
    }

    pub(super) fn repository(self) -> Result<&'a Repository> {
        match self.copies {
            Some(copies) => self.state.repository(&copies.target),
            None => (self.state.repositories.get(&self.schedule.spec.repository))
                .ok_or_else(|| Error::bug("a backup schedule has no repository")),
        }
    }

    /// For copies, the destination that has their originals.
    pub(super) fn originals(self) -> Option<Destination<'a>> {
        self.copies.map(|_| Destination::first(self.state, self.schedule))
    }

    pub(super) fn policy(self) -> Result<Policy> {
        let options = Options::parse(&self.schedule.spec.properties)?;
        Ok(if self.role == Role::First { options.policy } else { options.copy_policy })
    }

    /// The progress of `verify_every` in this repository.
    pub(super) fn rotation(self) -> &'a Rotation {
        self.copies.map_or(&self.schedule.rotation, |copies| &copies.rotation)
    }

    /// Whether the repository is writable, and no copy job of the schedule is filling it.
    pub(super) fn is_available(self) -> bool {
        self.repository().is_ok_and(|repository| !repository.read_only)
            && !self.copies.and_then(|copies| copies.job).is_some_and(|job| is_active(self.state, job))
    }

    /// Whether no more snapshots are on their way, or a whole run's worth has arrived since the last verification.
    pub(super) fn has_whole_run(self) -> bool {
        let (arrived, targets) = (self.rotation().backups, &self.schedule.targets);
        let has_run_ended = || {
            targets.values().all(|one| one.ticket.is_none() && !one.job.is_some_and(|job| is_active(self.state, job)))
        };
        match self.copies {
            // A fast copy has nothing pending between two backups of one run.
            Some(copies) => arrived >= copies.newest.len() as u64 || copies.pending.is_empty() && has_run_ended(),
            None => arrived >= targets.len() as u64 || has_run_ended(),
        }
    }

    pub(super) fn retention_due(self) -> Option<Due> {
        let Some(copies) = self.copies else {
            let pending = || self.schedule.pending_retention().map(|(_, success)| success);
            let revision = pending().map(|success| success.sequence).max()?;
            return Some(Due { revision, since_ms: pending().map(|success| success.finished_ms).min()? });
        };
        // One copy job serves all databases, so its pass has no rest of the run to wait for.
        copies.is_retention_due.then(|| Due { revision: copies.job.map_or(0, |job| job.0), since_ms: 0 })
    }

    /// The databases that a pass covers, each with the newest backup that is known to have arrived here.
    pub(super) fn newest(self) -> Vec<(&'a str, &'a Success)> {
        let Some(copies) = self.copies else { return self.schedule.pending_retention().collect() };
        let name = |db| if db == GLOBAL_DB { Some(GLOBAL) } else { Some(self.state.databases.get(&db)?.name.as_str()) };
        copies.newest.iter().filter_map(|(db, (newest, _))| Some((name(*db)?, newest))).collect()
    }

    /// Like [`Destination::newest`], including the databases whose retention is not due.
    pub(super) fn newest_of_all(self) -> Vec<(&'a str, &'a Success)> {
        if self.copies.is_some() {
            return self.newest();
        }
        let moved_after = self.state.extensions().moved.get(&self.schedule.id).map(|moved| moved.sequence);
        let all =
            self.schedule.targets.iter().filter_map(|(name, target)| Some((name.as_str(), target.success.as_ref()?)));
        all.filter(|(_, success)| Some(success.sequence) > moved_after).collect()
    }

    /// The log entry that applies a listing to the ledger. A copy has none, and takes the change with its `report`.
    pub(super) fn record_listing(self, change: LedgerChange, report: &mut Report, now_ms: u64) -> Option<Command> {
        match change {
            LedgerChange::Listed { gone, .. } if self.copies.is_some() => {
                report.gone = gone;
                None
            }
            change => {
                Some(Command::Schedule { id: self.schedule.id.clone(), change: ScheduleChange::Ledger(change), now_ms })
            }
        }
    }

    /// The log entry that ends a pass.
    pub(super) fn record_pass(self, report: &Report, now_ms: u64) -> Command {
        let (id, Report { error, retry, gone }) = (self.schedule.id.clone(), report.clone());
        let Some(ScheduleCopies { target, .. }) = self.copies else {
            let mut sequences = Vec::from_iter(self.newest().iter().map(|(_, success)| success.sequence));
            sequences.sort_unstable();
            return Command::Schedule { id, change: ScheduleChange::Retained { sequences, error, retry }, now_ms };
        };
        let error = error.map(|error| format!("in repository {target}: {error}"));
        Extension::CopiesRetained { schedule: id, target: target.clone(), gone, error, retry }.at(now_ms)
    }
}
