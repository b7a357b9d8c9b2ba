//! A survey for one time against a full one, and the limit of a replay.

use super::world::{HOUR, World};
use crate::archive::{Change, Record};
use crate::format::record::Origin;
use crate::points::{Condition, RecoveryPoint, RecoveryPoints, Scope};
use crate::{Repository, SummaryCache, view};
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

async fn survey(repository: &Repository, scope: &view::Scope) -> RecoveryPoints {
    let (listed, _) = repository.begin_listing().await.unwrap().in_scope(scope).await.unwrap();
    repository.recovery_points(&listed, Scope::Of(scope)).await.unwrap()
}

/// For each database, all that a restore learns about the best point.
async fn choices(repository: &Repository, points: &RecoveryPoints, at_ms: u64) -> Vec<String> {
    let mut all = Vec::new();
    for mut database in points.databases().cloned() {
        let best = repository.best_state(&mut database, at_ms, &|point| !point.partial).await;
        let brief = |point: RecoveryPoint| (point.end_ms.min(at_ms), point.database, point.damage, point.misdated);
        let best =
            best.map(|best| best.map(|(point, located)| (brief(point), located))).map_err(|error| error.to_string());
        let open = Vec::from_iter(repository.open_segments.keys().map(|id| database.problem_at_end_of(*id)));
        all.push(format!("{best:?} {:?} {open:?}", database.archive_end(at_ms)));
    }
    all
}

pub(super) async fn check_same_choices(world: &World, random: &mut SmallRng) {
    let repository = if random.random() { world.as_writer() } else { world.repository.clone() };
    let full = survey(&repository, &view::Scope::ALL).await;
    let moments = world.databases.iter().flat_map(|one| one.log.iter().chain(one.snapshots.values()));
    let times = moments.flat_map(|one| [one.clock_ms - 1, one.clock_ms]).sample(random, 8);
    for at_ms in times.into_iter().chain([u64::MAX]) {
        let narrow = survey(&repository, &view::Scope::ALL.best_at(at_ms)).await;
        assert_eq!(choices(&repository, &narrow, at_ms).await, choices(&repository, &full, at_ms).await, "at {at_ms}");
    }
}

#[tokio::test]
async fn a_survey_for_one_time_chooses_like_a_full_one_whatever_is_damaged() {
    for seed in coffer_stdx::testing::seeds(100) {
        println!("COFFER_SIMULATION_SEEDS={seed}..{}", seed + 1);
        let (mut world, mut random) = (World::new(Arc::new(MemoryStore::new())).await, SmallRng::seed_from_u64(seed));
        world.run(0, 0).await;
        for _ in 0..40 {
            world.true_ms += random.random_range(0..HOUR);
            match (random.random_range(0..20), world.databases[0].snapshots.keys().choose(&mut random).cloned()) {
                (0, _) => world.end_timelines(),
                (1..4, Some(id)) => world.drop_unless_held(0, &id).await,
                (4..10, _) => world.run(0, 0).await,
                _ => world.change(0, None).await,
            }
        }
        let mut objects = world.repository.list_small(world.repository.layout.root()).await.unwrap();
        objects.retain(|one| one.path.contains("/__ss_"));
        let records = world.databases[0].schedules[0].records.iter().map(|record| world.path(record));
        for path in records.chain(objects.into_iter().map(|one| one.path)).sample(&mut random, 4) {
            match random.random() {
                true => world.repository.delete(path, false).await.unwrap(),
                false => world.repository.put_small(&path, b"rot".to_vec()).await.unwrap(),
            }
        }
        check_same_choices(&world, &mut random).await;
    }
}

#[tokio::test]
async fn a_new_cluster_reads_as_much_in_an_old_repository_as_in_a_young_one() {
    let reads = Arc::new(std::sync::Mutex::new(0));
    let counted = Arc::clone(&reads);
    let store = Faulty::new(Arc::new(MemoryStore::new()), move |call| {
        *counted.lock().unwrap() += u64::from(call.operation == "get" && !call.path.contains(".index/"));
        None
    });
    let (mut world, mut counts) = (World::new(Arc::new(store)).await, Vec::new());
    for runs in [20, 100] {
        for _ in 0..runs {
            world.run(0, 0).await;
            world.change(0, None).await;
        }
        world.repository.update_index().await.unwrap();
        *reads.lock().unwrap() = 0;
        let cold = world.repository.clone().with_summary_cache(&SummaryCache::default(), 1);
        survey(&cold, &view::Scope::ALL.best_at(world.true_ms - 10)).await;
        counts.push(*reads.lock().unwrap());
    }
    assert!(counts[0] == counts[1] && counts[0] < 15, "{counts:?}");
}

#[tokio::test]
async fn times_beyond_the_limit_of_a_replay_are_not_listed_as_restorable() {
    for is_counted in [true, false] {
        let (mut world, mut times) = (World::new(Arc::new(MemoryStore::new())).await, Vec::new());
        for number in 0..12 {
            if number % 3 == 0 {
                world.run(0, 0).await;
            }
            world.true_ms += 10;
            let (head, last) = world.databases[0].schedules[0].open.as_mut().unwrap();
            let record = Record {
                changes: vec![Change { at_ms: world.true_ms, ..Change::default() }],
                origins: [(1, Origin { tablet: 2, version: 2, items: 400_000, is_erased: false })].into(),
                earlier_items: is_counted.then_some(number % 3 * 400_000),
                ..Record::after(Some(*last), head.clone())
            };
            *last = world.repository.append_record(record).await.unwrap().1;
            times.push(world.true_ms);
        }
        for id in Vec::from_iter(world.databases[0].snapshots.keys().skip(1).take(2).cloned()) {
            world.drop_unless_held(0, &id).await;
        }
        for (number, at_ms) in times.into_iter().enumerate() {
            for scope in [view::Scope::ALL, view::Scope::ALL.best_at(at_ms)] {
                let mut database = survey(&world.repository, &scope).await.databases().next().unwrap().clone();
                let is_listed =
                    database.points().iter().any(|one| one.contains(at_ms) && one.condition() == Condition::Restorable);
                let restores = world.repository.best_state(&mut database, at_ms, &|_| true).await.is_ok();
                assert_eq!([is_listed, restores], [!(5..9).contains(&number); 2], "change {number}");
            }
        }
    }
}
