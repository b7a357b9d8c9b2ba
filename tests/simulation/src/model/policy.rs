//! A schedule's properties and what they mean, by `docs/sql/create-backup-schedule.md` and `docs/backup-log.md`.

use super::DAY_MS;
use std::collections::{BTreeMap, BTreeSet};

/// Each `keep_` property, and a format that is equal for two times in one of its periods.
pub(crate) const RULES: [(&str, Option<&str>); 6] = [
    ("last", None),
    ("hourly", Some("%F %H")),
    ("daily", Some("%F")),
    ("weekly", Some("%G %V")),
    ("monthly", Some("%Y %m")),
    ("yearly", Some("%Y")),
];

pub(super) const KEEP_AFTER_LOSS_MS: u64 = 7 * DAY_MS;

/// The count for each of the [`RULES`], or 0. Without any, everything stays.
pub(crate) type Keep = [u64; 6];
/// An empty value is the same as none.
pub(crate) type Properties = BTreeMap<String, String>;

#[derive(Debug, Clone)]
pub(crate) struct Policy {
    pub(crate) properties: Properties,
    pub(crate) sent_ms: u64,
    /// When a later policy was acknowledged.
    pub(crate) replaced_ms: Option<u64>,
    /// It protects less than a policy that may have been in force when it was sent.
    pub(crate) may_weaken: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    pub(crate) cluster: &'static str,
    pub(crate) repository: &'static str,
    pub(crate) is_for_all: bool,
    pub(crate) zone_hours: i8,
    pub(crate) policies: Vec<Policy>,
    /// A metadata import has made it forget some of its runs.
    pub(crate) was_rolled_back: bool,
    /// When it adopted its snapshots, after the faults had stopped and the manual jobs had ended.
    pub(crate) revived_ms: Option<u64>,
}

/// Reads a duration such as `7 DAY`.
pub(crate) fn duration_ms(text: &str) -> Option<u64> {
    let units = [("SECOND", 1_000), ("MINUTE", 60_000), ("HOUR", 3_600_000), ("DAY", DAY_MS)];
    units.iter().find_map(|(unit, ms)| Some(text.strip_suffix(unit)?.trim().parse::<u64>().ok()? * ms))
}

impl Policy {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn duration(&self, key: &str) -> Option<u64> {
        self.get(key).map(|text| duration_ms(text).expect("a duration"))
    }

    /// `prefix` is empty, or `copy_`.
    pub(crate) fn keep(&self, prefix: &str) -> Keep {
        RULES.map(|(rule, _)| {
            self.get(&format!("{prefix}keep_{rule}")).map_or(0, |count| count.parse().expect("a count"))
        })
    }

    pub(crate) fn verifies(&self) -> bool {
        self.get("verify_every").is_some()
    }

    pub(crate) fn copies(&self) -> bool {
        self.get("copy_to").is_some()
    }

    /// The operator leaves `keep_after_loss` at its default, or turns it off.
    pub(crate) fn keeps_after_loss(&self) -> bool {
        self.get("keep_after_loss").is_none()
    }

    /// `continuous_retention`, if the schedule has an archive.
    pub(crate) fn archive_ms(&self) -> Option<u64> {
        self.get("continuous").map(|_| self.duration("continuous_retention").unwrap_or(35 * DAY_MS))
    }

    /// An explicit `continuous_retention`.
    pub(crate) fn promise_ms(&self) -> Option<u64> {
        self.duration("continuous_retention")
    }

    fn is_weaker_than(&self, old: &Policy) -> bool {
        let keeps_less = |prefix| {
            let counts = |keep: Keep| if keep == Keep::default() { [u64::MAX; 6] } else { keep };
            counts(self.keep(prefix)).iter().zip(counts(old.keep(prefix))).any(|(new, old)| *new < old)
        };
        let is_rarer = |key| self.duration(key).unwrap_or(u64::MAX) > old.duration(key).unwrap_or(u64::MAX);
        keeps_less("")
            || (old.copies() && (!self.copies() || keeps_less("copy_")))
            || (old.keeps_after_loss() && !self.keeps_after_loss())
            || self.archive_ms() < old.archive_ms()
            || self.promise_ms() < old.promise_ms()
            || ["continuous", "verify_every", "drill_every"].into_iter().any(is_rarer)
    }
}

impl Schedule {
    pub(crate) fn propose(&mut self, properties: Properties, sent_ms: u64) {
        let new = Policy { properties, sent_ms, replaced_ms: None, may_weaken: false };
        let may_weaken = self.policies_since(sent_ms).any(|old| new.is_weaker_than(old));
        self.policies.push(Policy { may_weaken, ..new });
    }

    /// The policies that may have been in force at any time after `since_ms`.
    pub(crate) fn policies_since(&self, since_ms: u64) -> impl Iterator<Item = &Policy> {
        self.policies.iter().filter(move |policy| policy.replaced_ms.is_none_or(|replaced_ms| replaced_ms > since_ms))
    }

    /// The policy that was sent last.
    pub(crate) fn policy(&self) -> &Policy {
        self.policies.last().expect("a schedule gets its first policy before its CREATE is sent")
    }

    /// Whether `keep` selects a snapshot, given the dates of the later ones in its series.
    pub(crate) fn keeps(&self, keep: &Keep, taken_ms: u64, later: &[u64]) -> bool {
        let zone = jiff::tz::TimeZone::fixed(jiff::tz::offset(self.zone_hours));
        let period = |format: &str, ms: u64| {
            let time = jiff::Timestamp::from_millisecond(ms.cast_signed()).expect("a date");
            time.to_zoned_datetime(zone.clone()).strftime(format).to_string()
        };
        let selects = |((_, format), count): (&(&str, Option<&str>), &u64)| match format {
            None => (later.len() as u64) < *count,
            Some(format) => {
                let periods: BTreeSet<String> = later.iter().map(|ms| period(format, *ms)).collect();
                (periods.len() as u64) < *count && !periods.contains(&period(format, taken_ms))
            }
        };
        later.is_empty() || *keep == Keep::default() || RULES.iter().zip(keep).any(selects)
    }

    pub(crate) fn keep_in(&self, repository: &str, policy: &Policy) -> Keep {
        policy.keep(if repository == self.repository { "" } else { "copy_" })
    }
}
