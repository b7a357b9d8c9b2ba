//! What the clusters and repositories must contain. Nothing here asks Coffer or imports its code.
//!
//! The model learns from the statements that the operator sent, their answers, and the objects that the storage service
//! saw come and go. Its times are true times, in milliseconds since the Unix epoch.

pub(crate) mod archive;
pub(crate) mod cipher;
pub(crate) mod damage;
pub(crate) mod format;
pub(crate) mod history;
pub(crate) mod jobs;
mod objects;
pub(crate) mod policy;
pub(crate) mod retention;
pub(crate) mod snapshots;
pub(crate) mod statements;
pub(crate) mod storms;
mod surplus;

use cipher::MasterKey;
use damage::Damage;
use history::Database;
use objects::Object;
use policy::Schedule;
use snapshots::Snapshot;
use statements::Statement;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use storms::Storms;

pub(crate) const DAY_MS: u64 = 86_400_000;
/// For a day after a longer jump of the clock, snapshots displace no earlier ones.
pub(crate) const LONG_JUMP_MS: u64 = 14 * DAY_MS - MAX_SKEW_MS;
/// A clock that is further off may date snapshots out of order.
pub(crate) const MAX_SKEW_MS: u64 = 60_000;
/// Snapshots from under a clock that is this far ahead must not displace others.
const FAR_AHEAD_MS: u64 = 15 * DAY_MS;

/// A backup that the operator asked for.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) database: usize,
    pub(crate) repository: &'static str,
    pub(crate) sent_ms: u64,
    /// The table that ON named.
    pub(crate) only: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) databases: Vec<Database>,
    pub(crate) schedules: BTreeMap<String, Schedule>,
    /// By label.
    pub(crate) requests: BTreeMap<String, Request>,
    /// The labels of the backups that were seen to end without finishing.
    pub(crate) failed: BTreeSet<String>,
    /// Every snapshot that a repository has had, in the order of their arrival.
    pub(crate) snapshots: Vec<Snapshot>,
    /// Where each label's first snapshot is in `snapshots`.
    originals: BTreeMap<String, usize>,
    /// The answers of [`Model::database_of`], which never change.
    owners: RefCell<BTreeMap<String, Option<usize>>>,
    /// By repository and path.
    objects: BTreeMap<&'static str, BTreeMap<String, Object>>,
    /// When a health record first called each snapshot verified, by repository and label. Listings check that this is true.
    verified_ms: BTreeMap<(&'static str, String), u64>,
    /// Of the encrypted repository.
    master_key: Option<MasterKey>,
    /// An object that Coffer has hidden with a delete marker while it was locked.
    pub(crate) deleted_under_lock: Option<String>,
    /// Damage to the index is not listed, because it excuses nothing.
    pub(crate) damage: Vec<Damage>,
    /// The test has forged a snapshot, or a verification has found the remains of an interrupted removal or job.
    pub(crate) has_other_damage: bool,
    statements: Vec<Statement>,
    pub(crate) has_lost_tablets: bool,
    /// When each repository last lost a snapshot or a part of its archive.
    shrunk_ms: BTreeMap<&'static str, u64>,
    pub(crate) storms: Storms,
    /// When a bucket last became full. It stays so until the end of that storm.
    pub(crate) filled_ms: Option<u64>,
    /// When a backend of each cluster last lost its disk.
    pub(crate) disk_lost_ms: BTreeMap<&'static str, u64>,
    pub(crate) has_rolled_back: bool,
    /// When each cluster last imported its metadata.
    imported_ms: BTreeMap<&'static str, u64>,
    /// The most by which any frontend's clock has been wrong.
    pub(crate) clock_error_ms: u64,
    /// A frontend's clock has been wrong in a way that Coffer cannot tell from the passing of time.
    dates_may_mislead: bool,
}

impl Model {
    /// How far a time that Coffer reports may be from the true one. Changes in a burst get times a few milliseconds ahead.
    pub(crate) fn tolerance_ms(&self) -> u64 {
        self.clock_error_ms + 10
    }

    /// Learns how far ahead a frontend's clock is.
    pub(crate) fn observe_clock(&mut self, error_ms: i64) {
        self.clock_error_ms = self.clock_error_ms.max(error_ms.unsigned_abs());
        self.dates_may_mislead |= error_ms.unsigned_abs() > MAX_SKEW_MS && error_ms < FAR_AHEAD_MS.cast_signed();
    }

    /// Whether a deadline or a lease may have run out while its job was running.
    pub(crate) fn time_has_jumped(&self) -> bool {
        self.storms.has_skipped() || self.clock_error_ms > MAX_SKEW_MS
    }

    /// Also counts the second before, in which the listing that a restore is based on was read.
    pub(crate) fn has_lost_objects_since(&self, repository: &str, since_ms: u64) -> bool {
        self.shrunk_ms.get(repository).is_some_and(|shrunk_ms| shrunk_ms + 1_000 >= since_ms)
    }

    pub(crate) fn was_full_since(&self, since_ms: u64) -> bool {
        self.filled_ms.is_some_and(|filled_ms| self.storms.may_linger(filled_ms, since_ms))
    }

    /// Whether the cluster's last metadata import was before `at_ms`.
    pub(crate) fn had_imported(&self, cluster: &str, at_ms: u64) -> bool {
        self.imported_ms.get(cluster).is_some_and(|ms| *ms <= at_ms)
    }

    /// A cluster goes back to its export: open changes may be kept, and policies that were replaced since apply again.
    pub(crate) fn lose_metadata(&mut self, cluster: &'static str, exported_ms: u64, now_ms: u64) {
        self.storms.interrupt(now_ms);
        self.has_rolled_back = true;
        self.imported_ms.insert(cluster, now_ms);
        let own = self.databases.iter_mut().filter(|database| database.cluster == cluster);
        own.filter(|database| database.in_doubt().is_some()).for_each(|database| database.confirm(now_ms));
        let own = self.schedules.values_mut().filter(|schedule| schedule.cluster == cluster);
        for schedule in own {
            schedule.was_rolled_back = true;
            for policy in &mut schedule.policies {
                policy.replaced_ms = policy.replaced_ms.filter(|replaced_ms| *replaced_ms < exported_ms);
            }
        }
    }

    /// The database of a cluster that had this name between two times, unless several had.
    pub(crate) fn database_named(&self, cluster: &str, name: &str, from_ms: u64, to_ms: u64) -> Option<usize> {
        let had_it = |database: &Database| database.during(from_ms, to_ms).iter().any(|state| state.name == name);
        let mut found = self.databases.iter().enumerate().filter(|(_, one)| one.cluster == cluster && had_it(one));
        found.next().filter(|_| found.next().is_none()).map(|(at, _)| at)
    }
}
