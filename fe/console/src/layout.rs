//! The frame of every page, and the elements that pages share.

use crate::console::{REUSE, Visit};
use crate::fields::url;
use crate::{format, text};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use coffer_stdx::{Error, ErrorKind, Result};
use maud::{DOCTYPE, Html, html};

pub(crate) const PAGE_ROWS: usize = 50;
/// The MySQL error number of a statement whose user has been dropped.
const ACCOUNT_IS_GONE: u16 = 1045;
/// A page says so if it shows something that was read at least this many seconds ago.
const NOTABLE_AGE_S: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Undo,
    Jobs,
    Repositories,
    Schedules,
    Notifications,
    Nodes,
}

const NAVIGATION: [(Section, &str, &str); 7] = [
    (Section::Overview, "/", "Overview"),
    (Section::Undo, "/undo", "Undo"),
    (Section::Jobs, "/jobs", "Jobs"),
    (Section::Repositories, "/repositories", "Repositories"),
    (Section::Schedules, "/schedules", "Schedules"),
    (Section::Notifications, "/notifications", "Notifications"),
    (Section::Nodes, "/nodes", "Nodes"),
];

#[derive(Debug, Clone, Copy)]
pub(crate) struct Page<'a> {
    pub(crate) section: Section,
    pub(crate) title: &'a str,
    /// Seconds between refreshes.
    pub(crate) refresh: Option<u32>,
}

impl Page<'_> {
    pub(crate) fn render(self, visit: &Visit, content: Result<Html>) -> Response {
        self.render_form(visit, content, None)
    }

    /// Like [`Page::render`], but also shows `refusal`, the error that rejected a form, above the content.
    pub(crate) fn render_form(self, visit: &Visit, content: Result<Html>, refusal: Option<&Error>) -> Response {
        self.frame(visit, &Html::default(), content, refusal)
    }

    /// Like [`Page::render`], with a form above the content. Refreshes leave the form and its input alone.
    pub(crate) fn render_below(self, visit: &Visit, form: &Html, content: Result<Html>) -> Response {
        self.frame(visit, form, content, None)
    }

    /// Like [`Page::render_below`]. If the content is not ready, renders a placeholder that the browser reloads.
    pub(crate) fn render_slow(self, visit: &Visit, form: &Html, content: Result<Option<Html>>) -> Response {
        if let Some(content) = content.transpose() {
            return self.frame(visit, form, content, None);
        }
        visit.notice.iter().for_each(|notice| visit.leave_notice(notice.clone()));
        let reuse = self.refresh.is_none().then_some((REUSE, "true"));
        let query: Vec<_> = visit.fields.iter().filter(|(key, _)| *key != REUSE).chain(reuse).collect();
        let waiting = html! { p #pending.notice.busy role="status" { "Still reading. This page reloads by itself." } };
        let page = Page { refresh: None, ..self }.frame(visit, &Html::default(), Ok(waiting), None);
        ([(header::REFRESH, format!("0; url={}", url(&visit.path, &query)))], page).into_response()
    }

    fn frame(self, visit: &Visit, fixed: &Html, content: Result<Html>, refusal: Option<&Error>) -> Response {
        let error = refusal.or(content.as_ref().err());
        if error.is_some_and(|error| error.number() == ACCOUNT_IS_GONE) {
            visit.console.sessions().close(&visit.token);
            return Redirect::to("/login").into_response();
        }
        let body = html! {
            a.skip href="#content" { "Skip to content" }
            header {
                a.brand href="/" { "Coffer" }
                nav aria-label="Sections" {
                    @for (section, path, name) in NAVIGATION {
                        a href=(path) aria-current=[(section == self.section).then_some("page")] { (name) }
                    }
                }
                (form(visit, "/logout", &[], html! { span { (visit.who.user) } button { "Log out" } }))
            }
            main #content tabindex="-1" {
                h1 { (self.title) }
                p #stale.notice.bad role="alert" hidden { "This page is out of date: the last refresh failed. Retrying." }
                @if let Some(notice) = &visit.notice {
                    div.notice.(if notice.failed { "bad" } else { "good" }) role="status" {
                        (text::message(&notice.text))
                        @for warning in &notice.warnings { p { "Warning: " (warning) } }
                    }
                }
                (fixed)
                div #live data-refresh=[self.refresh] {
                    (age_note(visit))
                    @if let Some(error) = error { (problem(error)) }
                    @if let Ok(content) = &content { (content) }
                }
            }
            footer { "Coffer " (env!("CARGO_PKG_VERSION")) ". Times are UTC." }
        };
        document(error.map_or(StatusCode::OK, status_of), self.title, &body)
    }
}

fn age_note(visit: &Visit) -> Html {
    let (seconds, query) =
        (visit.age().as_secs(), visit.fields.iter().filter(|(key, _)| ![REUSE, "page"].contains(key)));
    html! {
        @if seconds >= NOTABLE_AGE_S && !visit.is_post() {
            p.muted { "As of " (format::duration(seconds)) " ago. " a href=(url(&visit.path, &Vec::from_iter(query))) { "Read again" } }
        }
    }
}

pub(crate) fn document(status: StatusCode, title: &str, body: &Html) -> Response {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Coffer" }
                link rel="icon" href="/console/icon.svg";
                link rel="stylesheet" href="/console/style.css";
                script defer src="/console/live.js" {}
            }
            body { (body) }
        }
    };
    (status, axum::response::Html(page.into_string())).into_response()
}

pub(crate) fn status_of(error: &Error) -> StatusCode {
    match error.kind() {
        ErrorKind::Denied => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Bug => StatusCode::INTERNAL_SERVER_ERROR,
        kind if kind.is_transient() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

pub(crate) fn problem(error: &Error) -> Html {
    html! { div.notice.bad role="alert" { (text::message(error.message())) } }
}

pub(crate) fn form(visit: &Visit, action: &str, hidden: &[(&str, &str)], content: Html) -> Html {
    html! {
        form method="post" action=(action) {
            input type="hidden" name="csrf" value=(visit.csrf);
            @for (name, value) in hidden { input type="hidden" name=(name) value=(value); }
            (content)
        }
    }
}

/// A form with one button. `subject` goes into its `aria-label`, by which `live.js` restores focus after a refresh.
pub(crate) fn button(visit: &Visit, action: &str, hidden: &[(&str, &str)], text: &str, subject: &str) -> Html {
    form(visit, action, hidden, html! { button aria-label={ (text) ": " (subject) } { (text) } })
}

/// A link that looks like a [`button`].
pub(crate) fn link_button(path: &str, query: &[(&str, &str)], text: &str, subject: &str) -> Html {
    html! { a.button href=(url(path, query)) aria-label={ (text) ": " (subject) } { (text) } }
}

/// A number of rows or other things.
pub(crate) fn number(value: Option<u64>, absent: &str) -> Html {
    html! { @if let Some(value) = value { span.figure { (format::number(value)) } } @else { span.muted { (absent) } } }
}

pub(crate) fn bytes(count: u64) -> Html {
    html! { span.figure { (format::bytes(count)) } }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warning,
    Bad,
    Busy,
    Neutral,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Warning => "warning",
            Tone::Bad => "bad",
            Tone::Busy => "busy",
            Tone::Neutral => "neutral",
        }
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Html {
    html! { span.badge.(tone.class()) { (text) } }
}

/// Renders a table. On a narrow screen each row becomes a card, with the headings as labels.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [Html; N]>) -> Html {
    html! {
        table {
            thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
            tbody {
                @for row in rows {
                    tr { @for (heading, cell) in headings.iter().zip(row) { td data-label=(heading) { div { (cell) } } } }
                }
            }
        }
    }
}

pub(crate) fn time(cell: Option<&str>, absent: &str) -> Html {
    html! {
        @if let Some(cell) = cell {
            // A narrow column may wrap between the date and the time of day, but not at a hyphen.
            @let (day, clock) = cell.trim_end_matches(" UTC").split_once(' ').unwrap_or((cell, ""));
            time { span.figure { (day) } " " (clock) }
        } @else { span.muted { (absent) } }
    }
}

/// Placeholder for an empty list, with an example statement that creates an entry.
pub(crate) fn empty(text: &str, statement: &str) -> Html {
    html! { div.empty { p { (text) } pre { (statement) } } }
}

/// A link to another page of the list at `path`, with the same filters.
pub(crate) fn page_link(visit: &Visit, path: &str, text: &str, page: usize) -> Html {
    let number = page.to_string();
    let query: Vec<_> = visit.fields.iter().filter(|(key, _)| *key != "page").chain([("page", &*number)]).collect();
    html! { a href=(url(path, &query)) { (text) } }
}

/// The part of `items` that the `page` field selects, and links to the other pages.
pub(crate) fn paged<'a, T>(visit: &Visit, path: &str, items: &'a [T]) -> (&'a [T], Html) {
    let pages = items.len().div_ceil(PAGE_ROWS).max(1);
    let page = visit.fields.get("page").parse().unwrap_or(1).clamp(1, pages);
    let link = |text: &str, to: usize| page_link(visit, path, text, to);
    let links = html! {
        @if pages > 1 {
            nav.pages aria-label="Pages" {
                @if page > 1 { (link("First", 1)) (link("Previous", page - 1)) }
                span { "Page " (page) " of " (pages) }
                @if page < pages { (link("Next", page + 1)) (link("Last", pages)) }
            }
        }
    };
    (items.chunks(PAGE_ROWS).nth(page - 1).unwrap_or_default(), links)
}
