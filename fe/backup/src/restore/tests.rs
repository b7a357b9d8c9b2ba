//! Tests the RESTORE planner in every state and under every fault.

use super::*;
use crate::job::cluster_status::{GIVE_UP_AFTER_MS, Health, MOVE_AFTER_MS};
use crate::job::placement::SCHEMA_BYTES;
use crate::simulation::{Faults, World};
use coffer_fe_meta::catalog::job::RestoredBytes;
use coffer_proto::ids::TabletId;
use coffer_stdx::Error;
use std::collections::BTreeSet;

const PENDING_LOADS_TIMEOUT_MS: u64 = coffer_fe_cluster::timeouts::Timeouts::DEFAULT.settle_ms;
const PURGE_AFTER_MS: u64 = coffer_fe_cluster::timeouts::Timeouts::DEFAULT.purge_after_ms;

const STATES: [&str; 7] = ["PENDING", "SNAPSHOTING", "DOWNLOAD", "DOWNLOADING", "COMMIT", "COMMITTING", "FINISHED"];

fn job(world: &World) -> &RestoreJob {
    &world.state.restores[&world.job]
}

fn names(world: &World) -> Vec<String> {
    world.state.databases.values().flat_map(|db| db.tables.values()).map(|table| table.name.clone()).collect()
}

fn tablets_of(world: &World, name: &str) -> Vec<TabletId> {
    let tables = world.state.databases.values().flat_map(|db| db.tables.values());
    tables.filter(|table| table.name == name).flat_map(|table| table.tablets().map(|(_, tablet)| tablet.id)).collect()
}

#[test]
fn a_restore_goes_through_all_states_and_every_replica_downloads() {
    let mut world = World::restore(false);
    let wanted: usize = Placement::of(job(&world)).by_backend.values().map(Vec::len).sum();
    assert_eq!(wanted, 4, "two tablets with files, two replicas each");
    world.run_until(|world| world.name() == "COMMIT");
    assert_eq!(names(&world), ["t"], "nothing is there before the switch");
    world.run();
    assert_eq!(world.seen, STATES);
    assert_eq!(names(&world), ["t", "u"]);
    for key in [|key: &Key| matches!(key, Key::Download(_)), |key: &Key| matches!(key, Key::Activate(_))] {
        let done: usize = world.begun.iter().filter(|task| key(&task.key)).map(|task| task.tablets.len()).sum();
        assert_eq!(done, wanted);
    }
}

#[test]
fn an_existing_table_keeps_its_data_until_the_switch() {
    let mut world = World::restore(true);
    let before = tablets_of(&world, "t");
    world.run_until(|world| {
        let switched = world.name() == "COMMITTING";
        assert!(switched || tablets_of(world, "t") == before, "{}", world.name());
        switched
    });
    let after = tablets_of(&world, "t");
    assert!(after.iter().all(|tablet| !before.contains(tablet)) && after.len() == before.len());
    world.run();
    assert_eq!((world.seen.as_slice(), names(&world)), (&STATES[..], vec!["t".to_owned()]));
}

/// Adds a pending load to the non-empty partition of `t`, or makes it visible.
fn load(world: &mut World, visible: bool) {
    let database = world.state.databases.values_mut().next().unwrap();
    let table = database.tables.values_mut().find(|table| table.name == "t").unwrap();
    let partition = table.partitions.values_mut().next().unwrap();
    partition.committed_version = 6;
    partition.visible_version = if visible { 6 } else { 5 };
}

#[test]
fn the_switch_waits_a_limited_time_for_pending_loads() {
    for comes in [true, false] {
        let mut world = World::restore(true);
        world.run_until(|world| world.name() == "COMMIT");
        load(&mut world, false);
        let before = world.now_ms;
        world.run_until(|world| world.name() != "COMMIT" || (comes && world.now_ms > before));
        if comes {
            assert_eq!(world.name(), "COMMIT");
            load(&mut world, true);
        }
        world.run_until(|world| world.name() == "COMMITTING");
        assert_eq!(world.now_ms >= before + PENDING_LOADS_TIMEOUT_MS, !comes);
        let told =
            job(&world).warnings.iter().filter(|text| text.contains("is in the recycle bin with a load")).count();
        assert_eq!((told, world.state.bin.len()), (usize::from(!comes), 2));
    }
}

#[test]
fn a_new_leader_restarts_the_wait_for_pending_loads() {
    for comes in [true, false] {
        let mut world = World::restore(true);
        world.run_until(|world| world.name() == "COMMIT");
        load(&mut world, false);
        let settled_by = world.now_ms + PENDING_LOADS_TIMEOUT_MS;
        world.run_until(|world| world.now_ms > settled_by - PENDING_LOADS_TIMEOUT_MS / 2);
        assert_eq!(world.name(), "COMMIT");
        world.new_leader(7 * 86_400_000);
        let before = world.now_ms;
        world.run_until(|world| world.name() != "COMMIT" || world.now_ms >= before + PENDING_LOADS_TIMEOUT_MS / 2);
        assert_eq!(world.name(), "COMMIT", "neither its clock nor the time of the first one counts");
        load(&mut world, comes);
        world.run();
        assert_eq!(world.seen, STATES);
        assert_eq!(world.now_ms >= before + PENDING_LOADS_TIMEOUT_MS, !comes);
        assert_eq!((job(&world).warnings.len(), world.state.bin.len()), (usize::from(!comes), 2));
    }
}

#[test]
fn time_under_other_leaders_counts_for_the_timeout() {
    let mut world = World::restore(false);
    world.state.restores.get_mut(&world.job).unwrap().timeout_s = 3_600;
    world.run_until(|world| world.name() == "DOWNLOADING");
    // Take all backends down so that the job waits.
    world.health.values_mut().for_each(|health| *health = down(1));
    let half = world.now_ms + 1_800_000;
    world.run_until(|world| world.now_ms >= half);
    assert_eq!(world.name(), "DOWNLOADING");
    world.new_leader(0);
    world.run_until(|world| world.name() != "DOWNLOADING" || world.now_ms >= half + 2_200_000);
    assert!(world.cause().unwrap().contains("did not end within 3600 s"));
}

#[test]
fn repeating_every_action_changes_nothing() {
    let mut world = World::restore(true).with(Faults { repeat: true, ..Faults::default() });
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn survives_any_single_task_failure_or_leader_change() {
    let mut plain = World::restore(false);
    plain.run();
    for at in 0..plain.begun.len() {
        let fail = Some((at, Error::unavailable("down")));
        let mut world = World::restore(false).with(Faults { fail, ..Faults::default() });
        world.run();
        assert_eq!(world.seen, STATES, "task {at}");
        let mut world = World::restore(false).with(Faults { new_leader: Some(at), ..Faults::default() });
        world.run();
        assert_eq!(world.seen, STATES, "leader after {at}");
    }
}

fn steps(world: &mut World, count: usize) {
    let left = std::cell::Cell::new(count);
    world.run_until(|_| left.replace(left.get().saturating_sub(1)) == 0);
}

#[test]
fn the_switch_is_atomic_across_a_leader_change_at_any_step() {
    let mut plain = World::restore(true);
    let before = plain.state.databases.clone();
    let old = tablets_of(&plain, "t");
    let new: Vec<TabletId> = job(&plain).targets[0].table.tablets().map(|(_, tablet)| tablet.id).collect();
    plain.run();
    let mut ends = BTreeSet::new();
    for at in 0.. {
        // The old leader's last proposal (its next step, or a cancel on timeout) arrives at once, late or never.
        for (late, cancels) in [(0, false), (0, true), (1, false), (1, true), (2, true), (4, true), (9, true)] {
            let mut world = World::restore(true);
            steps(&mut world, at);
            if world.cleaned() {
                let all = [("COMMIT", "CANCELLED"), ("COMMIT", "FINISHED"), ("COMMITTING", "FINISHED")];
                assert_eq!(ends, BTreeSet::from(all));
                return;
            }
            let held = world.name();
            let mut sent = world.plan();
            if cancels {
                sent = common::cancel(world.job, &Error::timeout("late"), world.now_ms);
            }
            world.new_leader(if late == 0 { 0 } else { 3 * 86_400_000 });
            steps(&mut world, late);
            for action in sent {
                if let Action::Propose(command) = action {
                    // Rejected if the job's state has changed since.
                    let _ = coffer_fe_meta::apply::apply(&mut world.state, &command);
                }
            }
            world.run();
            let (end, tablets) = (world.name(), tablets_of(&world, "t"));
            let claimed = world.state.claimed_tablets();
            if end == "CANCELLED" {
                assert!(cancels, "{held}");
                assert_eq!(world.state.databases, before, "{held}");
                assert!(old.iter().all(|tablet| claimed.contains(tablet)) && !claimed.contains(&new[0]), "{held}");
            } else {
                assert_eq!((end, &tablets), ("FINISHED", &new), "{held}");
                assert!(old.iter().all(|tablet| claimed.contains(tablet)), "{held}: in the recycle bin");
            }
            if held.starts_with("COMMIT") {
                ends.insert((held, end));
            }
        }
    }
}

#[test]
fn a_permanent_error_ends_the_job_and_the_old_data_stays() {
    let mut plain = World::restore(true);
    plain.run();
    for (at, task) in plain.begun.iter().enumerate() {
        let fail = Some((at, Error::no_space("disk is full")));
        let mut world = World::restore(true).with(Faults { fail, ..Faults::default() });
        let before = tablets_of(&world, "t");
        world.run();
        if matches!(task.key, Key::Release(_)) {
            assert_eq!(world.seen.last(), Some(&"FINISHED"));
        } else {
            assert_eq!(world.cause().as_deref(), Some("disk is full"), "{task:?}");
            assert_eq!(tablets_of(&world, "t"), before);
        }
    }
}

#[test]
fn a_corrupt_download_is_retried() {
    let mut plain = World::restore(false);
    plain.run();
    let at = plain.begun.iter().position(|task| matches!(task.key, Key::Download(_))).unwrap();
    let fail = Some((at, Error::corrupt("bad bytes")));
    let mut world = World::restore(false).with(Faults { fail, ..Faults::default() });
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn what_a_backend_lost_after_the_download_is_downloaded_again() {
    let mut plain = World::restore(true);
    plain.run();
    let is_download = |task: &&crate::job::action::Task| matches!(task.key, Key::Download(_));
    let first = plain.begun.iter().position(|task| matches!(task.key, Key::Activate(_))).unwrap();
    let downloads = plain.begun.iter().filter(is_download).count();
    for at in [first, first + 1] {
        let backend = plain.begun[at].backend;
        let fail = Some((at, Error::not_found("no tablet 7 on this backend: download it again")));
        let mut world = World::restore(true).with(Faults { fail, ..Faults::default() });
        world.run();
        assert_eq!(world.seen[..5], STATES[..5]);
        assert_eq!(world.seen[5..], ["DOWNLOADING", "COMMIT", "COMMITTING", "FINISHED"]);
        let again: Vec<_> = world.begun.iter().filter(is_download).skip(downloads).map(|task| task.backend).collect();
        assert!(!again.is_empty() && again.iter().all(|on| *on == backend), "only its own: {again:?}");
    }
    // A backend that keeps losing its downloads eventually fails the job; one that goes down meanwhile is replaced.
    let mut world = World::restore(true);
    for _ in 0..crate::job::retry_policy::LOST_TRIES {
        world.run_until(|world| {
            world.name() == "COMMIT" && world.plan().iter().any(|action| matches!(action, Action::Start(_)))
        });
        world.faults.fail = Some((world.begun.len(), Error::not_found("no tablet 7")));
        world.run_until(|world| world.faults.fail.is_none());
    }
    world.run();
    assert_eq!(world.cause().as_deref(), Some("no tablet 7"));
    let mut world = World::restore(false);
    world.run_until(|world| world.name() == "COMMIT");
    world.faults.fail = Some((world.begun.len(), Error::not_found("no tablet 7")));
    world.run_until(|world| world.name() == "DOWNLOADING");
    let lost = *world.health.keys().next().unwrap();
    world.health.insert(lost, Health::Gone);
    world.run();
    assert_eq!(world.seen.last(), Some(&"FINISHED"));
}

fn down(for_ms: u64) -> Health {
    Health::Down { for_ms, cause: "backend be1:9050 is not alive: refused".to_owned() }
}

/// The replica locations of table `u`.
fn homes(world: &World) -> Vec<Vec<BackendId>> {
    let tables = world.state.databases.values().flat_map(|db| db.tables.values());
    tables
        .filter(|table| table.name == "u")
        .flat_map(|t| t.tablets().map(|(_, tablet)| tablet.replicas.clone()))
        .collect()
}

#[test]
fn waits_for_a_briefly_down_backend() {
    for stop in ["SNAPSHOTING", "DOWNLOADING", "COMMIT"] {
        let mut world = World::restore(false);
        world.run_until(|world| world.name() == stop);
        let backend = *world.health.keys().next().unwrap();
        world.health.insert(backend, down(1));
        world.run_until(|world| world.plan().iter().all(|action| matches!(action, Action::WakeAt(_))));
        assert_eq!(world.name(), stop, "all replicas must be complete");
        world.health.insert(backend, Health::Up);
        world.run();
        assert_eq!(world.seen, STATES);
        assert!(job(&world).moves.is_empty());
    }
}

#[test]
fn replicas_of_a_lost_backend_move_to_others() {
    for lost in [Health::Gone, down(MOVE_AFTER_MS)] {
        for stop in ["PENDING", "SNAPSHOTING", "DOWNLOADING"] {
            let mut world = World::restore(false);
            let backend = *world.health.keys().nth(1).unwrap();
            world.run_until(|world| world.name() == stop);
            world.health.insert(backend, lost.clone());
            let before = world.begun.len();
            world.run();
            assert_eq!(world.seen, STATES, "{lost:?} in {stop}");
            assert!(world.begun[before..].iter().all(|task| task.backend != Some(backend)));
            let homes = homes(&world);
            assert!(homes.iter().all(|replicas| replicas.len() == 2 && !replicas.contains(&backend)), "{homes:?}");
        }
    }
}

#[test]
fn a_second_loss_moves_replicas_again_and_keeps_finished_downloads() {
    let mut world = World::restore(false);
    let backends: Vec<BackendId> = world.health.keys().copied().collect();
    world.run_until(|world| world.begun.iter().any(|task| matches!(task.key, Key::Download(_))));
    world.run_until(|world| !world.memory.downloaded.is_empty());
    world.health.insert(backends[0], Health::Gone);
    world.run_until(|world| job(world).moves.len() == 1);
    world.health.insert(backends[0], Health::Up);
    world.health.insert(backends[1], Health::Gone);
    world.memory = Memory::default();
    world.run();
    assert_eq!(world.seen, STATES);
    assert!(homes(&world).iter().all(|replicas| !replicas.contains(&backends[1]) && replicas.len() == 2));
}

#[test]
fn work_moves_off_the_only_backend_that_cannot_reach_the_repository() {
    let downloading = || {
        let mut world = World::restore(false);
        // Remove the `TransferPlan`, with which the cut-off backend would copy from its peers.
        world.state.restores.get_mut(&world.job).unwrap().options.transfer = None;
        world.run_until(|world| world.name() == "DOWNLOADING");
        let backends: Vec<BackendId> = world.health.keys().copied().collect();
        (world, backends)
    };
    let (mut world, backends) = downloading();
    world.cut_off.insert(backends[0]);
    world.run();
    assert_eq!(world.seen, STATES);
    assert!(homes(&world).iter().all(|replicas| replicas.len() == 2 && !replicas.contains(&backends[0])));
    // No other backend can take the cut-off backend's replicas, so the remaining replicas must suffice.
    let (mut world, _) = downloading();
    world.cut_off.insert(backends[0]);
    world.state.backends.get_mut(&backends[2]).unwrap().decommissioned = true;
    world.run();
    assert_eq!(world.seen, STATES);
    assert!(homes(&world).iter().any(|replicas| replicas == &[backends[1]]), "{:?}", homes(&world));
    // The cut-off backend's replicas are not dropped while the remaining replicas are briefly down.
    let (mut world, _) = downloading();
    world.cut_off.insert(backends[0]);
    world.state.backends.get_mut(&backends[2]).unwrap().decommissioned = true;
    world.health.insert(backends[1], down(1));
    let until = world.now_ms + 3_600_000;
    world.run_until(|world| world.now_ms > until);
    assert_eq!((world.name(), job(&world).moves.len()), ("DOWNLOADING", 0));
    // If all backends are cut off, nothing moves, regardless of which failed first.
    let (mut world, _) = downloading();
    world.cut_off.extend(&backends);
    world.memory.stalled.failed(backends[0], &Error::unavailable("refused"), world.now_ms);
    world.now_ms += 300_000;
    let until = world.now_ms + 2 * 3_600_000;
    world.run_until(|world| world.now_ms > until);
    assert_eq!((world.name(), job(&world).moves.len()), ("DOWNLOADING", 0));
    world.cut_off.clear();
    world.run();
    assert_eq!(world.seen, STATES);
}

#[test]
fn a_decommissioning_backend_gets_no_moved_replicas() {
    for leaving in [false, true] {
        let mut world = World::restore(false);
        let backends: Vec<BackendId> = world.health.keys().copied().collect();
        for backend in &backends[1..] {
            world.state.backends.get_mut(backend).unwrap().decommissioned = leaving;
        }
        world.run_until(|world| world.name() == "DOWNLOADING");
        world.health.insert(backends[0], Health::Gone);
        world.run_until(|world| !job(world).moves.is_empty());
        assert_eq!(job(&world).moves[0].to.is_empty(), leaving);
        world.run();
        assert_eq!(world.seen, STATES);
    }
}

#[test]
fn without_a_spare_backend_replicas_are_dropped_and_losing_the_last_fails_the_job() {
    for stop in ["DOWNLOADING", "COMMIT"] {
        let mut world = World::restore(false);
        let backends: Vec<BackendId> = world.health.keys().copied().collect();
        world.run_until(|world| world.name() == stop);
        world.health.insert(backends[0], down(GIVE_UP_AFTER_MS));
        world.health.insert(backends[2], down(GIVE_UP_AFTER_MS));
        world.run();
        assert_eq!(world.seen.last(), Some(&"FINISHED"), "{stop}");
        assert!(homes(&world).iter().all(|replicas| replicas == &[backends[1]]), "{:?}", homes(&world));

        let mut world = World::restore(false);
        world.run_until(|world| world.name() == stop);
        world.health.extend(backends.iter().map(|backend| (*backend, down(GIVE_UP_AFTER_MS))));
        world.run();
        let cause = world.cause().unwrap();
        assert!(cause.starts_with("no replica of tablet") && cause.contains("refused"), "{cause}");
        assert_eq!(names(&world), ["t"]);
    }
}

#[test]
fn a_backend_that_is_lost_in_commit_is_replaced_and_its_successors_activate_again() {
    let activations = |world: &World| world.begun.iter().filter(|task| matches!(task.key, Key::Activate(_))).count();
    for (lost, is_new_leader) in [(1, false), (1, true), (2, false)] {
        let mut world = World::restore(false);
        let backends: Vec<BackendId> = world.health.keys().copied().collect();
        world.run_until(|world| world.name() == "COMMIT");
        world.health.extend(backends[..lost].iter().map(|backend| (*backend, down(1))));
        world.run_until(|world| world.plan().iter().all(|action| matches!(action, Action::WakeAt(_))));
        assert_eq!(activations(&world), 3 - lost);
        world.health.extend(backends[..lost].iter().map(|backend| (*backend, Health::Gone)));
        if is_new_leader {
            world.memory = Memory::default();
        }
        world.run();
        assert_eq!(world.seen[4..], ["COMMIT", "DOWNLOADING", "COMMIT", "COMMITTING", "FINISHED"]);
        // The second of the two partitions has no files.
        let tablets = tablets_of(&world, "u");
        for (tablet, replicas) in tablets[..tablets.len() / 2].iter().copied().zip(homes(&world)) {
            assert_eq!(BTreeSet::from_iter(&replicas), backends[lost..].iter().collect());
            for backend in replicas {
                let mut tasks = world.begun.iter().filter(|task| task.key == Key::Activate(backend));
                assert!(tasks.any(|task| task.tablets.iter().any(|(id, _)| *id == tablet)), "{tablet} on {backend}");
            }
        }
    }
}

#[test]
fn only_a_last_replica_moves_to_a_backend_without_room() {
    for (stop, lost) in [("DOWNLOADING", 1), ("COMMIT", 1), ("COMMIT", 2)] {
        let mut world = World::restore(false);
        let backends: Vec<BackendId> = world.health.keys().copied().collect();
        world.run_until(|world| world.name() == stop);
        world.state.restores.get_mut(&world.job).unwrap().bytes = 1_000;
        world.memory.room = backends.iter().map(|backend| (*backend, 0)).collect();
        let with_files = Placement::of(job(&world)).by_backend[&backends[0]].clone();
        world.health.extend(backends[..lost].iter().map(|backend| (*backend, Health::Gone)));
        world.run();
        assert_eq!(world.seen.last(), Some(&"FINISHED"), "{stop}");
        let homes = Vec::from_iter(tablets_of(&world, "u").into_iter().zip(homes(&world)));
        let moved = homes.iter().filter(|(tablet, _)| with_files.iter().any(|(id, _)| id == tablet));
        assert_eq!(Vec::from_iter(moved.map(|(_, replicas)| replicas.len())), vec![1; with_files.len()], "{stop}");
    }
}

#[test]
fn the_buckets_of_a_colocation_group_move_together() {
    let mut world = World::restore(false);
    let backends: Vec<BackendId> = world.health.keys().copied().collect();
    let table = &mut world.state.restores.get_mut(&world.job).unwrap().targets[0].table;
    table.properties.insert("colocate_with".to_owned(), "g".to_owned());
    for partition in table.partitions.values_mut() {
        partition.tablets.iter_mut().zip(&backends).for_each(|(tablet, backend)| tablet.replicas = vec![*backend]);
    }
    world.health.insert(backends[0], Health::Gone);
    world.run();
    let homes = homes(&world);
    assert_eq!(homes[..homes.len() / 2], homes[homes.len() / 2..]);
}

#[test]
fn the_timeout_ends_the_job_in_every_state_before_the_switch() {
    for stop in &STATES[..5] {
        let mut world = World::restore(false);
        world.run_until(|world| world.name() == *stop);
        world.now_ms += 86_400_000;
        world.run();
        assert!(world.cause().unwrap().contains("did not end within 86400 s"), "{stop}");
        assert_eq!((names(&world), world.cleaned()), (vec!["t".to_owned()], true));
    }
    let mut world = World::restore(false);
    world.run_until(|world| world.name() == "COMMITTING");
    world.now_ms += 86_400_000;
    world.run();
    assert_eq!(world.seen.last(), Some(&"FINISHED"));
}

#[test]
fn a_cancel_in_every_state_before_the_switch_leaves_no_claim_and_the_old_table() {
    for over in [false, true] {
        for stop in &STATES[..5] {
            let mut world = World::restore(over);
            let before = world.state.databases.clone();
            world.run_until(|world| world.name() == *stop);
            let cancel = common::cancel(world.job, &Error::cancelled("user cancelled"), 9);
            let Some(Action::Propose(command)) = cancel.into_iter().next() else { panic!("{stop}") };
            coffer_fe_meta::apply::apply(&mut world.state, &command).into_result().unwrap();
            assert_eq!(world.name(), "CANCELLED");
            world.run();
            assert_eq!(world.cause().as_deref(), Some("user cancelled"), "{stop}");
            assert!(world.cleaned());
            let released = world.begun.iter().filter(|task| matches!(task.key, Key::Release(_))).count();
            assert_eq!(released, world.health.len(), "{stop}");
            assert_eq!(world.state.databases, before, "{stop}");
            let mut new = job(&world).targets.iter().flat_map(|target| target.table.tablets());
            let claimed = world.state.claimed_tablets();
            assert!(new.all(|(_, tablet)| !claimed.contains(&tablet.id)), "{stop}");
        }
    }
}

#[test]
fn parts_are_bounded_by_tablets_and_by_schemas() {
    let world = World::restore(false);
    let mut job = job(&world).clone();
    let backend = *world.health.keys().next().unwrap();
    let partition = job.targets[0].table.partitions.values_mut().next().unwrap();
    let tablet = |id| coffer_fe_meta::catalog::table::Tablet { id: TabletId(id), replicas: vec![backend] };
    partition.tablets = (0..1_001).map(tablet).collect();
    let sizes = |job: &RestoreJob| parts(job).iter().map(|part| part.tablets.len()).collect::<Vec<_>>();
    assert_eq!(sizes(&job), [500, 500, 1]);
    job.targets[0].table.schema.columns[0].comment = "x".repeat(SCHEMA_BYTES / 3);
    assert_eq!(sizes(&job)[..2], [2, 2]);
    job.targets[0].table.schema.columns[0].comment = "x".repeat(SCHEMA_BYTES * 2);
    assert_eq!(sizes(&job)[0], 1);
}

#[test]
fn a_backend_has_four_downloads_at_a_time() {
    let mut world = World::restore(false);
    world.run_until(|world| world.name() == "DOWNLOADING");
    let backend = *world.health.keys().next().unwrap();
    let job = world.state.restores.get_mut(&world.job).unwrap();
    let partition = job.targets[0].table.partitions.values_mut().next().unwrap();
    let tablet = |id| coffer_fe_meta::catalog::table::Tablet { id: TabletId(id), replicas: vec![backend] };
    partition.tablets = (0..5_000).map(tablet).collect();
    world.memory = Memory::default();
    let begun = world.plan().into_iter().filter(|action| matches!(action, Action::Start(_))).count();
    assert_eq!(begun, 4, "of ten parts");
}

/// Places both non-empty tablets on all three backends. The first backend downloads the first tablet from the
/// repository, and the second backend the second.
fn three_replicas() -> (World, Vec<BackendId>) {
    let mut world = World::restore(false);
    let backends: Vec<BackendId> = world.health.keys().copied().collect();
    let partitions = world.state.restores.get_mut(&world.job).unwrap().targets[0].table.partitions.values_mut();
    partitions.flat_map(|partition| &mut partition.tablets).for_each(|tablet| tablet.replicas.clone_from(&backends));
    (world, backends)
}

/// Number of tablets that the finished job downloaded, and number that it copied from peers.
fn sources(world: &World) -> (u64, u64) {
    assert_eq!(world.seen, STATES);
    let bytes: RestoredBytes = job(world).restored.values().copied().sum();
    (bytes.downloaded, bytes.peer_copied)
}

#[test]
fn each_tablet_is_read_once_despite_task_failures_and_leader_changes() {
    let (mut plain, _) = three_replicas();
    plain.run();
    assert_eq!(sources(&plain), (2, 4));
    for at in 0..plain.begun.len() {
        let fail = Some((at, Error::unavailable("down")));
        for faults in [Faults { fail, ..Faults::default() }, Faults { new_leader: Some(at), repeat: true, fail: None }]
        {
            let mut world = three_replicas().0.with(faults);
            world.run();
            assert_eq!(sources(&world), (2, 4), "{at}");
        }
    }
}

#[test]
fn one_other_replica_reads_for_a_reader_that_is_down_or_cut_off() {
    let (mut world, backends) = three_replicas();
    world.run_until(|world| world.name() == "DOWNLOADING");
    world.health.insert(backends[0], down(1));
    world.run_until(|world| world.plan().iter().all(|action| matches!(action, Action::WakeAt(_))));
    world.health.insert(backends[0], Health::Up);
    world.run();
    assert_eq!(sources(&world), (2, 4));

    let (mut world, _) = three_replicas();
    world.cut_off.insert(backends[0]);
    world.run();
    assert_eq!((sources(&world), job(&world).moves.len()), ((2, 4), 0));
}

#[test]
fn replicas_keep_waiting_for_their_readers_while_the_repository_is_away() {
    let (mut world, backends) = three_replicas();
    world.cut_off.extend(backends);
    world.repository_away = true;
    world.run_until(|world| world.now_ms > 600_000);
    world.cut_off.clear();
    world.run();
    assert_eq!(sources(&world), (2, 4));
}

#[test]
fn a_job_from_before_transfer_plans_keeps_its_task_numbers() {
    let (mut world, backends) = three_replicas();
    world.state.restores.get_mut(&world.job).unwrap().options.transfer = None;
    assert_eq!(parts(job(&world)).iter().map(|part| part.backend).collect::<Vec<_>>(), backends);
    world.run();
    assert_eq!(sources(&world), (0, 0), "older frontends would not count them");
}

#[test]
fn purged_tablets_are_released_after_a_grace_period() {
    let mut world = World::restore(true);
    world.state.restores.get_mut(&world.job).unwrap().options.purge = true;
    let old = tablets_of(&world, "t");
    world.run_until(|world| world.name() == "FINISHED");
    let finished = world.now_ms;
    world.run_until(|world| world.begun.iter().any(|task| matches!(task.key, Key::Release(_))));
    assert_eq!(world.now_ms, finished + PURGE_AFTER_MS);
    assert!(world.state.claimed_tablets().contains(&old[0]));
    world.run();
    assert!(!world.state.claimed_tablets().contains(&old[0]) && world.state.bin.is_empty());
}
