//! Turns the estimate into rows, each of which says what it assumed, and leaves out the figures that are not known. Pure.

use super::model::{self, DAY_MS, Database, Month, Retention, Settings};
use crate::durations::about;
use crate::schedule::destination::Role;
use coffer_fe_schema::text;

/// Databases with an unknown change count as unchanging while they have at most this fraction of all bytes.
const UNMEASURED_DIVISOR: u64 = 10;
/// A shorter measurement misses some times of day. It is below 24 hours, because 24 hourly snapshots span 23.
const WHOLE_DAY_MS: u64 = 22 * 3_600_000;

/// What one activity of a schedule moves to and from one repository in 30 days.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Traffic {
    pub repository: String,
    /// `BACKUP`, `ARCHIVE`, `COPY`, `VERIFY`, `DRILL`, or `TOTAL` for their sum.
    pub activity: &'static str,
    /// This and the next are `None` if they depend on a rate of change that is not known yet.
    pub upload_bytes: Option<u64>,
    pub download_bytes: Option<u64>,
    pub assumptions: String,
}

/// One of the schedule's repositories.
pub(super) struct Place<'a> {
    pub(super) name: &'a str,
    pub(super) role: Role,
    pub(super) retention: Retention<'a>,
    /// The size of the databases that have no snapshot there yet.
    pub(super) missing_bytes: u64,
}

pub(super) struct Inputs<'a> {
    pub(super) settings: Settings,
    pub(super) databases: Vec<Database>,
    pub(super) first: Place<'a>,
    pub(super) second: Option<Place<'a>>,
    pub(super) is_paused: bool,
    pub(super) has_drill_limit: bool,
    /// Tablets that count as empty, because they have no snapshot and no backend has reported them.
    pub(super) unreported_tablets: usize,
}

/// Bytes that are exact by the model, or else only its lower bound.
#[derive(Clone, Copy)]
struct Amount {
    bytes: f64,
    is_known: bool,
}

const NOTHING: Amount = Amount { bytes: 0.0, is_known: true };

impl Amount {
    fn plus(self, other: Amount) -> Amount {
        Amount { bytes: self.bytes + other.bytes, is_known: self.is_known && other.is_known }
    }

    fn figure(self) -> Option<u64> {
        self.is_known.then_some(self.bytes.round() as u64)
    }
}

/// An activity, its upload and download, and its assumptions.
type Line = (&'static str, Amount, Amount, String);

pub(super) fn of(inputs: &Inputs<'_>) -> Vec<Traffic> {
    [Some(&inputs.first), inputs.second.as_ref()].into_iter().flatten().flat_map(|one| inputs.rows(one)).collect()
}

impl Inputs<'_> {
    fn rows(&self, place: &Place<'_>) -> Vec<Traffic> {
        let (settings, is_measured) = (&self.settings, self.is_measured());
        let month = model::month(settings, place.retention, &self.databases);
        let backups = Amount { bytes: month.backups, is_known: is_measured || settings.full_every_runs == Some(1) };
        let archive = Amount { bytes: month.archive, is_known: is_measured || settings.archive.is_none() };
        let added = backups.plus(archive);
        let mut lines = match place.role {
            Role::First => {
                vec![("BACKUP", backups, NOTHING, self.about_backups()), self.archive(archive), self.copy(added)]
            }
            _ => vec![("COPY", added, NOTHING, format!("all that {} gets is written here too", self.first.name))],
        };
        lines.extend([self.verification(place, &month, added.is_known), self.drills(&month)]);
        let (upload, download) =
            lines.iter().fold((NOTHING, NOTHING), |sum, line| (sum.0.plus(line.1), sum.1.plus(line.2)));
        lines.push(("TOTAL", upload, download, self.about_total(place)));
        let row = |(activity, upload, download, assumptions): Line| Traffic {
            repository: place.name.to_owned(),
            activity,
            upload_bytes: upload.figure(),
            download_bytes: download.figure(),
            assumptions: doubt(upload, download) + &assumptions,
        };
        lines.into_iter().map(row).collect()
    }

    fn unmeasured(&self) -> impl Iterator<Item = &Database> {
        self.databases.iter().filter(|one| one.change.is_none())
    }

    fn is_measured(&self) -> bool {
        self.unmeasured().count() < self.databases.len()
            && bytes_of(self.unmeasured()) <= bytes_of(self.databases.iter()) / UNMEASURED_DIVISOR
    }

    fn about_backups(&self) -> String {
        let (settings, all) = (&self.settings, &self.databases);
        let mut text = format!("{} of {}", counted(settings.runs(), "run", "runs"), extent(all.iter()));
        if settings.full_every_runs.is_some() {
            text += &format!(", {} of them full", number(settings.full_backups()));
        }
        if let Some(ms) = all.iter().filter_map(|one| Some(one.change?.ms)).min() {
            let daily = size(all.iter().map(|one| one.change_in(DAY_MS)).sum());
            let caveat = if ms < WHOLE_DAY_MS { ", which misses loads at other times of day" } else { "" };
            text += &format!("; {daily} change a day, measured over at least {}{caveat}", about(ms));
        }
        if self.unmeasured().next().is_some() && settings.full_every_runs != Some(1) {
            let until = "until an incremental backup follows an earlier run";
            text += &format!("; the change of {} is left out {until}", extent(self.unmeasured()));
        }
        text
    }

    fn archive(&self, amount: Amount) -> Line {
        let text = match self.settings.archive {
            Some(_) => {
                "loads write as much as incremental backups upload; more if they overwrite rows between two runs"
            }
            None => "continuous is not set",
        };
        ("ARCHIVE", amount, NOTHING, text.to_owned())
    }

    fn copy(&self, added: Amount) -> Line {
        match &self.second {
            Some(second) => ("COPY", NOTHING, added, format!("all that is uploaded is read once for {}", second.name)),
            None => ("COPY", NOTHING, NOTHING, "copy_to is not set".to_owned()),
        }
    }

    fn verification(&self, place: &Place<'_>, month: &Month, is_known: bool) -> Line {
        if self.settings.verify_every_ms.is_none() {
            return ("VERIFY", NOTHING, NOTHING, "verify_every is not set".to_owned());
        }
        let passes = counted(self.settings.passes(), "pass", "passes");
        let mut text = format!("{passes} over the {} that retention keeps", size(month.stored));
        if month.read_ahead > 0.0 {
            text += &format!(", and {} of new data once more", size(month.read_ahead));
        }
        if place.retention.policy.is_empty() {
            text += &format!("; without a {} rule, this grows every month", place.role.rule_prefix());
        }
        ("VERIFY", NOTHING, Amount { bytes: month.verification, is_known }, text)
    }

    fn drills(&self, month: &Month) -> Line {
        let Some(drills) = self.settings.drills else {
            return ("DRILL", NOTHING, NOTHING, "drill_every is not set".to_owned());
        };
        let text = format!(
            "{} of each database, of up to {} each, {}",
            counted(self.settings.drills_per_database(), "drill", "drills"),
            drills
                .share
                .map_or(size(drills.max_bytes as f64), |share| format!("{}%", number(f64::from(share) / 10_000.0))),
            if self.has_drill_limit || drills.share.is_some() {
                "by drill_space_limit"
            } else {
                "by the backends' free space"
            }
        );
        ("DRILL", NOTHING, Amount { bytes: month.drills, is_known: true }, text)
    }

    fn about_total(&self, place: &Place<'_>) -> String {
        let mut text = "30 days at today's sizes, without metadata, retries and restores".to_owned();
        if self.is_paused {
            text += "; the schedule is paused, and counted as if it were resumed";
        }
        if place.missing_bytes > 0 {
            let job = if place.role == Role::First { "backup" } else { "copy" };
            text += &format!("; the first {job} moves another {}, once", size(place.missing_bytes as f64));
        }
        if self.unreported_tablets > 0 {
            let tablets = counted(self.unreported_tablets as f64, "tablet", "tablets");
            text += &format!("; the sizes lack {tablets} that no backend has reported");
        }
        text
    }
}

/// How the assumptions of a row begin if it lacks a figure.
fn doubt(upload: Amount, download: Amount) -> String {
    let unknown = [upload, download].into_iter().filter(|amount| !amount.is_known).map(|amount| amount.bytes);
    match unknown.reduce(|left, right| left + right) {
        None => String::new(),
        Some(least) if least >= 1.0 => format!("the rate of change is not known yet; at least {}; ", size(least)),
        Some(_) => "the rate of change is not known yet; ".to_owned(),
    }
}

fn bytes_of<'a>(databases: impl Iterator<Item = &'a Database>) -> u64 {
    databases.map(|one| one.bytes).fold(0, u64::saturating_add)
}

/// Such as "3 databases with 1.500 GB".
fn extent<'a>(databases: impl Iterator<Item = &'a Database>) -> String {
    let all = Vec::from_iter(databases);
    let count = counted(all.len() as f64, "database", "databases");
    format!("{count} with {}", size(bytes_of(all.into_iter()) as f64))
}

fn size(bytes: f64) -> String {
    if bytes < 0.5 { "0 B".to_owned() } else { text::size(bytes.round() as u64) }
}

/// With up to two decimals.
fn number(count: f64) -> String {
    format!("{count:.2}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn counted(count: f64, one: &str, many: &str) -> String {
    let count = number(count);
    format!("{count} {}", if count == "1" { one } else { many })
}
