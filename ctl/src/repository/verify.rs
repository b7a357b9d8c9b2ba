//! `repository verify`: the checks of VERIFY, in this process. The result is recorded only with `--record`.

use super::backups::{Choice, Native};
use super::outcome::{Outcome, Verdict, size};
use super::snapshot;
use crate::cli::{VerifyArgs, VerifyMode};
use crate::client::progress;
use coffer_repo::Repository;
use coffer_repo::verify::{Depth, Finding, Observer, Report, Request, Scope, Selection};
use coffer_stdx::{Error, Result};
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::json;
use std::collections::BTreeSet;

struct Progress(ProgressBar);

impl Observer for Progress {
    fn planned(&self, total_bytes: u64) {
        self.0.set_message("checking packs");
        progress::set_bytes(&self.0, 0, total_bytes);
    }

    fn read(&self, bytes: u64) {
        self.0.inc(bytes);
    }
}

pub(super) async fn run(repository: &Repository, args: &VerifyArgs) -> Result<Outcome> {
    let depth = if args.mode == VerifyMode::Full { Depth::Full } else { Depth::Quick };
    let selection = match args.sample {
        Some(_) if depth == Depth::Quick => return Err(Error::invalid("--sample needs --mode full")),
        Some(parts_per_million) => Selection::Sample { parts_per_million, salt: coffer_stdx::time::now_ms() },
        None => Selection::All,
    };
    let scope = match &args.snapshot {
        Some(label) => {
            let choice = Choice { label, timestamp: args.timestamp.as_deref(), source: args.source.as_deref() };
            let found = snapshot::named(snapshot::matching(repository, choice).await?, label);
            let is_single = args.timestamp.is_some() || Native::of(&found).is_some();
            Scope::Label { label: found.entry.label, timestamp: is_single.then_some(found.entry.timestamp) }
        }
        None => Scope::Repository,
    };
    let bar = Progress(progress::spinner("checking metadata").with_finish(ProgressFinish::AndClear));
    let request = Request { scope, depth, selection };
    let report = match args.record {
        true => repository.verify_and_record(&request, &bar).await?,
        false => repository.verify(&request, &bar).await?,
    };
    Ok(outcome(repository, &report, args.mode))
}

pub(crate) fn outcome(repository: &Repository, report: &Report, mode: VerifyMode) -> Outcome {
    let mut json = json!(report);
    json["repository"] = json!(repository.info().name);
    json["mode"] = json!(mode.name());
    let verdict = match report.damaged_objects {
        0 if report.is_unrecorded() => Verdict::Failed,
        count => Verdict::damaged_if(count > 0),
    };
    Outcome { text: text(report, mode.name()), json, verdict }
}

fn text(report: &Report, mode: &str) -> String {
    let mut lines: Vec<String> = report.findings.iter().flat_map(finding).collect();
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    let result = match (report.damaged_objects, report.findings.len() as u64) {
        (0, _) => "no damage found".to_owned(),
        (damaged, shown) if shown < damaged => format!("damaged objects: {damaged}, of which {shown} are listed"),
        (damaged, _) => format!("damaged objects: {damaged}"),
    };
    let (snapshots, checked, packs) = (report.snapshots, report.checked_packs, report.packs);
    let bytes = size(report.checked_bytes);
    lines.push(format!("{mode} check of {snapshots} snapshots and {checked} of {packs} packs ({bytes}): {result}"));
    lines.join("\n")
}

/// The lines that describe one damaged object.
pub(crate) fn finding(finding: &Finding) -> Vec<String> {
    let list = |title: &str, names: &BTreeSet<String>| {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| format!("  {title}: {}", names.join(", ")))
    };
    let mut lines = vec![format!("{}: {}", finding.object, finding.problem)];
    lines.extend(list("snapshots", &finding.snapshots));
    lines.extend(list("partitions", &finding.partitions));
    lines.extend(finding.truncated.then(|| "  and more".to_owned()));
    lines
}
