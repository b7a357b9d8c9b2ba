//! Everything that the operators and the faults share: two clusters, two repositories and the model.

use crate::cluster::{Cluster, Node, Role};
use crate::model::cipher::FIRST_PASSPHRASE;
use crate::model::damage::Damage;
use crate::model::{DAY_MS, Model};
use crate::os::bucket::{Action, Change};
use crate::os::{bucket, clock, events};
use crate::random::{self, Random};
use crate::{sql, trace};
use anyhow::Result;
use std::cell::{Cell, RefCell, RefMut};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

pub(crate) const MINUTE_MS: u64 = 60_000;

/// Both clusters use both. Each has a bucket of its name.
pub(crate) const REPOSITORIES: [&str; 2] = ["safe", "offsite"];

pub(crate) const INDEX: &str = "__coffer_repository_.index";

pub(crate) fn other_repository(repository: &str) -> &'static str {
    REPOSITORIES[usize::from(repository == REPOSITORIES[0])]
}

/// The repository behind a name in a listing, which may be a READ ONLY one such as `safe_ao7`.
pub(crate) fn repository_named(name: &str) -> &'static str {
    REPOSITORIES.into_iter().find(|repository| name.starts_with(repository)).expect("the name of a repository")
}

/// When an object's data were last downloaded, for whatever purpose.
pub(crate) fn last_read_ms(repository: &str, path: &str) -> Option<u64> {
    crate::lock(&bucket::named(repository).reads).get(&(folder_of(repository) + path)).copied()
}

/// Where a repository's objects are in its bucket.
pub(crate) fn folder_of(repository: &str) -> String {
    format!("__coffer_repository_{repository}/")
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ObjectLock {
    pub(crate) repository: &'static str,
    pub(crate) mode: &'static str,
    pub(crate) period_ms: u64,
}

pub(crate) struct World {
    pub(crate) root: PathBuf,
    pub(crate) clusters: [Cluster; 2],
    /// The repository that has a passphrase.
    pub(crate) encrypted: Option<&'static str>,
    /// An operator holds it while using or changing it.
    pub(crate) passphrase: futures::lock::Mutex<String>,
    pub(crate) object_lock: Option<ObjectLock>,
    /// The run has many days.
    pub(crate) is_long: bool,
    /// Waits after the faults are cut short. The election that follows could hide a job that is stuck, so not all seeds do it.
    pub(crate) skips_pauses: bool,
    model: RefCell<Model>,
    /// How many operators are following a runbook. No storm begins meanwhile.
    pub(crate) runbooks: Cell<u32>,
}

impl World {
    pub(crate) fn new(root: &Path, is_long: bool, random: &Random) -> Result<World> {
        crate::webhook::start();
        let quantum_ms = random.one_of([10, 25, 25, 50, 50, 50, 50, 50]);
        let clusters = [Cluster::new("a", 1, root, quantum_ms)?, Cluster::new("b", 2, root, quantum_ms)?];
        let encrypted = random.percent(10).then(|| random.one_of(REPOSITORIES));
        let object_lock = random.percent(15).then(|| ObjectLock {
            repository: random.one_of(REPOSITORIES),
            mode: random.one_of(["governance", "compliance"]),
            period_ms: random.one_of([20_000, 60 * MINUTE_MS, 3 * DAY_MS]),
        });
        if let Some(lock) = object_lock {
            bucket::named(lock.repository).has_object_lock.store(true, Ordering::Relaxed);
        }
        Ok(World {
            root: root.to_owned(),
            clusters,
            encrypted,
            passphrase: FIRST_PASSPHRASE.to_owned().into(),
            object_lock,

            is_long,
            skips_pauses: random.percent(80),
            model: RefCell::default(),
            runbooks: Cell::default(),
        })
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.clusters.iter().flat_map(|cluster| &cluster.nodes)
    }

    /// The model, up to date with the storage, the statements and the clocks.
    pub(crate) fn model(&self) -> RefMut<'_, Model> {
        let mut model = self.model.borrow_mut();
        for Change { bucket, path, action, at_ms } in bucket::take_changes() {
            let (repository, path) = (repository_named(&bucket), path.trim_start_matches(&folder_of(&bucket)));
            match action {
                Action::Written(content) => {
                    let read = model.observe_write(repository, path, &content, at_ms);
                    read.unwrap_or_else(|error| {
                        panic!("format: the model cannot read {path} in {repository}: {error}")
                    });
                }
                Action::Locked { until_ms } => model.observe_lock(repository, path, until_ms),
                Action::Removed => model.observe_removal(repository, path, at_ms),
            }
        }
        for sql::Traffic { cluster, statement, has_ended, at_ms } in sql::take_traffic() {
            model.observe_statement(cluster, statement, has_ended, at_ms);
        }
        let frontends = self.nodes().filter(|node| node.role == Role::Frontend);
        frontends.for_each(|node| model.observe_clock(clock::error_ms(node.machine)));
        model
    }

    /// Sets every clock almost right, as NTP would.
    pub(crate) fn synchronise_clocks(&self) {
        self.nodes().for_each(|node| clock::set_error(node.machine, random::SYSTEM.signed(10)));
    }

    /// Lets time pass with all machines suspended. Leases and deadlines run out, and a new leader may be elected.
    pub(crate) fn skip(&self, ms: u64) {
        self.model().storms.skip(clock::true_ms(), ms);
        events::skip(ms);
        trace::note(format_args!("skipped {} s, to {}", ms / 1_000, clock::true_date()));
        self.synchronise_clocks();
    }

    /// Whether a fault may have affected work that began at `from_ms`.
    pub(crate) fn disturbed_since(&self, from_ms: u64) -> bool {
        self.model().storms.disturbed(from_ms, clock::true_ms())
    }

    pub(crate) fn calm_for_ms(&self) -> u64 {
        self.model().storms.calm_for_ms(clock::true_ms())
    }

    /// Loses an object, or flips one of its bits.
    pub(crate) fn damage(&self, repository: &'static str, path: &str, is_lost: bool) {
        spoil(repository, &(folder_of(repository) + path), is_lost);
        self.observe_damage(repository, path, is_lost);
    }

    /// Flips a bit in this byte of an object.
    pub(crate) fn flip(&self, repository: &'static str, path: &str, at: u64) {
        trace::note(format_args!("flip a bit in byte {at} of {path} in {repository}"));
        bucket::named(repository).flip(&(folder_of(repository) + path), at);
        self.observe_damage(repository, path, false);
    }

    /// Replaces an object by one of the same size that differs in its last byte.
    pub(crate) fn overwrite(&self, repository: &'static str, path: &str) -> Result<()> {
        let bytes = bucket::named(repository).touch(&(folder_of(repository) + path))?;
        self.flip(repository, path, bytes - 1);
        Ok(())
    }

    fn observe_damage(&self, repository: &'static str, path: &str, is_lost: bool) {
        self.model().observe_damage(Damage {
            repository,
            path: path.to_owned(),
            is_lost,
            from_ms: clock::true_ms(),
            until_ms: None,
            reports: Vec::new(),
        });
    }

    /// Loses an object. Returns a function that puts it back, as from an older version in the bucket.
    pub(crate) fn misplace(&self, repository: &'static str, path: &str) -> Result<impl FnOnce() -> Result<()> + use<>> {
        let (bucket, key) = (bucket::named(repository), folder_of(repository) + path);
        let content = bucket.get(&key, None)?;
        self.damage(repository, path, true);
        Ok(move || Ok(bucket.put(&key, content.into(), Default::default(), Ipv4Addr::UNSPECIFIED).map(drop)?))
    }

    /// Damages or deletes a batch of each repository's index, if it has one.
    pub(crate) fn damage_index(&self) {
        for repository in REPOSITORIES {
            if let Some(batch) = random::SYSTEM.any(bucket::named(repository).list(&(folder_of(repository) + INDEX))) {
                spoil(repository, &batch.path, random::SYSTEM.percent(50));
            }
        }
    }
}

fn spoil(repository: &str, path: &str, is_lost: bool) {
    let bucket = bucket::named(repository);
    let at = random::SYSTEM.between(1, bucket.stat(path).expect("a stored object").bytes) - 1;
    trace::note(format_args!(
        "{} s3://{repository}/{path}",
        if is_lost { "lose".to_owned() } else { format!("flip a bit in byte {at} of") }
    ));
    if is_lost { bucket.lose(path) } else { bucket.flip(path, at) }
}
