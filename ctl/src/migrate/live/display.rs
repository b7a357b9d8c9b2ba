//! Prints the status lines of `--follow`, and keeps the latest status in a file for monitoring.

use super::marks::Obstacle;
use super::pass::Pass;
use super::recovery_point::RecoveryPoint;
use super::verify::Round;
use crate::cli::Output;
use crate::migrate::board::tally;
use crate::migrate::command::Command;
use crate::migrate::database::Properties;
use crate::migrate::report;
use crate::screen;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How often the status of several databases is shown, unless `--interval` is shorter.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(super) enum Event {
    Passed {
        pass: Pass,
        /// `None` if the comparison has failed.
        verified: Option<Round>,
    },
    #[default]
    Copying,
    /// Waiting for a cutover to finish.
    Waiting,
    Failed {
        error: String,
    },
}

impl Event {
    /// How much attention it needs, and its `state` in JSON.
    fn rank(&self) -> (u8, &'static str) {
        match self {
            Event::Passed { .. } => (0, "passed"),
            Event::Copying => (1, "copying"),
            Event::Waiting => (2, "waiting"),
            Event::Failed { .. } => (3, "failed"),
        }
    }

    fn problems(&self) -> &[String] {
        match self {
            Event::Passed { pass, .. } => &pass.warnings,
            Event::Failed { error } => std::slice::from_ref(error),
            Event::Copying | Event::Waiting => &[],
        }
    }
}

#[derive(Default)]
struct Followed {
    /// The target's properties, as last read successfully.
    standby: Properties,
    passes: u64,
    event: Event,
}

impl Followed {
    fn point(&self) -> Option<RecoveryPoint> {
        RecoveryPoint::of(&self.standby, report::now())
    }

    fn json(&self) -> Value {
        let mut status = json!(self.event);
        (status["passes"], status["recovery_point"]) = (json!(self.passes), json!(self.point()));
        status
    }

    fn text(&self) -> String {
        let lag = self.point().map_or("no pass has finished".to_owned(), |point| lag(&point));
        match &self.event {
            Event::Passed { pass, verified } => {
                let pending = verified.as_ref().map(|round| round.pending).filter(|pending| *pending > 0);
                let pending =
                    pending.map(|count| format!("; {count} partition(s) not compared yet")).unwrap_or_default();
                let warnings: String = pass.warnings.iter().map(|warning| format!("; warning: {warning}")).collect();
                format!("{lag}; pass {}: {pass}{pending}{warnings}", self.passes)
            }
            Event::Copying => format!("{lag}; a pass is running"),
            Event::Waiting => format!("{lag}; waiting for a cutover. If it was killed, run --cutover again"),
            Event::Failed { error } => format!("{lag}; the pass failed and will be retried: {error}"),
        }
    }
}

fn lag(point: &RecoveryPoint) -> String {
    format!("lag {} s (recovery point {})", point.lag_seconds, point.time)
}

pub(super) struct Display<'a> {
    command: &'a Command<'a>,
    databases: Mutex<BTreeMap<String, Followed>>,
}

impl<'a> Display<'a> {
    pub(super) fn new(command: &'a Command<'a>) -> Display<'a> {
        Display { command, databases: Mutex::default() }
    }

    fn databases(&self) -> MutexGuard<'_, BTreeMap<String, Followed>> {
        self.databases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn observe(&self, name: &str, standby: Properties) {
        self.databases().entry(name.to_owned()).or_default().standby = standby;
    }

    pub(super) fn passes(&self, name: &str) -> u64 {
        self.databases().get(name).map_or(0, |one| one.passes)
    }

    /// Whether every database has a finished pass, of this process or an earlier one.
    pub(super) fn have_all_passed(&self) -> bool {
        self.databases().values().all(|one| one.passes > 0 || one.point().is_some())
    }

    pub(super) fn remove(&self, name: &str, reason: Obstacle) {
        self.databases().remove(name);
        if self.command.args.has_many() {
            let why = if reason == Obstacle::Opened {
                "it is no longer a standby"
            } else {
                "another --follow has taken over"
            };
            screen::stderr_line(&format!("{name}: not followed any more, because {why}"));
        }
    }

    /// With several databases, only a new problem is printed at once.
    pub(super) fn show(&self, name: &str, event: Event) {
        let mut all = self.databases();
        let one = all.entry(name.to_owned()).or_default();
        let is_news = !event.problems().is_empty() && event.problems() != one.event.problems();
        one.passes += u64::from(matches!(event, Event::Passed { .. }));
        one.event = event;
        if !self.command.args.has_many() {
            self.publish(one.json(), &one.text());
        } else if is_news {
            screen::stderr_line(&format!("{name}: {}", one.text()));
        }
    }

    /// Keeps showing the status of several databases. Returns at once if there is only one.
    pub(super) async fn refresh(&self) {
        while self.command.args.has_many() {
            self.summarize();
            tokio::time::sleep(self.command.args.interval.min(REFRESH_INTERVAL)).await;
        }
    }

    /// The top-level fields describe the worst database, so an alert for a single standby works unchanged.
    fn summarize(&self) {
        let all = self.databases();
        let points: Option<Vec<RecoveryPoint>> = all.values().map(Followed::point).collect();
        let oldest = points.into_iter().flatten().max_by_key(|point| point.lag_seconds);
        let status = json!({
            "state": all.values().map(|one| one.event.rank()).max().map(|(_, state)| state),
            "passes": all.values().map(|one| one.passes).min(),
            "recovery_point": oldest,
            "databases": Value::from_iter(all.iter().map(|(name, one)| (name.clone(), one.json()))),
        });
        let lag = oldest.map_or("some first passes have not finished".to_owned(), |point| lag(&point));
        self.publish(status, &format!("{lag}; {}", tally(all.values().map(|one| one.event.rank().1))));
    }

    fn publish(&self, mut status: Value, text: &str) {
        status["time"] = json!(format!("{:.0}", report::now()));
        report::save_status(self.command.dir, &status);
        screen::line(&if self.command.args.output == Output::Json { status.to_string() } else { text.to_owned() });
    }
}
