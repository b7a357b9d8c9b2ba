//! Plans the restore of one database's lost tablets, and starts its job.

use super::elsewhere::{Elsewhere, Objections};
use super::plan::{self, Group, Remedy};
use super::search::{self, Lost, Source};
use crate::context::Context;
use crate::repository::points::{Listing, READ_TIMEOUT};
use crate::restore::submit::donors::cluster_hash;
use crate::restore::submit::sizes::{self, Sizes};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::drill::WRONG_ROWS;
use coffer_fe_meta::catalog::job::{RestoreOptions, TransferPlan};
use coffer_fe_meta::catalog::lost_tablets::RESTORES_LOST_TABLETS;
use coffer_fe_meta::command::{Extension, LostChange, NewRestore, Outcome};
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::points::RecoveryPoint;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeMap;

pub(super) const ALLOW_EMPTY: &str = "allow_empty";

/// What happens to some lost tablets of one table.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Step {
    pub database: String,
    pub table: String,
    pub tablets: u64,
    /// REBUILD, ROLL BACK or EMPTY. SKIP if the job leaves them as they are, or RUNNING if another job has them.
    pub action: &'static str,
    /// The label of the snapshot that the point starts from.
    pub snapshot: String,
    /// The period whose changes are lost. It has no start if all are.
    pub lost: Option<(Option<u64>, u64)>,
    /// The size of one replica of each.
    pub bytes: u64,
    pub message: String,
}

pub(super) struct Request<'a> {
    pub(super) context: &'a Context,
    pub(super) repository: RepositoryId,
    pub(super) listing: &'a Listing,
    /// The worst remedy that is accepted.
    pub(super) accepts: Remedy,
    pub(super) timeout_s: u64,
    pub(super) elsewhere: Elsewhere,
}

/// The steps for a database, and the job that takes them.
pub(super) struct Planned {
    pub(super) steps: Vec<Step>,
    pub(super) job: Option<LostChange>,
    /// Whether the job may bring wrong rows.
    pub(super) is_suspect: bool,
}

impl Request<'_> {
    /// One job reads one point, so tablets that need another are left for the next.
    pub(super) async fn plan(&self, db: DbId) -> Result<Planned> {
        let (context, state) = (self.context, self.context.meta.view(State::clone));
        let mut planned = Planned { steps: Vec::new(), job: None, is_suspect: false };
        let Some(database) = state.databases.get(&db) else { return Ok(planned) };
        let lost: Vec<Lost<'_>> = state.extensions().lost.of(database).collect();
        if let Some(job) = state.running_job(db).filter(|job| state.extensions().lost.rebuilds.contains_key(&job.id)) {
            let message =
                format!("Job {} is restoring lost tablets; see SHOW RESTORE, and then repeat the statement", job.id);
            return Ok(Planned {
                steps: by_table(&database.name, lost.iter(), "RUNNING", &message),
                job: None,
                is_suspect: false,
            });
        }
        let mut sources =
            search::sources(context, self.listing, database, &lost, self.accepts == Remedy::Empty).await?.sources;
        let objections = self.choose_empty(database, &lost, &mut sources).await?;
        for source in &sources {
            let (groups, sizes) = (plan::groups(&state, &lost, source), self.sizes(source).await?);
            let taken: Vec<&Group<'_>> =
                groups.iter().filter(|group| planned.job.is_none() && group.remedy <= self.accepts).collect();
            let is_next = planned.job.is_none();
            let is_suspect = self.is_suspect(&state, db, source);
            for group in &groups {
                let mut step = self.step(&database.name, group, source, &sizes, is_next);
                step.message.extend(is_suspect.then(|| format!(". {WRONG_ROWS}")));
                planned.steps.push(step);
            }
            if !taken.is_empty() {
                planned.job = Some(self.job(&state, db, &taken, source, &sizes)?);
                planned.is_suspect = is_suspect;
            }
        }
        let absent =
            lost.iter().filter(|(.., tablet)| sources.iter().all(|source| !source.versions.contains_key(&tablet.id)));
        let message = "The repository has no intact backup of them from this cluster; use another repository, RESTORE the table, \
                       or set \"allow_empty\" = \"true\" to give up their rows";
        let mut skipped: BTreeMap<&str, Vec<&Lost<'_>>> = BTreeMap::new();
        for one @ (.., tablet) in absent {
            skipped.entry(objections.get(&tablet.id).map_or(message, String::as_str)).or_default().push(one);
        }
        for (message, tablets) in skipped {
            planned.steps.extend(by_table(&database.name, tablets.into_iter(), "SKIP", message));
        }
        Ok(planned)
    }

    /// Whether the source's snapshot may share the wrong rows that a drill of this cluster, or of a lost one, has found.
    fn is_suspect(&self, state: &State, db: DbId, source: &Source) -> bool {
        let (points, sources) = (&self.listing.points, state.extensions().sources_with_wrong_rows());
        let recovered = sources.filter_map(|(cluster, database)| points.database(cluster, database));
        let mut marked =
            points.databases().filter(|one| one.has_wrong_rows()).chain(recovered).flat_map(|one| one.points());
        source.at_ms > 0
            && (state.may_have_wrong_rows(db, source.snapshot.label(), source.snapshot.timestamp())
                || marked.any(|point| point.snapshot == source.snapshot))
    }

    /// With `allow_empty`, makes `sources` empty exactly those tablets that no repository can have.
    async fn choose_empty(
        &self,
        database: &Database,
        lost: &[Lost<'_>],
        sources: &mut Vec<Source>,
    ) -> Result<Objections> {
        let mut missing = lost.to_vec();
        missing
            .retain(|(.., tablet)| sources.iter().all(|one| one.versions.get(&tablet.id).is_none_or(Option::is_none)));
        if self.accepts < Remedy::Empty || missing.is_empty() {
            return Ok(Objections::new());
        }
        let objections = self.elsewhere.objections(self.context, self.listing, database, &missing).await;
        sources.push(Source::none(now_ms())?);
        for (_, partition, tablet) in missing.iter().filter(|(.., tablet)| !objections.contains_key(&tablet.id)) {
            // A job restores all tablets of a partition at one version.
            let fits = |source: &&mut Source| {
                partition.tablets.iter().all(|one| source.versions.get(&one.id).is_none_or(Option::is_none))
            };
            if let Some(source) = sources.iter_mut().find(fits) {
                source.versions.insert(tablet.id, None);
            }
        }
        sources.retain(|source| !source.versions.is_empty());
        Ok(objections)
    }

    async fn sizes(&self, source: &Source) -> Result<Sizes> {
        let wanted = source.versions.keys().map(|id| source.stored_id(*id).0).collect();
        let mut sizes = Sizes::new();
        for name in &source.manifests {
            let part = sizes::read_some(&self.listing.open, &source.snapshot, name, &wanted).boxed();
            sizes.extend(within_more("the repository", READ_TIMEOUT, part).await?);
        }
        Ok(sizes)
    }

    fn step(&self, database: &str, group: &Group<'_>, source: &Source, sizes: &Sizes, is_next: bool) -> Step {
        let now_ms = now_ms();
        let mut message = group.describe(source, now_ms);
        let action = match group.remedy {
            remedy if remedy > self.accepts => {
                message = format!(
                    "The last backup lacks them, because they were created, truncated, recovered or restored since. RESTORE the table, or set \"{ALLOW_EMPTY}\" = \"true\" to search all backups and give up the rows that none has"
                );
                "SKIP"
            }
            _ if !is_next => {
                message =
                    format!("They need another recovery point; repeat the statement after this job. Then {message}");
                "SKIP"
            }
            Remedy::Rebuild => "REBUILD",
            Remedy::RollBack => "ROLL BACK",
            Remedy::Empty => "EMPTY",
        };
        let is_newer = |point: &&RecoveryPoint| {
            point.damage.is_some() && point.database == database && point.end_ms > source.at_ms
        };
        if let Some(damaged) = self.listing.points.iter().find(is_newer).filter(|_| group.remedy != Remedy::Rebuild) {
            message = format!(
                "{message}. The newer snapshot {} or its archive is damaged; REPAIR SNAPSHOT may save more",
                damaged.snapshot.label()
            );
        }
        Step {
            database: database.to_owned(),
            table: group.table.name.clone(),
            tablets: group.tablets.len() as u64,
            action,
            snapshot: if source.at_ms == 0 { String::new() } else { source.snapshot.label().to_owned() },
            lost: group.lost_period(source, now_ms),
            bytes: group
                .tablets
                .iter()
                .filter_map(|(_, tablet, _)| sizes.get(&source.stored_id(tablet.id).0))
                .map(|size| size.bytes)
                .sum(),
            message,
        }
    }

    fn job(
        &self,
        state: &State,
        db: DbId,
        groups: &[&Group<'_>],
        source: &Source,
        sizes: &Sizes,
    ) -> Result<LostChange> {
        let backends = &self.context.backends;
        let takes = state
            .backends
            .values()
            .filter(|backend| !backend.decommissioned && backends.disk_space(backend.id).is_some());
        let usable: Vec<_> = takes.map(|backend| backend.id).collect();
        if usable.is_empty() {
            return Err(Error::unavailable("Cannot restore lost tablets: no backend can take them; see SHOW BACKENDS"));
        }
        state.claim_database(db, source.snapshot.label(), Claim::Restore)?;
        let room = sizes::rooms(backends, usable.iter().copied());
        let (targets, rebuilds) = plan::targets(groups, source, &plan::with_room(groups, source, usable, sizes, &room));
        let shares = sizes::shares(&targets, sizes);
        sizes::check_room(backends, &shares)?;
        let tables: BTreeMap<&String, Vec<u64>> = targets
            .iter()
            .map(|target| (&target.table.name, target.sources.iter().map(|(_, tablet)| tablet.0).collect()))
            .collect();
        let transfer = TransferPlan { source_cluster: cluster_hash(&state.cluster_id), ..TransferPlan::default() };
        let (all, now_ms) = (sizes::sum(&shares), now_ms());
        let restore = NewRestore {
            db,
            label: source.snapshot.label().to_owned(),
            timestamp: source.snapshot.timestamp().to_owned(),
            repository: self.repository,
            objects: serde_json::json!({ RESTORES_LOST_TABLETS: tables }).to_string(),
            properties: [(RESTORES_LOST_TABLETS.to_owned(), true.to_string())].into(),
            timeout_s: self.timeout_s,
            views: Vec::new(),
            manifests: source.manifests.clone(),
            bytes: all.bytes,
            files: all.files,
            shares: shares.into_iter().map(|(backend, share)| (backend, share.bytes)).collect(),
            now_ms,
            options: RestoreOptions { settles: true, transfer: Some(transfer), ..RestoreOptions::default() },
            warnings: groups
                .iter()
                .map(|group| group.describe(source, now_ms))
                .chain(self.is_suspect(state, db, source).then(|| WRONG_ROWS.to_owned()))
                .collect(),
            targets,
        };
        Ok(LostChange::Restore { restore: Box::new(restore), rebuilds })
    }
}

fn by_table<'a>(
    database: &str,
    lost: impl Iterator<Item = &'a Lost<'a>>,
    action: &'static str,
    message: &str,
) -> Vec<Step> {
    let mut counts: BTreeMap<&String, u64> = BTreeMap::new();
    lost.for_each(|(table, ..)| *counts.entry(&table.name).or_default() += 1);
    let step = |(table, tablets): (&String, u64)| Step {
        database: database.to_owned(),
        table: table.clone(),
        tablets,
        action,
        message: message.to_owned(),
        ..Step::default()
    };
    counts.into_iter().map(step).collect()
}

/// Starts a planned job. A statement may start several, and a repetition finds those that are running.
pub(super) async fn start(context: &Context, job: LostChange) -> Result<()> {
    if let Outcome::Created(job) = preparatory(context.propose(Extension::Lost(job))).await? {
        context.shared.lease_attempts.wait(JobId(job)).await;
    }
    Ok(())
}
