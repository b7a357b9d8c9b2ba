//! The progress display and the `status.json` of a copy or cutover of several databases.

use super::command::Command;
use super::report;
use crate::screen;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Shows nothing for a single database, whose steps print their own progress.
pub(super) struct Board<'a> {
    dir: Option<&'a Path>,
    states: Mutex<BTreeMap<String, &'static str>>,
}

impl<'a> Board<'a> {
    pub(super) fn new(command: &Command<'a>) -> Board<'a> {
        Board { dir: command.args.has_many().then_some(command.dir), states: Mutex::default() }
    }

    fn states(&self) -> MutexGuard<'_, BTreeMap<String, &'static str>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, database: &str, state: &'static str) {
        self.states().insert(database.to_owned(), state);
    }

    pub(super) async fn show_during<T>(&self, work: impl Future<Output = T>) -> T {
        let (mut work, mut last_line) = (std::pin::pin!(work), String::new());
        loop {
            let ended = tokio::time::timeout(REFRESH_INTERVAL, &mut work).await;
            self.show(if ended.is_ok() { "ended" } else { "running" }, &mut last_line);
            if let Ok(output) = ended {
                return output;
            }
        }
    }

    fn show(&self, state: &str, last_line: &mut String) {
        let Some(dir) = self.dir else { return };
        let states = self.states().clone();
        let databases: Value = states.iter().map(|(name, state)| (name.clone(), json!({"state": state}))).collect();
        report::save_status(
            dir,
            &json!({"time": format!("{:.0}", report::now()), "state": state, "databases": databases}),
        );
        let line = tally(states.into_values());
        if line != *last_line {
            screen::stderr_line(&line);
            *last_line = line;
        }
    }
}

/// For example `12 databases: 3 copying, 9 waiting`.
pub(super) fn tally<'a>(states: impl Iterator<Item = &'a str>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    states.for_each(|state| *counts.entry(state).or_default() += 1);
    let parts = Vec::from_iter(counts.iter().map(|(state, count)| format!("{count} {}", state.replace('_', " "))));
    format!("{} database(s): {}", counts.values().sum::<usize>(), parts.join(", "))
}
