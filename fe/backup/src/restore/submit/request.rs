//! Resolves both forms of RESTORE to a repository, a snapshot and a target database.

use super::point::{Found, Search};
use super::properties::{self, Options};
use super::{choose, until};
use crate::backup::submit::properties::lower_keys;
use crate::context::Context;
use crate::repository::flush::flush;
use crate::repository::points::{self, Listing};
use crate::submit::KEEP_ON_LOCAL;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::state::State;
use coffer_fe_sql::as_of;
use coffer_fe_sql::ast::{Objects, Properties, Restore, RestoreDatabase};
use coffer_proto::ids::DbId;
use coffer_repo::Listed;
use coffer_repo::SnapshotId;
use coffer_repo::SnapshotInfo;
use coffer_repo::archive::Located;
use coffer_repo::points::DatabasePoints;
use coffer_repo::view::Scope;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join, pending, ready};
use std::collections::HashSet;
use std::sync::Arc;

/// A RESTORE whose names are resolved.
#[derive(Clone)]
pub struct RestoreRequest<'a> {
    pub(super) repository: Repository,
    /// The open repository, if choosing the snapshot already opened it.
    pub(super) open: Option<coffer_repo::Repository>,
    pub(super) snapshot: SnapshotId,
    /// A listing with the snapshot that the statement has already made or begun. Without it, the label is listed again.
    pub(super) listed: Option<Summaries>,
    /// The snapshot's info, if the statement has already read it.
    pub(super) info: Option<Box<SnapshotInfo>>,
    /// The later state to which the archive brings the snapshot.
    pub(super) archived: Option<Archived>,
    /// The database that the snapshot must have been taken from, if the statement names one.
    pub(super) source: Option<&'a str>,
    pub(super) target: Target,
    pub(super) objects: &'a Objects,
    /// For a drill: the only tablets of the `objects` to restore, by their ids in the snapshot.
    pub(super) tablets: Option<&'a HashSet<u64>>,
    pub(super) properties: &'a Properties,
    pub(super) options: Options,
    pub(super) warnings: Vec<String>,
    /// Set by RESTORE ALL DATABASES, which pauses partition drops and brings the databases that views read.
    pub(super) is_recovery: bool,
    /// Whether the statement asks for a time, and the chosen point has the whole database.
    pub(super) is_whole_past: bool,
}

/// Some snapshots with their health. Listing them takes several round trips, so it runs beside the other reads.
pub(super) type Summaries = Shared<BoxFuture<'static, Result<Vec<Listed>>>>;

pub(super) fn summaries(open: &coffer_repo::Repository, label: &str) -> Summaries {
    let (open, labels) = (open.clone(), vec![label.to_owned()]);
    async move { within("the repository", open.summaries(labels).boxed()).await }.boxed().shared()
}

/// A state in the archive, with what is needed to report a gap if its snapshot proves unreadable.
#[derive(Clone)]
pub(super) struct Archived {
    pub(super) located: Located,
    pub(super) points: DatabasePoints,
    /// The metadata from before the `points` were listed.
    pub(super) state: Arc<State>,
}

impl Archived {
    fn of(listing: &Listing, points: DatabasePoints, located: Option<Located>) -> Option<Archived> {
        Some(Archived { located: located?, points, state: Arc::new(listing.state.clone()) })
    }
}

impl<'a> RestoreRequest<'a> {
    /// A restore that a drill or RESTORE ALL DATABASES starts. The name of a missing `database` is not checked.
    pub(crate) fn internal(
        context: &Context,
        repository: &Repository,
        snapshot: SnapshotId,
        database: &str,
        objects: &'a Objects,
        properties: &'a Properties,
    ) -> Result<RestoreRequest<'a>> {
        let existing = context.meta.view(|state| state.find_database(database).map(|found| found.id));
        Ok(RestoreRequest {
            repository: repository.clone(),
            open: None,
            snapshot,
            archived: None,
            source: None,
            target: existing.map_or_else(|| Target::Missing(database.to_owned()), Target::Existing),
            listed: None,
            info: None,
            tablets: None,
            objects,
            properties,
            options: properties::read(properties, context.config.job_timeout_s.get())?,
            warnings: Vec::new(),
            is_recovery: false,
            is_whole_past: false,
        })
    }

    /// Restores partitions with only these buckets. Their rows are then not where their hash says, so only a drill may.
    pub(crate) fn of_tablets(self, tablets: &'a HashSet<u64>) -> RestoreRequest<'a> {
        RestoreRequest { tablets: Some(tablets), ..self }
    }

    pub(crate) fn for_recovery(self, listing: &Listing, found: Found) -> RestoreRequest<'a> {
        let listed = listing.snapshot(&self.snapshot).map(|one| ready(Ok(vec![one.clone()])).boxed().shared());
        RestoreRequest {
            listed,
            archived: Archived::of(listing, found.points, found.archived),
            warnings: found.warnings,
            is_recovery: true,
            ..self
        }
    }
}

#[derive(Clone)]
pub(super) enum Target {
    Existing(DbId),
    /// A database to create under this name.
    Missing(String),
}

impl Target {
    /// Takes a database that was missing, if someone has created it since.
    pub(super) fn refreshed(self, state: &State) -> Target {
        let Target::Missing(name) = &self else { return self };
        state.find_database(name).map_or(self, |found| Target::Existing(found.id))
    }
}

/// Resolves RESTORE SNAPSHOT in a session whose database is `current`.
pub async fn by_label<'a>(
    context: &Context,
    current: Option<&str>,
    statement: &'a Restore,
) -> Result<RestoreRequest<'a>> {
    let label = statement.label.name.as_str();
    let (repository, options) = repository_and_options(context, &statement.repository, &statement.properties)?;
    let target = context.meta.view(|state| match statement.label.database.as_deref() {
        Some(name) => target(state, name, label),
        None => target_if_idle(state, state.database_or_current(None, current)?.id, label),
    })?;
    let (open, snapshot, listed, info) = if options.timestamp.is_empty() {
        let listing = async {
            let open = context.open(&repository).await?;
            let listed = summaries(&open, label);
            // If the info cannot be read now, `load` tries again and explains the error.
            let (found, info) = tokio::select! {
                biased;
                read = join(open.snapshots_of(label).boxed(), open.read_sole_info(label).boxed()) => read,
                never = listed.clone().then(|_| pending::<!>()) => match never {},
            };
            Ok((found?, info.ok().flatten(), listed, open))
        };
        let (found, info, listed, open) = within("the repository", listing).await?;
        let snapshot = choose::only(&found, label, &repository.name)?;
        let info = info.filter(|info| info.timestamp == snapshot.timestamp()).map(Box::new);
        (Some(open), snapshot, Some(listed), info)
    } else {
        (None, SnapshotId::new(label, &options.timestamp).map_err(|error| no_info(label, &error))?, None, None)
    };
    Ok(RestoreRequest {
        repository,
        open,
        snapshot,
        archived: None,
        source: statement.source.as_deref(),
        target,
        listed,
        info,
        tablets: None,
        objects: &statement.objects,
        properties: &statement.properties,
        options,
        warnings: Vec::new(),
        is_recovery: false,
        is_whole_past: false,
    })
}

/// Resolves RESTORE DATABASE. AS OF is read in the time zone `zone`.
pub async fn by_time<'a>(context: &Context, zone: &str, statement: &'a RestoreDatabase) -> Result<RestoreRequest<'a>> {
    let mut given = lower_keys(&statement.properties);
    let from_snapshot = given.remove("from_snapshot");
    let is_exact = properties::take_exact(&mut given, statement.as_of.is_some())?;
    let (repository, options) = repository_and_options(context, &statement.repository, &given)?;
    if !options.timestamp.is_empty() {
        return Err(Error::invalid("RESTORE DATABASE does not take backup_timestamp; use AS OF or RESTORE SNAPSHOT"));
    }
    let (until_ms, in_future) = until::read(statement.as_of.as_deref(), zone, is_exact)?;
    let has_fraction = statement.as_of.as_deref().is_some_and(as_of::has_fraction);
    let (name, at_ms) = (statement.source.as_str(), until_ms.unwrap_or(u64::MAX));
    let asked = &flush(context, repository.id, Some(name)).await;
    let choose = |scope: Scope| {
        let (repository, from_snapshot) = (&repository, from_snapshot.as_deref());
        async move {
            let (listing, mut findings) = points::read(context, repository, &scope).boxed().await?;
            let search =
                Search { listing: &listing, asked, until_ms, has_fraction, is_exact, objects: &statement.objects };
            let (found, more) = search.by_name(name, from_snapshot).boxed().await;
            findings.add(more);
            Ok::<_, Error>((listing, findings, found))
        }
        .boxed()
    };
    // Only the whole history tells which snapshot a range begins with, and what a refusal can suggest instead.
    let narrow =
        if from_snapshot.is_none() { Some(choose(Scope::databases([name]).best_at(at_ms)).await?) } else { None };
    let is_final = |found: &Result<Found>| {
        found.as_ref().map_or_else(|error| error.kind().is_transient(), |found| !found.is_disputed)
    };
    let (ref listing, findings, found) = match narrow.filter(|(.., found)| is_final(found)) {
        Some(chosen) => chosen,
        None => choose(Scope::databases([name]).during(at_ms..=at_ms)).await?,
    };
    listing.record(context, findings).await?;
    let found = found?;
    let target = context.meta.view(|state| target(state, &statement.target, found.snapshot().label()))?;
    Ok(RestoreRequest {
        repository,
        open: Some(listing.open.clone()),
        snapshot: found.snapshot(),
        source: None,
        is_whole_past: (until_ms.is_some() || found.archived.is_some()) && !found.point.partial,
        archived: Archived::of(listing, found.points, found.archived),
        target,
        listed: None,
        info: None,
        tablets: None,
        objects: &statement.objects,
        properties: &statement.properties,
        options,
        warnings: in_future.into_iter().chain(found.warnings).collect(),
        is_recovery: false,
    })
}

fn repository_and_options(context: &Context, name: &str, given: &Properties) -> Result<(Repository, Options)> {
    if name == KEEP_ON_LOCAL {
        return Err(Error::not_supported("restore from the local repo via SQL call is not supported"));
    }
    let options = properties::read(given, context.config.job_timeout_s.get())?;
    Ok((context.meta.view(|state| state.repository(name).cloned())?, options))
}

/// Resolves the target database by name. A missing one is created later.
fn target(state: &State, name: &str, label: &str) -> Result<Target> {
    if let Some(database) = state.find_database(name) {
        return target_if_idle(state, database.id, label);
    }
    coffer_fe_sql::names::check_database(name)?;
    coffer_fe_sql::names::check_not_reserved(name)?;
    Ok(Target::Missing(name.to_owned()))
}

/// The database as a target. Fails if a job that does not yield is running in it.
fn target_if_idle(state: &State, db: DbId, label: &str) -> Result<Target> {
    state.check_not_attached(db)?;
    state.claim_database(db, label, Claim::Restore).map(|_| Target::Existing(db))
}

/// The error for a snapshot that cannot be found or read.
pub(super) fn no_info(label: &str, error: &Error) -> Error {
    let hint = match error.kind() {
        ErrorKind::NotFound | ErrorKind::Invalid => ". Maybe specified wrong backup timestamp",
        _ => "",
    };
    Error::new(error.kind(), format!("{}{hint}", unreadable(label, error)))
}

pub(super) fn unreadable(label: &str, error: &Error) -> Error {
    Error::new(error.kind(), format!("Failed to get info of snapshot '{label}' because: {error}"))
}
