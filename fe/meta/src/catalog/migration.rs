//! What a cluster records about the migrations from and to it.

use crate::catalog::backup_history::BackupHistory;
use crate::catalog::database::{self, Database, MOVED_TO, READ_ONLY, STANDBY, is_on};
use crate::catalog::job::{BackupJob, RestoreJob};
use crate::catalog::map::Map;
use crate::catalog::table::Partition;
use crate::error::{self, Error};
use coffer_proto::ids::{DbId, JobId, PartitionId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

type Properties = BTreeMap<String, String>;

/// The entry of a snapshot's database properties that marks it as a migration's. Its value is the source's recovery epoch.
pub const FOR_MIGRATION: &str = coffer_stdx::snapshot_keys::FOR_MIGRATION;
/// A job of RESTORE ALL DATABASES has the properties of [`recovered_role`] under this prefix.
pub const RECOVERS_ROLE: &str = "recovers_role.";
/// A cutover describes itself in properties with this prefix. They are removed when the database takes writes again.
pub(crate) const MOVED_PREFIX: &str = "cofferctl.moved_";
/// The cluster to which a cutover moves the database, for people.
const MOVED_ADDRESS: &str = "cofferctl.moved_address";
/// The phase of the latest cutover, and the id of its run.
const CUTOVER: &str = "cofferctl.cutover";
/// The cluster that a standby follows, for people.
const SOURCE_ADDRESS: &str = "cofferctl.source_address";
/// In a backup of a standby: the cluster that it followed.
const STANDBY_OF: &str = "cofferctl.standby_of";
/// `cofferctl` 0.3.0 records no address.
const UNKNOWN_CLUSTER: &str = "another cluster";

/// Why another cluster takes the writes to a database, or may do so. Each variant names that cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role<'a> {
    Standby(&'a str),
    /// A cutover has made the database read-only, and has not been committed.
    Moving(&'a str),
    Moved(&'a str),
}

impl Role<'_> {
    /// The role of a database with these properties.
    pub fn of(properties: &Properties) -> Option<Role<'_>> {
        if is_on(properties, STANDBY) {
            return Some(Role::Standby(properties.get(SOURCE_ADDRESS).map_or(UNKNOWN_CLUSTER, String::as_str)));
        }
        Role::in_cutover(properties).filter(|_| is_on(properties, READ_ONLY))
    }

    /// The role that a backup has [`stored`].
    pub fn in_backup(stored: &Properties) -> Option<Role<'_>> {
        stored.get(STANDBY_OF).map(|source| Role::Standby(source)).or_else(|| Role::in_cutover(stored))
    }

    fn in_cutover(properties: &Properties) -> Option<Role<'_>> {
        let address = properties.get(MOVED_ADDRESS).map(String::as_str);
        if properties.contains_key(MOVED_TO) {
            return Some(Role::Moved(address.unwrap_or(UNKNOWN_CLUSTER)));
        }
        let is_paused = properties.get(CUTOVER).is_some_and(|phase| phase.starts_with("paused "));
        address.or(is_paused.then_some(UNKNOWN_CLUSTER)).map(Role::Moving)
    }
}

fn cutover_marks(properties: &Properties) -> impl Iterator<Item = (String, String)> {
    properties.clone().into_iter().filter(|(key, _)| key == CUTOVER || key.starts_with(MOVED_PREFIX))
}

/// The properties that a backup stores: the [portable](database::portable) ones, and those that record the [`Role`].
pub fn stored(properties: &Properties) -> Properties {
    let mut stored = database::portable(properties);
    match Role::of(properties) {
        Some(Role::Standby(source)) => stored.extend([(STANDBY_OF.to_owned(), source.to_owned())]),
        Some(Role::Moving(_) | Role::Moved(_)) => stored.extend(cutover_marks(properties)),
        None => {}
    }
    stored
}

/// The properties that give a recovered database the role that its backup has [`stored`].
pub fn recovered_role(stored: &Properties) -> Properties {
    let on = |key: &str| (key.to_owned(), true.to_string());
    match Role::in_backup(stored) {
        Some(Role::Standby(source)) => [on(STANDBY), (SOURCE_ADDRESS.to_owned(), source.to_owned())].into(),
        Some(Role::Moving(_) | Role::Moved(_)) => cutover_marks(stored).chain([on(READ_ONLY)]).collect(),
        None => Properties::new(),
    }
}

impl Database {
    /// The error for a write while the database is read-only.
    pub(crate) fn read_only_error(&self) -> Error {
        match Role::in_cutover(&self.properties) {
            Some(Role::Moved(target)) => error::moved_database(&self.name, target),
            Some(Role::Moving(target)) => error::moving_database(&self.name, target),
            Some(Role::Standby(_)) | None => error::read_only_database(&self.name),
        }
    }
}

impl RestoreJob {
    pub(crate) fn recovered_role(&self) -> Properties {
        let all = self.properties.iter();
        all.filter_map(|(key, value)| Some((key.strip_prefix(RECOVERS_ROLE)?.to_owned(), value.clone()))).collect()
    }
}

impl BackupJob {
    /// Whether the snapshot only carries the database to another cluster, and so does not count as protection.
    pub fn is_for_migration(&self) -> bool {
        self.db_properties.contains_key(FOR_MIGRATION)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Migrations {
    /// For a database that a migration has backed up, its backup history without those backups.
    pub(crate) ordinary_backups: Map<DbId, BackupHistory>,
    pub standbys: Map<DbId, Mirror>,
    /// The plans of the restores that have not been cleaned up.
    pub(crate) passes: Map<JobId, Pass>,
}

impl Migrations {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Migrations::default()
    }
}

/// Where the tables and partitions of a standby came from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mirror {
    /// The last pass.
    pub job: Option<JobId>,
    /// Each table's id at the source, combined with a hash of the source's cluster id.
    pub tables: Map<TableId, u64>,
    pub partitions: Map<PartitionId, Mirrored>,
}

impl Mirror {
    /// Whether the partition holds only what a pass has brought.
    pub fn describes(&self, partition: &Partition) -> bool {
        self.partitions.get(&partition.id).is_some_and(|known| known.version == partition.committed_version)
    }

    /// What is known about the partition's rows.
    pub fn comparison(&self, partition: &Partition) -> Option<&Comparison> {
        self.partitions.get(&partition.id).filter(|_| self.describes(partition))?.compared.as_ref()
    }
}

/// A partition of the source, as a snapshot has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mirrored {
    /// The partition's id at the source.
    pub id: u64,
    pub version: u64,
    /// A hash of the files and DELETEs of its tablets.
    pub content: String,
    /// A hash of its tablet ids and the source's recovery epoch. While that stays the same, a version always means the same
    /// rows. `None` if the snapshot does not name the epoch.
    pub lineage: Option<u64>,
    /// The last comparison of this partition, or of the one with an earlier version that it has replaced. `None` before
    /// feature version 20.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared: Option<Comparison>,
}

/// What `cofferctl migrate` has found when it compared a standby's partition with the source's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Comparison {
    /// Identifies the source's partition and the compared columns. Only `cofferctl` interprets it.
    pub key: String,
    /// The newest version whose rows were equal.
    pub version: u64,
    /// What differed at a later version; empty if nothing did.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub differences: String,
}

/// The plan of a standby's restore whose targets hold only what has changed. A target with `into` gives that table its
/// definition and adds its partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pass {
    /// The [`Mirror::job`] that the plan builds on.
    pub after: Option<JobId>,
    /// For each target, its value in [`Mirror::tables`].
    pub tables: Vec<u64>,
    /// For each partition of the targets in order: its source, and the dropped partition that has an earlier version of it.
    pub partitions: Vec<(Mirrored, Option<PartitionId>)>,
    /// The partitions that leave the targets' tables.
    pub dropped: BTreeSet<PartitionId>,
    pub renamed: BTreeMap<PartitionId, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_survives_a_recovery_and_no_plain_restore() {
        let cases: [(&[(&str, &str)], _); 6] = [
            (&[(READ_ONLY, "true"), (MOVED_TO, "m"), (MOVED_ADDRESS, "new")], Some(Role::Moved("new"))),
            (&[(READ_ONLY, "true"), (CUTOVER, "paused 1")], Some(Role::Moving(UNKNOWN_CLUSTER))),
            (
                &[(READ_ONLY, "true"), (MOVED_TO, "m"), (STANDBY, "true"), (SOURCE_ADDRESS, "b")],
                Some(Role::Standby("b")),
            ),
            (&[(READ_ONLY, "true"), (CUTOVER, "aborted 1")], None),
            (&[(CUTOVER, "paused 1")], None),
            (&[(STANDBY_OF, "set by hand")], None),
        ];
        for (pairs, role) in cases {
            let backup = stored(&pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect());
            assert_eq!((Role::in_backup(&backup), Role::of(&recovered_role(&backup))), (role, role), "{pairs:?}");
            assert_eq!(database::portable(&backup), Properties::new());
        }
    }
}
