//! The result of a check: severity, subject and advice. No I/O.

use crate::screen;
use serde::Serialize;

const MAX_NAMED_DATABASES: usize = 3;
const GUIDE: &str = "The guide is /usr/share/doc/coffer-ctl/README.md, or deploy/README.md in the source tree.";

/// Severity of a finding, in increasing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    Ok,
    /// The subject works, but needs attention soon.
    Warning,
    /// The subject does not work, or will cause a loss.
    Problem,
}

/// The result of one check on one subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    pub(crate) check: &'static str,
    /// The subject, such as a node, disk or table.
    pub(crate) about: String,
    pub(crate) found: String,
    /// The suggested fix; empty if none is needed.
    pub(crate) advice: String,
    /// The statements and commands that follow the advice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) steps: Vec<String>,
    /// The affected databases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) databases: Vec<String>,
    /// The causes of health that it explains.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) causes: Vec<String>,
    /// The whole message, if `found` is only its start.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) detail: String,
    /// Whether rows are missing or cannot be read.
    #[serde(skip)]
    pub(crate) misses_rows: bool,
    #[serde(skip)]
    pub(crate) listed: Listed,
}

/// Whether the leader's list of problems covers a finding that `cofferctl` has derived itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listed {
    No,
    Yes,
    /// Only if it has an outage of a repository or a broker.
    AsOutage,
}

impl Finding {
    pub(crate) fn ok(check: &'static str, about: &str, found: impl Into<String>) -> Finding {
        Finding {
            level: Level::Ok,
            check,
            about: about.to_owned(),
            found: found.into(),
            advice: String::new(),
            steps: Vec::new(),
            databases: Vec::new(),
            causes: Vec::new(),
            detail: String::new(),
            misses_rows: false,
            listed: Listed::No,
        }
    }

    pub(crate) fn listed(self, listed: Listed) -> Finding {
        Finding { listed, ..self }
    }

    /// The sentence that names the affected databases, with a space before it. It is empty if the subject says the same.
    pub(crate) fn affects(&self) -> String {
        let named = self.databases[..self.databases.len().min(MAX_NAMED_DATABASES)].join(", ");
        match self.databases.len() {
            0 => String::new(),
            1 if self.about.ends_with(&format!("database {named}")) => String::new(),
            1 => format!(" It affects database {named}."),
            count if count <= MAX_NAMED_DATABASES => format!(" It affects the databases {named}."),
            count => format!(" It affects {count} databases, such as {named}."),
        }
    }

    /// What was found, and whom it affects.
    pub(crate) fn sentences(&self) -> String {
        let affects = self.affects();
        format!("{}: {}{}{affects}", self.about, self.found, if affects.is_empty() { "" } else { "." })
    }

    pub(crate) fn warning(check: &'static str, about: &str, found: impl Into<String>, advice: &str) -> Finding {
        Finding { level: Level::Warning, advice: advice.to_owned(), ..Finding::ok(check, about, found) }
    }

    pub(crate) fn problem(check: &'static str, about: &str, found: impl Into<String>, advice: &str) -> Finding {
        Finding { level: Level::Problem, advice: advice.to_owned(), ..Finding::ok(check, about, found) }
    }
}

pub(crate) fn worst(findings: &[Finding]) -> Level {
    findings.iter().map(|finding| finding.level).max().unwrap_or(Level::Ok)
}

/// Render the findings and their advice as text. The most severe come last, where they are most visible.
pub(crate) fn text(findings: &[Finding], colours: bool) -> String {
    let mut sorted: Vec<&Finding> = findings.iter().collect();
    sorted.sort_by_key(|finding| (finding.level, finding.misses_rows));
    // A name or location could otherwise control the terminal.
    let shown = |text: &str| text.replace(|letter: char| letter.is_control() && letter != '\n', " ");
    let mut lines = Vec::new();
    for finding in sorted {
        let (word, colour) = match finding.level {
            Level::Ok => ("ok     ", "32"),
            Level::Warning => ("warning", "33"),
            Level::Problem => ("PROBLEM", "31"),
        };
        let word = screen::coloured(word, colour, colours);
        lines.push(format!("{word}  {:<9} {}", finding.check, shown(&finding.sentences())));
        if !finding.advice.is_empty() {
            lines.push(format!("{:9}{:<9} -> {}", "", "", shown(&finding.advice)));
        }
        lines.extend(finding.steps.iter().map(|step| format!("{:22}{}", "", shown(step))));
    }
    if findings.iter().any(|finding| finding.advice.contains("of the guide")) {
        lines.push(GUIDE.to_owned());
    }
    let count = |level| findings.iter().filter(|finding| finding.level == level).count();
    let (problems, warnings) = (count(Level::Problem), count(Level::Warning));
    lines.push(format!("{problems} problems, {warnings} warnings, {} checks", findings.len()));
    lines.join("\n")
}

pub(crate) fn json(findings: &[Finding]) -> serde_json::Value {
    serde_json::json!({ "level": worst(findings), "findings": findings })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_severe_finding_is_printed_last_with_advice() {
        let findings = [
            Finding::problem("nodes", "backend h:1", "dead", "start it"),
            Finding::ok("nodes", "backend h:2", "alive"),
            Finding::warning("disks", "h:2", "90 % full", "add one"),
        ];
        assert_eq!((worst(&findings), worst(&findings[1..2]), worst(&[])), (Level::Problem, Level::Ok, Level::Ok));
        let shown = text(&findings, false);
        let lines: Vec<&str> = shown.lines().collect();
        assert!(lines[0].starts_with("ok ") && lines[3].starts_with("PROBLEM"), "{shown}");
        assert!(lines[4].trim_start().starts_with("-> start it"), "{shown}");
        assert_eq!(lines[5], "1 problems, 1 warnings, 3 checks");
        assert!(text(&findings, true).contains("\u{1b}[31mPROBLEM\u{1b}[0m"));
        let json = json(&findings);
        assert_eq!((&json["level"], &json["findings"][1]["level"]), (&"problem".into(), &"ok".into()));
    }
}
