//! Lowers the sizes from which backups share metadata and carry partitions over, so that small databases do both. Packs
//! can be made small too, and the shortcuts for repositories with many packs are taken with few. Some backends send their rows
//! for a checksum, as those of release 0.4.0 do.
//!
//! That is no fault, but it uses the same hook as the planted faults in Coffer's code.

use std::sync::OnceLock;

/// One seed in this many has low thresholds.
const LOWERED_EVERY: u64 = 3;

/// Gives each file a pack of its own, so that an interrupted upload has stored some.
const SMALL_PACKS: &str = "small-packs";

static LOWERED: OnceLock<Vec<&str>> = OnceLock::new();

/// Returns the thresholds that are low in this seed. Without `may_share_metas`, each `__meta_` object has its tables.
pub(crate) fn lower(seed: u64, may_share_metas: bool) -> &'static [&'static str] {
    let variant = seed / LOWERED_EVERY % 4;
    let thresholds = [
        ("carry-few-tablets", true),
        // Otherwise a database's first backups have plain parts, from which later ones carry tablets over.
        ("share-small-manifests", variant != 1),
        ("share-small-metas", variant.is_multiple_of(2) && may_share_metas),
        ("pack-small-layers", variant != 3),
        (SMALL_PACKS, variant == 0),
        ("divide-small-listings", variant != 2),
        ("share-small-listings", true),
        ("consult-small-baselines", true),
        ("sample-one-lock", true),
        ("no-checksum-service", variant == 3),
    ];
    let lowered = thresholds.into_iter().filter(|(_, is_low)| *is_low && seed % LOWERED_EVERY == 1);
    LOWERED.get_or_init(|| lowered.map(|(name, _)| name).collect())
}

pub(crate) fn use_small_packs() {
    LOWERED.get_or_init(|| vec![SMALL_PACKS]);
}

pub(super) fn is_lowered(threshold: &str) -> bool {
    LOWERED.get().is_some_and(|lowered| lowered.contains(&threshold))
}
