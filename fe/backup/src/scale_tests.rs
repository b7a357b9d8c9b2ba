//! Measures a frontend's log bytes, memory and processing time for a job with very many tablets. Simulated backends
//! answer at once, and events arrive one at a time, which is the driver's worst case.
//!
//! `cargo test --release -p coffer-fe-backup --lib -- --ignored --nocapture scale_tests` takes the measurements.

mod stored;

use crate::backup::snapshot;
use crate::job::action::{Action, Event, Fact, Key, Task};
use crate::job::cluster_status::{Facts, Health};
use crate::job::progress::ProgressBoard;
use crate::job::runtime_state::Memory;
use crate::restore::submit::fixtures::planned;
use crate::restore::tasks;
use crate::{backup, restore};
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::cluster::Access;
use coffer_fe_meta::catalog::job::{BackupState, ManifestPart, RestoreOptions};
use coffer_fe_meta::command::{Command, Counts, NewBackup, NewPartition, NewRepository, NewRestore, NewTable, Outcome};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_schema::placement::Places;
use coffer_proto::ids::{BackendId, DbId, JobId, RepositoryId};
use coffer_table::{Column, ColumnType, Schema};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

const BACKENDS: u64 = 100;
const REPLICAS: u32 = 3;
const LOG_BYTES_PER_TABLET: f64 = 64.0;

#[derive(Debug, Default)]
struct Cost {
    linked: usize,
    log_bytes: usize,
    largest_entry: usize,
    entries: usize,
    tasks: usize,
    plans: usize,
    took: Duration,
    grown_mib: f64,
}

struct Scale {
    state: State,
    db: DbId,
    repository: RepositoryId,
    cost: Cost,
    storage: Option<stored::Storage>,
}

fn made(outcome: Outcome) -> u64 {
    match outcome.into_result().unwrap() {
        Outcome::Created(id) => id,
        other => panic!("{other:?}"),
    }
}

fn memory_mib(field: &str) -> f64 {
    let text = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    line.split_ascii_whitespace().next().unwrap().parse::<f64>().unwrap() / 1024.0
}

impl Scale {
    /// Creates tables of 10 partitions each, with rows in every tablet.
    fn new(tablets: usize, backends: u64) -> Scale {
        let mut state = State { rules: feature_version::KNOWN, ..State::default() };
        let addresses = (0..backends).map(|n| (format!("be{n}"), 9050)).collect();
        apply(&mut state, &Command::Bootstrap { cluster_id: "c".to_owned() }).into_result().unwrap();
        apply(&mut state, &Command::AddBackends { addresses, now_ms: 1 }).into_result().unwrap();
        let db = DbId(made(apply(&mut state, &Command::CreateDatabase { name: "d".to_owned() })));
        let mut places = Places::new(state.backends.keys().map(|backend| (*backend, 0)));
        let tables = tablets.div_ceil(10_000).max(3);
        let buckets = u32::try_from(tablets / tables / 10).unwrap();
        for number in 0..tables {
            let column = Column {
                name: "k".to_owned(),
                kind: ColumnType::Int,
                nullable: false,
                default: None,
                key: true,
                comment: String::new(),
                aggregate: None,
            };
            let mut partition = |n: u32| NewPartition {
                name: format!("p{n}"),
                range: None,
                replication_num: REPLICAS,
                placement: places.place(buckets, REPLICAS).unwrap(),
            };
            let new = NewTable {
                db,
                name: format!("t{number}"),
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
                partitions: (0..10).map(&mut partition).collect(),
                now_ms: 1,
            };
            made(apply(&mut state, &Command::CreateTable(new)));
        }
        for table in state.databases.get_mut(&db).unwrap().tables.values_mut() {
            for partition in table.partitions.values_mut() {
                (partition.visible_version, partition.committed_version) = (5, 5);
            }
        }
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
        Scale { state, db, repository, cost: Cost::default(), storage: None }
    }

    /// Serializes, deserializes and applies a command, as the Raft log does.
    fn propose(&mut self, command: &Command) -> Outcome {
        let bytes = serde_json::to_vec(command).unwrap();
        self.cost.log_bytes += bytes.len();
        self.cost.largest_entry = self.cost.largest_entry.max(bytes.len());
        self.cost.entries += 1;
        let read: Command = serde_json::from_slice(&bytes).unwrap();
        assert!(read == *command);
        apply(&mut self.state, &read)
    }

    fn backup(&mut self) -> JobId {
        let new = NewBackup {
            db: self.db,
            label: format!("s{}", self.state.backups.len()),
            repository: self.repository,
            objects: Vec::new(),
            timestamp: "2022-04-08-15-52-29".to_owned(),
            timeout_s: 86_400,
            pack_prefix: coffer_repo::PackPrefix::random().to_string(),
            now_ms: 1,
            metadata_only: false,
            warnings: Vec::new(),
            incremental: !self.state.backups.is_empty(),
        };
        JobId(made(self.propose(&Command::CreateBackup(new))))
    }

    /// Submits a restore of all tables under new names.
    fn restore(&mut self) -> JobId {
        let mut places = Places::new(self.state.backends.keys().map(|backend| (*backend, 0)));
        let targets = planned(&self.state.databases[&self.db], &mut places);
        let readers =
            targets.iter().flat_map(|target| &target.sources).map(|(at, _)| at.0 as u32 / 2_000 % 3).collect();
        let transfer = coffer_fe_meta::catalog::job::TransferPlan { readers, ..Default::default() };
        let new = NewRestore {
            db: self.db,
            label: "s".to_owned(),
            timestamp: "2022-04-08-15-52-29".to_owned(),
            repository: self.repository,
            objects: String::new(),
            properties: BTreeMap::new(),
            timeout_s: 86_400,
            targets,
            views: Vec::new(),
            manifests: (0..600).map(|n| format!("__manifest_2022-04-08-15-52-29.{n}.{}", "0".repeat(64))).collect(),
            bytes: 1,
            files: 1,
            shares: Vec::new(),
            now_ms: 1,
            options: RestoreOptions { transfer: Some(transfer), ..RestoreOptions::default() },
            warnings: Vec::new(),
        };
        JobId(made(self.propose(&Command::CreateRestore(new))))
    }

    fn over(&self, job: JobId) -> bool {
        self.state.backups.get(&job).map_or_else(|| self.state.restores[&job].cleaned, |job| job.cleaned)
    }

    fn plan(&self, job: JobId, memory: &Memory, facts: &Facts) -> Vec<Action> {
        match self.state.backups.get(&job) {
            Some(job) => backup::plan(job, memory, facts),
            None => restore::plan(&self.state.restores[&job], memory, facts),
        }
    }

    /// Does the frontend's share of a task and simulates the backend's reply.
    fn perform(&self, job: JobId, task: &Task) -> Fact {
        let stored = |storage: &stored::Storage| storage.perform(&self.state, &self.state.backups[&job], task);
        if let Some(fact) = self.storage.as_ref().and_then(stored) {
            return fact;
        }
        match task.key {
            Key::Snapshot(_) => {
                let size = Counts { bytes: 1, files: 1, rows: 1, deleted_rows: 0 };
                Fact::Made { failures: Vec::new(), sizes: task.tablets.iter().map(|(id, _)| (*id, size)).collect() }
            }
            Key::Upload(part) => Fact::Uploaded(ManifestPart {
                name: format!("__manifest_2022-04-08-15-52-29.{part}.{}", "0".repeat(64)),
                bytes: 100_000,
                tablets: task.tablets.len() as u64,
                data_bytes: 1 << 30,
                files: 3 * task.tablets.len() as u64,
                reused_bytes: 0,
            }),
            Key::Inventory(_) | Key::Check(_) | Key::Conclude => panic!("a task of a verification"),
            Key::Meta => {
                let meta = snapshot::meta(&self.state.backups[&job]);
                assert!(!serde_json::to_vec(&meta).unwrap().is_empty());
                Fact::Meta(format!("__meta_2022-04-08-15-52-29.{}", "0".repeat(64)))
            }
            Key::Info => {
                let job = &self.state.backups[&job];
                let BackupState::UploadInfo { manifests, meta } = &job.state else { panic!("{:?}", job.state.name()) };
                let meta = coffer_repo::MetaRef { name: meta.clone(), bytes: 1 };
                let info = snapshot::info(job, manifests, meta, "c".to_owned());
                assert!(!serde_json::to_vec(&info).unwrap().is_empty());
                Fact::Done
            }
            Key::Download(_) => {
                let found = tasks::restore_tablets(&self.state, &self.state.restores[&job], &task.tablets).unwrap();
                assert_eq!(found.len(), task.tablets.len());
                Fact::Downloaded(1)
            }
            Key::Unlink(_) | Key::Prepare(_) | Key::Activate(_) | Key::Release(_) | Key::Leftovers => Fact::Done,
        }
    }

    /// Runs a job from submission through cleanup.
    fn run(&mut self, submit: impl FnOnce(&mut Scale) -> JobId) -> Cost {
        let before = memory_mib("VmRSS:");
        let began = Instant::now();
        let job = submit(self);
        let board = ProgressBoard::default();
        let facts = Facts {
            now_ms: 2,
            backends: self
                .state
                .backends
                .keys()
                .map(|backend| (*backend, Health::Up))
                .collect::<BTreeMap<BackendId, _>>(),
            ..Facts::default()
        };
        let (mut memory, mut running) = (Memory::default(), VecDeque::new());
        if let Some(storage) = &mut self.storage {
            memory.carried = storage.read_bases(&self.state, &self.state.backups[&job]);
        }
        while !self.over(job) {
            self.cost.plans += 1;
            let actions = self.plan(job, &memory, &facts);
            board.publish(job, &memory, None);
            let mut proposed = false;
            for action in actions {
                match action {
                    Action::Propose(command) => {
                        proposed = true;
                        self.propose(&command).into_result().unwrap();
                    }
                    Action::Start(task) => {
                        self.cost.tasks += 1;
                        self.cost.linked += if matches!(task.key, Key::Snapshot(_)) { task.tablets.len() } else { 0 };
                        memory.started(&task);
                        running.push_back(task);
                    }
                    Action::Stop(key) => memory.stopped(key),
                    Action::WakeAt(_) => {}
                }
            }
            if proposed {
                continue;
            }
            let task = running.pop_front().expect("a plan that proposes nothing waits for a task");
            let outcome = Ok(self.perform(job, &task));
            memory.observe(Event { key: task.key, now_ms: 2, outcome });
        }
        self.cost.took = began.elapsed();
        self.cost.grown_mib = (memory_mib("VmHWM:") - before).max(0.0);
        std::mem::take(&mut self.cost)
    }
}

#[test]
fn a_tablet_costs_few_bytes_in_the_log_and_no_task_of_its_own() {
    const TABLETS: usize = 6_000;
    for submit in [Scale::backup, Scale::restore] {
        let cost = Scale::new(TABLETS, BACKENDS).run(submit);
        assert!(cost.log_bytes as f64 / (TABLETS as f64) < LOG_BYTES_PER_TABLET, "{cost:?}");
        // Each backend gets only a few tasks, because no tablet is created ahead of its download.
        assert!(cost.tasks < TABLETS / 5, "{cost:?}");
    }
}

#[test]
#[ignore = "a measurement"]
#[allow(clippy::print_stderr, reason = "what was measured")]
fn a_job_of_300_000_tablets() {
    const TABLETS: usize = 300_000;
    for (name, submit) in [("BACKUP", Scale::backup as fn(&mut Scale) -> JobId), ("RESTORE", Scale::restore)] {
        // Reset the peak RSS, so that earlier allocations do not count.
        std::fs::write("/proc/self/clear_refs", "5").unwrap();
        let cost = Scale::new(TABLETS, BACKENDS).run(submit);
        let per_tablet = cost.log_bytes as f64 / TABLETS as f64;
        eprintln!(
            "{name} of {TABLETS} tablets, {REPLICAS} replicas, {BACKENDS} backends: {:.0} MiB more memory, {:.1} MiB of log \
             ({per_tablet:.1} bytes per tablet, largest entry {:.1} MiB), {:.1} s of work",
            cost.grown_mib,
            cost.log_bytes as f64 / f64::from(1 << 20),
            cost.largest_entry as f64 / f64::from(1 << 20),
            cost.took.as_secs_f64()
        );
        assert!(per_tablet < LOG_BYTES_PER_TABLET && cost.grown_mib < 300.0 && cost.took < Duration::from_secs(60));
    }
}
