//! Examples of the rules. `histories` checks their properties.

mod histories;
mod narrow;
mod world;

use super::Base::{self, Absent, Doubtful, Held, Intact, Leased, LeasedIntact};
use super::compute;
use super::expiry::{confirmed_expiry, expired};
use super::model::{RecoveryPoint, Surveyed};
use crate::archive::segment::{Segment, Segments};
use crate::format::checksum::Checksum;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::record::{Link, SegmentHead};
use std::collections::BTreeSet;
use std::sync::Arc;

const MONTHS: u64 = 90 * 86_400_000;

fn segment(job: u64, start_ms: u64, previous: Option<&Segment>) -> Segment {
    let head =
        SegmentHead::new(PackPrefix::random(), SnapshotId::new(&format!("s{job}"), "2022-04-08-15-52-29").unwrap());
    let head = SegmentHead { job, start_ms, retention_ms: 15, database: "d".to_owned(), ..head };
    let previous = previous.map(|last| Link::new(last.head.id, 0, Checksum::of(b"")));
    Segment::new(head, previous)
}

/// The number of expired segments in one timeline with a retention of 15 ms.
fn count(starts: [u64; 5], bases: [Base; 5]) -> usize {
    count_with(starts, bases, false)
}

fn count_with(starts: [u64; 5], bases: [Base; 5], is_promised: bool) -> usize {
    let mut segments = Segments::default();
    for (job, start_ms) in (0..).zip(starts) {
        let mut next = Segment { is_closed: job < 4, ..segment(job, start_ms, segments.readable.last()) };
        Arc::make_mut(&mut next.head).is_promised = is_promised;
        segments.readable.push(next);
    }
    let all = segments.readable.iter().map(|segment| segment.head.snapshot.clone()).collect();
    let found = super::confirmed_expiry(&segments, |segment| bases[segment.head.job as usize], &all).expired;
    assert!(found.iter().zip(&segments.readable).all(|(id, segment)| *id == segment.head.id));
    found.len()
}

#[test]
fn of_the_leased_snapshots_only_the_newest_replaces_older_changes() {
    let starts = [0, 10, 20, 30, 40];
    assert_eq!(count(starts, [Held, Absent, Absent, Absent, LeasedIntact]), 4);
    assert_eq!(count(starts, [Held, Absent, Absent, Absent, Leased]), 0);
    assert_eq!(count(starts, [Intact, Intact, LeasedIntact, Intact, Intact]), 1);
    assert_eq!(count(starts, [LeasedIntact, Intact, Intact, Intact, Intact]), 0);
}

#[test]
fn the_window_starts_at_an_intact_snapshot_before_the_retention() {
    let starts = [0, 10, 20, 30, 40];
    assert_eq!(count(starts, [Intact; 5]), 2);
    assert_eq!(count(starts, [Intact, Intact, Doubtful, Intact, Intact]), 1);
    assert_eq!(count(starts, [Intact, Absent, Absent, Absent, Intact]), 0);
    assert_eq!(count(starts, [Leased, Intact, Intact, Intact, Intact]), 0);
    assert_eq!(count(starts, [Absent, Absent, Absent, Intact, Absent]), 3);
    assert_eq!(count(starts, [Held, Absent, Absent, Absent, Intact]), 4);
    assert_eq!(count(starts, [Held, Absent, Absent, Absent, Absent]), 0);
    assert_eq!(count([0, 1, 2, MONTHS, MONTHS + 1], [Intact; 5]), 0);
}

#[test]
fn an_old_held_or_attached_snapshot_keeps_only_promised_changes() {
    let starts = [0, 10, 20, 30, 40];
    for old in [Held, Base::Lingering] {
        assert_eq!(
            [false, true].map(|promised| count_with(starts, [old, Absent, Absent, Absent, Intact], promised)),
            [4, 0]
        );
        assert_eq!(count_with(starts, [old, Absent, Intact, Absent, Intact], true), 2);
    }
}

/// Confirms each awaited snapshot. Returns them, and the segments that then expire.
fn confirm(segments: &Segments, bases: [Base; 5]) -> (BTreeSet<SnapshotId>, Vec<PackPrefix>) {
    let mut confirmed = BTreeSet::new();
    loop {
        let expiry = confirmed_expiry(segments, |segment| bases[segment.head.job as usize], &confirmed);
        if expiry.awaited.is_empty() {
            return (confirmed, expiry.expired);
        }
        assert!(expiry.awaited.is_disjoint(&confirmed));
        confirmed.extend(expiry.awaited);
    }
}

#[test]
fn confirming_the_awaited_snapshots_expires_as_much_as_trusting_all() {
    // The timeline breaks before segment `gap`, if there is one.
    for gap in 1..=5 {
        let mut segments = Segments::default();
        for job in 0..5 {
            let next = segment(job, job * 10, segments.readable.last().filter(|_| job != gap));
            segments.readable.push(Segment { is_closed: job < 4 && job + 1 != gap, ..next });
        }
        for digits in 0..5usize.pow(5) {
            let bases = [1, 5, 25, 125, 625].map(|unit| [Absent, Doubtful, Intact, Held, Leased][digits / unit % 5]);
            let trusting = expired(&segments, |segment| bases[segment.head.job as usize]);
            let (confirmed, found) = confirm(&segments, bases);
            assert_eq!(found, trusting, "{gap} {bases:?}");
            assert!(confirmed.is_empty() || !found.is_empty(), "{gap} {bases:?}");
        }
        if gap == 5 {
            assert_eq!(Vec::from_iter(confirm(&segments, [Intact; 5]).0.iter().map(SnapshotId::label)), ["s2"]);
            assert!(confirm(&segments, [Absent, Absent, Absent, Absent, Intact]).0.is_empty());
        }
    }
}

#[test]
fn the_last_verified_snapshot_keeps_the_archive_like_a_held_one_but_never_shortens_it() {
    let mut segments = Segments::default();
    for job in 0..5 {
        let next = segment(job, job * 100, segments.readable.last());
        segments.readable.push(Segment { is_closed: job < 4, ..next });
    }
    let expired_with = |first, second| confirm(&segments, [first, second, Absent, Absent, Intact]).1.len();
    assert_eq!([Held, Base::LastVerified].map(|second| expired_with(Absent, second)), [4, 4]);
    assert_eq!(expired_with(Intact, Base::LastVerified), 1);
}

/// A timeline of one segment, which starts at the first of `times`.
fn timeline(job: u64, schedule: &str, times: &[u64]) -> Surveyed {
    let mut segment = segment(job, times[0], None);
    Arc::make_mut(&mut segment.head).schedule_id = schedule.to_owned();
    Surveyed { records: 2, times: times.to_vec(), ..Surveyed::unread(segment, false, Intact) }
}

/// The name, start and end of the best point for a time.
fn best(segments: &[Surveyed], until_ms: u64) -> String {
    let snapshot = |one: &Surveyed| RecoveryPoint {
        database: "d".to_owned(),
        cluster_id: String::new(),
        database_id: 0,
        start_ms: one.times[0],
        end_ms: one.times[0],
        snapshot: one.segment.head.snapshot.clone(),
        schedule: None,
        held: false,
        partial: false,
        lost: Default::default(),
        damage: None,
        misdated: false,
        corrected_ms: None,
        ending: None,
        log_id: None,
        legs: Vec::new(),
    };
    let points = compute::points(segments.iter().map(snapshot).collect(), segments);
    let best = RecoveryPoint::ranked(&points, until_ms)[0];
    format!("{} {}..{}", best.database, best.start_ms, best.end_ms)
}

#[test]
fn a_later_schedule_that_ended_does_not_hide_the_first() {
    let segments = [timeline(1, "plan", &[10, 90]), timeline(2, "trial", &[20, 30])];
    assert_eq!([best(&segments, 50), best(&segments, u64::MAX)], ["d 10..90", "d 10..90"]);
}

#[test]
fn a_rename_splits_a_range() {
    let segments = [Surveyed { renames: vec![(50, "e".to_owned())], ..timeline(1, "plan", &[10, 90]) }];
    assert_eq!([best(&segments, 49), best(&segments, 50)], ["d 10..49", "e 50..90"]);
}

#[test]
fn the_times_of_a_wrong_clock_are_not_chosen() {
    let ahead = [timeline(1, "plan", &[10, 20, MONTHS]), timeline(2, "plan", &[30, 40])];
    assert_eq!([best(&ahead, 25), best(&ahead, u64::MAX)], ["d 10..20", "d 30..40"]);
    let range = |from: u64, to: u64| format!("d {}..{}", MONTHS + from, MONTHS + to);
    let mut behind =
        [timeline(1, "plan", &[MONTHS, MONTHS + 20]), timeline(2, "plan", &[30, MONTHS + 30, MONTHS + 40])];
    assert_eq!([best(&behind, MONTHS + 10), best(&behind, u64::MAX)], [range(0, 20), range(30, 40)]);
    // The clock was slightly ahead before it was set back.
    behind[0].times.push(MONTHS + 50);
    behind[1].mark.behind = Some(MONTHS + 25);
    assert_eq!(best(&behind, u64::MAX), range(25, 40));
}

#[test]
fn a_marked_timeline_that_overlaps_another_schedule_is_no_further_step() {
    let mut segments = [timeline(1, "plan", &[10, MONTHS + 30]), timeline(2, "trial", &[MONTHS + 20])];
    segments[0].mark.behind = Some(MONTHS);
    assert_eq!(best(&segments, u64::MAX), format!("d {MONTHS}..{}", MONTHS + 30));
}
