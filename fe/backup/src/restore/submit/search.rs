//! Finds the state of one database that a restore by time takes. RESTORE DATABASE and RESTORE ALL DATABASES share this.

use super::shortfall::Shortfall;
use super::{choose, select};
use crate::context::Context;
use crate::repository::points::{self, Listing, READ_TIMEOUT};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Objects;
use coffer_proto::ids::RepositoryId;
use coffer_repo::archive::Located;
use coffer_repo::points::{DatabasePoints, RecoveryPoint};
use coffer_repo::{SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::time::Duration;

/// How long a restore waits for this cluster to archive its latest changes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Archives this cluster's pending changes to `database`, or to all, since the mistake to undo may be seconds old.
/// Returns the metadata from before that.
pub(crate) async fn flush(context: &Context, repository: RepositoryId, database: Option<&str>) -> State {
    let asked = context.meta.view(State::clone);
    let mut pending = Vec::new();
    for (db, schedule, archive) in asked.archives_in(repository).filter(|(_, schedule, _)| !schedule.paused) {
        let anchors = archive.segment.iter().map(|open| &open.anchor).chain(&archive.anchors);
        let mut names = anchors.map(|anchor| &anchor.database).chain(asked.databases.get(&db).map(|found| &found.name));
        let last = asked.history.journal(db).and_then(|journal| journal.entries_from(0).next_back());
        if names.any(|name| database.is_none_or(|wanted| wanted == name)) {
            pending.push((db, &schedule.id, last.map(|(position, _)| position), &archive.error));
        }
    }
    let is_done = |state: &State| {
        pending.iter().all(|(db, schedule, last, earlier_error)| {
            state.history.archive(*db, schedule).is_none_or(|archive| {
                archive.due_anchor().is_none() && archive.next_position().is_none_or(|next| Some(next) > *last)
                    || archive.error.is_some() && archive.error != **earlier_error
            })
        })
    };
    if !is_done(&asked) {
        context.shared.flush_archives.send_replace(());
        // After a timeout, `Shortfall` reports the missing changes.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, context.until(|state| is_done(state).then_some(()))).await;
    }
    asked
}

/// What a restore takes.
pub(crate) struct Found {
    pub(crate) point: RecoveryPoint,
    /// The later state to which the archive brings the snapshot.
    pub(crate) archived: Option<Located>,
    pub(crate) warnings: Vec<String>,
}

impl Found {
    pub(crate) fn snapshot(&self) -> SnapshotId {
        self.archived.as_ref().map_or(&self.point.snapshot, |located| &located.base).clone()
    }

    pub(crate) fn at_ms(&self) -> u64 {
        self.archived.as_ref().map_or(self.point.start_ms, |located| located.at_ms)
    }
}

type Filter<'a> = &'a (dyn Fn(&RecoveryPoint) -> bool + Sync);

/// Which points of a database a statement may take.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) allows: Filter<'a>,
    /// Whether a point counts as having the whole database.
    pub(crate) is_whole: Filter<'a>,
    /// Whether a newer snapshot of part of the database needs only the objects that the statement names.
    pub(crate) prefers_newest: bool,
}

pub(crate) struct Search<'a> {
    pub(crate) context: &'a Context,
    pub(crate) repository: &'a Repository,
    pub(crate) listing: &'a Listing,
    /// The result of [`flush`].
    pub(crate) asked: &'a State,
    pub(crate) until_ms: Option<u64>,
    pub(crate) objects: &'a Objects,
}

impl Search<'_> {
    /// The best state of `database` up to the time. Fails if it is known to lack changes from before an explicit time.
    pub(crate) async fn find(&self, database: &DatabasePoints, rules: Rules<'_>) -> Result<Found> {
        within_more("the repository", READ_TIMEOUT, self.read(database.clone(), rules).boxed()).await
    }

    async fn read(&self, mut database: DatabasePoints, rules: Rules<'_>) -> Result<Found> {
        let (open, until_ms) = (&self.listing.open, self.until_ms.unwrap_or(u64::MAX));
        if self.until_ms.is_none() {
            let allowed: Vec<_> = database.points().iter().filter(|point| (rules.allows)(point)).collect();
            choose::check_not_future(allowed, now_ms())?;
        }
        let accepts = |point: &RecoveryPoint| (rules.allows)(point) && (rules.is_whole)(point);
        let whole = open.best_state(&mut database, until_ms, &accepts).await;
        if !self.repository.read_only
            && let Err(error) = open.record_discovered_damage(&database).await
        {
            tracing::warn!(%error, "cannot record that the archive is damaged");
        }
        points::report_gaps(self.context, &self.listing.state, self.repository.id, &database).await?;

        let whole = whole?.map(|(point, archived)| Found { point, archived, warnings: Vec::new() });
        let ranked = RecoveryPoint::ranked(database.points(), until_ms).into_iter();
        let newer: Vec<_> = ranked.take_while(|point| !accepts(point)).filter(|point| (rules.allows)(point)).collect();
        let mut found = self.or_newer_part(whole, &newer, rules).await?;
        let shortfall = Shortfall {
            asked: self.asked,
            repository: self.repository.id,
            database: &database,
            point: &found.point,
            archived: found.archived.as_ref(),
            objects: self.objects,
            until_ms: self.until_ms,
            now_ms: now_ms(),
        };
        self.context.meta.view(|state| shortfall.check_not_foreign(state))?;
        found.warnings.extend(shortfall.judge()?);
        Ok(found)
    }

    /// Takes the best of the `newer` partial snapshots that has what the statement needs, or else `whole`.
    async fn or_newer_part(&self, whole: Option<Found>, newer: &[&RecoveryPoint], rules: Rules<'_>) -> Result<Found> {
        let open = &self.listing.open;
        let meta = match whole.as_ref().filter(|_| !newer.is_empty() && !rules.prefers_newest) {
            Some(Found { archived: Some(located), .. }) => Some(located.meta.clone()),
            Some(found) => Some(open.read_meta(&open.read_info(&found.point.snapshot).await?).await?),
            None => None,
        };
        let (needed, whole_point) = (needed(meta, self.objects), whole.as_ref().map(|whole| whole.point.clone()));
        let part = |point: &RecoveryPoint| Found { point: point.clone(), archived: None, warnings: Vec::new() };
        let mut chosen = whole.or_else(|| newer.first().map(|point| part(point)));
        for point in newer.iter().filter(|point| select::check_whole(&point.lost, self.objects, "").is_ok()) {
            if covers(&open.read_info(&point.snapshot).await?, &needed) {
                chosen = Some(part(point));
                break;
            }
        }
        let mut found = chosen.ok_or_else(|| {
            Error::conflict("Cannot restore to that time: a record of the archive before it is unreadable; see SHOW RECOVERY POINTS")
        })?;
        found.warnings.extend(choose::partial_warning(&found.point, whole_point.as_ref()));
        if let Some(skipped) = newer.first().filter(|newest| ***newest != found.point) {
            let id = &skipped.snapshot;
            found
                .warnings
                .push(format!("{id} is newer, but has only part of the database; RESTORE SNAPSHOT applies it"));
        }
        Ok(found)
    }
}

/// The tables and views that a restore needs, with their partitions: what it would take from `whole`, or else what it names.
fn needed(whole: Option<SnapshotMeta>, objects: &Objects) -> Vec<(String, Vec<String>)> {
    match (whole.and_then(|meta| select::select(meta, objects, "").ok()), objects) {
        (Some((tables, views)), _) => {
            let tables = tables
                .into_iter()
                .map(|one| (one.table.name, one.table.partitions.into_iter().map(|part| part.name).collect()));
            tables.chain(views.into_iter().map(|one| (one.view.name, Vec::new()))).collect()
        }
        (None, Objects::On(named) | Objects::OnKinds { named, .. }) => {
            named.iter().map(|one| (one.table.clone(), one.partitions.clone())).collect()
        }
        (None, Objects::All | Objects::Exclude(_)) => Vec::new(),
    }
}

fn covers(info: &SnapshotInfo, needed: &[(String, Vec<String>)]) -> bool {
    needed.iter().all(|(name, partitions)| match info.tables.iter().find(|table| table.name == *name) {
        Some(table) => {
            partitions.iter().all(|name| table.partitions.iter().any(|one| one.name.eq_ignore_ascii_case(name)))
        }
        None => info.views.iter().any(|view| view.name == *name),
    })
}
