//! A run in a database with thousands of packs asks the storage about few of them, and still finds what has changed.

use super::bucket::{Bucket, HOUR_MS, Request};
use crate::verify::fixture::{everything, id};
use coffer_repo::copy::{Copier, Leases, LocalMover};
use coffer_repo::pack::{self, BlobEntry};
use coffer_repo::verdict::{DamageKind, Depth, Verdict};
use coffer_repo::verify::{self, Selection, Stamp};
use coffer_repo::{
    Checksum, Draft, FileRecord, ManifestWriter, ObjectLock, Origin, PackId, Remover, Repository, RowsetRecord,
    Sharing, SnapshotId, SnapshotInfo, SnapshotMeta, SummaryCache, TabletRecord,
};
use coffer_stdx::time::now_ms;
use coffer_store::{PutOptions, Store, from_bytes};
use serde_json::json;
use std::sync::Arc;

/// Enough for three manifest parts, and for the listing of one job to be divided.
const LARGE: u64 = 6_000;
const PARTITION_TABLETS: u64 = 100;
const PERIOD_MS: u64 = 720 * HOUR_MS;

/// Each tablet has one file in a pack of its own. Every run after the first replaces the first partition.
struct Site {
    bucket: Arc<Bucket>,
    repository: Repository,
    tablets: u64,
    runs: u64,
}

fn snapshot(run: u64) -> SnapshotId {
    id(&format!("s{run}"))
}

/// The run that wrote a tablet's file, as of `run`.
fn writer(run: u64, tablet: u64) -> u64 {
    if tablet < PARTITION_TABLETS { run } else { 0 }
}

fn pack_of(run: u64, tablet: u64) -> PackId {
    let (job, random) = (Checksum::of(&run.to_le_bytes()).to_string(), Checksum::of(&tablet.to_le_bytes()).to_string());
    format!("{}{:02x}{}", &job[..16], tablet % 8, &random[..14]).parse().unwrap()
}

fn blob(tablet: u64) -> BlobEntry {
    BlobEntry { checksum: Checksum::of(&tablet.to_le_bytes()), offset: 16, length: 8 }
}

fn record(run: u64, tablet_id: u64) -> TabletRecord {
    let (BlobEntry { checksum, offset, length }, version) = (blob(tablet_id), writer(run, tablet_id) + 2);
    let (blake3, pack) = (checksum.as_bytes().to_vec().into(), pack_of(version - 2, tablet_id).encode());
    let files = vec![FileRecord { name: "f.parquet".to_owned(), blake3, pack, offset, length, rows: 1 }];
    let rowsets = vec![RowsetRecord { start_version: 2, end_version: version, rows: 1, files }];
    let partition_id = tablet_id / PARTITION_TABLETS;
    TabletRecord { tablet_id, table_id: 1, partition_id, version, rows: 1, rowsets, deletes: vec![] }
}

impl Site {
    async fn new(tablets: u64, cache: &SummaryCache, key: u64, period_ms: Option<u64>) -> Site {
        let bucket = Arc::new(Bucket::default());
        bucket.settings.lock().unwrap().is_like_s3 = true;
        let (repository, _) = Repository::create(bucket.clone(), "r", 1).await.unwrap();
        let repository = repository.with_object_lock(period_ms.map(|period_ms| ObjectLock::new(period_ms, false)));
        Site { bucket, repository: repository.with_summary_cache(cache, key), tablets, runs: 0 }
    }

    async fn after_runs(runs: u64, tablets: u64, period_ms: Option<u64>) -> Site {
        let mut site = Site::new(tablets, &SummaryCache::default(), 1, period_ms).await;
        for _ in 0..runs {
            site.back_up().await;
        }
        site
    }

    fn path(&self, run: u64, tablet: u64) -> String {
        self.repository.layout().pack(&pack_of(run, tablet))
    }

    async fn put(&self, path: &str, bytes: Vec<u8>) {
        self.bucket.put(path, from_bytes(bytes), PutOptions::default()).await.unwrap();
    }

    async fn upload(&self, meta: &SnapshotMeta, partitions: Vec<serde_json::Value>) -> SnapshotInfo {
        let (run, own, job) = (self.runs, snapshot(self.runs), pack_of(self.runs, 0).prefix());
        let mut manifest = ManifestWriter::for_job(Vec::new(), &own, 1, job).unwrap();
        let changed = Vec::from_iter((0..self.tablets).filter(|tablet| writer(run, *tablet) == run));
        for tablet in changed.iter().copied() {
            let content = [&pack::header()[..], &tablet.to_le_bytes(), &pack::trailer(&[blob(tablet)], 24)].concat();
            self.put(&self.path(run, tablet), content).await;
            manifest.tablet(record(run, tablet)).unwrap();
        }
        let (part, bytes) = manifest.finish().unwrap();
        self.repository.put_manifest(&own, &part.name, from_bytes(bytes), part.bytes).await.unwrap();
        let stored = meta.placeholder().unwrap_or_else(|| meta.clone());
        let info = json!({
            "format": 1, "label": own.label(), "timestamp": own.timestamp(), "backup_time_ms": 1, "database": "d",
            "database_id": 1, "cluster_id": "c", "content": "ALL", "pack_prefix": job,
            "manifests": [{"name": part.name, "bytes": part.bytes, "tablets": changed.len()}],
            "tables": [{"id": 1, "name": "t", "partitions": partitions}],
            "meta": self.repository.write_meta(&own, &stored).await.unwrap(), "totals": coffer_repo::Totals::default(),
        });
        serde_json::from_value(info).unwrap()
    }

    async fn back_up(&mut self) {
        self.try_back_up(false).await.unwrap();
    }

    async fn try_back_up(&mut self, is_pass: bool) -> coffer_stdx::Result<()> {
        let (run, all) = (self.runs, 0..self.tablets / PARTITION_TABLETS);
        let version = |id: u64| writer(run, id * PARTITION_TABLETS) + 2;
        let full = |id: u64| {
            let tablets = Vec::from_iter(id * PARTITION_TABLETS..(id + 1) * PARTITION_TABLETS);
            json!({"id": id, "name": format!("p{id}"), "visible_version": version(id), "replication_num": 1, "tablets": tablets})
        };
        let brief =
            |id| json!({"id": id, "name": format!("p{id}"), "version": version(id), "tablets": PARTITION_TABLETS});
        let table = json!({"id": 1, "name": "t", "schema": {"columns": []}, "partitions": Vec::from_iter(all.clone().map(full))});
        let meta = json!({"format": 1, "tables": [table], "pack_prefix": pack_of(run, 0).prefix()});
        let meta: SnapshotMeta = serde_json::from_value(meta).unwrap();
        let (info, base) =
            (self.upload(&meta, all.clone().map(brief).collect()).await, run.checked_sub(1).map(snapshot));
        let infos =
            if let Some(base) = &base { vec![self.repository.read_info(base).await.unwrap()] } else { Vec::new() };
        let (unchanged, mut origin) = (all.skip(1).collect(), Origin::default());
        let contents = if is_pass {
            origin.database_properties.insert("cofferctl.for_migration".to_owned(), "0".to_owned());
            self.repository.read_recent_bases(&infos, &unchanged).await?
        } else {
            self.repository.read_bases(&infos, &unchanged).await?
        };
        let mut draft = Draft::new(info, origin, base.as_slice());
        draft.sharing = Some(Sharing::new(&meta, &contents, base.as_slice()));
        self.repository.confirm(self.repository.publish(draft).await?).await?;
        self.runs += 1;
        Ok(())
    }

    async fn copy_to(&self, target: &Site) -> u64 {
        let (from, to, scratch) = (&self.repository, &target.repository, tempfile::tempdir().unwrap());
        let mover = LocalMover::new(from.clone(), to.clone(), scratch.path().to_owned(), |_| ());
        let (labels, leases) =
            ([snapshot(self.runs - 1).label().to_owned()], Leases::new("1", String::new(), HOUR_MS, true));
        let report = Copier::new(from, to, Some(&labels)).for_schedule().run_once(&mover, &leases).await.unwrap();
        leases.release(from, to, true).await.unwrap();
        assert_eq!(report.entries[0].error, None);
        report.entries[0].packs
    }

    async fn damage_of(&self, run: u64) -> Option<DamageKind> {
        match self.repository.verdict(&snapshot(run), Depth::Footers).await.unwrap() {
            Verdict::Whole => None,
            other => Some(other.damage().unwrap().kind),
        }
    }

    /// The requests since the last call that concern single packs with the files of the first run.
    fn requests_for_old_packs(&self) -> usize {
        let folder = self.repository.layout().job_packs(&pack_of(0, 0).prefix()) + "/0";
        let requests = self.bucket.take_requests();
        requests.iter().filter(|(request, path)| *request != Request::List && path.starts_with(&folder)).count()
    }
}

#[tokio::test]
async fn a_run_with_its_copy_and_checks_leaves_unchanged_packs_alone() {
    let cache = SummaryCache::default();
    let mut source = Site::new(LARGE, &cache, 1, None).await;
    let target = Site::new(LARGE, &cache, 2, Some(PERIOD_MS)).await;
    for run in 0..3 {
        source.back_up().await;
        source.copy_to(&target).await;
        assert_eq!([source.damage_of(run).await, target.damage_of(run).await], [None, None]);
        let requests = [source.requests_for_old_packs(), target.requests_for_old_packs()];
        // The second run compares the packs, and gives their locks the first step.
        assert_eq!(requests[0] == 0 && requests[1] < 30, run == 2, "run {run}: {requests:?}");
    }

    let (info, mut found) = (target.repository.read_info(&snapshot(2)).await.unwrap(), Vec::new());
    for part in &info.manifests {
        let mut reader = target.repository.manifest(&snapshot(2), &part.name).await.unwrap();
        while let Some(tablet) = reader.next().await.unwrap() {
            found.push(tablet);
        }
    }
    assert!(found == Vec::from_iter((0..LARGE).map(|tablet| record(2, tablet))));
    assert_eq!((info.totals.files, info.totals.bytes, info.totals.tablets), (LARGE, 8 * LARGE, LARGE));

    source.bucket.take_requests();
    let report = source.repository.prune(&Remover::default(), false).await.unwrap();
    assert_eq!((report.items, report.problems), (Vec::new(), Vec::new()));
    let last_lane = source.path(0, 7).rsplit_once('/').unwrap().0.to_owned();
    assert!(source.bucket.take_requests().contains(&(Request::List, last_lane)), "the listing was not divided");
}

#[tokio::test]
async fn a_check_finds_what_has_happened_since_the_last_one() {
    let site = Site::after_runs(2, 400, None).await;
    let path = site.path(0, 399);
    let intact = coffer_store::read_all(&*site.bucket, &path, u64::MAX).await.unwrap().to_vec();
    for replacement in [vec![0; intact.len()], intact[..intact.len() - 1].to_vec()] {
        site.put(&path, intact.clone()).await;
        assert_eq!(site.damage_of(1).await, None);
        let checked_ms = site.bucket.stat(&path).await.unwrap().modified_ms;
        while site.bucket.stat(&path).await.unwrap().modified_ms == checked_ms {
            site.put(&path, replacement.clone()).await;
        }
        assert_eq!(site.damage_of(1).await, Some(DamageKind::Corrupt));
    }
    site.bucket.delete(&path, false).await.unwrap();
    assert_eq!(site.damage_of(1).await, Some(DamageKind::Missing));

    site.put(&path, intact).await;
    assert_eq!(site.damage_of(1).await, None);
    let part = &site.repository.read_info(&snapshot(1)).await.unwrap().manifests[0].name;
    for pack in site.repository.manifest(&snapshot(1), part).await.unwrap().metadata_packs() {
        site.bucket.decay(&site.repository.layout().pack(&pack));
    }
    assert_eq!(site.damage_of(1).await, Some(DamageKind::Corrupt));
}

#[tokio::test]
async fn an_overwritten_pack_with_a_good_footer_stops_an_expiry_and_a_repaired_one_does_not() {
    let mut site = Site::after_runs(1, 200, None).await;
    let path = site.path(0, 199);
    let read = async |path: &str| coffer_store::read_all(&*site.bucket, path, u64::MAX).await.unwrap().to_vec();
    let (intact, another) = (read(&path).await, read(&site.path(0, 198)).await);
    let mut flipped = intact.clone();
    flipped[20] ^= 1;
    let committed_ms = now_ms();
    for (content, is_damaged) in [(flipped, true), (another, true), (intact, false)] {
        site.put(&path, content.clone()).await;
        while site.bucket.stat(&path).await.unwrap().modified_ms <= committed_ms {
            site.put(&path, content.clone()).await;
        }
        site.back_up().await;
        let (open, newest) = (&site.repository, snapshot(site.runs - 1));
        let (_, infos) = open.begin_listing().await.unwrap().starting_with("s").await.unwrap();
        let (checks, archives) = (open.quick_checks().await.unwrap(), open.archives().await.unwrap());
        let found = checks.check(&newest, &infos, &archives).await.unwrap();
        assert_eq!(found.map(|finding| finding.object), is_damaged.then(|| path.clone()));
    }
}

#[tokio::test]
async fn reused_packs_are_locked_in_steps_and_again_once_their_locks_are_lifted() {
    let mut site = Site::after_runs(2, 400, Some(PERIOD_MS)).await;
    for is_lifted in [false, true] {
        if is_lifted {
            site.bucket.lift("/packs/");
        }
        let begun_ms = now_ms();
        site.back_up().await;
        let (run, locks) = (site.runs - 1, site.bucket.locks(""));
        let own = Vec::from_iter(site.bucket.locks(&format!("/__ss_s{run}/")).into_values().map(|lock| lock.until_ms));
        let (until_ms, ends) = (own[0], (0..400).map(|tablet| locks[&site.path(writer(run, tablet), tablet)].until_ms));
        assert!(own.iter().all(|ms| *ms == until_ms) && (begun_ms..now_ms() + 1_000).contains(&(until_ms - PERIOD_MS)));
        let ends = Vec::from_iter(ends);
        assert!(ends[..100].iter().all(|ms| *ms == until_ms), "new packs end with their snapshot");
        assert!(ends[100..].iter().all(|ms| (until_ms..until_ms + PERIOD_MS / 10).contains(ms)));
    }
}

#[tokio::test]
async fn a_prune_remembers_locks_and_keeps_a_marker_only_for_jobs_that_no_snapshot_names() {
    let site = Site::after_runs(3, 200, Some(PERIOD_MS)).await;
    site.bucket.lift("/__ss_");
    for run in 0..2 {
        site.repository.expire_snapshot(&snapshot(run), &Remover::default(), &|| Ok(())).await.unwrap();
    }
    let markers = async |run| {
        let objects = site.repository.objects(&snapshot(run)).await.unwrap();
        objects.iter().filter(|(path, _)| path.contains("/__drop_")).count()
    };
    site.bucket.take_requests();
    site.repository.prune(&Remover::default(), false).await.unwrap();
    assert!(site.requests_for_old_packs() < 30);
    assert_eq!(markers(0).await, 0, "the last snapshot shows that the first job has ended");

    site.repository.expire_snapshot(&snapshot(2), &Remover::default(), &|| Ok(())).await.unwrap();
    for is_locked in [true, false] {
        site.repository.prune(&Remover::default(), false).await.unwrap();
        assert_eq!(markers(2).await, usize::from(is_locked));
        for (run, tablet) in [(0, 0), (1, 0), (2, 0), (0, 100)] {
            assert_eq!(
                site.bucket.stat(&site.path(run, tablet)).await.is_ok(),
                is_locked,
                "run {run}, tablet {tablet}"
            );
        }
        site.bucket.lift("/packs/");
    }
}

#[tokio::test]
async fn the_locks_of_many_snapshots_are_read_once_and_again_when_they_are_lifted() {
    let site = Site::after_runs(40, 100, Some(PERIOD_MS)).await;
    let ids = Vec::from_iter((0..40).map(snapshot));
    let (_, infos) = site.repository.begin_listing().await.unwrap().starting_with("s").await.unwrap();
    let locked_and_read = async || {
        site.bucket.take_requests();
        let locked = infos.locked(&ids).await.unwrap().len();
        (locked, site.bucket.take_requests().iter().filter(|(_, path)| path.contains("/__info_")).count())
    };
    assert_eq!(locked_and_read().await, (40, 40));
    // An info that was written in the last moment is not remembered yet.
    assert!(matches!(locked_and_read().await, (40, 16..30)));
    site.bucket.lift("/__ss_");
    assert_eq!(locked_and_read().await.0, 0);
}

#[tokio::test]
async fn a_prune_takes_over_the_listing_of_its_pass_and_no_earlier_one() {
    let mut site = Site::after_runs(2, LARGE, None).await;
    let last_lane = (Request::List, site.path(0, 7).rsplit_once('/').unwrap().0.to_owned());
    let prune = async |site: &Site, since_ms| {
        site.bucket.take_requests();
        let report = site.repository.clone().with_listings_since(since_ms).prune(&Remover::default(), false).await;
        (report.unwrap().problems.len(), site.bucket.take_requests().contains(&last_lane))
    };
    let begun_ms = now_ms();
    site.back_up().await;
    site.repository.expire_snapshot(&snapshot(1), &Remover::default(), &|| Ok(())).await.unwrap();
    assert_eq!(prune(&site, begun_ms).await, (0, false));
    assert!(site.bucket.stat(&site.path(1, 0)).await.is_err(), "the expired snapshot's pack is still there");

    site.bucket.delete(&site.path(0, LARGE - 1), false).await.unwrap();
    assert_eq!(site.damage_of(2).await, Some(DamageKind::Missing), "a check lists for itself");
    assert_eq!(prune(&site, now_ms() + 1).await, (1, true));
}

#[tokio::test]
async fn a_scheduled_verification_finds_a_pack_that_was_lost_after_the_last_listing() {
    let site = Site::after_runs(2, LARGE, None).await;
    let damaged_in_turn = async |checked_ms| {
        let request = verify::Request { selection: Selection::Range { first: 0, last: 0 }, ..everything() };
        let open = &site.repository;
        let mut inventory = open.inventory_of_turn(&request, 0, None).await.unwrap();
        let packs = Vec::from_iter(inventory.packs.drain(..).map(|pack| pack.contents));
        let suspects = open.check_packs(packs, verify::Depth::Full, &|_| ()).await.unwrap().into_iter().collect();
        let stamp = Some(Stamp { checked_ms, verified: None });
        open.conclude(&inventory, suspects, open, stamp).await.unwrap().damaged_objects
    };
    assert_eq!(damaged_in_turn(10).await, 0);
    // Only the older snapshot uses this pack.
    site.bucket.delete(&site.path(0, 0), false).await.unwrap();
    assert_eq!(damaged_in_turn(20).await, 1);
}

#[tokio::test]
async fn a_scheduled_copy_takes_a_pack_whose_size_a_repair_has_changed_since_the_last_listing() {
    let (source, target) = (Site::after_runs(2, LARGE, None).await, Site::after_runs(0, LARGE, None).await);
    let (tablet, spare) = (LARGE - 1, BlobEntry { offset: 24, ..blob(LARGE) });
    let blobs = [tablet.to_le_bytes(), LARGE.to_le_bytes()].concat();
    let longer = [&pack::header()[..], &blobs, &pack::trailer(&[blob(tablet), spare], 32)].concat();
    source.put(&source.path(0, tablet), longer.clone()).await;
    source.copy_to(&target).await;
    assert_eq!(target.bucket.stat(&target.path(0, tablet)).await.unwrap().bytes, longer.len() as u64);
}

#[tokio::test]
async fn a_pass_of_a_migration_lists_the_packs_once_and_still_finds_a_lost_one() {
    let mut site = Site::after_runs(2, LARGE, None).await;
    let last_lane = (Request::List, site.path(0, 7).rsplit_once('/').unwrap().0.to_owned());
    site.bucket.take_requests();
    site.try_back_up(true).await.unwrap();
    assert_eq!(site.bucket.take_requests().iter().filter(|request| **request == last_lane).count(), 1);

    let lost = pack_of(0, LARGE - 1);
    site.bucket.delete(&site.path(0, LARGE - 1), false).await.unwrap();
    assert!(site.try_back_up(true).await.unwrap_err().message().contains(&lost.to_string()));
    let base = [site.repository.read_info(&snapshot(2)).await.unwrap()];
    assert_eq!(site.repository.read_recent_bases(&base, &[].into()).await.unwrap().index().unusable, [lost].into());
}

#[tokio::test]
async fn a_standby_reads_the_layers_of_changed_parts_only() {
    let site = Site::after_runs(2, LARGE, None).await;
    let (open, wanted) = (&site.repository, [5].into());
    let pack_reads = || {
        let requests = site.bucket.take_requests();
        requests.iter().filter(|(request, path)| *request == Request::Read && path.contains("/packs/")).count()
    };
    let mut reads = Vec::new();
    for run in [0, 1] {
        let (id, mut digests) = (snapshot(run), Vec::new());
        let parts = open.read_info(&id).await.unwrap().manifests;
        pack_reads();
        for part in &parts {
            let found = open.tablet_digests(&id, &part.name).await.unwrap();
            digests.extend(found.iter().map(|one| (one.tablet_id, one.content)));
        }
        reads.push(pack_reads());
        assert!(digests.into_iter().eq((0..LARGE).map(|tablet| (tablet, record(run, tablet).content_digest()))));

        let mut records = Vec::new();
        for part in &parts {
            let mut reader = open.tablets(&id, &part.name).await.unwrap().only(&wanted);
            while let Some(tablet) = reader.next().await.unwrap() {
                records.push(tablet);
            }
        }
        assert_eq!(records, [record(run, 5)]);
        reads.push(pack_reads());
    }
    assert!(reads[1..].iter().all(|count| (1..reads[0]).contains(count)), "{reads:?}");
}
