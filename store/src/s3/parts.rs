//! Chooses multipart upload part sizes from S3's limits and the available memory. No I/O.
//!
//! S3 allows 5 MiB to 5 GiB per part, 10,000 parts and 5 TiB per object. Parts start small, so that small objects and
//! many streams need little memory. With a length hint all parts have one size; without one the size doubles
//! periodically, so that 5 TiB fit. A part stays in memory until it is stored, so none may exceed half the memory
//! budget; the rest is for other objects. An object that would need more than 10,000 such parts is rejected up front.

/// S3's maximum object size.
pub(super) const MAX_OBJECT_BYTES: u64 = 5 << 40;
/// The minimum part size, and the largest object stored by a single request.
pub(crate) const MIN_PART_BYTES: usize = 8 << 20;
/// The maximum part size. S3's own limit of 5 GiB is too much to buffer.
const MAX_PART_BYTES: usize = 1 << 30;
pub(super) const MAX_PARTS: u64 = 10_000;
const DOUBLE_EVERY: u32 = 640;
pub(super) const MIB: u64 = 1 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    /// The object's length hint; 0 if unknown.
    announced: u64,
    /// The initial part size for an object without a length hint.
    smallest: usize,
    /// The largest part size that the memory budget allows.
    largest: usize,
}

impl Sizes {
    /// Part sizes for an object of about `hint` bytes. `smallest` is the initial size, usually [`MIN_PART_BYTES`], and
    /// `memory` is the memory budget for the parts of all objects.
    pub(crate) fn new(hint: Option<u64>, smallest: usize, memory: u64) -> Sizes {
        let half = usize::try_from(memory / 2).unwrap_or(MAX_PART_BYTES);
        Sizes { announced: hint.unwrap_or(0), smallest, largest: half.min(MAX_PART_BYTES).max(smallest) }
    }

    pub(super) fn largest(&self) -> usize {
        self.largest
    }

    /// The part size that the object needs, if that exceeds what the memory budget allows.
    pub(super) fn unaffordable_part_size(&self) -> Option<u64> {
        let needed = self.announced.div_ceil(MAX_PARTS);
        (needed > self.largest as u64).then_some(needed)
    }

    /// The size of part `number`, counted from 1.
    pub(crate) fn of(&self, number: u32) -> usize {
        // Plan for only 90% of the maximum part count, because the hint may be a little short.
        let needed = self.announced.div_ceil(MAX_PARTS * 9 / 10).next_multiple_of(MIB);
        let even = self.smallest.max(usize::try_from(needed).unwrap_or(MAX_PART_BYTES)).min(self.largest);
        if u64::from(number) <= self.announced.div_ceil(even as u64) {
            return even;
        }
        let doublings = (number.saturating_sub(1) / DOUBLE_EVERY).min(7);
        (self.smallest << doublings).clamp(even, self.largest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIB: u64 = 1 << 40;

    fn sizes(hint: Option<u64>) -> Sizes {
        Sizes::new(hint, MIN_PART_BYTES, 4 << 30)
    }

    #[test]
    fn large_objects_fit_without_a_hint() {
        let sizes = sizes(None);
        let all: u64 = (1..=MAX_PARTS as u32).map(|number| sizes.of(number) as u64).sum();
        assert!(all >= MAX_OBJECT_BYTES, "{all}");
        let first_5_gib: u64 = (1..=640).map(|number| sizes.of(number) as u64).sum();
        assert_eq!(first_5_gib, 5 << 30);
        assert_eq!(sizes.of(1), MIN_PART_BYTES);
    }

    #[test]
    fn on_a_small_scale_parts_double_at_the_same_numbers() {
        let small = Sizes::new(None, 8 << 10, 64 << 20);
        assert_eq!([1, 640, 641, 1_281].map(|number| small.of(number)), [8 << 10, 8 << 10, 16 << 10, 32 << 10]);
    }

    #[test]
    fn a_hint_sizes_the_parts_from_the_start() {
        assert_eq!(sizes(Some(100 << 20)).of(1), MIN_PART_BYTES);
        let first = sizes(Some(TIB)).of(1);
        assert!(first as u64 * MAX_PARTS >= TIB && first < 200 << 20, "{first}");
        assert_eq!(sizes(Some(u64::MAX)).of(1), MAX_PART_BYTES);
        let largest = sizes(Some(MAX_OBJECT_BYTES));
        let all: u64 = (1..=MAX_PARTS as u32).map(|number| largest.of(number) as u64).sum();
        assert!(all >= MAX_OBJECT_BYTES && largest.of(1) < 600 << 20, "{all}");
        // The size stays constant up to the hinted length, and grows beyond it.
        let announced = sizes(Some(70 << 30));
        assert_eq!([1, 641, 8_960].map(|number| announced.of(number)), [MIN_PART_BYTES; 3]);
        assert_eq!(announced.of(8_961), MAX_PART_BYTES);
    }

    #[test]
    fn parts_use_at_most_half_the_budget_and_oversized_objects_are_detected_early() {
        const HALF: u64 = 32 << 20;
        let of = |bytes: u64| Sizes::new(Some(bytes), MIN_PART_BYTES, 2 * HALF);
        let most = HALF * MAX_PARTS;
        for (bytes, lacking) in [(1, None), (most, None), (most + 1, Some(HALF + 1)), (5 * TIB, Some(549_755_814))] {
            assert_eq!(of(bytes).unaffordable_part_size(), lacking, "{bytes}");
            assert!((1..=MAX_PARTS as u32).all(|number| of(bytes).of(number) as u64 <= HALF), "{bytes}");
        }
        let all: u64 = (1..=MAX_PARTS as u32).map(|number| of(most).of(number) as u64).sum();
        assert_eq!(all, most);
        // A budget below two minimum parts still allows one minimum part.
        assert_eq!(Sizes::new(None, MIN_PART_BYTES, 1 << 20).of(9_999), MIN_PART_BYTES);
    }
}
