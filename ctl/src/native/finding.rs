//! What a check found, and the status that follows from it.

use super::format::info::printable;
use super::format::layout::split_md5;
use crate::repository::Verdict;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fmt;

/// Further findings of one snapshot are only counted.
const MAX_FINDINGS: usize = 100_000;
const MAX_TEXT_CHARS: usize = 1_000;

/// From the least to the most serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fault {
    /// A foreign file that RESTORE ignores.
    #[serde(rename = "foreign")]
    Extra,
    /// Something could not be established.
    Unknown,
    /// A foreign file on which RESTORE fails.
    #[serde(rename = "foreign")]
    Obstacle,
    Damaged,
    Missing,
}

/// From the best to the worst. Only `Ok` is *sound*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    /// It has no info: the backup is running or has failed.
    Unfinished,
    /// Its listing agrees with its info, and nothing else was read.
    Unchecked,
    Ok,
    Unknown,
    Damaged,
}

impl Status {
    pub(super) fn name(self) -> &'static str {
        match self {
            Status::Unfinished => "unfinished",
            Status::Unchecked => "unchecked",
            Status::Ok => "ok",
            Status::Unknown => "unknown",
            Status::Damaged => "damaged",
        }
    }

    pub(super) fn verdict(self) -> Verdict {
        match self {
            Status::Unfinished | Status::Unchecked | Status::Ok => Verdict::Done,
            Status::Unknown => Verdict::Failed,
            Status::Damaged => Verdict::Damaged,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) kind: Fault,
    /// Below the label's folder, or for the repository below its own.
    pub(super) path: String,
    pub(super) table: Option<String>,
    pub(super) partition: Option<String>,
    pub(super) problem: String,
}

impl Finding {
    pub(super) fn new(kind: Fault, path: &str, problem: &str) -> Finding {
        let shown = |text: &str| printable(text).chars().take(MAX_TEXT_CHARS).collect();
        Finding { kind, path: shown(path), table: None, partition: None, problem: shown(problem) }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Fault::Extra | Fault::Obstacle => "foreign",
            Fault::Unknown => "unknown",
            Fault::Damaged => "damaged",
            Fault::Missing => "missing",
        };
        match self.table.as_ref().zip(self.partition.as_ref()) {
            Some((table, partition)) => write!(f, "{kind} in table {table}, partition {partition}: ")?,
            None => write!(f, "{kind}: ")?,
        }
        write!(f, "{}: {}", self.path, self.problem)
    }
}

#[derive(Debug, Default, Clone, Serialize)]
pub(super) struct Findings {
    #[serde(rename = "findings")]
    pub(super) listed: Vec<Finding>,
    #[serde(rename = "more_findings")]
    pub(super) more: u64,
    #[serde(skip)]
    worst: Option<Finding>,
    /// Several lists can miss the same file.
    #[serde(skip)]
    reported: HashSet<(Fault, String)>,
}

impl Findings {
    pub(super) fn add(&mut self, finding: Finding) {
        let is_worst = self.worst.as_ref().is_none_or(|worst| worst.kind < finding.kind);
        if is_worst {
            self.worst = Some(finding.clone());
        } else if self.listed.len() >= MAX_FINDINGS {
            self.more += 1;
            return;
        }
        let stem = split_md5(&finding.path).filter(|_| finding.kind == Fault::Missing).map(|(stem, _)| stem);
        if self.reported.insert((finding.kind, stem.unwrap_or(&finding.path).to_owned())) {
            self.listed.push(finding);
        }
    }

    /// The first of the most serious findings, unless all are harmless.
    pub(super) fn worst(&self) -> Option<&Finding> {
        self.worst.as_ref().filter(|worst| worst.kind > Fault::Extra)
    }

    pub(super) fn status(&self) -> Status {
        match self.worst().map(|worst| worst.kind) {
            None => Status::Ok,
            Some(Fault::Unknown) => Status::Unknown,
            Some(_) => Status::Damaged,
        }
    }

    /// Whether a file is missing or damaged.
    pub(super) fn has_lost_data(&self) -> bool {
        self.worst().is_some_and(|worst| worst.kind >= Fault::Damaged)
    }

    /// One indented line for each finding.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let more = (self.more > 0).then(|| format!("  and {} more", self.more));
        self.listed.iter().map(|finding| format!("  {finding}")).chain(more)
    }
}
