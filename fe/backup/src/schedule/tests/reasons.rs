//! The reason that a plan gives for each snapshot.

use super::*;
use crate::backup::loss::{self, Compared};
use crate::schedule::retention::plan::Decision::{self, Expire, Keep};
use crate::schedule::retention::plan::{Protected, Reason};
use coffer_repo::points::{Correction, WrongClock};
use coffer_repo::{Repository, Run};
use coffer_store::memory::MemoryStore;
use std::sync::Arc;

/// Daily snapshots without rows, from run 0 on, and a cluster that owns them.
fn runs(count: u64) -> (State, Vec<Listed>) {
    let mut state = cluster(1);
    adopt(&mut state, (0..count).map(|run| (run.to_string(), run)).collect());
    (state, (0..count).map(|run| snapshot(run, run * DAY)).collect())
}

fn id(run: u64) -> SnapshotId {
    SnapshotId::new(&run.to_string(), &timestamp_text(run * DAY)).unwrap()
}

fn run(sequence: u64) -> Run {
    let mut run = Run::default();
    run.sequence = sequence;
    run
}

/// Oldest first.
fn decisions(plan: &Plan) -> Vec<Decision> {
    plan.decisions.iter().rev().map(|(_, decision)| decision.clone()).collect()
}

#[test]
fn each_ground_names_itself() {
    let (state, mut listed) = runs(13);
    listed[4].held = true;
    listed[7].summary.as_mut().unwrap().new_bytes = 1;
    for (at, lost) in [(9, "b"), (10, "a"), (11, "a")] {
        let summary = listed[at].summary.as_mut().unwrap();
        (summary.partial, summary.database_properties) =
            (true, property("_lost_partitions", &format!(r#"{{"t":["{lost}"]}}"#)));
    }
    let mut tally = Tally::default();
    loss::add(&mut tally.losses, &run(5), &[Compared { table: "t".to_owned(), rows: 1, now: None }]);
    tally.baseline = Some(run(6));
    let series = retention::series(&state, record(&state), listed);
    let mut plan = plan(&series["d0"], 11, &[(Period::Run, 1), (Period::Day, 2)], &tally, DAY);
    plan.protect(&Protected {
        held_originals: [id(1)].into(),
        attached: [id(2)].into(),
        locked: [id(3), id(11)].into(),
    });
    let kept = [
        Reason::OriginalHeld,
        Reason::Attached,
        Reason::Locked,
        Reason::Held,
        Reason::BeforeLoss,
        Reason::LastCounted,
        Reason::LastWithRows,
        Reason::LastWhole,
        Reason::LastWithPartition,
        Reason::Rule(Period::Day),
        Reason::Rule(Period::Run),
        Reason::LaterRun,
    ];
    assert_eq!(decisions(&plan), Vec::from_iter([Expire].into_iter().chain(kept.map(Keep))));
}

#[test]
fn nothing_expires_without_rules_or_without_the_newest_backup() {
    let (state, listed) = runs(2);
    let series = &retention::series(&state, record(&state), listed)["d0"];
    assert_eq!(decisions(&plan(series, 1, &[], &Tally::default(), 0)), vec![Keep(Reason::NoRules); 2]);
    let plan = plan(series, 2, &[(Period::Run, 1)], &Tally::default(), 0);
    assert_eq!(decisions(&plan), vec![Keep(Reason::Suspended(plan.problem.clone().unwrap())); 2]);
}

#[test]
fn each_stretch_of_expired_snapshots_relies_on_the_next_newer_intact_one() {
    let (state, mut listed) = runs(7);
    (listed[2].held, listed[3].held, listed[5].held) = (true, true, true);
    listed[5].health.data_damage = Some("a pack is missing".to_owned());
    let series = retention::series(&state, record(&state), listed);
    assert_eq!(plan(&series["d0"], 6, &[(Period::Run, 1)], &Tally::default(), 0).successors(), [&id(6), &id(2)]);
}

/// Neither the order of the runs nor the log shows that the last date is wrong. Only the repository's marker does.
#[tokio::test]
async fn a_snapshot_that_is_marked_as_misdated_does_not_displace_the_one_that_a_restore_takes() {
    let ((state, listed), (open, _)) =
        (runs(3), Repository::create(Arc::new(MemoryStore::new()), "r", 1).await.unwrap());
    let expiring = async || {
        let points = open.snapshot_points(&listed, None).await.unwrap();
        let series = retention::series::of(Destination::first(&state, record(&state)), &listed, &points);
        Vec::from_iter(
            plan(&series["d0"], 2, &[(Period::Run, 1)], &Tally::default(), 0).expiring().map(|one| one.id.clone()),
        )
    };
    assert_eq!(expiring().await, [id(0), id(1)]);
    let correction = || Some(Correction::new("", WrongClock::Ahead(DAY + HOUR), DAY + HOUR));
    let points = open.corrected_points(&listed, coffer_repo::points::Scope::All, &correction).await.unwrap();
    open.store_markers(points.new_markers()).await.unwrap();
    assert_eq!(expiring().await, [id(0)]);
}

#[test]
fn pending_segments_keep_their_snapshots_although_a_recovery_has_set_the_numbers_back() {
    let runs = [(100, 1), (101, 2), (1, 3), (2, 4), (102, 5)];
    let mut state = cluster(1);
    adopt(&mut state, runs.map(|(sequence, _)| (sequence.to_string(), sequence)).into());
    let mut listed = runs.map(|(sequence, day)| snapshot(sequence, day * DAY));
    listed.iter_mut().for_each(|one| one.summary.as_mut().unwrap().cluster_id = "lost".to_owned());
    let series = retention::series(&state, record(&state), listed.into());
    let mut plan = plan(&series["d0"], 102, &[(Period::Run, 1)], &Tally::default(), 0);
    plan.keep_for_pending_segments(2 * DAY, |_| true);
    assert_eq!(Vec::from_iter(plan.expiring().map(|one| one.id.label())), ["100"]);
}

#[test]
fn extra_snapshots_take_no_place_of_keep_last() {
    let (state, listed) = runs(8);
    let mut series = retention::series(&state, record(&state), listed).remove("d0").unwrap();
    series.iter_mut().for_each(|one| one.is_extra = ![0, 2, 5].contains(&one.sequence));
    let plan = plan(&series, 7, &[(Period::Run, 2)], &Tally::default(), 0);
    let kept = std::iter::repeat_n(Keep(Reason::Rule(Period::Run)), 6);
    assert_eq!(decisions(&plan), Vec::from_iter([Expire, Expire].into_iter().chain(kept)));
}
