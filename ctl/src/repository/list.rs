//! `repository list`: one row per snapshot, from the `__info_` objects and the recorded results of VERIFY jobs.

use super::backups::Native;
use super::outcome::{Outcome, Verdict, size};
use crate::client::progress;
use crate::screen;
use coffer_repo::layout::timestamp_text;
use coffer_repo::{Content, Listed, Repository, SnapshotStatus, SnapshotSummary, Stray};
use coffer_stdx::Result;
use indicatif::ProgressFinish;
use serde::Serialize;
use serde_json::json;

const HEADER: [&str; 9] = ["snapshot", "timestamp", "status", "database", "type", "size", "new", "held", "verified"];

/// A snapshot as `list` and `show` describe it. Fields from its `__info_` object are `None` if that is unreadable.
#[derive(Debug, Default, Serialize)]
pub(super) struct Row {
    snapshot: String,
    timestamp: String,
    status: &'static str,
    pub(super) damage: Option<String>,
    database: Option<String>,
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    backup_time_ms: Option<u64>,
    bytes: Option<u64>,
    reused_bytes: Option<u64>,
    schedule: Option<String>,
    held: bool,
    verified_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) native: Option<Native>,
}

impl Row {
    pub(super) fn new(listed: &Listed) -> Row {
        let summary = listed.summary.as_ref();
        let damage = listed.damage.as_ref().map(ToString::to_string).or(listed.health.damage().map(str::to_owned));
        let native = Native::of(listed);
        let status = match listed.entry.status {
            _ if damage.is_some() => "damaged",
            SnapshotStatus::Complete if summary.is_some_and(|one| one.native_problem().is_some()) => "unsound",
            SnapshotStatus::Complete if summary.is_some_and(|one| !one.lost_partitions().is_empty()) => "lacks_tablets",
            SnapshotStatus::Complete => "ok",
            SnapshotStatus::Incomplete => "incomplete",
            SnapshotStatus::Contested => "contested",
        };
        Row {
            snapshot: listed.entry.label.clone(),
            timestamp: listed.entry.timestamp.clone(),
            status,
            damage,
            database: summary.map(|summary| summary.database.clone()).filter(|name| !name.is_empty()),
            kind: summary.map(kind),
            backup_time_ms: summary.map(|summary| summary.backup_time_ms),
            bytes: summary.map(|summary| summary.new_bytes.saturating_add(summary.reused_bytes)),
            reused_bytes: summary.map(|summary| summary.reused_bytes),
            schedule: summary.and_then(|summary| Some(summary.schedule.as_ref()?.name.clone())),
            held: listed.held,
            verified_ms: Some(listed.health.verified_ms).filter(|time| *time > 0),
            native,
        }
    }

    fn of_stray(stray: &Stray) -> Row {
        Row {
            snapshot: stray.name.clone(),
            timestamp: stray.timestamp().unwrap_or_default().to_owned(),
            status: "damaged",
            damage: Some(format!("cannot read '{}': {}", stray.path, stray.problem)),
            ..Row::default()
        }
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.snapshot.clone(),
            self.timestamp.clone(),
            self.status.to_owned(),
            self.database.clone().unwrap_or_default(),
            self.kind.unwrap_or_default().to_owned(),
            self.bytes.map(size).unwrap_or_default(),
            self.bytes.zip(self.reused_bytes).map(|(all, reused)| size(all - reused)).unwrap_or_default(),
            if self.held { "yes" } else { "no" }.to_owned(),
            self.verified_ms.map_or_else(|| "never".to_owned(), timestamp_text),
            self.native.as_ref().map(|one| one.source.escape_debug().to_string()).unwrap_or_default(),
        ]
    }
}

fn kind(summary: &SnapshotSummary) -> &'static str {
    match summary.content {
        _ if summary.is_global() => "global",
        _ if summary.is_native() => "native",
        Content::MetadataOnly => "metadata_only",
        Content::All if summary.incremental => "incremental",
        Content::All => "full",
    }
}

/// Formats the rows as a table, followed by one line for each damaged snapshot.
pub(super) fn text(rows: &[Row]) -> String {
    let header =
        Vec::from_iter(HEADER.into_iter().chain(rows.iter().any(|row| row.native.is_some()).then_some("source")));
    let mut lines = vec![screen::table(&header, &rows.iter().map(Row::cells).collect::<Vec<_>>())];
    lines.extend(rows.iter().filter_map(|row| Some(format!("{}: {}", row.snapshot, row.damage.as_ref()?))));
    lines.extend(
        rows.iter().filter_map(|row| Some(format!("{}: {}", row.snapshot, row.native.as_ref()?.problem.as_ref()?))),
    );
    lines.join("\n")
}

pub(super) async fn run(repository: &Repository) -> Result<Outcome> {
    let _bar = progress::spinner("reading snapshots").with_finish(ProgressFinish::AndClear);
    let (listed, strays) = repository.overview(None).await?;
    let mut rows: Vec<Row> = listed.iter().map(Row::new).chain(strays.iter().map(Row::of_stray)).collect();
    // Timestamps have whole seconds, so break ties by the backup time.
    rows.sort_by(|a, b| (&a.timestamp, a.backup_time_ms).cmp(&(&b.timestamp, b.backup_time_ms)));
    let (name, encrypted) = (&repository.info().name, repository.is_encrypted());
    let warnings = Vec::from_iter(repository.marks_of_wrong_rows().await?.unreadable.map(|error| {
        format!(
            "the verification results cannot be read, so a snapshot that is listed as ok may be damaged: {error}. Replace them \
             with `cofferctl repository verify --record`"
        )
    }));
    let mut lines = vec![format!("repository {name}, {}encrypted", if encrypted { "" } else { "not " }), text(&rows)];
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    Ok(Outcome {
        text: lines.join("\n"),
        json: json!({"repository": name, "encrypted": encrypted, "snapshots": rows, "warnings": warnings}),
        verdict: Verdict::damaged_if(!warnings.is_empty() || rows.iter().any(|row| row.damage.is_some())),
    })
}
