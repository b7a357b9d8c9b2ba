//! `"wait" = "true"`: follows a statement's jobs in this frontend's copy of the metadata, which outlasts any leader.
//!
//! Waiting changes nothing, so a client may leave at any time.

mod jobs;
mod run;

use crate::exec::{Answer, RowSet};
use coffer_fe_meta::command::Outcome;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_WARNINGS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::{Meta, Request};
use coffer_fe_sql::ast::{ResilienceStatement, ScheduleStatement, Statement};
use coffer_proto::ids::JobId;
use jobs::{Tally, outcome};
use run::Run;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const POLL: Duration = Duration::from_millis(100);
/// How often this frontend makes sure that it still hears from a leader.
const BARRIER_INTERVAL: Duration = Duration::from_secs(10);

pub(super) enum Work {
    Job,
    /// RESTORE ALL DATABASES, with the restores that had ended before it.
    Recovery(BTreeSet<JobId>),
    Run(Run),
}

impl Work {
    pub(super) fn before(state: &State, statement: &Statement) -> Work {
        match statement {
            Statement::Schedule(ScheduleStatement::Run { name }) => Work::Run(Run::before(state, name)),
            Statement::Resilience(ResilienceStatement::RestoreAll(_)) => {
                Work::Recovery(state.restores.values().filter(|job| job.state.is_over()).map(|job| job.id).collect())
            }
            _ => Work::Job,
        }
    }

    /// `accepted` is the leader's answer to `request`.
    pub(super) async fn wait(
        self,
        meta: &Meta,
        request: &str,
        begun: Instant,
        accepted: Answer,
        warnings: &mut Vec<String>,
    ) -> Result<RowSet> {
        catch_up(meta).await?;
        let (mut tally, mut set) =
            (Tally::default(), RowSet::new(["JobId", "State", "Snapshot", "Seconds", "Message"]));
        let (id, label, summary) = match (self, accepted) {
            (Work::Recovery(earlier), Answer::Rows(plan)) => return recovery(meta, &earlier, plan, warnings).await,
            (Work::Run(mut run), _) => {
                meta.view(|state| run.queued(state));
                let (label, summary) = poll(meta, |state| run.check(state, &mut tally)).await??;
                (None, label, summary)
            }
            (Work::Job, Answer::Done(done)) => {
                let Some(Outcome::Created(id)) = meta.view(|state| Request::new(request).answer(state)) else {
                    return Err(Error::bug(
                        "Cannot wait, because the statement's job is unknown. See SHOW PROC \"/jobs/list\"",
                    ));
                };
                let ended = poll(meta, |state| outcome(state, JobId(id))).await??;
                tally.warnings.extend(done.warnings.into_iter().chain(ended.warnings));
                (
                    Some(id.to_string()),
                    ended.label,
                    ended.summary.unwrap_or(done.info.replacen("Restoring", "Restored", 1)),
                )
            }
            _ => return Err(Error::bug("a statement that starts jobs returned an unexpected result")),
        };
        let message = [summary].into_iter().chain(tally.first_warnings()).filter(|text| !text.is_empty());
        let cells =
            ["FINISHED".to_owned(), label, begun.elapsed().as_secs().to_string(), Vec::from_iter(message).join(". ")];
        set.rows.push([id].into_iter().chain(cells.map(Some)).collect());
        warnings.extend(tally.warnings.into_iter().take(MAX_WARNINGS));
        Ok(set)
    }
}

/// Waits for the restores that `plan` lists. Their rows stay, because they give the time from which loads must be replayed.
/// The result omits the rows with an empty `Detail`, and ends with a row that says how many databases were restored.
async fn recovery(
    meta: &Meta,
    earlier: &BTreeSet<JobId>,
    mut plan: RowSet,
    warnings: &mut Vec<String>,
) -> Result<RowSet> {
    let (mut open, mut tally, state) = (Vec::new(), Tally::default(), meta.view(State::clone));
    plan.rows.retain(|row| {
        let [action, kind, name, detail] =
            [0, 1, 2, 3].map(|at| row.get(at).and_then(Option::as_deref).unwrap_or_default());
        // After a fail-over, the repeated statement keeps the databases that its first attempt has begun to restore.
        if kind == "DATABASE" && matches!(action, "RESTORE" | "KEEP") {
            match state.restores.values().rfind(|job| job.db_name == name && !earlier.contains(&job.id)) {
                Some(job) => open.push((name.to_owned(), job.id)),
                None if action == "KEEP" => return true,
                None => tally.fail(name, "it was dropped meanwhile"),
            }
            return action == "RESTORE";
        }
        if !detail.is_empty() && warnings.len() < MAX_WARNINGS {
            warnings.push(format!("{action} {kind} {name}: {detail}"));
        }
        !detail.is_empty()
    });
    drop(state);
    let check = |state: &State| {
        open.retain_mut(|(name, job)| {
            if let Some(db) = state.job_summary(*job).filter(|job| job.is_continued).map(|job| job.database) {
                let mut later = state.restores.range(*job..).skip(1);
                *job = later.find(|(_, next)| Some(next.db) == db.map(|(db, _)| db)).map_or(*job, |(id, _)| *id);
                return true;
            }
            outcome(state, *job).map(|ended| tally.add(name, ended)).is_none()
        });
        open.is_empty().then_some(())
    };
    poll(meta, check).await?;
    tally.check("restored", "Remove the cause and repeat the statement; SHOW WARNINGS has its other results")?;
    plan.push(["FINISHED", "CLUSTER", "", &format!("{} database(s) restored", tally.labels.len())]);
    Ok(plan)
}

async fn catch_up(meta: &Meta) -> Result<()> {
    meta.barrier().await.map_err(|error| {
        Error::unavailable(format!(
            "Stopped waiting: {error}. The work was started and continues; follow it in information_schema.backup_jobs"
        ))
    })
}

async fn poll<T>(meta: &Meta, mut check: impl FnMut(&State) -> Option<T>) -> Result<T> {
    let mut heard = Instant::now();
    loop {
        if let Some(result) = meta.view(&mut check) {
            return Ok(result);
        }
        tokio::time::sleep(POLL).await;
        if heard.elapsed() >= BARRIER_INTERVAL {
            catch_up(meta).await?;
            heard = Instant::now();
        }
    }
}
