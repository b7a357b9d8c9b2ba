//! The two clusters of a live migration: the checks before it starts, and the creation of the standby.

use super::marks::{self, Change, Claim, MIGRATION, OPENED, Role, SOURCE};
use crate::cli::MigrateArgs;
use crate::migrate::database::{Properties, STANDBY, get, is_on};
use crate::migrate::left_behind::{self, CopiedExtras};
use crate::migrate::plan::{self, Plan, Request};
use crate::migrate::side::{Cluster, denied_to_invalid, random_id};
use crate::migrate::{probe, report};
use crate::screen;
use coffer_stdx::{Error, Result};
use std::time::Duration;

/// Maximum length of the snapshot label prefix. Leaves room for two ids within the label limit of 195 bytes.
const MAX_LABEL_PREFIX_BYTES: usize = 160;
/// A cluster that takes longer than this to return a database's properties counts as unreachable.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
/// MySQL error numbers returned if a frontend lacks `ALTER DATABASE ... IF`, or its peers are not yet upgraded.
const TOO_OLD: [u16; 2] = [1064, 1235];

pub(super) struct Link {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
    pub(super) request: Request,
    pub(super) claim: Claim,
    pub(super) label_prefix: String,
    /// With `--accounts`: the accounts that the latest `copy_accounts` could not copy.
    pub(super) accounts: Option<Vec<String>>,
    /// The label of the latest snapshot that this process started.
    pub(super) latest_label: String,
    is_prepared: bool,
}

pub(super) struct CheckedPlan {
    pub(super) plan: Plan,
    identity: String,
    target: Properties,
}

impl Link {
    pub(super) fn new(args: &MigrateArgs, request: Request, source: Cluster, target: Cluster, role: Role) -> Link {
        let mut label_start = args.label.clone().unwrap_or_else(|| format!("migrate_{}", request.database));
        label_start.truncate(label_start.floor_char_boundary(MAX_LABEL_PREFIX_BYTES));
        let (claim, accounts) = (Claim::new(role, random_id()), args.accounts.then(Vec::new));
        Link {
            source,
            target,
            request,
            claim,
            label_prefix: label_start,
            accounts,
            latest_label: String::new(),
            is_prepared: false,
        }
    }

    /// Checks both clusters and prints the plan. Changes nothing.
    pub(super) async fn plan(&mut self) -> Result<CheckedPlan> {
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
        screen::stderr_line(&report::plan_with(&plan, request, &steps));
        Ok(CheckedPlan { plan, identity, target: there })
    }

    /// On the first call, runs the checks of `plan` and makes the target a standby of the source, unless it already is.
    pub(super) async fn prepare(&mut self) -> Result<()> {
        if self.is_prepared {
            return Ok(());
        }
        let CheckedPlan { plan, identity, target } = self.plan().await.map_err(denied_to_invalid)?;
        if !plan.objections.is_empty() {
            return Err(Error::invalid(format!("the migration cannot start: {}", plan.objections.join("; "))));
        }
        let name = &self.request.database;
        if !(is_on(&target, STANDBY) && is_followed(&target)) {
            self.target.query(&format!("CREATE DATABASE IF NOT EXISTS `{name}`")).await?;
            alter(&mut self.target, name, &marks::adopt(&target, &identity, &random_id())).await?;
        }
        if !is_on(&target, STANDBY) && !self.target.query(&format!("SHOW TABLES FROM `{name}`")).await?.is_empty() {
            let undo = Change::new(&target, &[], &[(STANDBY, ""), (MIGRATION, ""), (SOURCE, "")]);
            alter(&mut self.target, name, &undo).await?;
            return Err(Error::invalid(format!(
                "a table was created in {name} at the target just now; drop it and run this again"
            )));
        }
        self.is_prepared = true;
        Ok(())
    }

    pub(super) async fn left_behind(&mut self) -> Vec<String> {
        let carried = CopiedExtras { accounts: self.accounts.clone(), labels: true };
        left_behind::list(&mut self.source, &mut self.target, &self.request, carried).await
    }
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
