//! `cofferctl migrate`: moves databases to another cluster through a repository.
//!
//! `copies` makes single copies. `live` keeps a standby of a database that is accepting writes, and switches over to it.

// The simulation runs this module.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod accounts;
mod board;
mod check;
mod checksums;
mod command;
mod compare;
mod copies;
mod database;
mod left_behind;
mod live;
mod once;
mod plan;
mod preview;
mod probe;
mod progress;
mod properties;
mod protection;
mod report;
mod side;
mod snapshot;

use crate::cli::MigrateArgs;
use crate::url::login;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use command::{Command, check_name};
use futures::FutureExt;
use side::Cluster;
use std::path::PathBuf;
use std::process::ExitCode;

pub(crate) async fn run(args: &MigrateArgs) -> Result<ExitCode> {
    let from = args.from.as_ref().map(|from| login(from, &args.from_password, args.from_ca.as_deref())).transpose()?;
    let to = login(&args.to, &args.to_password, args.to_ca.as_deref())?;
    let optional = args.repository.iter().chain(&args.to_repository).chain(&args.tables).chain(&args.label);
    optional.chain(&args.databases).try_for_each(|name| check_name(name))?;
    if args.has_many() && !args.tables.is_empty() {
        return Err(Error::invalid("--tables names the tables of one database; give only one --database"));
    }
    let suffix = if args.has_many() { String::new() } else { format!("-{}", args.databases[0]) };
    let dir = args.dir.clone().unwrap_or_else(|| PathBuf::from(format!("coffer-migrate{suffix}")));
    let dir = &std::path::absolute(&dir).context(|| format!("directory {}", dir.display()))?;
    let (source, target) = (from.map(|from| Cluster::new("source", from, args)), Cluster::new("target", to, args));
    if args.promote {
        return live::promote::run(args, source, target, dir).boxed().await;
    }
    let (Some(source), Some(repository)) = (source, &args.repository) else {
        return Err(Error::invalid("--from and --repository are required"));
    };
    let command = &Command { args, source, target, repository, dir };
    if command.databases().await.map_err(side::denied_to_invalid)?.is_empty() {
        return Err(Error::invalid("there is nothing to migrate: the source has no database; check --from"));
    }
    if args.follow || args.cutover { live::run(command).boxed().await } else { copies::run(command).boxed().await }
}
