//! A line chart of a quantity over time.

use super::{WIDTH, Window};
use maud::{Html, html};

const HEIGHT: f64 = 100.0;

/// `values` are pairs of a time and a quantity, oldest first. The scale starts at zero.
pub(crate) fn line(title: &str, window: Window, values: &[(i64, u64)], unit: fn(u64) -> String) -> Html {
    let largest = values.iter().map(|(_, value)| *value).max().unwrap_or(0);
    let place = |(ms, value): &(i64, u64)| {
        format!("{},{:.1}", window.x(*ms), HEIGHT - HEIGHT * *value as f64 / largest.max(1) as f64)
    };
    let places: Vec<String> = values.iter().map(place).collect();
    html! {
        figure {
            figcaption { (title) span.scale { "0 to " (unit(largest)) } }
            svg.line viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ (title) " over time; the table beside it has the figures" } {
                polyline points=(places.join(" ")) {}
                path d=(places.iter().map(|place| format!("M{place}h0")).collect::<String>()) {}
            }
            (window.axis())
        }
    }
}
