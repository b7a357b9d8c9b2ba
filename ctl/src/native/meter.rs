//! The progress bar of a `native` command, and its count of the bytes read from the source.

use crate::client::progress;
use indicatif::{ProgressBar, ProgressFinish};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone)]
pub(super) struct Meter {
    bar: ProgressBar,
    source_bytes: Arc<AtomicU64>,
}

impl Meter {
    pub(super) fn new() -> Meter {
        Meter { bar: progress::spinner("listing").with_finish(ProgressFinish::AndClear), source_bytes: Arc::default() }
    }

    /// Starts a step of `bytes` bytes, or of unknown size.
    pub(super) fn begin(&self, what: String, bytes: Option<u64>) {
        self.bar.reset();
        self.bar.set_message(what);
        match bytes {
            Some(total) => progress::set_bytes(&self.bar, 0, total),
            None => progress::set_unknown(&self.bar),
        }
    }

    pub(super) fn hidden() -> Meter {
        Meter { bar: ProgressBar::hidden(), source_bytes: Arc::default() }
    }

    /// Prints a line to standard error, above the bar.
    pub(super) fn print(&self, text: &str) {
        self.while_hidden(|| crate::screen::stderr_line(text));
    }

    pub(super) fn while_hidden<T>(&self, work: impl FnOnce() -> T) -> T {
        self.bar.suspend(work)
    }

    pub(super) fn advance(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    pub(super) fn read_from_source(&self, bytes: u64) {
        self.source_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.advance(bytes);
    }

    pub(super) fn source_bytes(&self) -> u64 {
        self.source_bytes.load(Ordering::Relaxed)
    }
}
