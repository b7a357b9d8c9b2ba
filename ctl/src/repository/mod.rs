//! `cofferctl repository`: commands that access a repository's storage directly, without a cluster.

pub(crate) mod backups;
mod copy;
mod export;
mod list;
mod open;
mod outcome;
mod pasted;
mod points;
mod properties;
mod remove;
mod show;
mod snapshot;
mod verify;

pub(crate) use copy::copy_labels;
pub(crate) use open::{
    NewTarget, PlainStore, Purpose, exists, passphrase_from_environment, plain_store, repository as open, target,
};
pub(crate) use outcome::{Outcome, Verdict, size};
pub(crate) use remove::{log, open_locking};
pub(crate) use verify::{finding, outcome as verification_outcome};

use crate::cli::{LocationArgs, Output, RepositoryCommand};
use crate::{interrupt, screen};
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind, Result};
use std::process::ExitCode;

pub(crate) async fn run(command: &RepositoryCommand) -> ExitCode {
    let at = match command {
        RepositoryCommand::List(at) | RepositoryCommand::Points(at) => at,
        RepositoryCommand::Show(args) => &args.at,
        RepositoryCommand::Drop(args) => &args.of.at,
        RepositoryCommand::Hold(args) => &args.of.at,
        RepositoryCommand::Prune(args) => &args.at,
        RepositoryCommand::Verify(args) => &args.at,
        RepositoryCommand::Export(args) => &args.of.at,
        RepositoryCommand::Copy(args) => &args.at,
    };
    finish(at.output, execute(command, at)).await
}

/// Runs a command until a signal arrives, prints its outcome or its error, and returns the exit code.
pub(crate) async fn finish(output: Output, command: impl Future<Output = Result<Outcome>>) -> ExitCode {
    match interrupt::run_until_signal(command).await {
        Ok(outcome) => {
            let text = if output == Output::Json { outcome.json.to_string() } else { outcome.text };
            if !text.is_empty() {
                screen::stdout_line(&text);
            }
            outcome.verdict.into()
        }
        Err(error) => {
            screen::stderr_line(&format!("cofferctl: {error}"));
            if output == Output::Json {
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
        RepositoryCommand::Hold(args) => remove::hold(&repository, args).await,
        RepositoryCommand::Drop(args) => remove::drop(&repository, args).await,
        RepositoryCommand::Prune(args) => remove::prune(&repository, args).await,
    }
}

pub(crate) fn verdict(error: &Error) -> Verdict {
    match error.kind() {
        _ if error.reason() == Some(Reason::EncryptionKey) => Verdict::WrongKey,
        ErrorKind::Invalid | ErrorKind::NotSupported => Verdict::WrongRequest,
        ErrorKind::Corrupt => Verdict::Damaged,
        _ => Verdict::Failed,
    }
}
