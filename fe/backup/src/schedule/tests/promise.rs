//! An explicit `continuous_retention` on seeded histories.

use super::*;
use crate::schedule::retention::plan::{ArchivedRun, Bases, Window};

/// Hourly runs. `gaps` has the runs that continue no earlier one.
#[derive(Default)]
struct Site {
    stored: Vec<Listed>,
    gaps: BTreeSet<u64>,
    after_damage: Option<u64>,
    /// The files in each closed segment.
    items: Vec<u64>,
}

impl Site {
    /// Takes a snapshot and applies retention. Returns the runs whose snapshots remain.
    fn run(&mut self, state: &State, run: u64, policy: &[(Period, u64)], retention_hours: u64) -> BTreeSet<u64> {
        self.stored.push(snapshot(run, run * HOUR));
        let archived = |at: u64| ArchivedRun {
            items: self.items.get(at as usize).copied().unwrap_or(0),
            snapshot: SnapshotId::new(&at.to_string(), &timestamp_text(at * HOUR)).unwrap(),
            previous: (at as usize).checked_sub(1).filter(|_| !self.gaps.contains(&at)),
            follows_damage: self.after_damage == Some(at),
            age_ms: (run - at) * HOUR,
        };
        let series = retention::series(state, record(state), self.stored.clone());
        let mut plan = plan(&series["d0"], run, policy, &Tally::default(), 0);
        let window = Window { retention_ms: retention_hours * HOUR, with_jumps_ms: retention_hours * HOUR };
        plan.keep_for_archive(&Vec::from_iter((0..=run).map(archived)), window, &mut Bases::default());
        self.stored.retain(|one| plan.expiring().all(|gone| gone.id.label() != one.entry.label));
        self.stored.iter().map(|one| one.entry.label.parse().unwrap()).collect()
    }
}

fn owner_of(runs: u64) -> State {
    let mut state = cluster(1);
    adopt(&mut state, (0..runs).map(|run| (run.to_string(), run)).collect());
    state
}

#[test]
fn every_promised_change_has_a_recent_base_and_few_snapshots_stay_for_that() {
    let state = owner_of(100);
    for seed in seeds(20) {
        let (mut rng, mut site) = (seed, Site::default());
        let (hours, keep_last) = (1 + random(&mut rng, 30), 1 + random(&mut rng, 3));
        for run in 0..100 {
            site.gaps.extend((seed % 2 == 1 && random(&mut rng, 15) == 0).then_some(run));
            let (left, first) = (site.run(&state, run, &[(Period::Run, keep_last)], hours), run.saturating_sub(hours));
            for promised in first..=run {
                let base = left.range(..=promised).next_back();
                assert!(
                    base.is_some() && base >= site.gaps.range(..=promised).next_back(),
                    "seed {seed}, run {run}: {left:?}"
                );
            }
            let allowed = keep_last as usize + 2 + site.gaps.range(first..).count();
            assert!(
                left.len() <= allowed && left.iter().all(|kept| run - kept < 2 * hours + keep_last),
                "seed {seed}, run {run}: {left:?}"
            );
        }
    }
}

#[test]
fn the_recommended_copy_keeps_one_more_snapshot_and_only_for_its_first_eight_days() {
    let (state, mut site) = (owner_of(240), Site::default());
    for run in 0..240 {
        let daily = (0..=run).filter(|at| at % 24 == 23 || *at == run);
        let expected = BTreeSet::from_iter(daily.chain((run < 23 + 168).then_some(0)));
        assert_eq!(site.run(&state, run, &[(Period::Day, 30)], 168), expected, "run {run}");
    }
}

#[test]
fn the_base_before_damage_stays_while_promised_changes_have_no_other() {
    let (state, mut site) = (owner_of(21), Site::default());
    for run in 0..=20 {
        site.after_damage = (run > 14).then_some(2);
        assert_eq!(site.run(&state, run, &[(Period::Run, 1)], 10).contains(&0), run < 20, "run {run}");
    }
}

#[test]
fn no_promised_change_is_further_from_its_base_than_a_restore_can_replay() {
    let state = owner_of(100);
    for seed in seeds(20) {
        let (mut rng, mut site) = (seed, Site::default());
        for run in 0..100 {
            let left = site.run(&state, run, &[(Period::Run, 1)], 40);
            for promised in run.saturating_sub(40)..run {
                let base = *left.range(..=promised).next_back().unwrap();
                assert!(
                    site.items[base as usize..=promised as usize].iter().sum::<u64>() <= 2_000_000,
                    "seed {seed}: {left:?}"
                );
            }
            assert!(left.len() <= 10, "seed {seed}: {left:?}");
            site.items.push(random(&mut rng, 400_000));
        }
    }
}
