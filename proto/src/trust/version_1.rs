//! Reads X.509 version 1 certificates, which `openssl x509 -req -signkey` writes and webpki refuses.

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct};
use yasna::tags::{TAG_INTEGER, TAG_UTCTIME};
use yasna::{ASN1Result, BERReader};

pub(super) struct Version1 {
    /// The first and the last second of its validity.
    seconds: [i64; 2],
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

impl Version1 {
    /// `None` for a later version.
    pub(super) fn parse(certificate: &CertificateDer<'_>) -> Option<Version1> {
        let mut found = None;
        let read_signed = |signed: BERReader<'_, '_>| {
            signed.read_sequence(|fields| {
                // Later versions have their number before the serial number.
                let is_version_1 = fields.next().read_tagged_der()?.tag() == TAG_INTEGER;
                let (_algorithm, _issuer) = (fields.next().read_der()?, fields.next().read_der()?);
                let seconds =
                    fields.next().read_sequence(|times| Ok([second(times.next())?, second(times.next())?]))?;
                let (_subject, key) = (fields.next().read_der()?, fields.next().read_der()?);
                Ok(is_version_1.then(|| Version1 { seconds, key: key.into() }))
            })
        };
        let parsed = yasna::parse_der(certificate, |whole| {
            whole.read_sequence(|parts| {
                found = read_signed(parts.next())?;
                let (_algorithm, _signature) = (parts.next().read_der()?, parts.next().read_der()?);
                Ok(())
            })
        });
        parsed.ok().and(found)
    }

    /// Checks a signature of TLS 1.2, in which a scheme does not name the key's curve. rustls does this only for later versions.
    pub(super) fn check_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        let read = |key: BERReader<'_, '_>| {
            key.read_sequence(|key| Ok((key.next().read_tagged_der()?, key.next().read_bitvec_bytes()?.0)))
        };
        let (kind, key) = yasna::parse_der(&self.key, read).map_err(|_| CertificateError::BadEncoding)?;
        let of_scheme =
            supported.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme).flat_map(|(_, all)| *all);
        let mut of_key = of_scheme.filter(|algorithm| *algorithm.public_key_alg_id() == *kind.value());
        let is_right = of_key.any(|algorithm| algorithm.verify_signature(&key, message, signed.signature()).is_ok());
        if is_right { Ok(()) } else { Err(CertificateError::BadSignature) }
    }

    pub(super) fn check_dates(&self, now: UnixTime) -> Result<(), CertificateError> {
        match now.as_secs().cast_signed() {
            now if now < self.seconds[0] => Err(CertificateError::NotValidYet),
            now if now > self.seconds[1] => Err(CertificateError::Expired),
            _ => Ok(()),
        }
    }
}

fn second(time: BERReader<'_, '_>) -> ASN1Result<i64> {
    Ok(match time.lookahead_tag()? {
        TAG_UTCTIME => time.read_utctime()?.datetime().unix_timestamp(),
        _ => time.read_generalized_time()?.datetime().unix_timestamp(),
    })
}
