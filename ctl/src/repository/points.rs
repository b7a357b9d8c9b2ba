//! `repository points`: the rows of SHOW RECOVERY POINTS, without a cluster.

use super::outcome::{Outcome, Verdict};
use crate::client::progress;
use crate::screen;
use coffer_repo::Repository;
use coffer_repo::archive::Ending;
use coffer_repo::points::{RecoveryPoint, Scope};
use coffer_stdx::Result;
use indicatif::ProgressFinish;
use serde_json::json;

const HEADER: [&str; 9] = ["database", "kind", "state", "start", "end", "tables", "snapshot", "cluster", "message"];

pub(super) async fn run(repository: &Repository) -> Result<Outcome> {
    let _bar = progress::spinner("reading snapshots and the archive").with_finish(ProgressFinish::AndClear);
    let (listed, strays) = repository.overview(None).await?;
    let all = repository.recovery_points(&listed, Scope::All).await?;
    let mut points: Vec<&RecoveryPoint> = all.iter().filter(|point| !point.database.is_empty()).collect();
    points.sort_by_key(|point| (&point.database, point.start_ms));
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for (point, tables) in points.iter().zip(repository.covered_tables(&points).await?) {
        let (kind, state) =
            (if point.is_range() { "range" } else { "snapshot" }, point.condition().name().to_lowercase());
        objects.push(json!({
            "database": point.database, "kind": kind, "state": state, "start_ms": point.start_ms, "end_ms": point.end_ms,
            "tables": tables, "snapshot": point.snapshot.label(), "held": point.held, "cluster_id": point.cluster_id,
            "database_id": point.database_id, "message": point.message(),
        }));
        rows.push(vec![
            point.database.clone(),
            kind.to_owned(),
            state,
            time(point.start_ms),
            time(point.end_ms),
            tables.map_or_else(|| "*".to_owned(), |names| names.join(", ")),
            point.snapshot.label().to_owned(),
            point.cluster_id.clone(),
            point.message(),
        ]);
    }
    let unreadable = strays.len() + listed.iter().filter(|one| one.damage.is_some()).count();
    let mut text = screen::table(&HEADER, &rows);
    text.extend(
        (unreadable > 0).then(|| format!("\nunreadable snapshots: {unreadable}; see cofferctl repository list")),
    );
    if listed.iter().filter_map(|one| one.summary.as_ref()).any(|summary| summary.is_native()) {
        text.push_str("\nfor the backups of Doris or StarRocks here, see cofferctl repository list");
    }
    let is_damaged = |point: &&RecoveryPoint| point.damage.is_some() || matches!(point.ending, Some(Ending::Damage(_)));
    Ok(Outcome {
        text,
        json: json!({"repository": repository.info().name, "points": objects, "unreadable_snapshots": unreadable}),
        verdict: Verdict::damaged_if(unreadable > 0 || points.iter().any(is_damaged)),
    })
}

fn time(ms: u64) -> String {
    let micros = i64::try_from(ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
    format!("{} UTC", coffer_table::calendar::format_datetime(micros, 3))
}
