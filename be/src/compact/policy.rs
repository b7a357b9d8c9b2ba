//! Chooses the rowsets of a tablet to merge next. No I/O.
//!
//! Rowsets fall into size classes: below 1 MiB, 4 MiB, 16 MiB and so on. Those of 256 MiB or more are left alone. The
//! policy finds the smallest class with [`SAME_CLASS`] members ([`MIN_ROWSETS`] for the first class) that no larger
//! rowset separates, and merges them with everything in between. So above 1 MiB a row is rewritten about once per
//! class. An unlucky order of sizes can leave many rowsets; from [`MANY_ROWSETS`] on, a merge may mix classes.
//!
//! Merges in the first class are small ([`Size`]): they take seconds at most and run alongside larger ones.
//!
//! Merges do not cross a compaction boundary, a version after which an incremental backup starts. In tables that merge
//! rows by key, newer rowsets are also merged into the oldest one once they reach a quarter of its size, because only
//! that frees the rows they overwrite. At half its size this merge may cross an older boundary.
//!
//! In a tablet that is backed up, the small rowsets of the last complete [`VERSION_BLOCK`] are merged only with each
//! other. Otherwise they would join one ever-growing file, which a backup could take only by uploading old rows again.

use crate::tablet::{Rowset, TabletMeta};
use coffer_repo::reuse::VERSION_BLOCK;
use std::collections::BTreeSet;
use std::ops::Range;

/// Minimum number of rowsets for a merge in the smallest class.
pub(crate) const MIN_ROWSETS: usize = 8;
/// Minimum number of same-class rowsets for a merge in any larger class.
const SAME_CLASS: usize = 4;
/// From this many mergeable rowsets on, merges may mix size classes.
const MANY_ROWSETS: usize = 50;
const MAX_ROWSETS: usize = 64;
/// Maximum input files per merge, because each open file keeps one Parquet page per column in memory.
pub(super) const MAX_FILES: usize = 64;
/// Maximum input bytes per merge, which also bounds the merged file.
const MAX_BYTES: u64 = 1 << 30;
/// The upper size bound of the smallest class.
const FIRST_CLASS_BYTES: u64 = 1 << 20;
/// The class of rowsets that are too large to be merged.
const TOO_LARGE: u32 = 5;

/// If rows merge by key, newer rowsets are merged into the oldest once it is at most this many times their total size.
const BASE_MERGE_RATIO: u64 = 4;
/// Like `BASE_MERGE_RATIO`, for a merge across an older compaction boundary. The next backup based on that boundary
/// then uploads at most three times the changed bytes.
const CROSSING_RATIO: u64 = 2;
/// How many of the latest compaction boundaries are never crossed: the newest backup's version and the visible version.
const PROTECTED_BOUNDARIES: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    /// A merge of rowsets in the smallest size class: at most 64 MiB in total.
    Small,
    /// A merge of rowsets in any larger size class.
    Large,
}

impl Size {
    fn classes(self) -> Range<u32> {
        match self {
            Size::Small => 0..1,
            Size::Large => 1..TOO_LARGE,
        }
    }
}

/// The positions of the rowsets to merge, or `None` if no merge is needed. Skips the inclusive version ranges in
/// `merging`.
pub(crate) fn choose(meta: &TabletMeta, merging: &[(u64, u64)], size: Size) -> Option<Range<usize>> {
    let busy = |rowset: &Rowset| merging.iter().any(|(from, to)| (*from..=*to).contains(&rowset.from));
    let class = |rowset: &Rowset| if busy(rowset) { TOO_LARGE } else { class_of(rowset) };
    let classes: Vec<u32> = meta.rowsets.iter().map(class).collect();
    let many = classes.iter().filter(|class| **class < TOO_LARGE).count() >= MANY_ROWSETS;
    let block = last_block(meta).filter(|_| size == Size::Small);
    let segments = between_boundaries(meta, block.iter().flat_map(|block| [block.start, block.end]));
    let base = match size {
        Size::Large => base_merge(meta, &segments),
        Size::Small => block
            .filter(|block| segments.contains(block) && classes[block.clone()].iter().all(|class| *class == 0))
            .and_then(|block| fitting_prefix(&meta.rowsets, block, 2)),
    };
    base.filter(|window| !meta.rowsets[window.clone()].iter().any(busy)).or_else(|| {
        size.classes().find_map(|class| {
            segments.iter().find_map(|segment| {
                let mut from = segment.start;
                while from < segment.end {
                    let to = from + classes[from..segment.end].iter().take_while(|other| **other <= class).count();
                    let found = choose_in_run(&meta.rowsets, &classes, class, many, from..to);
                    if found.is_some() {
                        return found;
                    }
                    from = to + 1;
                }
                None
            })
        })
    })
}

/// The positions of the rowsets that make up the last complete [`VERSION_BLOCK`], if the tablet is backed up.
fn last_block(meta: &TabletMeta) -> Option<Range<usize>> {
    let end = meta.version - meta.version % VERSION_BLOCK;
    let start = end.checked_sub(VERSION_BLOCK).filter(|_| !meta.boundaries.is_empty())?;
    let after = |version: u64| meta.rowsets.partition_point(|rowset| rowset.from <= version);
    Some(after(start)..after(end))
}

/// The index ranges of the runs of rowsets that neither a compaction boundary nor one of `more_cuts` separates.
fn between_boundaries(meta: &TabletMeta, more_cuts: impl Iterator<Item = usize>) -> Vec<Range<usize>> {
    let mut cuts: BTreeSet<usize> = more_cuts.chain([0, meta.rowsets.len()]).collect();
    let is_crossed = |boundary: &u64| {
        meta.rowsets.iter().any(|rowset| !rowset.files.is_empty() && (rowset.from..rowset.to).contains(boundary))
    };
    for boundary in meta.boundaries.iter().filter(|boundary| !is_crossed(boundary)) {
        // An empty rowset may span a boundary. Cut before and after it, so that it is merged with neither side.
        cuts.insert(meta.rowsets.partition_point(|rowset| rowset.to <= *boundary));
        cuts.insert(meta.rowsets.partition_point(|rowset| rowset.from <= *boundary));
    }
    cuts.iter().zip(cuts.iter().skip(1)).map(|(start, end)| *start..*end).collect()
}

/// If rows merge by key: the oldest non-empty rowset plus newer ones, once they are big enough to overwrite much of it.
fn base_merge(meta: &TabletMeta, segments: &[Range<usize>]) -> Option<Range<usize>> {
    let first = meta
        .rowsets
        .iter()
        .position(|rowset| !rowset.files.is_empty())
        .filter(|_| !meta.schema.model.is_duplicate())?;
    let bytes = |range: Range<usize>| meta.rowsets[range].iter().map(size).sum::<u64>();
    // Chooses a merge in `first..end` if the rowsets from `newer` on have at least 1/`ratio` of the older ones' size.
    let merge = |newer: usize, end: usize, ratio: u64| {
        let window = fitting_prefix(&meta.rowsets, first..end, SAME_CLASS).filter(|window| window.end > newer)?;
        let (old, new) = (bytes(first..newer), bytes(newer..window.end));
        (old + new >= FIRST_CLASS_BYTES && new * ratio >= old).then_some(window)
    };
    let oldest = segments.iter().find(|segment| segment.contains(&first))?;
    merge(first + 1, oldest.end, BASE_MERGE_RATIO).or_else(|| {
        let firm = meta.boundaries.iter().rev().take(PROTECTED_BOUNDARIES).min()?;
        let next = segments.iter().find(|segment| segment.start >= oldest.end && bytes((*segment).clone()) > 0)?;
        merge(oldest.end, next.end, CROSSING_RATIO).filter(|window| meta.rowsets[window.end - 1].to <= *firm)
    })
}

/// Chooses a merge within `run`, a sequence of adjacent rowsets no larger than `class`.
fn choose_in_run(
    rowsets: &[Rowset],
    classes: &[u32],
    class: u32,
    many: bool,
    run: Range<usize>,
) -> Option<Range<usize>> {
    let (first, least) = if class == 0 || many {
        (run.start, MIN_ROWSETS)
    } else {
        let mut same = run.clone().filter(|at| classes[*at] == class);
        let first = same.next()?;
        if same.count() + 1 < SAME_CLASS {
            return None;
        }
        (first, SAME_CLASS)
    };
    (first..(run.end + 1).saturating_sub(least)).find_map(|at| fitting_prefix(rowsets, at..run.end, least))
}

/// The longest prefix of `run` that fits the limits of one merge, if it has at least `least` rowsets.
fn fitting_prefix(rowsets: &[Rowset], run: Range<usize>, least: usize) -> Option<Range<usize>> {
    let (from, mut end, mut files, mut bytes) = (run.start, run.start, 0, 0);
    while end < run.end && end - from < MAX_ROWSETS {
        files += rowsets[end].files.len();
        bytes += size(&rowsets[end]);
        if files > MAX_FILES || bytes > MAX_BYTES {
            break;
        }
        end += 1;
    }
    (end - from >= least).then_some(from..end)
}

fn size(rowset: &Rowset) -> u64 {
    rowset.files.iter().map(|file| file.bytes).sum()
}

fn class_of(rowset: &Rowset) -> u32 {
    let units = size(rowset) / FIRST_CLASS_BYTES;
    // Class 0 is below `FIRST_CLASS_BYTES`; each further class is four times as large.
    units.checked_ilog(4).map_or(0, |class| class + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::DataFile;
    use crate::tablet::testing::schema;
    use coffer_table::Model;
    use proptest::prelude::*;

    const MIB: u64 = 1 << 20;

    /// The next merge when no other is running.
    fn choose(meta: &TabletMeta) -> Option<Range<usize>> {
        [Size::Small, Size::Large].into_iter().find_map(|size| super::choose(meta, &[], size))
    }

    fn tablet(sizes: &[u64]) -> TabletMeta {
        let file = |bytes: u64| DataFile { name: String::new(), bytes, rows: 1, blake3: String::new() };
        let files = |bytes: u64| if bytes == 0 { Vec::new() } else { vec![file(bytes)] };
        let empty = TabletMeta::empty(7, 1, 2, schema());
        sizes.iter().fold(empty, |meta, bytes| meta.next(files(*bytes)))
    }

    /// Merges until nothing is left to merge. Returns the resulting meta and the bytes written.
    fn settle(mut meta: TabletMeta) -> (TabletMeta, u64) {
        let mut written = 0;
        while let Some(window) = choose(&meta) {
            assert!(window.len() >= SAME_CLASS || Some(&window) == last_block(&meta).as_ref());
            let inputs: Vec<Rowset> = meta.rowsets[window.clone()].to_vec();
            let bytes = inputs.iter().map(size).sum();
            assert!(bytes <= MAX_BYTES);
            written += bytes;
            let file = DataFile { name: String::new(), bytes, rows: 1, blake3: String::new() };
            let (from, to) = (inputs[0].from, inputs[inputs.len() - 1].to);
            meta.rowsets.splice(window, [Rowset { from, to, rows: 1, files: vec![file], emptied: false }]);
            meta.check().unwrap();
        }
        (meta, written)
    }

    #[test]
    fn a_backed_up_tablet_keeps_its_last_block_of_versions_in_one_rowset() {
        let (mut meta, load) = (tablet(&[]), tablet(&[1_000]).rowsets.remove(0).files);
        for _ in 0..400 {
            meta = meta.next(load.clone());
            meta.boundaries = [meta.version - 1].into();
            meta = settle(meta).0;
            let end = meta.version - meta.version % VERSION_BLOCK;
            if (2 * VERSION_BLOCK..meta.version).contains(&end) {
                assert!(meta.rowsets.iter().any(|rowset| (rowset.from, rowset.to) == (end + 1 - VERSION_BLOCK, end)));
            }
            assert!(meta.rowsets.len() < 3 * MIN_ROWSETS);
        }
    }

    #[test]
    fn classes() {
        let class = |bytes: u64| class_of(&tablet(&[bytes]).rowsets[0]);
        let found = [0, MIB - 1, MIB, 4 * MIB - 1, 4 * MIB, 256 * MIB - 1, 256 * MIB].map(class);
        assert_eq!(found, [0, 0, 1, 1, 2, 4, TOO_LARGE]);
    }

    /// The longest sequence of rowset sizes, in classes up to `class`, in which no class has enough members to merge.
    fn mixed(class: u32) -> Vec<u64> {
        if class == 0 {
            return vec![1; MIN_ROWSETS - 1];
        }
        let between = mixed(class - 1);
        let mut all = between.clone();
        for _ in 1..SAME_CLASS {
            all.push(MIB << (2 * (class - 1)));
            all.extend(&between);
        }
        all
    }

    #[test]
    fn small_neighbours_go_first_and_large_rowsets_stay() {
        assert_eq!(choose(&tablet(&[1; MIN_ROWSETS - 1])), None);
        assert_eq!(choose(&tablet(&[1; MIN_ROWSETS])), Some(0..MIN_ROWSETS));
        let mut sizes = vec![64 * MIB; 20];
        sizes.extend([1; MIN_ROWSETS]);
        assert_eq!(choose(&tablet(&sizes)), Some(20..20 + MIN_ROWSETS));
        assert_eq!(choose(&tablet(&[64 * MIB; 20])), Some(0..16), "a gibibyte");
        assert_eq!(choose(&tablet(&[64 * MIB, 1, 64 * MIB, 64 * MIB])), None);
        assert_eq!(choose(&tablet(&[1, 64 * MIB, 1, 64 * MIB, 64 * MIB, 64 * MIB, 1])), Some(1..7));
        assert_eq!(choose(&tablet(&[2 << 30; 100])), None);
        // In this order, no class has enough neighbours, so nothing is merged until there are too many rowsets.
        assert_eq!(choose(&tablet(&mixed(1))), None);
        assert!(mixed(2).len() > MANY_ROWSETS && choose(&tablet(&mixed(2))).is_some());
    }

    #[test]
    fn small_rowsets_are_merged_beside_a_large_merge_and_never_twice_at_once() {
        let mut sizes = vec![64 * MIB; 4];
        sizes.extend([1; MIN_ROWSETS]);
        let meta = tablet(&sizes);
        let all = meta.rowsets.len();
        // Versions begin at 2.
        let (large, small) = ((2, 5), (6, 5 + MIN_ROWSETS as u64));
        assert_eq!(super::choose(&meta, &[], Size::Large), Some(0..all));
        assert_eq!(super::choose(&meta, &[large], Size::Small), Some(4..all));
        assert_eq!(super::choose(&meta, &[large], Size::Large), None);
        assert_eq!(super::choose(&meta, &[small], Size::Large), Some(0..4));
        assert_eq!(super::choose(&meta, &[large, small], Size::Small), None);
    }

    fn keyed(model: Model, sizes: &[u64], boundaries: &[u64]) -> TabletMeta {
        let mut meta = TabletMeta { boundaries: boundaries.to_vec(), ..tablet(sizes) };
        meta.schema.model = model;
        meta
    }

    fn settled_ranges(sizes: &[u64], boundaries: &[u64]) -> Vec<(u64, u64)> {
        let (meta, _) = settle(keyed(Model::Duplicate, sizes, boundaries));
        meta.rowsets.iter().map(|rowset| (rowset.from, rowset.to)).collect()
    }

    #[test]
    fn each_side_of_a_boundary_is_merged_separately() {
        assert_eq!(settled_ranges(&[1; 24], &[17, 9]), [(2, 9), (10, 17), (18, 25)]);
        assert_eq!(settled_ranges(&[1; 9], &[2]), [(2, 2), (3, 10)]);
        assert_eq!(settled_ranges(&[1; 8], &[1, 9, 99]), [(2, 9)], "these boundaries separate nothing");
    }

    #[test]
    fn an_empty_rowset_across_a_boundary_joins_neither_side() {
        let mut sizes = [1; 18];
        sizes[8..10].fill(0);
        assert_eq!(settled_ranges(&sizes, &[10]), [(2, 9), (10, 11), (12, 19)]);
    }

    #[test]
    fn key_models_merge_into_the_oldest_rowset_at_a_quarter_of_its_size() {
        for model in [Model::Unique, Model::Aggregate] {
            let chosen = |sizes: &[u64]| choose(&keyed(model, sizes, &[]));
            assert_eq!(chosen(&[12 * MIB, MIB, MIB, MIB]), Some(0..4));
            assert_eq!(chosen(&[12 * MIB + 1, MIB, MIB, MIB]), None);
            assert_eq!(chosen(&[0, 12 * MIB, MIB, MIB, MIB]), Some(1..5));
            assert_eq!(chosen(&[300 * MIB, 25 * MIB, 25 * MIB, 25 * MIB]), Some(0..4));
            assert_eq!(chosen(&[900 * MIB, 80 * MIB, 80 * MIB, 80 * MIB]), None, "too large");
            assert_eq!(chosen(&[12, 1, 1, 1]), None, "too small");
            assert_eq!(chosen(&[MIB; 3]), None, "too few");
            assert_eq!(chosen(&[0]), None);
            assert_eq!(chosen(&[]), None);
        }
        assert_eq!(choose(&tablet(&[12 * MIB, MIB, MIB, MIB])), None, "DUPLICATE KEY overwrites nothing");
    }

    #[test]
    fn a_base_merge_respects_boundaries_and_running_merges() {
        let sizes = [64 * MIB, 16 * MIB, MIB, MIB, MIB];
        assert_eq!(choose(&keyed(Model::Unique, &sizes, &[5])), Some(0..4));
        assert_eq!(choose(&keyed(Model::Unique, &sizes, &[2])), None);
        let meta = keyed(Model::Unique, &sizes, &[]);
        assert_eq!(super::choose(&meta, &[], Size::Large), Some(0..5));
        assert_eq!(super::choose(&meta, &[(4, 6)], Size::Large), None);
        assert_eq!(super::choose(&meta, &[], Size::Small), None);
    }

    #[test]
    fn a_single_backup_to_another_repository_does_not_keep_overwritten_rows() {
        let sizes = [12 * MIB, 4 * MIB, MIB, MIB, MIB];
        assert_eq!(choose(&keyed(Model::Unique, &sizes, &[2, 5, 5])), Some(0..4));
        assert_eq!(choose(&keyed(Model::Unique, &sizes, &[2, 5])), None, "version 2 is the newest backup");
        assert_eq!(choose(&keyed(Model::Unique, &[12 * MIB, MIB, MIB, MIB, MIB], &[2, 5, 5])), None, "too few changes");
        let (mut merged, _) = settle(keyed(Model::Unique, &sizes, &[2, 5, 5]));
        merged.boundaries = vec![2];
        assert_eq!(between_boundaries(&merged, std::iter::empty()).len(), 1, "a crossed boundary is ignored");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]

        #[test]
        fn no_merge_crosses_a_firm_boundary(
            model in prop_oneof![Just(Model::Duplicate), Just(Model::Unique)],
            sizes in proptest::collection::vec(prop_oneof![Just(0_u64), 1..MIB, MIB..80 * MIB], 1..120),
            boundaries in proptest::collection::vec(1_u64..120, 1..10),
        ) {
            let (meta, _) = settle(keyed(model, &sizes, &boundaries));
            for rowset in meta.rowsets.iter().filter(|rowset| !rowset.files.is_empty()) {
                let firm = if model.is_duplicate() { usize::MAX } else { PROTECTED_BOUNDARIES };
                prop_assert!(!boundaries.iter().rev().take(firm).any(|boundary| (rowset.from..rowset.to).contains(boundary)));
            }
        }

        #[test]
        fn rowset_count_and_write_amplification_stay_low(sizes in proptest::collection::vec(0_u64..3_000_000, 1..150)) {
            let empty = TabletMeta::empty(7, 1, 2, schema());
            let (mut meta, mut written) = (empty, 0);
            for bytes in &sizes {
                let file = DataFile { name: String::new(), bytes: *bytes, rows: 1, blake3: String::new() };
                let (settled, more) = settle(meta.next(vec![file]));
                (meta, written) = (settled, written + more);
                prop_assert!(meta.rowsets.len() < 2 * MANY_ROWSETS, "{}", meta.rowsets.len());
            }
            let loaded: u64 = sizes.iter().sum();
            prop_assert!(written <= 8 * loaded + 100 * FIRST_CLASS_BYTES, "{written} of {loaded}");
        }
    }
}
