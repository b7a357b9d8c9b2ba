//! Migration of a database that is accepting writes: `--follow`, `--cutover` and `--promote`.
//!
//! There is no state file. The results of comparisons are kept by the target (`compared`). All other state is kept in
//! properties of the two databases (`marks`), and every change is
//! conditional on the values that were read, so a statement from a killed or superseded run is rejected.

mod admission;
mod catalog;
mod cleanup;
mod compared;
mod cutover;
mod display;
mod follow;
mod labels;
mod link;
mod lost_source;
mod marks;
mod pass;
mod periodic;
pub(super) mod promote;
mod recovery_point;
mod verify;

use super::command::Command;
use super::side::denied_to_invalid;
use crate::screen;
use admission::Admission;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::process::ExitCode;

pub(super) async fn run(command: &Command<'_>) -> Result<ExitCode> {
    let mut admission = Admission::new(command);
    let mut links = admission.new_links().await.map_err(denied_to_invalid)?;
    if links.is_empty() {
        return Err(Error::invalid("there is nothing to migrate: every database was left out; check --from and --to"));
    }
    if command.args.dry_run {
        let mut unmoved = Vec::new();
        for link in &mut links {
            // `--follow` starts beside a standby whose source has moved, and fails only its passes.
            let is_orphan = admission.orphans.contains(&link.request.database);
            if is_orphan {
                let name = &link.request.database;
                screen::stderr_line(&format!(
                    "note: the passes of {name} would fail, because it was cut over to another cluster"
                ));
            }
            let is_done = command.args.has_many() && link.has_moved().await?;
            unmoved.extend((!is_done && !is_orphan).then_some(link));
        }
        let plans = admission::plan(command, &mut unmoved).await?;
        let objections = command.review(&plans);
        command.print_plans(&plans, &objections);
        return Ok(if objections.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) });
    }
    match command.args.cutover {
        true => cutover::run(command, admission, links).boxed().await,
        false => follow::run(command, admission, links).boxed().await,
    }
}
