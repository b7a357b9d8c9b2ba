//! Posts one message over a connection of its own, directly to the URL's host: no proxy is used and no redirect is
//! followed. The response's body is read only from chat services, which report a refusal there with status 200.

use super::endpoint::Endpoint;
use super::format::Format;
use super::message::Message;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coffer_proto::trust::{self, Refusal};
use coffer_stdx::net::Socket;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use http_body_util::{BodyExt, Limited};
use hyper::body::Bytes;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use url::Position;

/// The time for one attempt, from resolving the name to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_HEAD_BYTES: usize = 64 * 1024;
const MAX_RESPONSE_BODY_BYTES: usize = 64 * 1024;
/// How much of a refusal an error quotes.
const MAX_QUOTED_CHARS: usize = 200;

type Attempt<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Succeeds if the receiver answers with a 2xx status and, if it is a chat service, with its acceptance.
pub(super) async fn post(endpoint: &Endpoint, message: &Message) -> Result<()> {
    let service = Some(endpoint.format).filter(|format| *format != Format::Generic).or(Format::of_host(&endpoint.url));
    let quote = |said: &str| {
        endpoint.redact(said).chars().filter(|c| !c.is_control()).take(MAX_QUOTED_CHARS).collect::<String>()
    };
    let why = match tokio::time::timeout(TIMEOUT, exchange(endpoint, message, service.is_some())).await {
        Ok(Ok((status, body))) if status.is_success() => {
            let Some(said) = service.and_then(|service| service.refusal(&body)) else { return Ok(()) };
            let said = quote(&said);
            format!(
                "it refused the message ({said}); check the URL, the format, the secret and the bot's security settings"
            )
        }
        Ok(Ok((status, _))) if status.is_redirection() => {
            format!("it answered {status}, and redirects are not followed; create the notification with the final URL")
        }
        Ok(Ok((status, body))) => {
            let said = service.filter(|_| !body.is_empty()).and_then(|service| service.refusal(&body));
            let advice = match status {
                StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                    "a proxy on the way asks for a login; let the leader reach the receiver directly"
                }
                StatusCode::PAYLOAD_TOO_LARGE => "raise the limit on the size of a body in the receiver or its proxy",
                _ => "check the URL and the receiver's log",
            };
            format!(
                "it answered {status}{}; {advice}",
                said.map(|said| format!(" ({})", quote(&said))).unwrap_or_default()
            )
        }
        Ok(Err(error)) => {
            let advice = Refusal::in_text(&error.to_string()).map(Refusal::advice);
            format!("{error}; {}", advice.unwrap_or("check that the leader can reach the receiver"))
        }
        Err(_) => format!("it did not answer within {} s; check that the leader can reach it", TIMEOUT.as_secs()),
    };
    Err(Error::unavailable(format!("cannot deliver to {}: {why}", endpoint.origin())))
}

async fn exchange(endpoint: &Endpoint, message: &Message, reads_body: bool) -> Attempt<(StatusCode, Bytes)> {
    let url = &endpoint.url;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let request = request(endpoint, message)?;
    let port = url.port_or_known_default().unwrap_or_default();
    let stream = Socket::connect(&format!("{}:{port}", url.host_str().unwrap_or_default())).await?;
    if url.scheme() == "http" {
        return send(stream, request, reads_body).await;
    }
    let tls = TlsConnector::from(Arc::new(tokio::task::spawn_blocking(trust::client_config).await??));
    send(tls.connect(ServerName::try_from(host.to_owned())?, stream).await?, request, reads_body).await
}

fn request(endpoint: &Endpoint, message: &Message) -> Attempt<Request<String>> {
    let now_ms = now_ms();
    let ((url, body), timestamp_s) =
        (endpoint.format.request(&endpoint.url, message, endpoint.secret(), now_ms), now_ms / 1_000);
    let mut request = Request::post(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::USER_AGENT, concat!("coffer/", env!("CARGO_PKG_VERSION")))
        .header("webhook-id", &message.id)
        .header("webhook-timestamp", timestamp_s);
    if let Some(signature) = endpoint.signature(&message.id, timestamp_s, &body) {
        request = request.header("webhook-signature", signature);
    }
    if !url.username().is_empty() || url.password().is_some() {
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let login: Vec<u8> = percent_decode_str(&login).collect();
        request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(login)));
    }
    Ok(request.body(body)?)
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
    reads_body: bool,
) -> Attempt<(StatusCode, Bytes)> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) =
        builder.max_buf_size(MAX_RESPONSE_HEAD_BYTES).handshake(TokioIo::new(stream)).await?;
    let mut response = std::pin::pin!(async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        if !reads_body {
            return Ok((head.status, Bytes::new()));
        }
        match Limited::new(body, MAX_RESPONSE_BODY_BYTES).collect().await {
            Err(error) if head.status.is_success() => Err(error),
            read => Ok((head.status, read.map(|body| body.to_bytes()).unwrap_or_default())),
        }
    });
    // When the connection ends, the response has either arrived or failed.
    tokio::select! {
        response = &mut response => response,
        _ = async move { connection.await.is_ok() } => response.await,
    }
}

#[cfg(test)]
mod tests;
