//! Starts the backend. Exit codes: 0 after a requested stop, 1 after a failure at startup or later, 2 for invalid
//! arguments or configuration.

use clap::Parser;
use coffer_be::allocator;
use coffer_be::config::Config;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, ErrorKind, Result, config, telemetry};
use std::path::PathBuf;
use std::process::ExitCode;

/// mimalloc returns memory to the OS after a load or transfer; the system allocator keeps each thread's freed memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Coffer backend: stores, loads and scans tablets, and transfers backups.
#[derive(Debug, Parser)]
#[command(name = "coffer-be", version)]
struct Arguments {
    /// Configuration file (TOML); without it every option has its default.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Overrides the option grpc_listen: host:port.
    #[arg(long)]
    grpc_listen: Option<String>,
    /// Overrides the option http_listen: host:port.
    #[arg(long)]
    http_listen: Option<String>,
    /// Overrides the option data_dirs; may be given several times.
    #[arg(long = "data-dir")]
    data_dirs: Vec<PathBuf>,
}

impl Arguments {
    fn config(self) -> Result<Config> {
        let mut config: Config = self.config.map_or_else(|| Ok(Config::default()), |path| config::load(&path))?;
        config.grpc_listen = self.grpc_listen.unwrap_or(config.grpc_listen);
        config.http_listen = self.http_listen.unwrap_or(config.http_listen);
        if !self.data_dirs.is_empty() {
            config.data_dirs = self.data_dirs;
        }
        config.check().map(|()| config)
    }
}

fn main() -> ExitCode {
    allocator::tune();
    match Arguments::parse().config() {
        Err(error) => failed(&error, 2),
        Ok(config) => serve(config).map_or_else(|error| failed(&error, exit_code(&error)), |()| ExitCode::SUCCESS),
    }
}

fn serve(config: Config) -> Result<()> {
    telemetry::start(&config.log);
    let runtime = tokio::runtime::Runtime::new()?;
    coffer_stdx::background::start(runtime.handle().clone())?;
    let shutdown = Shutdown::new();
    let ended = runtime.block_on(async {
        shutdown.on_signals()?;
        coffer_be::node::run(config, shutdown).await
    });
    // Blocking file work must not delay the exit.
    runtime.shutdown_background();
    ended
}

/// The exit code for an error. 2 means invalid configuration, which a restart will not fix.
fn exit_code(error: &Error) -> u8 {
    if error.kind() == ErrorKind::Invalid { 2 } else { 1 }
}

fn failed(error: &Error, code: u8) -> ExitCode {
    telemetry::print_fatal(&format!("coffer-be: {error}"));
    ExitCode::from(code)
}
