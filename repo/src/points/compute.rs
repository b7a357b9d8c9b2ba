//! Turns one database's snapshots and segments into its recovery points. Pure.

use super::bases::{self, Base};
use super::clock::{self, Dated, Dating};
use super::model::{DamageAfter, Leg, Mark, RecoveryPoint, Surveyed};
use crate::archive::Ending;
use crate::format::kind::Kind;
use crate::format::layout::SnapshotId;
use crate::view::list::Listed;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The point of a complete, readable snapshot, unless it is native or has only the definitions of tables.
pub(super) fn instant(listed: &Listed) -> Option<RecoveryPoint> {
    let summary = listed.summary.as_ref().filter(|summary| matches!(summary.kind(), Kind::Tables | Kind::Global))?;
    Some(RecoveryPoint {
        database: summary.database.clone(),
        cluster_id: summary.cluster_id.clone(),
        database_id: summary.database_id,
        start_ms: summary.backup_time_ms,
        end_ms: summary.backup_time_ms,
        snapshot: summary.id.clone(),
        schedule: summary.schedule.clone(),
        held: listed.held,
        partial: summary.partial,
        lost: summary.lost_partitions(),
        damage: listed.health.damage().map(str::to_owned),
        misdated: false,
        corrected_ms: None,
        ending: None,
        log_id: summary.log_id(),
        legs: Vec::new(),
    })
}

/// All points, by start. `segments` are in the order of the log.
pub(super) fn points(mut instants: Vec<RecoveryPoint>, segments: &[Surveyed]) -> Vec<RecoveryPoint> {
    let trusted = date_segments(segments).trusted;
    date_snapshots(&mut instants, segments, &trusted);
    let mut all = ranges(&instants, segments, &trusted);
    all.append(&mut instants);
    all.sort_by_key(|point| (point.start_ms, point.is_range(), point.end_ms));
    all
}

pub(super) fn date_segments(segments: &[Surveyed]) -> Dating {
    let links = bases::predecessors(segments.iter().map(|one| &one.segment));
    let mut items = Vec::from_iter(segments.iter().enumerate().map(|(at, one)| Dated {
        times: &one.times,
        mark: one.mark,
        schedule: &one.segment.head.schedule_id,
        may_step: links[at].is_none(),
        timeline_end: if one.is_open { usize::MAX } else { at },
    }));
    for (at, before) in links.into_iter().enumerate().rev() {
        if let Some(before) = before {
            items[before].timeline_end = items[before].timeline_end.max(items[at].timeline_end);
        }
    }
    let mut dating = clock::judge(&items);
    dating.steps.extend(segments.iter().flat_map(|one| [one.mark.ahead, one.mark.behind]).flatten());
    dating
}

/// A snapshot is dated like its segment, or else by comparing it with the other runs of its schedule.
fn date_snapshots(instants: &mut [RecoveryPoint], segments: &[Surveyed], trusted: &[RangeInclusive<u64>]) {
    let heads = segments.iter().map(|one| &one.segment.head).zip(trusted);
    let by_segment: BTreeMap<_, _> =
        heads.map(|(head, window)| (&head.snapshot, window.contains(&head.start_ms))).collect();
    instants.sort_by_cached_key(|one| one.schedule.clone().map(|tag| (tag.id, tag.sequence)));
    let same_schedule = |left: &RecoveryPoint, right: &RecoveryPoint| {
        left.schedule.as_ref().zip(right.schedule.as_ref()).is_some_and(|(left, right)| left.id == right.id)
    };
    for runs in instants.chunk_by_mut(same_schedule) {
        let times: Vec<u64> = runs.iter().map(|run| run.start_ms).collect();
        let dated = |at: usize| {
            let may_step = at > 0 && times[at] < times[at - 1];
            let mark = Mark { ahead: runs[at].corrected_ms.and(Some(0)), ..Mark::default() };
            Dated { times: &times[at..=at], mark, schedule: "", may_step, timeline_end: at }
        };
        let trusted = clock::judge(&Vec::from_iter((0..times.len()).map(dated))).trusted;
        for (run, window) in runs.iter_mut().zip(trusted) {
            run.misdated = run.corrected_ms.is_some()
                || !by_segment.get(&run.snapshot).copied().unwrap_or(window.contains(&run.start_ms));
        }
    }
}

fn ranges(instants: &[RecoveryPoint], segments: &[Surveyed], trusted: &[RangeInclusive<u64>]) -> Vec<RecoveryPoint> {
    let snapshots: BTreeMap<&SnapshotId, _> = instants.iter().map(|one| (&one.snapshot, one)).collect();
    let state = |one: &Surveyed| match snapshots.get(&one.segment.head.snapshot) {
        None => Base::Absent,
        Some(snapshot) if snapshot.damage.is_some() => Base::Doubtful,
        Some(_) => Base::Intact,
    };
    let mut links = bases::predecessors(segments.iter().map(|one| &one.segment));
    let mut continued_at = BTreeMap::new();
    for (link, one) in links.iter_mut().zip(segments) {
        *link = link.filter(|before| segments[*before].unreadable.is_none());
        continued_at.extend(link.map(|before| (before, one.segment.head.start_ms)));
    }
    let bases = bases::nearest(&links, &Vec::from_iter(segments.iter().map(state)));

    let mut found: Vec<RecoveryPoint> = Vec::new();
    // By the index of a segment: `tails` has the range that reaches the segment's last record, and `damages` the known
    // damage on the way from the segment's snapshot to that record.
    let (mut tails, mut damages) = (BTreeMap::new(), BTreeMap::<usize, String>::new());
    let mut items = vec![0u64; segments.len()];
    for (at, one) in segments.iter().enumerate() {
        let Some(base) = bases[at].map(|base| &segments[base].segment.head) else { continue };
        let snapshot = snapshots[&base.snapshot];
        let (inherited, earlier) = match links[at].filter(|_| bases[at] != Some(at)) {
            Some(before) => (damages.get(&before).cloned(), items[before]),
            None => (snapshot.damage.clone(), 0),
        };
        items[at] = earlier.saturating_add(one.load.items);
        let obstacle = one.first_obstacle(earlier);
        let damage_at = |ms: u64| {
            inherited.clone().or_else(|| Some(obstacle.clone().filter(|own| ms > own.intact_until_ms)?.problem))
        };
        damages.extend(damage_at(u64::MAX).map(|damage| (at, damage)));
        let mut tail: Option<usize> = links[at].and_then(|before| tails.remove(&before));
        for period in periods(one, obstacle.as_ref(), continued_at.get(&at).copied(), &trusted[at]) {
            let (start_ms, end_ms) = period.into_inner();
            let piece = RecoveryPoint {
                database: one.name_at(start_ms).to_owned(),
                start_ms,
                end_ms,
                damage: damage_at(start_ms),
                misdated: !trusted[at].contains(&start_ms),
                corrected_ms: one
                    .mark
                    .behind
                    .filter(|ms| start_ms < *ms)
                    .or(one.mark.ahead)
                    .filter(|_| !trusted[at].contains(&start_ms)),
                ending: Some(one.unreadable.clone().map_or(Ending::LastRecord, Ending::Damage)),
                legs: vec![Leg { start_ms, segment: one.segment.head.id, base: base.id }],
                ..snapshot.clone()
            };
            tail = Some(append(&mut found, tail, piece));
        }
        tails.extend(tail.map(|tail| (at, tail)));
    }
    for range in found.iter_mut().filter(|range| range.ending == Some(Ending::LastRecord) && !range.misdated) {
        let starts =
            segments.iter().zip(trusted).map(|(one, window)| (one.segment.head.start_ms.max(*window.start()), window));
        let next = starts.filter(|(ms, window)| *ms > range.end_ms && window.contains(ms)).map(|(ms, _)| ms).min();
        range.ending = Some(next.map_or(Ending::LastRecord, Ending::Gap));
    }
    found
}

/// Splits a segment wherever the name, the damage or the dating changes. The times that a clock jumped over are left out.
fn periods(
    one: &Surveyed,
    obstacle: Option<&DamageAfter>,
    continued_ms: Option<u64>,
    trusted: &RangeInclusive<u64>,
) -> Vec<RangeInclusive<u64>> {
    let (first_ms, last_ms) = (one.segment.head.start_ms, one.last_change_ms().max(continued_ms.unwrap_or(0)));
    let after_trusted = trusted.end().saturating_add(1);
    let mut cuts = BTreeSet::from([first_ms, *trusted.start(), after_trusted]);
    cuts.extend(one.renames.iter().map(|(ms, _)| *ms).chain(obstacle.map(|own| own.intact_until_ms.saturating_add(1))));
    let starts = cuts.range(first_ms..=last_ms.max(first_ms)).copied();
    let ends = starts.clone().skip(1).map(|next| next - 1).chain([last_ms]);
    let without_jump = |(mut start_ms, mut end_ms): (u64, u64)| {
        let mut known = one.times.iter().copied().filter(move |ms| (start_ms..=end_ms).contains(ms));
        if start_ms == after_trusted {
            start_ms = known.next()?;
        } else if end_ms.saturating_add(1) == *trusted.start() {
            end_ms = known.next_back()?;
        }
        Some(start_ms..=end_ms)
    };
    starts.zip(ends).filter_map(without_jump).collect()
}

/// Adds `piece` to the range at `tail` if they are alike, or else as a new range. Returns the index of its range.
fn append(ranges: &mut Vec<RecoveryPoint>, tail: Option<usize>, piece: RecoveryPoint) -> usize {
    if let Some(at) = tail {
        let range = &mut ranges[at];
        if (&range.database, &range.damage, range.misdated) == (&piece.database, &piece.damage, piece.misdated) {
            (range.end_ms, range.ending) = (piece.end_ms, piece.ending);
            range.legs.extend(piece.legs);
            return at;
        }
        range.ending = Some(match &piece.damage {
            _ if range.misdated != piece.misdated => Ending::LastRecord,
            Some(damage) if range.damage.is_none() => Ending::Damage(damage.clone()),
            _ => Ending::Exact,
        });
    }
    ranges.push(piece);
    ranges.len() - 1
}
