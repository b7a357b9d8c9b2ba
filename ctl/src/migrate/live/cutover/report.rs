//! Builds and formats the report of a cutover, without I/O.

use super::machine::Outcome;
use crate::migrate::left_behind;
use crate::migrate::live::pass::Pass;
use crate::migrate::live::verify::Round;
use crate::migrate::plan::{Request, merge_entries};
use crate::migrate::protection::Protection;
use crate::migrate::report::json;
use crate::screen;
use coffer_stdx::Result;
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Debug, Serialize)]
pub(super) struct VerifiedPass {
    #[serde(flatten)]
    pub(super) pass: Pass,
    pub(super) in_pause: bool,
    pub(super) verified: Round,
}

/// That of several databases is the last that any of them has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    /// An earlier `--cutover` command had already verified the target and committed the cutover.
    AlreadyCutOver,
    CutOver,
    RolledBack,
    Unfinished,
}

#[derive(Debug, Serialize)]
pub(super) struct Report<'a> {
    pub(super) result: Verdict,
    reason: Option<&'a str>,
    request: &'a Request,
    passes: &'a [VerifiedPass],
    /// Time from making the source read-only until either side accepted writes.
    pub(super) pause_seconds: Option<f64>,
    pub(super) left_behind: Vec<String>,
    /// `None` unless the database has moved.
    pub(super) protection: Option<Protection>,
}

impl<'a> Report<'a> {
    pub(super) fn new(outcome: &'a Outcome, request: &'a Request, passes: &'a [VerifiedPass]) -> Report<'a> {
        let (result, reason) = match outcome {
            Outcome::Moved if passes.iter().any(|pass| pass.in_pause) => (Verdict::CutOver, None),
            Outcome::Moved => (Verdict::AlreadyCutOver, None),
            Outcome::RolledBack(reason) => (Verdict::RolledBack, Some(reason.as_str())),
            Outcome::Unfinished(reason) => (Verdict::Unfinished, Some(reason.as_str())),
        };
        Report { result, reason, request, passes, pause_seconds: None, left_behind: Vec::new(), protection: None }
    }

    fn partitions(&self) -> u64 {
        self.passes.last().map_or(0, |last| last.verified.partitions)
    }

    /// Those of all passes, because each warns only about what it has changed.
    fn warnings(&self) -> Vec<String> {
        let all = BTreeSet::from_iter(self.passes.iter().flat_map(|one| &one.pass.warnings));
        let inexact =
            self.passes.last().map(|last| &last.verified.inexact_columns).filter(|columns| !columns.is_empty());
        let inexact = inexact.map(|columns| format!("floating-point sums are not compared: {}", columns.join(", ")));
        let earlier = self.passes.last().map(|last| last.verified.compared_earlier).filter(|count| *count > 0);
        let earlier = earlier.map(|count| {
            format!(
                "{count} partition(s) have rows that only an earlier run has compared. Their files seem unchanged, but were \
                 not read again; keep the source until the target's scrub has read them, which takes a week by default"
            )
        });
        all.into_iter().map(|warning| format!("warning: {warning}")).chain(inexact).chain(earlier).collect()
    }

    fn text(&self) -> String {
        let Request { database, from, to, repository, .. } = self.request;
        let mut lines = vec![format!("Cutover of {database} from {from} to {to}")];
        lines.extend((1..).zip(self.passes).map(|(number, pass)| pass.line(number)));
        lines.extend(self.pause_seconds.map(|seconds| format!("write pause: {seconds:.2} s")));
        let last = self.passes.last();
        if let Some(VerifiedPass { pass, .. }) = last {
            lines.push(format!("snapshot {} stays in repository {repository}", pass.snapshot));
        }
        lines.extend(self.warnings());
        lines.push(String::new());
        lines.extend(left_behind::lines(&self.left_behind));
        lines.extend(self.protection.iter().flat_map(Protection::lines));
        lines.push(self.result.conclusion(self.reason, self.partitions()));
        lines.join("\n")
    }
}

impl VerifiedPass {
    pub(super) fn line(&self, number: usize) -> String {
        let when = if self.in_pause { " (in the pause)" } else { "" };
        format!("pass {number}{when}: {}; {} rows compared", self.pass, self.verified.rows_read)
    }
}

impl Verdict {
    fn conclusion(self, reason: Option<&str>, partitions: u64) -> String {
        let reason = reason.unwrap_or_default();
        match self {
            Verdict::CutOver => format!(
                "CUT OVER: all partitions are equal ({partitions} compared). The target takes writes; the source stays read-only"
            ),
            Verdict::AlreadyCutOver => {
                "CUT OVER: an earlier run verified the target. It takes writes; the source stays read-only".to_owned()
            }
            Verdict::RolledBack => {
                format!("ROLLED BACK: {reason}. The source is as before, and this run did not open the target")
            }
            Verdict::Unfinished => format!("UNFINISHED: {reason}"),
        }
    }
}

/// The report on all databases of a cutover.
#[derive(Debug, Serialize)]
pub(super) struct Overview<'a> {
    pub(super) result: Verdict,
    reason: Option<&'a str>,
    /// Time from making the first source read-only until every database accepted writes on one side.
    pub(super) pause_seconds: Option<f64>,
    databases: Vec<Report<'a>>,
    pub(super) left_behind: Vec<String>,
    pub(super) protection: Option<Protection>,
}

impl<'a> Overview<'a> {
    /// `failure` is the first problem of any database.
    pub(super) fn new(databases: Vec<Report<'a>>, failure: Option<&'a str>) -> Overview<'a> {
        let worst = databases.iter().max_by_key(|one| one.result);
        let result = worst.map_or(Verdict::Unfinished, |one| one.result);
        let reason = if result == Verdict::RolledBack { failure } else { worst.and_then(|one| one.reason) };
        Overview { result, reason, pause_seconds: None, databases, left_behind: Vec::new(), protection: None }
    }

    /// The JSON and the text. A single database has a form of its own.
    pub(super) fn render(mut self, has_many: bool) -> Result<(String, String)> {
        let Some(only) = self.databases.pop_if(|_| !has_many) else { return Ok((json(&self)?, self.text())) };
        let Overview { pause_seconds, left_behind, protection, .. } = self;
        let only = Report { pause_seconds, left_behind, protection, ..only };
        Ok((json(&only)?, only.text()))
    }

    fn text(&self) -> String {
        let (all, mut lines) = (&self.databases, Vec::new());
        lines.extend(all.first().map(|one| format!("Cutover from {} to {}", one.request.from, one.request.to)));
        let row = |one: &Report<'_>| {
            let result = match one.result {
                Verdict::AlreadyCutOver => "cut over by an earlier run".to_owned(),
                Verdict::CutOver => format!("cut over, {} partitions compared", one.partitions()),
                Verdict::RolledBack => "rolled back".to_owned(),
                Verdict::Unfinished => one.result.conclusion(one.reason, 0),
            };
            vec![one.request.database.clone(), one.passes.len().to_string(), result]
        };
        lines.push(screen::table(&["database", "passes", "result"], &Vec::from_iter(all.iter().map(row))));
        lines.extend(self.pause_seconds.map(|seconds| format!("write pause: {seconds:.2} s")));
        let warnings = Vec::from_iter(all.iter().map(Report::warnings));
        lines.extend(merge_entries(
            all.iter().zip(&warnings).map(|(one, texts)| (one.request.database.as_str(), &texts[..])),
        ));
        lines.push(String::new());
        lines.extend(left_behind::lines(&self.left_behind));
        lines.extend(self.protection.iter().flat_map(Protection::lines));
        let moved = all.iter().filter(|one| one.result <= Verdict::CutOver).count();
        if (1..all.len()).contains(&moved) {
            lines.push(format!("{moved} database(s) are cut over, and take writes at the target. For the others:"));
        }
        lines.push(self.result.conclusion(self.reason, all.iter().map(Report::partitions).sum()));
        lines.join("\n")
    }
}
