//! The one function that lists snapshots. Every public listing is a [`Query`] to it.

use super::on_record::OnRecord;
use super::scope::Scope;
use crate::format::health::SnapshotHealth;
use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject, check_label};
use crate::format::stray::Stray;
use crate::format::summary::SnapshotSummary;
use crate::read::bulk_listing::Selection;
use crate::read::census::{Census, LabelFolder, MAX_CONCURRENT_READS, TopLevel};
use crate::read::health::Wanted;
use crate::read::snapshots::{SnapshotEntry, SnapshotStatus};
use crate::repository::Repository;
use crate::repository::objects::{Stat, unless_transient};
use crate::repository::shelf::Source;
use crate::repository::summary_cache::Described;
use crate::verdict::{Damage, DamageKind, Verdict, is_damage};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A snapshot in a listing, complete or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Label, timestamp and status.
    pub entry: SnapshotEntry,
    /// `Some` if the snapshot is complete and its `__info_` object is readable.
    pub summary: Option<SnapshotSummary>,
    /// Why the snapshot's `__info_` object is not readable.
    pub damage: Option<Error>,
    /// Whether the snapshot is on hold.
    pub held: bool,
    /// What verifications have found.
    pub health: SnapshotHealth,
}

impl Listed {
    /// The verdict without a further request: by the info and the recorded damage. A listing shows no drop markers, so a
    /// caller that is going to rely on the snapshot must [examine](Repository::verdict) it. Fails if the info is unreadable
    /// for another reason than damage.
    pub fn verdict(&self) -> Result<Verdict> {
        let recorded = self.health.recorded();
        Ok(match (self.entry.status, &self.damage) {
            (SnapshotStatus::Complete, None) => recorded.map_or(Verdict::Whole, Verdict::Damaged),
            (SnapshotStatus::Incomplete, _) => Verdict::Gone,
            (_, Some(error)) if is_damage(error) => Verdict::Damaged(Damage::new(DamageKind::Corrupt, error.message())),
            (_, Some(error)) => return Err(error.clone()),
            (SnapshotStatus::Contested, None) => return Err(Error::conflict("it has more than one info file")),
        })
    }

    /// Whether the [verdict](Listed::verdict) is whole.
    pub fn is_whole(&self) -> bool {
        self.verdict() == Ok(Verdict::Whole)
    }
}

pub(super) struct Query<'a> {
    pub(super) folders: Folders<'a>,
    pub(super) scope: Scope,
    /// How old a cached copy of an `__info_` object in scope may be.
    pub(super) trust: Source,
    pub(super) detail: Detail,
}

/// The label folders to list. Except for [`Folders::Located`], they are listed anew, so no cache hides a snapshot.
pub(super) enum Folders<'a> {
    /// All of them. One that cannot be listed is reported as a [`Stray`].
    All(TopLevel),
    /// The folder of one label.
    Label(&'a str),
    /// The folders of these labels. Fails if one cannot be listed.
    Labels(Vec<String>),
    /// Only these infos, which a recent listing showed.
    Located(Vec<(SnapshotId, SnapshotObject, Stat)>),
    /// Like [`Folders::Labels`], for those of the repository's labels that have this prefix.
    StartingWith(Vec<String>, &'a str),
}

/// How much is found out about each snapshot. Each level includes the one before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// Label, timestamp and status.
    Names,
    /// The content of the `__info_` object.
    Infos,
    /// Holds, known damage, and the unreadable entries that may be snapshots or holds.
    Full,
}

#[derive(Default)]
pub(super) struct Found {
    /// In the order of their folders and timestamps.
    pub(super) snapshots: Vec<Listed>,
    pub(super) strays: Vec<Stray>,
    /// The `__info_` object of each complete snapshot.
    pub(super) infos: BTreeMap<SnapshotId, (SnapshotObject, Stat)>,
    /// The snapshots that have a drop marker.
    pub(super) marked: BTreeSet<SnapshotId>,
    /// Filled at [`Detail::Full`].
    pub(super) on_record: OnRecord,
}

impl<'a> Query<'a> {
    /// Everything about the snapshots in `folders`, read from the storage.
    pub(super) fn fresh(folders: Folders<'a>) -> Query<'a> {
        Query { folders, scope: Scope::ALL, trust: Source::Storage, detail: Detail::Full }
    }
}

impl Found {
    pub(super) fn entries(self) -> Vec<SnapshotEntry> {
        self.snapshots.into_iter().map(|one| one.entry).collect()
    }

    pub(super) fn with_strays(self) -> (Vec<Listed>, Vec<Stray>) {
        (self.snapshots, self.strays)
    }

    /// All `known` snapshots of the databases that have a damaged one in scope.
    fn fallbacks<'a>(
        &self,
        known: &'a [Arc<Described>],
        is_in_scope: &dyn Fn(&SnapshotId) -> bool,
    ) -> BTreeSet<&'a SnapshotId> {
        let damaged = self.snapshots.iter().filter(|one| one.summary.is_none() || one.health.damage().is_some());
        let (labels, all) =
            (BTreeSet::from_iter(damaged.map(|one| one.entry.label.as_str())), known.iter().map(|one| &one.summary));
        let affected = all.clone().filter(|one| labels.contains(one.id.label()) && is_in_scope(&one.id));
        let sources = BTreeSet::from_iter(affected.map(|one| (&one.cluster_id, one.database_id)));
        all.filter(|one| sources.contains(&(&one.cluster_id, one.database_id))).map(|one| &one.id).collect()
    }

    fn add_folder(&mut self, LabelFolder { label, objects, .. }: LabelFolder) -> Result<()> {
        let mut by_timestamp: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (object, stat) in objects.into_iter().filter(|(object, _)| !object.is_guard()) {
            if object.kind == ObjectKind::Drop {
                self.marked.insert(SnapshotId::new(&label, &object.timestamp)?);
            }
            let infos = by_timestamp.entry(object.timestamp.clone()).or_default();
            infos.extend((object.kind == ObjectKind::Info).then_some((object, stat)));
        }
        for (timestamp, infos) in by_timestamp {
            let status = match &infos[..] {
                [] => SnapshotStatus::Incomplete,
                [info] => {
                    self.infos.insert(SnapshotId::new(&label, &timestamp)?, info.clone());
                    SnapshotStatus::Complete
                }
                _ => SnapshotStatus::Contested,
            };
            let entry = SnapshotEntry { label: label.clone(), timestamp, status };
            self.snapshots.push(Listed { entry, summary: None, damage: None, held: false, health: Default::default() });
        }
        Ok(())
    }
}

impl Repository {
    pub(super) fn list<'a>(&'a self, query: Query<'a>) -> BoxFuture<'a, Result<Found>> {
        Box::pin(async move {
            let Census { folders, strays } = self.list_folders(&query).await?;
            let (in_scope, known) = self.resolve_scope(&query, &folders).await?;
            let mut found = Found { strays, ..Found::default() };
            folders.into_iter().try_for_each(|folder| found.add_folder(folder))?;
            self.check_count(found.snapshots.len())?;
            let is_in_scope = |id: &SnapshotId| in_scope.as_ref().is_none_or(|ids| ids.contains(id));
            if query.detail != Detail::Names {
                self.add_summaries(&mut found, &|id| if is_in_scope(id) { query.trust } else { Source::Index }).await?;
            }
            if query.detail == Detail::Full {
                found.on_record = self.add_holds_and_health(&mut found.snapshots).await?;
            }
            if query.scope.best_at_ms.is_some() {
                let fallbacks = found.fallbacks(&known, &is_in_scope);
                if !fallbacks.is_empty() {
                    self.add_summaries(&mut found, &|id| {
                        if fallbacks.contains(id) { query.trust } else { Source::Index }
                    })
                    .await?;
                }
            }
            Ok(found)
        })
    }

    async fn list_folders(&self, query: &Query<'_>) -> Result<Census> {
        let folders = match (&query.folders, query.detail) {
            (Folders::All(top), Detail::Full) => return self.census_with_holds(top).await,
            (Folders::All(top), _) => return self.census(top, "").await,
            (Folders::Label(label), Detail::Full) => return check_label(label).map(|()| self.census_of(label))?.await,
            (Folders::Label(label), _) => vec![check_label(label).map(|()| self.label_folder(label))?.await],
            (Folders::Labels(labels), _) => {
                labels.iter().try_for_each(|label| check_label(label))?;
                self.label_folders(labels, Selection::Scattered).await?
            }
            (Folders::Located(infos), _) => infos
                .iter()
                .map(|(id, info, stat)| Ok(LabelFolder::of(id.label(), vec![(info.clone(), *stat)])))
                .collect(),
            (Folders::StartingWith(all, start), _) => {
                let labels = Vec::from_iter(all.iter().filter(|label| label.starts_with(start)).cloned());
                self.label_folders(&labels, Selection::AllStartingWith(start)).await?
            }
        };
        Ok(Census { folders: folders.into_iter().collect::<Result<_>>()?, strays: Vec::new() })
    }

    /// The snapshots in scope, or `None` for all, among those that the cache or the index knows, which are returned too. An
    /// unknown one is read anyway.
    async fn resolve_scope(
        &self,
        query: &Query<'_>,
        folders: &[LabelFolder],
    ) -> Result<(Option<BTreeSet<SnapshotId>>, Vec<Arc<Described>>)> {
        let (top, scope) = match &query.folders {
            Folders::All(top) if query.scope != Scope::ALL => (top, &query.scope),
            _ => return Ok((None, Vec::new())),
        };
        if top.has_index {
            self.consult_index(folders).await;
        }
        let has_names = scope.databases.as_ref().is_some_and(|names| !names.is_empty());
        let archived = if top.has_renames && has_names { self.archived_in(scope).await? } else { BTreeSet::new() };
        let known = self.known_infos(folders);
        let summaries = Vec::from_iter(known.iter().map(|one| &one.summary));
        let scope = if top.has_misdated && self.has_marks(&summaries).await? { &scope.widened() } else { scope };
        Ok((Some(scope.select(summaries, &archived)), known))
    }

    /// Leaves out the snapshots that were dropped after their folder was listed.
    async fn add_summaries(&self, found: &mut Found, trust: &(dyn Fn(&SnapshotId) -> Source + Sync)) -> Result<()> {
        let infos = &found.infos;
        let describe = |mut listed: Listed| {
            async move {
                let id = SnapshotId::new(&listed.entry.label, &listed.entry.timestamp)?;
                let Some((info, stat)) = infos.get(&id).filter(|_| listed.damage.is_none()) else {
                    return Ok(Some(listed));
                };
                match unless_transient(self.describe_info(&id, info, *stat, trust(&id)).await)? {
                    Ok(described) => listed.summary = Some(described.summary.clone()),
                    Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                    Err(error) => (listed.summary, listed.damage) = (None, Some(error)),
                }
                Ok::<_, Error>(Some(listed))
            }
            .boxed()
        };
        let count = found.snapshots.len();
        let mut all =
            stream::iter(std::mem::take(&mut found.snapshots)).map(describe).buffered(MAX_CONCURRENT_READS).boxed();
        found.snapshots.reserve_exact(count);
        while let Some(listed) = all.try_next().await? {
            found.snapshots.extend(listed);
        }
        Ok(())
    }

    async fn add_holds_and_health(&self, all: &mut [Listed]) -> Result<OnRecord> {
        let ids =
            all.iter().map(|one| SnapshotId::new(&one.entry.label, &one.entry.timestamp)).collect::<Result<_>>()?;
        let (holds, mut health) = (self.holds().await?, self.health_of(Wanted::Only(&ids)).await?);
        for listed in all {
            let id = SnapshotId::new(&listed.entry.label, &listed.entry.timestamp)?;
            (listed.held, listed.health) = (holds.contains(&id), health.snapshots.remove(&id).unwrap_or_default());
            listed.health.data_damage =
                listed.health.data_damage.take().or_else(|| Some(self.unrecorded_damage_of(&id)?.problem));
        }
        Ok(OnRecord::of(health))
    }
}
