//! One retention pass over one repository of a schedule: plan, expire, prune and record the result. Safe to interrupt and
//! repeat.

use super::evidence::Evidence;
use super::plan::Plan;
use super::promise::lingering;
use super::series::Candidate;
use crate::context::Context;
use crate::damage;
use crate::log::Deletion;
use crate::repository::removal;
use crate::schedule::destination::{Destination, Report, Role};
use crate::schedule::ownership;
use coffer_fe_cluster::repositories::{numbered, within_more};
use coffer_fe_meta::catalog::backup_log::{Entry, kind};
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::state::State;
use coffer_repo::Repository;
use coffer_stdx::error::Reason;
use coffer_stdx::time::now_ms;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use std::time::Duration;

/// Added to the repository timeout for expiring one batch of snapshots.
const EXPIRE_TIMEOUT: Duration = Duration::from_secs(300);
/// Added for each snapshot of the batch, since on full storage each may need a complete drop.
const TIMEOUT_PER_EXPIRY: Duration = Duration::from_secs(10);
/// Snapshots that are expired together.
const EXPIRE_BATCH: usize = 256;
/// Expiries whose results are logged at once.
const LOGGED_AT_ONCE: usize = 16;

impl Report {
    fn add(&mut self, error: &Error) {
        let in_use = error.kind() == ErrorKind::Conflict;
        self.retry |= in_use || error.kind().is_transient() || error.kind() == ErrorKind::NoSpace;
        if !in_use && self.error.is_none() {
            self.error = Some(error.to_string());
        }
    }
}

/// Runs the pending retention of the schedule with this id. Returns false if it must be repeated.
pub(crate) async fn run(context: &Context, id: &String, role: Role) -> Result<bool> {
    let state = context.meta.view(State::clone);
    let Some(destination) = Destination::find(&state, id, role) else { return Ok(true) };
    let (schedule, mut report) = (destination.schedule, Report::default());
    if destination.has_passes()
        && let Err(error) = pass(context, destination, &mut report).boxed().await
    {
        report.add(&error);
    }
    if let Some(error) = &report.error {
        tracing::warn!(schedule = %schedule.spec.name, ?role, retry = report.retry, %error, "retention failed");
    }
    // A pass under an old policy must leave retention due, also if the change is applied just before its report.
    let is_outdated = || context.meta.view(|state| state.schedules.contains_key(id) && !is_current(state, schedule));
    loop {
        report.retry |= is_outdated();
        context.meta.propose(destination.record_pass(&report, now_ms())).await?;
        if report.retry || !is_outdated() {
            return Ok(!report.retry);
        }
    }
}

async fn pass(context: &Context, destination: Destination<'_>, report: &mut Report) -> Result<()> {
    let (record, begun_ms) = (destination.repository()?, now_ms());
    let registration = context.state_of(record.id).register_expiry(&destination.schedule.id);
    let newest = destination.newest().into_iter().map(|(_, backup)| &backup.label).collect();
    damage::recheck_packs(context, record, &newest).boxed().await?;
    let evidence = Evidence::list(context, destination).await?;
    let plans = evidence.plans(context, destination.newest()).await?;
    plans.iter().flat_map(|plan| &plan.problem).for_each(|problem| report.add(problem));
    damage::remember(context, record.id, evidence.damage()).await?;
    for marks in evidence.marks.get().into_iter().flatten() {
        marks.remember(context).await?;
    }
    // After a problem, such as a missing newest snapshot, the listing may be incomplete.
    let change = ownership::ledger_change(destination, &evidence.listed).filter(|_| report.error.is_none());
    if let Some(command) = change.and_then(|change| destination.record_listing(change, report, now_ms())) {
        context.meta.view(|state| check_current(state, destination.schedule))?;
        context.meta.propose(command).await?;
    }
    evidence.refusal.get().into_iter().for_each(|refusal| report.add(refusal));
    for (one, decision) in plans.iter().flat_map(|plan| &plan.decisions) {
        tracing::debug!(schedule = %destination.schedule.spec.name, role = ?destination.role, snapshot = %one.id, ?decision, "retention planned");
    }
    let expiring = Vec::from_iter(plans.iter().flat_map(Plan::expiring));
    for batch in expiring.chunks(EXPIRE_BATCH) {
        expire(context, destination, &evidence.open, batch, report).await?;
    }
    let lingering = lingering(&plans);
    drop((registration, evidence, plans));
    // No lease keeps the packs that the next copy job continues from. Its end is followed by another pass.
    let last_copy = destination.copies.and_then(|copies| destination.state.job_summary(copies.job?)?.error);
    if last_copy.is_some_and(|error| error.kind == ErrorKind::Timeout.name()) {
        return Ok(());
    }
    // Prune even if nothing expired now: an earlier pass may have stopped before its prune.
    match removal::prune_with(context, record, false, Some(removal::Pass { begun_ms, lingering }))
        .await?
        .problems
        .first()
    {
        Some(problem) => Err(Error::corrupt(format!(
            "{problem}. EXPLAIN PRUNE REPOSITORY {0} shows what is kept, and VERIFY REPOSITORY {0} finds missing or damaged objects",
            record.name
        ))),
        None => Ok(()),
    }
}

/// Deletes the snapshots and logs that. One that is held or in use by now is refused. Fails only in an outage, or if the
/// schedule has changed.
async fn expire(
    context: &Context,
    destination: Destination<'_>,
    open: &Repository,
    batch: &[&Candidate],
    report: &mut Report,
) -> Result<()> {
    let (schedule, record) = (destination.schedule, destination.repository()?);
    check_unchanged(context, schedule).await?;
    let (mut ids, mut beginning) = (Vec::new(), Vec::new());
    for one in batch {
        let mut entry = Entry::new(kind::EXPIRE, &record.name);
        (entry.label, entry.database, entry.schedule) =
            (one.id.label().to_owned(), one.database.clone(), schedule.spec.name.clone());
        beginning.push(Deletion::begin(context, record.id, entry));
        ids.push(one.id.clone());
    }
    let begun = join_all(beginning).await;
    let expiring = async {
        // Logging may have taken long because this frontend no longer leads.
        check_unchanged(context, schedule).await?;
        removal::expire(context, record, open, &ids, |state| check_current(state, schedule)).await
    };
    let more = EXPIRE_TIMEOUT + TIMEOUT_PER_EXPIRY * ids.len() as u32;
    let outcomes = within_more("the repository", more, expiring.boxed()).await;
    let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); ids.len()]);
    let mut ends = Vec::new();
    for ((begun, id), outcome) in begun.into_iter().zip(&ids).zip(&outcomes) {
        ends.push(begun.end(context, open, id, outcome.as_ref().err()).boxed());
    }
    stream::iter(ends).buffer_unordered(LOGGED_AT_ONCE).boxed().count().await;
    let mut outage = None;
    for (id, outcome) in ids.iter().zip(outcomes) {
        match outcome.map_err(numbered) {
            Ok(()) => tracing::info!(schedule = %schedule.spec.name, snapshot = %id, "snapshot expired"),
            // The lock may last for weeks, so this waits for the next pass instead of repeating this one.
            Err(error) if error.reason() == Some(Reason::ObjectLocked) => {
                tracing::info!(schedule = %schedule.spec.name, snapshot = %id, %error, "snapshot stays");
            }
            Err(error) if error.kind().is_transient() => outage = Some(error),
            Err(error) => report.add(&error),
        }
    }
    outage.map_or(Ok(()), Err)
}

/// Fails if the schedule was dropped, moved or given other properties, even under a newer leader.
async fn check_unchanged(context: &Context, schedule: &Schedule) -> Result<()> {
    context.meta.barrier().await?;
    context.meta.view(|state| check_current(state, schedule))
}

fn check_current(state: &State, schedule: &Schedule) -> Result<()> {
    if is_current(state, schedule) {
        Ok(())
    } else {
        Err(Error::conflict("the backup schedule changed during retention"))
    }
}

fn is_current(state: &State, schedule: &Schedule) -> bool {
    state.schedules.get(&schedule.id).is_some_and(|current| {
        (current.spec.repository, &current.spec.properties) == (schedule.spec.repository, &schedule.spec.properties)
    })
}
