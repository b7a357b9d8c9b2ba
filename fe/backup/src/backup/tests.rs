//! Tests the BACKUP planner in every state and under every fault.

use super::*;
use crate::job::cluster_status::MOVE_AFTER_MS;
use crate::job::links::LINKS;
use crate::simulation::{Faults, World};
use coffer_fe_meta::catalog::job::BackupJob;

const STATES: [&str; 7] =
    ["PENDING", "SNAPSHOTING", "UPLOAD_SNAPSHOT", "UPLOADING", "SAVE_META", "UPLOAD_INFO", "FINISHED"];

fn job(world: &World) -> &BackupJob {
    &world.state.backups[&world.job]
}

fn uploaded(world: &World) -> Vec<TabletId> {
    let uploads = world.begun.iter().filter(|task| matches!(task.key, Key::Upload(_)));
    let mut tablets: Vec<TabletId> = uploads.flat_map(|task| task.tablets.iter().map(|(tablet, _)| *tablet)).collect();
    tablets.sort_unstable();
    tablets.dedup();
    tablets
}

fn with_files(world: &World) -> Vec<TabletId> {
    tablets(job(world)).map(|(tablet, _)| tablet.id).collect()
}

#[test]
fn a_backup_goes_through_all_states_in_order() {
    let mut world = World::backup();
    let wanted = with_files(&world);
    assert_eq!(wanted.len(), 2, "the empty partition has no files");
    world.run();
    assert_eq!(world.seen, STATES);
    assert_eq!(uploaded(&world), wanted);
    assert_eq!((job(&world).files, job(&world).cleaned), (2, true));
    assert!(!world.begun.iter().any(|task| task.key == Key::Leftovers));
}

#[test]
fn the_repository_is_free_as_soon_as_the_job_is_finished() {
    let mut world = World::backup();
    world.run_until(|world| job(world).state == BackupState::Finished);
    assert_eq!((job(&world).works_in_repository(), job(&world).cleaned), (false, false));
    let upload = world.begun.iter().position(|task| matches!(task.key, Key::Upload(_))).unwrap();
    let fail = Some((upload, Error::denied("no")));
    let mut world = World::backup().with(Faults { fail, ..Faults::default() });
    world.run_until(|world| job(world).state == BackupState::Cancelled);
    assert!(job(&world).works_in_repository(), "what it wrote is still to be removed");
}

#[test]
fn repeating_every_action_changes_nothing() {
    let mut world = World::backup().with(Faults { repeat: true, ..Faults::default() });
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn survives_any_single_task_failure_or_leader_change() {
    let mut plain = World::backup();
    plain.run();
    for at in 0..plain.begun.len() {
        for error in [Error::unavailable("down"), Error::timeout("slow"), Error::cancelled("stray")] {
            let mut world = World::backup().with(Faults { fail: Some((at, error)), ..Faults::default() });
            let wanted = with_files(&world);
            world.run();
            assert_eq!(world.seen, STATES, "task {at}");
            assert_eq!(uploaded(&world), wanted);
        }
        let mut world = World::backup().with(Faults { new_leader: Some(at), ..Faults::default() });
        world.run();
        assert_eq!(world.seen, STATES, "leader after {at}");
    }
}

#[test]
fn a_permanent_error_ends_the_job_with_its_cause_and_leaves_nothing() {
    let mut plain = World::backup();
    plain.run();
    for (at, task) in plain.begun.iter().enumerate() {
        let fail = Some((at, Error::denied("not allowed")));
        let mut world = World::backup().with(Faults { fail, ..Faults::default() });
        world.run();
        match task.key {
            Key::Upload(_) | Key::Meta | Key::Info => {
                assert_eq!(world.cause().as_deref(), Some("not allowed"), "{task:?}");
                assert_eq!(world.seen.last(), Some(&"CANCELLED"));
                let last = world.begun.last().map(|task| task.key);
                assert_eq!(last, Some(Key::Leftovers), "released before the repository is cleaned");
            }
            // The job recovers by retrying or by using another replica.
            _ => assert_eq!(world.seen.last(), Some(&"FINISHED"), "{task:?}"),
        }
    }
}

#[test]
fn a_replica_that_cannot_serve_is_replaced_and_the_last_one_names_the_tablet() {
    let mut world = World::backup();
    let (tablet, _) = tablets(job(&world)).next().unwrap();
    let (id, replicas) = (tablet.id, tablet.replicas.clone());
    world.broken.insert((id, replicas[(id.0 % 2) as usize]));
    world.run();
    assert_eq!(world.seen, STATES);
    let mut world = World::backup();
    world.broken.extend(replicas.iter().map(|backend| (id, *backend)));
    world.run();
    let wanted = format!("failed to choose replica to make snapshot for tablet {id}. visible version: 5");
    assert!(world.cause().unwrap().starts_with(&wanted), "{:?}", world.cause());
}

fn down(for_ms: u64) -> Health {
    Health::Down { for_ms, cause: "backend be1:9050 is not alive: refused".to_owned() }
}

#[test]
fn a_down_backend_is_skipped_if_others_have_its_tablets() {
    for gone in [down(0), down(GIVE_UP_AFTER_MS), Health::Gone] {
        let mut world = World::backup();
        let backend = *world.health.keys().nth(1).unwrap();
        world.health.insert(backend, gone);
        world.run();
        assert_eq!(world.seen, STATES);
        assert!(world.begun.iter().all(|task| task.backend != Some(backend)));
    }
}

#[test]
fn tablets_without_a_living_replica_are_waited_for_and_then_fail_the_job() {
    let mut world = World::backup();
    let all: Vec<BackendId> = world.health.keys().copied().collect();
    world.health.extend(all.iter().map(|backend| (*backend, down(1_000))));
    world.run_until(|world| world.now_ms > GIVE_UP_AFTER_MS / 2);
    assert_eq!(world.name(), "SNAPSHOTING");
    world.health.extend(all.iter().map(|backend| (*backend, down(GIVE_UP_AFTER_MS))));
    world.run_until(|world| world.name() == "CANCELLED");
    assert!(world.cause().unwrap().contains("is not alive: refused"));
}

/// A job in UPLOADING, with the number, backend and tablets of its first part.
fn uploading() -> (World, u32, BackendId, Vec<TabletId>) {
    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOADING");
    let BackupState::Uploading { parts } = &job(&world).state else { panic!() };
    let (number, part) = parts.iter().next().map(|(number, part)| (*number, part.clone())).unwrap();
    (world, number, part.backend, part.tablets)
}

#[test]
fn survives_backend_loss_after_others_compacted_the_pinned_version() {
    for lost in [down(MOVE_AFTER_MS), Health::Gone] {
        for leader_too in [false, true] {
            let (mut world, _, backend, _) = uploading();
            let wanted = with_files(&world);
            assert_eq!(world.linked.len(), LINKS * wanted.len());
            let all: Vec<BackendId> = world.health.keys().copied().collect();
            world.broken.extend(wanted.iter().flat_map(|tablet| all.iter().map(|backend| (*tablet, *backend))));
            world.health.insert(backend, lost.clone());
            if leader_too {
                world.new_leader(0);
            }
            world.run();
            assert_eq!(world.seen, STATES, "{:?}", world.cause());
            assert_eq!(uploaded(&world), wanted);
            assert!(world.begun.iter().all(|task| task.key == Key::Snapshot(backend) || task.backend != Some(backend)));
        }
    }
}

#[test]
fn a_long_job_unlinks_uploaded_parts() {
    let (mut world, _, backend, waiting) = uploading();
    let all = world.linked.len();
    world.cut_off.insert(backend);
    world.repository_away = true;
    world.run_until(|world| world.linked.len() < all);
    assert_eq!(world.now_ms - world.began_ms, UNLINK_AFTER_S * 1_000);
    let until = world.now_ms;
    world.run_until(|world| world.now_ms > until);
    assert!(world.linked.iter().all(|(tablet, _)| waiting.contains(tablet)));
    assert_eq!((world.name(), world.linked.len()), ("UPLOADING", LINKS * waiting.len()));
}

#[test]
fn waits_for_the_only_snapshot_holder_to_reboot() {
    for (away, over) in [(AWAIT_HOLDER_MS - 20_000, "UPLOADING"), (AWAIT_HOLDER_MS, "CANCELLED")] {
        let mut world = World::backup();
        let (tablet, _) = tablets(job(&world)).next().unwrap();
        let (holder, other) = (tablet.replicas[0], tablet.replicas[1]);
        // Break the other replica, so that only `holder` gets a snapshot of the tablet.
        let broken = (tablet.id, other);
        world.broken.insert(broken);
        world.run_until(|world| world.name() == "UPLOADING");
        world.health.insert(holder, down(away));
        let until = world.now_ms + 60_000;
        world.run_until(|world| world.name() == over && over == "CANCELLED" || world.now_ms > until);
        assert_eq!(world.name(), over, "{:?}", world.cause());
    }
}

#[test]
fn a_backend_with_upload_progress_gets_time_to_restart() {
    let (mut world, number, backend, tablets) = uploading();
    let key = Key::Upload(number);
    let tablets = tablets.iter().map(|tablet| (*tablet, 0)).collect();
    world.memory.started(&Task { key, backend: Some(backend), tablets });
    world.memory.stored(key, 1);
    let outcome = Err(Error::unavailable("it is not alive"));
    world.memory.observe(crate::job::action::Event { key, now_ms: world.now_ms, outcome });
    world.health.insert(backend, down(GIVE_UP_AFTER_MS - 20_000));
    let until = world.now_ms + 60_000;
    world.run_until(|world| world.now_ms > until);
    let BackupState::Uploading { parts } = &job(&world).state else { panic!() };
    assert!(parts[&number].done.is_none() && parts.values().filter(|part| part.done.is_none()).count() == 1);
    world.health.insert(backend, down(GIVE_UP_AFTER_MS));
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn work_moves_off_the_only_backend_that_cannot_reach_the_repository() {
    let (mut world, _, backend, tablets) = uploading();
    world.cut_off.insert(backend);
    // While the frontend cannot reach the repository either, moving the part would not help.
    world.repository_away = true;
    let until = world.now_ms + 3_600_000;
    world.run_until(|world| world.now_ms > until);
    assert_eq!(world.name(), "UPLOADING");
    world.repository_away = false;
    world.run();
    assert_eq!(world.seen, STATES);
    let warnings = &job(&world).warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("could not write to the repository"), "{warnings:?}");
    let last = world.begun.iter().rfind(|task| matches!(task.key, Key::Upload(_))).unwrap();
    assert!(last.backend != Some(backend) && last.tablets.iter().all(|(tablet, _)| tablets.contains(tablet)));
}

#[test]
fn parts_do_not_move_between_stalled_backends() {
    let (mut world, _, _, _) = uploading();
    world.cut_off = world.health.keys().copied().collect();
    let until = world.now_ms + 90 * 60_000;
    world.run_until(|world| world.now_ms > until);
    let BackupState::Uploading { parts } = &job(&world).state else { panic!() };
    assert!(*parts.keys().last().unwrap() < 8, "{parts:?}");
    world.cut_off.clear();
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn a_backend_lost_after_its_snapshot_costs_only_a_new_part() {
    for (lost, moves) in [(down(MOVE_AFTER_MS), true), (Health::Gone, true), (down(1), false)] {
        let mut world = World::backup();
        let wanted = with_files(&world);
        world.run_until(|world| world.name() == "UPLOADING");
        let BackupState::Uploading { parts } = &job(&world).state else { panic!() };
        let (number, backend) = parts.iter().map(|(number, part)| (*number, part.backend)).next().unwrap();
        world.health.insert(backend, lost.clone());
        world.run_until(|world| world.name() != "UPLOADING" || world.now_ms > 60_000);
        assert_eq!(world.name() == "SAVE_META", moves, "{lost:?}");
        if moves {
            assert!(world.begun.iter().all(|task| task.key != Key::Upload(number)), "its number is not used again");
            assert_eq!(uploaded(&world), wanted);
        }
        world.health.insert(backend, Health::Up);
        world.run();
        assert_eq!(world.seen, STATES);
    }
}

#[test]
fn files_that_are_broken_on_one_replica_are_uploaded_from_another() {
    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOADING");
    let BackupState::Uploading { parts } = &job(&world).state else { panic!() };
    let (number, part) = parts.iter().next().map(|(number, part)| (*number, part.clone())).unwrap();
    for _ in 0..2 {
        world.memory.started(&Task {
            key: Key::Upload(number),
            backend: Some(part.backend),
            tablets: part.tablets.iter().map(|tablet| (*tablet, 0)).collect(),
        });
        let outcome = Err(Error::corrupt("bad bytes"));
        world.memory.observe(crate::job::action::Event { key: Key::Upload(number), now_ms: world.now_ms, outcome });
    }
    world.run();
    assert_eq!(world.seen, STATES);
    let moved = world.begun.iter().filter(|task| matches!(task.key, Key::Upload(_)));
    let moved: Vec<_> = moved.filter(|task| task.tablets.iter().any(|(id, _)| part.tablets.contains(id))).collect();
    assert!(moved.iter().all(|task| task.backend != Some(part.backend)), "{moved:?}");
}

#[test]
fn the_timeout_and_a_cancel_end_the_job_in_every_state() {
    for stop in &STATES[..5] {
        let mut world = World::backup();
        world.run_until(|world| world.name() == *stop);
        world.now_ms += 86_400_000;
        world.run();
        assert!(world.cause().unwrap().contains("did not end within 86400 s"), "{stop}");
        assert_eq!(world.begun.last().map(|task| task.key), Some(Key::Leftovers));
        assert!(world.cleaned());
    }
}

#[test]
fn a_timeout_reports_the_last_task_error() {
    let (mut world, number, backend, _) = uploading();
    let key = Key::Upload(number);
    world.cut_off.insert(backend);
    world.run_until(|world| world.memory.has_failed(key));
    let error = world.memory.tasks[&key].error.clone().unwrap();
    world.now_ms += 86_400_000;
    world.run();
    assert!(world.cause().unwrap().ends_with(error.message()), "{:?}", world.cause());
}

#[test]
fn two_jobs_over_the_same_tables_share_no_meta() {
    let world = World::backup();
    let twin = BackupJob { pack_prefix: "f".repeat(16), ..job(&world).clone() };
    assert_ne!(crate::backup::snapshot::meta(&twin), crate::backup::snapshot::meta(job(&world)));
}

#[test]
fn a_leader_whose_clock_is_ahead_ends_no_job() {
    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOADING");
    // Fail over (or restart) to a leader whose clock is two days ahead.
    world.new_leader(2 * 86_400_000);
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn elapsed_time_accumulates_across_leader_changes_and_clock_skew() {
    const TIMEOUT_MS: u64 = 600_000;
    for leader_lasts_ms in [1_100, 3_000, 45_000, 400_000, 10 * TIMEOUT_MS] {
        let mut world = World::backup();
        let accepted_ms = world.state.backups[&world.job].times.created;
        world.state.backups.get_mut(&world.job).unwrap().timeout_s = TIMEOUT_MS / 1_000;
        world.run_until(|world| world.name() == "SNAPSHOTING");
        // Take all backends down so that the job waits.
        let all: Vec<BackendId> = world.health.keys().copied().collect();
        world.health.extend(all.iter().map(|backend| (*backend, down(1_000))));
        let mut ran_ms = world.now_ms - accepted_ms;
        for leader in 0..=2 * TIMEOUT_MS / leader_lasts_ms {
            let (began, ends) = (world.now_ms, world.now_ms + leader_lasts_ms);
            world.run_until(|world| world.name() != "SNAPSHOTING" || next_wake(world) > ends);
            if world.name() != "SNAPSHOTING" {
                ran_ms += world.now_ms - began;
                break;
            }
            ran_ms += leader_lasts_ms;
            world.now_ms = ends;
            world.new_leader(leader % 3 * 86_400_000);
        }
        assert!(world.cause().unwrap().contains("did not end within 600 s"), "{leader_lasts_ms}");
        assert!((TIMEOUT_MS..=2 * TIMEOUT_MS).contains(&ran_ms), "{leader_lasts_ms}: {ran_ms}");
    }
}

/// The planner's next wake-up time, or the current time if it has work to do.
fn next_wake(world: &World) -> u64 {
    let wake = |action: &Action| if let Action::WakeAt(at) = action { *at } else { world.now_ms };
    world.plan().iter().map(wake).min().unwrap()
}

fn cancelled() -> World {
    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOADING");
    world.now_ms += 86_400_000;
    world.run();
    assert_eq!(world.name(), "CANCELLED");
    world
}

fn removals(world: &World) -> usize {
    world.begun.iter().filter(|task| task.key == Key::Leftovers).count()
}

/// Runs a sweep (another deletion of the cancelled job's objects), as `driver` does when one is due.
fn sweep(world: &mut World) {
    coffer_fe_meta::apply::apply(&mut world.state, &Command::Sweep { job: world.job }).into_result().unwrap();
    world.new_leader(0);
    world.run();
    assert!(world.cleaned());
}

#[test]
fn sweeps_repeat_until_no_leftovers_are_possible() {
    let mut world = cancelled();
    let Sweep::At(at) = job(&world).sweep else { panic!("{:?}", job(&world).sweep) };
    assert_eq!((removals(&world), job(&world).is_done()), (1, false));
    assert!(at >= world.now_ms + SWEEP_AFTER_MS - 10);
    // An early sweep, as triggered by a backend coming back, leaves the scheduled sweep in place.
    sweep(&mut world);
    assert_eq!((removals(&world), job(&world).sweep), (2, Sweep::At(at)));
    world.now_ms = at;
    sweep(&mut world);
    assert_eq!((removals(&world), job(&world).sweep, job(&world).is_done()), (3, Sweep::Over, true));
}

#[test]
fn sweeps_continue_while_access_is_denied_or_a_backend_is_down() {
    for away in [false, true] {
        let mut world = cancelled();
        let Sweep::At(at) = job(&world).sweep else { panic!() };
        world.now_ms = at;
        let backend = *world.health.keys().next().unwrap();
        if away {
            world.health.insert(backend, down(1));
        }
        coffer_fe_meta::apply::apply(&mut world.state, &Command::Sweep { job: world.job }).into_result().unwrap();
        world.memory = Memory::default();
        let failures = if away { 0 } else { crate::job::retry_policy::CLEANUP_TRIES };
        for _ in 0..failures {
            world.memory.started(&Task { key: Key::Leftovers, backend: None, tablets: Vec::new() });
            let outcome = Err(Error::denied("no"));
            world.memory.observe(crate::job::action::Event { key: Key::Leftovers, now_ms: world.now_ms, outcome });
        }
        world.run();
        assert!(world.cleaned());
        let Sweep::At(next) = job(&world).sweep else { panic!("away: {away}") };
        assert!(next >= at + SWEEP_AGAIN_MS, "away: {away}");
    }
}

#[test]
fn a_possibly_written_commit_is_retried_once_before_timing_out() {
    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOAD_INFO");
    world.now_ms += 86_400_000;
    assert!(world.plan().iter().all(|action| matches!(action, Action::Start(Task { key: Key::Info, .. }))));
    world.run();
    assert_eq!(world.name(), "FINISHED");

    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOAD_INFO");
    world.now_ms += 86_400_000;
    world.memory.tasks.insert(Key::Info, crate::job::runtime_state::TaskMemory { failures: 1, ..Default::default() });
    world.run();
    assert!(world.cause().unwrap().contains("did not end within 86400 s"));
}

#[test]
fn cleanup_waits_for_in_flight_frontend_writes() {
    let mut world = World::backup();
    world.run_until(|world| world.name() == "UPLOAD_INFO");
    world.memory.started(&Task { key: Key::Info, backend: None, tablets: Vec::new() });
    let cancel = common::cancel(world.job, &Error::cancelled("user cancelled"), 9);
    let Some(Action::Propose(command)) = cancel.into_iter().next() else { panic!() };
    coffer_fe_meta::apply::apply(&mut world.state, &command);
    let actions = world.plan();
    assert!(!actions.iter().any(|action| matches!(action, Action::Start(Task { key: Key::Leftovers, .. }))));
    assert!(!actions.contains(&Action::Stop(Key::Info)));
}

#[test]
fn parts_are_bounded_and_numbered_from_one() {
    let tablets: Vec<TabletId> = (0..4_201).map(TabletId).collect();
    let holders = [(BackendId(1), tablets), (BackendId(2), vec![TabletId(9_999)]), (BackendId(3), Vec::new())];
    let parts = parts_of(&holders, &Links::default());
    let sizes: Vec<(u32, u64, usize)> =
        parts.iter().map(|(number, part)| (*number, part.backend.0, part.tablets.len())).collect();
    assert_eq!(sizes, [(1, 1, 2_000), (2, 1, 2_000), (3, 1, 201), (4, 2, 1)]);
}

#[test]
fn parts_are_bounded_by_bytes_where_sizes_are_known() {
    let mut links = Links::default();
    for (tablet, bytes) in (0..).zip([UPLOAD_BYTES / 2, UPLOAD_BYTES / 2, 1, 2 * UPLOAD_BYTES, 5, 6]) {
        links.add(TabletId(tablet), BackendId(1), bytes);
    }
    let parts = parts_of(&[(BackendId(1), (0..7).map(TabletId).collect())], &links);
    let ids: Vec<Vec<u64>> = parts.values().map(|part| part.tablets.iter().map(|tablet| tablet.0).collect()).collect();
    assert_eq!(ids, [vec![0, 1], vec![2], vec![3], vec![4, 5, 6]]);
}

#[test]
fn a_backup_that_no_restore_could_read_ends_before_it_begins() {
    let mut world = World::backup();
    let job = world.state.backups.get_mut(&world.job).unwrap();
    job.tables[0].name = "x".repeat(64 << 20);
    // Run the size check, as the driver does.
    world.memory.fatal = crate::backup::snapshot::check_size(job).err();
    world.run_until(|world| world.name() != "PENDING");
    assert!(world.begun.is_empty() && world.name() == "CANCELLED");
    assert!(world.cause().unwrap().contains("fewer tables at a time"));
}

/// The uploads that the planner would start now.
fn planned_uploads(world: &World) -> Vec<Task> {
    let begun = world.plan().into_iter().filter_map(|action| match action {
        Action::Start(task) if matches!(task.key, Key::Upload(_)) => Some(task),
        _ => None,
    });
    begun.collect()
}

#[test]
fn a_backend_has_four_uploads_at_a_time() {
    let (mut world, number, backend, tablets) = uploading();
    let part = UploadPart { backend, tablets, done: None };
    let parts = (number..number + 10).map(|number| (number, part.clone())).collect();
    world.state.backups.get_mut(&world.job).unwrap().state = BackupState::Uploading { parts };
    let first = planned_uploads(&world);
    assert_eq!(first.len(), 4);
    first.iter().for_each(|task| world.memory.started(task));
    assert!(planned_uploads(&world).is_empty());
    world.memory.stopped(first[0].key);
    assert_eq!(planned_uploads(&world).len(), 1);
}

#[test]
fn a_carried_partition_needs_no_backend_unless_a_new_leader_decides_otherwise() {
    for fails_over_in in [None, Some("UPLOAD_SNAPSHOT"), Some("UPLOADING")] {
        let mut world = World::backup();
        let partitions = world.state.backups[&world.job].loaded_partitions().map(|found| found.1.id.0).collect();
        (world.memory.carried.partitions, world.memory.carried.is_tentative) = (partitions, true);
        world.run_until(|world| world.name() == "SNAPSHOTING");
        assert!(world.plan().iter().all(|action| matches!(action, Action::WakeAt(_))));
        world.memory.carried.is_tentative = false;
        world.memory.carried.totals = coffer_repo::Totals { bytes: 70, files: 7, rows: 9, tablets: 2 };
        world.run_until(|world| Some(world.name()) == fails_over_in);
        world.memory = Memory::default();
        world.run();
        let (job, is_carried) = (&world.state.backups[&world.job], fails_over_in != Some("UPLOAD_SNAPSHOT"));
        assert_eq!((world.name(), world.begun.iter().all(|task| task.tablets.is_empty())), ("FINISHED", is_carried));
        assert_eq!((job.reused_bytes(), job.rows), if is_carried { (70, 9) } else { (0, 2) });
    }
}
