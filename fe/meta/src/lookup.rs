//! Read-only lookups in the state. Failures are the MySQL errors that clients expect.

use crate::catalog::cluster::{Backend, BrokerGroup, Frontend, Repository};
use crate::catalog::database::Database;
use crate::catalog::name::ObjectName;
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::schedule::Schedule;
use crate::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use crate::catalog::transaction::{Transaction, TransactionState};
use crate::catalog::view::View;
pub use crate::compat::in_lookup::*;
use crate::error::{self, Error, Result};
use crate::feature_version;
use crate::jobs::JobRef;
use crate::state::State;
use coffer_proto::ids::{DbId, TableId, TabletId};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

pub use crate::jobs::{JobKind, RunningJob};

#[derive(Debug, Clone, Copy)]
pub struct TabletPlace<'a> {
    pub database: &'a Database,
    pub table: &'a Table,
    pub partition: &'a Partition,
    pub tablet: &'a Tablet,
    pub bucket: usize,
}

fn label_hash(db: DbId, label: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((db, label))
}

impl State {
    pub fn find_schedule(&self, name: &str) -> Option<&Schedule> {
        self.schedules.values().find(|schedule| schedule.spec.name == name)
    }

    pub fn find_database(&self, name: &str) -> Option<&Database> {
        self.databases.values().find(|database| database.name == name)
    }

    /// The database with this name, or MySQL error 1049 (unknown database).
    pub fn database(&self, name: &str) -> Result<&Database> {
        self.find_database(name).ok_or_else(|| error::unknown_database(name))
    }

    /// The database `given` in a statement, else the session's `current` one. Fails if unknown or if both are `None`.
    pub fn database_or_current(&self, given: Option<&str>, current: Option<&str>) -> Result<&Database> {
        self.database(given.or(current).ok_or_else(error::no_database)?)
    }

    /// Fails with MySQL error 1290 if the database is an attached snapshot.
    pub fn check_not_attached(&self, db: DbId) -> Result<()> {
        if let Some(hidden) = self.databases.get(&db).filter(|database| database.is_hidden()) {
            let text = format!("Database '{}' belongs to a restore drill; CANCEL VERIFY removes it", hidden.name);
            return Err(Error::invalid(text).numbered(error::number::READ_ONLY_DATABASE));
        }
        let Some((database, attachment)) = self.databases.get(&db).zip(self.attachments.get(&db)) else {
            return Ok(());
        };
        let text = format!(
            "Database '{}' is read-only and has no data of its own: it is the attached snapshot '{}'. Use RESTORE SNAPSHOT \
             for a copy that can be changed or backed up",
            database.name, attachment.label
        );
        Err(Error::invalid(text).numbered(error::number::READ_ONLY_DATABASE))
    }

    /// Fails with MySQL error 1290 if the database is read-only, a standby or an attached snapshot.
    pub fn check_writable(&self, db: DbId) -> Result<()> {
        self.check_not_attached(db)?;
        match self.databases.get(&db).filter(|_| self.rules >= feature_version::STANDBY) {
            Some(database) if database.is_read_only() => Err(database.read_only_error()),
            Some(database) if database.is_standby() => Err(error::standby_database(&database.name)),
            _ => Ok(()),
        }
    }

    /// Looks up a table by name. Fails if the database or table is unknown, or [`State::check_created`] fails.
    pub fn table(&self, name: &ObjectName, current: Option<&str>) -> Result<(&Database, &Table)> {
        let database = self.database_or_current(name.database.as_deref(), current)?;
        let table = database.table(&name.name).ok_or_else(|| error::unknown_table(&name.name))?;
        self.check_created(table).map(|()| (database, table))
    }

    /// The tables that CREATE TABLE AS SELECT has yet to make visible. They are neither listed nor backed up.
    pub fn unfinished_tables(&self) -> impl Iterator<Item = TableId> {
        self.running_transactions().filter(|load| load.creates_table).map(|load| load.table)
    }

    /// A copy of `database` without the tables that CREATE TABLE AS SELECT is still filling.
    pub fn finished_part(&self, database: &Database) -> Database {
        let mut finished = database.clone();
        self.unfinished_tables().for_each(|table| drop(finished.tables.remove(&table)));
        finished
    }

    /// Refuses the use of a table whose CREATE TABLE AS SELECT has not committed.
    pub fn check_created(&self, table: &Table) -> Result<()> {
        let is_new = table.partitions.values().all(|partition| partition.visible_version == FIRST_VERSION);
        let fills = |load: &Transaction| load.creates_table && load.table == table.id && load.state.is_open();
        if is_new && self.running_transactions().any(fills) {
            let name = &table.name;
            return Err(Error::conflict(format!(
                "CREATE TABLE AS SELECT is still filling '{name}'; retry when it has ended"
            )));
        }
        Ok(())
    }

    /// Whether the database has tables or views to back up.
    pub fn has_own_objects(&self, database: &Database) -> bool {
        database.tables.len() + database.views.len() > 0 && !self.is_transient(database)
    }

    /// Whether the database only shows a snapshot: it is attached, or belongs to a restore drill.
    pub fn is_transient(&self, database: &Database) -> bool {
        self.attachments.contains_key(&database.id) || database.is_hidden()
    }

    pub fn table_by_id(&self, db: DbId, table: TableId) -> Option<(&Database, &Table)> {
        let database = self.databases.get(&db)?;
        Some((database, database.tables.get(&table)?))
    }

    pub fn find_repository(&self, name: &str) -> Option<&Repository> {
        self.repositories.values().find(|repository| repository.name == name)
    }

    pub fn repository(&self, name: &str) -> Result<&Repository> {
        self.find_repository(name).ok_or_else(|| error::unknown_repository(name))
    }

    pub fn frontend_at(&self, host: &str, port: u16) -> Option<&Frontend> {
        self.frontends.values().find(|frontend| frontend.host == host && frontend.port == port)
    }

    /// Whether this id belonged to a frontend that was dropped. False for an id that has not been assigned yet.
    pub fn was_dropped(&self, frontend: u64) -> bool {
        (1..self.next_frontend).contains(&frontend) && !self.frontends.contains_key(&frontend)
    }

    pub fn backend_at(&self, host: &str, port: u16) -> Option<&Backend> {
        self.backends.values().find(|backend| backend.host == host && backend.port == port)
    }

    /// The broker group with this name. An empty group counts as missing.
    pub fn broker_group(&self, name: &str) -> Result<&BrokerGroup> {
        let group = self.brokers.get(name).filter(|group| !group.addresses.is_empty());
        group.ok_or_else(|| error::unknown_broker(name))
    }

    /// The restore that will change this table, if one runs.
    pub fn restore_into(&self, table: TableId) -> Option<&crate::catalog::job::RestoreJob> {
        self.restores
            .values()
            .find(|job| !job.state.is_over() && job.targets.iter().any(|target| target.changes(table)))
    }

    /// The restore that blocks loads into a partition.
    pub fn restore_over(&self, table: TableId, partition: &Partition) -> Option<&crate::catalog::job::RestoreJob> {
        self.restores.values().find(|job| job.keeps_loads_out(table, partition))
    }

    /// The number of partitions that `job` will overwrite or drop and that have committed but unpublished loads.
    pub fn unsettled(&self, job: &crate::catalog::job::RestoreJob) -> usize {
        let Some(database) = self.databases.get(&job.db) else { return 0 };
        let partitions =
            database.tables.values().flat_map(|table| table.partitions.values().map(move |one| (table.id, one)));
        let loading = partitions.filter(|(_, one)| one.committed_version > one.visible_version);
        loading.filter(|(table, one)| job.removes_partition(*table, one)).count()
    }

    /// Every view, also those in the recycle bin, with the database that it is or was in.
    pub fn views(&self) -> impl Iterator<Item = (DbId, &View)> {
        let live =
            self.databases.values().flat_map(|database| database.views.values().map(move |view| (database.id, view)));
        let dropped = self.bin.values().flat_map(|entry| match &entry.what {
            Dropped::Database(database) => database.views.values().map(|view| (database.id, view)).collect(),
            Dropped::View { db, view } => vec![(*db, view)],
            Dropped::Table { .. } | Dropped::Partition { .. } => Vec::new(),
        });
        live.chain(dropped)
    }

    /// The running restore, if any, that will create a table or view of this name.
    pub fn restore_creating(&self, db: DbId, name: &str) -> Option<&crate::catalog::job::RestoreJob> {
        self.restores.values().find(|job| {
            job.db == db
                && !job.state.is_over()
                && (job.targets.iter().any(|target| target.is_new() && target.table.name == name)
                    || job.views.iter().any(|target| target.view.name == name))
        })
    }

    /// The transaction that holds a label in a database. Aborted transactions release their labels.
    pub fn transaction_by_label(&self, db: DbId, label: &str) -> Option<&Transaction> {
        let holds = |load: &&Transaction| {
            load.db == db && load.label == label && !matches!(load.state, TransactionState::Aborted { .. })
        };
        self.transactions.candidates(label_hash(db, label)).filter(holds).max_by_key(|load| load.id)
    }

    /// The transactions that are neither visible nor aborted, by id. The ended ones, which stay for days, add no cost.
    pub fn running_transactions(&self) -> impl Iterator<Item = &Transaction> {
        self.transactions.maybe_active().filter(|load| !load.state.is_over())
    }

    /// A copy for a reader that needs no ended transactions. While a full copy exists, the next load copies their map.
    pub fn without_ended_transactions(&self) -> State {
        let running = self.running_transactions().map(|load| &load.id);
        State { transactions: self.transactions.subset(running), ..self.clone() }
    }

    pub(crate) fn reindex_transactions(&mut self) {
        self.transactions.reindex(|load| load.state.is_over().then(|| label_hash(load.db, &load.label)));
    }

    pub fn tablet(&self, id: TabletId) -> Option<TabletPlace<'_>> {
        for database in self.databases.values() {
            for table in database.tables.values() {
                for partition in table.partitions.values() {
                    let mut tablets = partition.tablets.iter().enumerate();
                    if let Some((bucket, tablet)) = tablets.find(|(_, tablet)| tablet.id == id) {
                        return Some(TabletPlace { database, table, partition, tablet, bucket });
                    }
                }
            }
        }
        None
    }

    /// The tablets that the catalog, the recycle bin, an archive or a job still needs. Backends may drop all others.
    pub fn claimed_tablets(&self) -> BTreeSet<TabletId> {
        let catalog = self.databases.values().flat_map(|database| database.tables.values());
        let jobs = self.jobs().flat_map(JobRef::claimed_tables);
        let unarchived = self.unarchived_partitions().into_iter().flat_map(|partition| &partition.tablets);
        let dropped = self.bin.values().flat_map(|entry| entry.what.tablets()).chain(unarchived);
        let claimed = catalog.chain(jobs).flat_map(|table| table.tablets().map(|(_, tablet)| tablet.id));
        let lost = &self.resilience.lost;
        let rebuilt = lost.rebuilds.values().flatten().map(|rebuild| rebuild.new_id);
        claimed.chain(dropped.map(|tablet| tablet.id)).chain(rebuilt).chain(lost.replaced.keys().copied()).collect()
    }
}

/// The error for a job that conflicts with one already running in the database.
pub fn job_conflict(job: &RunningJob, label: &str) -> Error {
    Error::conflict(format!(
        "Can only run one backup or restore job of a database at same time, current running: label = {} jobId = {}, \
         to run label = {label}",
        job.label, job.id
    ))
}
