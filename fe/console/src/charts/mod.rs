//! Charts as inline SVG. Labels are HTML, so they keep their size when a chart is scaled.

pub(crate) mod growth;
pub(crate) mod snapshots;
pub(crate) mod timeline;

use crate::format;
use maud::{Html, html};

/// The width of a chart over time, in the units of its view box.
const WIDTH: i64 = 1_000;

/// The times that a chart shows, in milliseconds since the epoch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
}

impl Window {
    pub(crate) fn overlaps(self, start_ms: i64, end_ms: i64) -> bool {
        start_ms <= self.last_ms && end_ms >= self.first_ms
    }

    /// The position of a time. One outside the window is at its edge.
    fn x(self, ms: i64) -> i64 {
        ((ms - self.first_ms) * WIDTH / (self.last_ms - self.first_ms).max(1)).clamp(0, WIDTH)
    }

    fn axis(self) -> Html {
        html! { div.axis { @for ms in [self.first_ms, self.last_ms] { span { (format::time(ms / 1_000)) } } } }
    }
}
