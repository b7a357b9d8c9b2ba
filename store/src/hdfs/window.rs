//! Limits the unacknowledged bytes of an upload.
//!
//! hdfs-native keeps every packet until it is acknowledged, up to 13 MiB per file, and does not report how many it
//! holds. So each piece carries a window permit, which is released when the last reference to its buffer is dropped.

use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum unacknowledged bytes per file.
pub(super) const WINDOW_BYTES: usize = 3 << 20;
/// Maximum bytes passed to hdfs-native in one write.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// Size of a write that is sent despite a full window, to detect a dead DataNode: one HDFS packet.
pub(super) const PROBE_BYTES: usize = 64 << 10;
/// Initial wait for acknowledgements before a probe is sent. Doubles after each probe.
const INITIAL_PROBE_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Window {
    free: Arc<Semaphore>,
}

/// The next bytes to send.
pub(super) enum Admitted {
    /// A piece that fits in the window.
    Piece(Bytes),
    /// A small piece to send although the window is full. hdfs-native notices a dead DataNode only when it has data to
    /// send, so waiting alone might never end.
    Probe(Bytes),
}

/// A buffer that releases its window permit when dropped.
struct Tracked {
    bytes: Bytes,
    _part: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Window {
    pub(super) fn new() -> Window {
        Window { free: Arc::new(Semaphore::new(WINDOW_BYTES)) }
    }

    /// Splits the next piece off `rest` once the window has room, or an `Admitted::Probe` after a timeout. `probes` is
    /// the number of consecutive probes so far.
    pub(super) async fn admit(&self, rest: &mut Bytes, probes: u32) -> Admitted {
        let size = rest.len().min(PIECE_BYTES);
        let free = Arc::clone(&self.free).acquire_many_owned(size as u32);
        match tokio::time::timeout(INITIAL_PROBE_DELAY * (1 << probes.min(8)), free).await {
            // `part` is always `Ok`, because the semaphore is never closed.
            Ok(part) => Admitted::Piece(Bytes::from_owner(Tracked { bytes: rest.split_to(size), _part: part.ok() })),
            Err(_) => Admitted::Probe(rest.split_to(size.min(PROBE_BYTES))),
        }
    }

    /// Whether all bytes sent within the window have been acknowledged.
    pub(super) fn is_empty(&self) -> bool {
        self.free.available_permits() == WINDOW_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_window_fills_probes_and_empties() {
        let window = Window::new();
        let mut rest = Bytes::from(vec![7; WINDOW_BYTES + 3 * PROBE_BYTES]);
        let mut held = Vec::new();
        while rest.len() > 3 * PROBE_BYTES {
            let Admitted::Piece(piece) = window.admit(&mut rest, 0).await else { panic!("there is room") };
            assert!(piece.iter().all(|byte| *byte == 7));
            held.push(piece);
        }
        assert!(!window.is_empty());
        let Admitted::Probe(probe) = window.admit(&mut rest, 0).await else { panic!("there is no room") };
        assert_eq!(probe.len(), PROBE_BYTES);
        // A slice of a piece keeps the whole piece's permit.
        let part = held.remove(0).slice(10..20);
        held.clear();
        assert!(!window.is_empty());
        drop(part);
        assert!(window.is_empty());
        assert!(matches!(window.admit(&mut rest, 0).await, Admitted::Piece(piece) if piece.len() == 2 * PROBE_BYTES));
    }
}
