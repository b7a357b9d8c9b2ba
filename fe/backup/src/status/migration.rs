//! What the health of a database says about standbys and cutovers. Pure.

use super::cause::Cause;
use super::finding::{Finding, Status};
use super::origin::Origin;
use coffer_fe_meta::catalog::database::{Database, STANDBY_TIMESTAMP};
use coffer_fe_meta::catalog::job::{BackupState, RestoreState};
use coffer_fe_meta::catalog::migration::Role;
use coffer_fe_meta::state::State;

/// A standby is behind once its lag exceeds this many of its usual intervals, and [`MIN_ALLOWED_LAG_S`].
const ALLOWED_INTERVALS: u64 = 3;
const MIN_ALLOWED_LAG_S: u64 = 300;
/// The allowed lag until two passes have shown the interval.
const FIRST_ALLOWED_LAG_S: u64 = 3_600;
/// What `cofferctl` records on a source: the phase and run of a cutover, and its options other than addresses and names.
const CUTOVER: &str = "cofferctl.cutover";
const MOVED_OPTIONS: &str = "cofferctl.moved_options";
/// On a source, followed by a migration's id: the timestamp that its standby has reached, and the standby's address.
const STANDBY_PREFIX: &str = "cofferctl.standby.";
/// On a standby: the timestamp at which its migration began.
const STANDBY_SINCE: &str = "cofferctl.since";

/// How far a standby is behind its source. Times are in seconds.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Lag {
    /// The recovery point, since 1970.
    pub point_s: u64,
    pub lag_s: u64,
    /// The median time between consecutive passes. Only `cofferctl` knows the configured interval.
    pub interval_s: Option<u64>,
}

impl Lag {
    /// `None` until the standby's first pass has finished.
    pub fn of_standby(state: &State, database: &Database, now_ms: u64) -> Option<Lag> {
        let passes = state.restores.values().filter(|job| job.db == database.id && job.state == RestoreState::Finished);
        Lag::new(database.properties.get(STANDBY_TIMESTAMP)?, passes.map(|job| job.timestamp.as_str()), now_ms)
    }

    fn new<'a>(timestamp: &str, passes: impl IntoIterator<Item = &'a str>, now_ms: u64) -> Option<Lag> {
        let (point_s, passes) = (seconds(timestamp)?, Vec::from_iter(passes.into_iter().filter_map(seconds)));
        Some(Lag { point_s, lag_s: (now_ms / 1_000).saturating_sub(point_s), interval_s: usual_interval(&passes) })
    }

    pub fn is_behind(self) -> bool {
        self.lag_s
            > self.interval_s.map_or(FIRST_ALLOWED_LAG_S, |usual| (usual * ALLOWED_INTERVALS).max(MIN_ALLOWED_LAG_S))
    }

    fn finding(self, text: String, advice: &str) -> Finding {
        match self.is_behind() {
            true => Finding::warning(
                Cause::StandbyBehind,
                Origin::Standby,
                format!("{text}. Its passes have stopped or are slow{advice}"),
            ),
            false => Finding::note(Status::Empty, text),
        }
    }
}

/// A snapshot's timestamp in seconds since the epoch.
fn seconds(timestamp: &str) -> Option<u64> {
    u64::try_from(coffer_table::date_format::parse(timestamp, "%Y-%m-%d-%H-%i-%s")? / 1_000_000).ok()
}

fn usual_interval(passes: &[u64]) -> Option<u64> {
    let mut gaps: Vec<u64> = passes.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
    gaps.sort_unstable();
    gaps.get(gaps.len().checked_sub(1)? / 2).copied()
}

/// Whether a cutover has stopped the writes here, and has not yet confirmed that its target takes them.
pub(super) fn is_in_cutover(database: &Database) -> bool {
    match Role::of(&database.properties) {
        Some(Role::Moving(_)) => true,
        Some(Role::Moved(_)) => database.properties.contains_key(MOVED_OPTIONS),
        _ => false,
    }
}

/// A mere note has the status `Empty`, which the caller raises if the database has a backup.
pub(super) fn findings(state: &State, database: &Database, now_ms: u64) -> Vec<Finding> {
    let mut found = Vec::new();
    match Role::of(&database.properties) {
        Some(Role::Moved(target)) if is_in_cutover(database) => {
            let command = cutover_command(state, database, target);
            let text = format!(
                "A cutover to {target} has ended its writes here, but may not have opened it there. If it no longer runs, \
                 finish it with: {command}"
            );
            return vec![Finding::new(Status::Ok, Cause::Paused, text).about(Origin::Cutover(command))];
        }
        Some(Role::Moved(target)) => {
            return vec![Finding::note(
                Status::Empty,
                format!("It has moved: it was cut over to {target}, and is read-only here"),
            )];
        }
        Some(Role::Moving(target)) => {
            let command = cutover_command(state, database, target);
            let text = format!(
                "A cutover to {target} has paused its writes. If it no longer runs, end the pause with: {command}"
            );
            found.push(Finding::new(Status::Ok, Cause::Paused, text).about(Origin::Cutover(command)));
        }
        Some(Role::Standby(source)) => found.push(match Lag::of_standby(state, database, now_ms) {
            Some(lag) => lag.finding(format!("It is a standby of {source}, with a lag of {} s", lag.lag_s), ""),
            None => {
                let text = format!("It is a standby of {source}, and no pass has finished");
                match database.properties.get(STANDBY_SINCE).and_then(|since| Lag::new(since, [], now_ms)) {
                    Some(waited) => waited.finding(text, ""),
                    None => Finding::new(Status::Ok, Cause::Paused, format!("{text}; run cofferctl migrate --follow"))
                        .about(Origin::Standby),
                }
            }
        }),
        _ => {}
    }
    found.extend(differences(state, database));
    found.extend(database.properties.iter().filter_map(|(key, value)| {
        let (migration, (timestamp, target)) = (key.strip_prefix(STANDBY_PREFIX)?, value.split_once(' ')?);
        let passes = state.backups.values().filter(|job| job.db == database.id && job.state == BackupState::Finished);
        let passes = passes.filter(|job| job.label.contains(migration)).map(|job| job.timestamp.as_str());
        let lag = Lag::new(timestamp, passes, now_ms)?;
        let advice =
            format!(". If you gave it up, run ALTER DATABASE `{}` SET PROPERTIES ('{key}' = '')", database.name);
        Some(lag.finding(format!("It has a standby at {target}, with a lag of {} s", lag.lag_s), &advice))
    }));
    found
}

/// The command that finishes or rolls back the cutover which has paused `database`.
fn cutover_command(state: &State, database: &Database, target: &str) -> String {
    let last = state.backups.values().rev().find(|job| job.db == database.id && job.is_for_migration());
    let repository = last.and_then(|job| state.repositories.get(&job.repository)).map_or("REPOSITORY", |one| &one.name);
    // Whoever may alter the database can set its properties, and an operator pastes this command into a shell.
    let is_plain = |text: &&str| text.chars().all(|letter| letter.is_alphanumeric() || " -_.:,=[]".contains(letter));
    let recorded = database.properties.get(MOVED_OPTIONS).map(String::as_str).filter(is_plain);
    let mut options = Vec::from_iter(recorded.map(str::to_owned));
    if !recorded.is_some_and(|text| text.contains("--all-databases")) {
        let together = state.databases.values().filter(|one| {
            one.id == database.id || cutover_run(one).is_some() && cutover_run(one) == cutover_run(database)
        });
        options.extend(together.map(|one| format!("--database {}", one.name)));
    }
    let target = Some(target).filter(is_plain).unwrap_or("<target>");
    format!(
        "cofferctl migrate --cutover --from THIS_CLUSTER --to {target} --repository {repository} {}",
        options.join(" ")
    )
}

/// The id of the last process that has begun to cut the database over.
fn cutover_run(database: &Database) -> Option<&str> {
    Some(database.properties.get(CUTOVER)?.split_once(' ')?.1)
}

/// The partitions of a standby whose rows differed from the source's.
fn differences(state: &State, database: &Database) -> Option<Finding> {
    let mirror = state.extensions().migrations.standbys.get(&database.id)?;
    let partitions = database.tables.values().flat_map(|table| table.partitions.values().map(move |one| (table, one)));
    let mut differing =
        partitions.filter(|(_, one)| mirror.comparison(one).is_some_and(|found| !found.differences.is_empty()));
    let (table, first) = differing.next()?;
    let text = format!(
        "The standby has other rows than its source in {} partition(s), such as {}.{}; see SHOW PROC '/standbys/{}'. To \
         download it again, run one pass of cofferctl migrate with --restore-property force_download=true",
        differing.count() + 1,
        table.name,
        first.name,
        database.name
    );
    Some(Finding::warning(Cause::Failing, Origin::Standby, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_outage_does_not_raise_the_allowed_lag() {
        assert_eq!(
            [&[7][..], &[0, 600, 90_000], &[0, 600, 1_200, 90_000]].map(usual_interval),
            [None, Some(600), Some(600)]
        );
        let is_behind = |(lag_s, usual)| Lag { point_s: 0, lag_s, interval_s: Some(usual) }.is_behind();
        assert_eq!([(1_800, 600), (1_801, 600), (299, 1)].map(is_behind), [false, true, false]);
    }
}
