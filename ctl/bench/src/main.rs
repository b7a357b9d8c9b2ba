//! coffer-bench: the benchmarks that `cofferctl bench` runs. Its exit codes are those of cofferctl.

mod backup;
mod basic;
mod broker_load;
mod catalog;
mod cli;
mod common;
mod cpu;
mod cutover;
mod ddl;
mod failover;
mod files;
mod fsync;
mod idle;
mod import;
mod incremental;
mod load;
mod metrics;
mod protection;
mod report;
mod restic;
mod rows;
mod sink;
mod store;
mod tablets;
mod timing;

use clap::{CommandFactory, Parser};
use cli::{BenchArgs, BenchCommand};
use coffer_stdx::Result;
use std::process::ExitCode;

fn main() -> ExitCode {
    coffer_ctl::run_internal_command(BenchArgs::command).unwrap_or_else(|| {
        let args = BenchArgs::parse();
        coffer_ctl::run_to_exit(async { run(&args).await.map(|()| ExitCode::SUCCESS) })
    })
}

async fn run(args: &BenchArgs) -> Result<()> {
    match &args.other {
        Some(BenchCommand::Ddl(ddl)) => ddl::run(ddl).await,
        Some(BenchCommand::Catalog(catalog)) => catalog::run(catalog).await,
        Some(BenchCommand::Store(args)) => store::run(args).await,
        Some(BenchCommand::Tablets(tablets)) => tablets::run(tablets).await,
        Some(BenchCommand::Failover(failover)) => failover::run(failover).await,
        Some(BenchCommand::Backup(args)) => backup::run(args).await,
        Some(BenchCommand::Incremental(args)) => incremental::run(args).await,
        Some(BenchCommand::Protection(args)) => protection::run(args).await,
        Some(BenchCommand::Cutover(args)) => cutover::run(args).await,
        Some(BenchCommand::Import(args)) => import::run(args).await,
        Some(BenchCommand::BrokerLoad(args)) => broker_load::run(args).await,
        None => basic::run(args).await,
    }
}
