//! One past moment of a database: each table's rows then and now, and the form that brings tables back.

pub(crate) mod confirm;

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::sql::moment::{Moment, Place};
use crate::{format, review, sql, text};
use axum::response::Response;
use coffer_stdx::{Error, ErrorKind, Result};
use maud::{Markup, html};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The values of the field `source`.
const HISTORY: &str = "history";
const REPOSITORY: &str = "repository";

/// A POST comes from the review page and carries this form's earlier input.
pub(crate) async fn page(visit: Visit) -> Response {
    with_error(&visit, None).await
}

async fn with_error(visit: &Visit, error: Option<&Error>) -> Response {
    let title = format!("Go back in {}", visit.fields.get("database"));
    let page = Page { section: Section::Overview, title: &title, refresh: None };
    match content(visit).await.transpose() {
        Some(content) => page.render_form(visit, content, error),
        None => page.render_slow(visit, &Markup::default(), Ok(None)),
    }
}

/// What a RESTORE DATABASE to the moment would read, from its EXPLAIN.
struct Source<'a> {
    label: &'a str,
    timestamp: &'a str,
    /// Describes the archived changes that it adds to the snapshot.
    archive: Option<&'a str>,
}

impl<'a> Source<'a> {
    fn of(plan: &'a Table) -> Option<Source<'a>> {
        let read = |kind: &str| {
            Some(plan.rows().find(|row| row.get("Action") == "READ" && row.get("Type") == kind)?.get("Detail"))
        };
        let (label, timestamp) = read("SNAPSHOT")?.strip_prefix('\'')?.rsplit_once("' of ")?;
        Some(Source { label, timestamp, archive: read("ARCHIVE") })
    }

    fn describe(&self, moment: &Moment<'_>) -> Markup {
        let taken = format::parse_timestamp(self.timestamp).unwrap_or(0);
        let earlier = u64::try_from(moment.ms / 1_000 - taken).unwrap_or(0);
        html! {
            "Snapshot " (text::wrap(self.label)) " of " (layout::time(Some(&format::time(taken)), ""))
            @if let Some(archive) = self.archive { ", with the archived " (archive) "." }
            @else if earlier > 0 { ". " strong { "Changes in the " (format::duration(earlier)) " from then to the chosen moment are not included." } }
        }
    }
}

/// What is known about one table or view.
#[derive(Default)]
struct Known<'a> {
    /// Its row in `SHOW PROC '/history/<database>/<time>'`, if it is a live table.
    live: Option<Row<'a>>,
    is_in_backup: bool,
    is_view: bool,
    rows_in_backup: Option<u64>,
}

impl Known<'_> {
    fn is_in_history(&self) -> bool {
        self.live.is_some_and(|row| row.optional("Changed").is_some())
    }
}

async fn content(visit: &Visit) -> Result<Option<Markup>> {
    let moment = Moment::of(&visit.fields)?;
    // Run only to check the privilege.
    visit.read("SHOW REPOSITORIES").await?;
    let explain =
        (!moment.repository.is_empty()).then(|| format!("EXPLAIN {}", moment.restore(&[], Place::NewDatabase)));
    let (rows, explain) = (visit.start(&moment.rows()?)?, explain.map(|sql| visit.start(&sql)).transpose()?);
    let live = match visit.wait(rows).await {
        None => return Ok(None),
        Some(Err(error)) if error.kind() == ErrorKind::NotFound => None,
        Some(rows) => Some(rows?),
    };
    let plan = match explain {
        Some(explain) => visit.wait(explain).await,
        None => Some(Err(Error::not_found("There is no repository."))),
    };
    let Some(plan) = plan else { return Ok(None) };
    let mut counts = Arc::default();
    if let Some(source) = plan.as_deref().ok().and_then(Source::of).filter(|source| source.archive.is_none()) {
        let read = visit.start(&sql::proc(&[
            "repositories",
            moment.repository,
            "snapshots",
            source.label,
            source.timestamp,
        ])?)?;
        let Some(read) = visit.wait(read).await else { return Ok(None) };
        counts = read.unwrap_or_default();
    }

    let mut tables: BTreeMap<&str, Known<'_>> =
        visit.fields.all("table").map(|name| (name, Known::default())).collect();
    for row in live.iter().flat_map(|live| live.rows()) {
        tables.entry(row.get("Table")).or_default().live = Some(row);
    }
    for row in plan.iter().flat_map(|plan| plan.rows()).filter(|row| row.optional("Table").is_some()) {
        let known = tables.entry(row.get("Table")).or_default();
        (known.is_in_backup, known.is_view) = (true, row.get("Type") == "VIEW");
    }
    for row in counts.rows() {
        tables.entry(row.get("Table")).or_default().rows_in_backup = row.number("Rows");
    }
    Ok(Some(form(visit, &moment, &tables, &plan, live.is_some())))
}

fn form(
    visit: &Visit,
    moment: &Moment<'_>,
    tables: &BTreeMap<&str, Known<'_>>,
    plan: &Result<Arc<Table>>,
    exists: bool,
) -> Markup {
    let fields = &visit.fields;
    let (chosen, source) = (fields.all("table").collect::<HashSet<_>>(), plan.as_deref().ok().and_then(Source::of));
    let is_all = chosen.is_empty() && fields.get("source").is_empty();
    let has_history = tables.values().any(Known::is_in_history);
    let uses_history = match fields.get("source") {
        // A snapshot alone may be older than the moment, but history is exact.
        "" if fields.get("snapshot").is_empty() && source.as_ref().is_none_or(|source| source.archive.is_none()) => {
            let mut wanted = tables
                .iter()
                .filter(|(name, known)| chosen.contains(*name) || (is_all && known.is_in_backup && !known.is_view));
            has_history && wanted.all(|(_, known)| known.is_in_history())
        }
        given => given == HISTORY,
    };
    let place = Place::parse(fields.get("place")).unwrap_or(match (exists, is_all) {
        (false, _) => Place::Replace,
        (true, true) => Place::NewDatabase,
        (true, false) => Place::Beside,
    });
    let is_checked = |name: &str, known: &Known<'_>| {
        chosen.contains(name) || (is_all && if uses_history { known.is_in_history() } else { known.is_in_backup })
    };
    let mut listed: Vec<_> = tables.iter().collect();
    listed.sort_by_key(|(name, _)| !chosen.contains(*name));
    let rows = listed.into_iter().map(|(name, known)| cells(name, known, is_checked(name, known), plan.is_ok()));
    let choice = |field: &str, value: &str, is_checked: bool, title: &str, note: Markup| {
        html! { label.check { input type="radio" name=(field) value=(value) checked[is_checked]; span { (title) small { (note) } } } }
    };
    let example = chosen.iter().min().or(tables.keys().next()).copied().unwrap_or("table");
    let target =
        |place| text::wrap(&format!("{}.{}", moment.target_database(place), moment.target_table(example, place)));
    let inputs = html! {
        div.stack {
            label.check hidden { input #all-tables type="checkbox"; "Select all" }
            (layout::table(["Table", "Rows then", "Rows now", "In the backup"], rows))
            fieldset.card {
                legend { "Take them from" }
                @if !moment.repository.is_empty() {
                    (choice("source", REPOSITORY, !uses_history, &format!("Repository {}", moment.repository),
                        source.as_ref().map(|source| source.describe(moment)).unwrap_or_default()))
                    @match plan { Ok(plan) => { (review::warnings(plan)) } Err(error) => { div.notice.warning { (text::message(error.message())) } } }
                }
                @if has_history {
                    (choice("source", HISTORY, uses_history, "The tables' history", html! { "Exactly the rows of this moment. It needs no backup." }))
                } @else { p.muted { "No table's history reaches this moment." } }
            }
            fieldset.card {
                legend { "Put them" }
                (choice("place", Place::Beside.name(), place == Place::Beside, "Beside the live tables", html! { "such as " (target(Place::Beside)) }))
                (choice("place", Place::NewDatabase.name(), place == Place::NewDatabase, "Into a new database", html! { "such as " (target(Place::NewDatabase)) }))
                (choice("place", Place::Replace.name(), place == Place::Replace, "Under their own names",
                    html! { "Live tables of those names are replaced, and their rows go to the recycle bin." }))
                label { "Ending of new names" input name="suffix" value=(moment.suffix) required; }
            }
            div { button.primary { "Review restore" } " " span.muted { "Nothing changes until you confirm." } }
        }
    };
    let hidden = ["database", "repository", "time", "snapshot", "before"].map(|field| (field, fields.get(field)));
    html! {
        p.verdict.neutral {
            (layout::time(Some(&format::exact_time(moment.ms)), "")) " UTC"
            @if !fields.get("before").is_empty() { ", just before " (text::wrap(fields.get("before"))) }
            small { a href=(url("/timeline", &hidden[..2])) { "Choose another moment" } }
        }
        (layout::form(visit, "/moment/review", &hidden, inputs))
    }
}

fn cells(name: &str, known: &Known<'_>, is_checked: bool, has_plan: bool) -> [Markup; 4] {
    let number = |column: &str| known.live.and_then(|row| row.number(column));
    let has_changed = known.live.is_some_and(|row| row.get("Changed") == "true");
    [
        html! {
            label.check {
                input type="checkbox" name="table" value=(name) checked[is_checked];
                span { (text::wrap(name)) @if has_changed { " " (layout::badge(Tone::Warning, "CHANGED SINCE")) } }
            }
        },
        layout::number(
            number("RowsThen"),
            if known.is_view {
                "view"
            } else if known.is_in_history() {
                "not counted"
            } else {
                "not in history"
            },
        ),
        layout::number(
            number("RowsNow"),
            if known.is_view {
                "view"
            } else if known.live.is_some() {
                "not counted"
            } else {
                "no such table"
            },
        ),
        html! {
            @if let Some(rows) = known.rows_in_backup { (format::number(rows)) " rows" }
            @else if known.is_in_backup { "yes" }
            @else { span.muted { @if has_plan { "no" } @else { "unknown" } } }
        },
    ]
}
