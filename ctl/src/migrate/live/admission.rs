//! Chooses the databases of a live migration, and starts on none unless all can be moved.

use super::link::Link;
use super::marks::{self, Claim, Phase, Role};
use crate::migrate::command::{Command, Planned, in_parallel};
use crate::migrate::database::{STANDBY, is_on};
use crate::migrate::side::{denied_to_invalid, random_id};
use crate::screen;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeSet;

pub(super) struct Admission<'a> {
    command: &'a Command<'a>,
    role: Role,
    /// The id of this process in the marks of all its databases.
    pub(super) run: String,
    seen: BTreeSet<String>,
    /// Why `--all-databases` has left out some databases.
    pub(super) skipped: Vec<String>,
    /// The standbys whose source has moved elsewhere. Their passes fail, and do not stop those of the others.
    pub(super) orphans: BTreeSet<String>,
}

impl<'a> Admission<'a> {
    pub(super) fn new(command: &'a Command<'a>) -> Admission<'a> {
        let role = if command.args.cutover { Role::Cutover } else { Role::Follower };
        let (seen, skipped, orphans) = Default::default();
        Admission { command, role, run: random_id(), seen, skipped, orphans }
    }

    /// The databases that no earlier call has returned.
    pub(super) async fn new_links(&mut self) -> Result<Vec<Link>> {
        let (names, mut links) = (&self.command.databases().await? - &self.seen, Vec::new());
        let mut skipped = Vec::new();
        for name in &names {
            let mut link = Link::new(self.command, name, Claim::new(self.role, self.run.clone()));
            match if self.command.args.is_for_all() { self.reason_to_skip(&mut link).await? } else { None } {
                Some(reason) => skipped.push(format!("database {name}, which {reason}")),
                None => links.push(link),
            }
        }
        skipped.iter().for_each(|text| screen::stderr_line(&format!("note: leaving out {text}")));
        self.skipped.extend(skipped);
        self.seen.extend(names);
        Ok(links)
    }

    async fn reason_to_skip(&mut self, link: &mut Link) -> Result<Option<String>> {
        let name = &link.request.database;
        let source = link.source.properties(name).await?;
        if is_on(&source, STANDBY) {
            return Ok(Some("is itself a standby".to_owned()));
        }
        if marks::phase(&source).0 != Phase::Committed {
            return Ok(None);
        }
        let target = link.target.properties(name).await?;
        let Some(address) = marks::moved_elsewhere(&source, &target) else { return Ok(None) };
        if self.role == Role::Follower && is_on(&target, STANDBY) {
            self.orphans.insert(name.clone());
            return Ok(None);
        }
        Ok(Some(format!("was cut over to another cluster, at {address}")))
    }
}

pub(super) async fn plan(command: &Command<'_>, links: &mut [&mut Link]) -> Result<Vec<Planned>> {
    let work = links.iter_mut().map(|link| link.plan().boxed()).collect();
    Result::from_iter(in_parallel(command.args, work).await).map_err(denied_to_invalid)
}

/// Prints the plans of the databases that have no standby of this process yet, and creates those unless any plan is refused.
pub(super) async fn prepare(command: &Command<'_>, mut links: Vec<&mut Link>) -> Result<()> {
    links.retain(|link| !link.is_prepared);
    let objections = command.review(&plan(command, &mut links).await?);
    if !objections.is_empty() {
        return Err(Error::invalid(format!("the migration cannot start: {}", objections.join("; "))));
    }
    let work = links.iter_mut().map(|link| link.adopt().boxed()).collect();
    Result::from_iter(in_parallel(command.args, work).await)
}
