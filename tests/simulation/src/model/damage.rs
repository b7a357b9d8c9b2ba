//! The objects that the test has damaged, and what depends on them.

use super::Model;
use super::format::{Source, is_health_record, mirror_of};
use super::snapshots::Snapshot;
use std::fmt;

#[derive(Debug, Clone)]
pub(crate) struct Damage {
    pub(crate) repository: &'static str,
    pub(crate) path: String,
    /// Otherwise a bit is flipped.
    pub(crate) is_lost: bool,
    pub(crate) from_ms: u64,
    /// When Coffer wrote the object again, or deleted it.
    pub(crate) until_ms: Option<u64>,
    pub(crate) reports: Vec<Report>,
}

/// A verification or a retention pass has found that the damage affects a snapshot, or else a segment.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) cluster: &'static str,
    /// Empty for a segment.
    pub(crate) label: String,
    pub(crate) seen_ms: u64,
}

impl Damage {
    pub(crate) fn is_in_pack(&self) -> bool {
        self.path.contains("packs/")
    }

    /// A restore does not need a snapshot's guard, but a verification reads it, and wrong bytes there count as damage.
    fn affects(&self, snapshot: &Snapshot) -> bool {
        let is_in_guard = !self.is_lost && self.path.contains(".4294967295.");
        snapshot.needs.contains(&self.path)
            || (is_in_guard && self.path.starts_with(&format!("__ss_{}/", snapshot.label)))
    }

    pub(crate) fn is_in_info(&self) -> bool {
        self.path.contains("/__info_")
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} in {} ({})", self.path, self.repository, if self.is_lost { "lost" } else { "a flipped bit" })
    }
}

impl Model {
    pub(crate) fn observe_damage(&mut self, damage: Damage) {
        // The repository's knowledge of earlier damage is in its health records.
        if is_health_record(&damage.path) {
            self.damage
                .iter_mut()
                .filter(|one| one.repository == damage.repository)
                .for_each(|one| one.reports.clear());
        }
        self.damage.push(damage);
    }

    /// The latest damage to an object.
    pub(crate) fn damage_at(&mut self, repository: &str, path: &str) -> &mut Damage {
        self.damage.iter_mut().rfind(|one| one.repository == repository && one.path == path).expect("a damaged object")
    }

    /// Whether a repository's verification results were unreadable at that time.
    pub(super) fn had_damaged_results(&self, repository: &str, at_ms: u64) -> bool {
        self.damage_in(repository, at_ms).any(|one| is_health_record(&one.path) && one.from_ms < at_ms)
    }

    pub(super) fn end_damage(&mut self, repository: &str, path: &str, at_ms: u64) {
        for damage in self.damage.iter_mut().filter(|one| one.repository == repository && one.path == path) {
            damage.until_ms.get_or_insert(at_ms);
        }
    }

    /// The objects that were still damaged at `since_ms`, or were damaged later.
    pub(crate) fn damage_in(&self, repository: &str, since_ms: u64) -> impl Iterator<Item = &Damage> {
        self.damage
            .iter()
            .filter(move |one| one.repository == repository && one.until_ms.is_none_or(|until| until >= since_ms))
    }

    /// Whether the damage is in one copy of a snapshot's metadata pack, and the other has been intact since `since_ms`.
    pub(crate) fn is_mirrored(&self, damage: &Damage, snapshot: &Snapshot, since_ms: u64) -> bool {
        snapshot.sharing.layer_packs.contains(&damage.path)
            && self.damage_in(damage.repository, since_ms).all(|other| other.path != mirror_of(&damage.path))
    }

    /// The latest of those in a snapshot.
    pub(crate) fn damage_of(&self, snapshot: &Snapshot, since_ms: u64) -> Option<Damage> {
        self.damage_in(snapshot.repository, since_ms).filter(|damage| damage.affects(snapshot)).last().cloned()
    }

    /// One of those in a database's snapshots and segments. `matters` gets the label and the date of each.
    fn damage_of_database(
        &self,
        repository: &str,
        database: usize,
        since_ms: u64,
        matters: impl Fn(&str, u64) -> bool,
    ) -> Option<Damage> {
        let is_needed = |damage: &&Damage| {
            let own =
                Vec::from_iter(self.snapshots.iter().filter(|one| self.database_of(&one.label) == Some(database)));
            let mut stored = own.iter().filter(|one| one.repository == repository && one.existed_since(since_ms));
            stored.any(|one| damage.affects(one) && matters(&one.label, one.info.taken_ms))
                || self.segments(repository).iter().any(|segment| {
                    damage.path.starts_with(segment.folder)
                        && segment.object.existed_since(since_ms)
                        && own.iter().any(|one| one.info.source == segment.head.source)
                        && matters(&segment.head.label, segment.head.start_ms)
                })
        };
        self.damage_in(repository, since_ms).find(is_needed).cloned()
    }

    /// One of those in any of a database's snapshots and segments.
    pub(crate) fn damage_of_points(&self, repository: &str, database: usize, since_ms: u64) -> Option<Damage> {
        self.damage_of_database(repository, database, since_ms, |_, _| true)
    }

    /// One of those that a restore to `at_ms` may need. It needs nothing from before an intact snapshot of the same schedule.
    pub(crate) fn damage_of_time(
        &self,
        repository: &str,
        database: usize,
        at_ms: u64,
        since_ms: u64,
    ) -> Option<Damage> {
        self.damage_of_database(repository, database, since_ms, |label, dated_ms| {
            let replaces = |one: &Snapshot| {
                (dated_ms + self.tolerance_ms()..=at_ms).contains(&one.info.taken_ms)
                    && !one.info.is_partial
                    && self.database_of(&one.label) == Some(database)
                    && label
                        .split_once('_')
                        .is_none_or(|(taker, _)| one.scheduled().is_some_and(|(other, _)| other == taker))
            };
            dated_ms <= at_ms + self.tolerance_ms() && !self.intact_since(repository, since_ms).any(replaces)
        })
    }

    /// Damage that a repository still has. A lost object counts for as long as its snapshot or segment is there.
    pub(crate) fn lasting_damage(&self, repository: &str) -> Option<Damage> {
        let matters = |damage: &&Damage| {
            let folder = String::from_iter(damage.path.split_inclusive('/').take(2));
            let mut beside = self.objects_in(repository, &folder).filter(|(path, _)| **path != damage.path);
            !damage.is_lost
                || self
                    .snapshots
                    .iter()
                    .any(|one| one.repository == repository && one.exists() && one.needs.contains(&damage.path))
                || (folder.starts_with("archive/") && beside.any(|(_, object)| object.removed_ms.is_none()))
        };
        self.damage_in(repository, u64::MAX).find(matters).cloned()
    }

    /// Damage in a snapshot that a cluster's verification had reported by `at_ms`, and that is still there.
    /// Metadata packs are left out, because a snapshot is whole while either copy has each of its layers.
    pub(crate) fn known_damage_of(&self, snapshot: &Snapshot, cluster: &str, at_ms: u64) -> Option<&Damage> {
        let is_known = |report: &Report| {
            report.cluster == cluster
                && report.label == snapshot.label
                && (snapshot.written_ms..=at_ms).contains(&report.seen_ms)
        };
        self.damage_in(snapshot.repository, u64::MAX)
            .filter(|damage| !snapshot.sharing.layer_packs.contains(&damage.path))
            .find(|damage| snapshot.needs.contains(&damage.path) && damage.reports.iter().any(is_known))
    }

    /// Damage in any snapshot or segment of a database that a cluster has learnt by `at_ms`, and that is still there.
    /// The cluster may forget what it learnt before a metadata import, or before it dropped the repository.
    pub(crate) fn known_damage_in_history(
        &self,
        repository: &str,
        source: &Source,
        cluster: &str,
        at_ms: u64,
    ) -> Option<&Damage> {
        let statement = format!("DROP REPOSITORY {repository}");
        let drops = self.sent(cluster, &statement, 0).into_iter().filter(|one| one.text == statement);
        let forgotten_ms = drops.map(|one| one.sent_ms).chain(self.imported_ms.get(cluster).copied()).max();
        let is_remembered = |damage: &&Damage| {
            let mut own = damage.reports.iter().filter(|report| report.cluster == cluster);
            own.any(|report| Some(report.seen_ms) > forgotten_ms && report.seen_ms <= at_ms)
        };
        let whole = self.snapshots.iter().filter(|one| one.repository == repository && one.is_whole());
        let in_snapshots =
            whole.filter(|one| one.info.source == *source).filter_map(|one| self.known_damage_of(one, cluster, at_ms));
        let mut segments = self.segments(repository);
        segments.retain(|one| {
            one.head.source == *source
                && one.object.removed_ms.is_none()
                && !self.has_had(repository, &format!("{}expired", one.folder), 0)
        });
        let lasting = self.damage_in(repository, u64::MAX);
        let in_segments = lasting.filter(|damage| segments.iter().any(|one| damage.path.starts_with(one.folder)));
        in_snapshots.chain(in_segments).find(is_remembered)
    }

    /// The damage that a full verification must find if it began at `began_ms`.
    pub(crate) fn damage_to_find(
        &self,
        repository: &str,
        covers: impl Fn(&Snapshot) -> bool,
        began_ms: u64,
    ) -> Vec<Damage> {
        let stored = self.snapshots.iter().filter(|one| one.repository == repository && one.is_whole());
        let covered = Vec::from_iter(stored.filter(|one| one.written_ms < began_ms && covers(one)));
        let is_covered = |damage: &Damage, snapshot: &Snapshot| {
            // Damaged metadata hides the objects that it names.
            let is_hidden = |is_beside: &dyn Fn(&String) -> bool| {
                let hides_files = |other: &Damage| {
                    let is_in_layers = |one: &Damage| snapshot.sharing.layer_packs.contains(&one.path);
                    is_in_layers(other) && !is_in_layers(damage) && !self.is_mirrored(other, snapshot, began_ms)
                };
                let mut others = self.damage_in(repository, began_ms).filter(|other| other.path != damage.path);
                others.any(|other| (!other.is_in_pack() || hides_files(other)) && is_beside(&other.path))
            };
            if snapshot.needs.contains(&damage.path) {
                return !is_hidden(&|path| snapshot.needs.contains(path));
            }
            let segments = self.segments(repository);
            let Some(segment) =
                segments.iter().find(|one| one.head.label == snapshot.label && damage.path.starts_with(one.folder))
            else {
                return false;
            };
            let mut stored = self
                .objects_in(repository, segment.folder)
                .filter(|(_, one)| one.written_ms < began_ms && one.removed_ms.is_none());
            !is_hidden(&|path| path.starts_with(segment.folder) || snapshot.needs.contains(path))
                && !self.has_had(repository, &format!("{}expired", segment.folder), began_ms)
                && stored.any(|(path, object)| match &object.record {
                    None => false,
                    Some(record) if damage.is_in_pack() => record.packs.contains(&damage.path),
                    // Only a later record shows that one is missing.
                    Some(_) => !damage.is_lost || *path > damage.path,
                })
        };
        let lasting = self.damage_in(repository, u64::MAX).filter(|damage| damage.from_ms < began_ms);
        lasting.filter(|damage| covered.iter().any(|snapshot| is_covered(damage, snapshot))).cloned().collect()
    }

    /// The finished snapshots that have been there since `since_ms`, and have never been damaged.
    pub(crate) fn intact_since(&self, repository: &str, since_ms: u64) -> impl Iterator<Item = &Snapshot> {
        let here = self.snapshots.iter().filter(move |one| one.repository == repository && one.written_ms < since_ms);
        here.filter(|one| one.finished && one.is_whole() && self.damage_of(one, 0).is_none())
    }

    /// Whether Coffer has had any reason to speak of damage.
    pub(crate) fn may_have_damage(&self) -> bool {
        !self.damage.is_empty() || self.has_lost_tablets || self.has_other_damage
    }
}
