//! Splits a list of packs into tasks.

/// Maximum bytes per task. Kept small because a failed task is repeated in full.
const MAX_BYTES: u64 = 1 << 30;
const MAX_PACKS: usize = 1_000;
/// Maximum blobs per task, so that its blob lists fit in one gRPC message. A single pack always fits.
const MAX_BLOBS: usize = 32_000;

/// Splits `packs` into consecutive batches: at least `wanted`, given enough packs. `size` returns (bytes, blobs).
pub(crate) fn split<T>(packs: Vec<T>, wanted: usize, size: impl Fn(&T) -> (u64, usize)) -> Vec<Vec<T>> {
    let max_packs = (packs.len() / wanted.max(1)).clamp(1, MAX_PACKS);
    let (mut batches, mut bytes, mut blobs) = (Vec::<Vec<T>>::new(), 0, 0);
    for pack in packs {
        let (more_bytes, more_blobs) = size(&pack);
        (bytes, blobs) = (bytes + more_bytes, blobs + more_blobs);
        match batches.last_mut() {
            Some(last) if last.len() < max_packs && bytes <= MAX_BYTES && blobs <= MAX_BLOBS => last.push(pack),
            _ => {
                batches.push(vec![pack]);
                (bytes, blobs) = (more_bytes, more_blobs);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_bounded_and_keep_the_order() {
        let lengths = |packs: Vec<(u64, usize)>, wanted| {
            let batches = split(packs.clone(), wanted, |pack| *pack);
            assert_eq!(batches.concat(), packs);
            batches.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(lengths(vec![(1, 1); 8], 4), [2, 2, 2, 2]);
        assert_eq!(lengths(vec![(1, 1); 2], 4), [1, 1]);
        assert_eq!(lengths(vec![(1, 1), (1, 65_536), (1, 1), (1, 1), (5 << 30, 1)], 1), [1, 1, 2, 1]);
        assert!(lengths(Vec::new(), 0).is_empty());
    }
}
