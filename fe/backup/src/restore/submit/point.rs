//! Chooses the recovery point that a restore by time takes. It only reads: what it learns is returned as [`Findings`].
//!
//! 1. **Which database?** RESTORE DATABASE ranks the points that have the name, and means the database of the best one.
//!    It prefers this cluster's points to those of others, and refuses if that is ambiguous (`own_history`). The property
//!    `from_snapshot` names the point instead. RESTORE ALL DATABASES knows its databases by id.
//! 2. **Which point?** Of those with the whole database that start at or before the time, a correctly dated one comes
//!    before a misdated one. Then the one that reaches closest to the time wins, even if it has known damage. Among equals,
//!    an intact point wins, then a range of the archive, then one that no damage ends, then the later start
//!    ([`RecoveryPoint::ranked`]). If a range's snapshot or records prove unreadable, the points are ranked again.
//!    Without AS OF the latest point wins, and a date in the future is refused, because it hides which point that is.
//! 3. **Is a partial snapshot better?** A newer snapshot of part of the database wins if it has all that the restore would
//!    take from the point of step 2. For RESTORE DATABASE without an archive, it needs only the tables that ON names.
//! 4. **Is the point good enough?** If it ends before the time, the restore warns, or is refused when changes are known to
//!    be missing or the property `exact` is set (`shortfall`). It is also refused if an unreadable snapshot might be closer
//!    to the time, or if a clone of this cluster has added records to the archive.
//!
//! For example, with snapshots at 10:00 and 11:00 and an unbroken archive, AS OF 10:30 takes the snapshot of 10:00 and the
//! records up to 10:30. If the archive has a gap from 10:20 to 11:00, the restore is refused and names 10:20.

use super::choose::{self, Choice};
use super::own_history::{self, Wanted};
use super::select;
use super::shortfall::Shortfall;
use crate::dating::Dating;
use crate::repository::findings::Findings;
use crate::repository::points::{Listing, READ_TIMEOUT};
use crate::repository::wrong_rows;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Objects;
use coffer_repo::archive::Located;
use coffer_repo::points::{DatabasePoints, RecoveryPoint};
use coffer_repo::{SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// What a restore takes.
pub(crate) struct Found {
    pub(crate) point: RecoveryPoint,
    /// The later state to which the archive brings the snapshot.
    pub(crate) archived: Option<Located>,
    pub(crate) warnings: Vec<String>,
    /// Whether a warning says that the name may mean another database or snapshot.
    pub(super) is_disputed: bool,
    /// All points of the database, including the damage that the choice has found.
    pub(super) points: DatabasePoints,
}

impl Found {
    fn new(point: RecoveryPoint, archived: Option<Located>) -> Found {
        Found { point, archived, warnings: Vec::new(), is_disputed: false, points: DatabasePoints::default() }
    }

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
    /// Whether the statement has named the snapshot, so that it cannot mean a misdated one instead.
    pub(crate) is_named: bool,
}

pub(crate) struct Search<'a> {
    pub(crate) listing: &'a Listing,
    /// The metadata when the statement began. The restore need not include later commits.
    pub(crate) asked: &'a State,
    pub(crate) until_ms: Option<u64>,
    /// Whether that time was given with milliseconds, so that it may be one from SHOW HISTORY.
    pub(crate) has_fraction: bool,
    /// Whether a point that may lack changes from before that time is refused.
    pub(crate) is_exact: bool,
    pub(crate) objects: &'a Objects,
}

impl Search<'_> {
    /// The point for RESTORE DATABASE. `from_snapshot` limits the choice to the points that start from this label.
    pub(super) async fn by_name(&self, name: &str, from_snapshot: Option<&str>) -> (Result<Found>, Findings) {
        let wanted = Wanted { repository: &self.listing.repository, database: name, until_ms: self.until_ms };
        let (mut warnings, mut findings) = (Vec::new(), Findings::default());
        let (first, database) = match self.identify(wanted, from_snapshot, &mut warnings, &mut findings).await {
            Ok(identified) => identified,
            Err(error) => return (Err(error), findings),
        };
        let until_ms = self.until_ms.unwrap_or(u64::MAX);
        let has_archive = database.points().iter().any(|one| one.is_range() && one.start_ms <= until_ms);
        // An archive follows its database through a rename, so the earlier name still finds the later changes.
        let allows = |point: &RecoveryPoint| match from_snapshot {
            Some(_) => {
                (&point.snapshot, &point.database, point.misdated) == (&first.snapshot, &first.database, first.misdated)
            }
            None => has_archive || point.database == name,
        };
        let rules = Rules {
            allows: &allows,
            is_whole: &|point| !point.partial,
            prefers_newest: !has_archive,
            is_named: from_snapshot.is_some(),
        };
        let (found, more) = self.in_database(database, rules).await;
        findings.add(more);
        let finish = |mut found: Found| {
            found.is_disputed = !warnings.is_empty();
            if from_snapshot.is_none() && !wanted.is_in(&found.point) {
                warnings.extend(choose::check_unreadable(
                    &self.listing.snapshots,
                    Some(&found.point),
                    name,
                    self.until_ms,
                )?);
                own_history::check_strays(
                    &self.listing.strays,
                    &Choice { id: found.snapshot(), warnings: Vec::new() },
                    wanted,
                )?;
            }
            let then = found.archived.as_ref().map_or(&found.point.database, |located| &located.database);
            if then != name {
                warnings
                    .push(format!("restores the database that was renamed from '{name}' to '{then}' before that time"));
            }
            found.warnings.extend(warnings);
            Ok(found)
        };
        (found.and_then(finish), findings)
    }

    /// Step 1: the best point with the name, and all points of its database.
    async fn identify(
        &self,
        wanted: Wanted<'_>,
        from_snapshot: Option<&str>,
        warnings: &mut Vec<String>,
        findings: &mut Findings,
    ) -> Result<(&RecoveryPoint, &DatabasePoints)> {
        let Listing { points, snapshots, later_state, repository, .. } = self.listing;
        let first = match from_snapshot {
            Some(label) => starting_from(self.listing, wanted, label)?,
            None => {
                let replaced = replaced_clusters(self.listing, wanted, findings).await?;
                own_history::identify(later_state, points, wanted, &replaced, warnings)?.ok_or_else(|| {
                    choose::none_found(snapshots, points, wanted.database, wanted.until_ms, &repository.name)
                })?
            }
        };
        let database = points.database(&first.cluster_id, first.database_id);
        Ok((first, database.ok_or_else(|| Error::bug("a point has no database"))?))
    }

    /// Steps 2 to 4. There are findings even if the restore is refused.
    pub(crate) async fn in_database(&self, database: &DatabasePoints, rules: Rules<'_>) -> (Result<Found>, Findings) {
        let (mut database, mut findings) = (database.clone(), Findings::default());
        let found =
            within_more("the repository", READ_TIMEOUT, self.best(&mut database, rules, &mut findings).boxed()).await;
        findings.add_replay(&self.listing.state, self.listing.repository.id, database);
        (found.inspect_err(|error| findings.add_refusal(error)), findings)
    }

    async fn best(&self, database: &mut DatabasePoints, rules: Rules<'_>, findings: &mut Findings) -> Result<Found> {
        let (open, until_ms) = (&self.listing.open, self.until_ms.unwrap_or(u64::MAX));
        if self.until_ms.is_none() {
            let allowed: Vec<_> = database.points().iter().filter(|point| (rules.allows)(point)).collect();
            choose::check_not_future(allowed, Dating::at(self.asked, now_ms()))?;
        }
        let accepts = |point: &RecoveryPoint| (rules.allows)(point) && (rules.is_whole)(point);
        let whole = open.best_state(database, until_ms, &accepts).await;
        let whole = whole?.map(|(point, archived)| Found::new(point, archived));
        let ranked = RecoveryPoint::ranked(database.points(), until_ms).into_iter();
        let newer: Vec<_> = ranked.take_while(|point| !accepts(point)).filter(|point| (rules.allows)(point)).collect();
        let mut found = self.or_newer_part(whole, &newer, rules, findings).await?;
        let shortfall = Shortfall {
            asked: self.asked,
            repository: self.listing.repository.id,
            database,
            point: &found.point,
            later: self.listing.points.later_but_dated_earlier(&found.point),
            archived: found.archived.as_ref(),
            objects: self.objects,
            until_ms: self.until_ms,
            has_fraction: self.has_fraction,
            is_named: rules.is_named,
            now_ms: now_ms(),
        };
        shortfall.check_not_foreign(&self.listing.later_state)?;
        found.warnings.extend(shortfall.judge()?);
        if database.has_wrong_rows() {
            wrong_rows::warn(&mut found.warnings);
        }
        if self.is_exact {
            shortfall.check_exact()?;
        }
        Ok(Found { points: database.clone(), ..found })
    }

    /// Step 3: takes the best of the `newer` partial snapshots that has what the statement needs, or else `whole`.
    async fn or_newer_part(
        &self,
        whole: Option<Found>,
        newer: &[&RecoveryPoint],
        rules: Rules<'_>,
        findings: &mut Findings,
    ) -> Result<Found> {
        let open = &self.listing.open;
        let meta = match whole.as_ref().filter(|_| !newer.is_empty() && !rules.prefers_newest) {
            Some(Found { archived: Some(located), .. }) => Some(located.meta.clone()),
            Some(found) => Some(findings.read_meta(open, &open.read_info(&found.point.snapshot).await?).await?),
            None => None,
        };
        let (needed, whole_point) = (needed(meta, self.objects), whole.as_ref().map(|whole| whole.point.clone()));
        let part = |point: &RecoveryPoint| Found::new(point.clone(), None);
        let mut chosen = whole.or_else(|| newer.first().map(|point| part(point)));
        for point in newer.iter().filter(|point| select::check_whole(&point.lost, self.objects, "").is_ok()) {
            if covers(&open.read_info(&point.snapshot).await?, &needed) {
                chosen = Some(part(point));
                break;
            }
        }
        let mut found = chosen.ok_or_else(|| {
            Error::conflict(
                "Cannot restore to that time: an earlier record of the archive is unreadable; see SHOW RECOVERY POINTS",
            )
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

fn starting_from<'a>(listing: &'a Listing, wanted: Wanted<'_>, label: &str) -> Result<&'a RecoveryPoint> {
    let mut found = choose::named(&listing.points, wanted.database, wanted.until_ms);
    found.retain(|point| point.snapshot.label() == label);
    found.iter().find(|point| wanted.is_in(point)).or(found.first()).copied().ok_or_else(|| {
        Error::not_found(format!(
            "Cannot restore database '{}' from snapshot '{label}': no recovery point of that name and time starts from it. \
             Take from_snapshot from SHOW RECOVERY POINTS",
            wanted.database
        ))
    })
}

/// The part of a global snapshot that names the clusters from which its own was recovered.
#[derive(Deserialize)]
struct Lineage {
    #[serde(default)]
    predecessors: BTreeMap<String, u64>,
}

/// The clusters that were lost and recovered, each with the time of the recovery. Read only if the name is ambiguous.
async fn replaced_clusters(
    listing: &Listing,
    wanted: Wanted<'_>,
    findings: &mut Findings,
) -> Result<BTreeMap<String, u64>> {
    let candidates = choose::named(&listing.points, wanted.database, wanted.until_ms);
    let clusters: BTreeSet<&String> = candidates.iter().map(|point| &point.cluster_id).collect();
    if clusters.len() <= 1 || clusters.contains(&listing.state.cluster_id) {
        return Ok(BTreeMap::new());
    }
    let global =
        choose::named(&listing.points, "", None).into_iter().find(|one| one.cluster_id == candidates[0].cluster_id);
    let Some(global) = global else { return Ok(BTreeMap::new()) };
    let reading = async {
        findings.read_global::<Lineage>(&listing.open, &listing.open.read_info(&global.snapshot).await?).await
    };
    match within("the repository", reading).await {
        Err(error) if error.kind().is_transient() => Err(error),
        read => Ok(read.map(|lineage| lineage.predecessors).unwrap_or_default()),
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
