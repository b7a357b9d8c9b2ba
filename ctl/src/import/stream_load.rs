//! A stream load client over HTTP or HTTPS, for bodies that are produced while they are sent.
//!
//! Such a body cannot be resent after a redirect, so an empty request first gets the frontend's redirect to a backend.

use super::server::{CHUNK_TIMEOUT_S, Server};
use super::table::Product;
use super::{csv, json};
use base64::Engine;
use bytes::Bytes;
use coffer_proto::authority::{Authority, Refused};
use coffer_proto::messages::DATA_QUALITY_ERROR;
use coffer_stdx::net::connect_tcp;
use coffer_stdx::{Error, Result};
use futures::{Stream, TryStreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Limited, StreamBody};
use hyper::body::Frame;
use hyper::header::{AUTHORIZATION, EXPECT, HOST, LOCATION};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use reqwest::Url;
use serde::Deserialize;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Timeout for connecting, and for the frontend's response, which may wait for an election.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_REDIRECTS: usize = 3;

type Body = UnsyncBoxBody<Bytes, Error>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Load<'a> {
    pub(super) database: &'a str,
    pub(super) table: &'a str,
    pub(super) columns: &'a str,
    pub(super) label: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The load is visible, with this row count.
    Visible(u64),
    /// This load committed, but its rows are not visible yet.
    Committed,
    /// Another load has the label; nothing was loaded.
    LabelTaken,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    #[serde(alias = "status")]
    status: String,
    #[serde(default, alias = "msg")]
    message: String,
    #[serde(default)]
    number_loaded_rows: u64,
    #[serde(default)]
    number_filtered_rows: u64,
}

/// A stream load client. It does not implement `Debug`, because it holds a password.
pub(super) struct Client {
    frontend: Url,
    authorization: String,
    authority: Option<Authority>,
    product: Product,
}

impl Client {
    /// A client of the frontend at `address`, an `http://` or `https://` URL.
    pub(super) fn new(address: &str, target: &Server) -> Result<Client> {
        let login = &target.login;
        let frontend = Url::parse(address).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let frontend =
            frontend.ok_or_else(|| Error::invalid("write --to-http as http://host:port or https://host:port"))?;
        let credentials =
            base64::engine::general_purpose::STANDARD.encode(format!("{}:{}", login.user, login.password));
        let authority = login.ca.as_deref().map(Authority::read).transpose()?;
        Ok(Client { frontend, authorization: format!("Basic {credentials}"), authority, product: target.product })
    }

    pub(super) async fn check(&self) -> Result<()> {
        let mut url = self.frontend.clone();
        url.set_path("/api/health");
        let request = Request::get(url.path()).header(HOST, address(&url)).body(empty());
        let answer = with_timeout(&url, self.send(&url, request.map_err(invalid_request)?)).await;
        answer.map(drop).map_err(|error| {
            Error::new(error.kind(), format!("{}; set --to-http to the frontend's HTTP address", error.message()))
        })
    }

    /// Load `rows`. If the stream fails or is dropped, the request is cut off and the backend aborts the load.
    pub(super) async fn load(
        &self,
        load: Load<'_>,
        rows: impl Stream<Item = Result<Bytes>> + Send + 'static,
    ) -> Result<Outcome> {
        let mut url = self.frontend.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.clear().extend(["api", load.database, load.table, "_stream_load"]);
        }
        let redirect = with_timeout(&url, self.send(&url, self.request(&url, load, empty())?)).await?;
        let Some(backend) = location(&redirect, &url) else {
            return outcome(&redirect).and(Err(Error::conflict("the frontend did not name a backend for the load")));
        };
        let body = StreamBody::new(rows.map_ok(Frame::data)).boxed_unsync();
        outcome(&self.send(&backend, self.request(&backend, load, body)?).await?)
    }

    /// The state of the load with this label, such as `VISIBLE`, or `UNKNOWN` if the target has no such label.
    pub(super) async fn load_state(&self, database: &str, label: &str) -> Result<String> {
        let mut url = self.frontend.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.clear().extend(["api", database, "get_load_state"]);
        }
        url.query_pairs_mut().clear().append_pair("label", label);
        for _ in 0..=MAX_REDIRECTS {
            let request = Request::get(path_and_query(&url))
                .header(HOST, address(&url))
                .header(AUTHORIZATION, &self.authorization);
            let response = with_timeout(&url, self.send(&url, request.body(empty()).map_err(invalid_request)?)).await?;
            if let Some(leader) = location(&response, &url) {
                url = leader;
                continue;
            }
            let answer: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
            // Doris puts the state in `data`, and StarRocks in `state`.
            let state = answer["data"].as_str().filter(|_| answer["code"] == 0).or(answer["state"].as_str());
            return state.map(str::to_owned).ok_or_else(|| {
                Error::unavailable(format!(
                    "get the state of load {label}: HTTP status {}: {answer}",
                    response.status()
                ))
            });
        }
        Err(Error::unavailable(format!("get the state of load {label}: too many redirects; check --to-http")))
    }

    fn request(&self, url: &Url, load: Load<'_>, body: Body) -> Result<Request<Body>> {
        let mut request = Request::put(path_and_query(url))
            .header(HOST, address(url))
            .header(AUTHORIZATION, &self.authorization)
            .header("label", load.label)
            .header("timeout", CHUNK_TIMEOUT_S);
        // A header cannot have a line break. Without this one, the fields of a CSV line go to the table's columns in order.
        if self.product != Product::Coffer || !load.columns.contains(|letter: char| letter.is_ascii_control()) {
            request = request.header("columns", load.columns.as_bytes());
        }
        let mut format = csv::HEADERS;
        if self.product != Product::Coffer {
            // The frontends of Doris and StarRocks refuse a load without this header.
            request = request.header(EXPECT, "100-continue");
            format = json::HEADERS;
        }
        for (name, value) in format {
            request = request.header(name, value);
        }
        request.body(body).map_err(invalid_request)
    }

    async fn send(&self, url: &Url, request: Request<Body>) -> Result<Response<Bytes>> {
        let address = address(url);
        let failed = |cause: String| Error::unavailable(format!("{}://{address}: {cause}", url.scheme()));
        let connecting =
            async { connect_tcp(&address, RESPONSE_TIMEOUT).await.map_err(|error| failed(error.to_string())) };
        let stream = with_timeout(url, connecting).await?;
        stream.set_nodelay(true)?;
        // Enable TCP keepalive, so that the request fails instead of hanging if the host disappears.
        rustix::net::sockopt::set_socket_keepalive(&stream, true).map_err(std::io::Error::from)?;
        rustix::net::sockopt::set_tcp_keepidle(&stream, RESPONSE_TIMEOUT).map_err(std::io::Error::from)?;
        if url.scheme() == "http" {
            return exchange(stream, request).await.map_err(|error| failed(causes(&*error)));
        }
        let authority = self.authority.as_ref().ok_or_else(|| Error::invalid("HTTPS needs --to-ca"))?;
        let greeting = async {
            let greeted = authority.handshake(url.host_str().unwrap_or_default(), stream).await;
            greeted.map_err(|(Refused::Certificate(why) | Refused::Other(why))| failed(format!("TLS: {why}")))
        };
        exchange(with_timeout(url, greeting).await?, request).await.map_err(|error| failed(causes(&*error)))
    }
}

/// Send one request on a dedicated connection, which closes when this future is dropped.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    request: Request<Body>,
) -> Result<Response<Bytes>, Box<dyn std::error::Error + Send + Sync>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let answer = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes()))
    };
    // Ignore the connection's result, because its errors also surface through the request future.
    let driver = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        answer = answer => answer,
        never = driver => never,
    }
}

async fn with_timeout<T>(url: &Url, work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::timeout(format!("{} did not answer within {} s", address(url), RESPONSE_TIMEOUT.as_secs()));
    tokio::time::timeout(RESPONSE_TIMEOUT, work).await.map_err(late)?
}

fn outcome(response: &Response<Bytes>) -> Result<Outcome> {
    let code = response.status();
    let answer: Answer = serde_json::from_slice(response.body())
        .map_err(|_| Error::unavailable(format!("the target answered a load with HTTP status {code} and no result")))?;
    match answer.status.as_str() {
        "Success" => Ok(Outcome::Visible(answer.number_loaded_rows)),
        "Publish Timeout" => Ok(Outcome::Committed),
        "Label Already Exists" => Ok(Outcome::LabelTaken),
        _ if matches!(code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(Error::denied(answer.message)),
        // The load allows no filtered row, so a retry would fail too.
        _ if answer.number_filtered_rows > 0 => Err(Error::conflict(answer.message)),
        // Doris and StarRocks may stop at a bad row without counting it.
        _ if answer.message.contains(DATA_QUALITY_ERROR) || answer.message.contains("too many filtered rows") => {
            Err(Error::conflict(answer.message))
        }
        // The response does not say whether the failure is transient. Assume so, because the label makes a retry safe.
        _ => Err(Error::unavailable(answer.message)),
    }
}

/// The target of a redirect that keeps the scheme. It may contain the password, so keep it out of error messages.
fn location(response: &Response<Bytes>, from: &Url) -> Option<Url> {
    Url::parse(response.headers().get(LOCATION)?.to_str().ok()?).ok().filter(|to| to.scheme() == from.scheme())
}

fn path_and_query(url: &Url) -> String {
    url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()))
}

fn address(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default())
}

fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

fn invalid_request(error: hyper::http::Error) -> Error {
    Error::not_supported(format!("a table or column name cannot be sent over HTTP: {error}"))
}

/// An error's message followed by those of its sources, because hyper reports the actual cause only in a source.
fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;
    use tokio::io::AsyncReadExt;

    #[test]
    fn only_retryable_failures_are_transient() {
        let of = |code: u16, body: &'static str| {
            outcome(&Response::builder().status(code).body(Bytes::from(body)).unwrap()).map_err(|error| error.kind())
        };
        assert_eq!(of(200, r#"{"Status": "Success", "NumberLoadedRows": 3}"#), Ok(Outcome::Visible(3)));
        assert_eq!(of(200, r#"{"Status": "Label Already Exists"}"#), Ok(Outcome::LabelTaken));
        assert_eq!(of(403, r#"{"Status": "Fail"}"#), Err(ErrorKind::Denied));
        assert_eq!(of(200, r#"{"Status": "Fail", "NumberFilteredRows": 1}"#), Err(ErrorKind::Conflict));
        assert_eq!(of(200, r#"{"Status": "Fail", "Message": "[DATA_QUALITY_ERROR]x"}"#), Err(ErrorKind::Conflict));
        assert_eq!(of(502, "Bad Gateway"), Err(ErrorKind::Unavailable));
    }

    #[tokio::test]
    async fn a_failed_source_does_not_look_like_the_end_of_the_body() {
        let (near, mut far) = tokio::io::duplex(64 << 10);
        let rows = futures::stream::iter([Ok(Bytes::from("1\n")), Err(Error::unavailable("source lost"))]);
        let request = Request::put("/").body(StreamBody::new(rows.map_ok(Frame::data)).boxed_unsync()).unwrap();
        let error = exchange(near, request).await.unwrap_err();
        assert!(causes(&*error).contains("source lost"), "{error:?}");
        let mut sent = Vec::new();
        far.read_to_end(&mut sent).await.unwrap();
        assert!(!sent.ends_with(b"0\r\n\r\n"), "{}", sent.escape_ascii());
    }
}
