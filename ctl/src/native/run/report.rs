//! What `native vault` did, as text and JSON, and its exit code.

use crate::native::finding::{Fault, Findings, Status};
use crate::native::format::info::printable;
use crate::native::retention::{Decision, Replaced};
use crate::native::source::Head;
use crate::repository::{Outcome, Verdict, size};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    Stored,
    /// The vault already had it.
    Present,
    Skipped,
    Failed,
    Kept,
    Deleted,
    Expired,
}

/// What became of the BACKUP of one database. It has neither a snapshot nor an error if there was nothing to back up.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Taken {
    pub(crate) database: String,
    pub(crate) snapshot: Option<String>,
    pub(crate) error: Option<String>,
    /// The tables that were excluded, or that the product does not back up, such as asynchronous materialized views.
    pub(crate) left_out: Vec<String>,
}

impl Taken {
    pub(crate) fn line(&self) -> String {
        let names = self.left_out.join(", ");
        printable(&match (&self.database, &self.snapshot, &self.error) {
            (database, _, Some(error)) => format!("NOT BACKED UP {database}: {error}"),
            (database, Some(label), None) if names.is_empty() => format!("backed up {database} as {label}"),
            (database, Some(label), None) => format!("backed up {database} as {label}, without {names}"),
            (database, None, None) if names.is_empty() => format!("skipped {database}: it has no tables"),
            (database, None, None) => format!("skipped {database}: it has only {names}, which BACKUP leaves out"),
        })
    }
}

/// What became of one label of the source.
#[derive(Debug, Serialize)]
pub(super) struct Entry {
    pub(super) snapshot: String,
    pub(super) timestamp: Option<String>,
    pub(super) action: Action,
    pub(super) status: Status,
    pub(super) vault_label: Option<String>,
    pub(super) read_bytes: u64,
    pub(super) stored_bytes: u64,
    pub(super) reason: Option<String>,
    #[serde(flatten)]
    pub(super) findings: Findings,
}

impl Entry {
    pub(super) fn new(head: &Head) -> Entry {
        Entry {
            snapshot: printable(&head.label),
            timestamp: head.timestamp().map(str::to_owned),
            action: Action::Skipped,
            status: if head.info.is_some() { Status::Unchecked } else { Status::Unfinished },
            vault_label: None,
            read_bytes: 0,
            stored_bytes: 0,
            reason: head.info.is_none().then(|| "it has no info, so its backup is running or has failed".to_owned()),
            findings: Findings::default(),
        }
    }

    pub(super) fn found(&mut self, findings: Findings) {
        (self.status, self.findings) = (findings.status(), findings);
    }
}

/// Whether a snapshot stays in the source or the vault.
#[derive(Debug, Serialize)]
pub(super) struct Fate {
    snapshot: String,
    action: Action,
    reason: Option<String>,
}

impl Fate {
    /// `kept_for` is `None` if the snapshot went as `action` says.
    pub(super) fn new(label: &str, action: Action, kept_for: Option<String>) -> Fate {
        Fate {
            snapshot: printable(label),
            action: if kept_for.is_some() { Action::Kept } else { action },
            reason: kept_for,
        }
    }

    /// If the snapshot went, names the partitions that were taken for dropped.
    pub(super) fn after(mut self, decision: Decision) -> Fate {
        if let Decision::Replace(Replaced { released, .. }) = decision
            && self.action != Action::Kept
            && !released.is_empty()
        {
            self.reason = Some(format!(
                "no later snapshot has these partitions, which count as dropped: {}",
                released.join(", ")
            ));
        }
        self
    }
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) repository: String,
    pub(super) vault: String,
    pub(super) dry_run: bool,
    pub(super) read_bytes: u64,
    pub(super) stored_bytes: u64,
    pub(super) freed_bytes: u64,
    pub(super) read_back_bytes: u64,
    /// By database, the time of the newest sound backup in the vault. Of two databases with one name, the staler counts.
    pub(crate) newest_backup_ms: BTreeMap<String, Option<u64>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) backups: Vec<Taken>,
    /// About the source, outside its labels.
    #[serde(flatten)]
    pub(super) findings: Findings,
    pub(super) snapshots: Vec<Entry>,
    pub(super) source: Vec<Fate>,
    pub(super) retention: Vec<Fate>,
    pub(super) warnings: Vec<String>,
    /// The warnings that are no problem.
    #[serde(skip)]
    pub(super) remarks: Vec<String>,
    /// Whether something that was asked for was not done.
    #[serde(skip)]
    pub(super) has_failed: bool,
    #[serde(skip)]
    pub(super) is_vault_damaged: bool,
}

impl Report {
    pub(super) fn fail(&mut self, warning: String) {
        self.has_failed = true;
        self.warn(warning);
    }

    pub(crate) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    pub(super) fn remark(&mut self, warning: Option<String>) {
        self.remarks.extend(warning.clone());
        self.warnings.extend(warning);
    }

    /// Whether the vault has the snapshot with this label, or never will.
    pub(crate) fn is_settled(&self, label: &str) -> bool {
        let is_open = |entry: &Entry| entry.action == Action::Failed && entry.status != Status::Damaged;
        self.snapshots.iter().any(|entry| entry.snapshot == label && entry.timestamp.is_some() && !is_open(entry))
    }

    fn verb(&self, action: Action) -> &'static str {
        match (action, self.dry_run) {
            (Action::Stored, false) => "stored",
            (Action::Stored, true) => "would store",
            (Action::Deleted, false) => "deleted",
            (Action::Deleted, true) => "would delete",
            (Action::Expired, false) => "expired",
            (Action::Expired, true) => "would expire",
            (Action::Present, _) => "already stored",
            (Action::Skipped, _) => "skipped",
            (Action::Failed, _) => "NOT STORED",
            (Action::Kept, _) => "kept",
        }
    }

    fn line(&self, entry: &Entry) -> String {
        let other_label = entry.vault_label.as_ref().filter(|label| **label != entry.snapshot);
        let mut details =
            Vec::from_iter((entry.status > Status::Ok).then(|| format!("its status is {}", entry.status.name())));
        details.extend((entry.action == Action::Stored).then(|| format!("{} new", size(entry.stored_bytes))));
        details.extend(entry.reason.clone());
        let label = other_label.map(|label| format!(" as {label}")).unwrap_or_default();
        let colon = if details.is_empty() { "" } else { ": " };
        format!("{} {}{label}{colon}{}", self.verb(entry.action), entry.snapshot, details.join("; "))
    }

    fn count(&self, action: Action) -> usize {
        self.snapshots.iter().filter(|entry| entry.action == action).count()
    }

    pub(crate) fn verdict(&self) -> Verdict {
        let worst = self.snapshots.iter().map(|entry| entry.status).fold(self.findings.status(), Status::max);
        let has_failed =
            self.has_failed || self.count(Action::Failed) > 0 || self.backups.iter().any(|one| one.error.is_some());
        match worst.verdict() {
            _ if self.is_vault_damaged => Verdict::Damaged,
            Verdict::Done if has_failed => Verdict::Failed,
            verdict => verdict,
        }
    }

    pub(crate) fn into_outcome(self, is_quiet: bool) -> Outcome {
        let lines = if is_quiet { self.problems() } else { self.lines() };
        Outcome { text: lines.join("\n"), json: serde_json::json!(self), verdict: self.verdict() }
    }

    fn problems(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.backups.iter().filter(|one| one.error.is_some()).map(Taken::line));
        lines.extend(self.findings.listed.iter().filter(|found| found.kind > Fault::Extra).map(ToString::to_string));
        for entry in self.snapshots.iter().filter(|entry| entry.status > Status::Ok || entry.action == Action::Failed) {
            lines.extend(std::iter::once(self.line(entry)).chain(entry.findings.lines()));
        }
        lines.extend(
            self.warnings.iter().filter(|one| !self.remarks.contains(one)).map(|warning| format!("warning: {warning}")),
        );
        lines
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.backups.iter().map(Taken::line));
        lines.extend(self.findings.listed.iter().map(ToString::to_string));
        for entry in &self.snapshots {
            lines.extend(std::iter::once(self.line(entry)).chain(entry.findings.lines()));
        }
        for (place, fates) in [("source", &self.source), ("vault", &self.retention)] {
            lines.extend(fates.iter().map(|fate| {
                let reason = fate.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
                format!("{} {} in the {place}{reason}", self.verb(fate.action), fate.snapshot)
            }));
        }
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(
            (self.read_back_bytes > 0).then(|| format!("read back {} of the vault", size(self.read_back_bytes))),
        );
        lines.push(format!(
            "{}vault '{}': {} stored, {} already there, {} not stored; read {}, added {}, freed {}",
            if self.dry_run { "dry run, nothing was written. A real run would give " } else { "" },
            self.vault,
            self.count(Action::Stored),
            self.count(Action::Present),
            self.count(Action::Failed),
            size(self.read_bytes),
            size(self.stored_bytes),
            size(self.freed_bytes)
        ));
        lines
    }
}
