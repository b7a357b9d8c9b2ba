//! Changes to the read-only and standby properties of a database, and what a standby records with each restore.

use super::catalog::{self, known_database, known_database_mut};
use super::extra_runs::{request_backups, request_runs_that_lack};
use crate::catalog::database::{Database, MOVED_TO, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP};
use crate::catalog::job::RestoreState;
use crate::catalog::migration::{MOVED_PREFIX, Role};
use crate::catalog::transaction::{Transaction, TransactionState};
use crate::command::Outcome;
use crate::definition::DatabaseChange;
use crate::error::{Error, Result};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{DbId, JobId, TableId, TransactionId};
use std::collections::BTreeMap;

/// Applies ALTER DATABASE ... IF PROPERTIES.
pub(super) fn alter_if(
    state: &mut State,
    db: DbId,
    expected: &BTreeMap<String, String>,
    change: &DatabaseChange,
) -> Result<Outcome> {
    let database = known_database(state, db)?;
    for (key, value) in expected {
        let actual = database.properties.get(key).map_or("", String::as_str);
        if actual != value {
            return Err(Error::conflict(format!(
                "Database '{}' was not altered: property '{key}' is '{actual}', not '{value}'",
                database.name
            )));
        }
    }
    match change {
        DatabaseChange::SetProperties(properties) => set_properties(state, db, properties),
        DatabaseChange::AddLabels(labels) => add_labels(state, db, labels),
    }
}

/// Sets database properties. A restore is checked against the read-only and standby flags only when it starts, so those
/// flags cannot change while a restore can still modify the database.
pub(super) fn set_properties(state: &mut State, db: DbId, properties: &BTreeMap<String, String>) -> Result<Outcome> {
    if state.rules < feature_version::STANDBY {
        return catalog::set_database(state, db, properties);
    }
    let before = known_database(state, db)?;
    let mut after = before.clone();
    after.merge_properties(properties);
    if (before.is_read_only(), before.is_standby()) != (after.is_read_only(), after.is_standby()) {
        check_no_restore(state, before)?;
    }
    if !after.is_standby() {
        after.pending_labels.clear();
    }
    if !after.is_read_only() {
        after.properties.remove(MOVED_TO);
    }
    let was_paused = matches!(Role::of(&before.properties), Some(Role::Moving(_)));
    let has_new_writer = before.has_moved() != after.has_moved() || before.is_standby() && !after.is_standby();
    let has_new_role =
        has_new_writer || before.is_standby() != after.is_standby() || was_paused && !after.is_read_only();
    if state.rules >= feature_version::MIGRATIONS {
        if !after.is_read_only() {
            after.properties.retain(|key, _| !key.starts_with(MOVED_PREFIX));
        }
        if !after.is_standby() || !after.properties.contains_key(STANDBY_SNAPSHOT) {
            state.resilience.migrations.standbys.set(db, None);
        }
        // RESTORE ALL DATABASES takes the role from the newest backup.
        if has_new_role {
            request_backups(state, db);
        }
        if has_new_writer {
            request_runs_that_lack(state, &after);
        }
    }
    state.databases.insert(db, after);
    Ok(Outcome::Done)
}

fn check_no_restore(state: &State, database: &Database) -> Result<()> {
    let mut jobs = state.restores.values().filter(|job| job.db == database.id);
    match jobs.find(|job| job.state.step() < RestoreState::Committing.step()) {
        None => Ok(()),
        Some(job) => Err(Error::conflict(format!(
            "Database '{}' was not altered: restore job {} with label {} is running in it; wait for it or cancel it",
            database.name, job.id, job.label
        ))),
    }
}

fn add_labels(state: &mut State, db: DbId, labels: &[String]) -> Result<Outcome> {
    let database = known_database(state, db)?;
    if !database.is_standby() {
        return Err(Error::conflict(format!("Cannot add load labels: database '{}' is not a standby", database.name)));
    }
    // A running restore would activate the new labels, although its snapshot lacks their loads.
    check_no_restore(state, database)?;
    let new = labels.iter().filter(|label| !database.pending_labels.contains_key(label)).count();
    if database.pending_labels.len() + new > limits::MAX_PENDING_LABELS {
        return Err(Error::limit(format!(
            "Cannot add load labels: a standby takes at most {} per restore; lower label_keep_s on the source",
            limits::MAX_PENDING_LABELS
        )));
    }
    let pending = &mut known_database_mut(state, db)?.pending_labels;
    for label in labels {
        pending.insert(label.clone(), ());
    }
    Ok(Outcome::Done)
}

/// Updates a standby's load labels and snapshot properties, in the same log entry that installs the restored tables.
pub(super) fn after_switch(state: &mut State, job: JobId, now_ms: u64) {
    let Some(job) = state.restores.get(&job).filter(|_| state.rules >= feature_version::STANDBY) else { return };
    let is_pass = job.recovered_role().is_empty();
    let Some(database) = state.databases.get_mut(&job.db).filter(|database| is_pass && database.is_standby()) else {
        return;
    };
    let is_first = database.properties.insert(STANDBY_SNAPSHOT.to_owned(), job.label.clone()).is_none();
    database.properties.insert(STANDBY_TIMESTAMP.to_owned(), job.timestamp.clone());
    let (db, labels) = (database.id, std::mem::take(&mut database.pending_labels));
    // Free the labels of loads whose rows the restore erased: local loads and, on the first restore, loads copied from
    // an earlier source. A label that is copied again starts a new retention period.
    let stays = |old: &Transaction| is_label_placeholder(old) && !is_first && !labels.contains_key(&old.label);
    state.transactions.retain(|_, old| old.db != db || !old.state.is_over() || stays(old));
    for label in labels.keys() {
        let id = TransactionId(state.take_id());
        state.transactions.insert(id, label_placeholder(id, db, label, now_ms));
    }
}

/// The table id of placeholder transactions; no real table has it.
const NO_TABLE: TableId = TableId(0);

fn is_label_placeholder(transaction: &Transaction) -> bool {
    transaction.table == NO_TABLE
}

/// Builds a finished placeholder transaction that only reserves a label.
fn label_placeholder(id: TransactionId, db: DbId, label: &str, now_ms: u64) -> Transaction {
    Transaction {
        id,
        label: label.to_owned(),
        db,
        table: NO_TABLE,
        begun_ms: now_ms,
        deadline_ms: now_ms,
        state: TransactionState::Visible { versions: Vec::new(), rows: 0, at_ms: now_ms },
        sequence: id.0,
        visible_sequence: id.0,
        precommitted_ms: 0,
        committed_ms: now_ms,
        tablets: Vec::new(),
        missed: Vec::new(),
        delete: None,
        creates_table: false,
        broker_load: None,
    }
}
