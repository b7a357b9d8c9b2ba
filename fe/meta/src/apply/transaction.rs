//! Load transactions: begin, commit, make visible, abort.
//!
//! Every step is idempotent and returns its original outcome, so a caller can retry after a lost reply.

use super::recycle_bin;
use crate::catalog::broker_load::BrokerLoadJob;
use crate::catalog::table::{Partition, Table};
use crate::catalog::transaction::{Transaction, TransactionState};
use crate::command::Outcome;
use crate::error::{self, Error, Result};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId, TabletId, TransactionId};
use coffer_table::Predicate;
use std::collections::BTreeMap;

pub(super) fn begin(
    state: &mut State,
    label: &str,
    db: DbId,
    table: TableId,
    now_ms: u64,
    deadline_ms: u64,
) -> Result<Outcome> {
    let Some((_, known_table)) = state.table_by_id(db, table) else {
        return Err(error::unknown_table(&table.to_string()));
    };
    if let Some(known) = state.transaction_by_label(db, label) {
        return Err(Error::already_exists(format!(
            "Label [{label}] has already been used, relate to txn [{}], status [{}].",
            known.id,
            known.state.name()
        )));
    }
    if let Some(job) = blocking_restore(state, known_table) {
        return Err(Error::conflict(format!(
            "the table is being restored by job {} with label {}; load when it has ended",
            job.id, job.label
        )));
    }
    state.check_created(known_table)?;
    let open = state.running_transactions().filter(|other| other.db == db).count();
    if open >= limits::MAX_OPEN_TRANSACTIONS {
        return Err(Error::limit(format!(
            "current running txns on db {db} is {open}, the limit is {}",
            limits::MAX_OPEN_TRANSACTIONS
        )));
    }
    let id = TransactionId(state.take_id());
    let transaction = Transaction {
        id,
        label: label.to_owned(),
        db,
        table,
        begun_ms: now_ms,
        deadline_ms,
        state: TransactionState::Prepared,
        sequence: 0,
        visible_sequence: 0,
        precommitted_ms: 0,
        committed_ms: 0,
        tablets: Vec::new(),
        missed: Vec::new(),
        delete: None,
        creates_table: false,
        broker_load: None,
    };
    state.transactions.insert(id, transaction);
    Ok(Outcome::Created(id.0))
}

/// A restore that blocks loads, if every partition of `table` is blocked. Other cases are checked at commit.
fn blocking_restore<'a>(state: &'a State, table: &Table) -> Option<&'a crate::catalog::job::RestoreJob> {
    let mut jobs = table.partitions.values().map(|partition| state.restore_over(table.id, partition));
    let first = jobs.next()??;
    jobs.all(|job| job.is_some()).then_some(first)
}

/// The partitions and tablets that received rows, and the backends that did not receive their share.
pub(super) struct LoadTargets<'a> {
    pub partitions: &'a [PartitionId],
    pub tablets: &'a [TabletId],
    pub missed: &'a [BackendId],
}

/// Phase one of a two-phase commit: records the partitions, rows and tablets that the commit will use.
pub(super) fn precommit(
    state: &mut State,
    id: TransactionId,
    LoadTargets { partitions: touched, tablets, missed }: LoadTargets<'_>,
    rows: u64,
    now_ms: u64,
    deadline_ms: u64,
) -> Result<Outcome> {
    let transaction = known(state, id)?;
    match &transaction.state {
        TransactionState::Prepared => {}
        TransactionState::Aborted { reason, .. } => return Err(was_aborted(id, reason)),
        TransactionState::Precommitted { .. }
        | TransactionState::Committed { .. }
        | TransactionState::Visible { .. } => return Ok(Outcome::Done),
    }
    let (db, table) = (transaction.db, transaction.table);
    next_versions(state, id, db, table, touched)?;
    let transaction = known_mut(state, id)?;
    transaction.tablets = tablets.to_vec();
    transaction.missed = missed.to_vec();
    transaction.precommitted_ms = now_ms;
    transaction.deadline_ms = deadline_ms;
    transaction.state = TransactionState::Precommitted { partitions: touched.to_vec(), rows };
    Ok(Outcome::Done)
}

fn was_aborted(id: TransactionId, reason: &str) -> Error {
    Error::conflict(format!("transaction {id} was aborted: {reason}"))
}

/// The version that a commit assigns to each touched partition, or the reason why it cannot commit.
fn next_versions(
    state: &State,
    id: TransactionId,
    db: DbId,
    table: TableId,
    touched: &[PartitionId],
) -> Result<Vec<(PartitionId, u64)>> {
    let (_, known_table) = state
        .table_by_id(db, table)
        .ok_or_else(|| Error::conflict(format!("the table of transaction {id} was dropped during the load")))?;
    let mut versions = Vec::with_capacity(touched.len());
    for partition in touched {
        let found = known_table.partitions.get(partition).ok_or_else(|| {
            Error::conflict(format!(
                "a partition of table '{}' was dropped, truncated or restored during the load; load again",
                known_table.name
            ))
        })?;
        if let Some(job) = state.restore_over(table, found) {
            return Err(Error::conflict(format!(
                "partition {} is being restored by job {} with label {}; load when it has ended",
                found.name, job.id, job.label
            )));
        }
        if state.recovery.is_undecided(found) {
            return Err(Error::unavailable(format!(
                "cannot load into partition {}: a backend that it needs has not been reconciled since the metadata was recovered; \
                 see SHOW BACKENDS",
                found.name
            )));
        }
        if versions.iter().any(|(seen, _)| seen == partition) {
            return Err(Error::bug(format!("partition {partition} twice in the commit of transaction {id}")));
        }
        versions.push((*partition, found.committed_version + 1));
    }
    Ok(versions)
}

pub(super) fn commit(
    state: &mut State,
    id: TransactionId,
    LoadTargets { partitions: touched, tablets, missed }: LoadTargets<'_>,
    rows: u64,
    now_ms: u64,
) -> Result<Outcome> {
    let transaction = known(state, id)?;
    let (touched, tablets, missed, rows) = match &transaction.state {
        TransactionState::Prepared => (touched.to_vec(), tablets.to_vec(), missed.to_vec(), rows),
        TransactionState::Precommitted { partitions, rows } => {
            (partitions.clone(), transaction.tablets.clone(), transaction.missed.clone(), *rows)
        }
        TransactionState::Committed { versions, .. } | TransactionState::Visible { versions, .. } => {
            return Ok(Outcome::Versions(versions.clone()));
        }
        TransactionState::Aborted { reason, .. } => return Err(was_aborted(id, reason)),
    };
    let (db, table) = (transaction.db, transaction.table);
    let versions = next_versions(state, id, db, table, &touched)?;
    for (partition, version) in &versions {
        if let Some(partition) = partition_mut(state, db, table, *partition) {
            partition.committed_version = *version;
        }
    }
    let sequence = state.take_id();
    let transaction = known_mut(state, id)?;
    transaction.sequence = sequence;
    transaction.committed_ms = now_ms;
    transaction.tablets = tablets;
    transaction.missed = missed;
    transaction.state = if versions.is_empty() {
        TransactionState::Visible { versions: Vec::new(), rows, at_ms: now_ms }
    } else {
        TransactionState::Committed { versions: versions.clone(), rows, at_ms: now_ms }
    };
    Ok(Outcome::Versions(versions))
}

/// Commits a DELETE as versions without rows that hide the matching older rows. The predicate refers to columns by
/// name, so the commit is refused if the table's schema fingerprint no longer equals `seen`.
pub(super) fn commit_delete(
    state: &mut State,
    id: TransactionId,
    touched: &[PartitionId],
    predicate: &Predicate,
    seen: Option<(u32, u64)>,
    now_ms: u64,
) -> Result<Outcome> {
    let transaction = known(state, id)?;
    let first = transaction.state == TransactionState::Prepared;
    if let (true, Some(seen), Some((_, table))) =
        (first && state.rules >= feature_version::WHOLE_BIN, seen, state.table_by_id(transaction.db, transaction.table))
        && seen != table.schema.past.seen()
    {
        let text = format!("the columns of table '{}' were changed meanwhile; send the DELETE again", table.name);
        return Err(Error::conflict(text));
    }
    let done = commit(state, id, LoadTargets { partitions: touched, tablets: &[], missed: &[] }, 0, now_ms)?;
    if first {
        let transaction = known_mut(state, id)?;
        transaction.delete = Some(predicate.clone());
        let (db, table) = (transaction.db, transaction.table);
        let table = state.databases.get_mut(&db).and_then(|database| database.tables.get_mut(&table));
        table.into_iter().for_each(|table| table.had_deletes = true);
    }
    Ok(done)
}

/// Makes a committed load visible. A partition's versions become visible in order; dropped partitions are skipped.
pub(super) fn make_visible(state: &mut State, id: TransactionId, now_ms: u64) -> Result<Outcome> {
    let transaction = known(state, id)?;
    let (versions, rows) = match &transaction.state {
        TransactionState::Committed { versions, rows, .. } => (versions.clone(), *rows),
        TransactionState::Visible { .. } => return Ok(Outcome::Done),
        other @ (TransactionState::Prepared
        | TransactionState::Precommitted { .. }
        | TransactionState::Aborted { .. }) => {
            return Err(Error::conflict(format!("transaction {id} is {}, not COMMITTED", other.name())));
        }
    };
    let (db, table) = (transaction.db, transaction.table);
    for (partition, version) in &versions {
        let found = state.table_by_id(db, table).and_then(|(_, table)| table.partitions.get(partition));
        if let Some(early) = found.filter(|found| found.visible_version + 1 < *version) {
            return Err(Error::conflict(format!(
                "version {version} of partition {} has to wait for version {}",
                early.name,
                early.visible_version + 1
            )));
        }
    }
    for (partition, version) in &versions {
        if let Some(partition) = partition_mut(state, db, table, *partition)
            && partition.visible_version < *version
        {
            partition.visible_version = *version;
            partition.visible_ms = now_ms;
        }
    }
    let visible_sequence = if state.rules >= feature_version::STANDBY { state.take_id() } else { 0 };
    let transaction = known_mut(state, id)?;
    transaction.visible_sequence = visible_sequence;
    transaction.state = TransactionState::Visible { versions, rows, at_ms: now_ms };
    Ok(Outcome::Done)
}

pub(super) fn abort(state: &mut State, id: TransactionId, reason: &str, now_ms: u64) -> Result<Outcome> {
    let transaction = known_mut(state, id)?;
    match &transaction.state {
        TransactionState::Prepared | TransactionState::Precommitted { .. } => {
            transaction.state = TransactionState::Aborted { reason: reason.to_owned(), at_ms: now_ms };
            if transaction.creates_table {
                let (db, table) = (transaction.db, transaction.table);
                // Ignore the error if the table is gone or a job uses it; the abort succeeds either way.
                let _ = super::catalog::drop_table(state, db, table);
            }
            Ok(Outcome::Done)
        }
        TransactionState::Aborted { .. } => Ok(Outcome::Done),
        TransactionState::Committed { .. } | TransactionState::Visible { .. } => {
            Err(Error::conflict(format!("transaction {id} is {} and stays", transaction.state.name())))
        }
    }
}

pub(super) fn describe_broker_load(state: &mut State, id: TransactionId, job: &BrokerLoadJob) -> Result<Outcome> {
    known_mut(state, id)?.broker_load = Some(Box::new(job.clone()));
    Ok(Outcome::Done)
}

pub(super) fn purge(state: &mut State, before_ms: u64) -> Result<Outcome> {
    let behind = recycle_bin::all_unpublished_partitions(state);
    state.transactions.retain(|_, transaction| match &transaction.state {
        TransactionState::Prepared | TransactionState::Precommitted { .. } | TransactionState::Committed { .. } => true,
        TransactionState::Visible { versions, at_ms, .. } => {
            *at_ms >= before_ms || has_unpublished_version(versions, &behind)
        }
        TransactionState::Aborted { at_ms, .. } => *at_ms >= before_ms,
    });
    Ok(Outcome::Done)
}

/// Whether any of `versions` is above its partition's visible version in `behind`.
fn has_unpublished_version(versions: &[(PartitionId, u64)], behind: &BTreeMap<PartitionId, u64>) -> bool {
    versions.iter().any(|(partition, version)| behind.get(partition).is_some_and(|visible| visible < version))
}

/// Returns to COMMITTED the loads that became visible while the partitions in `behind` were in the recycle bin, so that
/// the loads are published to the recovered partitions too.
pub(super) fn reopen_for_recovered(state: &mut State, behind: &BTreeMap<PartitionId, u64>) {
    if behind.is_empty() {
        return;
    }
    let lacked = state.transactions.values().filter(
        |transaction| matches!(&transaction.state, TransactionState::Visible { versions, .. } if has_unpublished_version(versions, behind)),
    );
    let lacked: Vec<TransactionId> = lacked.map(|transaction| transaction.id).collect();
    for id in lacked {
        let Some(transaction) = state.transactions.get_mut(&id) else { continue };
        if let TransactionState::Visible { versions, rows, at_ms } = &transaction.state {
            transaction.state = TransactionState::Committed { versions: versions.clone(), rows: *rows, at_ms: *at_ms };
        }
    }
}

pub(super) fn known(state: &State, id: TransactionId) -> Result<&Transaction> {
    state.transactions.get(&id).ok_or_else(|| unknown(id))
}

pub(super) fn known_mut(state: &mut State, id: TransactionId) -> Result<&mut Transaction> {
    state.transactions.get_mut(&id).ok_or_else(|| unknown(id))
}

fn unknown(id: TransactionId) -> Error {
    Error::not_found(format!("transaction {id} does not exist"))
}

fn partition_mut(state: &mut State, db: DbId, table: TableId, id: PartitionId) -> Option<&mut Partition> {
    state.databases.get_mut(&db)?.tables.get_mut(&table)?.partitions.get_mut(&id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::error::ErrorKind;

    fn commit(transaction: TransactionId, partitions: Vec<PartitionId>) -> Command {
        Command::CommitTransaction {
            transaction,
            partitions,
            rows: 3,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 20,
        }
    }

    fn abort(transaction: TransactionId) -> Command {
        Command::AbortTransaction { transaction, reason: "gone".to_owned(), now_ms: 30 }
    }

    fn visible(transaction: TransactionId) -> Command {
        Command::MakeVisible { transaction, now_ms: 40 }
    }

    #[test]
    fn a_broker_load_needs_its_feature_version_and_is_kept_with_its_transaction() {
        let mut sample = Sample::new();
        let (transaction, job) = (sample.begin("l"), Box::new(BrokerLoadJob { files: 3, ..Default::default() }));
        let describe = Command::DescribeBrokerLoad { transaction, job: job.clone() };
        let older = State { rules: feature_version::STANDBY, ..sample.state.clone() };
        assert_eq!(feature_version::check(&older, &describe).unwrap_err().kind(), ErrorKind::NotSupported);
        sample.ok(&describe);
        sample.ok(&abort(transaction));
        assert_eq!(known(&sample.state, transaction).unwrap().broker_load, Some(job));
    }

    #[test]
    fn a_label_loads_once_unless_aborted() {
        let mut sample = Sample::new();
        let first = sample.begin("l");
        let again = sample.begin_command("l");
        let text = format!("Label [l] has already been used, relate to txn [{first}], status [PREPARE].");
        sample.refuses(&again, ErrorKind::AlreadyExists, &text);
        sample.ok(&abort(first));
        let second = sample.begin("l");
        sample.ok(&commit(second, vec![sample.partition("p1")]));
        sample.refuses(&again, ErrorKind::AlreadyExists, "COMMITTED");
        sample.ok(&visible(second));
        sample.refuses(&again, ErrorKind::AlreadyExists, "VISIBLE");
        sample.ok(&Command::PurgeTransactions { before_ms: 41 });
        sample.begin("l");
    }

    #[test]
    fn a_load_needs_an_existing_table_and_open_loads_are_limited() {
        let mut sample = Sample::new();
        let mut nowhere = sample.begin_command("l");
        if let Command::BeginTransaction { table, .. } = &mut nowhere {
            *table = TableId(1);
        }
        assert_eq!(sample.refused(&nowhere).number(), 1051);
        for n in 0..limits::MAX_OPEN_TRANSACTIONS {
            sample.begin(&format!("l{n}"));
        }
        let begin = sample.begin_command("more");
        sample.refuses(&begin, ErrorKind::Limit, "running txns");
    }

    #[test]
    fn versions_rise_by_one_and_become_visible_in_order() {
        let mut sample = Sample::new();
        let (p1, p2) = (sample.partition("p1"), sample.partition("p2"));
        let (a, b) = (sample.begin("a"), sample.begin("b"));
        assert_eq!(sample.ok(&commit(a, vec![p1, p2])), Outcome::Versions(vec![(p1, 2), (p2, 2)]));
        assert_eq!(sample.ok(&commit(b, vec![p1])), Outcome::Versions(vec![(p1, 3)]));
        // A repeated commit returns the same versions.
        assert_eq!(sample.ok(&commit(b, vec![p1])), Outcome::Versions(vec![(p1, 3)]));
        assert!(sample.state.transactions[&a].sequence < sample.state.transactions[&b].sequence);
        sample.refuses(&visible(b), ErrorKind::Conflict, "has to wait for version 2");
        sample.ok(&visible(a));
        sample.ok(&visible(a));
        sample.ok(&visible(b));
        let partition = &sample.table().partitions[&p1];
        assert_eq!((partition.visible_version, partition.committed_version, partition.visible_ms), (3, 3, 40));
        assert_eq!(sample.ok(&commit(b, vec![p1])), Outcome::Versions(vec![(p1, 3)]));
    }

    fn precommit(transaction: TransactionId, partitions: Vec<PartitionId>) -> Command {
        let tablets = vec![TabletId(7)];
        Command::PrecommitTransaction {
            transaction,
            partitions,
            rows: 5,
            tablets,
            missed: Vec::new(),
            now_ms: 15,
            deadline_ms: 99,
        }
    }

    #[test]
    fn a_precommitted_load_waits_for_its_commit() {
        let mut sample = Sample::new();
        let (p1, load) = (sample.partition("p1"), sample.begin("l"));
        let mut first = precommit(load, vec![p1]);
        if let Command::PrecommitTransaction { missed, .. } = &mut first {
            missed.push(BackendId(9));
        }
        sample.ok(&first);
        sample.ok(&precommit(load, vec![]));
        sample.refuses(&sample.begin_command("l"), ErrorKind::AlreadyExists, "status [PRECOMMITTED]");
        sample.refuses(&visible(load), ErrorKind::Conflict, "is PRECOMMITTED, not COMMITTED");
        sample.ok(&Command::PurgeTransactions { before_ms: u64::MAX });
        let kept = &sample.state.transactions[&load];
        assert_eq!((kept.deadline_ms, kept.precommitted_ms, kept.state.is_open()), (99, 15, true));
        assert_eq!(sample.table().partitions[&p1].committed_version, 1);
        // The commit uses the partitions recorded by the precommit, and ignores those in the commit command.
        assert_eq!(sample.ok(&commit(load, vec![])), Outcome::Versions(vec![(p1, 2)]));
        let done = &sample.state.transactions[&load];
        assert_eq!((&done.tablets[..], &done.missed[..]), (&[TabletId(7)][..], &[BackendId(9)][..]));
        assert!(matches!(done.state, TransactionState::Committed { rows: 5, .. }));
        sample.ok(&precommit(load, vec![p1]));
        let (gone, late) = (sample.begin("gone"), sample.begin("late"));
        sample.ok(&precommit(gone, vec![p1]));
        sample.ok(&abort(gone));
        sample.refuses(&precommit(gone, vec![p1]), ErrorKind::Conflict, "was aborted");
        sample.ok(&precommit(late, vec![p1]));
        let partitions = vec![(p1, sample.placement())];
        sample.ok(&Command::Truncate { db: sample.db, table: sample.table, partitions, now_ms: 9 });
        sample.refuses(&commit(late, vec![]), ErrorKind::Conflict, "load again");
    }

    #[test]
    fn a_delete_makes_versions_and_is_remembered() {
        let mut sample = Sample::new();
        let (p1, gone) = (sample.partition("p1"), sample.begin("delete"));
        let predicate = Predicate { conditions: Vec::new() };
        let delete = |seen| Command::CommitDelete {
            transaction: gone,
            partitions: vec![p1],
            predicate: predicate.clone(),
            seen: Some(seen),
            now_ms: 7,
        };
        sample.refuses(&delete((1, 0)), ErrorKind::Conflict, "columns of table 't' were changed meanwhile");
        let delete = delete((0, 0));
        assert_eq!(sample.ok(&delete), Outcome::Versions(vec![(p1, 2)]));
        assert_eq!(sample.ok(&delete), Outcome::Versions(vec![(p1, 2)]));
        assert_eq!(sample.state.transactions[&gone].delete, Some(predicate));
        assert!(sample.table().had_deletes);
    }

    #[test]
    fn entries_without_missed_backends_keep_the_old_encoding() {
        let (load, p1) = (TransactionId(7), PartitionId(3));
        for (name, command) in
            [("CommitTransaction", commit(load, vec![p1])), ("PrecommitTransaction", precommit(load, vec![p1]))]
        {
            let text = serde_json::to_string(&command).unwrap();
            assert!(text.contains(name) && !text.contains("missed"), "{text}");
            assert_eq!(serde_json::from_str::<Command>(&text).unwrap(), command);
        }
        let mut sample = Sample::new();
        let load = sample.begin("l");
        let text = serde_json::to_string(&sample.state.transactions[&load]).unwrap();
        assert!(!text.contains("missed"), "{text}");
        let read: Transaction = serde_json::from_str(&text).unwrap();
        assert_eq!(read, sample.state.transactions[&load]);
    }

    #[test]
    fn a_load_without_rows_is_visible_at_once() {
        let mut sample = Sample::new();
        let load = sample.begin("l");
        assert_eq!(sample.ok(&commit(load, Vec::new())), Outcome::Versions(Vec::new()));
        assert!(matches!(sample.state.transactions[&load].state, TransactionState::Visible { .. }));
    }

    #[test]
    fn a_commit_or_abort_is_final() {
        let mut sample = Sample::new();
        let p1 = sample.partition("p1");
        let (gone, done) = (sample.begin("gone"), sample.begin("done"));
        sample.refuses(&visible(gone), ErrorKind::Conflict, "is PREPARE, not COMMITTED");
        sample.ok(&abort(gone));
        sample.ok(&abort(gone));
        sample.refuses(&commit(gone, vec![p1]), ErrorKind::Conflict, "was aborted: gone");
        sample.ok(&commit(done, vec![p1]));
        sample.refuses(&abort(done), ErrorKind::Conflict, "is COMMITTED and stays");
        for command in [commit(TransactionId(1), vec![]), visible(TransactionId(1)), abort(TransactionId(1))] {
            sample.refuses(&command, ErrorKind::NotFound, "transaction 1 does not exist");
        }
        // Purging removes only ended transactions.
        let open = sample.begin("open");
        sample.ok(&Command::PurgeTransactions { before_ms: u64::MAX });
        assert_eq!(sample.state.transactions.keys().copied().collect::<Vec<_>>(), [done, open]);
    }

    #[test]
    fn a_load_into_what_was_replaced_or_dropped_is_refused() {
        let mut sample = Sample::new();
        let p1 = sample.partition("p1");
        let (late, early) = (sample.begin("late"), sample.begin("early"));
        sample.refuses(&commit(late, vec![p1, p1]), ErrorKind::Bug, "twice");
        sample.ok(&commit(early, vec![p1]));
        let partitions = vec![(p1, sample.placement())];
        sample.ok(&Command::Truncate { db: sample.db, table: sample.table, partitions, now_ms: 9 });
        sample.refuses(&commit(late, vec![p1]), ErrorKind::Conflict, "load again");
        // A load that committed earlier still becomes visible.
        sample.ok(&visible(early));
        sample.ok(&Command::DropTable { db: sample.db, table: sample.table });
        sample.refuses(&commit(late, vec![p1]), ErrorKind::Conflict, "was dropped during the load");
    }
}
