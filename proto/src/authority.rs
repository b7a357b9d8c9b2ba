//! Checks whether a port presents a certificate from a cluster's CA. For tools; cluster processes load their
//! certificates with [`tls`](crate::tls).

pub use crate::compat::in_authority::*;
use crate::tls;
use coffer_stdx::{Error, Result};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The HTTP/2 client preface, followed by an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Size of an HTTP/2 frame header. The next two constants are the offset of its type byte and the SETTINGS type.
const FRAME_HEADER: usize = 9;
const FRAME_TYPE_OFFSET: usize = 3;
const SETTINGS: u8 = 4;

/// A trusted certificate authority.
#[derive(Clone)]
pub struct Authority {
    connector: TlsConnector,
    /// Checks a certificate's validity at a given point in time, without checking host names.
    verifier: Arc<dyn ClientCertVerifier>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_tuple("Authority").finish()
    }
}

/// Why a TLS handshake failed.
#[derive(Debug)]
pub enum Refused {
    /// The certificate is not trusted: wrong authority, wrong name, or outside its validity period.
    Certificate(String),
    /// The peer uses another protocol or closed the connection.
    Other(String),
}

impl Authority {
    /// Reads a CA certificate in PEM format.
    pub fn read(file: &Path) -> Result<Authority> {
        Authority::with_client_certificate(file, None)
    }

    /// Like [`Authority::read`], with an optional client certificate and key, which gRPC ports require.
    pub fn with_client_certificate(file: &Path, own: Option<(&Path, &Path)>) -> Result<Authority> {
        let (provider, roots) = (crate::crypto::provider(), Arc::new(tls::roots(file)?));
        let judge = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build();
        let judge = judge.map_err(|error| Error::invalid(format!("authority {}: {error}", file.display())))?;
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::bug(format!("TLS versions: {error}")))?
            .with_root_certificates(roots);
        let config = match own {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                config.with_client_auth_cert(tls::certificates(certificate)?, tls::key(key)?).map_err(|error| {
                    Error::invalid(format!("certificate {} and its key: {error}", certificate.display()))
                })?
            }
        };
        Ok(Authority { connector: TlsConnector::from(Arc::new(config)), verifier: judge })
    }

    /// Whether the peer's certificate expires within `limit`.
    pub fn ends_within(&self, greeted: &TlsStream<TcpStream>, limit: Duration) -> bool {
        greeted.get_ref().1.peer_certificates().is_some_and(|shown| self.chain_expires_within(shown, limit))
    }

    /// Whether the certificate in a PEM file expires within `limit`.
    pub fn file_ends_within(&self, file: &Path, limit: Duration) -> Result<bool> {
        Ok(self.chain_expires_within(&tls::certificates(file)?, limit))
    }

    fn chain_expires_within(&self, shown: &[CertificateDer<'_>], limit: Duration) -> bool {
        let then = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs()) + limit);
        let Some((first, others)) = shown.split_first() else { return false };
        let judged = self.verifier.verify_client_cert(first, others, then);
        use rustls::CertificateError::{Expired, ExpiredContext};
        matches!(judged, Err(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })))
    }

    /// Performs the TLS handshake with `host` over the TCP connection `port`.
    pub async fn handshake(&self, host: &str, port: TcpStream) -> Result<TlsStream<TcpStream>, Refused> {
        let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(name).map_err(|error| Refused::Other(format!("host {host}: {error}")))?;
        self.connector.connect(name, port).await.map_err(|error| classify_failure(&error))
    }
}

/// Checks that a gRPC port answers the HTTP/2 preface. With TLS 1.3, the client learns that its certificate was
/// rejected only on this first read, not during the handshake.
pub async fn check_http2(stream: &mut TlsStream<TcpStream>) -> io::Result<()> {
    stream.write_all(PREFACE).await?;
    stream.flush().await?;
    let mut header = [0; FRAME_HEADER];
    stream.read_exact(&mut header).await?;
    match header[FRAME_TYPE_OFFSET] {
        SETTINGS => Ok(()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "it does not speak HTTP/2")),
    }
}

fn classify_failure(error: &io::Error) -> Refused {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
            Refused::Certificate(error.to_string())
        }
        _ => Refused::Other(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn another_protocol_is_distinguished_from_a_wrong_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        std::fs::write(&file, "no certificate").unwrap();
        assert!(Authority::read(&file).unwrap_err().message().contains("ca.pem"));
        let wrong = rustls::Error::InvalidCertificate(rustls::CertificateError::Expired);
        assert!(matches!(classify_failure(&io::Error::other(wrong)), Refused::Certificate(_)));
        assert!(matches!(classify_failure(&io::Error::other("closed")), Refused::Other(_)));
    }
}
