//! HTTP health checks, which every Coffer process serves.

use coffer_proto::authority::Authority;
use coffer_proto::tls::TlsConfig;
use coffer_stdx::{Error, Result};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: u64 = 16 << 10;

/// A client for `/api/health` and `/api/ready`.
pub fn probe() -> Result<reqwest::Client> {
    reqwest::Client::builder()
        .timeout(HEALTH_TIMEOUT)
        .no_proxy()
        .build()
        .map_err(|error| Error::bug(format!("build the HTTP client: {error}")))
}

/// Whether the process at `address` (`host:port`) reports ready. Uses TLS if its configuration file enables HTTPS.
pub(crate) async fn is_healthy(client: &reqwest::Client, address: &str, config: &Path) -> bool {
    if let Some(tls) = tls_of(config).filter(|tls| tls.https) {
        let secure = tokio::time::timeout(HEALTH_TIMEOUT, get_ready_over_tls(&tls, address)).await;
        return secure.ok().flatten().is_some_and(|answer| answer.starts_with(b"HTTP/1.1 200 "));
    }
    let asked = client.get(format!("http://{address}/api/ready")).send().await;
    asked.is_ok_and(|reply| reply.status().is_success())
}

/// The CA file to trust for MySQL connections, if the frontend's configuration requires TLS.
pub(crate) fn mysql_authority(config: &Path) -> Option<PathBuf> {
    let tls = tls_of(config).filter(|tls| tls.mysql_required)?;
    Some(authority(&tls).clone())
}

/// The file to trust as the TLS root: the CA file, or the process's own certificate if no CA is configured.
fn authority(tls: &TlsConfig) -> &PathBuf {
    if tls.between_processes() { &tls.ca_file } else { &tls.cert_file }
}

fn tls_of(config: &Path) -> Option<TlsConfig> {
    let table: toml::Table = toml::from_str(&std::fs::read_to_string(config).ok()?).ok()?;
    table.get("tls")?.clone().try_into().ok()
}

async fn get_ready_over_tls(tls: &TlsConfig, address: &str) -> Option<Vec<u8>> {
    let trusted = Authority::read(authority(tls)).ok()?;
    let (host, _) = address.rsplit_once(':')?;
    let stream = trusted.handshake(host, TcpStream::connect(address).await.ok()?).await.ok()?;
    raw_get(stream, address, "/api/ready").await
}

/// Sends a GET on an open connection. Returns the raw response, truncated if long, or `None` on a timeout.
pub(crate) async fn raw_get<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    host: &str,
    path: &str,
) -> Option<Vec<u8>> {
    let question = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    let answered = async {
        stream.write_all(question.as_bytes()).await.ok()?;
        let mut answer = Vec::new();
        // Ignore errors: the response is still valid if the peer closes TLS without close_notify.
        let _ = stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut answer).await;
        (!answer.is_empty()).then_some(answer)
    };
    tokio::time::timeout(HEALTH_TIMEOUT, answered).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_is_read_to_eof_or_the_size_limit() {
        for (text, bytes) in [("HTTP/1.1 200 OK\r\n\r\n".to_owned(), Some(19)), ("x".repeat(20_000), Some(16_384))] {
            let (near, mut far) = tokio::io::duplex(64 << 10);
            far.write_all(text.as_bytes()).await.unwrap();
            drop(tokio::spawn(async move {
                let mut question = [0; 64];
                let _ = far.read(&mut question).await;
            }));
            assert_eq!(raw_get(near, "h:1", "/api/health").await.map(|answer| answer.len()), bytes);
        }
        let (near, far) = tokio::io::duplex(64);
        drop(far);
        assert_eq!(raw_get(near, "h:1", "/api/health").await, None);
    }

    #[test]
    fn a_configuration_without_tls_has_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("be.toml");
        assert!(tls_of(&file).is_none());
        std::fs::write(&file, "http_listen = 'h:1'").unwrap();
        assert!(tls_of(&file).is_none());
        std::fs::write(&file, "[tls]\nhttps = true\ncert_file = '/c'").unwrap();
        assert!(tls_of(&file).unwrap().https && mysql_authority(&file).is_none());
        std::fs::write(&file, "[tls]\nmysql_required = true\ncert_file = '/c'").unwrap();
        assert_eq!(mysql_authority(&file), Some(PathBuf::from("/c")));
    }
}
