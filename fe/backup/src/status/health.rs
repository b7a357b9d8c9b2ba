//! Gathers the inputs of the health model for every database, and caches what it reads from repositories.

use super::backups;
use super::coverage::{self, Candidate, Health, Newest, Observed};
use super::global::Place;
use super::newest::{Caller, DamagedSnapshots, Records, find_newest_of, look_up_all, lost_globals};
use super::problems::outages::{Outages, repository_errors};
use super::problems::{self, Problem};
use super::unreadable::Scans;
use crate::context::Context;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::verify::RepositoryHealth;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::view::KnownDamage;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long a lookup is reused, unless a backup or verification finishes. Another cluster may drop a snapshot meanwhile.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The same for a lookup that failed.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(10);
/// How often all tablets are checked for a working replica.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How long a scan waits for a new leader's first contact with its backends.
const CONTACT_WAIT: Duration = Duration::from_secs(2);

/// Reports the health of every database. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Monitor {
    lookups: Arc<Mutex<BTreeMap<DbId, Lookup>>>,
    scans: Arc<Mutex<Scans>>,
    /// What the last lookup in each repository has found.
    damaged: Arc<Mutex<DamagedSnapshots>>,
    /// Held while repositories are read, so that frequent callers do not pile up requests.
    reading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct Lookup {
    at: Instant,
    inputs: Inputs,
    newest: Option<Newest>,
    gone: Vec<Candidate>,
    lost_globals: Arc<BTreeSet<Place>>,
    recorded: Arc<BTreeMap<RepositoryId, Result<KnownDamage>>>,
}

/// The metadata whose change outdates a lookup: the recent backups, and the last verification and the amount of
/// unrecorded damage of their repositories.
type Inputs = Vec<(Candidate, Option<RepositoryHealth>, usize)>;

fn inputs(state: &State, database: &Database) -> Inputs {
    let verified = |backup: Candidate| {
        let health = state.repository_health.get(&backup.repository).copied();
        let unrecorded = state.unrecorded_damage.get(&backup.repository).map_or(0, Vec::len);
        (backup, health, unrecorded)
    };
    coverage::candidates(state, database).into_iter().map(verified).collect()
}

impl Monitor {
    /// Looks up each database's newest backup in its repository now.
    pub async fn fresh(&self, context: &Context, state: &State) -> BTreeMap<DbId, Health> {
        self.look_up(context, state, state.databases.values().collect(), Caller::Statement).await;
        self.known_of(context, state, state.databases.values().collect(), Duration::ZERO).await
    }

    /// Like [`Monitor::fresh`], for one database.
    pub async fn fresh_of(&self, context: &Context, state: &State, database: &Database) -> BTreeMap<DbId, Health> {
        self.look_up(context, state, vec![database], Caller::Statement).await;
        self.known_of(context, state, vec![database], Duration::ZERO).await
    }

    /// Like [`Monitor::fresh`], but reuses recent lookups. For callers that poll.
    pub async fn current(&self, context: &Context, state: &State) -> BTreeMap<DbId, Health> {
        let _reading = self.reading.lock().await;
        self.look_up_outdated(context, state).await;
        self.known(context, state).await
    }

    /// Like [`Monitor::current`], but answers after `limit` with what is known. The lookups continue in the background.
    pub async fn current_within(&self, context: &Context, state: &State, limit: Duration) -> BTreeMap<DbId, Health> {
        let reading = async {
            let reading = Arc::clone(&self.reading).lock_owned().await;
            let (monitor, context, state) = (self.clone(), context.clone(), state.clone());
            tokio::spawn(async move {
                monitor.look_up_outdated(&context, &state).await;
                drop(reading);
            })
            .await
        };
        if !matches!(tokio::time::timeout(limit, reading).await, Ok(Ok(()))) {
            tracing::debug!("reporting backup health without waiting for the repositories");
        }
        self.known(context, state).await
    }

    /// What is at fault, given the `health` that this monitor has reported for `state`. Reads no repository.
    pub fn problems(&self, context: &Context, state: &State, health: &BTreeMap<DbId, Health>) -> Vec<Problem> {
        let damaged = self.damaged.lock().unwrap_or_else(PoisonError::into_inner).clone();
        problems::list(state, health, &Outages::observe(context, state, damaged), now_ms())
    }

    /// How many damaged snapshots each database has, by its name. `None` if a repository has more than are looked up.
    pub fn damaged_snapshots(&self) -> Option<BTreeMap<String, usize>> {
        let (damaged, mut counts) = (self.damaged.lock().unwrap_or_else(PoisonError::into_inner), BTreeMap::new());
        for database in damaged.values().flatten().filter_map(|one| one.database.clone()) {
            *counts.entry(database).or_default() += 1;
        }
        damaged.values().all(|all| all.len() < super::newest::MAX_NAMED_SNAPSHOTS).then_some(counts)
    }

    /// The age of the oldest lookup that a report on `state` would use; `None` before the first.
    pub fn lookup_age(&self, state: &State) -> Option<Duration> {
        self.lookups()
            .iter()
            .filter(|(db, _)| state.databases.contains_key(db))
            .map(|(_, lookup)| lookup.at.elapsed())
            .max()
    }

    fn lookups(&self) -> MutexGuard<'_, BTreeMap<DbId, Lookup>> {
        // Poisoning is harmless: entries are replaced whole.
        self.lookups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_recent(&self, state: &State, database: &Database) -> bool {
        self.lookups().get(&database.id).is_some_and(|lookup| {
            let failed = lookup.newest.as_ref().is_some_and(|newest| newest.listed.is_err());
            lookup.at.elapsed() < if failed { MAX_FAILURE_AGE } else { MAX_AGE }
                && lookup.inputs == inputs(state, database)
        })
    }

    async fn look_up_outdated(&self, context: &Context, state: &State) {
        let outdated = state.databases.values().filter(|database| !self.is_recent(state, database)).collect();
        self.look_up(context, state, outdated, Caller::Poller).await;
    }

    async fn look_up(&self, context: &Context, state: &State, databases: Vec<&Database>, caller: Caller) {
        let (at, records) = (Instant::now(), Records::default());
        let globals = async { if databases.is_empty() { BTreeSet::new() } else { lost_globals(context, state).await } };
        let (mut found, lost_globals) =
            futures::join!(find_newest_of(context, state, &databases, caller, &records), globals.boxed());
        let lost_globals = Arc::new(lost_globals);
        let mut supplements = Vec::new();
        for (db, newest) in &found {
            let backups = coverage::supplements(state, &state.databases[db], newest);
            supplements.extend(backups.into_iter().map(|backup| (*db, backup)));
        }
        let mut gone: BTreeMap<DbId, Vec<Candidate>> = BTreeMap::new();
        for (db, backup, listed) in look_up_all(context, state, supplements, caller, &records).await {
            gone.entry(db).or_default().extend(listed.is_none().then_some(backup));
        }
        let copies =
            databases.iter().flat_map(|db| backups::copies(state, db).into_iter().map(|copy| (db.id, copy))).collect();
        for (db, copy, listed) in look_up_all(context, state, copies, caller, &records).await {
            let is_intact = matches!(listed, Some(Ok(listed)) if listed.is_whole());
            gone.entry(db).or_default().extend((!is_intact).then_some(copy));
        }
        let named = records.name_damaged(state, &found).boxed().await;
        let recorded = Arc::new(records.confirm().await);
        let mut damaged = self.damaged.lock().unwrap_or_else(PoisonError::into_inner);
        damaged.retain(|id, _| state.repositories.contains_key(id));
        damaged.extend(named);
        drop(damaged);
        let mut lookups = self.lookups();
        lookups.retain(|db, lookup| state.databases.contains_key(db) || lookup.at > at);
        for database in databases {
            if lookups.get(&database.id).is_none_or(|other| other.at <= at) {
                let (newest, gone) = (found.remove(&database.id), gone.remove(&database.id).unwrap_or_default());
                let (inputs, lost_globals) = (inputs(state, database), Arc::clone(&lost_globals));
                lookups.insert(
                    database.id,
                    Lookup { at, inputs, newest, gone, lost_globals, recorded: Arc::clone(&recorded) },
                );
            }
        }
    }

    async fn scan(&self, context: &Context, state: &State, databases: &[&Database], max_age: Duration) {
        context.backends.acquainted(&Vec::from_iter(state.backends.keys().copied()), CONTACT_WAIT).await;
        self.scans.lock().unwrap_or_else(PoisonError::into_inner).refresh(context, state, databases, max_age);
    }

    async fn known(&self, context: &Context, state: &State) -> BTreeMap<DbId, Health> {
        self.known_of(context, state, state.databases.values().collect(), SCAN_INTERVAL).await
    }

    /// Reuses scans of the tablets up to `max_age`.
    async fn known_of(
        &self,
        context: &Context,
        state: &State,
        databases: Vec<&Database>,
        max_age: Duration,
    ) -> BTreeMap<DbId, Health> {
        // The lookups may have taken seconds, in which tablets were dropped or moved.
        let current = context.meta.view(State::clone);
        let existing = Vec::from_iter(databases.iter().filter_map(|database| current.databases.get(&database.id)));
        self.scan(context, &current, &existing, max_age).await;
        let faults = repository_errors(context, state).map(|(id, error)| (id, error.message().to_owned())).collect();
        let assess = |database: &Database| {
            // A lookup from before the first backup says nothing about that backup.
            let is_relevant = |lookup: &&Lookup| lookup.newest.is_some() || lookup.inputs == inputs(state, database);
            let (newest, gone, lost) = match self.lookups().get(&database.id).filter(is_relevant) {
                Some(lookup) => (lookup.newest.clone(), lookup.gone.clone(), Arc::clone(&lookup.lost_globals)),
                None => {
                    let listed = Err("It has not answered yet".to_owned());
                    let backup = coverage::candidates(state, database).into_iter().next();
                    (backup.map(|backup| Newest { backup, listed }), Vec::new(), Arc::default())
                }
            };
            let recorded =
                self.lookups().get(&database.id).map(|lookup| Arc::clone(&lookup.recorded)).unwrap_or_default();
            let unreadable = self.scans.lock().unwrap_or_else(PoisonError::into_inner).of(database.id);
            let observed = Observed {
                newest,
                gone,
                lost_globals: &lost,
                recorded: &recorded,
                faults: &faults,
                unreadable,
                now_ms: now_ms(),
            };
            let archiving = coverage::schedules(state, database).filter(|one| one.spec.is_continuous());
            let ages: Option<Vec<Duration>> =
                archiving.map(|one| context.state_of(one.spec.repository).audit_age(database.id)).collect();
            let archive_check_age = ages.into_iter().flatten().max();
            (database.id, Health { archive_check_age, ..coverage::assess(state, database, observed) })
        };
        databases.into_iter().filter(|database| !database.is_hidden()).map(assess).collect()
    }
}

/// Scans the tablets even if nobody asks, so that the first question finds a replica that is stuck.
#[derive(Clone)]
pub(crate) struct TabletScans(pub(crate) Context, pub(crate) Monitor);

impl Duty for TabletScans {
    type Key = ();

    fn plan(&mut self, _: &State, plan: &mut Plan<'_, ()>) {
        plan.start_every((), SCAN_INTERVAL);
    }

    async fn run(self, (): (), _: u64) -> Result<()> {
        let state = self.0.meta.view(State::clone);
        self.1.scan(&self.0, &state, &Vec::from_iter(state.databases.values()), Duration::ZERO).await;
        Ok(())
    }
}
