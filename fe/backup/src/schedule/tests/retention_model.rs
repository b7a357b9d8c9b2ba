//! Retention on seeded histories, against a model that knows the true times and every run's rows.

use super::*;
use crate::backup::loss::{self, Compared};
use coffer_fe_meta::command::UndoChange;
use coffer_repo::{Run, Tally};

const KEEP_LAST: usize = 2;
const KEEP_DAILY: usize = 4;

/// What really happened in one run.
#[derive(Clone, Copy)]
struct Truth {
    at_ms: u64,
    /// `None` for a dropped table.
    rows: [Option<u64>; 3],
    held: bool,
}

/// The runs that the manual promises to keep, with a right clock.
fn promised(runs: &[Truth], keep_ms: u64) -> BTreeSet<usize> {
    let (all, now_ms) = (|| (0..runs.len()).rev(), runs[runs.len() - 1].at_ms);
    let mut kept: BTreeSet<usize> = all().take(KEEP_LAST).chain(all().filter(|at| runs[*at].held)).collect();
    let ends_day = |at: &usize| runs.get(at + 1).is_none_or(|next| next.at_ms / DAY != runs[*at].at_ms / DAY);
    kept.extend(all().filter(ends_day).take(KEEP_DAILY));
    kept.extend(all().find(|at| runs[*at].rows.iter().any(|rows| *rows > Some(0))));
    for table in 0..3 {
        let (mut point, mut until_ms) = (None, 0);
        for (at, pair) in runs.windows(2).enumerate() {
            let [before, after] = [0, 1].map(|run| pair[run].rows[table].unwrap_or(0));
            if before.saturating_sub(after) > after && pair[1].at_ms >= until_ms {
                (point, until_ms) = (Some(at), pair[1].at_ms + keep_ms);
            }
        }
        kept.extend(point.filter(|_| now_ms < until_ms));
    }
    kept
}

struct Site {
    state: State,
    runs: Vec<Truth>,
    listed: Vec<Listed>,
    tally: Tally,
    clock_ms: u64,
    keep_ms: u64,
}

impl Site {
    fn new(keep_ms: u64) -> Site {
        Site { state: cluster(1), runs: Vec::new(), listed: Vec::new(), tally: Tally::default(), clock_ms: 0, keep_ms }
    }

    fn log_time(&mut self, now_ms: u64) {
        let command = Box::new(Command::Undo(UndoChange::Expire));
        apply(&mut self.state, &Command::Stamped { now_ms, author: Default::default(), command });
    }

    /// Takes a snapshot under a clock that is `ahead_ms` fast, and applies retention. Returns the runs that remain.
    fn run(&mut self, truth: Truth, ahead_ms: u64) -> BTreeSet<usize> {
        let (sequence, now_ms) = (self.runs.len() as u64, truth.at_ms + ahead_ms);
        self.log_time(truth.at_ms);
        self.log_time(now_ms);
        let losses = &mut self.tally.losses;
        *losses = loss::aged(losses.clone(), self.clock_ms, now_ms, self.state.history.clock(), self.keep_ms);
        if let Some(previous) = self.runs.last() {
            let compared = |at: usize| {
                let now = truth.rows[at].map(|rows| (at.to_string(), rows));
                Some(Compared { table: at.to_string(), rows: previous.rows[at]?, now })
            };
            let mut before = Run::default();
            before.sequence = sequence - 1;
            loss::add(losses, &before, &Vec::from_iter((0..3).filter_map(compared)));
        }
        let mut taken = Listed { held: truth.held, ..snapshot(sequence, now_ms) };
        taken.summary.as_mut().unwrap().new_bytes = truth.rows.iter().flatten().sum();
        self.listed.push(taken);
        self.runs.push(truth);
        self.clock_ms = now_ms;
        adopt(&mut self.state, vec![(sequence.to_string(), sequence)]);
        self.retain()
    }

    fn retain(&mut self) -> BTreeSet<usize> {
        let sequence = self.runs.len() as u64 - 1;
        let series = retention::series(&self.state, record(&self.state), self.listed.clone()).remove("d0").unwrap();
        let policy = [(Period::Run, KEEP_LAST as u64), (Period::Day, KEEP_DAILY as u64)];
        let plan = plan(&series, sequence, &policy, &self.tally, self.keep_ms);
        self.listed.retain(|one| plan.expiring().all(|gone| gone.id.label() != one.entry.label));
        self.listed.iter().map(|one| one.entry.label.parse().unwrap()).collect()
    }
}

#[test]
fn retention_deletes_nothing_that_its_policy_keeps_and_in_the_end_everything_else() {
    for seed in seeds(40) {
        let (mut rng, has_jumps) = (seed, seed % 2 == 1);
        // A jump lengthens a loss's period, which shifts later ones. So those histories fit into one period.
        let mut site = Site::new(if has_jumps { 40 * DAY } else { seed % 3 * 3 * DAY });
        let (mut truth, mut ahead_ms) = (Truth { at_ms: 1_000 * DAY, rows: [Some(8); 3], held: false }, 0);
        for step in 0..40 {
            truth.at_ms += (1 + random(&mut rng, 20)) * HOUR;
            truth.held = random(&mut rng, 25) == 0;
            let rows = &mut truth.rows[random(&mut rng, 3) as usize];
            *rows = [None, Some(0), rows.map(|rows| rows / 2), Some(9), Some(20)][random(&mut rng, 5) as usize];
            let jumps = has_jumps && ahead_ms == 0 && random(&mut rng, 6) == 0;
            ahead_ms = if jumps { (60 + random(&mut rng, 400)) * DAY } else { 0 };
            let (left, promised) = (site.run(truth, ahead_ms), promised(&site.runs, site.keep_ms));
            let is_right = if has_jumps { left.is_superset(&promised) } else { left == promised };
            assert!(is_right, "seed {seed}, step {step}: {left:?} instead of {promised:?}");
        }
        let mut left = BTreeSet::new();
        for week in 1..=8 {
            left = site.run(Truth { at_ms: truth.at_ms + week * 7 * DAY, ..truth }, 0);
        }
        assert_eq!(left, promised(&site.runs, site.keep_ms), "seed {seed}");
    }
}

#[test]
fn an_older_snapshot_stands_in_for_a_damaged_missing_or_possibly_empty_one() {
    let (mut state, mut listed) = (cluster(1), Vec::from([0, 1, 2, 4, 5, 6, 7].map(|run| snapshot(run, DAY))));
    adopt(&mut state, (0..8).map(|run| (run.to_string(), run)).collect());
    listed[2].health.data_damage = Some("a pack is damaged".to_owned());
    let mut series = retention::series(&state, record(&state), listed).remove("d0").unwrap();
    let (mut tally, mut before) = (Tally::default(), Run::default());
    before.sequence = 3;
    loss::add(&mut tally.losses, &before, &[Compared { table: "t".to_owned(), rows: 1, now: None }]);
    (series[1].has_rows, series[2].has_rows, series[3].has_rows) = (None, Some(true), Some(true));
    let plan = plan(&series, 7, &[(Period::Run, 1)], &tally, DAY);
    assert!(plan.expiring().map(|one| one.id.label()).eq(["0", "4"]), "{plan:?}");
}

#[test]
fn the_runs_that_a_jump_and_its_correction_start_displace_nothing() {
    let mut site = Site::new(0);
    let mut run = |hour, ahead_ms| {
        site.run(Truth { at_ms: 1_000 * DAY + hour * HOUR, rows: [Some(8); 3], held: false }, ahead_ms)
    };
    let [.., left] = [run(1, 0), run(2, 0), run(3, 90 * DAY), run(4, 0)];
    assert!(left.contains(&0) && left.contains(&1), "{left:?}");
}

#[test]
fn a_pass_between_a_correction_and_the_next_run_displaces_nothing() {
    let (mut site, at_ms) = (Site::new(0), |hour| 1_000 * DAY + hour * HOUR);
    for (hour, ahead_ms) in [(1, 0), (2, 0), (3, 90 * DAY)] {
        site.run(Truth { at_ms: at_ms(hour), rows: [Some(8); 3], held: false }, ahead_ms);
    }
    for hour in [4, 100] {
        site.log_time(at_ms(hour));
        assert_eq!(site.retain(), [0, 1, 2].into());
    }
}

#[test]
fn a_clock_that_is_set_back_does_not_hide_an_earlier_jump() {
    let (mut site, at_ms) = (Site::new(0), |hour| 1_000 * DAY + hour * HOUR);
    for (hour, ahead_ms) in [(1, 0), (2, 0), (3, 90 * DAY), (4, 0)] {
        site.run(Truth { at_ms: at_ms(hour), rows: [Some(8); 3], held: false }, ahead_ms);
    }
    site.log_time(at_ms(5) - 90 * DAY);
    assert_eq!(site.retain(), [0, 1, 2, 3].into());
}

#[test]
fn a_wrong_clock_that_leads_twice_displaces_nothing() {
    let mut site = Site::new(0);
    let mut run = |hour, ahead_ms| {
        site.run(Truth { at_ms: 1_000 * DAY + hour * HOUR, rows: [Some(8); 3], held: false }, ahead_ms)
    };
    let [.., left] = [run(1, 0), run(2, 0), run(3, 90 * DAY), run(4, 90 * DAY)];
    assert!(left.contains(&0) && left.contains(&1), "{left:?}");
}
