//! Every backup in a chain of incremental backups restores its replica's rows, however the replicas compacted.

use super::history_tests::{alter, batch, data_dir, family_from, first_schema, rows};
use super::tests::{compaction, merge_once};
use super::{Compaction, merge};
use crate::tablet::replace::Replacement;
use crate::tablet::{Histories, LoadWriter, Publish, PublishTablet, Tablet, rowset};
use crate::transfer::testing::{meta_of, record_of};
use arrow::array::RecordBatch;
use coffer_repo::reuse::{self, Rules};
use coffer_repo::{PackId, TabletRecord};
use coffer_table::{Comparison, Condition, Predicate, Schema};
use rand::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const TABLET: u64 = 7;
const PARTITION: u64 = 2;
const SEEDS: u64 = 48;
const STEPS: usize = 60;

struct World {
    seed: u64,
    replicas: [Compaction; 2],
    schema: Schema,
    version: u64,
    has_boundaries: bool,
    backups: Vec<TabletRecord>,
    packs: BTreeMap<PackId, Vec<u8>>,
    /// The names of the edge cases that this run has exercised.
    covered: BTreeSet<&'static str>,
}

impl World {
    /// Publishes the next version on both replicas.
    fn publish(&mut self, schema: Schema, batches: &[RecordBatch], delete: Option<Predicate>) {
        self.version += 1;
        let (version, rows_expected) = (self.version, !batches.is_empty());
        let tablets = vec![PublishTablet { tablet_id: TABLET, partition_id: PARTITION, version, rows_expected }];
        let publish = Publish { transaction_id: version, table_id: 1, schema, delete, tablets };
        let last = self.backups.last().filter(|_| self.has_boundaries);
        let boundaries = BTreeMap::from_iter(last.map(|backup| (PARTITION, vec![backup.version])));
        let histories = Histories { boundaries, ..Histories::default() };
        for replica in &self.replicas {
            if rows_expected {
                let mut writer = LoadWriter::begin(&replica.store, version).unwrap();
                let dir = writer.dir(TABLET).unwrap();
                writer.add(TABLET, rowset::write_file(&dir, &publish.schema, batches).unwrap());
                writer.finish().unwrap();
            }
            assert!(replica.store.publish_with(&publish, &histories).is_empty());
        }
    }

    fn delete(&mut self, rng: &mut StdRng) {
        // IS NOT NULL deletes nearly everything, so that some merges produce no file.
        let comparisons = [Comparison::Equal, Comparison::Less, Comparison::Greater, Comparison::IsNotNull];
        let comparison = *comparisons.choose(rng).unwrap();
        let values = match comparison {
            Comparison::IsNotNull => Vec::new(),
            _ => vec![family_from(self.schema.columns[0].kind)[0].1[1].to_owned()],
        };
        let conditions = vec![Condition { column: "k".to_owned(), comparison, values }];
        self.publish(self.schema.clone(), &[], Some(Predicate { conditions }));
    }

    fn compact(&self, rng: &mut StdRng) {
        let replica = self.replicas.choose(rng).unwrap();
        if rng.random_bool(0.6) {
            // Remove the replaced rowsets, so that the next merge drops the DELETE predicates that only they needed.
            replica.store.tablet(TABLET).unwrap().forget_replaced(Duration::ZERO, u64::MAX).unwrap();
        }
        if rng.random_bool(0.3) && merge_once(replica, TABLET).unwrap() {
            return;
        }
        let merged = merge::chosen_by(replica, TABLET, |segment, _| {
            let rowsets = &segment.rowsets;
            let first = if rng.random_bool(0.3) { 0 } else { rng.random_range(0..rowsets.len()) };
            let is_allowed = |last: &usize| {
                !segment.boundaries.iter().any(|boundary| (rowsets[first].from..rowsets[*last].to).contains(boundary))
            };
            Some(first..(first + 1..rowsets.len()).filter(is_allowed).choose(rng)? + 1)
        });
        merged.unwrap();
    }

    fn plan(&self, rng: &mut StdRng, local: TabletRecord) -> TabletRecord {
        let Some(newest) = self.backups.last() else { return local };
        if rng.random_bool(0.3) {
            // Simulate dropped snapshots (an older base), lost or sparse packs, and a base with a different history.
            let mut some_packs =
                || self.packs.keys().copied().filter(|_| rng.random_bool(0.2)).collect::<BTreeSet<_>>();
            let rules = Rules { unusable: some_packs(), sparse: some_packs(), round: Some(self.version) };
            let base = self.backups.choose(rng).unwrap().clone();
            return reuse::plan(local, base, rng.random_bool(0.9), &rules);
        }
        let record = reuse::plan(local, newest.clone(), true, &Rules::default());
        if self.has_boundaries {
            let old = record.rowsets.iter().filter(|rowset| rowset.start_version <= newest.version);
            let uploads_again = old.flat_map(|rowset| &rowset.files).any(reuse::is_new);
            assert!(!uploads_again, "seed {}: versions before the boundary are uploaded again", self.seed);
        }
        record
    }

    fn upload(&mut self, tablet: &Tablet, record: &mut TabletRecord) {
        let id = PackId::from_slice(&(self.packs.len() as u128).to_be_bytes()).unwrap();
        let pack = self.packs.entry(id).or_default();
        for file in record.rowsets.iter_mut().flat_map(|rowset| &mut rowset.files).filter(|file| reuse::is_new(file)) {
            file.pack = id.as_bytes().to_vec().into();
            file.offset = pack.len() as u64;
            pack.extend(std::fs::read(tablet.file_path(&file.name)).unwrap());
        }
    }

    /// Restores onto an empty backend, from the packs alone.
    fn restored_rows(&self, record: &TabletRecord) -> Vec<String> {
        let dir = data_dir();
        let backend = compaction(dir.path());
        let copy = Replacement::begin(&backend.store, meta_of(record, &self.schema), "restore").unwrap();
        for file in record.files() {
            let pack = &self.packs[&file.pack_id().unwrap()];
            std::fs::write(copy.path(&file.name), &pack[file.offset as usize..][..file.length as usize]).unwrap();
        }
        copy.commit().unwrap();
        rows(&backend, record.version, &self.schema)
    }

    fn back_up(&mut self, rng: &mut StdRng) {
        let replica = self.replicas.choose(rng).unwrap().clone();
        let tablet = replica.store.tablet(TABLET).unwrap();
        // Loads may commit after a job picks its version, which is then read from replaced rowsets if they still exist.
        let lag: u64 = if self.has_boundaries { 0 } else { rng.random_range(0..3) };
        let (meta, _pin) =
            tablet.pinned((self.version - lag).max(2), |_| true).unwrap_or_else(|_| tablet.pin_current());
        let local = record_of(&meta);
        let mut record = self.plan(rng, local.clone());
        self.upload(&tablet, &mut record);
        let expected = rows(&replica, meta.version, &self.schema);
        assert_eq!(self.restored_rows(&record), expected, "seed {}, backup {}", self.seed, self.backups.len());

        let by_range = record.files().any(|file| local.files().all(|own| own.blake3 != file.blake3));
        let cases = [
            ("reuse by range", by_range),
            ("widened sum", by_range && self.schema.has_widened_sums()),
            ("emptied rowset", meta.rowsets.iter().any(|rowset| rowset.emptied)),
            ("forgotten DELETE", record.deletes.iter().any(|delete| !local.deletes.contains(delete))),
        ];
        self.covered.extend(cases.into_iter().filter(|(_, occurred)| *occurred).map(|(name, _)| name));
        self.backups.push(record);
    }
}

fn check(seed: u64) -> BTreeSet<&'static str> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let dirs = [data_dir(), data_dir()];
    let mut world = World {
        seed,
        replicas: dirs.each_ref().map(|dir| compaction(dir.path())),
        schema: first_schema(rng, seed),
        version: 1,
        has_boundaries: seed % 8 < 4,
        backups: Vec::new(),
        packs: BTreeMap::new(),
        covered: BTreeSet::new(),
    };
    let mut previous = world.schema.clone();
    world.publish(previous.clone(), &[batch(rng, &previous)], None);
    for _ in 0..STEPS {
        match rng.random_range(0..20) {
            0 | 1 => {
                previous = world.schema.clone();
                alter(rng, &mut world.schema);
            }
            2 | 3 => world.delete(rng),
            4 => world.publish(world.schema.clone(), &[], None),
            5..=10 => world.compact(rng),
            11..=14 => world.back_up(rng),
            _ => {
                // A load that began before an ALTER TABLE can commit after it.
                let written = if rng.random_bool(0.2) { previous.clone() } else { world.schema.clone() };
                let batches = [batch(rng, &written)];
                world.publish(written, &batches, None);
            }
        }
    }
    world.back_up(rng);
    world.covered
}

#[test]
fn every_backup_in_a_chain_restores_the_rows_of_its_replica() {
    let seeds = coffer_stdx::testing::seeds(SEEDS);
    let covered: BTreeSet<&str> = seeds.clone().flat_map(check).collect();
    if seeds.end - seeds.start >= SEEDS {
        assert_eq!(covered, BTreeSet::from(["reuse by range", "widened sum", "emptied rowset", "forgotten DELETE"]));
    }
}
