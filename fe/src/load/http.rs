//! Redirects stream loads to a backend. `PUT /api/{db}/{table}/_stream_load` and `_stream_load_2pc`, which ends a
//! two-phase load, return 307 with a live backend, chosen round-robin. The body is never read, so a client that sends
//! `Expect: 100-continue` does not send it here.
//!
//! As in Doris and StarRocks, the credentials are repeated in the URL, because clients drop the Authorization header
//! when they follow a redirect to another host.

use super::Loads;
use super::ledger::{LoadDetails, statement};
use crate::load::probe::Port;
use crate::login::{basic_credentials, host_of};
use axum::Router;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::header::{CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::put;
use coffer_fe_meta::error::number;
use coffer_proto::tls::http_scheme;
use coffer_stdx::secret::Secret;
use coffer_stdx::{Error, Result};
use std::fmt::Write;
use std::net::SocketAddr;
use tokio::time::Instant;

pub fn routes(loads: Loads) -> Router {
    Router::new()
        .route("/api/{db}/{table}/_stream_load", put(redirect))
        .route("/api/{db}/_stream_load_2pc", put(redirect_end))
        .route("/api/{db}/{table}/_stream_load_2pc", put(redirect_end))
        .merge(super::connectors::routes())
        .with_state(loads)
}

/// Redirects the commit or abort of a two-phase load. The LOAD privilege is checked once the transaction is found.
async fn redirect_end(
    State(loads): State<Loads>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    uri: Uri,
) -> Response {
    let Some((user, password)) = basic_credentials(&headers) else {
        return failed(
            StatusCode::UNAUTHORIZED,
            &headers,
            &Error::denied("stream load needs a user and a password (HTTP Basic)"),
        );
    };
    if let Err(error) = loads.newest().await {
        return failed(StatusCode::OK, &headers, &error);
    }
    let host = host_of(&client.to_string());
    if let Err(error) = loads.shared.login.check(&user, password.reveal(), &host).await {
        return failed(StatusCode::UNAUTHORIZED, &headers, &error);
    }
    to_backend(&loads, &user, &password, &uri, &headers).await
}

async fn to_backend(loads: &Loads, user: &str, password: &Secret, uri: &Uri, headers: &HeaderMap) -> Response {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let backend = loads.reachable_backend(Port::Http).await;
    let answer = backend.and_then(|backend| location(user, password, &backend.http, path));
    match answer {
        Ok(location) => (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response(),
        Err(error) => failed(StatusCode::OK, headers, &error),
    }
}

async fn redirect(
    State(loads): State<Loads>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Path((database, table)): Path<(String, String)>,
    headers: HeaderMap,
    uri: Uri,
) -> Response {
    let since = Instant::now();
    let Some((user, password)) = basic_credentials(&headers) else {
        return failed(
            StatusCode::UNAUTHORIZED,
            &headers,
            &Error::denied("stream load needs a user and a password (HTTP Basic)"),
        );
    };
    if let Err(error) = loads.newest().await {
        return failed(StatusCode::OK, &headers, &error);
    }
    let host = host_of(&client.to_string());
    match loads.authorize(&user, password.reveal(), &host, &database, &table).await {
        Ok(_) => {}
        Err(error) if error.number() == number::TABLE_DENIED => {
            let statement = statement(&database, &table, &header(&headers, "label"));
            loads.audit_begin(LoadDetails { user, host, database, statement, since }, Err(&error));
            return failed(StatusCode::FORBIDDEN, &headers, &error);
        }
        Err(error) => return failed(StatusCode::UNAUTHORIZED, &headers, &error),
    }
    to_backend(&loads, &user, &password, &uri, &headers).await
}

fn location(user: &str, password: &Secret, backend: &str, path: &str) -> Result<HeaderValue> {
    let (user, password) = (escaped(user, is_unreserved), escaped(password.reveal(), is_unreserved));
    // Encode non-ASCII bytes in the path: some clients send them raw, but would read a header as Latin-1.
    let (scheme, path) = (http_scheme(), escaped(path, |byte| byte.is_ascii()));
    let address = format!("{scheme}://{user}:{password}@{backend}{path}");
    HeaderValue::from_str(&address)
        .map_err(|_| Error::invalid("the path of the load contains characters that are not valid in a URL"))
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Percent-encodes `text`, except for the bytes that `keep` accepts.
fn escaped(text: &str, keep: fn(u8) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if keep(byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

pub fn unauthorized(error: &Error) -> Response {
    failed(StatusCode::UNAUTHORIZED, &HeaderMap::new(), error)
}

fn header(headers: &HeaderMap, name: &str) -> String {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
}

/// A failed load's response, in the JSON format that clients expect.
fn failed(code: StatusCode, request: &HeaderMap, error: &Error) -> Response {
    let code = coffer_proto::http::load_denial_status(request, code);
    let mut body = serde_json::json!({ "Status": "Fail", "Message": error.message() });
    for (name, field) in [("label", "Label"), ("two_phase_commit", "TwoPhaseCommit")] {
        if request.contains_key(name) {
            body[field] = header(request, name).into();
        }
    }
    // The reply to a commit or abort has other field names.
    if request.contains_key("txn_operation") {
        body["status"] = "Fail".into();
        body["msg"] = error.message().into();
    }
    let mut response = (code, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response();
    if code == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"coffer\""));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_repeated_safely() {
        let (user, password) = ("root", Secret::new("p@ss:w/rd"));
        let location = location(user, &password, "10.0.0.1:8040", "/api/d/t/_stream_load?x=1").unwrap();
        assert_eq!(location, "http://root:p%40ss%3Aw%2Frd@10.0.0.1:8040/api/d/t/_stream_load?x=1");
    }

    #[test]
    fn non_ascii_names_are_encoded_exactly_once() {
        let location = location("root", &Secret::new(""), "be:8040", "/api/é/%C3%A9/_stream_load").unwrap();
        assert_eq!(location, "http://root:@be:8040/api/%C3%A9/%C3%A9/_stream_load");
    }
}
