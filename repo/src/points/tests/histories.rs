//! Compares recovery points, expiry and health with what happened in seeded histories.

use super::world::{Database, HOUR, Moment, RETENTION, World};
use crate::points::{DatabasePoints, RecoveryPoint, RecoveryPoints, Scope, WrongClock};
use crate::{Origin, Remover, Repository, ViewMeta};
use coffer_stdx::time::Lag;
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::sync::Arc;

async fn list(repository: &Repository, scope: Scope<'_>) -> RecoveryPoints {
    repository.recovery_points(&repository.cached_overview().await.unwrap().0, scope).await.unwrap()
}

async fn run_all(world: &mut World) {
    for db in world.live() {
        world.run(db, 0).await;
    }
}

/// What a cluster does under any clock.
async fn work(world: &mut World, random: &mut SmallRng) {
    world.true_ms += random.random_range(0..HOUR);
    let (db, schedule) = (random.random_range(world.live()), random.random_range(0..2));
    match random.random_range(0..12) {
        0..3 => world.run(db, schedule).await,
        3 => world.databases[db].schedules[schedule].is_paused ^= true,
        4 => world.change(db, Some(format!("n{}", world.true_ms))).await,
        5 => {
            let [name, other] = [db, db ^ 1].map(|db| world.databases[db].current().name.clone());
            for (db, name) in [(db, "swapping".to_owned()), (db ^ 1, name), (db, other)] {
                world.change(db, Some(name)).await;
            }
        }
        _ => world.change(db, None).await,
    }
}

async fn mark_misdated(world: &World, clock: WrongClock) {
    let (points, cluster) = (list(&world.repository, Scope::All).await, &world.databases[world.live().start].cluster);
    let (listed, correction) = (
        world.repository.overview(None).await.unwrap().0,
        crate::points::Correction::new(cluster, clock, world.true_ms),
    );
    let corrected = world.repository.corrected_points(&listed, Scope::All, &|| Some(correction.clone())).await.unwrap();
    assert!(list(&world.repository, Scope::All).await.iter().eq(points.iter()), "computing points writes nothing");
    // A listing for one time skips most segments, but finds the same markers.
    let (newest, known) = (crate::view::Scope::ALL.best_at(u64::MAX), || Some(correction.clone()));
    let narrow = world.repository.corrected_points(&listed, Scope::Of(&newest), &known).await.unwrap();
    assert!(narrow.new_markers().0.keys().eq(corrected.new_markers().0.keys()));
    world.repository.store_markers(corrected.new_markers()).await.unwrap();
    assert!(list(&world.repository, Scope::All).await.iter().eq(corrected.iter()));
}

/// The clock is months off for a while. A step back ends every timeline, and schedules run after each step.
async fn wrong_clock(world: &mut World, random: &mut SmallRng) {
    run_all(world).await;
    let first_job = world.jobs + 1;
    let months_ms = random.random_range(2_000..9_000) * HOUR as i64;
    for error_ms in [if random.random() { months_ms } else { -months_ms }, 0] {
        if error_ms < world.clock_error_ms {
            world.end_timelines();
        }
        println!("{}: the clock is off by {error_ms}", world.true_ms);
        match std::mem::replace(&mut world.clock_error_ms, error_ms) {
            0 => {}
            1.. => mark_misdated(world, WrongClock::Ahead(world.true_ms)).await,
            _ => mark_misdated(world, WrongClock::Behind(first_job..world.jobs + 1, BTreeSet::new())).await,
        }
        for _ in 0..random.random_range(0..4) {
            work(world, random).await;
        }
        run_all(world).await;
        work(world, random).await;
    }
}

async fn step(world: &mut World, random: &mut SmallRng) {
    let (db, schedule) = (random.random_range(world.live()), random.random_range(0..2));
    let snapshot = world.databases[db].snapshots.keys().rev().skip(1).choose(random).cloned();
    match (random.random_range(0..60), snapshot) {
        (0, _) => world.replace_cluster(),
        (1, _) => wrong_clock(world, random).await,
        (2..4, _) => world.databases[db].schedules[schedule].open = None,
        (4..7, _) => _ = world.back_up(db, Origin { partial: random.random(), ..Origin::default() }).await,
        (7..11, Some(id)) => world.drop_unless_held(db, &id).await,
        (11, Some(id)) => {
            world.repository.set_hold(&id, true).await.unwrap();
            world.held.insert(id);
        }
        (12, _) => {
            if let Some(record) = world.databases[db].schedules[schedule].records.iter().choose(random) {
                println!("{}: lost the record with {:?}", world.true_ms, record.moments);
                world.repository.delete(world.path(record), false).await.unwrap();
            }
        }
        (13..15, _) => prune(world).await,
        _ => work(world, random).await,
    }
}

/// Checks that a prune keeps every state within the retention. A hold keeps a snapshot, not the changes after it.
async fn prune(world: &World) {
    let recent = async || {
        let mut times = BTreeSet::new();
        for database in &world.databases {
            times.extend(world.stored(database, &world.held).await.iter().map(|moment| moment.true_ms));
        }
        times.split_off(&(world.true_ms - RETENTION))
    };
    let before = recent().await;
    println!("{}: prune", world.true_ms);
    world.as_writer().prune(&Remover::default(), false).await.unwrap();
    assert_eq!(recent().await, before, "a prune deleted recent changes");
}

async fn restore(
    world: &World,
    points: &DatabasePoints,
    at_ms: u64,
    accepts: impl Fn(&RecoveryPoint) -> bool + Sync,
) -> Option<Vec<ViewMeta>> {
    let repository = &world.repository;
    Some(match repository.best_state(&mut points.clone(), at_ms, &accepts).await.unwrap()? {
        (_, Some(located)) => located.meta.views,
        (point, None) => {
            repository.read_meta(&repository.read_info(&point.snapshot).await.unwrap()).await.unwrap().views
        }
    })
}

fn is_usable(point: &RecoveryPoint) -> bool {
    !point.partial && !point.misdated
}

async fn check_listed_is_exact(world: &World, database: &Database, points: &DatabasePoints) {
    for point in points.points().iter().filter(|point| is_usable(point)) {
        for at_ms in BTreeSet::from([point.start_ms, point.start_ms.midpoint(point.end_ms), point.end_ms]) {
            let then = database.log.iter().rfind(|moment| moment.true_ms <= at_ms).filter(|_| at_ms <= world.true_ms);
            let then = then.unwrap_or_else(|| panic!("wrong times are listed as restorable: {point:?}"));
            let restored = restore(world, points, at_ms, |one| one == point).await;
            assert!(
                restored == Some(database.views(then.changes)) && point.database == then.name,
                "inexact at {at_ms}: {point:?} {then:?}"
            );
        }
    }
}

async fn check_best_is_chosen(world: &World, database: &Database, points: &DatabasePoints) {
    let stored = world.stored(database, &BTreeSet::new()).await;
    for at_ms in database.log.iter().chain(&stored).map(|moment| moment.true_ms).collect::<BTreeSet<_>>() {
        let best = stored.iter().filter(|moment| moment.true_ms <= at_ms).map(|moment| moment.changes).max();
        let restored = restore(world, points, at_ms, is_usable).await.map(|views| views.len() as u64);
        // Once a slow clock is corrected, a range also has the changes that it dated.
        let exact = database.log.iter().rfind(|moment| moment.true_ms <= at_ms).unwrap().changes;
        assert!(restored == best || restored == Some(exact), "{restored:?} changes at {at_ms} instead of {best:?}");
    }
}

async fn check_health(world: &World) {
    let all = list(&world.as_writer(), Scope::All).await;
    for database in &world.databases {
        for (schedule, (head, last)) in database.schedules.iter().filter_map(|one| Some((one, one.open.as_ref()?))) {
            let reached = world.reachable(schedule, |id| database.snapshots.contains_key(id)).await;
            let problem = all.database(&database.cluster, database.id).unwrap().problem_at_end_of(head.id);
            assert_eq!(problem.is_none(), reached.iter().any(|record| record.link == *last), "health: {problem:?}");
        }
    }
}

async fn check(world: &World) {
    let (all, named) = (list(&world.repository, Scope::All).await, list(&world.repository, Scope::Named("a")).await);
    assert!(all.iter().filter(|one| one.database == "a").eq(named.iter().filter(|one| one.database == "a")));
    for database in &world.databases {
        let points = all.database(&database.cluster, database.id).cloned().unwrap_or_default();
        check_listed_is_exact(world, database, &points).await;
        check_best_is_chosen(world, database, &points).await;
    }
    check_health(world).await;
}

/// Checks that the schedules' old changes go once they have run for long enough, whatever snapshots remain.
async fn check_all_expires(world: &mut World) {
    let end_ms = world.true_ms;
    for _ in 0..3 {
        world.true_ms += RETENTION;
        for (db, schedule) in world.live().flat_map(|db| [(db, 0), (db, 1)]) {
            world.run(db, schedule).await;
        }
    }
    prune(world).await;
    for record in world.databases[world.live()].iter().flat_map(|db| &db.schedules).flat_map(|one| &one.records) {
        let Moment { true_ms, .. } = record.moments[0];
        assert!(
            true_ms > end_ms || !world.repository.exists(&world.path(record)).await.unwrap(),
            "never expires: {true_ms}"
        );
    }
}

#[tokio::test]
async fn recovery_points_agree_with_what_happened() {
    for seed in coffer_stdx::testing::seeds(60) {
        println!("COFFER_SIMULATION_SEEDS={seed}..{}", seed + 1);
        let (mut world, mut random) = (World::new(Arc::new(MemoryStore::new())).await, SmallRng::seed_from_u64(seed));
        for _ in 0..random.random_range(10..80) {
            step(&mut world, &mut random).await;
        }
        check(&world).await;
        super::narrow::check_same_choices(&world, &mut random).await;
        check_all_expires(&mut world).await;
        check(&world).await;
    }
}

#[tokio::test]
async fn the_snapshots_of_other_databases_cost_no_requests() {
    let store = Arc::new(Faulty::new(Arc::new(MemoryStore::new()), |_| None));
    let (mut world, mut requests) = (World::new(store.clone()).await, Vec::new());
    world.run(0, 0).await;
    for runs in [1, 20] {
        for _ in 0..runs {
            world.run(1, 0).await;
            world.change(1, None).await;
        }
        list(&world.repository, Scope::All).await;
        let (listed, before) = (world.repository.cached_overview().await.unwrap().0, store.calls());
        world.repository.recovery_points(&listed, Scope::Named("a")).await.unwrap();
        requests.push(store.calls() - before);
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test]
async fn renames_without_markers_are_listed() {
    let mut world = World::new(Arc::new(MemoryStore::new())).await;
    for name in ["c", "d"] {
        world.run(0, 0).await;
        world.change(0, Some(name.to_owned())).await;
        world.change(0, None).await;
    }
    world.run(0, 0).await;
    world.repository.delete(world.repository.layout.renames(), true).await.unwrap();
    check(&world).await;
}

#[tokio::test]
async fn marked_times_stay_misdated_without_a_later_run_and_markers_go_with_their_objects() {
    let mut world = World::new(Arc::new(MemoryStore::new())).await;
    world.run(0, 0).await;
    for error_ms in [0, HOUR as i64] {
        world.clock_error_ms = error_ms;
        world.change(0, None).await;
    }
    world.back_up(0, Origin::default()).await;
    world.clock_error_ms = 0;
    world.end_timelines();
    mark_misdated(&world, WrongClock::Ahead(world.true_ms)).await;
    world.change(0, None).await;
    world.true_ms += 2 * HOUR;
    prune(&world).await;
    check(&world).await;
    let folder = world.repository.layout.misdated();
    let snapshot = format!("{folder}/snapshots/s1600000000006/ahead.1600000000006.2020-09-13-13-26-40");
    let segment =
        format!("{folder}/segments/{}/ahead.1600000000006", world.databases[0].schedules[0].records[0].link.segment);
    assert!(world.repository.exists(&snapshot).await.unwrap() && world.repository.exists(&segment).await.unwrap());

    for id in world.databases[0].snapshots.clone().keys() {
        world.drop_unless_held(0, id).await;
    }
    prune(&world).await;
    assert!(world.repository.list_small(&folder).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_stored_correction_applies_after_the_wrong_times_have_passed_and_leaves_later_backups_alone() {
    for error_ms in [100 * HOUR as i64, -100 * HOUR as i64] {
        let mut world = World::new(Arc::new(MemoryStore::new())).await;
        let back_up = async |world: &mut World| {
            let database_properties = [("cofferctl.log_id".to_owned(), (world.jobs + 1).to_string())].into();
            world.back_up(0, Origin { database_properties, ..Origin::default() }).await.0.snapshot
        };
        back_up(&mut world).await;
        let first_job = world.jobs + 1;
        world.clock_error_ms = error_ms;
        let wrong = back_up(&mut world).await;
        let (corrected_ms, next_job) = (world.true_ms, world.jobs + 1);
        world.clock_error_ms = 0;
        for _ in 0..3 {
            world.true_ms += 40 * HOUR;
            back_up(&mut world).await;
            world.run(0, 0).await;
        }
        let clock = match error_ms {
            1.. => WrongClock::AheadBefore(next_job, corrected_ms + 1..corrected_ms + 101 * HOUR),
            // Imported metadata does not know which ids were issued before the correction.
            _ => WrongClock::BehindUntil(first_job..u64::MAX, corrected_ms - 50 * HOUR, BTreeSet::new()),
        };
        let correction = crate::points::Correction::new(&world.databases[0].cluster, clock, corrected_ms);
        let mut listed = world.repository.overview(None).await.unwrap().0;
        for summary in listed.iter_mut().flat_map(|one| &mut one.summary).filter(|one| one.schedule.is_some()) {
            summary.database_properties.insert("cofferctl.log_id".to_owned(), world.jobs.to_string());
        }
        world.repository.store_correction(&correction).await.unwrap();
        prune(&world).await;
        let points = world.repository.recovery_points(&listed, Scope::All).await.unwrap();
        assert!(points.iter().any(RecoveryPoint::is_range));
        for points in [points, world.repository.snapshot_points(&listed, None).await.unwrap()] {
            assert_eq!(Vec::from_iter(points.iter().filter(|one| one.misdated).map(|one| &one.snapshot)), [&wrong]);
        }
        for summary in listed.iter().flat_map(|one| &one.summary) {
            assert_eq!(world.repository.has_marks(&[summary]).await.unwrap(), summary.id == wrong);
        }
    }
}

/// The archive has commits dated 1:00, 3:00 and 5:00, and a snapshot without a log id is dated 9:00. The clock was corrected at
/// 2:00 and at 4:00, and had never shown 6:00 before.
#[tokio::test]
async fn stored_corrections_distrust_the_times_after_the_earliest_one_until_a_single_dismissal() {
    let mut world = World::new(Arc::new(MemoryStore::new())).await;
    let start_ms = world.true_ms;
    let (at, cluster) = (|hour: u64| start_ms + hour * HOUR, world.databases[0].cluster.clone());
    world.run(0, 0).await;
    for hour in [1, 3, 5] {
        world.true_ms = at(hour);
        world.change(0, None).await;
    }
    world.end_timelines();
    world.true_ms = at(9);
    world.back_up(0, Origin::default()).await;
    let ahead = |hour| WrongClock::AheadBefore(99, at(hour)..at(6));
    // The segment already has a marker for the later correction when the earlier one arrives.
    let later = crate::points::Correction::new(&cluster, ahead(4), at(4));
    world.repository.store_correction(&later).await.unwrap();
    world.repository.store_markers(list(&world.repository, Scope::All).await.new_markers()).await.unwrap();
    let correction = later.and(ahead(2), at(2));
    world.repository.store_correction(&correction).await.unwrap();
    let behind = WrongClock::BehindUntil(0..99, at(2), BTreeSet::new());
    world.repository.store_correction(&crate::points::Correction::new("other", behind, at(3))).await.unwrap();

    let points = list(&world.repository, Scope::All).await;
    let is_trusted =
        |hour| points.iter().any(|one| !one.misdated && one.start_ms < at(hour) + 1_000 && one.end_ms >= at(hour));
    assert_eq!([1, 3, 5, 9].map(is_trusted), [true, false, false, true]);
    let mut names = BTreeSet::from_iter(world.repository.marker_names().await.unwrap());
    names.retain(|name| name.starts_with("/corrections/"));
    let name = |hour| format!("/corrections/{cluster}/ahead.{0}.99.{0}.{1}", at(hour), at(6));
    assert_eq!(names, [name(2), name(4), format!("/corrections/other/behind.{}.0.99.{}", at(3), at(2))].into());

    world.repository.store_markers(points.new_markers()).await.unwrap();
    assert_eq!(world.repository.dismiss_markers(None).await.unwrap(), 2);
    assert!(list(&world.repository, Scope::All).await.iter().all(|one| !one.misdated));
}

#[tokio::test]
async fn dismissed_markers_stay_dismissed_until_another_correction() {
    let mut world = World::new(Arc::new(MemoryStore::new())).await;
    world.run(0, 0).await;
    world.change(0, None).await;
    world.back_up(0, Origin::default()).await;
    let misdated =
        async |world: &World| list(&world.repository, Scope::All).await.iter().filter(|one| one.misdated).count();
    mark_misdated(&world, WrongClock::Ahead(0)).await;
    assert!(misdated(&world).await > 0);
    assert_eq!(world.repository.dismiss_markers(Some("other")).await.unwrap(), 0);
    assert_eq!(world.repository.dismiss_markers(None).await.unwrap(), 3);
    let segment = world.databases[0].schedules[0].records[0].link.segment;
    let path = format!("{}/segments/{segment}/dismissed.{}", world.repository.layout.misdated(), world.true_ms);
    assert!(world.repository.exists(&path).await.unwrap());
    mark_misdated(&world, WrongClock::Ahead(0)).await;
    assert_eq!((misdated(&world).await, world.repository.dismiss_markers(None).await.unwrap()), (0, 0));
    world.true_ms += HOUR;
    mark_misdated(&world, WrongClock::Ahead(0)).await;
    assert!(misdated(&world).await > 0);
}

#[tokio::test]
async fn a_lag_applies_to_its_clusters_databases_and_prune_keeps_only_its_widest_marker() {
    let mut world = World::new(Arc::new(MemoryStore::new())).await;
    world.run(0, 0).await;
    world.change(0, None).await;
    let (cluster, folder) = (world.databases[0].cluster.clone(), world.repository.layout.misdated());
    let (first, grown, early) = (Lag::late(10, 20, 5), Lag::late(10, 30, 5), Lag::early(12, 18, 4));
    for lags in [&[first][..], &[grown, early], &[Lag::late(11, 29, 5)]] {
        world.repository.store_lags(&cluster, lags).await.unwrap();
    }
    world.repository.store_lags("other", &[Lag::late(0, 99, 99)]).await.unwrap();
    let known = async |world: &World| {
        Vec::from_iter(list(&world.repository, Scope::All).await.databases().flat_map(DatabasePoints::lags).copied())
    };
    assert_eq!(known(&world).await, [first, grown, early]);
    prune(&world).await;
    assert_eq!(known(&world).await, [grown, early]);
    let stored = world.repository.list_small(&folder).await.unwrap().into_iter().map(|marker| marker.path);
    let expected = [format!("{cluster}/10.30.5.0"), format!("{cluster}/12.18.0.4"), "other/0.99.99.0".to_owned()];
    assert_eq!(BTreeSet::from_iter(stored), expected.map(|name| format!("{folder}/lags/{name}")).into());
    assert!(!world.repository.has_marks(&[]).await.unwrap(), "listings stay narrow");
    check(&world).await;
}
