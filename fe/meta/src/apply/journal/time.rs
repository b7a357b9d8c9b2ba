//! Follows the leader's clock, and gives changes and backups their times.

use crate::catalog::clock::{MAX_SKEW_MS, Redating, Step, Verdict};
use crate::catalog::corrections::Correction;
use crate::catalog::history::Journal;
use crate::catalog::job::BackupState;
use crate::feature_version::{COMPARISONS, RECOVERY_POINTS};
use crate::state::State;
use coffer_proto::ids::{DbId, JobId};

const WENT_BACK: &str = "the leader's clock went back by over 10 minutes";

/// Records a reading of the leader's clock.
pub(super) fn advance(state: &mut State, now_ms: u64) {
    let before_ms = state.history.clock.read_ms;
    if state.rules >= COMPARISONS {
        state.history.clock.note_lag(now_ms);
    }
    if state.rules >= RECOVERY_POINTS {
        let highest_ms = before_ms.max(state.history.clock.issued_ms);
        let verdict = state.history.clock.read(now_ms);
        if state.rules >= COMPARISONS && matches!(verdict, Verdict::Corrected(_) | Verdict::SetBack(_)) {
            state.history.corrections.note_step_back(highest_ms);
        }
        match verdict {
            Verdict::Valid => {}
            Verdict::Corrected(redating) => {
                let first_id = first_id_after_step(state);
                state.history.clock.ids_while_behind = first_id..first_id;
                redate_history(state, &redating, now_ms);
                redate_backups(state, &redating);
                if state.rules >= COMPARISONS {
                    state.history.clock.note_unmarked_times(&redating);
                }
                let clock = &state.history.clock;
                if !clock.is_partial {
                    let right_until_ms = Some(clock.read_ms.max(clock.issued_ms));
                    let highest_ms = state.history.corrections.highest_ms();
                    remember(state, Correction { corrected_ms: now_ms, ids: 0..first_id, right_until_ms, highest_ms });
                }
            }
            Verdict::SetBack(redating) => {
                let first_id = first_id_after_step(state);
                state.history.clock.ids_while_behind = first_id..first_id;
                redate_backups(state, &redating);
            }
            Verdict::Returned => {
                if state.history.clock.correction.is_some_and(|step| step.to_ms == now_ms) {
                    state.history.clock.ids_while_behind.end = first_id_after_step(state);
                    let ids = state.history.clock.ids_while_behind.clone();
                    remember(
                        state,
                        Correction { corrected_ms: now_ms, ids, right_until_ms: None, highest_ms: before_ms },
                    );
                }
                state.history.began_ms = now_ms;
            }
        }
    }
    if state.rules >= COMPARISONS {
        state.history.clock.note_large_step(before_ms, now_ms);
    }
    if state.history.began_ms == 0 || now_ms.saturating_add(MAX_SKEW_MS) < state.history.clock_ms {
        restart(state, now_ms, WENT_BACK);
    }
    state.history.clock_ms = state.history.clock_ms.max(now_ms);
}

/// The step takes an id itself. A global snapshot takes none, so those before and after it could otherwise have the same one.
fn first_id_after_step(state: &mut State) -> u64 {
    if state.rules >= COMPARISONS {
        state.take_id();
    }
    state.next_id
}

fn remember(state: &mut State, correction: Correction) {
    if state.rules >= COMPARISONS {
        state.history.corrections.add(correction);
    }
}

/// Records a step that the leader has seen. The command's stamp has already dealt with a step of over ten minutes, and with
/// any such step that came before the command was logged.
pub(in crate::apply) fn clock_stepped(state: &mut State, step: Step) {
    let read_ms = state.history.clock.read_ms;
    if step.from_ms.max(step.to_ms).max(read_ms) - step.from_ms.min(step.to_ms).min(read_ms) > MAX_SKEW_MS {
        return;
    }
    state.history.clock.note_step(step);
    if step.to_ms < step.from_ms {
        advance(state, step.from_ms);
        advance(state, step.to_ms);
        state.history.clock.count_step_back(step);
    }
}

/// Forgets all history before `now_ms`, and ends every timeline.
pub(in crate::apply) fn restart(state: &mut State, now_ms: u64, reason: &str) {
    (state.history.began_ms, state.history.clock_ms) = (now_ms, now_ms);
    for journal in state.history.journals.values_mut() {
        journal.archives.values_mut().for_each(|archive| archive.end_timeline(reason, now_ms));
        *journal =
            Journal { next: journal.next, archives: std::mem::take(&mut journal.archives), ..Journal::default() };
    }
}

/// The time of a database's next change or backup. It is later than all of that database's earlier ones.
pub(super) fn issue(state: &mut State, db: DbId) -> u64 {
    let history = &mut state.history;
    if state.rules < RECOVERY_POINTS || history.clock.is_unused() {
        return history.clock_ms;
    }
    let journal = history.journals.get_or_default(db);
    let newest_ms = journal.entries.values().next_back().map_or(0, |entry| entry.at_ms);
    journal.issued_ms = history.clock_ms.max(journal.issued_ms.max(newest_ms) + 1);
    history.clock.issued_ms = history.clock.issued_ms.max(journal.issued_ms);
    journal.issued_ms
}

/// Dates a new backup so that it holds exactly the changes up to its time. Returns the time of its anchor.
pub(super) fn date_backup(state: &mut State, id: JobId) -> u64 {
    let job = state.backups.get(&id).filter(|_| !state.history.clock.is_unused());
    let Some(db) = job.map(|job| job.db) else { return state.history.clock_ms };
    let at_ms = issue(state, db);
    state.backups.get_mut(&id).into_iter().for_each(|job| job.times.created = at_ms);
    at_ms
}

/// Keeps the history across a corrected jump. Timelines end, because their stored times cannot change.
fn redate_history(state: &mut State, redating: &Redating, now_ms: u64) {
    let history = &mut state.history;
    (history.began_ms, history.clock_ms) = (redating.apply(history.began_ms), history.clock.read_ms);
    for journal in history.journals.values_mut() {
        journal.archives.values_mut().for_each(|archive| archive.end_timeline(WENT_BACK, now_ms));
        journal.starts.values_mut().for_each(|start_ms| *start_ms = redating.apply(*start_ms));
        let mut newest_ms = 0;
        for position in Vec::from_iter(journal.entries.keys().copied()) {
            let Some(entry) = journal.entries.get_mut(&position) else { continue };
            let at_ms = redating.apply(entry.at_ms);
            if at_ms != entry.at_ms {
                (entry.at_ms, entry.ahead_ms) = (at_ms.max(newest_ms + 1), 0);
            }
            newest_ms = entry.at_ms;
        }
        journal.issued_ms = redating.apply(journal.issued_ms).max(newest_ms);
        history.clock.issued_ms = history.clock.issued_ms.max(journal.issued_ms);
    }
    state.bin.values_mut().for_each(|entry| entry.dropped_ms = redating.apply(entry.dropped_ms));
}

/// A backup with a future time would pass for the newest, and never become overdue.
fn redate_backups(state: &mut State, redating: &Redating) {
    state.backup_histories_mut().for_each(|history| history.redate(|at_ms| redating.apply(at_ms)));
    for job in state.backups.values_mut().filter(|job| job.state == BackupState::Finished) {
        job.times.finished = redating.apply(job.times.finished);
    }
    let targets = state.schedules.values_mut().flat_map(|schedule| schedule.targets.values_mut());
    for success in targets.filter_map(|target| target.success.as_mut()) {
        success.finished_ms = redating.apply(success.finished_ms);
    }
}
