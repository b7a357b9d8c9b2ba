//! `native list` and `native verify`: one row per label, and what is wrong with it.

use super::finding::{Fault, Finding, Findings, Status};
use super::format::info::{Product, printable};
use super::format::layout::Md5;
use super::source::{Head, LOST_INFO, Listing, Proof, Snapshot, Source};
use crate::cli::VerifyMode;
use crate::repository::{Outcome, size};
use crate::screen;
use coffer_stdx::Result;
use serde::Serialize;
use serde_json::json;
use std::collections::HashSet;

const HEADER: [&str; 8] = ["snapshot", "timestamp", "status", "product", "database", "tables", "files", "size"];

/// Fields from the info are `None` for an unfinished label.
#[derive(Debug, Serialize)]
struct Row {
    snapshot: String,
    timestamp: Option<String>,
    status: Status,
    product: Option<Product>,
    version: Option<String>,
    database: Option<String>,
    backup_time_ms: Option<u64>,
    metadata_only: Option<bool>,
    tables: Option<Vec<String>>,
    files: u64,
    bytes: u64,
    proof: Proof,
    #[serde(flatten)]
    findings: Findings,
}

impl Row {
    fn new(head: &Head, listing: &Listing, findings: Findings, unless_found: Status) -> Row {
        Row {
            snapshot: printable(&head.label),
            timestamp: head.timestamp().map(str::to_owned),
            status: Some(findings.status()).filter(|status| *status != Status::Ok).unwrap_or(unless_found),
            product: None,
            version: None,
            database: None,
            backup_time_ms: None,
            metadata_only: None,
            tables: None,
            files: listing.files.len() as u64,
            bytes: listing.bytes(),
            proof: Proof::default(),
            findings,
        }
    }

    fn of(snapshot: Snapshot, unless_found: Status) -> Row {
        let Snapshot { head, backup, listing, findings, proof, .. } = snapshot;
        Row {
            product: Some(backup.product),
            version: backup.version,
            database: Some(backup.database),
            backup_time_ms: Some(backup.time_ms),
            metadata_only: Some(!backup.has_data),
            tables: Some(backup.tables.into_iter().map(|table| table.name).collect()),
            proof,
            ..Row::new(&head, &listing, findings, unless_found)
        }
    }

    fn cells(&self) -> Vec<String> {
        let version = self.version.as_ref().map(|version| format!(" ({version})")).unwrap_or_default();
        let without_rows = if self.metadata_only == Some(true) { ", no rows" } else { "" };
        vec![
            self.snapshot.clone(),
            self.timestamp.clone().unwrap_or_default(),
            self.status.name().to_owned(),
            self.product.map(|product| format!("{product:?}{version}")).unwrap_or_default(),
            self.database.clone().unwrap_or_default(),
            self.tables.as_ref().map(|tables| format!("{}{without_rows}", tables.len())).unwrap_or_default(),
            self.files.to_string(),
            size(self.bytes),
        ]
    }

    fn proof_text(&self) -> String {
        let Proof { info, manifest, header, unlisted_files } = self.proof;
        let lists = [(info, "the info"), (manifest, "their manifests"), (header, "their headers")];
        let mut parts: Vec<String> = lists
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, list)| format!("tablets that match {list}: {count}"))
            .collect();
        parts.extend(
            (unlisted_files > 0)
                .then(|| format!("index files in no list, whose loss would not show: {unlisted_files}")),
        );
        if parts.is_empty() { "no tablet was shown to be complete".to_owned() } else { parts.join("; ") }
    }
}

/// The space that the snapshots take, and that they would take with each distinct file stored once.
#[derive(Debug, Default)]
struct Space {
    bytes: u64,
    vault_bytes: u64,
    seen: HashSet<Md5>,
}

impl Space {
    fn add(&mut self, listing: &Listing) {
        for file in &listing.files {
            self.bytes += file.bytes;
            let is_new = file.md5().is_none_or(|md5| self.seen.insert(md5 ^ Md5::from(file.bytes)));
            self.vault_bytes += if is_new { file.bytes } else { 0 };
        }
    }
}

/// Verifies the labels in this mode, or without one lists them.
pub(super) async fn run(source: &Source, labels: &[String], mode: Option<VerifyMode>) -> Result<Outcome> {
    let (mut rows, mut space) = (Vec::new(), Space::default());
    for head in source.select(labels)? {
        match row(source, head, mode, &mut space).await {
            Ok(row) => rows.extend(row),
            Err(error) if error.kind().is_transient() => return Err(error),
            Err(error) => {
                let mut findings = Findings::default();
                findings.add(Finding::new(Fault::Unknown, ".", &error.to_string()));
                rows.push(Row::new(head, &Listing::default(), findings, Status::Unknown));
            }
        }
    }
    let of_repository = Some(source.findings.status()).filter(|status| *status != Status::Ok);
    let status = rows.iter().map(|row| row.status).chain(of_repository).fold(Status::Unchecked, Status::max);
    let mut json =
        json!({"repository": source.name, "status": status, "findings": source.findings.listed, "snapshots": rows});
    let table = screen::table(&HEADER, &Vec::from_iter(rows.iter().map(Row::cells)));
    let mut lines = vec![format!("repository {}", source.name), table];
    lines.extend(source.findings.listed.iter().map(ToString::to_string));
    for row in &rows {
        let proof = mode.and(row.tables.as_ref()).map(|_| format!(" {}", row.proof_text()));
        if proof.is_some() || !row.findings.listed.is_empty() {
            lines.push(format!("{}:{}", row.snapshot, proof.unwrap_or_default()));
            lines.extend(row.findings.lines());
        }
    }
    let count = |status| rows.iter().filter(|row| row.status == status).count();
    let Space { bytes, vault_bytes, .. } = space;
    lines.push(match mode {
        Some(mode) => {
            json["mode"] = json!(mode.name());
            let counts = [Status::Ok, Status::Damaged, Status::Unknown, Status::Unfinished]
                .map(|one| format!("{} {}", count(one), one.name()));
            format!("{} check: {}", mode.name(), counts.join(", "))
        }
        None => {
            let saved = bytes - vault_bytes;
            (json["bytes"], json["vault_bytes"], json["saved_bytes"]) =
                (json!(bytes), json!(vault_bytes), json!(saved));
            let (percent, sizes) = (saved as f64 * 100.0 / bytes.max(1) as f64, [bytes, vault_bytes, saved].map(size));
            format!(
                "finished snapshots take {}; a vault would take {} and save {} ({percent:.0}%)",
                sizes[0], sizes[1], sizes[2]
            )
        }
    });
    Ok(Outcome { text: lines.join("\n"), json, verdict: status.verdict() })
}

/// `None` for a label that is empty, or was deleted meanwhile.
async fn row(source: &Source, head: &Head, mode: Option<VerifyMode>, space: &mut Space) -> Result<Option<Row>> {
    if head.info.is_none() {
        let (listing, mut findings) = (Listing::read(&*source.reader.store, &head.folder).await?, Findings::default());
        if head.may_have_lost_info {
            findings.add(Finding::new(Fault::Unknown, "__info_", LOST_INFO));
        }
        return Ok((!listing.is_empty()).then(|| Row::new(head, &listing, findings, Status::Unfinished)));
    }
    let checked = match mode {
        Some(mode) => source.check(head, mode == VerifyMode::Full).await,
        None => source.scan(head).await.inspect(|snapshot| space.add(&snapshot.listing)),
    };
    let unless_found = if mode.is_some() { Status::Ok } else { Status::Unchecked };
    Ok(source.unless_deleted(head, checked).await?.map(|snapshot| Row::of(snapshot, unless_found)))
}
