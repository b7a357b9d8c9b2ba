//! The HTTP server for web pages and stream loads, plain or over TLS, with header size limits and timeouts.

use crate::listener::{self, Handshake, Io};
use crate::{secret, tls};
use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::{AUTHORIZATION, CONNECTION, DATE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use coffer_stdx::net::Listener;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, UNIX_EPOCH};
use tokio::task::JoinSet;

/// What the Doris Kafka connector puts between the parts of a label.
const KAFKA_LABEL_MARK: &[u8] = b"__KC_";
/// Maximum number of headers per request.
const MAX_HEADERS: usize = 100;
/// Maximum number of headers that are parsed. Beyond it, the HTTP library answers 431 itself, without a body.
const MAX_PARSED_HEADERS: usize = 1_024;
/// Maximum size of a request's headers, and of the read buffer.
const MAX_HEAD_BYTES: usize = 256 << 10;
/// Timeout for reading a request's headers, including the idle time before it on a kept-alive connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves `routes` until shutdown begins and all requests in progress are answered.
pub async fn serve(listener: impl Into<Listener>, routes: Router, shutdown: Shutdown) {
    let tls = tls::loaded();
    let greeting = tls.client_facing.filter(|_| tls.https).map_or(Handshake::None, Handshake::Https);
    let mut port_of = listener::open(listener.into(), greeting);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = shutdown.begun() => break,
            io = port_of.recv() => match io {
                Some(io) => drop(connections.spawn(serve_connection(io, routes.clone(), shutdown.clone()))),
                None => break,
            },
            Some(_) = connections.join_next() => {}
        }
    }
    drop(port_of);
    while connections.join_next().await.is_some() {}
}

async fn serve_connection(io: Io, routes: Router, shutdown: Shutdown) {
    let peer: SocketAddr = io.peer();
    let routes = TowerToHyperService::new(routes);
    let answer = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(ConnectInfo(peer));
        let count = request.headers().len();
        // The parser's buffer can grow to twice its limit before that is noticed.
        let bytes: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let answer = (count <= MAX_HEADERS && bytes <= MAX_HEAD_BYTES).then(|| routes.call(request));
        async move {
            match answer {
                Some(answer) => answer.await.map(with_date),
                None => Ok(too_many_headers(count, bytes)),
            }
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    builder.max_headers(MAX_PARSED_HEADERS).max_buf_size(MAX_HEAD_BYTES);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), answer));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = shutdown.begun() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "a connection broke");
    }
}

/// The doctor reads the clock from this header. The one that hyper adds is cached, and stands still after a step back.
fn with_date(answer: Response) -> Response {
    ([(DATE, httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(now_ms())))], answer).into_response()
}

fn too_many_headers(count: usize, bytes: usize) -> Response {
    let text = match count > MAX_HEADERS {
        true => format!("the request has {count} headers; send at most {MAX_HEADERS}\n"),
        false => format!("the request's headers have {bytes} bytes; send at most {MAX_HEAD_BYTES}\n"),
    };
    (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, [(CONNECTION, "close")], text).into_response()
}

/// Middleware that requires the cluster's metrics token (`Authorization: Bearer`). No token is needed if the cluster
/// has no secret, or if the request is `public`: `metrics_public` is set or a cluster user has logged in.
pub async fn need_metrics_token(public: bool, request: Request, next: Next) -> Response {
    let given = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    if public || !secret::is_known() || secret::is_metrics_token(given) {
        return next.run(request).await;
    }
    let text =
        "the metrics token of the cluster is needed: `cofferctl secret metrics-token`, or option metrics_public\n";
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Bearer realm=\"coffer\"")], text).into_response()
}

/// The status for a stream load that is denied with `usual`. The Doris Kafka connector takes any status but 200 for success
/// and drops its batch, so it gets the denial in the body alone. So does a request with the header `denial_status:200`.
pub fn load_denial_status(request: &HeaderMap, usual: StatusCode) -> StatusCode {
    let header = |name: &str| request.get(name).map_or(&[][..], |value| value.as_bytes().trim_ascii());
    let is_kafka = header("label").windows(KAFKA_LABEL_MARK.len()).any(|part| part == KAFKA_LABEL_MARK);
    if is_kafka || header("denial_status") == b"200" { StatusCode::OK } else { usual }
}

#[cfg(test)]
mod tests;
