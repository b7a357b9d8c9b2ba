//! Tunes glibc's allocator for a steady flow of network buffers.

/// glibc then keeps up to twice this much free memory at the top of each arena.
const THRESHOLD_BYTES: usize = 4 << 20;

/// Keeps glibc from returning each freed buffer to the kernel, only to fault it in again for the next. Freeing a mapped
/// block raises the mmap and trim thresholds; see `M_MMAP_THRESHOLD` in mallopt(3).
pub(crate) fn tune() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(THRESHOLD_BYTES)));
}
