//! Migration of a database that is accepting writes: `--follow`, `--cutover` and `--promote`.
//!
//! There is no state file. All state is kept in properties of the two databases (`marks`), and every change is
//! conditional on the values that were read, so a statement from a killed or superseded run is rejected.

mod cleanup;
mod cutover;
mod follow;
mod labels;
mod link;
mod marks;
mod pass;
pub(super) mod promote;
mod recovery_point;

use super::plan::Request;
use super::report;
use super::side::{Cluster, denied_to_invalid};
use crate::cli::{MigrateArgs, Output};
use crate::screen;
use coffer_stdx::Result;
use link::Link;
use marks::Role;
use std::path::Path;
use std::process::ExitCode;

pub(super) async fn run(
    args: &MigrateArgs,
    request: Request,
    source: Cluster,
    target: Cluster,
    dir: &Path,
) -> Result<ExitCode> {
    let role = if args.cutover { Role::Cutover } else { Role::Follower };
    let mut link = Link::new(args, request, source, target, role);
    if args.dry_run {
        let plan = link.plan().await.map_err(denied_to_invalid)?.plan;
        if args.output == Output::Json {
            screen::line(&format!("{:#}", report::plan_json(&plan, &link.request, &link.label_prefix)));
        }
        return Ok(if plan.objections.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) });
    }
    match role {
        Role::Cutover => cutover::run(args, link, dir).await,
        Role::Follower => follow::run(args, link, dir).await,
    }
}
