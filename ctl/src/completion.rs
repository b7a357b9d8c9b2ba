//! Shell completions and man pages, generated from the command-line definition.

use crate::cli::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use std::path::Path;

/// The completion script of cofferctl. `bench` is coffer-bench's command line, used for the `bench` subcommand.
pub fn script(shell: Shell, bench: Option<clap::Command>) -> String {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut definition(bench), "cofferctl", &mut text);
    String::from_utf8_lossy(&text).trim_end().to_owned()
}

/// Writes a man page for cofferctl and for each of its commands into `dir`.
pub(crate) fn write_man_pages(dir: &Path, bench: clap::Command) -> Result<()> {
    clap_mangen::generate_to(definition(Some(bench)), dir).context(|| format!("write man pages to {}", dir.display()))
}

fn definition(bench: Option<clap::Command>) -> clap::Command {
    match bench {
        Some(bench) => Cli::command().mut_subcommand("bench", |_| bench.name("bench")),
        None => Cli::command(),
    }
}
