//! Passes each [`Extension`] and [`UndoChange`] to its subject.

use super::{
    account, archive, archive_copy, attachment, backup_log, cluster_recovery, copy, drill, evidence, global, job,
    journal, lost_tablets, mirror, recover, recycled_rows, restore, set_aside, successors,
};
use crate::catalog::history::retention_ms;
use crate::catalog::migration::FOR_MIGRATION;
use crate::catalog::schedule::Failure;
use crate::command::{Extension, LostChange, MigrationChange, Note, Outcome, UndoChange};
use crate::error::Result;
use crate::state::State;
use coffer_proto::ids::{JobId, TransactionId};

pub(super) fn change(state: &mut State, change: &Extension, now_ms: u64) -> Result<Outcome> {
    match change {
        Extension::CreateCopy(spec) => return copy::create(state, spec, now_ms).map(|job| Outcome::Created(job.0)),
        Extension::CopyProgress { job, progress } => copy::active(state, *job)?.progress = progress.clone(),
        Extension::EndCopy { job, end } => copy::end(state, *job, end, now_ms)?,
        Extension::CopiesRetained { schedule, target, gone, error, retry } => {
            let error = error.as_deref().map(|message| Failure::new(message, now_ms));
            copy::record_retention(state, schedule, target, gone, error, *retry);
        }
        Extension::CreateDrill { spec, drill } => {
            return drill::create(state, spec, drill, now_ms).map(|job| Outcome::Created(job.0));
        }
        Extension::DrillProgress { job, drill } => drill::record_progress(state, *job, drill, now_ms)?,
        Extension::SetGlobalVariable { name, value } => {
            state.resilience.global_variables.insert(name.clone(), value.clone());
        }
        Extension::RecoverCluster { restore, takeovers, predecessors } => {
            global::restore(state, restore, now_ms)?;
            cluster_recovery::take_over(state, takeovers, predecessors);
        }
        Extension::ArchiveCopy { schedule, target, db, step } => {
            archive_copy::step(state, schedule, target, *db, step, now_ms)
        }
        Extension::Note(Note::MetadataExported) => state.resilience.exported_ms = Some(now_ms),
        Extension::Note(Note::Condition { transaction, text }) => {
            if is_journaled(state, *transaction) {
                state.history.conditions.insert(*transaction, text.clone());
            }
        }
        Extension::Note(Note::Deleted { transaction, rows }) => {
            if is_journaled(state, *transaction) {
                state.history.deleted.insert(*transaction, *rows);
            }
        }
        Extension::SetAccountVariable { account, name, value } => {
            account::set_variable(state, account, name, value.as_deref())?;
        }
        Extension::Evidence(change) => evidence::change(state, change, now_ms),
        Extension::Log(change) => backup_log::change(state, change, now_ms),
        Extension::SetAside(change) => set_aside::change(state, change)?,
        Extension::Migration(change) => return migration(state, change),
        Extension::Lost(change) => return lost(state, change, now_ms),
        Extension::Job { job, change } => return successors::change(state, *job, change, now_ms),
    }
    Ok(Outcome::Done)
}

/// Whether the transaction is open, and its table has a history.
fn is_journaled(state: &State, id: TransactionId) -> bool {
    let load = state.transactions.get(&id).filter(|load| load.state.is_open());
    let table = load.and_then(|load| state.table_by_id(load.db, load.table));
    table.is_some_and(|(database, table)| retention_ms(database, table) > 0)
}

fn migration(state: &mut State, change: &MigrationChange) -> Result<Outcome> {
    let outcome = match change {
        MigrationChange::Backup(new) => job::create_backup(state, new)?,
        MigrationChange::Pass { restore: new, pass } => {
            mirror::check(state, new.db, pass).and_then(|()| restore::create(state, new))?
        }
        MigrationChange::Compared { db, partitions } => {
            mirror::record_comparisons(state, *db, partitions);
            Outcome::Done
        }
    };
    let Outcome::Created(id) = outcome else { return Ok(outcome) };
    if let MigrationChange::Pass { pass, .. } = change {
        state.resilience.migrations.passes.insert(JobId(id), pass.clone());
    } else if let Some(job) = state.backups.get_mut(&JobId(id)) {
        job.db_properties.insert(FOR_MIGRATION.to_owned(), state.recovery.epoch().to_string());
    }
    Ok(outcome)
}

fn lost(state: &mut State, change: &LostChange, now_ms: u64) -> Result<Outcome> {
    match change {
        LostChange::Found { db, tablets } => lost_tablets::found(state, *db, tablets),
        LostChange::Restore { restore: new, rebuilds } => {
            let rebuilds = lost_tablets::bring_up_to_date(state, new.db, rebuilds);
            lost_tablets::check(state, new.db, &rebuilds)?;
            let outcome = restore::create(state, new)?;
            if let Outcome::Created(job) = outcome {
                lost_tablets::begin(state, JobId(job), rebuilds);
            }
            return Ok(outcome);
        }
        LostChange::SetAside { backend, tablets } => lost_tablets::set_aside(state, *backend, tablets, now_ms),
    }
    Ok(Outcome::Done)
}

pub(super) fn undo(state: &mut State, change: &UndoChange) -> Result<Outcome> {
    match change {
        UndoChange::Truncate { db, table, partitions, now_ms } => {
            recycled_rows::truncate(state, *db, *table, partitions, *now_ms)?;
        }
        UndoChange::SwapPartition { db, table, partition, now_ms } => {
            recover::swap_partition(state, *db, *table, *partition, *now_ms)?;
        }
        UndoChange::CommitOverwrite(rewrite) => return recycled_rows::commit_overwrite(state, rewrite),
        // `journal::observe` does the work.
        UndoChange::Expire => {}
        UndoChange::ClockStepped(step) => journal::clock_stepped(state, *step),
        UndoChange::GiveWay { tables, is_urgent, now_ms } => journal::give_way(state, tables, *is_urgent, *now_ms),
        UndoChange::Archive { db, schedule, step, now_ms } => {
            return archive::step(state, *db, schedule, step, *now_ms);
        }
        UndoChange::Attach { database, attachment } => return attachment::attach(state, database, attachment),
        UndoChange::Detached { db } => state.attachments.retain(|id, _| id != db || state.databases.contains_key(id)),
    }
    Ok(Outcome::Done)
}
