//! Reduces the restore of a standby to the tables, partitions and views that differ from its snapshot.
//!
//! A partition stays if the snapshot lists the files and DELETEs from which it was restored, and a backend still has them.

use super::donors::cluster_hash;
use super::select::Selected;
use super::sizes::{Listing, Size};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{RestoreOptions, RestoreTarget, RestoreView};
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::migration::{Mirrored, Pass};
use coffer_fe_meta::catalog::table::{COLOCATE_WITH, FIRST_VERSION, Partition, Table};
use coffer_fe_meta::catalog::view::View;
use coffer_fe_meta::command::Placement;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{PartitionId, TableId};
use coffer_repo::{Checksum, PartitionMeta, Repository, SnapshotId, SnapshotInfo};
use coffer_stdx::{Error, Result};
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Manifest parts that are read at once.
const READS: usize = 16;

/// The partitions of a snapshot.
#[derive(Clone)]
pub(super) struct Contents {
    cluster: u64,
    /// By their ids at the source.
    partitions: HashMap<u64, Mirrored>,
}

impl Contents {
    /// Reads the manifests, and also returns the sizes of all tablets. `epoch` is the source's, if the snapshot names it.
    pub(super) async fn read(
        open: &Repository,
        info: &SnapshotInfo,
        selected: &[Selected],
        epoch: Option<&str>,
    ) -> Result<(Contents, Listing)> {
        let (snapshot, mut listing, mut digests) =
            (SnapshotId::new(&info.label, &info.timestamp)?, Listing::new(), HashMap::new());
        for some in info.manifests.chunks(READS) {
            for part in try_join_all(some.iter().map(|part| open.tablet_digests(&snapshot, &part.name))).await? {
                digests.extend(part.iter().map(|one| (one.tablet_id, one.content)));
                listing.push(
                    part.iter().map(|one| (one.tablet_id, Size { bytes: one.bytes, files: one.files })).collect(),
                );
            }
        }
        let mut partitions = HashMap::new();
        for meta in selected.iter().flat_map(|one| &one.table.partitions) {
            let mut content = Vec::new();
            for tablet in meta.tablets.iter().filter(|_| meta.visible_version > FIRST_VERSION) {
                let unlisted = || Error::corrupt(format!("no manifest of the snapshot has tablet {tablet}"));
                content.extend(digests.get(tablet).ok_or_else(unlisted)?.as_bytes());
            }
            let mut found = Mirrored::default();
            (found.id, found.version, found.content) =
                (meta.id, meta.visible_version, Checksum::of(&content).to_string());
            found.lineage = epoch.map(|epoch| cluster_hash(&format!("{epoch} {:?}", meta.tablets)));
            partitions.insert(meta.id, found);
        }
        Ok((Contents { cluster: cluster_hash(&info.cluster_id), partitions }, listing))
    }
}

/// How a standby differs from a snapshot.
pub(super) struct Difference {
    pass: Pass,
    /// For each selected table, the standby's copy of it, and whether that loses or renames a partition.
    copies: Vec<Option<(TableId, bool)>>,
    /// The standby without the partitions that stay, and with its tables under their new names.
    pub(super) replaced: Database,
    /// Where the colocated partitions that stay are.
    pub(super) groups: BTreeMap<String, Placement>,
}

impl Difference {
    /// Removes the partitions that stay from `selected`. `may_stay` decides about those whose content is unchanged. Pure.
    pub(super) fn find(
        contents: &Contents,
        selected: &mut [Selected],
        (state, database): (&State, &Database),
        may_stay: &dyn Fn(&Partition, &PartitionMeta) -> bool,
    ) -> Difference {
        let mut found = Difference {
            pass: Pass::default(),
            copies: Vec::new(),
            replaced: database.clone(),
            groups: BTreeMap::new(),
        };
        let (mirror, journal) =
            (state.extensions().migrations.standbys.get(&database.id), state.history.journal(database.id));
        found.pass.after = mirror.and_then(|mirror| mirror.job);
        let mirror = mirror.cloned().unwrap_or_default();
        let copies =
            database.tables.values().filter(|table| table.partitions.values().all(|one| mirror.describes(one)));
        let mut copies: HashMap<u64, &Table> =
            copies.filter_map(|table| Some((*mirror.tables.get(&table.id)?, table))).collect();
        for one in selected {
            let source = contents.cluster ^ one.table.id;
            // Compaction omits dropped columns, so a table is replaced whole if the archive still needs their values.
            let copy = copies.remove(&source).filter(|old| {
                one.table.schema.past.retired == old.schema.past.retired
                    || !journal.is_some_and(|journal| journal.has_unarchived_partitions(old.id))
            });
            let group = one.table.properties.get(COLOCATE_WITH).filter(|group| !group.is_empty());
            let is_placed = group.is_none() || copy.and_then(Table::group) == group.map(String::as_str);
            let held = copy.into_iter().flat_map(|table| table.partitions.values());
            let held: HashMap<u64, &Partition> = held.map(|old| (mirror.partitions[&old.id].id, old)).collect();
            let (mut kept, renamed) = (BTreeSet::<PartitionId>::new(), found.pass.renamed.len());
            one.table.partitions.retain(|meta| {
                let new = &contents.partitions[&meta.id];
                let old =
                    held.get(&meta.id).filter(|old| old.range == meta.range && old.tablets.len() == meta.tablets.len());
                let was = |old: &Partition| &mirror.partitions[&old.id];
                let Some(old) = old.filter(|old| is_placed && was(old).content == new.content && may_stay(old, meta))
                else {
                    let earlier = old.filter(|old| is_earlier_version(was(old), new));
                    // A partition that is downloaded again has files that no comparison has read.
                    let continued = earlier.filter(|old| was(old).version < new.version && may_stay(old, meta));
                    let mut new = new.clone();
                    new.compared = continued.and_then(|old| was(old).compared.clone());
                    found.pass.partitions.push((new, earlier.map(|old| old.id)));
                    return true;
                };
                let name = if one.table.partition_columns.is_empty() { &one.name } else { &meta.name };
                found.pass.renamed.extend((old.name != *name).then(|| (old.id, name.clone())));
                let places = || old.tablets.iter().map(|tablet| tablet.replicas.clone()).collect();
                group.into_iter().for_each(|group| _ = found.groups.entry(group.clone()).or_insert_with(places));
                kept.insert(old.id);
                false
            });
            found.pass.tables.push(source);
            found.copies.push(copy.and_then(|copy| found.replaced.tables.get_mut(&copy.id)).map(|left| {
                left.name.clone_from(&one.name);
                left.partitions.retain(|id, _| !kept.contains(id));
                found.pass.dropped.extend(left.partitions.keys());
                (left.id, !left.partitions.is_empty() || found.pass.renamed.len() > renamed)
            }));
        }
        found
    }

    /// Points the planned `targets` at the standby's tables, and removes the targets and views that would change nothing.
    pub(super) fn into_pass(
        self,
        database: &Database,
        targets: &mut Vec<RestoreTarget>,
        views: &mut Vec<RestoreView>,
        options: &mut RestoreOptions,
    ) -> Pass {
        let (Difference { mut pass, copies, .. }, mut staying) = (self, BTreeSet::new());
        let sources = std::mem::take(&mut pass.tables);
        for ((target, copy), source) in std::mem::take(targets).into_iter().zip(copies).zip(sources) {
            let into = copy.map(|(id, _)| id);
            staying.extend(into);
            let is_unchanged = copy.is_some_and(|(id, has_changed)| {
                let old = database.tables[&id].clone();
                !has_changed
                    && target.table == Table { id: target.table.id, created_ms: 0, partitions: Map::new(), ..old }
            });
            if !is_unchanged {
                targets.push(RestoreTarget { into, replaces: None, ..target });
                pass.tables.push(source);
            }
        }
        options.drop_tables = database.tables.keys().copied().filter(|id| !staying.contains(id)).collect();
        views.retain(|RestoreView { view, .. }| {
            database.view(&view.name).is_none_or(|old| *view != View { id: view.id, created_ms: 0, ..old.clone() })
        });
        pass
    }
}

fn is_earlier_version(old: &Mirrored, new: &Mirrored) -> bool {
    old.lineage.is_some() && old.lineage == new.lineage && (FIRST_VERSION + 1..=new.version).contains(&old.version)
}
