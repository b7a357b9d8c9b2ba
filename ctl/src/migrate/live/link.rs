//! The two clusters of a live migration: the checks before it starts, and the creation of the standby.

use super::marks::{self, Change, Claim, MIGRATION, MOVED_TO, OPENED, Role, SINCE, SOURCE, SOURCE_ADDRESS};
use crate::migrate::command::{Command, Planned};
use crate::migrate::database::{Properties, STANDBY, get, is_on, of};
use crate::migrate::plan::{self, Request};
use crate::migrate::probe;
use crate::migrate::side::{Cluster, TOO_OLD, random_id};
use coffer_repo::layout::timestamp_text;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum length of the snapshot label prefix. Leaves room for two ids within the label limit of 195 bytes.
const MAX_LABEL_PREFIX_BYTES: usize = 160;
/// A cluster that takes longer than this to return a database's properties counts as unreachable.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Link {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
    pub(super) request: Request,
    pub(super) claim: Claim,
    pub(super) label_prefix: String,
    /// The label of the latest snapshot that this process started.
    pub(super) latest_label: String,
    /// The labels of this migration that may be in the repository.
    pub(super) written: BTreeSet<String>,
    /// The source's identity and the target's properties, as `plan` has found them.
    planned: (String, Properties),
    pub(super) is_prepared: bool,
}

impl Link {
    pub(super) fn new(command: &Command<'_>, database: &str, claim: Claim) -> Link {
        let mut label_prefix = command.args.label.clone().unwrap_or_else(|| format!("migrate_{database}"));
        label_prefix.truncate(label_prefix.floor_char_boundary(MAX_LABEL_PREFIX_BYTES));
        let (source, target, request) = (command.source.clone(), command.target.clone(), command.request(database));
        let (latest_label, written, planned) = Default::default();
        Link { source, target, request, claim, label_prefix, latest_label, written, planned, is_prepared: false }
    }

    /// Whether a cutover to this target has been committed.
    pub(super) async fn has_moved(&mut self) -> Result<bool> {
        let name = &self.request.database;
        let (source, target) = (self.source.properties(name).await?, self.target.properties(name).await?);
        Ok(source.get(MOVED_TO).is_some_and(|id| id == get(&target, MIGRATION)))
    }

    /// Checks both clusters. Changes no database.
    pub(super) async fn plan(&mut self) -> Result<Planned> {
        let Link { source, target, request, .. } = self;
        let name = &request.database;
        let (from, to) =
            (source.inspect(name, &request.repository).await?, target.inspect(name, &request.to_repository).await?);
        let (here, there) = (source.properties(name).await?, target.properties(name).await?);
        let identity = source.identity(name).await?;
        let mut plan = plan::for_standby(request, &from, &to, is_on(&there, STANDBY));
        if is_on(&there, STANDBY) && is_followed(&there) && get(&there, SOURCE) != identity {
            plan.objections.push(format!(
                "the target is the standby of another cluster, or of a database that was dropped since, and may be its only copy. \
                 To have it erased and replaced, run there: ALTER DATABASE `{name}` SET \
                 PROPERTIES (\"{SOURCE}\" = \"\")"
            ));
        } else if is_on(&there, STANDBY) && is_followed(&there) && marks::was_rolled_back(&here, &there) {
            plan.objections.push(rollback_message(request));
        }
        plan.objections.extend(marks::moved_elsewhere(&here, &there).map(|address| moved_message(request, address)));
        if self.claim.role == Role::Cutover && is_on(&here, STANDBY) {
            plan.objections.push("the source is itself a standby; open it first".to_owned());
        }
        for cluster in [&mut *source, &mut *target] {
            if is_too_old(cluster, name).await? {
                plan.objections.push(format!(
                    "the {} does not support standby databases; upgrade all its frontends",
                    cluster.role
                ));
            }
        }
        probe::check_repositories(&mut plan, request, (source, &from), (target, &to)).await?;
        let mut steps = vec![
            format!("at {}: keep database {name} a standby, which refuses all other writes", request.to),
            format!("back up at {} and restore at the target, through repository {}", request.from, request.repository),
        ];
        steps.push(match self.claim.role {
            Role::Follower => "repeat that incrementally, and drop the older snapshots".to_owned(),
            Role::Cutover => "verify, make the source read-only, copy and verify the rest, open the target".to_owned(),
        });
        self.planned = (identity, there);
        Ok(Planned { request: request.clone(), label: self.label_prefix.clone(), plan, steps })
    }

    /// Makes the target a standby of the source, unless it already is. Call this if `plan` has found no objection.
    pub(super) async fn adopt(&mut self) -> Result<()> {
        let (identity, target) = std::mem::take(&mut self.planned);
        let name = &self.request.database;
        if !(is_on(&target, STANDBY) && is_followed(&target)) {
            self.target.query(&format!("CREATE DATABASE IF NOT EXISTS `{name}`")).await?;
            let mut change = marks::adopt(&target, &identity, &random_id());
            change.set.extend(of(&[(SOURCE_ADDRESS, self.source.address()), (SINCE, &timestamp_text(now_ms()))]));
            alter(&mut self.target, name, &change).await?;
        }
        if !is_on(&target, STANDBY) && !self.target.query(&format!("SHOW TABLES FROM `{name}`")).await?.is_empty() {
            let undo = Change::new(
                &target,
                &[],
                &[(STANDBY, ""), (MIGRATION, ""), (SOURCE, ""), (SOURCE_ADDRESS, ""), (SINCE, "")],
            );
            alter(&mut self.target, name, &undo).await?;
            return Err(Error::invalid(format!(
                "a table was created in {name} at the target just now; drop it and run this again"
            )));
        }
        self.is_prepared = true;
        Ok(())
    }
}

pub(super) fn moved_message(Request { database, from, .. }: &Request, address: &str) -> String {
    format!(
        "{database} at {from} has moved: it was cut over to {address}, which has the loads since then. The target is \
         unchanged. To follow the new source, start this command again with --from {address}; if the target is a standby, \
         first run there: ALTER DATABASE `{database}` SET PROPERTIES (\"{SOURCE}\" = \"\")"
    )
}

pub(super) fn rollback_message(Request { database, from, .. }: &Request) -> String {
    format!(
        "{database} at {from} went back in time, as after a metadata recovery, so the standby may have the only copy of the \
         later loads. The standby is unchanged; use --promote to continue there. To replace its data with the source's, run \
         at the target: ALTER DATABASE `{database}` SET PROPERTIES (\"{SOURCE}\" = \"\"), and start this command again"
    )
}

/// Whether a migration has set up `target` as its standby, and `target` has not been opened for writes since.
fn is_followed(target: &Properties) -> bool {
    target.contains_key(MIGRATION) && target.contains_key(SOURCE) && !target.contains_key(OPENED)
}

/// Detects an older release, which would store `read_only` without enforcing it. The probe is an empty conditional
/// change.
async fn is_too_old(cluster: &mut Cluster, database: &str) -> Result<bool> {
    match alter(cluster, database, &Change::new(&Properties::new(), &[], &[])).await {
        Err(error) if error.number() == 0 => Err(error),
        answer => Ok(answer.is_err_and(|error| TOO_OLD.contains(&error.number()))),
    }
}

pub(super) async fn alter(cluster: &mut Cluster, database: &str, change: &Change) -> Result<()> {
    cluster.query(&change.statement(database)).await.map(drop)
}

pub(super) async fn inspect(cluster: &mut Cluster, database: &str) -> Result<Properties> {
    let late = format!("the {} did not answer within {} s", cluster.role, INSPECT_TIMEOUT.as_secs());
    tokio::time::timeout(INSPECT_TIMEOUT, cluster.properties(database)).await.map_err(|_| Error::timeout(late))?
}
