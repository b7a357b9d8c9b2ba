//! A notification's URL and signing key: validation, the host allow-list, and sealing. No error quotes either of them.

use super::format::{self, Format};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::keyring::{Keyring, is_plain_secret};
use coffer_stdx::secret::MASK;
use coffer_stdx::{Error, Result};
use percent_encoding::percent_decode_str;
use ring::hmac;
use std::collections::BTreeMap;
use url::{Position, Url};

/// The property with the signing secret, and its key among the sealed values.
pub(super) const SECRET: &str = "secret";
/// The URL's key among the sealed values. The keyring seals only what is named like a secret.
const URL: &str = "secret_url";
/// The property with the [`Format`], and its key among the sealed values.
pub(super) const FORMAT: &str = "format";
/// The URL's key if there is a format. An older leader then fails to deliver, instead of sending a body that is refused.
const URL_WITH_FORMAT: &str = "secret_chat_url";
/// Shorter parts of a URL are words such as `send`, not tokens.
const MIN_TOKEN_BYTES: usize = 6;
const MAX_URL_BYTES: usize = 4_096;
const MAX_SECRET_BYTES: usize = 1_024;

/// Where and how to deliver. It has no `Debug`, so that it cannot be logged.
pub(super) struct Endpoint {
    pub(super) url: Url,
    pub(super) format: Format,
    key: Option<hmac::Key>,
    plain: BTreeMap<String, String>,
}

impl Endpoint {
    /// Validates a URL and a secret, and checks that the configuration allows the host.
    pub(super) fn new(text: &str, secret: Option<&str>, config: &Config) -> Result<Endpoint> {
        if text.len() > MAX_URL_BYTES {
            return Err(Error::limit(format!("the notification's URL is longer than {MAX_URL_BYTES} bytes")));
        }
        let invalid = |why: &str| Error::invalid(format!("the notification's URL is not valid: {why}"));
        if text.contains(|letter: char| letter.is_control() || letter.is_whitespace() || letter == '\\') {
            return Err(invalid("it contains whitespace, a control character or a backslash"));
        }
        let url = Url::parse(text).map_err(|error| invalid(&format!("{error}; write it as https://host/path")))?;
        let (Some(host), Some(port), "http" | "https") = (url.host_str(), url.port_or_known_default(), url.scheme())
        else {
            return Err(invalid("it must start with https:// or http://"));
        };
        if !config.allows_notification_to(host, port) {
            return Err(Error::invalid(format!(
                "host {host} (port {port}) is not in the frontend option notification_hosts; add it to the configuration \
                 file of every frontend and restart them"
            )));
        }
        let values = [(URL, Some(url.as_str())), (SECRET, secret)];
        let plain = values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect();
        // Slack also takes the generic format, whose data a workflow may use.
        let format = Format::of_host(&url).filter(|format| *format != Format::Slack).unwrap_or(Format::Generic);
        Ok(Endpoint { key: secret.map(signing_key).transpose()?, format, plain, url })
    }

    /// Applies the property `format`, if it is set.
    pub(super) fn with_format(mut self, name: Option<&str>) -> Result<Endpoint> {
        let Some(name) = name else { return Ok(self) };
        self.format = Format::named(name).ok_or_else(|| {
            let known = format::NAMES.map(|(name, _)| name).join(", ");
            Error::invalid(format!("the notification's {FORMAT} is unknown; use one of {known}"))
        })?;
        if self.format == Format::WeCom && self.key.is_some() {
            return Err(Error::invalid(format!(
                "a notification for WeCom cannot be signed, because its bots check only the key in the URL; omit {SECRET}"
            )));
        }
        let url = self.plain.remove(URL).unwrap_or_default();
        self.plain.extend([(URL_WITH_FORMAT.to_owned(), url), (FORMAT.to_owned(), name.to_owned())]);
        Ok(self)
    }

    pub(super) fn secret(&self) -> Option<&str> {
        self.plain.get(SECRET).map(String::as_str)
    }

    /// A receiver's `text` without the secret and the parts of the URL.
    pub(super) fn redact(&self, text: &str) -> String {
        let parts = self.url[Position::BeforeUsername..].split(['/', '?', '&', '=', ':', '@', '#']);
        let parts = parts.flat_map(|part| [part.to_owned(), percent_decode_str(part).decode_utf8_lossy().into_owned()]);
        let hidden = parts.filter(|part| part.len() >= MIN_TOKEN_BYTES).chain(self.secret().map(str::to_owned));
        hidden.fold(text.to_owned(), |text, hidden| text.replace(&hidden, MASK))
    }

    pub(super) fn open(sealed: &BTreeMap<String, String>, keyring: &Keyring, config: &Config) -> Result<Endpoint> {
        let plain = keyring.open(sealed).map_err(|error| {
            let advice = keyring.advice();
            let message = format!(
                "the leader cannot decrypt the notification's URL with its metadata key: {advice}. If the key is lost, \
                 drop the notification and create it again"
            );
            Error::new(error.kind(), message)
        })?;
        let value = |name: &str| plain.get(name).map(String::as_str);
        let url = value(URL).or(value(URL_WITH_FORMAT)).unwrap_or_default();
        Endpoint::new(url, value(SECRET), config)?.with_format(value(FORMAT))
    }

    pub(super) fn seal(&self, keyring: &Keyring) -> Result<BTreeMap<String, String>> {
        keyring.seal(&self.plain)
    }

    /// The scheme, host and port, which are no secret.
    pub(super) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    /// The `webhook-signature` header of Standard Webhooks; `None` without a secret.
    pub(super) fn signature(&self, id: &str, timestamp_s: u64, body: &str) -> Option<String> {
        let tag = hmac::sign(self.key.as_ref()?, format!("{id}.{timestamp_s}.{body}").as_bytes());
        Some(format!("v1,{}", STANDARD.encode(tag)))
    }
}

/// The key is the base64 text after `whsec_`, or else the secret's own bytes.
fn signing_key(secret: &str) -> Result<hmac::Key> {
    let bytes = match secret.strip_prefix("whsec_") {
        Some(encoded) => STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).unwrap_or_default(),
        None => secret.as_bytes().to_vec(),
    };
    if bytes.is_empty() || secret.len() > MAX_SECRET_BYTES || !is_plain_secret(SECRET, secret) {
        return Err(Error::invalid(format!(
            "the notification's signing key must be whsec_ followed by base64, or other text of 1 to {MAX_SECRET_BYTES} \
             bytes that does not start with sealed:"
        )));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(url: &str, secret: Option<&str>) -> Result<Endpoint> {
        let notification_hosts = ["Hooks.example", "127.0.0.1:81", "[::1]"].map(str::to_owned).to_vec();
        Endpoint::new(url, secret, &Config { notification_hosts, ..Config::default() })
    }

    #[test]
    fn only_listed_hosts_are_accepted_and_errors_do_not_quote_the_url() {
        for (url, origin) in [
            ("HTTPS://u:p@HOOKS.example/hunter2?a#b", "https://hooks.example"),
            ("http://127.0.0.1:81", "http://127.0.0.1:81"),
            ("http://[::1]:7/", "http://[::1]:7"),
        ] {
            assert_eq!(endpoint(url, None).unwrap().origin(), origin);
        }
        for (url, cause) in [
            ("http://127.0.0.1:82/hunter2", "notification_hosts"),
            ("http://hooks.example.other.example/hunter2", "notification_hosts"),
            ("http://hooks.example:hunter2@other.example/", "notification_hosts"),
            ("ftp://hooks.example/hunter2", "must start with"),
            ("hooks.example/hunter2", "not valid"),
            ("http://hooks.example/hunter2\r\nA: b", "control character"),
        ] {
            let error = endpoint(url, None).err().unwrap().to_string();
            assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        }
        assert!(Endpoint::new("https://hooks.example/", None, &Config::default()).is_err());
    }

    #[test]
    fn signatures_follow_standard_webhooks() {
        let sign = |secret| {
            let endpoint = endpoint("https://hooks.example/", Some(secret));
            endpoint.ok()?.signature("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#)
        };
        assert_eq!(
            sign("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap(),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
        assert_eq!(sign("whsec_YWJjZA==").unwrap(), sign("abcd").unwrap());
        assert!(["", "whsec_", "whsec_!", "sealed:1:a:b"].into_iter().all(|secret| sign(secret).is_none()));
    }
}
