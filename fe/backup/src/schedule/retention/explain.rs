//! EXPLAIN BACKUP SCHEDULE: makes the plans of a retention pass over each repository, and deletes nothing.

use super::evidence::Evidence;
use super::plan::{Decision, Plan, Reason};
use super::promise::lingering;
use crate::context::Context;
use crate::repository::points::READ_TIMEOUT;
use crate::repository::prune_advice::{Advice, promise_ms};
use crate::schedule::destination::{Destination, Role};
use crate::schedule::ownership::Members;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_cluster::segments;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::archive::CompactHead;
use coffer_repo::points::AgedSegment;
use coffer_repo::{Listed, SegmentExpiry};
use coffer_stdx::Result;
use coffer_stdx::error::Context as _;
use coffer_stdx::time::now_ms;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Archives whose last records are read at once.
const PARALLEL: usize = 16;

/// What retention does with one snapshot, or with one range of the archive.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Explained {
    pub repository: String,
    /// The database's name at that time. Empty for a global or unreadable snapshot.
    pub database: String,
    /// The label of the snapshot, or of the run with which the range begins.
    pub label: String,
    /// `None` for an incomplete or unreadable snapshot.
    pub start_ms: Option<u64>,
    /// `None` for a snapshot.
    pub end_ms: Option<u64>,
    pub expires: bool,
    pub reason: String,
}

/// The rows for the schedule with this id. `state` may have a policy that is not in force.
pub(crate) async fn explain(context: &Context, state: &State, id: &String) -> Result<Vec<Explained>> {
    let mut all = Vec::new();
    for role in [Role::First, Role::Copy] {
        let Some(destination) = Destination::find(state, id, role) else { continue };
        let name = &destination.repository()?.name;
        let rows = in_repository(context, destination).boxed().await;
        let mut rows = rows.context(|| format!("explain the retention of repository {name}"))?;
        rows.sort_by_cached_key(|row| (row.database.clone(), row.start_ms, row.end_ms));
        all.extend(rows.into_iter().map(|row| Explained { repository: name.clone(), ..row }));
    }
    Ok(all)
}

async fn in_repository(context: &Context, destination: Destination<'_>) -> Result<Vec<Explained>> {
    let evidence = Evidence::list(context, destination).await?;
    let plans = evidence.plans(context, destination.newest_of_all()).await?;
    // A real pass would try again, so "kept" would be the wrong answer.
    if let Some(outage) = plans.iter().flat_map(|plan| &plan.problem).find(|problem| problem.kind().is_transient()) {
        return Err(outage.clone());
    }
    // Another schedule's name may begin with this one's.
    let is_own = |one: &&Listed| {
        let name = &destination.schedule.spec.name;
        one.summary.as_ref().is_none_or(|summary| summary.schedule.as_ref().is_some_and(|tag| tag.name == *name))
    };
    let listed = Vec::from_iter(evidence.listed.iter().filter(is_own));
    let mut rows = snapshot_rows(destination, &evidence, &listed, &plans);
    let ranges = range_rows(context, destination, &evidence, &listed, &plans).boxed();
    rows.extend(within_more("the repository", READ_TIMEOUT, ranges).await?);
    Ok(rows)
}

fn snapshot_rows(
    destination: Destination<'_>,
    evidence: &Evidence<'_>,
    listed: &[&Listed],
    plans: &[Plan],
) -> Vec<Explained> {
    let planned = BTreeMap::from_iter(plans.iter().flat_map(|plan| &plan.decisions).map(|pair| (&pair.0.id, pair)));
    let members =
        Vec::from_iter(destination.in_same_repository().into_iter().map(|one| Members::of(one, &evidence.listed)));
    let losses = super::reasons(destination.state);
    let row = |one: &&Listed| {
        let row = Explained { label: one.entry.label.clone(), ..Explained::default() };
        let Some(summary) = &one.summary else {
            return Explained { reason: "it is incomplete or unreadable; see SHOW SNAPSHOT".to_owned(), ..row };
        };
        let (expires, reason) = match planned.get(&summary.id) {
            Some((one, Decision::Expire)) => (true, format!("no {} rule selects it", one.role.rule_prefix())),
            Some((_, Decision::Keep(Reason::BeforeLoss))) if losses.contains_key(&row.label) => {
                (false, losses[&row.label].clone())
            }
            Some((one, Decision::Keep(reason))) => (false, describe(reason, one.role)),
            None if members.iter().any(|own| own.counts(summary)) => {
                (false, "retention waits for the next backup of a database with this name".to_owned())
            }
            None => (false, "this cluster has no record of the schedule taking, copying or adopting it".to_owned()),
        };
        Explained { database: summary.database.clone(), start_ms: Some(summary.backup_time_ms), expires, reason, ..row }
    };
    listed.iter().map(row).collect()
}

fn describe(reason: &Reason, role: Role) -> String {
    let text = match reason {
        Reason::Rule(period) => return format!("{}{}", role.rule_prefix(), period.shared().rule_suffix()),
        Reason::NoRules => return format!("the schedule has no {} rule", role.rule_prefix()),
        Reason::MayHaveLastRightRows => {
            "a drill found wrong rows in a backup of its database, so it may be the last with the right ones; use DROP SNAPSHOT once you have checked the rows"
        }
        Reason::Suspended(problem) => return problem.to_string(),
        Reason::Unreadable => "its info file is unreadable",
        Reason::LaterRun => "it is newer than the last finished backup or copy",
        Reason::Newest => "it is the newest backup",
        Reason::Held => "it is on hold",
        Reason::BeforeLoss => "keep_after_loss: a table lost most of its rows after it",
        Reason::LastCounted => "keep_after_loss: later runs could not count their rows",
        Reason::LastWithRows => "it is the last snapshot with rows",
        Reason::LastWithPartition => "it is the last snapshot with a partition that has lost tablets",
        Reason::LastWhole => "it is the last snapshot from before tablets were lost",
        Reason::LastVerified => "verify_every: it is the last snapshot whose data were all verified",
        Reason::AwaitsSegment => "continuous_retention: the changes after it have not arrived yet",
        Reason::StartsArchive => "continuous_retention: changes of that period are restored from it",
        Reason::AwaitsBatch => {
            "continuous_retention: it expires within 8 runs, once the changes before it have been read"
        }
        Reason::OriginalHeld => "its original is on hold",
        Reason::Attached => "it is attached as a database",
        Reason::Locked => "it is under Object Lock",
    };
    text.to_owned()
}

async fn range_rows(
    context: &Context,
    destination: Destination<'_>,
    evidence: &Evidence<'_>,
    listed: &[&Listed],
    plans: &[Plan],
) -> Result<Vec<Explained>> {
    let Destination { state, schedule, .. } = destination;
    let archives = evidence.archives().await?.of(listed.iter().flat_map(|one| &one.summary).map(|summary| &summary.id));
    if archives.is_empty() {
        return Ok(Vec::new());
    }
    // The next run writes the policy into the archives that the schedule continues. An ended archive keeps its own.
    let (retention_ms, is_promised) = (segments::retention_ms(schedule)?, promise_ms(schedule).is_some());
    let adjust = &|head: &mut CompactHead| {
        let is_own = (&head.cluster_id, &head.schedule_id) == (&state.cluster_id, &schedule.id);
        if is_own && state.history.archive(DbId(head.database_id), &schedule.id).is_some() {
            (head.retention_ms, head.is_promised) = (retention_ms, is_promised);
        }
    };
    let expiring = BTreeSet::from_iter(plans.iter().flat_map(Plan::expiring).map(|one| one.id.clone()));
    let remover = context.meta.view(|state| context.shared.lease_attempts.remover(state, now_ms()));
    let open = &evidence.open.clone().with_prune_advice(Advice::new(state, Arc::default(), Some(lingering(plans))));
    let expiry = &open.preview_segment_expiry(&remover, &expiring, adjust).await?;
    let mut reading = Vec::new();
    for archive in archives {
        let Some(mut newest) = archive.last().map(|one| one.head().clone()) else { continue };
        adjust(&mut newest);
        let fates = Fates { archive, expiry, retention_ms: newest.retention_ms, is_pruned: destination.has_passes() };
        reading.push(fates.rows(open).boxed());
    }
    stream::iter(reading).buffered(PARALLEL).boxed().try_concat().await
}

/// What becomes of the segments of one archive.
struct Fates<'a> {
    archive: &'a [AgedSegment],
    expiry: &'a SegmentExpiry,
    retention_ms: u64,
    /// Whether the schedule prunes the repository by itself.
    is_pruned: bool,
}

impl Fates<'_> {
    /// Whether the segment at this position expires, and why.
    fn of(&self, at: usize) -> (bool, &'static str) {
        let id = &self.archive[at].head().id;
        let is_recent = self.archive.get(at + 1).is_none_or(|next| next.age_ms < self.retention_ms);
        match self.expiry.deleted.contains(id) {
            true if !self.is_pruned => {
                (false, "the schedule has no keep_ rule and does not prune; PRUNE REPOSITORY would delete it")
            }
            true if is_recent => (true, "no snapshot that the rules keep leads to it"),
            true => (true, "it is older than continuous_retention"),
            false if self.expiry.locked.contains(id) => (false, "it is under Object Lock"),
            false if self.expiry.maybe_open.contains(id) => (false, "another cluster may still be writing it"),
            false if is_recent => (false, "continuous_retention"),
            false => (false, "later changes or a running job may need it"),
        }
    }

    /// Joins consecutive segments with the same fate.
    async fn rows(self, open: &coffer_repo::Repository) -> Result<Vec<Explained>> {
        let (mut rows, mut first) = (Vec::new(), 0);
        for (at, one) in self.archive.iter().enumerate() {
            let end_ms = match self.archive.get(at + 1).filter(|next| next.previous == Some(at)) {
                Some(_) if self.of(at + 1) == self.of(at) => continue,
                Some(next) => next.head().start_ms,
                None => open.segment_end(one).await?.last_ms,
            };
            let (head, (expires, reason)) = (self.archive[first].head(), self.of(at));
            rows.push(Explained {
                database: head.database.clone(),
                label: head.snapshot.label().to_owned(),
                start_ms: Some(head.start_ms),
                end_ms: Some(end_ms),
                expires,
                reason: reason.to_owned(),
                ..Explained::default()
            });
            first = at + 1;
        }
        Ok(rows)
    }
}
