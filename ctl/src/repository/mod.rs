//! `cofferctl repository`: commands that access a repository's storage directly, without a cluster.

mod copy;
mod export;
mod list;
mod open;
mod outcome;
mod points;
mod properties;
mod show;
mod snapshot;
mod verify;

pub(crate) use verify::finding;

use crate::cli::{LocationArgs, Output, RepositoryCommand};
use crate::{interrupt, screen};
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind, Result};
use outcome::{Outcome, Verdict};
use std::process::ExitCode;

pub(crate) async fn run(command: &RepositoryCommand) -> ExitCode {
    let at = match command {
        RepositoryCommand::List(at) | RepositoryCommand::Points(at) => at,
        RepositoryCommand::Show(args) => &args.at,
        RepositoryCommand::Verify(args) => &args.at,
        RepositoryCommand::Export(args) => &args.of.at,
        RepositoryCommand::Copy(args) => &args.at,
    };
    match interrupt::run_until_signal(execute(command, at)).await {
        Ok(outcome) => {
            screen::stdout_line(&if at.output == Output::Json { outcome.json.to_string() } else { outcome.text });
            outcome.verdict.into()
        }
        Err(error) => {
            screen::stderr_line(&format!("cofferctl: {error}"));
            if at.output == Output::Json {
                screen::json_error(&error);
            }
            verdict(&error).into()
        }
    }
}

async fn execute(command: &RepositoryCommand, at: &LocationArgs) -> Result<Outcome> {
    let repository = open::repository(at).await?;
    match command {
        RepositoryCommand::List(_) => list::run(&repository).await,
        RepositoryCommand::Points(_) => points::run(&repository).await,
        RepositoryCommand::Show(args) => show::run(&repository, args).await,
        RepositoryCommand::Verify(args) => verify::run(&repository, args).await,
        RepositoryCommand::Export(args) => export::run(&repository, args).await,
        RepositoryCommand::Copy(args) => copy::run(&repository, args).await,
    }
}

fn verdict(error: &Error) -> Verdict {
    match error.kind() {
        _ if error.reason() == Some(Reason::EncryptionKey) => Verdict::WrongKey,
        ErrorKind::Invalid | ErrorKind::NotSupported => Verdict::WrongRequest,
        ErrorKind::Corrupt => Verdict::Damaged,
        _ => Verdict::Failed,
    }
}
