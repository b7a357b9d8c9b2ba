//! One past moment of a database: each table's rows then and now, and the form that brings tables back.

pub(crate) mod confirm;
mod source;
mod tables;

use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::sql::moment::{Moment, Place};
use crate::{format, review, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};
use source::Source;
use std::collections::HashSet;
use tables::{Facts, Known};

/// The field that names every table on the form, so that the review can say which are left out.
const LISTED: &str = "listed";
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
        None => page.render_slow(visit, &Html::default(), Ok(None)),
    }
}

async fn content(visit: &Visit) -> Result<Option<Html>> {
    let moment = Moment::of(&visit.fields)?;
    Ok(Facts::read(visit, &moment).await?.map(|facts| form(visit, &moment, &facts)))
}

fn form(visit: &Visit, moment: &Moment<'_>, facts: &Facts) -> Html {
    let (fields, plan, mut tables) = (&visit.fields, &facts.plan, facts.tables(moment));
    let (chosen, source) = (fields.all("table").collect::<HashSet<_>>(), plan.as_deref().ok().and_then(Source::of));
    for name in &chosen {
        tables.entry(name).or_default();
    }
    let earlier = source.as_ref().and_then(|source| source.earlier(moment));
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
    let place = Place::parse(fields.get("place")).unwrap_or(match (facts.live.is_some(), is_all) {
        (false, _) => Place::Replace,
        (true, true) => Place::NewDatabase,
        (true, false) => Place::Beside,
    });
    let is_checked = |name: &str, known: &Known<'_>| {
        chosen.contains(name) || (is_all && if uses_history { known.is_in_history() } else { known.is_in_backup })
    };
    let mut listed: Vec<_> = tables.iter().collect();
    listed.sort_by_key(|(name, _)| !chosen.contains(*name));
    let rows = listed.into_iter().map(|(name, known)| known.cells(name, is_checked(name, known), earlier.as_deref()));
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
                        source.as_ref().map(Source::describe).unwrap_or_default()))
                    @if let Some(source) = &source { (source.warning(moment)) }
                    @match plan { Ok(plan) => { (review::warnings(plan)) } Err(error) => { div.notice.warning { (text::message(error.message())) } } }
                }
                @if has_history {
                    (choice("source", HISTORY, uses_history, "The tables' history", html! { "Exactly the rows of this moment, for the tables that have a history. It needs no backup." }))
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
    let is_recycled = |name: &&str| tables[name].is_in_bin && (is_all || chosen.contains(name));
    let recycled = Vec::from_iter(tables.keys().copied().filter(is_recycled));
    let hidden = ["database", "repository", "time", "snapshot", "before"].map(|field| (field, fields.get(field)));
    html! {
        p.verdict.neutral {
            (layout::time(Some(&format::exact_time(moment.ms)), "")) " UTC"
            @if !fields.get("before").is_empty() { ", just before " (text::wrap(fields.get("before"))) }
            small { a href=(url("/timeline", &hidden[..2])) { "Choose another moment" } }
        }
        @if !recycled.is_empty() {
            p.verdict.busy {
                "The recycle bin still has " (text::wrap(&format::list(&recycled))) ", with every row until the DROP. "
                a href=(url("/undo", &hidden[..1])) { "Recover from the recycle bin" }
            }
        }
        (layout::form(visit, "/moment/review", &hidden, inputs))
    }
}

fn choice(field: &str, value: &str, is_checked: bool, title: &str, note: Html) -> Html {
    html! { label.check { input type="radio" name=(field) value=(value) checked[is_checked]; span { (title) small { (note) } } } }
}
