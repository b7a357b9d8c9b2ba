//! The names of a vault's markers, as section 18 of `repo/FORMAT.md` describes them. Pure.

use coffer_repo::Checksum;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The vault may lie under an unmounted mount point, so nothing is deleted.
pub(crate) const UNCONFIRMED: &str = "unconfirmed";
/// Each turn reads all the vault's metadata, so a turn waits until this share of the period has passed.
const MOST_TURNS: u64 = 60;
/// A longer backlog is split, so that an interrupted run keeps its progress.
const FEWEST_TURNS: u64 = 8;

/// How the marker of a BACKUP that Coffer has issued starts. Its label follows.
pub(crate) fn issued_for(source: &str, database: &str) -> String {
    format!("issued.{}.", &Checksum::of(format!("{source}/{database}").as_bytes()).to_string()[..16])
}

/// How the label of an issued BACKUP ends if it has an ON clause.
pub(crate) const PARTIAL: &str = "_part";

pub(crate) fn is_partial(issued_label: &str) -> bool {
    issued_label.ends_with(PARTIAL)
}

pub(crate) fn issued_label(marker: &str) -> Option<&str> {
    Some(marker.strip_prefix("issued.")?.split_once('.')?.1)
}

/// How far the vault has been read back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rotation {
    /// The shares for the time until then have been read.
    pub(crate) until_ms: u64,
    /// The position of the next pack; see [`coffer_repo::verify::Selection`].
    next: u64,
}

impl Rotation {
    pub(crate) fn parse(marker: &str) -> Option<Rotation> {
        let (until_ms, next) = marker.strip_prefix("read.")?.split_once('.')?;
        Some(Rotation { until_ms: until_ms.parse().ok()?, next: next.parse().ok()? })
    }

    pub(crate) fn marker(self) -> String {
        format!("read.{}.{}", self.until_ms, self.next)
    }

    /// At most one period is due. After a wrong clock has dated the marker far ahead, that much is.
    pub(crate) fn of(markers: &BTreeSet<String>, created_ms: u64, now_ms: u64, period_ms: u64) -> Rotation {
        let stored = markers.iter().filter_map(|marker| Rotation::parse(marker)).max();
        let Rotation { until_ms, next } = stored.unwrap_or(Rotation { until_ms: created_ms, next: 0 });
        let is_misdated = until_ms > now_ms.saturating_add(period_ms / FEWEST_TURNS);
        Rotation { until_ms: now_ms.saturating_sub(period_ms).max(if is_misdated { 0 } else { until_ms }), next }
    }

    pub(crate) fn is_due(self, now_ms: u64, period_ms: u64) -> bool {
        now_ms.saturating_sub(self.until_ms) > period_ms / MOST_TURNS
    }

    /// The positions to read next, and the state after that. `None` if it has caught up.
    pub(crate) fn turn(self, now_ms: u64, period_ms: u64) -> Option<(RangeInclusive<u64>, Rotation)> {
        let per_ms = (u64::MAX / period_ms).saturating_add(1);
        let span_ms = now_ms.saturating_sub(self.until_ms).min(period_ms.div_ceil(FEWEST_TURNS));
        let last = self.next.saturating_add(span_ms.saturating_mul(per_ms).checked_sub(1)?);
        let done_ms = if last == u64::MAX { (last - self.next + 1) / per_ms } else { span_ms };
        Some((self.next..=last, Rotation { until_ms: self.until_ms + done_ms, next: last.wrapping_add(1) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD_MS: u64 = 30 * 86_400_000;

    #[test]
    fn each_period_reads_every_position_once_however_often_runs_start() {
        for runs in [1, 3, 30, 50] {
            let (mut markers, mut read) = (BTreeSet::from(["read.1000.77".to_owned()]), Vec::new());
            for now_ms in (1..=runs).map(|run| 1_000 + run * PERIOD_MS / runs) {
                let mut state = Rotation::of(&markers, 0, now_ms, PERIOD_MS);
                assert!(state.is_due(now_ms, PERIOD_MS));
                while let Some((range, after)) = state.turn(now_ms, PERIOD_MS) {
                    read.push(range);
                    state = after;
                }
                markers.insert(state.marker());
            }
            assert!(read.windows(2).all(|pair| pair[0].end().wrapping_add(1) == *pair[1].start()));
            let positions: u128 = read.iter().map(|range| u128::from(range.end() - range.start()) + 1).sum();
            assert_eq!((*read[0].start(), positions >> 54), (77, 1_024));
        }
    }

    #[test]
    fn a_marker_from_the_future_does_not_stop_the_rotation() {
        let markers = BTreeSet::from([format!("read.{}.0", 99 * PERIOD_MS)]);
        assert!(Rotation::of(&markers, 0, 2 * PERIOD_MS, PERIOD_MS).is_due(2 * PERIOD_MS, PERIOD_MS));
    }
}
