//! What a restore does before it fails on damage: it records the damage for every snapshot that shares it, in the
//! repository or else in the metadata, and finds the point to restore instead.

use crate::context::Context;
use crate::damage::{presence, remember, remembered, result};
use crate::repository::findings::Findings;
use crate::repository::points;
use coffer_fe_meta::catalog::drill::job_of;
use coffer_fe_meta::catalog::job::RestoreJob;
use coffer_fe_meta::history::exact_time;
use coffer_repo::archive::Point;
use coffer_repo::points::{Condition, RecoveryPoint};
use coffer_repo::verify::{Conclusion, Depth, Request, Scope, Selection, Stamp};
use coffer_repo::{Repository, SnapshotId};
use coffer_stdx::error::Damaged;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the job's end may be delayed.
const TIMEOUT: Duration = Duration::from_secs(120);
const NO_ADVICE: &str = "Run VERIFY SNAPSHOT, and then SHOW RECOVERY POINTS for the intact ones";

pub(super) enum Assessment {
    /// With the advice for the job's error.
    Damaged(String),
    /// The files are missing because the snapshot was dropped. Another cluster can do that if the job has no lease, as in a
    /// READ ONLY repository.
    Dropped(Error),
}

/// A drill gets no advice, because it reports the damage itself.
pub(super) async fn assess(context: &Context, job: &RestoreJob, damage: &Error) -> Assessment {
    let assessment = async {
        if damage.kind() == ErrorKind::NotFound && was_dropped(context, job).await? {
            return Ok(Assessment::Dropped(Error::not_found(format!(
                "Cannot restore snapshot '{}': it was removed from the repository while the job ran. Choose another one; see SHOW SNAPSHOT",
                job.label
            ))));
        }
        if job_of(&job.db_name).is_some() {
            return Ok(Assessment::Damaged(String::new()));
        }
        advice(context, job, damage).await.map(Assessment::Damaged)
    };
    let timed_out = |_| Err(Error::new(ErrorKind::Timeout, "the repository is too slow"));
    tokio::time::timeout(TIMEOUT, assessment.boxed()).await.unwrap_or_else(timed_out).unwrap_or_else(|error| {
        tracing::warn!(job = job.id.0, %error, "cannot assess the damage that a restore has met");
        Assessment::Damaged(NO_ADVICE.to_owned())
    })
}

async fn was_dropped(context: &Context, job: &RestoreJob) -> Result<bool> {
    let open = context.open(&context.repository(job.repository)?).await?;
    Ok(presence(&open, &SnapshotId::new(&job.label, &job.timestamp)?).await?.is_removed())
}

/// Verifies the snapshot's metadata, and reads only the packs that are suspect.
async fn confirm(open: &Repository, job: &RestoreJob, damage: &Error, may_write: bool) -> Result<Conclusion> {
    let scope = Scope::Label { label: job.label.clone(), timestamp: Some(job.timestamp.clone()) };
    let request = Request { scope, depth: Depth::Quick, selection: Selection::Range { first: 0, last: 0 } };
    let suspects = match damage.damaged() {
        Some(Damaged::Pack(pack)) => BTreeSet::from([pack.parse()?]),
        _ => BTreeSet::new(),
    };
    let stamp = may_write.then(|| Stamp { checked_ms: now_ms(), verified: None });
    let inventory = open.inventory(&request, 0).boxed().await?;
    open.conclusion(&inventory, suspects, open, stamp).boxed().await
}

async fn advice(context: &Context, job: &RestoreJob, damage: &Error) -> Result<String> {
    let (repository, id) = (context.repository(job.repository)?, SnapshotId::new(&job.label, &job.timestamp)?);
    let open = context.open(&repository).await?;
    let found = confirm(&open, job, damage, !repository.read_only).await?;
    if repository.read_only || found.was_refused {
        let unstored = remembered::of_result(open.layout(), &result::of(found.report.clone(), 0));
        remember(context, repository.id, unstored).await?;
    }
    let listing =
        points::list(context, &repository, found.databases.first().map(|one| one.database.as_str())).boxed().await?;
    let failed = listing.points.iter().find(|point| point.snapshot == id && !point.is_range());
    let database = failed.and_then(|point| listing.points.database(&point.cluster_id, point.database_id));
    let Some((failed, mut database)) = failed.zip(database.cloned()) else { return Ok(NO_ADVICE.to_owned()) };
    let archived = job.manifests.iter().find_map(|name| Point::parse(name));
    let wanted_ms = archived.map_or(failed.start_ms, |point| point.at_ms);
    let is_recorded = !repository.read_only && !found.was_refused && found.report.damaged_objects > 0;
    if !is_recorded && found.report.findings.iter().any(|one| one.truncated) {
        return Ok(NO_ADVICE.to_owned());
    }
    let mut affected = BTreeSet::from_iter(found.report.findings.iter().flat_map(|one| &one.snapshots).cloned());
    affected.extend(archived.is_none().then(|| job.label.clone()));
    // A range shows damage only once that is recorded.
    let works = |point: &RecoveryPoint| {
        let same_schedule =
            point.schedule.as_ref().zip(failed.schedule.as_ref()).is_some_and(|(one, other)| one.id == other.id);
        point.condition() == Condition::Restorable
            && (!point.partial || failed.partial && same_schedule && point.lost.is_empty())
            && (is_recorded || !point.is_range())
            && !affected.contains(point.snapshot.label())
    };
    let earlier = listing.open.best_state(&mut database, wanted_ms, &works).boxed().await?.map(|(point, _)| point);
    let next = earlier.or_else(|| database.points().iter().find(|point| !point.is_range() && works(point)).cloned());
    let mut findings = Findings::default();
    findings.add_replay(&listing.state, repository.id, database);
    listing.record(context, findings).await?;
    let lead = "A second copy may still have this state. The next recovery point without known damage is";
    Ok(match next {
        None => "This repository has no other intact recovery point of the whole database; use a second copy if there is one".to_owned(),
        Some(point) if point.is_range() => format!(
            "{lead} {}, in the archive after snapshot {}; use RESTORE DATABASE with AS OF",
            exact_time(point.end_ms.min(wanted_ms)),
            point.snapshot.label()
        ),
        Some(point) => format!("{lead} snapshot {} of {}", point.snapshot.label(), exact_time(point.start_ms)),
    })
}
