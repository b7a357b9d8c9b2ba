//! The *baseline* of a scheduled verification: the fingerprints of the snapshot folders, packs and segments that it has
//! checked. One that is listed differently later is checked again.
//!
//! Without a readable baseline all metadata is read, so it may be outdated, damaged or deleted at any time.

use super::request::Scope;
use crate::delays::ABANDONED_BASELINE_MS;
use crate::format::checksum::Checksum;
use crate::format::fingerprint::Fingerprint;
use crate::format::layout::PackId;
use crate::format::side;
use crate::repository::Repository;
use crate::repository::objects::{Stat, unless_transient};
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;

/// The magic and version 1.
const HEADER: &[u8; 12] = b"CFRBASE\n\x01\0\0\0";
/// Further objects are checked by every job.
const MAX_FINGERPRINTS: usize = 16_000_000;
/// The baselines that a check before an expiry consults.
const MAX_CONSULTED: usize = 4;

pub(super) fn fingerprint(pack: &PackId, stat: &Stat) -> Fingerprint {
    Fingerprint::of(pack.as_bytes(), stat.bytes, stat.modified_ms)
}

#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// Sorted.
    known: Vec<Fingerprint>,
    /// The content of the next baseline.
    pub(super) next: Vec<Fingerprint>,
    /// How the paths of this schedule's baselines begin.
    start: String,
    /// The objects that the next baseline replaces.
    outdated: Vec<String>,
}

impl Baseline {
    pub(super) fn has(&self, fingerprint: Fingerprint) -> bool {
        self.known.binary_search(&fingerprint).is_ok() || is_planted("baseline-has-everything")
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }
}

fn encode(mut all: Vec<Fingerprint>) -> Vec<u8> {
    all.truncate(MAX_FINGERPRINTS);
    all.sort_unstable();
    HEADER.iter().copied().chain(all.into_iter().flat_map(|one| one.0)).collect()
}

fn decode(bytes: &[u8]) -> Option<Vec<Fingerprint>> {
    Some(bytes.strip_prefix(HEADER)?.as_chunks().0.iter().copied().map(Fingerprint).collect())
}

impl Repository {
    pub(super) async fn read_baseline(&self, scope: &Scope) -> Result<Baseline> {
        let owner = if let Scope::Schedule { id, .. } = scope { id.as_str() } else { "" };
        let start = format!("{}/{}.", self.layout.baselines(), Checksum::of(owner.as_bytes()));
        let mut listed = unless_transient(self.list_small(&self.layout.baselines()).await)?.unwrap_or_default();
        let newest =
            listed.iter().filter(|one| one.path.starts_with(&start)).max_by_key(|one| one.modified_ms).cloned();
        let Some(newest) = newest else { return Ok(Baseline { start, ..Baseline::default() }) };
        let known = self.fingerprints_in(&newest.path).await?;
        listed.retain(|one| {
            one.path.starts_with(&start) || newest.modified_ms.saturating_sub(one.modified_ms) > ABANDONED_BASELINE_MS
        });
        Ok(Baseline { known, next: Vec::new(), start, outdated: listed.into_iter().map(|one| one.path).collect() })
    }

    /// What the most recent baselines have, whichever schedules wrote them.
    pub(super) async fn newest_baselines(&self) -> Result<Baseline> {
        let mut listed = unless_transient(self.list_small(&self.layout.baselines()).await)?.unwrap_or_default();
        listed.sort_by_key(|one| std::cmp::Reverse(one.modified_ms));
        listed.truncate(MAX_CONSULTED);
        let mut known = Vec::new();
        for one in listed {
            known.extend(unless_transient(self.fingerprints_in(&one.path).await)?.unwrap_or_default());
        }
        known.sort_unstable();
        Ok(Baseline { known, ..Baseline::default() })
    }

    async fn fingerprints_in(&self, path: &str) -> Result<Vec<Fingerprint>> {
        let bytes = self.read_side(side::BASELINE, path).await?.transpose()?.unwrap_or_default();
        let has_exact_name =
            path.rsplit_once('/').and_then(|(_, name)| name.split_once('.')?.1.parse::<Checksum>().ok()).is_some();
        Ok(decode(&bytes).filter(|_| has_exact_name).unwrap_or_default())
    }

    /// Stores the next baseline. If the storage has refused to record damage, it deletes the old one instead, which still
    /// calls those objects intact.
    pub(super) async fn keep_baseline(&self, baseline: &Baseline, has_unstored_damage: bool) {
        let kept = if has_unstored_damage {
            self.delete_all(baseline.outdated.clone()).await
        } else {
            self.write_baseline(baseline).await
        };
        if let Err(error) = kept {
            tracing::warn!(%error, "cannot replace the baseline of the verification");
        }
    }

    /// A crash leaves the old baseline, the new one or both.
    async fn write_baseline(&self, baseline: &Baseline) -> Result<()> {
        let bytes = encode(baseline.next.clone());
        let path = format!("{}{}", baseline.start, Checksum::of(&bytes));
        self.put_small(&path, bytes).await?;
        let outdated = Vec::from_iter(baseline.outdated.iter().filter(|old| **old != path).cloned());
        if outdated.is_empty() { Ok(()) } else { self.lock_aware().await?.delete_all(outdated).await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_written_and_read_as_its_fixture_has_it() {
        let fixture = include_bytes!("../../tests/data/baseline/v1");
        let mut segment = Fingerprint::default();
        segment.add(b"archive/0123456789abcdef/records/0000000000", 310, 1_700_000_000_000);
        segment.add(b"archive/0123456789abcdef/records/0000000001", 655, 1_700_000_010_000);
        assert_eq!(encode(vec![segment, Fingerprint::default()]), fixture);
        assert_eq!(decode(fixture), Some(vec![Fingerprint::default(), segment]));
        assert_eq!(decode(b"CFRBASE\n\x02\0\0\0"), None);
    }
}
