//! Faults from a seed. They come in *storms*: a few at once, for a while, after which all are mended.

use crate::cluster::{Node, Role};
use crate::model::DAY_MS;
use crate::os::network::{self, Trouble};
use crate::os::{bucket, clock, events};
use crate::random::Random;
use crate::trace;
use crate::world::{MINUTE_MS, REPOSITORIES, World, folder_of};
use anyhow::Result;
use std::net::Ipv4Addr;

/// The longest time for which the storage holds a request back. It exceeds the clients' timeout.
const MAX_STALL_MS: u64 = 40_000;
/// A storm may wait this long for a write to storage, to strike between two steps of a job.
const AMBUSH_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Crash,
    CrashCluster,
    Freeze,
    Isolate,
    CutLinks,
    SlowLinks,
    Suspend,
    ClockSkew,
    ClockStep,
    LostDisk,
    StorageFails,
    StorageLosesAnswers,
    StorageStalls,
    StorageFull,
    Rot,
    LostObject,
    DamagedIndex,
}

/// Each fault, and the share of the seeds that have it. Faults that loosen the checks are rare.
const FAULTS: [(Fault, u64); 17] = [
    (Fault::Crash, 70),
    (Fault::CrashCluster, 25),
    (Fault::Freeze, 60),
    (Fault::Isolate, 50),
    (Fault::CutLinks, 40),
    (Fault::SlowLinks, 40),
    (Fault::Suspend, 50),
    (Fault::ClockSkew, 20),
    (Fault::ClockStep, 20),
    (Fault::LostDisk, 25),
    (Fault::StorageFails, 50),
    (Fault::StorageLosesAnswers, 50),
    (Fault::StorageStalls, 50),
    (Fault::StorageFull, 40),
    (Fault::Rot, 25),
    (Fault::LostObject, 20),
    (Fault::DamagedIndex, 15),
];

pub(crate) struct Faults<'a> {
    world: &'a World,
    random: Random,
    enabled: Vec<Fault>,
    /// A second lost disk in a cluster could hold the last replica of a row.
    lost_disks: Vec<Ipv4Addr>,
    links: Vec<(Ipv4Addr, Ipv4Addr)>,
    /// For how long after the storm requests may still be applied.
    stalled_ms: u64,
}

impl<'a> Faults<'a> {
    /// Also gives every machine a clock that is a little wrong.
    pub(crate) fn new(world: &'a World) -> Faults<'a> {
        let random = Random::new();
        for node in world.nodes() {
            clock::set_drift(node.machine, random.signed(100));
        }
        let enabled = FAULTS.iter().filter(|(_, percent)| random.percent(*percent)).map(|(fault, _)| *fault).collect();
        world.synchronise_clocks();
        Faults { world, random, enabled, lost_disks: Vec::new(), links: Vec::new(), stalled_ms: 0 }
    }

    /// Leaves the stored objects alone.
    pub(crate) fn without_damage(mut self) -> Faults<'a> {
        self.enabled.retain(|fault| !matches!(fault, Fault::Rot | Fault::LostObject));
        self
    }

    /// Leaves out the steps of clocks, after which the model cannot tell which backup is the last.
    pub(crate) fn without_clock_steps(mut self) -> Faults<'a> {
        self.enabled.retain(|fault| *fault != Fault::ClockStep);
        self
    }

    /// One storm after another, until `is_over`.
    pub(crate) async fn run_storms(&mut self, is_over: impl Fn() -> bool) -> Result<()> {
        loop {
            events::sleep(self.random.scaled(300, 6_000)).await;
            if is_over() {
                return Ok(());
            }
            self.storm().await?;
        }
    }

    pub(crate) async fn storm(&mut self) -> Result<()> {
        let writer = match self.random.percent(50) {
            true => events::within(AMBUSH_MS, bucket::after_changes(self.random.between(1, 12))).await,
            false => None,
        };
        if self.world.runbooks.get() > 0 {
            return Ok(());
        }
        let mut target = self.world.nodes().find(|node| Some(node.machine) == writer);
        self.world.model().storms.begin(clock::true_ms());
        for _ in 0..self.random.between(1, 3) {
            let Some(fault) = self.random.any(self.enabled.iter().copied()) else { break };
            let node = target.take().or_else(|| self.random.any(self.world.nodes())).expect("a node");
            trace::note(format_args!("fault {fault:?} at {}", node.machine));
            trace::count(format!("fault: {fault:?}"));
            self.strike(fault, node)?;
            // The model must see every clock error, however short.
            drop(self.world.model());
        }
        events::sleep(self.random.scaled(100, 15_000)).await;
        self.mend();
        Ok(())
    }

    fn strike(&mut self, fault: Fault, node: &Node) -> Result<()> {
        let (world, random) = (self.world, &self.random);
        let cluster = world.clusters.iter().find(|cluster| cluster.nodes.iter().any(|one| one.machine == node.machine));
        let cluster = cluster.expect("the node's cluster");
        let peers = || cluster.nodes.iter().map(|peer| peer.machine).chain([events::OUTSIDE.machine]);
        match fault {
            Fault::Crash => node.crash(),
            Fault::CrashCluster => cluster.nodes.iter().for_each(Node::crash),
            Fault::Freeze => node.set_frozen(true),
            Fault::Isolate | Fault::CutLinks | Fault::SlowLinks => {
                let slow = Trouble::Slow(random.scaled(20, 2_000));
                for (from, to) in peers().flat_map(|peer| [(node.machine, peer), (peer, node.machine)]) {
                    if from != to && (fault == Fault::Isolate || random.percent(40)) {
                        network::set_trouble(
                            from,
                            to,
                            Some(if fault == Fault::SlowLinks { slow } else { Trouble::Cut }),
                        );
                        self.links.push((from, to));
                    }
                }
            }
            Fault::Suspend => world.skip(random.scaled(5 * MINUTE_MS, 40 * DAY_MS)),
            Fault::ClockSkew => clock::set_error(node.machine, random.signed(5_000)),
            Fault::ClockStep => {
                let ahead_ms = random.one_of([5 * MINUTE_MS, 120 * MINUTE_MS, 3 * DAY_MS, 90 * DAY_MS, 400 * DAY_MS]);
                let error_ms = ahead_ms.cast_signed() * random.one_of([1, 1, -1]);
                let whole_cluster = random.percent(50);
                let stepped = cluster.nodes.iter().filter(|other| whole_cluster || other.machine == node.machine);
                stepped.for_each(|other| clock::set_error(other.machine, error_ms));
            }
            Fault::LostDisk if cluster.nodes.iter().any(|other| self.lost_disks.contains(&other.machine)) => {}
            Fault::LostDisk => {
                let backend = random.any(cluster.of(Role::Backend)).expect("a backend");
                self.lost_disks.push(backend.machine);
                world.model().disk_lost_ms.insert(cluster.name, clock::true_ms());
                backend.lose_disk()?;
            }
            Fault::Rot | Fault::LostObject => self.damage(fault == Fault::LostObject),
            Fault::DamagedIndex => world.damage_index(),
            _ => self.trouble_storage(fault, peers().collect()),
        }
        Ok(())
    }

    fn trouble_storage(&mut self, fault: Fault, cluster: Vec<Ipv4Addr>) {
        let (random, bucket) = (&self.random, bucket::named(self.random.one_of(REPOSITORIES)));
        let (mut faults, percent) = (crate::lock(&bucket.faults), random.one_of([10, 30, 100]));
        if fault == Fault::StorageFull {
            self.world.model().filled_ms = Some(clock::true_ms());
        }
        match fault {
            Fault::StorageFails => faults.refused_percent = percent,
            Fault::StorageLosesAnswers => faults.lost_percent = percent,
            Fault::StorageStalls => {
                (faults.stalled_percent, faults.stall_ms) = (percent, random.scaled(200, MAX_STALL_MS));
                self.stalled_ms = self.stalled_ms.max(faults.stall_ms);
            }
            _ if random.percent(50) => faults.full_for = cluster,
            _ => faults.full_for = self.world.nodes().map(|node| node.machine).collect(),
        }
    }

    fn damage(&self, is_lost: bool) {
        let repository = self.random.one_of(REPOSITORIES);
        let bucket = bucket::named(repository);
        let holds_data = |path: &str| ["/packs/", "/__ss_", "/records/"].iter().any(|part| path.contains(part));
        let objects = bucket.list("").into_iter().filter(|object| object.bytes > 0 && holds_data(&object.path));
        if let Some(object) = self.random.any(objects) {
            // The info of an unfinished job could be lost without a trace, so only an ending loses infos.
            let is_lost = is_lost && !object.path.contains("/__info_");
            self.world.damage(repository, object.path.trim_start_matches(&folder_of(repository)), is_lost);
        }
    }

    fn mend(&mut self) {
        trace::note(format_args!("mend all faults"));
        self.links.drain(..).for_each(|(from, to)| network::set_trouble(from, to, None));
        for node in self.world.nodes() {
            node.set_frozen(false);
            node.restart();
        }
        for repository in REPOSITORIES {
            *crate::lock(&bucket::named(repository).faults) = bucket::Faults::default();
        }
        self.world.model().storms.end(clock::true_ms() + std::mem::take(&mut self.stalled_ms));
        self.world.synchronise_clocks();
    }
}
