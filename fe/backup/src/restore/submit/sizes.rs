//! Computes a restore's size and checks that the backends have room for it.
//!
//! Tablet sizes come from the snapshot's manifests, which are read at submit. If they are unavailable, only the snapshot's
//! totals are known. Those suffice to estimate progress, but table sizes vary too much to reject a restore on them.

use super::select::Selected;
use crate::manifest_index::{EarlyIndex, Index};
use coffer_fe_cluster::backends::Backends;
use coffer_fe_meta::catalog::job::RestoreTarget;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::error::{Error, Result};
use coffer_proto::ids::BackendId;
use coffer_proto::v1::Disk;
use coffer_repo::ManifestRef;
use coffer_repo::archive::TabletReader;
use coffer_repo::verdict::is_damage;
use coffer_repo::{Repository, SnapshotId, SnapshotInfo, TabletRecord, Totals};
use futures::future::join_all;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

/// Added to the timeout for each file of the snapshot, which allows for about 2 MB of manifests per second.
const MICROSECONDS_PER_FILE: u64 = 50;
/// Manifest parts that are read at once.
const READS: usize = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    pub bytes: u64,
    pub files: u64,
}

impl Size {
    pub(super) fn of(tablet: &TabletRecord) -> Size {
        Size { bytes: tablet.bytes(), files: tablet.files().count() as u64 }
    }

    fn plus(self, other: Size) -> Size {
        Size { bytes: self.bytes.saturating_add(other.bytes), files: self.files.saturating_add(other.files) }
    }
}

/// Sizes by the snapshot's tablet id.
pub type Sizes = HashMap<u64, Size>;

/// For each manifest part, the id and size of each selected tablet, in manifest order.
pub type Listing = Vec<Vec<(u64, Size)>>;

pub fn by_tablet(listing: &Listing) -> Sizes {
    listing.iter().flatten().copied().collect()
}

/// Like [`list`], but keyed by tablet.
pub async fn read(
    open: &Repository,
    info: &SnapshotInfo,
    wanted: &[Selected],
    timeout: Duration,
) -> Result<Option<Sizes>> {
    Ok(list(open, info, wanted, timeout).await?.as_ref().map(by_tablet))
}

/// The sizes of the selected non-empty tablets; `None` if they cannot be read now. A damaged or missing manifest part
/// is an error that names it, unless the other parts list all selected tablets.
pub async fn list(
    open: &Repository,
    info: &SnapshotInfo,
    wanted: &[Selected],
    timeout: Duration,
) -> Result<Option<Listing>> {
    Ok(list_and_index(open, info, wanted, timeout).await?.0)
}

/// Like [`list`], and also returns the records if they are few.
pub(super) async fn list_and_index(
    open: &Repository,
    info: &SnapshotInfo,
    wanted: &[Selected],
    timeout: Duration,
) -> Result<(Option<Listing>, Option<Index>)> {
    let partitions = wanted.iter().filter(|one| !one.without_rows).flat_map(|one| &one.table.partitions);
    let with_rows = partitions.filter(|partition| partition.visible_version > FIRST_VERSION);
    let tablets: HashSet<u64> = with_rows.flat_map(|partition| &partition.tablets).copied().collect();
    if tablets.is_empty() {
        return Ok((Some(Listing::new()), None));
    }
    let timeout =
        timeout.saturating_add(Duration::from_micros(info.totals.files.saturating_mul(MICROSECONDS_PER_FILE)));
    let late = || Error::timeout(format!("the manifests were not read within {} s", timeout.as_secs()));
    match coffer_stdx::retry::within(timeout, late, read_parts(open, info, &tablets)).await {
        Err(error) if !is_damage(&error) => {
            tracing::warn!(label = info.label, %error, "the sizes of a snapshot are not known");
            Ok((None, None))
        }
        read => read.map(|(listing, index)| (Some(listing), index)),
    }
}

async fn read_parts(
    open: &Repository,
    info: &SnapshotInfo,
    tablets: &HashSet<u64>,
) -> Result<(Listing, Option<Index>)> {
    let snapshot = &SnapshotId::new(&info.label, &info.timestamp)?;
    let (mut listing, mut damage, early) = (Listing::new(), None, &EarlyIndex::new(tablets.len()));
    for some in Vec::from_iter(info.manifests.iter().enumerate()).chunks(READS) {
        if listing.iter().map(Vec::len).sum::<usize>() >= tablets.len() {
            break;
        }
        let read = |&(at, part): &(usize, &ManifestRef)| {
            let name = part.name.clone();
            async move { sizes_in(open.tablets(snapshot, &name).await?.only(tablets), |record| early.add(at, record)).await }
        };
        for part in join_all(some.iter().map(read)).await {
            match part {
                Err(error) if is_damage(&error) => damage = Some(error),
                part => listing.push(part?),
            }
        }
    }
    match damage {
        Some(damage) if by_tablet(&listing).len() < tablets.len() => Err(damage),
        // The records of a damaged part cannot be trusted.
        Some(_) => Ok((listing, None)),
        None => Ok((listing, early.finish())),
    }
}

pub(crate) async fn read_part(open: &Repository, snapshot: &SnapshotId, name: &str) -> Result<Vec<(u64, Size)>> {
    sizes_in(open.tablets(snapshot, name).await?, |_| {}).await
}

/// Like [`read_part`], for some tablets.
pub(crate) async fn read_some(
    open: &Repository,
    snapshot: &SnapshotId,
    name: &str,
    tablets: &HashSet<u64>,
) -> Result<Vec<(u64, Size)>> {
    sizes_in(open.tablets(snapshot, name).await?.only(tablets), |_| {}).await
}

async fn sizes_in(mut part: TabletReader<'_>, visit: impl Fn(&TabletRecord)) -> Result<Vec<(u64, Size)>> {
    let mut found = Vec::new();
    while let Some(tablet) = part.next().await? {
        visit(&tablet);
        found.push((tablet.tablet_id, Size::of(&tablet)));
    }
    Ok(found)
}

/// The size of the replicas that each backend receives.
pub fn shares(targets: &[RestoreTarget], sizes: &Sizes) -> BTreeMap<BackendId, Size> {
    let mut shares: BTreeMap<BackendId, Size> = BTreeMap::new();
    for target in targets {
        for ((_, tablet), (_, source)) in target.table.tablets().zip(&target.sources) {
            let Some(size) = sizes.get(&source.0) else { continue };
            for backend in &tablet.replicas {
                let share = shares.entry(*backend).or_default();
                *share = share.plus(*size);
            }
        }
    }
    shares
}

/// The bytes of all tablets, counting each once: the most that is read from the repository if no backend fails.
pub fn once(targets: &[RestoreTarget], sizes: &Sizes) -> u64 {
    let sources = targets.iter().flat_map(|target| &target.sources);
    sources.filter_map(|(_, source)| sizes.get(&source.0)).map(|size| size.bytes).fold(0, u64::saturating_add)
}

pub fn sum(shares: &BTreeMap<BackendId, Size>) -> Size {
    shares.values().copied().fold(Size::default(), Size::plus)
}

/// Estimates the total download from the snapshot's totals, assuming tablets of equal size.
pub fn estimate(targets: &[RestoreTarget], totals: &Totals) -> Size {
    let replicas = u128::from(replicas_with_files(targets));
    let share = |total: u64| {
        let share = u128::from(total) * replicas / u128::from(totals.tablets.max(1));
        u64::try_from(share).unwrap_or(u64::MAX)
    };
    Size { bytes: share(totals.bytes), files: share(totals.files) }
}

/// Fails if a backend's share exceeds its last reported free space. Backends that have not reported are skipped.
pub fn check_room(backends: &Backends, shares: &BTreeMap<BackendId, Size>) -> Result<()> {
    for (backend, needed) in shares {
        let Some(status) = backends.status(*backend) else { continue };
        let Some(room) = room_of(&status.disks) else { continue };
        if needed.bytes > room {
            return Err(Error::no_space(format!(
                "backend {} has room for {room} bytes, and the restore would put {} bytes there: free or add space \
                 (the recycle bin also uses space), add backends, or restore fewer tables or replicas",
                status.address, needed.bytes
            )));
        }
    }
    Ok(())
}

/// The free space of those of these backends that have reported it.
pub(crate) fn rooms(backends: &Backends, ids: impl Iterator<Item = BackendId>) -> BTreeMap<BackendId, u64> {
    ids.filter_map(|id| Some((id, room_of(&backends.status(id)?.disks)?))).collect()
}

/// The disk space available for new data, or `None` before the first report. An older backend reports only
/// `available_bytes`, not `room_bytes`.
fn room_of(disks: &[Disk]) -> Option<u64> {
    let usable = disks.iter().filter(|disk| disk.usable);
    (!disks.is_empty()).then(|| usable.map(|disk| disk.room_bytes.unwrap_or(disk.available_bytes)).sum())
}

/// The number of replicas with files across all targets.
pub fn replicas_with_files(targets: &[RestoreTarget]) -> u64 {
    let tablets = targets.iter().flat_map(|target| target.table.tablets());
    let with_files = tablets.filter(|(partition, _)| partition.visible_version > FIRST_VERSION);
    with_files.map(|(_, tablet)| tablet.replicas.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::{planned, table_meta};
    use coffer_fe_meta::fixtures::{database, table};
    use coffer_fe_schema::placement::Places;
    use coffer_repo::{Content, ManifestRef, ManifestWriter, MetaRef, RowsetRecord, TabletRecord};
    use std::sync::Arc;

    /// A snapshot with one manifest part per slice of (tablet id, bytes).
    async fn snapshot(parts: &[&[(u64, u64)]]) -> (Repository, SnapshotInfo) {
        let store = Arc::new(coffer_store::memory::MemoryStore::new());
        let (repository, _) = Repository::create(store, "r", 1).await.unwrap();
        let id = SnapshotId::new("s", "2022-04-08-15-52-29").unwrap();
        let mut manifests = Vec::new();
        for (number, tablets) in (0..).zip(parts) {
            let mut writer = ManifestWriter::new(Vec::new(), &id, number).unwrap();
            for (tablet_id, length) in *tablets {
                let file = coffer_repo::FileRecord { length: *length, ..Default::default() };
                let rowsets = vec![RowsetRecord { files: vec![file.clone(), file], ..Default::default() }];
                writer.tablet(TabletRecord { tablet_id: *tablet_id, rowsets, ..Default::default() }).unwrap();
            }
            let (written, bytes) = writer.finish().unwrap();
            repository.put_manifest(&id, &written.name, coffer_store::from_bytes(bytes), written.bytes).await.unwrap();
            let tablets = written.counts.tablets;
            manifests.push(ManifestRef { name: written.name, bytes: written.bytes, tablets });
        }
        let info = SnapshotInfo {
            format: 1,
            label: "s".to_owned(),
            timestamp: "2022-04-08-15-52-29".to_owned(),
            backup_time_ms: 0,
            database: "d".to_owned(),
            database_id: 1,
            cluster_id: String::new(),
            content: Content::All,
            tables: Vec::new(),
            views: Vec::new(),
            meta: MetaRef { name: String::new(), bytes: 0 },
            manifests,
            totals: Totals::default(),
            pack_prefix: String::new(),
            shared_prefixes: None,
        };
        (repository, info)
    }

    fn wanted(name: &str) -> Vec<Selected> {
        vec![Selected { table: table_meta(&table(name, &["p1"])), name: name.to_owned(), without_rows: false }]
    }

    #[tokio::test]
    async fn tablets_have_the_sizes_of_their_manifests_and_others_do_not_count() {
        let wanted = wanted("b");
        let ids = wanted[0].table.partitions[0].tablets.clone();
        let (open, mut info) = snapshot(&[&[(ids[0], 5), (9_999, 1 << 40)], &[(ids[1], 7)]]).await;
        let sizes = read(&open, &info, &wanted, Duration::from_secs(60)).await.unwrap().unwrap();
        assert_eq!(
            sizes,
            Sizes::from([(ids[0], Size { bytes: 10, files: 2 }), (ids[1], Size { bytes: 14, files: 2 })])
        );
        // A missing part blocks the restore of only its own tablets.
        info.manifests[1].name = info.manifests[0].name.replace(".0.", ".1.");
        assert!(
            read(&open, &info, &wanted, Duration::from_secs(60))
                .await
                .unwrap_err()
                .message()
                .contains(&info.manifests[1].name)
        );
        let mut first = wanted.clone();
        first[0].table.partitions[0].tablets.truncate(1);
        assert_eq!(read(&open, &info, &first, Duration::from_secs(60)).await.unwrap().unwrap().len(), 1);
        // The sizes are known for any number of files, and a restore without rows needs no manifests.
        (info.manifests[0].bytes, info.totals.files) = (1 << 40, u64::MAX);
        assert_eq!(read(&open, &info, &first, Duration::from_secs(60)).await.unwrap().unwrap().len(), 1);
        let empty = [Selected { without_rows: true, ..wanted[0].clone() }];
        assert_eq!(read(&open, &info, &empty, Duration::from_secs(60)).await, Ok(Some(Sizes::new())));
    }

    fn targets() -> Vec<RestoreTarget> {
        let mut places = Places::new([(BackendId(1), 0)]);
        let mut targets = planned(&database(vec![table("b", &["p1", "p2"])]), &mut places);
        let tablets = targets[0].table.partitions.values_mut().flat_map(|partition| &mut partition.tablets);
        for (tablet, backend) in tablets.zip([1, 1, 1, 2]) {
            tablet.replicas = vec![BackendId(backend), BackendId(3)];
        }
        targets
    }

    #[test]
    fn a_backends_share_is_the_size_of_its_replicas() {
        let targets = targets();
        let size = |bytes| Size { bytes, files: 1 };
        let sources = targets[0].sources.iter().map(|(_, source)| source.0);
        let sizes: Sizes = sources.zip([1, 10, 100, u64::MAX].map(size)).collect();
        let shares = shares(&targets, &sizes);
        let found: Vec<(u64, u64, u64)> =
            shares.iter().map(|(backend, size)| (backend.0, size.bytes, size.files)).collect();
        assert_eq!(found, [(1, 111, 3), (2, u64::MAX, 1), (3, u64::MAX, 4)]);
        assert_eq!(sum(&shares).files, 8);
    }

    #[test]
    fn sums_of_the_snapshot_are_shared_among_replicas_with_files() {
        let mut targets = targets();
        let totals = Totals { bytes: 4_000, files: 8, tablets: 4, rows: 0 };
        assert_eq!(estimate(&targets, &totals), Size { bytes: 8_000, files: 16 });
        targets[0].table.partitions.values_mut().next().unwrap().visible_version = FIRST_VERSION;
        assert_eq!(estimate(&targets, &totals), Size { bytes: 4_000, files: 8 });
        assert_eq!(estimate(&targets, &Totals { bytes: u64::MAX, tablets: 1, ..totals }).bytes, u64::MAX);
    }

    #[test]
    fn reserved_disk_space_does_not_count_as_free() {
        let disk =
            |available_bytes, room_bytes, usable| Disk { available_bytes, room_bytes, usable, ..Disk::default() };
        assert_eq!(room_of(&[disk(100, Some(60), true), disk(50, None, true), disk(70, Some(70), false)]), Some(110));
    }
}
