//! A single-threaded simulation for the planners, with the real `apply`, mock backends and fault injection.
//!
//! Every job kind is run with each action repeated, with each action failing once, and with a leader change after each
//! event. The job must end the same way as without faults.

use crate::job::action::{Action, Event, Fact, Key, Task};
use crate::job::cluster_status::{Facts, Health};
use crate::job::runtime_state::Memory;
use crate::{backup, restore};
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::cluster::Access;
use coffer_fe_meta::catalog::job::{
    ManifestPart, RestoreOptions, RestoreState, RestoreTarget, RestoredBytes, TransferPlan,
};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::{Command, Counts, NewBackup, NewPartition, NewRepository, NewRestore, NewTable, Outcome};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, JobId, RepositoryId, TabletId};
use coffer_stdx::Error;
use coffer_table::{Column, ColumnType, Schema};
use std::collections::{BTreeMap, BTreeSet};

/// Step limit that detects a job which never ends.
const MAX_STEPS: usize = 2_000;

#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    /// Deliver every event and every proposal twice.
    pub(super) repeat: bool,
    /// The task with this index fails once with this error.
    pub(super) fail: Option<(usize, Error)>,
    /// The leader changes after this many events.
    pub(super) new_leader: Option<usize>,
}

/// The simulated cluster: replicated state, leader memory and backends.
pub(super) struct World {
    pub(super) state: State,
    pub(super) job: JobId,
    pub(super) memory: Memory,
    pub(super) health: BTreeMap<BackendId, Health>,
    pub(super) now_ms: u64,
    /// When the current driver took over.
    pub(super) began_ms: u64,
    /// The job's recorded elapsed time at `began_ms`.
    pub(super) spent_ms: u64,
    pub(super) faults: Faults,
    pub(super) begun: Vec<Task>,
    /// States seen, in order.
    pub(super) seen: Vec<&'static str>,
    /// Replicas that are damaged or no longer have the pinned version.
    pub(super) broken: BTreeSet<(TabletId, BackendId)>,
    /// Snapshots that backends created. They survive later changes to the replica.
    pub(super) linked: BTreeSet<(TabletId, BackendId)>,
    /// Tablets that backends downloaded and keep until the job's `Key::Release` task.
    downloaded: BTreeSet<(TabletId, BackendId)>,
    /// Backends that cannot reach the repository.
    pub(super) cut_off: BTreeSet<BackendId>,
    /// Whether the frontend cannot reach the repository.
    pub(super) repository_away: bool,
    events: usize,
}

fn made(outcome: Outcome) -> u64 {
    match outcome.into_result().unwrap() {
        Outcome::Created(id) => id,
        other => panic!("{other:?}"),
    }
}

/// Three backends, one table with two partitions of two buckets, the second partition empty; two replicas.
fn state() -> (State, DbId, RepositoryId) {
    let mut state = State { rules: feature_version::KNOWN, ..State::default() };
    let run = |state: &mut State, command: Command| apply(state, &command).into_result().unwrap();
    run(&mut state, Command::Bootstrap { cluster_id: "c".to_owned() });
    let addresses = (1..=3).map(|n| (format!("be{n}"), 9050)).collect();
    run(&mut state, Command::AddBackends { addresses, now_ms: 1 });
    let backends: Vec<BackendId> = state.backends.keys().copied().collect();
    let db = DbId(made(apply(&mut state, &Command::CreateDatabase { name: "d".to_owned() })));
    let column = Column {
        name: "k".to_owned(),
        kind: ColumnType::Int,
        nullable: false,
        default: None,
        key: true,
        comment: String::new(),
        aggregate: None,
    };
    let partition = |name: &str| NewPartition {
        name: name.to_owned(),
        range: None,
        replication_num: 2,
        placement: vec![vec![backends[0], backends[1]], vec![backends[1], backends[2]]],
    };
    let new = NewTable {
        db,
        name: "t".to_owned(),
        schema: Schema {
            columns: vec![column],
            model: coffer_table::Model::Duplicate,
            past: coffer_table::Past::default(),
        },
        partition_columns: Vec::new(),
        partitioning: Default::default(),
        bucket_columns: Vec::new(),
        properties: BTreeMap::new(),
        comment: String::new(),
        partitions: vec![partition("p1"), partition("p2")],
        now_ms: 1,
    };
    run(&mut state, Command::CreateTable(new));
    let table = state.databases.get_mut(&db).unwrap().tables.values_mut().next().unwrap();
    let loaded = table.partitions.values_mut().next().unwrap();
    (loaded.visible_version, loaded.committed_version) = (5, 5);
    let repository = NewRepository {
        name: "r".to_owned(),
        remote_name: "r".to_owned(),
        read_only: false,
        access: Access::Local,
        location: "file:///r".to_owned(),
        properties: BTreeMap::new(),
        now_ms: 1,
        limits: None,
    };
    let repository = RepositoryId(made(apply(&mut state, &Command::CreateRepository(repository))));
    (state, db, repository)
}

impl World {
    pub(super) fn backup() -> World {
        let (mut state, db, repository) = state();
        let new = NewBackup {
            db,
            label: "s".to_owned(),
            repository,
            objects: Vec::new(),
            timestamp: "2022-04-08-15-52-29".to_owned(),
            timeout_s: 86_400,
            pack_prefix: "0123456789abcdef".to_owned(),
            now_ms: 1,
            metadata_only: false,
            warnings: Vec::new(),
            incremental: false,
        };
        let job = JobId(made(apply(&mut state, &Command::CreateBackup(new))));
        World::new(state, job)
    }

    /// A restore of table `t` under the name `u`, or, with `over`, over `t` itself.
    pub(super) fn restore(over: bool) -> World {
        let (mut state, db, repository) = state();
        let old: Table = state.databases[&db].tables.values().next().unwrap().clone();
        let mut table = old.clone();
        let sources = (0..).map(TabletId).zip(old.tablets().map(|(_, tablet)| tablet.id)).collect();
        if !over {
            table.name = "u".to_owned();
        }
        let into = over.then_some(old.id);
        let new = NewRestore {
            db,
            label: "s".to_owned(),
            timestamp: "2022-04-08-15-52-29".to_owned(),
            repository,
            objects: String::new(),
            properties: BTreeMap::new(),
            timeout_s: 86_400,
            targets: vec![RestoreTarget { table, into, sources, replaces: None }],
            views: Vec::new(),
            manifests: Vec::new(),
            bytes: 0,
            files: 0,
            shares: Vec::new(),
            now_ms: 1,
            options: RestoreOptions {
                recycle: true,
                settles: true,
                transfer: Some(TransferPlan { readers: vec![0, 1], ..TransferPlan::default() }),
                ..RestoreOptions::default()
            },
            warnings: Vec::new(),
        };
        let job = JobId(made(apply(&mut state, &Command::CreateRestore(new))));
        World::new(state, job)
    }

    fn new(state: State, job: JobId) -> World {
        World {
            health: state.backends.keys().map(|backend| (*backend, Health::Up)).collect(),
            state,
            job,
            memory: Memory::default(),
            now_ms: 2,
            began_ms: 1,
            spent_ms: 0,
            faults: Faults::default(),
            begun: Vec::new(),
            seen: Vec::new(),
            broken: BTreeSet::new(),
            linked: BTreeSet::new(),
            downloaded: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            repository_away: false,
            events: 0,
        }
    }

    pub(super) fn with(mut self, faults: Faults) -> World {
        self.faults = faults;
        self
    }

    fn facts(&self) -> Facts {
        let leaving = self.state.backends.values().filter(|backend| backend.decommissioned);
        let leaving = leaving.map(|backend| backend.id).collect();
        Facts {
            now_ms: self.now_ms,
            began_ms: self.began_ms,
            spent_ms: self.spent_ms,
            mixed: false,
            repository_away: self.repository_away,
            unsettled: self.state.restores.get(&self.job).map_or(0, |job| self.state.unsettled(job)),
            backends: self.health.clone(),
            leaving,
        }
    }

    pub(super) fn plan(&self) -> Vec<Action> {
        match self.state.backups.get(&self.job) {
            Some(job) => backup::plan(job, &self.memory, &self.facts()),
            None => restore::plan(&self.state.restores[&self.job], &self.memory, &self.facts()),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self.state.backups.get(&self.job) {
            Some(job) => job.state.name(),
            None => self.state.restores[&self.job].state.name(),
        }
    }

    pub(super) fn cleaned(&self) -> bool {
        self.state.backups.get(&self.job).map_or_else(|| self.state.restores[&self.job].cleaned, |job| job.cleaned)
    }

    pub(super) fn cause(&self) -> Option<String> {
        let error = match self.state.backups.get(&self.job) {
            Some(job) => &job.error,
            None => &self.state.restores[&self.job].error,
        };
        error.as_ref().map(|error| error.message.clone())
    }

    /// Runs until the job is cleaned up or `until` returns true.
    pub(super) fn run_until(&mut self, until: impl Fn(&World) -> bool) {
        for _ in 0..MAX_STEPS {
            if self.seen.last() != Some(&self.name()) {
                self.seen.push(self.name());
            }
            if self.cleaned() || until(self) {
                return;
            }
            self.step();
        }
        panic!("the job does not end: {:?} {:?} {:?}", self.seen, self.plan(), self.memory);
    }

    pub(super) fn run(&mut self) {
        self.run_until(|_| false);
    }

    fn step(&mut self) {
        let mut events = Vec::new();
        let mut wake = None;
        if self.repository_away {
            self.memory.repository_away();
        }
        let actions = self.plan();
        let proposes = actions.iter().any(|action| matches!(action, Action::Propose(_)));
        for action in actions {
            match action {
                Action::Propose(command) => self.propose(&command),
                Action::Start(task) => {
                    assert!(!proposes, "a plan that proposes asks for nothing else");
                    self.memory.started(&task);
                    events.push(self.perform(&task));
                    self.begun.push(task);
                }
                Action::Stop(key) => self.memory.stopped(key),
                Action::WakeAt(at) => wake = Some(wake.map_or(at, |other: u64| other.min(at))),
            }
        }
        if events.is_empty() && !proposes {
            self.now_ms = wake.expect("a plan that asks for nothing says when to look again").max(self.now_ms + 1);
        }
        for event in events {
            self.memory.observe(event.clone());
            if self.faults.repeat {
                self.memory.observe(event);
            }
            self.events += 1;
            if self.faults.new_leader == Some(self.events) {
                self.new_leader(0);
            }
        }
    }

    /// Fails over to a leader whose clock is `ahead_ms` ahead.
    pub(super) fn new_leader(&mut self, ahead_ms: u64) {
        self.memory = Memory::default();
        self.now_ms += ahead_ms;
        self.began_ms = self.now_ms;
        self.spent_ms = match self.state.backups.get(&self.job) {
            Some(job) => job.used_ms,
            None => self.state.restores[&self.job].used_ms,
        };
    }

    fn propose(&mut self, command: &Command) {
        apply(&mut self.state, command).into_result().unwrap();
        if self.faults.repeat {
            let before = self.state.clone();
            // A repeated command is either rejected or has no effect.
            let _ = apply(&mut self.state, command);
            assert_eq!(self.state, before, "{command:?} twice");
        }
    }

    /// The number of a download's tablets that are copied from a peer. Each simulated tablet has one byte.
    fn copied(&self, task: &Task) -> u64 {
        let (Key::Download(part), Some(job)) = (task.key, self.state.restores.get(&self.job)) else { return 0 };
        let RestoreState::Downloading { done } = &job.state else { panic!("{task:?} in {}", self.name()) };
        let placement = self.memory.placement.of(job);
        let serves = |other| done.contains(&other) && self.health[&placement.backend(other)] == Health::Up;
        let has_it = |(tablet, _): &&(TabletId, u64)| {
            placement.peer(part, *tablet, serves).is_some_and(|peer| self.downloaded.contains(&(*tablet, peer)))
        };
        task.tablets.iter().filter(has_it).count() as u64
    }

    fn perform(&mut self, task: &Task) -> Event {
        let event = |outcome| Event { key: task.key, now_ms: self.now_ms, outcome };
        if let Some((at, error)) = self.faults.fail.clone()
            && at == self.begun.len()
        {
            self.faults.fail = None;
            return event(Err(error));
        }
        let copied = self.copied(task);
        let transfers = matches!(task.key, Key::Upload(_) | Key::Download(_)) && copied < task.tablets.len() as u64;
        if transfers && task.backend.is_some_and(|backend| self.cut_off.contains(&backend)) {
            return event(Err(Error::unavailable("the repository does not answer")));
        }
        if let (Key::Upload(_), Some(backend)) = (task.key, task.backend) {
            assert!(task.tablets.iter().all(|(tablet, _)| self.linked.contains(&(*tablet, backend))), "{task:?}");
        }
        let tablets = task.tablets.iter().map(|(tablet, _)| *tablet);
        event(Ok(match task.key {
            Key::Snapshot(backend) => {
                let lacks = |tablet: &TabletId| {
                    self.broken.contains(&(*tablet, backend)) && !self.linked.contains(&(*tablet, backend))
                };
                let (lacking, made): (Vec<TabletId>, Vec<TabletId>) = tablets.partition(lacks);
                self.linked.extend(made.iter().map(|tablet| (*tablet, backend)));
                let failure = |tablet| (tablet, Error::not_found(format!("tablet {tablet} is not here")));
                Fact::Made {
                    failures: lacking.into_iter().map(failure).collect(),
                    sizes: made
                        .into_iter()
                        .map(|tablet| (tablet, Counts { bytes: 10, files: 1, rows: 1, deleted_rows: 0 }))
                        .collect(),
                }
            }
            Key::Upload(part) => Fact::Uploaded(ManifestPart {
                name: format!("manifest-{part}"),
                bytes: 1,
                tablets: task.tablets.len() as u64,
                data_bytes: 10,
                files: 1,
                reused_bytes: 0,
            }),
            Key::Meta => Fact::Meta("meta".to_owned()),
            Key::Download(_) => {
                self.downloaded.extend(tablets.filter_map(|tablet| Some((tablet, task.backend?))));
                let downloaded = task.tablets.len() as u64 - copied;
                Fact::Restored(RestoredBytes { downloaded, peer_copied: copied, reused: 0 })
            }
            Key::Activate(backend) => {
                let is_gone = |(tablet, _): &&(TabletId, u64)| !self.downloaded.contains(&(*tablet, backend));
                if let Some((tablet, _)) = task.tablets.iter().find(is_gone) {
                    return event(Err(Error::not_found(format!("tablet {tablet} is not among the downloads"))));
                }
                Fact::Done
            }
            Key::Release(backend) => {
                self.linked.retain(|(_, on)| *on != backend);
                self.downloaded.retain(|(_, on)| *on != backend);
                Fact::Done
            }
            Key::Unlink(_) => {
                let uploaded: BTreeSet<TabletId> = tablets.collect();
                self.linked.retain(|(tablet, _)| !uploaded.contains(tablet));
                Fact::Done
            }
            Key::Info | Key::Prepare(_) | Key::Leftovers => Fact::Done,
            Key::Inventory(_) | Key::Check(_) | Key::Conclude => panic!("a task of a verification"),
        }))
    }
}
