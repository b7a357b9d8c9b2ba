//! What a RESTORE DATABASE to a moment would read, from its EXPLAIN.

use crate::cluster::Table;
use crate::sql::moment::Moment;
use crate::{format, layout, text};
use maud::{Html, html};

pub(super) struct Source<'a> {
    pub(super) label: &'a str,
    pub(super) timestamp: &'a str,
    /// Describes the archived changes that it adds to the snapshot.
    pub(super) archive: Option<&'a str>,
}

impl<'a> Source<'a> {
    pub(super) fn of(plan: &'a Table) -> Option<Source<'a>> {
        let read = |kind: &str| {
            Some(plan.rows().find(|row| row.get("Action") == "READ" && row.get("Type") == kind)?.get("Detail"))
        };
        let (label, timestamp) = read("SNAPSHOT")?.strip_prefix('\'')?.rsplit_once("' of ")?;
        Some(Source { label, timestamp, archive: read("ARCHIVE") })
    }

    fn taken_s(&self) -> i64 {
        format::parse_timestamp(self.timestamp).unwrap_or(0)
    }

    /// How much earlier than the moment its rows are from; `None` if they are of that moment.
    pub(super) fn earlier(&self, moment: &Moment<'_>) -> Option<String> {
        let seconds = u64::try_from(moment.ms / 1_000 - self.taken_s()).unwrap_or(0);
        (self.archive.is_none() && (seconds > 0 || moment.snapshot.is_empty()))
            .then(|| format::duration(seconds.max(1)))
    }

    pub(super) fn describe(&self) -> Html {
        html! {
            "Snapshot " (text::wrap(self.label)) " of " (layout::time(Some(&format::time(self.taken_s())), ""))
            @if let Some(archive) = self.archive { ", with the archived " (archive) }
        }
    }

    pub(super) fn warning(&self, moment: &Moment<'_>) -> Html {
        html! {
            @if let Some(earlier) = self.earlier(moment) {
                p.notice.warning { "The repository has only an earlier snapshot. Changes in the " (earlier) " from then to the chosen moment are not included." }
            }
        }
    }
}
