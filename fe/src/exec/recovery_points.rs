//! SHOW RECOVERY POINTS and SHOW ARCHIVE: two views of the same points. Also DISMISS MISDATED MARKERS.

use crate::exec::answer::{Answer, Done, RowSet};
use crate::exec::context::Context;
use coffer_fe_backup::repository::points::{self, Listing};
use coffer_fe_backup::status::archive;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::NONE;
use coffer_proto::ids::RepositoryId;
use coffer_repo::archive::Ending;
use coffer_repo::points::{Condition, RecoveryPoint};
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn show(context: &Context, repository: &str, database: Option<&str>) -> Result<RowSet> {
    let (_, listing) = list(context, repository, database).await?;
    let is_wanted =
        |point: &&RecoveryPoint| !point.database.is_empty() && database.is_none_or(|name| name == point.database);
    let mut found: Vec<&RecoveryPoint> = listing.points.iter().filter(is_wanted).collect();
    found.sort_by_key(|point| (&point.database, point.start_ms));
    let mut set = RowSet::new([
        "Database",
        "Kind",
        "State",
        "StartTime",
        "EndTime",
        "Tables",
        "Snapshot",
        "Held",
        "ClusterId",
        "DatabaseId",
        "Message",
        "OtherNames",
    ]);
    let mut names: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for point in listing.points.iter() {
        names.entry((&point.cluster_id, point.database_id)).or_default().insert(&point.database);
    }
    for (tables, point) in listing.covered_tables(&found).await?.into_iter().zip(found) {
        let others = names[&(&point.cluster_id, point.database_id)].iter().filter(|name| **name != point.database);
        set.push([
            point.database.clone(),
            if point.is_range() { "RANGE" } else { "SNAPSHOT" }.to_owned(),
            point.condition().name().to_owned(),
            exact_time(point.start_ms),
            exact_time(point.end_ms),
            tables.map_or_else(|| "*".to_owned(), |names| names.join(", ")),
            point.snapshot.label().to_owned(),
            point.held.to_string(),
            point.cluster_id.clone(),
            point.database_id.to_string(),
            point.message(),
            Vec::from_iter(others.copied()).join(", "),
        ]);
    }
    Ok(set)
}

/// One row for each range, and one for each gap between two restorable ones.
pub(super) async fn show_archive(context: &Context, repository: &str) -> Result<RowSet> {
    let (repository, listing) = list(context, repository, None).await?;
    let state = context.meta.view(State::clone);
    let mut set =
        RowSet::new(["Database", "State", "StartTime", "EndTime", "Lag", "FirstSnapshot", "ClusterId", "Message"]);
    for database in listing.points.databases() {
        let mut covered_ms: Option<u64> = None;
        for range in database.points().iter().filter(|point| point.is_range()) {
            if range.condition() != Condition::Restorable {
                // The row of a range that damage ends also stands for its damaged rest.
                if range.damage.is_none() || covered_ms.is_none_or(|end_ms| end_ms + 1 != range.start_ms) {
                    set.push(archive_row(&state, repository, range));
                }
                continue;
            }
            if let Some(end_ms) = covered_ms.filter(|end_ms| end_ms + 1 < range.start_ms) {
                let (start, end, message) =
                    (exact_time(end_ms), exact_time(range.start_ms), "These times cannot be restored");
                set.push(
                    [range.database.as_str(), "GAP", &start, &end, NONE, NONE, &range.cluster_id, message]
                        .map(str::to_owned),
                );
            }
            covered_ms = covered_ms.max(Some(range.end_ms));
            set.push(archive_row(&state, repository, range));
        }
    }
    Ok(set)
}

fn archive_row(state: &State, repository: RepositoryId, range: &RecoveryPoint) -> [String; 8] {
    let is_damaged = matches!(range.ending, Some(Ending::Damage(_)));
    let may_grow = range.condition() == Condition::Restorable && !is_damaged && range.ending != Some(Ending::Exact);
    let last = range.segments().next_back().filter(|_| may_grow).map(|id| id.to_string());
    let own = state.archives_in(repository).find(|(.., archive)| {
        archive.segment.as_ref().is_some_and(|open| Some(&open.anchor.pack_prefix) == last.as_ref())
    });
    let lag = own.and_then(|(db, schedule, _)| archive::lag_ms(state, schedule, db, now_ms()));
    let (status, message) = match own.and_then(|(db, schedule, _)| archive::problem(state, schedule, db, now_ms())) {
        _ if range.condition() != Condition::Restorable => (range.condition().name(), range.message()),
        Some((_, problem)) => ("BEHIND", format!("The archive {problem}")),
        None => (if is_damaged { "DAMAGED" } else { "RESTORABLE" }, range.message()),
    };
    [
        range.database.clone(),
        status.to_owned(),
        exact_time(range.start_ms),
        exact_time(range.end_ms),
        lag.map_or_else(|| NONE.to_owned(), |ms| ms.div_ceil(1_000).to_string()),
        range.snapshot.label().to_owned(),
        range.cluster_id.clone(),
        message,
    ]
}

pub(super) async fn dismiss_misdated(context: &Context, repository: &str, label: Option<&str>) -> Result<Answer> {
    let (affected, warning) =
        Box::pin(coffer_fe_backup::restore::misdated::dismiss(&context.backup(), repository, label)).await?;
    Ok(Answer::Done(Done { affected, warnings: Vec::from_iter(warning), ..Done::default() }))
}

async fn list(context: &Context, repository: &str, database: Option<&str>) -> Result<(RepositoryId, Listing)> {
    let record = context.meta.view(|state| state.repository(repository).cloned())?;
    Ok((record.id, Box::pin(points::list(&context.backup(), &record, database)).await?))
}
