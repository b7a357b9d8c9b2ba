//! The only function that changes the state: `apply(state, command) -> outcome`. It is pure (no clock, I/O or
//! randomness), so all frontends that apply the same log have the same state.
//!
//! Each command is fully validated before any change, so a rejected command leaves the state untouched, apart from
//! the clock reading in its stamp.

mod account;
mod archive;
mod archive_copy;
mod attachment;
mod backup_history;
mod backup_log;
mod catalog;
mod cluster;
mod cluster_recovery;
mod columns;
mod copy;
mod decommission;
mod drill;
mod drill_outcome;
mod drill_rotation;
mod evidence;
mod extension;
mod extra_runs;
#[cfg(test)]
mod fixtures;
mod frontends;
mod global;
mod job;
mod job_condition;
mod journal;
mod leftovers;
mod legacy;
mod lost_tablets;
mod mirror;
mod notification;
mod partition;
mod policy;
mod recover;
mod recovery;
mod recycle_bin;
mod recycled_rows;
mod repository;
mod restore;
mod schedule;
mod schedule_move;
mod set_aside;
mod slow_pass;
mod standby;
mod successor_timeout;
mod successors;
mod table_origins;
mod transaction;
mod verify;
mod view;
mod write;
mod write_guard;

use crate::catalog::history::Author;
use crate::catalog::job::{BackupState, RestoreState};
use crate::command::{Command, Counts, Outcome, RestoreStep};
use crate::definition::Definition;
use crate::error::Result;
use crate::feature_version;
use crate::state::State;
use coffer_proto::ids::JobId;
use transaction::LoadTargets;

pub use journal::needs_stamp;
pub use recovery::begin_epoch;

pub fn apply(state: &mut State, command: &Command) -> Outcome {
    let outcome = journal::observe(state, command, None, change).unwrap_or_else(Outcome::from);
    set_aside::after_command(state);
    state.reindex_transactions();
    outcome
}

/// Apply a command at most once per request id; a duplicate gets the recorded outcome.
fn once(state: &mut State, request: &str, now_ms: u64, command: &Command) -> Outcome {
    if let Some(known) = state.requests.answer(request) {
        return known.clone();
    }
    let outcome = match command {
        Command::Once { .. } => Outcome::from(crate::error::Error::bug("a request inside a request")),
        command => apply(state, command),
    };
    state.requests.remember(request, now_ms, outcome.clone());
    outcome
}

fn change(state: &mut State, command: &Command) -> Result<Outcome> {
    write_guard::check(state, command)?;
    match command {
        Command::Bootstrap { cluster_id } => cluster::bootstrap(state, cluster_id),
        Command::UseRules { rules } => Ok(use_rules(state, *rules)),
        Command::Settle(settlement) => recovery::settle(state, settlement),
        Command::CreateDatabase { name } => catalog::create_database(state, name),
        Command::DropDatabase { db } => catalog::drop_database(state, *db),
        Command::CreateTable(new) => catalog::create_table(state, new),
        Command::DropTable { db, table } => catalog::drop_table(state, *db, *table),
        Command::Truncate { db, table, partitions, now_ms } => {
            catalog::truncate(state, *db, *table, partitions, *now_ms)
        }
        Command::SetProperties { db, table, properties } => catalog::set_properties(state, *db, *table, properties),
        Command::AddBackends { addresses, now_ms } => cluster::add_backends(state, addresses, *now_ms),
        Command::DropBackends { backends } => cluster::drop_backends(state, backends),
        Command::Drain(change) => decommission::change(state, change),
        Command::AddBrokers { name, addresses } => cluster::add_brokers(state, name, addresses),
        Command::DropBrokers { name, addresses } => {
            cluster::drop_brokers(state, name, addresses).inspect(|_| repository::forget_limits(state, name))
        }
        Command::AdoptFrontend { id, host, port, now_ms } => frontends::adopt(state, *id, host, *port, *now_ms),
        Command::AddFrontends { addresses, observer, now_ms } => frontends::add(state, addresses, *observer, *now_ms),
        Command::JoinFrontend { id, token } => frontends::join(state, *id, token),
        Command::DropFrontends { ids } => frontends::drop(state, ids),
        Command::Once { request, now_ms, command } => Ok(once(state, request, *now_ms, command)),
        Command::CreateRepository(new) => cluster::create_repository(state, new),
        Command::AlterRepository(change) => repository::alter(state, change),
        Command::AlterBrokers { name, addresses, limits } => repository::alter_brokers(state, name, addresses, *limits),
        Command::DropRepository { repository, leave } => cluster::drop_repository(state, *repository, *leave),
        Command::Account(change) => account::change(state, change),
        Command::SetUser { name, user } => cluster::set_user(state, name, user),
        Command::BeginTransaction { label, db, table, now_ms, deadline_ms } => {
            transaction::begin(state, label, *db, *table, *now_ms, *deadline_ms)
        }
        Command::CommitTransaction { transaction, partitions, rows, tablets, missed, now_ms } => {
            transaction::commit(state, *transaction, LoadTargets { partitions, tablets, missed }, *rows, *now_ms)
        }
        Command::PrecommitTransaction { transaction, partitions, rows, tablets, missed, now_ms, deadline_ms } => {
            let targets = LoadTargets { partitions, tablets, missed };
            transaction::precommit(state, *transaction, targets, *rows, *now_ms, *deadline_ms)
        }
        Command::CommitDelete { transaction, partitions, predicate, seen, now_ms } => {
            transaction::commit_delete(state, *transaction, partitions, predicate, *seen, *now_ms)
        }
        Command::Write(step) => write::change(state, step),
        Command::MakeVisible { transaction, now_ms } => transaction::make_visible(state, *transaction, *now_ms),
        Command::AbortTransaction { transaction, reason, now_ms } => {
            transaction::abort(state, *transaction, reason, *now_ms)
        }
        Command::DescribeBrokerLoad { transaction, job } => transaction::describe_broker_load(state, *transaction, job),
        Command::PurgeTransactions { before_ms } => transaction::purge(state, *before_ms),
        Command::CreateBackup(new) => job::create_backup(state, new),
        Command::AdvanceBackup { job, from, to, counts, now_ms, passed_over } => {
            let step = BackupStep { from, to, counts: *counts, passed_over };
            advance_backup(state, *job, &step, *now_ms)
        }
        Command::UploadDone { job, part, manifest } => job::upload_done(state, *job, *part, manifest),
        Command::CreateRestore(new) => restore::create(state, new),
        Command::AdvanceRestore { job, from, to, now_ms } => advance_restore(state, *job, from, *to, *now_ms),
        Command::DownloadDone { job, parts, bytes } => restore::download_done(state, *job, parts, bytes),
        Command::DownloadAgain { job, done } => restore::download_again(state, *job, done),
        Command::MoveReplicas { job, from, to } => restore::move_replicas(state, *job, *from, to),
        Command::JobTime { job, used_ms } => job::record_used_time(state, *job, *used_ms),
        Command::CancelJob { job, error, now_ms } => cancel_job(state, *job, error, *now_ms),
        Command::JobCondition { job, change } => job_condition::change(state, *job, change),
        Command::JobCleaned { job } => job::cleaned(state, *job),
        Command::PlanSweep { job, sweep } => job::plan_sweep(state, *job, *sweep),
        Command::Sweep { job } => job::sweep(state, *job),
        Command::Schedule { id, change, now_ms } => schedule::change(state, id, change, *now_ms),
        Command::Verify { change, now_ms } => verify::change(state, change, *now_ms),
        Command::RestoreGlobal { restore, now_ms } => global::restore(state, restore, *now_ms),
        Command::Notification(change) => notification::change(state, change),
        Command::Define(definition) => define(state, definition),
        Command::Undo(change) => extension::undo(state, change),
        Command::Resilience { change, now_ms } => extension::change(state, change, *now_ms),
        Command::Stamped { now_ms, author, command } => stamped(state, command, author, *now_ms),
        Command::Group(commands) => Ok(Outcome::Group(commands.iter().map(|command| apply(state, command)).collect())),
    }
}

fn stamped(state: &mut State, command: &Command, author: &Author, now_ms: u64) -> Result<Outcome> {
    let before = policy::Before::of(state, command);
    let outcome = journal::observe(state, command, Some((now_ms, author)), change)?;
    if let (Some(_), Outcome::Created(job)) = (command.new_restore(), &outcome) {
        backup_log::restore_created(state, JobId(*job), &author.user);
    }
    before.into_iter().for_each(|before| before.log(state, command, &author.user, now_ms));
    Ok(outcome)
}

fn use_rules(state: &mut State, rules: u32) -> Outcome {
    if (state.rules + 1..=rules).contains(&feature_version::RECOVERY) {
        schedule::open_ledgers(state);
    }
    let copies_archives = (state.rules + 1..=rules).contains(&feature_version::LOSSES);
    state.rules = state.rules.max(rules);
    if copies_archives {
        state.schedules.clone().keys().for_each(|schedule| archive_copy::want_existing(state, schedule));
    }
    Outcome::Done
}

fn cancel_job(state: &mut State, job: JobId, error: &crate::catalog::job::JobError, now_ms: u64) -> Result<Outcome> {
    if state.restores.get(&job).is_none_or(|restore| restore.state != RestoreState::Committing) {
        leftovers::before_cancel(state, job, Some(error), now_ms);
    }
    let outcome = job::cancel(state, job, error, now_ms)?;
    job_condition::after_step(state, job);
    notification::after_job_step(state, job);
    backup_log::after_job_step(state, job);
    schedule::record_outcome(state, job);
    verify::record_outcome(state, job);
    Ok(outcome)
}

/// The fields of [`Command::AdvanceBackup`].
struct BackupStep<'a> {
    from: &'a str,
    to: &'a BackupState,
    counts: Option<Counts>,
    passed_over: &'a [String],
}

fn advance_backup(state: &mut State, job: JobId, step: &BackupStep<'_>, now_ms: u64) -> Result<Outcome> {
    job_condition::check_may_advance(state, job)?;
    let now_ms = state.history.clock.limit(now_ms);
    let outcome = job::advance_backup(state, job, step.from, step.to, step.counts, now_ms)?;
    if step.from != step.to.name() {
        job_condition::after_step(state, job);
    }
    if *step.to == BackupState::Finished {
        leftovers::discard_covered(state, job);
    }
    backup_history::after_step(state, job);
    archive::after_backup_step(state, job);
    job::warn_backup(state, job, step.passed_over);
    step.counts.iter().for_each(|counts| schedule::record_rows(state, job, counts));
    schedule::record_outcome(state, job);
    notification::after_job_step(state, job);
    backup_log::after_job_step(state, job);
    Ok(outcome)
}

fn advance_restore(state: &mut State, job: JobId, from: &str, to: RestoreStep, now_ms: u64) -> Result<Outcome> {
    job_condition::check_may_advance(state, job)?;
    let outcome = restore::advance(state, job, from, to, now_ms)?;
    job_condition::after_step(state, job);
    notification::after_job_step(state, job);
    backup_log::after_job_step(state, job);
    if to == RestoreStep::Finished {
        leftovers::discard_covered(state, job);
    }
    if to == RestoreStep::Committing && !state.resilience.lost.rebuilds.contains_key(&job) {
        standby::after_switch(state, job, now_ms);
    }
    Ok(outcome)
}

fn define(state: &mut State, definition: &Definition) -> Result<Outcome> {
    match definition {
        Definition::AddPartitions { db, table, partitions, now_ms } => {
            partition::add(state, *db, *table, partitions, *now_ms)
        }
        Definition::DropPartition { db, table, partition, recycle_ms } => {
            partition::drop(state, *db, *table, *partition, *recycle_ms)
        }
        Definition::RenameTable { db, table, name } => partition::rename_table(state, *db, *table, name),
        Definition::SetReplicas { db, table, partitions, replication_num } => {
            partition::set_replicas(state, *db, *table, partitions, *replication_num)
        }
        Definition::RenamePartition { db, table, partition, name } => {
            partition::rename(state, *db, *table, *partition, name)
        }
        Definition::RenameDatabase { db, name, views } => partition::rename_database(state, *db, name, views.as_ref()),
        Definition::CreateDatabase { name, properties } => {
            let outcome = catalog::create_database(state, name)?;
            if let Outcome::Created(id) = outcome {
                catalog::set_database(state, coffer_proto::ids::DbId(id), properties)?;
            }
            Ok(outcome)
        }
        Definition::SetDatabase { db, properties } => standby::set_properties(state, *db, properties),
        Definition::AlterDatabaseIf { db, expected, change } => standby::alter_if(state, *db, expected, change),
        Definition::ChangeTable(change) => columns::change(state, change),
        Definition::ReplaceTable { db, table, with, swap, now_ms } => {
            columns::replace(state, *db, *table, *with, *swap, *now_ms)
        }
        Definition::RecycleTable { db, table, now_ms } => recycle_bin::recycle_table(state, *db, *table, *now_ms),
        Definition::RecycleDatabase { db, now_ms } => recycle_bin::recycle_database(state, *db, *now_ms),
        Definition::Recover { entry, name, now_ms, views } => {
            recover::recover(state, *entry, name.as_deref(), views.as_ref(), *now_ms)
        }
        Definition::Erase { entries, upto_ms } => recycle_bin::erase(state, entries, *upto_ms),
        Definition::CreateView(new) => view::create(state, new),
        Definition::DropView { db, view, recycle_ms } => view::drop(state, *db, *view, *recycle_ms),
    }
}
