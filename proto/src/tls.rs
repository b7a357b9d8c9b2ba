//! This process's TLS certificate and trusted authority, loaded once at startup.
//!
//! With a certificate, the client-facing ports (MySQL, HTTP) can use TLS. With the cluster's CA as well, processes use
//! mutual TLS, so an untrusted connection fails in the handshake before gRPC reads a byte. `cofferctl certs` creates
//! all these files. A new certificate takes effect after a restart.

use coffer_stdx::{Error, Result};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The ALPN name of HTTP/2.
const H2: &[u8] = b"h2";
const HTTP_1: &[u8] = b"http/1.1";

static TLS: OnceLock<Tls> = OnceLock::new();

/// The section `[tls]` of a configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// The cluster's CA certificate, PEM. If set, gRPC between processes uses mutual TLS. Default: none.
    pub ca_file: PathBuf,
    /// This process's certificate and any intermediate certificates, PEM. Default: none.
    pub cert_file: PathBuf,
    /// The certificate's private key, PEM; only its owner may read it. Default: none.
    pub key_file: PathBuf,
    /// Whether the HTTP port serves only HTTPS. Default false.
    pub https: bool,
    /// Frontends: whether MySQL logins without TLS are refused. Default false: clients choose.
    pub mysql_required: bool,
}

impl TlsConfig {
    /// Whether processes authenticate each other with certificates.
    pub fn between_processes(&self) -> bool {
        !self.ca_file.as_os_str().is_empty()
    }

    fn has_certificate(&self) -> bool {
        !self.cert_file.as_os_str().is_empty()
    }

    fn check(&self) -> Result<()> {
        let empty = |path: &Path| path.as_os_str().is_empty();
        if empty(&self.cert_file) != empty(&self.key_file) {
            return Err(Error::invalid(
                "config tls: cert_file and key_file must be set together; one of them is empty",
            ));
        }
        let needs =
            [("ca_file", !empty(&self.ca_file)), ("https", self.https), ("mysql_required", self.mysql_required)];
        match needs.iter().find(|(_, used)| *used && !self.has_certificate()) {
            Some((option, _)) => Err(Error::invalid(format!(
                "config tls.{option} needs a certificate: set tls.cert_file and tls.key_file"
            ))),
            None => Ok(()),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Tls {
    /// The server and client configurations for connections between processes.
    pub(crate) mutual: Option<(Arc<ServerConfig>, Arc<ClientConfig>)>,
    /// The server configuration for client-facing ports.
    pub(crate) client_facing: Option<Arc<ServerConfig>>,
    pub(crate) https: bool,
}

/// Loads the certificates for the whole process.
pub fn load(config: &TlsConfig) -> Result<()> {
    let tls = read(config)?;
    // If tests initialise twice in one process, the first configuration stays.
    let _ = TLS.set(tls);
    Ok(())
}

/// Validates the files as a starting process would, without installing them. For tools.
pub fn check(config: &TlsConfig) -> Result<()> {
    read(config).map(|_| ())
}

/// The loaded configuration; empty before [`load`] is called.
pub(crate) fn loaded() -> Tls {
    TLS.get().cloned().unwrap_or_default()
}

/// The TLS configuration for the MySQL port, if a certificate is set.
pub fn mysql() -> Option<Arc<ServerConfig>> {
    loaded().client_facing
}

/// The scheme of this process's HTTP ports: `https` or `http`.
pub fn http_scheme() -> &'static str {
    if loaded().https { "https" } else { "http" }
}

fn read(config: &TlsConfig) -> Result<Tls> {
    config.check()?;
    if !config.has_certificate() {
        return Ok(Tls::default());
    }
    let certificates = certificates(&config.cert_file)?;
    let key = || key(&config.key_file);
    let provider = crate::crypto::provider();
    let wrong = |error: &dyn std::fmt::Display| {
        let file = config.cert_file.display();
        Error::invalid(format!("config tls: certificate {file} and its key: {error}"))
    };
    let mut front = server(&provider)?
        .with_no_client_auth()
        .with_single_cert(certificates.clone(), key()?)
        .map_err(|error| wrong(&error))?;
    front.alpn_protocols = vec![HTTP_1.to_vec()];
    let front = Some(Arc::new(front));
    if !config.between_processes() {
        return Ok(Tls { mutual: None, client_facing: front, https: config.https });
    }
    let roots = Arc::new(roots(&config.ca_file)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
    let verifier = verifier.build().map_err(|error| Error::invalid(format!("config tls.ca_file: {error}")))?;
    let mut accepting = server(&provider)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates.clone(), key()?)
        .map_err(|error| wrong(&error))?;
    accepting.alpn_protocols = vec![H2.to_vec()];
    let mut opening = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::bug(format!("TLS versions: {error}")))?
        .with_root_certificates(roots)
        .with_client_auth_cert(certificates, key()?)
        .map_err(|error| wrong(&error))?;
    opening.alpn_protocols = vec![H2.to_vec()];
    Ok(Tls { mutual: Some((Arc::new(accepting), Arc::new(opening))), client_facing: front, https: config.https })
}

type ServerBuilder = rustls::ConfigBuilder<ServerConfig, rustls::WantsVerifier>;

fn server(provider: &Arc<CryptoProvider>) -> Result<ServerBuilder> {
    ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::bug(format!("TLS versions: {error}")))
}

pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let shown = path.display();
    let failed = |error| Error::invalid(format!("certificate {shown}: {error}"));
    let found = CertificateDer::pem_file_iter(path).map_err(failed)?;
    let found: Vec<_> = found.collect::<Result<_, _>>().map_err(failed)?;
    if found.is_empty() {
        return Err(Error::invalid(format!("certificate {shown}: it holds no certificate in PEM")));
    }
    Ok(found)
}

pub(crate) fn key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    let shown = path.display();
    let readable = std::fs::metadata(path).is_ok_and(|seen| seen.permissions().mode() & 0o077 != 0);
    if readable {
        return Err(Error::invalid(format!("key {shown}: others can read it; chmod 600 {shown}")));
    }
    PrivateKeyDer::from_pem_file(path).map_err(|error| Error::invalid(format!("key {shown}: {error}")))
}

pub(crate) fn roots(path: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| Error::invalid(format!("authority {}: {error}", path.display())))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_settings_are_rejected_by_name() {
        assert!(read(&TlsConfig::default()).unwrap().client_facing.is_none());
        let some = PathBuf::from("/none");
        for (config, says) in [
            (TlsConfig { cert_file: some.clone(), ..TlsConfig::default() }, "must be set together"),
            (TlsConfig { ca_file: some.clone(), ..TlsConfig::default() }, "tls.ca_file needs"),
            (TlsConfig { https: true, ..TlsConfig::default() }, "tls.https needs"),
            (TlsConfig { mysql_required: true, ..TlsConfig::default() }, "tls.mysql_required needs"),
            (TlsConfig { cert_file: some.clone(), key_file: some, ..TlsConfig::default() }, "certificate /none"),
        ] {
            let error = read(&config).unwrap_err();
            assert!(error.message().contains(says), "{error}");
        }
    }

    #[test]
    fn keys_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        std::fs::write(&path, "x").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(key(&path).unwrap_err().message().contains("chmod 600"));
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert!(key(&path).is_err() && certificates(&path).unwrap_err().message().contains("no certificate"));
    }
}
