//! Starts the frontend. Exit codes: 0 after a requested stop, 1 on a startup or runtime failure, 2 for invalid
//! arguments or configuration.

mod allocator;

use clap::Parser;
use coffer_fe::arguments::Arguments;
use coffer_fe::exec::variables::SERVER_VERSION;
use coffer_fe::node::Node;
use coffer_fe::tools;
use coffer_fe_cluster::config::Config;
use coffer_fe_query as query;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, ErrorKind, Result, telemetry};
use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args_os().skip(1).eq([query::WORKER_ARGUMENT]) {
        return query::run_worker(SERVER_VERSION).map_or_else(|error| failed(&error, 1), |()| ExitCode::SUCCESS);
    }
    allocator::tune();
    let arguments = Arguments::parse();
    let tool = arguments.tool.clone();
    match (arguments.config(), tool) {
        (Err(error), _) => failed(&error, 2),
        (Ok(config), Some(tool)) => {
            let done = tools::run(&tool, &config, std::io::stdout());
            done.map_or_else(|error| failed(&error, 1), |()| ExitCode::SUCCESS)
        }
        (Ok(config), None) => {
            serve(config).map_or_else(|error| failed(&error, code_of(&error)), |()| ExitCode::SUCCESS)
        }
    }
}

fn serve(config: Config) -> Result<()> {
    telemetry::start(&config.log);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(coffer_fe_meta::limits::THREAD_STACK_BYTES)
        .build()?;
    let shutdown = Shutdown::new();
    let ended = runtime.block_on(async {
        shutdown.on_signals()?;
        Node::bind(config).await?.with_query_workers().serve(shutdown).await
    });
    // Do not let blocked file I/O keep the process alive.
    runtime.shutdown_background();
    ended
}

/// The exit code for an error. 2 means invalid configuration, so a restart will not help.
fn code_of(error: &Error) -> u8 {
    if error.kind() == ErrorKind::Invalid { 2 } else { 1 }
}

fn failed(error: &Error, code: u8) -> ExitCode {
    telemetry::print_fatal(&format!("coffer-fe: {error}"));
    ExitCode::from(code)
}
