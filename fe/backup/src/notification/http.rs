//! Posts one message over a connection of its own, directly to the URL's host: no proxy is used and no redirect is
//! followed. Only the status of the response is read, because its body might repeat the URL.

use super::endpoint::Endpoint;
use super::message::Message;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coffer_stdx::net::Socket;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use url::Position;

/// The time for one attempt, from resolving the name to the status of the response.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_HEAD_BYTES: usize = 64 * 1024;

type Attempt<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Succeeds if the receiver answers with a 2xx status.
pub(super) async fn post(endpoint: &Endpoint, message: &Message) -> Result<()> {
    let why = match tokio::time::timeout(TIMEOUT, exchange(endpoint, message)).await {
        Ok(Ok(status)) if status.is_success() => return Ok(()),
        Ok(Ok(status)) if status.is_redirection() => {
            format!("it answered {status}, and redirects are not followed; create the notification with the final URL")
        }
        Ok(Ok(status)) => format!("it answered {status}; check the URL and the receiver's log"),
        Ok(Err(error)) => format!("{error}; check that the leader can reach the receiver"),
        Err(_) => format!("it did not answer within {} s; check that the leader can reach it", TIMEOUT.as_secs()),
    };
    Err(Error::unavailable(format!("cannot deliver to {}: {why}", endpoint.origin())))
}

async fn exchange(endpoint: &Endpoint, message: &Message) -> Attempt<StatusCode> {
    let url = &endpoint.url;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let request = request(endpoint, message)?;
    let port = url.port_or_known_default().unwrap_or_default();
    let stream = Socket::connect(&format!("{}:{port}", url.host_str().unwrap_or_default())).await?;
    if url.scheme() == "http" {
        return send(stream, request).await;
    }
    let tls = TlsConnector::from(Arc::new(tokio::task::spawn_blocking(tls_config).await??));
    send(tls.connect(ServerName::try_from(host.to_owned())?, stream).await?, request).await
}

/// Trusts the system's certificates, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` name.
fn tls_config() -> Attempt<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
}

fn request(endpoint: &Endpoint, message: &Message) -> Attempt<Request<String>> {
    let (url, timestamp_s) = (&endpoint.url, now_ms() / 1_000);
    let mut request = Request::post(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::USER_AGENT, concat!("coffer/", env!("CARGO_PKG_VERSION")))
        .header("webhook-id", &message.id)
        .header("webhook-timestamp", timestamp_s);
    if let Some(signature) = endpoint.signature(&message.id, timestamp_s, &message.body) {
        request = request.header("webhook-signature", signature);
    }
    if !url.username().is_empty() || url.password().is_some() {
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let login: Vec<u8> = percent_decode_str(&login).collect();
        request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(login)));
    }
    Ok(request.body(message.body.clone())?)
}

async fn send(stream: impl AsyncRead + AsyncWrite + Unpin, request: Request<String>) -> Attempt<StatusCode> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) =
        builder.max_buf_size(MAX_RESPONSE_HEAD_BYTES).handshake(TokioIo::new(stream)).await?;
    let mut response = std::pin::pin!(sender.send_request(request));
    // When the connection ends, the response has either arrived or failed.
    let response = tokio::select! {
        response = &mut response => response,
        _ = async move { connection.await.is_ok() } => response.await,
    };
    Ok(response?.status())
}
