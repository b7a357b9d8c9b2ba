//! The timeline of a database: one lane for its snapshots, its archive, its copy and its statements.

use super::{WIDTH, Window};
use crate::cluster::Row;
use crate::format;
use crate::points::{Kind, Point};
use maud::{Html, html};
use std::collections::BTreeMap;

/// The width of the mark of an instant. Marks of one kind that are closer than this are drawn once.
const TICK: i64 = 6;

/// How a mark is drawn. Later ones cover earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Look {
    Gap,
    Range,
    Snapshot,
    Held,
    Doubtful,
    Damaged,
    Statement,
}

impl Look {
    const LEGEND: [Look; 7] =
        [Look::Snapshot, Look::Held, Look::Range, Look::Gap, Look::Doubtful, Look::Damaged, Look::Statement];

    /// The CSS class, and the name in the legend.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Look::Gap => ("gap", "gap"),
            Look::Range => ("range", "any moment"),
            Look::Snapshot => ("stored", "snapshot"),
            Look::Held => ("held", "on hold"),
            Look::Doubtful => ("doubtful", "partial or misdated"),
            Look::Damaged => ("damaged", "damaged"),
            Look::Statement => ("statement", "statement"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Mark {
    look: Look,
    start_ms: i64,
    end_ms: i64,
    title: String,
}

/// The marks of a recovery point. A range that damage ends has two.
pub(crate) fn marks_of_point(point: &Point<'_>) -> impl Iterator<Item = Mark> + use<> {
    let look = match (point.state(), point.kind) {
        ("GAP", _) => Look::Gap,
        ("DAMAGED", _) => Look::Damaged,
        _ if !point.is_restorable() || point.is_partial() => Look::Doubtful,
        _ if point.is_held() => Look::Held,
        (_, Kind::Snapshot) => Look::Snapshot,
        _ => Look::Range,
    };
    let (start_ms, end_ms) = (point.start_ms, point.end_ms);
    let title = if point.kind == Kind::Snapshot { point.label() } else { look.names().1 }.to_owned();
    let is_cut = look == Look::Range && !point.message().is_empty();
    let cut = is_cut.then(|| Mark { look: Look::Damaged, start_ms: end_ms, end_ms, title: point.message().to_owned() });
    [Mark { look, start_ms, end_ms, title }].into_iter().chain(cut)
}

/// The mark of a row of `SHOW PROC '/history/<database>'`. It stands for the moment before the statement.
pub(crate) fn mark_of_statement(row: Row<'_>) -> Option<Mark> {
    let ms = format::parse_time_ms(row.get("Before"))?;
    let title = format!("{} {}", row.get("Kind"), row.get("Tables"));
    Some(Mark { look: Look::Statement, start_ms: ms, end_ms: ms, title })
}

/// Draws the lanes, each with its title. `live.js` shows the slider, and lets it and clicks choose the moment.
pub(crate) fn render(window: Window, lanes: &[(String, Vec<Mark>)]) -> Html {
    let is_used = |look: &Look| lanes.iter().flat_map(|(_, marks)| marks).any(|mark| mark.look == *look);
    html! {
        figure #lanes data-first=(window.first_ms) data-last=(window.last_ms) {
            figcaption.legend { @for (class, name) in Look::LEGEND.into_iter().filter(is_used).map(Look::names) { span.key.(class) { (name) } } }
            @for (title, marks) in lanes { div.lane-title { (title) } (lane(window, title, marks)) }
            (window.axis())
            input #slider type="range" min="0" max=(WIDTH) value=(WIDTH) aria-label="Move the moment" hidden;
        }
    }
}

fn lane(window: Window, title: &str, marks: &[Mark]) -> Html {
    let mut drawn = BTreeMap::new();
    for mark in marks.iter().filter(|mark| window.overlaps(mark.start_ms, mark.end_ms)) {
        let (x, end) = (window.x(mark.start_ms), window.x(mark.end_ms));
        drawn.entry((mark.look, x / TICK, end / TICK)).or_insert((mark, x.min(WIDTH - TICK), (end - x).max(TICK)));
    }
    html! {
        svg.lane viewBox={ "0 0 " (WIDTH) " 1" } preserveAspectRatio="none" role="img" aria-label={ (title) "; the tables below list them" } {
            @for (mark, x, width) in drawn.into_values() {
                @let instant = (mark.start_ms == mark.end_ms).then_some(mark.start_ms);
                rect.(mark.look.names().0) x=(x) width=(width) height="1" data-time=[instant] {
                    title {
                        (mark.title) ": " (format::time(mark.start_ms / 1_000))
                        @if instant.is_none() { " to " (format::time(mark.end_ms / 1_000)) }
                    }
                }
            }
            line.cursor x1=(WIDTH) x2=(WIDTH) y2="1" {}
        }
    }
}
