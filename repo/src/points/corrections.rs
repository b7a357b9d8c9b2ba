//! The corrections of clusters' clocks, and their markers. One such marker tells a reader which backups a wrong clock dated,
//! even if they are copied into the repository years later.

use crate::format::layout::SnapshotId;
use crate::format::summary::SnapshotSummary;
use crate::repository::Repository;
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What a cluster knows about a clock that it has seen corrected.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WrongClock {
    /// The clock was ahead. The value is the present time, so every later time is wrong.
    Ahead(u64),
    /// The clock was behind while the jobs with these ids began. The set has their snapshots, as far as they are known.
    Behind(Range<u64>, BTreeSet<SnapshotId>),
    /// The clock was ahead before the job with this id began. What earlier jobs dated in this period is wrong, even once the
    /// period has passed.
    AheadBefore(u64, Range<u64>),
    /// Like [`WrongClock::Behind`], but only what those jobs dated before this time is wrong. Some of them may have begun after
    /// the correction.
    BehindUntil(Range<u64>, u64, BTreeSet<SnapshotId>),
}

impl WrongClock {
    pub(super) fn is_ahead(&self) -> bool {
        matches!(self, WrongClock::Ahead(_) | WrongClock::AheadBefore(..))
    }

    /// The ids of the jobs that it may have dated, and the times that are wrong in those.
    pub(super) fn extent(&self) -> (Range<u64>, Range<u64>) {
        match self {
            WrongClock::Ahead(now_ms) => (0..u64::MAX, now_ms.saturating_add(1)..u64::MAX),
            WrongClock::AheadBefore(next_job, times) => (0..*next_job, times.clone()),
            WrongClock::Behind(jobs, _) => (jobs.clone(), 0..u64::MAX),
            WrongClock::BehindUntil(jobs, end_ms, _) => (jobs.clone(), 0..*end_ms),
        }
    }

    /// Whether this clock dated the snapshot, as far as that can be told without its segment.
    pub(super) fn has_dated(&self, snapshot: &SnapshotId, time_ms: u64, log_id: Option<u64>) -> bool {
        let (jobs, times) = self.extent();
        let is_known = matches!(self, WrongClock::Behind(_, known) | WrongClock::BehindUntil(.., known) if known.contains(snapshot));
        // Every snapshot after a step back has a log id.
        is_known || times.contains(&time_ms) && log_id.map_or(self.is_ahead(), |id| jobs.contains(&id))
    }
}

/// The wrong clocks of one cluster, and when they were corrected.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Correction {
    pub(super) cluster_id: String,
    pub(super) clocks: Vec<(WrongClock, u64)>,
}

impl Correction {
    /// `corrected_ms` is the true time of the correction.
    pub fn new(cluster_id: &str, clock: WrongClock, corrected_ms: u64) -> Correction {
        Correction { cluster_id: cluster_id.to_owned(), clocks: vec![(clock, corrected_ms)] }
    }

    /// Adds another wrong clock of the same cluster.
    #[must_use]
    pub fn and(mut self, clock: WrongClock, corrected_ms: u64) -> Correction {
        self.clocks.push((clock, corrected_ms));
        self
    }

    pub(super) fn concerns(&self, snapshot: &SnapshotSummary) -> bool {
        let (time_ms, log_id) = (snapshot.backup_time_ms, snapshot.log_id());
        snapshot.cluster_id == self.cluster_id
            && self.clocks.iter().any(|(clock, _)| clock.has_dated(&snapshot.id, time_ms, log_id))
    }

    /// Only a clock with limits on both ids and times gets a marker. Any other could condemn right backups for good.
    fn marker_names(&self) -> impl Iterator<Item = String> {
        self.clocks.iter().filter_map(|(clock, ms)| {
            let name = match clock {
                WrongClock::Ahead(_) | WrongClock::Behind(..) => return None,
                WrongClock::AheadBefore(next_job, Range { start, end }) => {
                    format!("ahead.{ms}.{next_job}.{start}.{end}")
                }
                WrongClock::BehindUntil(Range { start, end }, end_ms, _) => {
                    format!("behind.{ms}.{start}.{end}.{end_ms}")
                }
            };
            Some(format!("/corrections/{}/{name}", self.cluster_id))
        })
    }
}

impl Repository {
    /// Writes a marker for each [`WrongClock::AheadBefore`] and [`WrongClock::BehindUntil`] of `correction` that has none yet.
    /// Every later survey of any cluster applies it.
    pub async fn store_correction(&self, correction: &Correction) -> Result<()> {
        let stored = BTreeSet::from_iter(self.marker_names().await?);
        let new = correction.marker_names().filter(|name| !stored.contains(name));
        self.put_markers(new.map(|name| format!("{}{name}", self.layout.misdated())).collect()).await
    }
}

/// One for each cluster: the corrections among the `names` of [`Repository::marker_names`], and the caller's `own`.
pub(super) fn known(names: &[String], own: Option<Correction>) -> Vec<Correction> {
    let mut all = BTreeMap::from_iter(own.map(|own| (own.cluster_id, own.clocks)));
    for (cluster_id, clock, corrected_ms) in names.iter().filter_map(|name| parse(name)) {
        all.entry(cluster_id.to_owned()).or_default().push((clock, corrected_ms));
    }
    all.into_iter().map(|(cluster_id, clocks)| Correction { cluster_id, clocks }).collect()
}

fn parse(name: &str) -> Option<(&str, WrongClock, u64)> {
    let (cluster_id, name) = name.strip_prefix("/corrections/")?.split_once('/')?;
    let (side, numbers) = name.split_once('.')?;
    let numbers: Vec<u64> = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    match (side, &numbers[..]) {
        ("ahead", &[ms, next_job, start, end]) => Some((cluster_id, WrongClock::AheadBefore(next_job, start..end), ms)),
        ("behind", &[ms, start, end, end_ms]) => {
            Some((cluster_id, WrongClock::BehindUntil(start..end, end_ms, BTreeSet::new()), ms))
        }
        _ => None,
    }
}
