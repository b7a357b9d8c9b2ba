//! Login, logout, cookies, CSRF checks and security headers.

use crate::cluster::Identity;
use crate::console::{Console, Visit};
use crate::fields::Fields;
use crate::layout;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, FromRequest, Request, State};
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use coffer_stdx::{Error, ErrorKind};
use maud::html;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// Header that marks an automatic refresh by `live.js`. Such a request must not consume the pending `Notice`.
const REFRESH_HEADER: &str = "x-coffer-refresh";
/// Candidate landing pages after login, each with a cheap statement that needs the same privilege.
const FIRST_PAGES: [(&str, &str); 2] = [("/", "SHOW BACKUP SCHEDULES"), ("/nodes", "SHOW FRONTENDS")];
/// Timeout for each probe statement of [`FIRST_PAGES`], which may be waiting for a leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Whether a browser says that another site, or another port of this host, made the request.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    match (text(headers, "sec-fetch-site"), text(headers, "origin")) {
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => origin.split_once("://").map(|(_, host)| host) != text(headers, "host"),
        (None, None) => false,
    }
}

/// Middleware for every console route: rejects cross-origin POSTs and adds the security headers.
pub(crate) async fn protect(request: Request, next: Next) -> Response {
    let forged = request.method() == Method::POST && is_cross_origin(request.headers());
    let mut response = if forged { refuse_form() } else { next.run(request).await };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn refuse_form() -> Response {
    let body = html! {
        main.narrow {
            h1 { "Nothing was changed" }
            p { "The form came from another site or from an earlier login. " a href="/" { "Open the console" } " and try again." }
        }
    };
    layout::document(StatusCode::FORBIDDEN, "Form refused", &body)
}

fn cookie_name(console: &Console) -> String {
    format!("coffer_session_{}", console.options.port)
}

/// Redirects to `to` and sets the session cookie. An empty `token` deletes the cookie.
fn with_cookie(console: &Console, token: &str, to: &str) -> Response {
    let secure = if console.options.https { "; Secure" } else { "" };
    let expired = if token.is_empty() { "; Max-Age=0" } else { "" };
    let cookie = format!("{}={token}; Path=/; HttpOnly; SameSite=Lax{secure}{expired}", cookie_name(console));
    ([(header::SET_COOKIE, cookie)], Redirect::to(to)).into_response()
}

fn token(console: &Console, headers: &HeaderMap) -> String {
    let name = cookie_name(console);
    let lines = headers.get_all(header::COOKIE).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    let value = |line: &str| {
        line.split(';').find_map(|one| Some(one.trim().strip_prefix(&name)?.strip_prefix('=')?.to_owned()))
    };
    lines.into_iter().find_map(|line| value(&line)).unwrap_or_default()
}

impl FromRequest<Arc<Console>> for Visit {
    type Rejection = Response;

    async fn from_request(request: Request, console: &Arc<Console>) -> Result<Visit, Response> {
        let (token, is_post) = (token(console, request.headers()), request.method() == Method::POST);
        let shows_notice = !is_post && !request.headers().contains_key(REFRESH_HEADER);
        let found = console
            .sessions()
            .find(&token, Instant::now())
            .map(|session| (session.who.clone(), session.csrf.clone(), session.notice.take_if(|_| shows_notice)));
        let (who, csrf, notice) = found.ok_or_else(|| Redirect::to("/login").into_response())?;
        let (path, began) = (request.uri().path().to_owned(), (!is_post).then(Instant::now));
        let fields = match is_post {
            true => Fields::parse(&Bytes::from_request(request, console).await.map_err(IntoResponse::into_response)?),
            false => Fields::parse(request.uri().query().unwrap_or_default().as_bytes()),
        };
        // Compare hashes of the CSRF tokens, because `blake3::Hash` compares in constant time.
        if is_post && blake3::hash(fields.get("csrf").as_bytes()) != blake3::hash(csrf.as_bytes()) {
            return Err(refuse_form());
        }
        Ok(Visit {
            console: Arc::clone(console),
            token,
            who,
            csrf,
            fields,
            notice,
            path,
            began,
            oldest_read: Mutex::default(),
        })
    }
}

fn login_page(user: &str, error: Option<&Error>) -> Response {
    let body = html! {
        main.narrow {
            h1 { "Log in to Coffer" }
            @if let Some(error) = error { (layout::problem(error)) }
            form.card.stack method="post" action="/login" {
                label { "User" input name="user" value=(user) required autofocus autocomplete="username" autocapitalize="none"; }
                label { "Password" input name="password" type="password" autocomplete="current-password"; }
                button.primary { "Log in" }
            }
            p.muted { "Use the same account as with a MySQL client. Backups and restores need the ADMIN privilege." }
        }
    };
    layout::document(error.map_or(StatusCode::OK, layout::status_of), "Log in", &body)
}

pub(crate) async fn login_form() -> Response {
    login_page("", None)
}

/// The first page that the account may view. Falls back to the overview, which names the missing privilege.
async fn first_page(console: &Console, who: &Identity) -> &'static str {
    for (path, probe) in FIRST_PAGES {
        match tokio::time::timeout(PROBE_TIMEOUT, console.cluster.read(who, probe)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::Denied => {}
            _ => return path,
        }
    }
    "/"
}

pub(crate) async fn log_in(
    State(console): State<Arc<Console>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    body: Bytes,
) -> Response {
    let (fields, host) = (Fields::parse(&body), client.ip().to_canonical().to_string());
    match console.cluster.log_in(fields.get("user"), fields.get("password"), &host).await {
        Ok(who) => {
            let page = first_page(&console, &who).await;
            let token = console.sessions().open(who, Instant::now());
            with_cookie(&console, &token, page)
        }
        Err(error) => login_page(fields.get("user"), Some(&error)),
    }
}

pub(crate) async fn log_out(visit: Visit) -> Response {
    visit.console.sessions().close(&visit.token);
    with_cookie(&visit.console, "", "/login")
}
