//! Charts of a repository's snapshots.

use crate::format;
use crate::snapshots::Snapshot;
use maud::{Html, html};

/// Number of time intervals, one bar each, that the timeline is divided into.
const BINS: usize = 100;
/// Minimum number of bar slots in a chart, so that a few bars stay narrow.
const MIN_BARS: usize = 20;
const HEIGHT: f64 = 100.0;

/// A chart of when the snapshots were taken, from the oldest until now. Gaps are periods without a snapshot.
pub(crate) fn timeline(snapshots: &[&Snapshot], now: i64) -> Html {
    let first = snapshots.iter().map(|snapshot| snapshot.time).min().unwrap_or(now);
    let last = snapshots.iter().map(|snapshot| snapshot.time).fold(now, i64::max);
    let span = last - first + 1;
    let mut bins = [(0_usize, 0_usize); BINS];
    for snapshot in snapshots {
        let (count, damaged) = &mut bins[((snapshot.time - first) * BINS as i64 / span) as usize];
        *count += 1;
        *damaged += usize::from(snapshot.is_damaged());
    }
    html! {
        figure {
            figcaption { "Timeline" }
            svg.timeline viewBox={ "0 0 " (BINS) " 1" } preserveAspectRatio="none" role="img" aria-label="Snapshots over time" {
                @for (at, (count, damaged)) in bins.into_iter().enumerate().filter(|(_, (count, _))| *count > 0) {
                    rect.(if damaged > 0 { "damaged" } else { "stored" }) x=(at) width="0.8" height="1" {
                        title {
                            (format::time(first + at as i64 * span / BINS as i64)) ": " (format::count(count, "snapshot"))
                            @if damaged > 0 { ", " (damaged) " damaged" }
                        }
                    }
                }
            }
            div.axis { span { (format::time(first)) } span { (format::time(last)) } }
        }
    }
}

/// A bar chart of each snapshot's logical size and the bytes that it added to the repository, oldest first.
pub(crate) fn sizes(newest_first: &[&Snapshot]) -> Html {
    let largest = newest_first.iter().map(|snapshot| snapshot.logical_bytes).max().unwrap_or(0);
    let bar = |class: &str, at: usize, bytes: u64| {
        // Use a minimum height of 1, so that a small nonzero size stays visible.
        let height = if bytes == 0 { 0.0 } else { (HEIGHT * bytes as f64 / largest as f64).max(1.0) };
        html! { rect.(class) x=(at) y=(format!("{:.1}", HEIGHT - height)) width="0.8" height=(format!("{height:.1}")) {} }
    };
    html! {
        figure {
            figcaption {
                "Size of the snapshots on this page"
                span.key.logical { "logical" }
                span.key.stored { "uploaded by this backup" }
            }
            div.axis { span { (format::bytes(largest)) } }
            svg.sizes viewBox={ "0 0 " (newest_first.len().max(MIN_BARS)) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label="Uploaded and logical bytes of each snapshot; the table below has the figures" {
                @for (at, snapshot) in newest_first.iter().rev().enumerate() {
                    g {
                        title { (snapshot.label) ": uploaded " (format::bytes(snapshot.new_bytes)) " of " (format::bytes(snapshot.logical_bytes)) }
                        (bar("logical", at, snapshot.logical_bytes))
                        (bar("stored", at, snapshot.new_bytes))
                    }
                }
            }
            div.axis { span { "oldest first" } }
        }
    }
}
