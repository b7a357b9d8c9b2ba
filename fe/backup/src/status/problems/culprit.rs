//! Decides what is to blame for each symptom. Pure.
//!
//! Work that needs a repository or a tablet cannot succeed while that is unavailable, so its failure is blamed on the outage.
//! Damage, wrong rows and missing rows are never blamed on anything else, because ending an outage does not mend them.

use super::symptom::Symptom;
use super::{Scene, Severity};
use crate::status::backups;
use crate::status::cause::Cause;
use crate::status::origin::{Origin, Part};
use coffer_fe_meta::catalog::cluster::Access;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use std::collections::{BTreeMap, BTreeSet};

/// Within a severity, problems are listed in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Culprit {
    SetAside,
    LostTablets,
    WrongRows(RepositoryId),
    DownBackends,
    CutOffBackends,
    FailedDisks,
    /// Tablets cannot be read although all backends and disks work.
    Replicas,
    FullDisks,
    /// With the name of their group.
    Brokers(String),
    Repository(RepositoryId),
    Damage(RepositoryId),
    /// With the command that ends the write pause.
    Cutover(String),
    Job(JobId),
    /// With its id.
    Schedule(String),
    Drills(RepositoryId),
    DrillLimit(RepositoryId),
    Lock(RepositoryId),
    LostCopies(RepositoryId),
    Recovery,
    /// Databases need a manual backup for this reason.
    Backups(Cause),
    Standby(Option<DbId>),
    /// With the schedule's id.
    SlowPass(String),
    Clock,
    /// The repository awaits its markers for a wrong clock, and no attempt to store them has failed.
    Unmarked(RepositoryId),
    /// With its name.
    FailingNotification(String),
    OverflowedNotification(String),
}

impl Culprit {
    /// The severity that it has without any symptom.
    pub(super) fn severity(&self) -> Option<Severity> {
        match self {
            Culprit::DownBackends
            | Culprit::CutOffBackends
            | Culprit::FailedDisks
            | Culprit::FullDisks
            | Culprit::Brokers(_)
            | Culprit::Repository(_)
            | Culprit::FailingNotification(_) => Some(Severity::Problem),
            Culprit::Unmarked(_) | Culprit::OverflowedNotification(_) => Some(Severity::Warning),
            _ => None,
        }
    }
}

/// Every culprit with its symptoms, the most telling first.
pub(super) fn assign(scene: Scene<'_>, mut symptoms: Vec<Symptom>) -> BTreeMap<Culprit, Vec<Symptom>> {
    let blame = Blame::new(scene, &symptoms);
    let mut groups = BTreeMap::from_iter(blame.outages().into_iter().map(|culprit| (culprit, Vec::new())));
    symptoms.sort();
    for symptom in symptoms {
        groups.entry(blame.deeper(&symptom).unwrap_or_else(|| blame.direct(&symptom))).or_default().push(symptom);
    }
    groups
}

struct Blame<'a> {
    scene: Scene<'a>,
    /// The repositories with known damage.
    damaged: BTreeSet<RepositoryId>,
    wrong_rows: BTreeSet<(RepositoryId, DbId)>,
}

impl<'a> Blame<'a> {
    fn new(scene: Scene<'a>, symptoms: &[Symptom]) -> Blame<'a> {
        let mut blame = Blame { scene, damaged: BTreeSet::new(), wrong_rows: BTreeSet::new() };
        for symptom in symptoms {
            match symptom.origin {
                Origin::Damage(id) => blame.damaged.extend([id]),
                Origin::WrongRows(id) => blame.wrong_rows.extend(symptom.db.map(|db| (id, db))),
                _ => {}
            }
        }
        blame
    }

    /// The culprits that count even without a symptom.
    fn outages(&self) -> Vec<Culprit> {
        let Scene { state, outages, .. } = self.scene;
        let mut found = Vec::from_iter(self.unreachable_tablets());
        found.extend((!outages.full_disks.is_empty()).then_some(Culprit::FullDisks));
        found.extend(outages.down_brokers.keys().cloned().map(Culprit::Brokers));
        found.extend(outages.repositories.keys().map(|id| self.of_repository(*id)));
        found.extend(outages.unmarked.iter().copied().map(Culprit::Unmarked));
        found.extend(state.notifications.hooks.values().filter_map(|hook| match hook.error {
            _ if hook.dropped > hook.dropped_reported => Some(Culprit::OverflowedNotification(hook.name.clone())),
            Some(_) => Some(Culprit::FailingNotification(hook.name.clone())),
            None => None,
        }));
        found
    }

    /// The outages that can make tablets unreadable.
    fn unreachable_tablets(&self) -> impl Iterator<Item = Culprit> + use<> {
        let outages = self.scene.outages;
        [
            (!outages.down_backends.is_empty()).then_some(Culprit::DownBackends),
            (!outages.cut_off_backends.is_empty()).then_some(Culprit::CutOffBackends),
            (!outages.failed_disks.is_empty()).then_some(Culprit::FailedDisks),
        ]
        .into_iter()
        .flatten()
    }

    /// The repository, or its brokers if they are all down.
    fn of_repository(&self, id: RepositoryId) -> Culprit {
        let Scene { state, outages, .. } = self.scene;
        match state.repositories.get(&id).map(|repository| &repository.access) {
            Some(Access::Broker(name))
                if outages
                    .down_brokers
                    .get(name)
                    .zip(state.brokers.get(name))
                    .is_some_and(|(down, all)| down.len() == all.addresses.len()) =>
            {
                Culprit::Brokers(name.clone())
            }
            _ => Culprit::Repository(id),
        }
    }

    /// The repositories that the work behind a symptom uses.
    fn repositories(&self, symptom: &Symptom) -> Vec<RepositoryId> {
        let state = self.scene.state;
        match &symptom.origin {
            Origin::Backup(id) | Origin::Drill(id) | Origin::LostCopy(_, id) => vec![*id],
            Origin::Job(job) => state.job_summary(*job).iter().flat_map(|job| job.repositories()).collect(),
            Origin::Schedule(id, part) => {
                let both = state.schedules.get(id).into_iter().flat_map(|one| backups::repositories(state, one));
                both.take(if *part == Part::Copy { 2 } else { 1 }).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The fault that keeps the work behind a symptom from succeeding, if one is known.
    fn deeper(&self, symptom: &Symptom) -> Option<Culprit> {
        let (Scene { state, health, outages, .. }, used) = (self.scene, self.repositories(symptom));
        if matches!(symptom.cause, Cause::Paused | Cause::Cancelled | Cause::Clock) {
            return None;
        }
        if let Some(id) = used.iter().find(|id| outages.repositories.contains_key(id)) {
            return Some(self.of_repository(*id));
        }
        // Copies and verifications need no tablet, but they need some backend.
        if symptom.cause == Cause::Stalled
            && outages.down_backends.len() + outages.cut_off_backends.len() == state.backends.len()
            && let Some(backends) = self.unreachable_tablets().next()
        {
            return Some(backends);
        }
        let health = symptom.db.and_then(|db| health.get(&db));
        match symptom.origin {
            Origin::Job(job) => {
                state.stall(job).filter(|stall| stall.awaits_backend).and_then(|_| self.unreachable_tablets().next())
            }
            Origin::Drill(id) if symptom.db.is_some_and(|db| self.wrong_rows.contains(&(id, db))) => {
                Some(Culprit::WrongRows(id))
            }
            Origin::Drill(_) | Origin::Schedule(_, Part::Retention | Part::Verification | Part::Copy)
                if symptom.cause == Cause::Failing =>
            {
                used.into_iter().find(|id| self.damaged.contains(id)).map(Culprit::Damage)
            }
            Origin::Backup(_) | Origin::Schedule(_, Part::Run | Part::Archive | Part::Coverage) => match health? {
                health if health.lost_tablets > 0 => Some(Culprit::LostTablets),
                health => self.unreachable_tablets().next().filter(|_| health.unreadable_tablets() > 0),
            },
            _ => None,
        }
    }

    fn direct(&self, symptom: &Symptom) -> Culprit {
        match (&symptom.origin, symptom.cause) {
            (Origin::Database, Cause::SetAside) => Culprit::SetAside,
            (Origin::Database, Cause::Unavailable) => self.unreachable_tablets().next().unwrap_or(Culprit::Replicas),
            (Origin::Database, Cause::Clock) => Culprit::Clock,
            (Origin::Database | Origin::Backup(_), cause) => Culprit::Backups(cause),
            (Origin::LostTablets, _) => Culprit::LostTablets,
            (Origin::Repository(id), _) => self.of_repository(*id),
            (Origin::Damage(id), _) if self.has_only_wrong_rows(*id) => Culprit::WrongRows(*id),
            (Origin::Damage(id), _) => Culprit::Damage(*id),
            (Origin::Schedule(id, _), _) => Culprit::Schedule(id.clone()),
            (Origin::Job(id), _) => Culprit::Job(*id),
            (Origin::Drill(id), _) => Culprit::Drills(*id),
            (Origin::DrillLimit(id), _) => Culprit::DrillLimit(*id),
            (Origin::WrongRows(id), _) => Culprit::WrongRows(*id),
            (Origin::Lock(id), _) => Culprit::Lock(*id),
            (Origin::LostCopy(_, id), _) => Culprit::LostCopies(*id),
            (Origin::SlowPass(id, _), _) => Culprit::SlowPass(id.clone()),
            (Origin::Cutover(command), _) => Culprit::Cutover(command.clone()),
            (Origin::Standby, _) => Culprit::Standby(symptom.db),
            (Origin::Recovery, _) => Culprit::Recovery,
        }
    }

    /// Whether a finding of wrong rows stands in a repository, and explains all its damaged snapshots.
    fn has_only_wrong_rows(&self, id: RepositoryId) -> bool {
        let snapshots = self.scene.outages.damaged.get(&id).filter(|all| !all.is_empty());
        self.wrong_rows.iter().any(|(repository, _)| *repository == id)
            && snapshots.is_some_and(|all| all.iter().all(|one| one.has_wrong_rows()))
    }
}
