//! Logs who changed a schedule or a repository, and decides whether the change weakens protection.

use super::backup_log;
use crate::catalog::backup_log::{Entry, kind};
use crate::catalog::cluster::Repository;
use crate::catalog::copy::{COPY_PREFIX, COPY_TO};
use crate::catalog::drill::DRILL_EVERY;
use crate::catalog::schedule::{
    CONTINUOUS, CONTINUOUS_RETENTION, DEFAULT_CONTINUOUS_RETENTION, KEEP_AFTER_LOSS, Schedule, ScheduleSpec, Timing,
    VERIFY_EVERY,
};
use crate::command::{Command, LedgerChange, ScheduleChange};
use crate::duration::{duration_ms, interval_s};
use crate::feature_version::CLAIMS;
use crate::feature_version::LOSSES;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

type Properties = BTreeMap<String, String>;

const LOCK_RETENTION: &str = "object_lock.retention";
const LOCK_MODE: &str = "object_lock.mode";
const IN_GLOBAL_SNAPSHOTS: &str = "encryption.in_global_snapshots";

/// What a command may change, as it was before.
pub(super) enum Before {
    Schedule(String, Option<Box<Schedule>>),
    Repository(Box<Repository>),
}

impl Before {
    /// `None` for a command that changes no policy.
    pub(super) fn of(state: &State, command: &Command) -> Option<Before> {
        use ScheduleChange::{Alter, Create, Drop, Ledger, Pause, Resume};
        match command {
            _ if state.rules < LOSSES => None,
            Command::Schedule {
                id,
                change: Create(_) | Alter { .. } | Pause | Resume | Drop | Ledger(LedgerChange::Adopt(_)),
                ..
            } => Some(Before::Schedule(id.clone(), state.schedules.get(id).cloned().map(Box::new))),
            Command::AlterRepository(change) => {
                state.repositories.get(&change.repository).cloned().map(Box::new).map(Before::Repository)
            }
            _ => None,
        }
    }

    /// Call after `command` has succeeded.
    pub(super) fn log(self, state: &mut State, command: &Command, user: &str, at_ms: u64) {
        let (repositories, entry) = match self {
            Before::Schedule(id, old) => {
                let (old, new) = (old.as_deref(), state.schedules.get(&id));
                let Some(spec) = new.or(old).map(|schedule| &schedule.spec) else { return };
                let specs = || old.into_iter().chain(new).map(|schedule| &schedule.spec);
                let copies = specs().filter_map(|spec| Some(state.find_repository(spec.properties.get(COPY_TO)?)?.id));
                let entry = Entry {
                    database: spec.database.clone().unwrap_or_default(),
                    schedule: spec.name.clone(),
                    detail: describe_schedule(state, command, old, new),
                    weakens: old.is_some_and(|old| {
                        new.is_none_or(|new| {
                            new.paused && !old.paused
                                || weakens_schedule(&old.spec, &new.spec)
                                || state.rules >= CLAIMS && promises_less(&old.spec, &new.spec)
                        })
                    }),
                    ..Entry::new(kind::POLICY, name_of(state, spec))
                };
                (specs().map(|spec| spec.repository).chain(copies).collect(), entry)
            }
            Before::Repository(old) => {
                let Some(new) = state.repositories.get(&old.id) else { return };
                // Any other property may be a secret.
                let may_show = |key: &str| [LOCK_RETENTION, LOCK_MODE, IN_GLOBAL_SNAPSHOTS].contains(&key);
                let detail = differences(&old.properties, &new.properties, may_show).join(", ");
                let weakens = weakens_repository(&old.properties, &new.properties);
                (vec![old.id], Entry { detail, weakens, ..Entry::new(kind::POLICY, &old.name) })
            }
        };
        if !entry.detail.is_empty() {
            backup_log::append(state, repositories, Entry { at_ms, user: user.to_owned(), ..entry });
        }
    }
}

fn name_of<'a>(state: &'a State, spec: &ScheduleSpec) -> &'a str {
    state.repositories.get(&spec.repository).map_or("", |repository| &repository.name)
}

/// Empty if nothing has changed.
fn describe_schedule(state: &State, command: &Command, old: Option<&Schedule>, new: Option<&Schedule>) -> String {
    let timing = |spec: &ScheduleSpec| match &spec.timing {
        Timing::Cron(text) => format!("CRON '{text}'"),
        Timing::Every { count, unit } => format!("EVERY {count} {unit}"),
    };
    let settings = |schedule: &Schedule| {
        let own = [("timing", timing(&schedule.spec)), ("repository", name_of(state, &schedule.spec).to_owned())];
        let paused = schedule.paused.then(|| ("paused", true.to_string()));
        let all = own.into_iter().chain(paused).map(|(key, value)| (key.to_owned(), value));
        all.chain(schedule.spec.properties.clone()).collect::<Properties>()
    };
    match (command, old.map(settings), new.map(settings)) {
        (Command::Schedule { change: ScheduleChange::Ledger(LedgerChange::Adopt(adopted)), .. }, ..) => {
            format!("Adopted {} snapshot(s)", adopted.len())
        }
        (_, Some(old), Some(new)) => differences(&old, &new, |_| true).join(", "),
        (_, None, Some(new)) => {
            format!(
                "Created with {}",
                Vec::from_iter(new.iter().map(|(key, value)| format!("{key} = {value}"))).join(", ")
            )
        }
        (.., None) => "Dropped the schedule".to_owned(),
    }
}

fn differences(old: &Properties, new: &Properties, may_show: impl Fn(&str) -> bool) -> Vec<String> {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect();
    let value = |properties: &Properties, key: &String| properties.get(key).map_or("none", String::as_str).to_owned();
    let describe = |key: &String| match may_show(key) {
        true => format!("{key} from {} to {}", value(old, key), value(new, key)),
        false => format!("{key} changed"),
    };
    keys.into_iter().map(describe).collect()
}

/// Whether `new` keeps less than `old`, or runs, copies or checks less often. A new CRON text may do so.
fn weakens_schedule(old: &ScheduleSpec, new: &ScheduleSpec) -> bool {
    let ms = |spec: &ScheduleSpec, key: &str| spec.properties.get(key).and_then(|value| duration_ms(value).ok());
    let is_rarer = |key: &str| ms(old, key).is_some_and(|before| ms(new, key).is_none_or(|now| now > before));
    let archive_ms = |spec| ms(spec, CONTINUOUS_RETENTION).or_else(|| duration_ms(DEFAULT_CONTINUOUS_RETENTION).ok());
    let interval_s = |spec: &ScheduleSpec| match &spec.timing {
        Timing::Every { count, unit } => interval_s(*count, unit).ok(),
        Timing::Cron(_) => None,
    };
    let copy = old.properties.get(COPY_TO);
    keeps_less(&old.properties, &new.properties, "")
        || copy.is_some()
            && (new.properties.get(COPY_TO) != copy || keeps_less(&old.properties, &new.properties, COPY_PREFIX))
        || new.keep_after_loss_ms() < old.keep_after_loss_ms()
        || old.is_continuous() && archive_ms(new) < archive_ms(old)
        || [CONTINUOUS, VERIFY_EVERY, DRILL_EVERY].into_iter().any(is_rarer)
        || interval_s(old).zip(interval_s(new)).map_or(old.timing != new.timing, |(before, now)| now > before)
}

/// Whether an explicit `continuous_retention` is shortened or removed. It also covers an archive that has ended.
fn promises_less(old: &ScheduleSpec, new: &ScheduleSpec) -> bool {
    let promise_ms = |spec: &ScheduleSpec| duration_ms(spec.properties.get(CONTINUOUS_RETENTION)?).ok();
    promise_ms(new) < promise_ms(old)
}

/// Compares the `keep_` rules with this prefix. Without any, all snapshots stay.
fn keeps_less(old: &Properties, new: &Properties, prefix: &str) -> bool {
    let rules = |properties: &Properties| {
        let is_rule = |key: &str| {
            key.strip_prefix(prefix).is_some_and(|rule| rule.starts_with("keep_")) && key != KEEP_AFTER_LOSS
        };
        let counts =
            properties.iter().filter(|(key, _)| is_rule(key)).map(|(key, count)| (key.clone(), count.parse().ok()));
        counts.collect::<BTreeMap<String, Option<u64>>>()
    };
    let (old, new) = (rules(old), rules(new));
    !new.is_empty() && (old.is_empty() || old.iter().any(|(rule, count)| new.get(rule).copied().flatten() < *count))
}

fn weakens_repository(old: &Properties, new: &Properties) -> bool {
    let lock_s = |properties: &Properties| {
        let period = properties.get(LOCK_RETENTION)?.trim();
        let (count, unit) = period.split_at_checked(period.len().checked_sub(1)?)?;
        Some(count.parse::<u64>().ok()?.saturating_mul(interval_s(1, unit).ok()?))
    };
    let is = |properties: &Properties, key: &str, value: &str| {
        properties.get(key).is_some_and(|found| found.trim().eq_ignore_ascii_case(value))
    };
    let has_ended = |key, value| is(old, key, value) && !is(new, key, value);
    lock_s(new) < lock_s(old) || has_ended(LOCK_MODE, "compliance") || has_ended(IN_GLOBAL_SNAPSHOTS, "false")
}
