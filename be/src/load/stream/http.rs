//! `PUT /api/{db}/{table}/_stream_load`, `PUT /api/{db}[/{table}]/_stream_load_2pc` and `GET /api/_load_error_log`.

use super::intake::Intake;
use super::options::Extras;
use super::reply::Reply;
use super::run::{self, Credentials, Request};
use super::{StreamDeps, frontend};
use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use base64::Engine;
use coffer_proto::v1;
use coffer_stdx::secret::Secret;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::HashMap;
use std::net::SocketAddr;

pub fn routes(deps: StreamDeps) -> Router {
    Router::new()
        // Connectors request this to find a live backend.
        .route("/", get(|| async { "Coffer backend\n" }))
        .route("/api/{db}/{table}/_stream_load", put(stream_load))
        .route("/api/{db}/_stream_load_2pc", put(end_of_database))
        .route("/api/{db}/{table}/_stream_load_2pc", put(end_of_table))
        .route("/api/_load_error_log", get(error_log))
        .with_state(deps)
}

async fn stream_load(
    State(deps): State<StreamDeps>,
    Path((database, table)): Path<(String, String)>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let max_bytes = deps.config.stream_load_max_mib.get() << 20;
    let mut intake = Intake::new(body, max_bytes, headers.contains_key(header::EXPECT));
    let credentials = match credentials(&headers) {
        Ok(credentials) => credentials,
        Err(error) => {
            intake.drain().await;
            return answer(&headers, &refusal(&headers, &error));
        }
    };
    let (options, extras) = match Extras::parse_with_options(|name| headers.get(name).map(|value| value.as_bytes())) {
        Ok(options) => options,
        Err(error) => {
            intake.drain().await;
            return answer(&headers, &refusal(&headers, &error));
        }
    };
    let request =
        Request { database, table, credentials, client: client.to_string(), options, base_url: base_url(&headers) };
    // Run in a separate task, so that a client disconnect cannot cancel the load between two steps.
    let shutdown = deps.shutdown.clone();
    let load = shutdown.spawn(async move { run::run_with(&deps, request, extras, &mut intake).await });
    match load.await {
        Ok(reply) => answer(&headers, &reply),
        Err(_) => answer(&headers, &refusal(&headers, &Error::bug("the load panicked; see the log of this backend"))),
    }
}

/// The reply for a load that failed outside [`run::run`]. Connectors check the headers that it repeats.
fn refusal(headers: &HeaderMap, error: &Error) -> Reply {
    let text =
        |name: &str| String::from_utf8_lossy(headers.get(name).map_or(&[][..], |value| value.as_bytes().trim_ascii()));
    let two_phase_commit = if text("two_phase_commit").eq_ignore_ascii_case("true") { "true" } else { "false" };
    Reply { two_phase_commit, ..Reply::new(&text("label"), &text("comment")) }.fail(error)
}

async fn end_of_database(
    State(deps): State<StreamDeps>,
    Path(database): Path<String>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    end_two_phase(deps, (database, String::new()), client, headers).await
}

async fn end_of_table(
    State(deps): State<StreamDeps>,
    Path(place): Path<(String, String)>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    end_two_phase(deps, place, client, headers).await
}

/// Commit or abort a two-phase load.
async fn end_two_phase(deps: StreamDeps, place: (String, String), client: SocketAddr, headers: HeaderMap) -> Response {
    let request = match end_request(place, client, &headers) {
        Ok(request) => request,
        Err(error) => return two_phase_response(&Err(error), ""),
    };
    let deed = if request.commit { "commit" } else { "abort" };
    // Run in a separate task, so that a client disconnect cannot cancel the call between two attempts.
    let shutdown = deps.shutdown.clone();
    let done = shutdown.spawn(async move { frontend::end(&deps.load.cluster, &request).await }).await;
    two_phase_response(&done.unwrap_or_else(|_| Err(Error::bug("it panicked; see the log of this backend"))), deed)
}

fn end_request(
    (database, table): (String, String),
    client: SocketAddr,
    headers: &HeaderMap,
) -> Result<v1::EndLoadRequest> {
    let credentials = credentials(headers)?;
    let header = |name: &str| {
        let value = headers.get(name).map(|value| std::str::from_utf8(value.as_bytes()).map(str::trim));
        let value = value.transpose().map_err(|_| Error::invalid(format!("header '{name}' is not UTF-8")))?;
        Ok::<_, Error>(value.filter(|value| !value.is_empty()))
    };
    let commit = match header("txn_operation")?.unwrap_or_default().to_ascii_lowercase().as_str() {
        "commit" => true,
        "abort" => false,
        other => return Err(Error::invalid(format!("txn_operation: '{other}' is neither commit nor abort"))),
    };
    let label = header("label")?.unwrap_or_default().to_owned();
    let transaction_id = match header("txn_id")? {
        Some(id) => {
            let id = id.parse().ok().filter(|id| *id > 0);
            id.ok_or_else(|| Error::invalid("txn_id is not the number of a transaction"))?
        }
        None if label.is_empty() => return Err(Error::invalid("one of the headers txn_id and label is needed")),
        None => 0,
    };
    Ok(v1::EndLoadRequest {
        user: credentials.user,
        password: credentials.password.reveal().to_owned(),
        client: client.to_string(),
        database,
        table,
        transaction_id,
        label,
        commit,
        again: false,
    })
}

/// The reply to a two-phase commit or abort, in the format that Doris clients expect.
fn two_phase_response(done: &Result<u64>, deed: &str) -> Response {
    let (status, message) = match done {
        Ok(id) => ("Success", format!("transaction [{id}] {deed} successfully.")),
        Err(error) => ("Fail", error.message().to_owned()),
    };
    let body = serde_json::json!({ "status": status, "msg": message }).to_string() + "\n";
    let json = [(header::CONTENT_TYPE, "application/json")];
    if done.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied) {
        let realm = [(header::WWW_AUTHENTICATE, "Basic realm=\"coffer\"")];
        return (StatusCode::UNAUTHORIZED, realm, json, body).into_response();
    }
    (StatusCode::OK, json, body).into_response()
}

fn answer(request: &HeaderMap, reply: &Reply) -> Response {
    let json = [(header::CONTENT_TYPE, "application/json")];
    if reply.denied && coffer_proto::http::load_denial_status(request, StatusCode::UNAUTHORIZED) != StatusCode::OK {
        let realm = [(header::WWW_AUTHENTICATE, "Basic realm=\"coffer\"")];
        return (StatusCode::UNAUTHORIZED, realm, json, reply.json()).into_response();
    }
    (StatusCode::OK, json, reply.json()).into_response()
}

fn credentials(headers: &HeaderMap) -> Result<Credentials> {
    let missing = || Error::denied("no valid Basic authorization; give user and password, as in curl -u user:password");
    let value = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).ok_or_else(missing)?;
    let (scheme, encoded) = value.split_once(' ').ok_or_else(missing)?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return Err(missing());
    }
    let decoded = base64::engine::general_purpose::STANDARD.decode(encoded.trim()).map_err(|_| missing())?;
    let text = String::from_utf8(decoded).map_err(|_| missing())?;
    let (user, password) = text.split_once(':').ok_or_else(missing)?;
    Ok(Credentials { user: user.to_owned(), password: Secret::new(password) })
}

fn base_url(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    format!("{}://{host}", coffer_proto::tls::http_scheme())
}

/// Serve an error log. It contains table rows, so reading it requires the privilege to load into that table.
async fn error_log(
    State(deps): State<StreamDeps>,
    Query(query): Query<HashMap<String, String>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    let found = query.get("file").and_then(|name| deps.error_logs.get(name));
    let table = found.as_ref().map(|log| (log.table.0.as_str(), log.table.1.as_str()));
    if let Err(error) = login(&deps, client, &headers, table).await {
        return refused(&error);
    }
    match found {
        Some(log) => log.text.to_string().into_response(),
        None => (StatusCode::NOT_FOUND, "no such error log; only those of the last loads are kept\n").into_response(),
    }
}

/// Ask the leader whether the request has valid credentials and, if `table` is given, the privilege to load into it.
pub async fn login(
    deps: &StreamDeps,
    client: SocketAddr,
    headers: &HeaderMap,
    table: Option<(&str, &str)>,
) -> Result<()> {
    let Credentials { user, password } = credentials(headers)?;
    let (database, table) = table.unwrap_or_default();
    let request = v1::CheckLoginRequest {
        user,
        password: password.reveal().to_owned(),
        client: client.to_string(),
        database: database.to_owned(),
        table: table.to_owned(),
    };
    frontend::login(&deps.load.cluster, &request).await
}

fn refused(error: &Error) -> Response {
    let text = format!("{error}\n");
    if error.kind() == ErrorKind::Denied {
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic realm=\"coffer\"")], text)
            .into_response();
    }
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_phase_requests_name_the_transaction_and_operation() {
        let client = SocketAddr::from(([127, 0, 0, 1], 1));
        let ask = |pairs: &[(&'static str, &str)]| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, "Basic cm9vdDo=".parse().unwrap());
            pairs.iter().for_each(|(name, value)| drop(headers.insert(*name, value.as_bytes().try_into().unwrap())));
            end_request(("d".to_owned(), String::new()), client, &headers)
        };
        let found = ask(&[("txn_id", " 7 "), ("txn_operation", "Commit")]).unwrap();
        assert_eq!((found.transaction_id, found.commit, found.again), (7, true, false));
        let found = ask(&[("label", "标签"), ("txn_operation", "abort")]).unwrap();
        assert_eq!((found.transaction_id, found.label.as_str(), found.commit), (0, "标签", false));
        for (pairs, text) in [
            (&[("txn_operation", "commit")][..], "one of the headers"),
            (&[("txn_id", "7")], "neither commit nor abort"),
            (&[("txn_id", "0"), ("txn_operation", "commit")], "not the number"),
        ] {
            assert!(ask(pairs).unwrap_err().message().contains(text), "{text}");
        }
    }

    #[test]
    fn basic_credentials_are_read() {
        let with = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
            credentials(&headers)
        };
        let found = with("Basic cm9vdDpwOnc=").unwrap();
        assert_eq!((found.user.as_str(), found.password.reveal()), ("root", "p:w"));
        assert!(!format!("{found:?}").contains("p:w"));
        for bad in ["Basic", "Bearer x", "Basic !!!", "Basic cm9vdA=="] {
            assert!(with(bad).is_err(), "{bad}");
        }
        assert!(credentials(&HeaderMap::new()).is_err());
    }
}
