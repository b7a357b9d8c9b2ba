//! `repository export`: one directory per table or view, with its CREATE statement and its final rows as Parquet.
//!
//! A damaged table is reported and left out; the others are still exported.

mod download;
mod names;
mod parts;
mod table;
mod tablets;

use super::outcome::{Outcome, Verdict, size};
use super::snapshot;
use crate::cli::ExportArgs;
use crate::client::progress;
use crate::screen;
use coffer_repo::{Content, Repository, SnapshotMeta, TableMeta};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use parts::Written;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;
use serde_json::json;
use std::path::Path;
use table::Exporter;
use tablets::Tablets;

const EXPORTED: &str = "exported";
const DAMAGED: &str = "damaged";
const FAILED: &str = "failed";
/// Not attempted, because an earlier table failed for a reason that would affect this one too.
const SKIPPED: &str = "skipped";

#[derive(Debug, Serialize)]
struct Item {
    name: String,
    kind: &'static str,
    status: &'static str,
    /// The directory of the exported table or view, relative to the output directory.
    directory: Option<String>,
    #[serde(flatten)]
    written: Written,
    error: Option<String>,
}

impl Item {
    fn new(name: &str, kind: &'static str, result: Option<Result<Written>>) -> Item {
        let (status, written, error) = match result {
            Some(Ok(written)) => (EXPORTED, written, None),
            Some(Err(error)) => {
                let status = if error.kind() == ErrorKind::Corrupt { DAMAGED } else { FAILED };
                (status, Written::default(), Some(error.to_string()))
            }
            None => (SKIPPED, Written::default(), None),
        };
        let directory = (status == EXPORTED).then(|| names::directory(name));
        Item { name: name.to_owned(), kind, status, directory, written, error }
    }
}

pub(super) async fn run(repository: &Repository, args: &ExportArgs) -> Result<Outcome> {
    let (listed, info) = snapshot::find(repository, &args.of).await?;
    if info.is_global() {
        return Err(Error::invalid(format!(
            "'{}' is a global snapshot and has no tables to export; use RESTORE GLOBAL SNAPSHOT in a cluster",
            info.label
        )));
    }
    let meta = select(snapshot::meta(repository, &info).await?, &args.tables)?;
    let to = std::path::absolute(&args.to).context(|| format!("--to {}", args.to.display()))?;
    check_no_overwrite(&to, &meta)?;
    fsx::create_dir(&to)?;
    let scratch = tempfile::Builder::new().prefix(".export-").tempdir_in(&to);
    let scratch = scratch.context(|| format!("create a directory in {}", to.display()))?;
    // Merging a tablet opens all its files, so raise the open file limit. A failure affects only very large merges.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });

    let tables: Vec<&TableMeta> = meta.tables.iter().collect();
    let bar = progress::spinner("reading manifests").with_finish(indicatif::ProgressFinish::AndClear);
    let tablets = match info.content {
        Content::All => Some(Tablets::read(repository, &info, &tables, scratch.path()).await?),
        Content::MetadataOnly => None,
    };
    let exporter = Exporter { repository, tablets: tablets.as_ref(), to: &to, scratch: scratch.path(), bar: &bar };
    let mut items = export_all(&exporter, &meta).await;
    let lost = listed.summary.map(|summary| summary.lost_partitions()).unwrap_or_default();
    for name in lost.tables().filter(|name| args.tables.is_empty() || args.tables.iter().any(|wanted| wanted == name)) {
        mark_incomplete(&mut items, name);
    }

    let any = |status| items.iter().any(|item| item.status == status);
    let verdict = if any(FAILED) { Verdict::Failed } else { Verdict::damaged_if(any(DAMAGED)) };
    let json = json!({
        "snapshot": info.label, "timestamp": info.timestamp, "database": info.database, "content": info.content,
        "directory": to.to_string_lossy(), "objects": items,
    });
    Ok(Outcome { text: text(&items, &to, info.content), json, verdict })
}

/// Reports a table as damaged because its backup left out partitions with lost tablets.
fn mark_incomplete(items: &mut Vec<Item>, table: &str) {
    let lacks = Error::corrupt(
        "the table is incomplete, because the backup left out its partitions with lost tablets; export those from an earlier snapshot",
    );
    match items.iter_mut().find(|item| item.name == table) {
        Some(item) if item.status == EXPORTED => (item.status, item.error) = (DAMAGED, Some(lacks.to_string())),
        Some(_) => {}
        None => items.push(Item::new(table, "table", Some(Err(lacks)))),
    }
}

/// Keep only the tables and views in `wanted` (`--table`), or all of them if `wanted` is empty.
fn select(mut meta: SnapshotMeta, wanted: &[String]) -> Result<SnapshotMeta> {
    if let Some(name) = wanted.iter().find(|name| meta.table(name).is_none() && meta.view(name).is_none()) {
        return Err(Error::invalid(format!(
            "the snapshot has no table or view '{name}'; `cofferctl repository show` lists them"
        )));
    }
    if !wanted.is_empty() {
        meta.tables.retain(|table| wanted.contains(&table.name));
        meta.views.retain(|view| wanted.contains(&view.name));
    }
    Ok(meta)
}

fn check_no_overwrite(to: &Path, meta: &SnapshotMeta) -> Result<()> {
    let all = meta.tables.iter().map(|table| &table.name).chain(meta.views.iter().map(|view| &view.name));
    match all.map(|name| to.join(names::directory(name))).find(|path| path.symlink_metadata().is_ok()) {
        Some(path) => Err(Error::invalid(format!(
            "{} exists, and export overwrites nothing: remove it, choose another --to, or select other tables with --table",
            path.display()
        ))),
        None => Ok(()),
    }
}

async fn export_all(exporter: &Exporter<'_>, meta: &SnapshotMeta) -> Vec<Item> {
    let bytes = |table: &TableMeta| exporter.tablets.map_or(0, |tablets| tablets.bytes(table));
    let total = meta.tables.iter().map(bytes).fold(0, u64::saturating_add);
    let (mut items, mut done, mut stopped) = (Vec::new(), 0_u64, false);
    for table in &meta.tables {
        exporter.bar.set_message(table.name.escape_debug().to_string());
        progress::set_bytes(exporter.bar, done, total);
        let result = if stopped { None } else { Some(exporter.table(table).await) };
        if let Some(Err(error)) = &result {
            stopped = error.kind().is_transient() || error.kind() == ErrorKind::NoSpace;
        }
        items.push(Item::new(&table.name, "table", result));
        done = done.saturating_add(bytes(table));
    }
    for view in &meta.views {
        items.push(Item::new(&view.name, "view", (!stopped).then(|| exporter.view(view))));
    }
    items
}

fn text(items: &[Item], to: &Path, content: Content) -> String {
    let row = |item: &Item| {
        let Written { rows, bytes, files } = item.written;
        let (rows, bytes) = if files > 0 { (rows.to_string(), size(bytes)) } else { Default::default() };
        let directory = item.directory.clone().unwrap_or_default();
        vec![item.name.clone(), item.kind.to_owned(), item.status.to_owned(), rows, bytes, directory]
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    let mut lines = vec![screen::table(&["name", "kind", "status", "rows", "size", "directory"], &rows)];
    lines.extend(items.iter().filter_map(|item| Some(format!("{}: {}", item.name, item.error.as_ref()?))));
    let exported = items.iter().filter(|item| item.status == EXPORTED).count();
    lines.push(format!("exported {exported} of {} to {}", items.len(), to.display()));
    if content == Content::MetadataOnly {
        lines.push("the snapshot is METADATA_ONLY and has no rows".to_owned());
    }
    lines.join("\n")
}
