//! Shell completions, generated from the command-line definition.

use crate::cli::Cli;
use clap::CommandFactory;
use clap_complete::Shell;

/// The completion script of cofferctl. `bench` is coffer-bench's command line, used for the `bench` subcommand.
pub fn script(shell: Shell, bench: Option<clap::Command>) -> String {
    let mut command = Cli::command();
    if let Some(bench) = bench {
        command = command.mut_subcommand("bench", |_| bench.name("bench"));
    }
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut command, "cofferctl", &mut text);
    String::from_utf8_lossy(&text).trim_end().to_owned()
}
