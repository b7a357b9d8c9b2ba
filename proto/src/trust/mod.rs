//! Which certificates of outside servers are trusted: those of storage services and notification receivers.
//!
//! A certificate is trusted if it leads to one of the host's certificates, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR`
//! name. As with curl, a self-signed one may also be listed there itself. Its name and dates are checked in either case.

mod version_1;

use coffer_stdx::{Error, Result};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::sync::Arc;
use version_1::Version1;

/// The DER encoding of the attribute type `commonName`.
const COMMON_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x03];

/// Loads the trusted certificates. Blocking.
pub fn client_config() -> Result<ClientConfig> {
    let provider = crate::crypto::provider();
    let verifier = Verifier::new(rustls_native_certs::load_native_certs().certs)?;
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::bug(format!("cannot set up TLS: {error}")))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// Why a server's certificate was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// It is for other host names.
    Name,
    /// It has expired, or is not valid yet.
    Dates,
    /// No trusted certificate vouches for it.
    Issuer,
    /// It is of X.509 version 1, and not listed itself.
    Version,
}

impl Refusal {
    /// The refusal in the text of a connection error, if there is one. HTTP clients pass on nothing else of it.
    pub fn in_text(error: &str) -> Option<Refusal> {
        let (_, why) = error.split_once("invalid peer certificate")?;
        let says = |words: &[&str]| words.iter().any(|word| why.contains(word));
        Some(match () {
            () if says(&["not valid for name", "NotValidForName"]) => Refusal::Name,
            () if says(&["certificate expired", "Expired", "not valid yet", "NotValidYet"]) => Refusal::Dates,
            () if says(&["UnsupportedCertVersion"]) => Refusal::Version,
            () => Refusal::Issuer,
        })
    }

    /// What to do about it.
    pub fn advice(self) -> &'static str {
        match self {
            Refusal::Name => {
                "the server's certificate is for other names: use one of them in the address, or add this one to the \
                 certificate's subjectAltName"
            }
            Refusal::Dates => {
                "the server's certificate has expired or is not valid yet: renew it, or correct the clock of this host"
            }
            Refusal::Version => {
                "the server's certificate is of X.509 version 1: issue it again with a subjectAltName, or add the \
                 certificate itself to the file that SSL_CERT_FILE names and restart this process"
            }
            Refusal::Issuer => {
                "the server's certificate is not trusted: add its CA, or the certificate itself if it is self-signed, to \
                 this host's trust store or to the file that SSL_CERT_FILE names, and restart this process"
            }
        }
    }
}

#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Verifier> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = crate::crypto::provider();
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().map_err(|_| {
            Error::unavailable(
                "cannot check the server's certificate: no trusted certificate was found; install the package \
                 ca-certificates, or check that SSL_CERT_FILE names a readable PEM file",
            )
        })?;
        Ok(Verifier { chains, trusted })
    }
}

/// Whether the subject has `name` as a common name.
fn has_common_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let mut parsed = RootCertStore::empty();
    parsed.add_parsable_certificates([certificate.clone()]);
    let Some(subject) = parsed.roots.first().map(|root| &root.subject[..]) else { return false };
    // The attribute's type is followed by the type of its text, the length, and the text.
    subject.windows(COMMON_NAME.len() + 2 + name.len()).any(|attribute| {
        matches!(attribute.strip_prefix(&COMMON_NAME), Some([_, length, text @ ..])
            if usize::from(*length) == name.len() && text.eq_ignore_ascii_case(name.as_bytes()))
    })
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    crate::crypto::provider().signature_verification_algorithms
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_listed = || self.trusted.iter().any(|trusted| trusted[..] == presented[..]);
        if let Some(old) = Version1::parse(presented).filter(|_| is_listed()) {
            old.check_dates(now)?;
            return match has_common_name(presented, &name.to_str()) {
                true => Ok(ServerCertVerified::assertion()),
                false => Err(CertificateError::NotValidForName.into()),
            };
        }
        let checked = match self.chains.verify_server_cert(presented, intermediates, name, ocsp, now) {
            // `openssl req -x509` marks its certificates as CAs. This error comes only after the dates have passed.
            Err(error) if format!("{error:?}").contains("CaUsedAsEndEntity") => match is_listed() {
                true => verify_server_name(&ParsedCertificate::try_from(presented)?, name),
                false => Err(CertificateError::UnknownIssuer.into()),
            },
            checked => checked.map(drop),
        };
        match checked {
            // It also gives them no subjectAltName.
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented: names,
                ..
            })) if names.is_empty() && is_listed() && has_common_name(presented, &name.to_str()) => {}
            checked => checked?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let Some(old) = Version1::parse(certificate) else {
            return self.chains.verify_tls12_signature(message, certificate, signed);
        };
        old.check_tls12_signature(message, signed, &algorithms())?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match Version1::parse(certificate) {
            Some(old) => verify_tls13_signature_with_raw_key(message, &old.key, signed, &algorithms()),
            None => self.chains.verify_tls13_signature(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
    use std::time::Duration;

    /// A self-signed certificate for the year 2020.
    fn certificate(names: &[&str], is_ca: bool) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
        params.distinguished_name.push(DnType::CommonName, "common.test");
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1));
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    /// For old.test, from December 2026 for ten years.
    const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBITCBxwIUWVXuT6yF6cVRhl/SkqR4EC3tU54wCgYIKoZIzj0EAwIwEzERMA8G
A1UEAwwIb2xkLnRlc3QwHhcNMjYxMjMwMTExMjQzWhcNMzYxMjI3MTExMjQzWjAT
MREwDwYDVQQDDAhvbGQudGVzdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABI8E
ZT4RNSAC5b1+xeiBgukKpLQxxjkzVWy2tnrV3lMOYIaxtJvH8dwIACN4i8AyAh3W
GmNujS4LLHSX9hFmongwCgYIKoZIzj0EAwIDSQAwRgIhAMPolGc5pao8d3bsxDAE
Z2HmMfXWsR8XwnDM/vKvF9fuAiEAq7eEIeXMLAHVJkqIDQ0IxyOzEO8XVO7jqi4g
jkqjESQ=
-----END CERTIFICATE-----
";

    #[test]
    fn a_version_1_certificate_must_be_listed_and_have_the_right_name_and_dates() {
        let old = rustls::pki_types::pem::PemObject::from_pem_slice(VERSION_1.as_bytes()).unwrap();
        let listed = Verifier::new(vec![CertificateDer::clone(&old)]).unwrap();
        let unlisted = Verifier::new(vec![certificate(&[], true)]).unwrap();
        for (verifier, host, year, wanted) in [
            (&listed, "old.test", 2030, None),
            (&listed, "new.test", 2030, Some(Refusal::Name)),
            (&listed, "old.test", 2025, Some(Refusal::Dates)),
            (&listed, "old.test", 2040, Some(Refusal::Dates)),
            (&unlisted, "old.test", 2030, Some(Refusal::Version)),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let checked = verifier.verify_server_cert(&old, &[], &host.try_into().unwrap(), &[], now);
            assert_eq!(
                checked.err().map(|error| Refusal::in_text(&error.to_string()).unwrap()),
                wanted,
                "{host} in {year}"
            );
        }
    }

    #[test]
    fn a_self_signed_certificate_must_be_listed_and_have_the_right_name_and_dates() {
        for is_ca in [true, false] {
            let (named, unnamed) = (certificate(&["s3.test", "10.0.0.1"], is_ca), certificate(&[], is_ca));
            let verifier = Verifier::new(vec![named.clone(), unnamed.clone()]).unwrap();
            let (imitation, unnamed_imitation) = (certificate(&["s3.test"], is_ca), certificate(&[], is_ca));
            for (presented, host, year, wanted) in [
                (&named, "s3.test", 2020, None),
                (&named, "10.0.0.1", 2020, None),
                (&unnamed, "common.test", 2020, None),
                (&named, "bucket.s3.test", 2020, Some(Refusal::Name)),
                (&named, "common.test", 2020, Some(Refusal::Name)),
                (&unnamed, "common.tes", 2020, Some(Refusal::Name)),
                (&named, "s3.test", 2021, Some(Refusal::Dates)),
                (&unnamed, "common.test", 2019, Some(Refusal::Dates)),
                (&imitation, "s3.test", 2020, Some(Refusal::Issuer)),
                (&unnamed_imitation, "common.test", 2020, Some(Refusal::Issuer)),
            ] {
                let now = UnixTime::since_unix_epoch(Duration::from_secs(((year - 1970) * 365 + 180) * 86_400));
                let checked = verifier.verify_server_cert(presented, &[], &host.try_into().unwrap(), &[], now);
                let refusal = checked.err().map(|error| Refusal::in_text(&error.to_string()).unwrap());
                assert_eq!(refusal, wanted, "{host} in {year}, CA: {is_ca}");
            }
        }
    }
}
