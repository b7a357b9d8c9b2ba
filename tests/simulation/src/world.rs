//! Everything that the operators and the faults share: two clusters, two repositories and the model.

use crate::cluster::{Cluster, Node, Role};
use crate::model::Model;
use crate::os::{clock, events, storage};
use crate::random::{self, Random};
use crate::trace;
use anyhow::Result;
use std::cell::{Cell, RefCell, RefMut};
use std::path::{Path, PathBuf};

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const DAY_MS: u64 = 86_400_000;

/// Both clusters use both. Each has a bucket of its name.
pub(crate) const REPOSITORIES: [&str; 2] = ["safe", "offsite"];

pub(crate) fn other_repository(repository: &str) -> &'static str {
    REPOSITORIES[usize::from(repository == REPOSITORIES[0])]
}

pub(crate) struct World {
    pub(crate) root: PathBuf,
    pub(crate) clusters: [Cluster; 2],
    /// The repository that has a passphrase.
    pub(crate) encrypted: Option<&'static str>,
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
        Ok(World {
            root: root.to_owned(),
            clusters,
            encrypted,
            is_long,
            skips_pauses: random.percent(80),
            model: RefCell::default(),
            runbooks: Cell::default(),
        })
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.clusters.iter().flat_map(|cluster| &cluster.nodes)
    }

    /// The model, up to date with the storage and the clocks.
    pub(crate) fn model(&self) -> RefMut<'_, Model> {
        let mut model = self.model.borrow_mut();
        for change in storage::take_changes() {
            let repository =
                REPOSITORIES.into_iter().find(|name| *name == change.bucket).expect("a repository's bucket");
            model.observe(repository, &change.path, change.exists, change.at_ms);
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
}
