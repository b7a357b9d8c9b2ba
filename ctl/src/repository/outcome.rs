//! The result of a `repository` or `native` command, and its exit code.

use std::process::ExitCode;

/// How a command ended. The values are exit codes; 3 is used by `migrate`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Done = 0,
    Failed = 1,
    WrongRequest = 2,
    Damaged = 4,
    WrongKey = 5,
}

impl Verdict {
    pub(crate) fn damaged_if(damaged: bool) -> Verdict {
        if damaged { Verdict::Damaged } else { Verdict::Done }
    }
}

impl From<Verdict> for ExitCode {
    fn from(verdict: Verdict) -> ExitCode {
        ExitCode::from(verdict as u8)
    }
}

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) text: String,
    pub(crate) json: serde_json::Value,
    pub(crate) verdict: Verdict,
}

pub(crate) fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}
