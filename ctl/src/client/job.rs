//! Following a job through its SHOW row until it ends.

use crate::client::progress;
use crate::screen;
use crate::sql::{Row, Session};
use coffer_stdx::{Error, Result};
use indicatif::ProgressBar;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;

/// The initial poll interval; short, so that all states of a quick job are seen.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);
/// Interval between progress lines when there is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How long the frontend may be unreachable, as during a restart, before the wait fails.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// A job that finished successfully.
#[derive(Debug)]
pub struct Ended {
    /// The job's final SHOW row.
    pub(crate) row: Row,
    /// Time from the first poll until the job ended.
    pub took: Duration,
}

pub async fn follow(session: &mut Session, show: &str, what: &str) -> Result<Ended> {
    until_end(session, show, what, progress::spinner(what), &mut |_, _| {}).await
}

/// Like [`follow`], but prints progress lines to standard error if it is not a terminal.
pub(crate) async fn follow_with_progress(session: &mut Session, show: &str, what: &str) -> Result<Ended> {
    until_end(session, show, what, progress::spinner(what), &mut progress_lines(what)).await
}

/// Returns a function for [`until_end`] that prints progress lines, unless standard error is a terminal.
pub(crate) fn progress_lines(what: &str) -> impl FnMut(&Row, bool) + Send {
    let aloud = !std::io::stderr().is_terminal();
    let mut last = Instant::now();
    move |row: &Row, new_state: bool| {
        if aloud && (new_state || last.elapsed() >= PROGRESS_INTERVAL) {
            last = Instant::now();
            screen::stderr_line(&format!("{what}: {}", progress_line(row)));
        }
    }
}

fn progress_line(row: &Row) -> String {
    let shown = |column: &str| Some(row.get(column)).filter(|text| !matches!(*text, "" | "NULL"));
    let bytes = |column: &str| shown(column)?.parse::<u64>().ok().map(indicatif::HumanBytes);
    let mut text = row.get("State").to_owned();
    if let (Some(done), Some(total)) = (bytes("BytesDone"), bytes("BytesTotal")) {
        text.push_str(&format!(", {done} of {total}"));
    }
    for (column, behind) in [("Rate", ""), ("TimeLeft", " left")] {
        if let Some(value) = shown(column) {
            text.push_str(&format!(", {value}{behind}"));
        }
    }
    if let (Some(activity @ ("PAUSED" | "STALLED")), Some(cause)) = (shown("Activity"), shown("Cause")) {
        text.push_str(&format!(", {activity}. {cause}"));
    }
    text
}

/// Gives `tell` every row that it sees, and whether its state is new.
pub(crate) async fn until_end(
    session: &mut Session,
    show: &str,
    what: &str,
    bar: ProgressBar,
    tell: &mut (dyn FnMut(&Row, bool) + Send),
) -> Result<Ended> {
    let begun = Instant::now();
    let mut last_state = String::new();
    let mut pause = POLL_MIN;
    let mut id: Option<String> = None;
    let mut last_seen = Instant::now();
    loop {
        match session.query(show).await {
            Ok(rows) => {
                last_seen = Instant::now();
                // Keep following the job that was seen first, even if a newer one appears.
                let row = rows.into_iter().rfind(|row| id.as_ref().is_none_or(|id| id == row.get("JobId")));
                let row = row.ok_or_else(|| Error::not_found(format!("{show}: no job")))?;
                id = Some(row.get("JobId").to_owned());
                let state = row.get("State").to_owned();
                let new_state = last_state != state;
                if new_state {
                    bar.set_message(format!("{what}: {state}"));
                    last_state.clone_from(&state);
                }
                tell(&row, new_state);
                advance(&bar, &row);
                match state.as_str() {
                    "FINISHED" => {
                        bar.finish_and_clear();
                        return Ok(Ended { row, took: begun.elapsed() });
                    }
                    "CANCELLED" => {
                        bar.finish_and_clear();
                        return Err(Error::cancelled(format!("{what} was cancelled: {}", row.get("Status"))));
                    }
                    _ => {}
                }
            }
            Err(error) if last_seen.elapsed() > OUTAGE_TIMEOUT || !error.kind().is_transient() => return Err(error),
            Err(_) => {}
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 5 / 4).min(POLL_MAX);
    }
}

/// Updates the bar with the row's byte counts or, if it has none, with the task totals in its `Progress` column.
fn advance(bar: &ProgressBar, row: &Row) {
    let number = |column: &str| row.get(column).parse::<u64>().ok();
    match (number("BytesDone"), number("BytesTotal")) {
        (Some(done), Some(total)) if total > 0 => progress::set_bytes(bar, done, total),
        _ => match steps(row.get("Progress")) {
            (_, 0) => {}
            (done, total) => progress::set_steps(bar, done, total),
        },
    }
}

/// The sums of `finished` and `total` in `[task: finished/total], ...`.
fn steps(progress: &str) -> (u64, u64) {
    let pairs = progress.split(',').filter_map(|item| {
        let (_, fraction) = item.trim().trim_matches(['[', ']']).split_once(':')?;
        let (done, total) = fraction.trim().split_once('/')?;
        Some((done.trim().parse::<u64>().ok()?, total.trim().parse::<u64>().ok()?))
    });
    pairs.fold((0, 0), |(done, total), (more_done, more_total)| (done + more_done, total + more_total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_line_shows_the_available_fields() {
        let row =
            Row::of(&[("State", "UPLOADING"), ("BytesDone", "1048576"), ("BytesTotal", "2097152"), ("Rate", "NULL")]);
        assert_eq!(progress_line(&row), "UPLOADING, 1.00 MiB of 2.00 MiB");
        let row = Row::of(&[("State", "PENDING"), ("Rate", "3 MB/s"), ("TimeLeft", "00:01")]);
        assert_eq!(progress_line(&row), "PENDING, 3 MB/s, 00:01 left");
    }

    #[test]
    fn task_progress_is_summed() {
        assert_eq!(steps("[10: 3/8], [11: 4/4]"), (7, 12));
        assert_eq!(steps(""), (0, 0));
        assert_eq!(steps("N/A"), (0, 0));
    }
}
