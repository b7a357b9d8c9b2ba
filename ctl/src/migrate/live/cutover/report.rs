//! Builds and formats the report of a cutover, without I/O.

use super::machine::Outcome;
use super::verify::Round;
use crate::migrate::left_behind;
use crate::migrate::live::pass::Pass;
use crate::migrate::plan::Request;
use crate::migrate::protection::Protection;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct VerifiedPass {
    #[serde(flatten)]
    pub(super) pass: Pass,
    pub(super) in_pause: bool,
    pub(super) verified: Round,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    CutOver,
    /// An earlier `--cutover` command had already verified the target and committed the cutover.
    AlreadyCutOver,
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

    pub(super) fn text(&self) -> String {
        let Request { database, from, to, repository, .. } = self.request;
        let mut lines = vec![format!("Cutover of {database} from {from} to {to}")];
        lines.extend((1..).zip(self.passes).map(|(number, pass)| pass.line(number)));
        lines.extend(self.pause_seconds.map(|seconds| format!("write pause: {seconds:.2} s")));
        let last = self.passes.last();
        if let Some(VerifiedPass { pass, verified, .. }) = last {
            lines.push(format!("snapshot {} stays in repository {repository}", pass.snapshot));
            lines.extend(pass.warnings.iter().map(|warning| format!("warning: {warning}")));
            if !verified.inexact_columns.is_empty() {
                lines.push(format!("floating-point sums are not compared: {}", verified.inexact_columns.join(", ")));
            }
        }
        lines.push(String::new());
        lines.extend(left_behind::lines(&self.left_behind));
        lines.extend(self.protection.iter().flat_map(Protection::lines));
        let (reason, partitions) = (self.reason.unwrap_or_default(), last.map_or(0, |last| last.verified.partitions));
        lines.push(match self.result {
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
        });
        lines.join("\n")
    }
}

impl VerifiedPass {
    pub(super) fn line(&self, number: usize) -> String {
        let when = if self.in_pause { " (in the pause)" } else { "" };
        format!("pass {number}{when}: {}; {} rows compared", self.pass, self.verified.rows_read)
    }
}
