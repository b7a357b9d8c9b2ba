//! Examines a file that an interrupted download has left, and finds the ranges that it lacks. Blocking.
//!
//! A download writes whole pages into a file of zeros, so a missing range reads as zeros, and no journal is needed. A page that
//! really is all zeros is merely fetched again. The file is hashed once more when its gaps are filled.

use crate::tablet::DataFile;
use crate::transfer::limits::{BLOCK_BYTES, MIN_DIRECT_BYTES};
use crate::transfer::plan::MAX_FETCH_BYTES;
use coffer_stdx::{Result, fsx};
use coffer_store::blocks::ALIGNMENT;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const PAGE_BYTES: u64 = ALIGNMENT as u64;
static ZERO_PAGE: [u8; ALIGNMENT] = [0; ALIGNMENT];
/// Gaps that are closer than this are fetched in one request.
const MIN_DISTANCE_BYTES: u64 = 16 << 10;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    Whole,
    /// It lacks these ranges, which are sorted and start at page boundaries.
    Partial(Vec<Range<u64>>),
    Useless,
}

/// `check` is called between reads, and ends the examination with its error.
pub(super) fn examine(path: &Path, wanted: &DataFile, check: impl Fn() -> Result<()>) -> Result<Found> {
    let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
    let Some((stat, mut file)) = opened.ok().filter(|(stat, _)| stat.len() <= wanted.bytes) else {
        return Ok(Found::Useless);
    };
    let (mut hasher, mut gaps, mut block, mut at) = (blake3::Hasher::new(), Vec::new(), Vec::new(), 0);
    while at < stat.len() {
        check()?;
        block.clear();
        if !file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block).is_ok_and(|bytes| bytes > 0) {
            return Ok(Found::Useless);
        }
        hasher.update(&block);
        for page in block.chunks(ALIGNMENT) {
            if *page == ZERO_PAGE[..page.len()] {
                add_gap(&mut gaps, at..at + page.len() as u64);
            }
            at += page.len() as u64;
        }
    }
    if at == wanted.bytes && hasher.finalize().to_hex().as_str() == wanted.blake3 {
        return Ok(Found::Whole);
    }
    if at < wanted.bytes {
        add_gap(&mut gaps, at / PAGE_BYTES * PAGE_BYTES..wanted.bytes);
    }
    // Writing to a file with another link would change another tablet.
    let may_continue = !gaps.is_empty() && stat.nlink() == 1 && wanted.bytes >= MIN_DIRECT_BYTES as u64;
    Ok(if may_continue { Found::Partial(gaps.into_iter().flat_map(requests).collect()) } else { Found::Useless })
}

/// A gap includes the page before it, which may have been written in part.
fn add_gap(gaps: &mut Vec<Range<u64>>, gap: Range<u64>) {
    match gaps.last_mut() {
        Some(last) if gap.start <= last.end + MIN_DISTANCE_BYTES => last.end = gap.end,
        _ => gaps.push(gap.start.saturating_sub(PAGE_BYTES)..gap.end),
    }
}

fn requests(gap: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    gap.clone().step_by(MAX_FETCH_BYTES as usize).map(move |start| start..gap.end.min(start + MAX_FETCH_BYTES))
}

/// Whether a file whose gaps were filled has the wanted hash. If not, it is removed, so that the next attempt fetches all of it.
pub(super) fn confirm(path: &Path, wanted: &DataFile, check: impl Fn() -> Result<()>) -> Result<bool> {
    let is_whole = examine(path, wanted, check)? == Found::Whole;
    if is_whole { Ok(true) } else { fsx::remove(path).map(|()| false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;

    fn found(change: impl FnOnce(&mut Vec<u8>), links: bool) -> Found {
        let mut content = Vec::from_iter((0..1_000 * KIB + 5).map(|at| (at % 251) as u8 + 1));
        content[900 * KIB..904 * KIB].fill(0);
        let blake3 = blake3::hash(&content).to_hex().to_string();
        let wanted = DataFile { name: "f".into(), bytes: content.len() as u64, rows: 1, blake3 };
        change(&mut content);
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("f"), content).unwrap();
        if links {
            std::fs::hard_link(dir.path().join("f"), dir.path().join("g")).unwrap();
        }
        examine(&dir.path().join("f"), &wanted, || Ok(())).unwrap()
    }

    #[test]
    fn only_the_missing_pages_of_a_file_are_fetched_again() {
        let kib = |from: u64, to: u64| from << 10..to << 10;
        assert_eq!(found(|_| {}, true), Found::Whole);
        let with_hole = |content: &mut Vec<u8>| content[101 * KIB..200 * KIB].fill(0);
        assert_eq!(found(with_hole, false), Found::Partial(vec![kib(100, 200), kib(896, 904)]));
        let short = found(|content| content.truncate(301 * KIB), false);
        assert_eq!(short, Found::Partial(Vec::from_iter(std::iter::once(296 << 10..(1_000 << 10) + 5))));
        assert_eq!(found(with_hole, true), Found::Useless, "another tablet has that file");
        assert_eq!(found(|content| content.fill(7), false), Found::Useless);
        assert_eq!(found(|content| content.push(7), false), Found::Useless);
    }
}
