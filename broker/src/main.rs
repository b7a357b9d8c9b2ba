//! Starts the broker. Exit codes: 0 for a requested stop, 1 for a runtime failure, 2 for invalid arguments or
//! configuration.

use clap::Parser;
use coffer_broker::config::Config;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, ErrorKind, Result, config, telemetry};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// How long the runtime waits for remaining work at exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Coffer broker: an object store proxy over gRPC.
#[derive(Debug, Parser)]
#[command(name = "coffer-broker", version)]
struct Arguments {
    /// Configuration file (TOML); without it every option has its default.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Overrides the option listen: gRPC address, host:port.
    #[arg(long)]
    listen: Option<String>,
    /// Overrides the option http_listen: address of /metrics and /api/health, host:port.
    #[arg(long)]
    http_listen: Option<String>,
    /// Added to the option local_roots: a directory that may hold file:// repositories.
    #[arg(long = "local-root")]
    local_roots: Vec<PathBuf>,
}

impl Arguments {
    fn config(self) -> Result<Config> {
        let beside = self.config.as_deref().and_then(Path::parent).map(Path::to_owned);
        let mut config: Config = self.config.map_or_else(|| Ok(Config::default()), |path| config::load(&path))?;
        config.conf_dir = config.conf_dir.or(beside);
        config.listen = self.listen.unwrap_or(config.listen);
        config.http_listen = self.http_listen.unwrap_or(config.http_listen);
        config.local_roots.extend(self.local_roots);
        config.check().map(|()| config)
    }
}

fn main() -> ExitCode {
    match Arguments::parse().config() {
        Err(error) => failed(&error, 2),
        Ok(config) => serve(config).map_or_else(|error| failed(&error, exit_code(&error)), |()| ExitCode::SUCCESS),
    }
}

fn serve(config: Config) -> Result<()> {
    telemetry::start(&config.log);
    let shutdown = Shutdown::new();
    let runtime = tokio::runtime::Runtime::new()?;
    let outcome = runtime.block_on(async {
        shutdown.on_signals()?;
        coffer_broker::run(config, shutdown).await
    });
    // A thread blocked on a dead mount never finishes, so bound the wait.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    outcome
}

/// The exit code: 2 for invalid configuration, which a restart cannot fix, otherwise 1.
fn exit_code(error: &Error) -> u8 {
    if error.kind() == ErrorKind::Invalid { 2 } else { 1 }
}

fn failed(error: &Error, code: u8) -> ExitCode {
    telemetry::print_fatal(&format!("coffer-broker: {error}"));
    ExitCode::from(code)
}
