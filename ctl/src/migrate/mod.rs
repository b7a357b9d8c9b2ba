//! `cofferctl migrate`: moves a database to another cluster through a repository.
//!
//! `once` makes a single copy. `live` keeps a standby of a database that is accepting writes, and switches over to it.

mod accounts;
mod check;
mod compare;
mod database;
mod left_behind;
mod live;
mod once;
mod plan;
mod probe;
mod progress;
mod properties;
mod protection;
mod report;
mod side;
mod snapshot;

use crate::cli::MigrateArgs;
use crate::sql::Login;
use crate::url::login;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use plan::Request;
use side::Cluster;
use std::path::PathBuf;
use std::process::ExitCode;

pub(crate) async fn run(args: &MigrateArgs) -> Result<ExitCode> {
    let from = args.from.as_ref().map(|from| login(from, &args.from_password, args.from_ca.as_deref())).transpose()?;
    let to = login(&args.to, &args.to_password, args.to_ca.as_deref())?;
    check_names(args)?;
    let dir = args.dir.clone().unwrap_or_else(|| PathBuf::from(format!("coffer-migrate-{}", args.database)));
    let dir = std::path::absolute(&dir).context(|| format!("directory {}", dir.display()))?;
    if args.promote {
        let source = from.map(|from| Cluster::new("source", from));
        return live::promote::run(args, source, Cluster::new("target", to), &dir).await;
    }
    let (Some(from), Some(repository)) = (from, &args.repository) else {
        return Err(Error::invalid("--from and --repository are required"));
    };
    let request = request(args, repository, &from, &to);
    let (source, target) = (Cluster::new("source", from), Cluster::new("target", to));
    if args.follow || args.cutover {
        return live::run(args, request, source, target, &dir).await;
    }
    once::run(args, request, source, target, &dir).await
}

/// Reject names that are empty or would break the quoting in SQL statements.
fn check_names(args: &MigrateArgs) -> Result<()> {
    let optional = args.repository.iter().chain(&args.to_repository).chain(&args.tables).chain(&args.label);
    match optional.chain([&args.database]).find(|name| name.is_empty() || name.contains(['`', '"', '\\'])) {
        Some(name) => Err(Error::invalid(format!(
            "invalid name {name:?}: use a non-empty name without backticks, double quotes or backslashes"
        ))),
        None => Ok(()),
    }
}

fn request(args: &MigrateArgs, repository: &str, from: &Login, to: &Login) -> Request {
    let at = |login: &Login| format!("{}@{}", login.user, login.address);
    Request {
        from: at(from),
        to: at(to),
        repository: repository.to_owned(),
        to_repository: args.to_repository.as_deref().unwrap_or(repository).to_owned(),
        database: args.database.clone(),
        tables: args.tables.clone(),
        restore_properties: args.restore_properties.clone(),
    }
}
