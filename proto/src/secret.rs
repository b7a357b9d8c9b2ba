//! The shared cluster secret, which authenticates calls between processes.
//!
//! The secret itself never leaves the process. Two tokens are derived from it, and neither reveals the secret or the
//! other token. Every gRPC request carries the call token in its user agent, the only header that a channel sets by
//! itself, and services reject requests without it before reading them. `/metrics` accepts the metrics token
//! (`Authorization: Bearer`). The tokens authenticate but do not encrypt; encryption needs [`tls`](crate::tls).
//!
//! Without a secret or TLS between processes, a process may listen only on loopback unless `trust_network` is set. With
//! both a secret and `trust_network`, it sends the token but also serves requests without one, so a running cluster can
//! roll out a secret one process at a time.

use coffer_stdx::{Error, Result};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::OnceLock;
use tonic::service::{Interceptor, InterceptorLayer};
use tonic::{Request, Status};

/// The allowed length of a secret, in characters.
const LENGTH: std::ops::RangeInclusive<usize> = 32..=512;
const MAX_FILE_BYTES: u64 = 4 << 10;
const PREFIX: &str = "coffer/";
const CALL_TOKEN_CONTEXT: &str = "coffer 2026-11 token of calls between processes";
const METRICS_TOKEN_CONTEXT: &str = "coffer 2026-11 token of metrics pages";

static KEYS: OnceLock<Keys> = OnceLock::new();

struct Keys {
    calls: String,
    metrics: String,
    /// Whether requests without the token are served as well.
    lenient: bool,
}

impl Keys {
    fn of(secret: &str, lenient: bool) -> Keys {
        let derived = |purpose: &str| blake3::Hash::from_bytes(blake3::derive_key(purpose, secret.as_bytes()));
        let token = |purpose: &str| derived(purpose).to_hex().to_string();
        Keys { calls: token(CALL_TOKEN_CONTEXT), metrics: token(METRICS_TOKEN_CONTEXT), lenient }
    }
}

/// The options that determine which callers a process trusts.
#[derive(Debug, Clone, Copy)]
pub struct Trust<'a> {
    /// Option `cluster_secret_file`; empty: none.
    pub secret_file: &'a Path,
    /// Option `trust_network`.
    pub network: bool,
    /// Whether processes authenticate each other with certificates.
    pub certificates: bool,
    /// Where gRPC listens, "host:port".
    pub listen: &'a str,
}

/// Loads this process's secret. Fails if gRPC would be reachable from other machines without authentication or
/// `trust_network`.
pub fn establish(trust: Trust<'_>) -> Result<()> {
    if !trust.secret_file.as_os_str().is_empty() {
        return install(read(trust.secret_file)?, trust.network);
    }
    if trust.network || trust.certificates || is_loopback(trust.listen) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "config cluster_secret_file: it is empty, and gRPC would listen on {}, which other machines can reach. Make a \
         secret with `cofferctl secret new --to FILE`, copy it to every machine of the cluster (mode 600) and name \
         it in cluster_secret_file of every process; or listen on 127.0.0.1; or, on a trusted network, set \
         trust_network = true",
        trust.listen
    )))
}

/// Loads the secret for this process's outgoing calls. The file must be readable only by its owner.
pub fn load(path: &Path) -> Result<()> {
    install(read(path)?, false)
}

/// Derives the `/metrics` token of backends and brokers from the secret in a file.
pub fn metrics_token_of(path: &Path) -> Result<String> {
    Ok(Keys::of(&read(path)?, false).metrics)
}

fn install(secret: String, lenient: bool) -> Result<()> {
    // If tests initialise twice in one process, the first secret stays.
    let _ = KEYS.set(Keys::of(&secret, lenient));
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    let shown = path.display();
    let failed = |error: std::io::Error| Error::invalid(unreadable(path, &error));
    let seen = std::fs::metadata(path).map_err(failed)?;
    if seen.permissions().mode() & 0o077 != 0 {
        return Err(Error::invalid(format!("cluster secret {shown}: others can read it; chmod 600 {shown}")));
    }
    if seen.len() > MAX_FILE_BYTES {
        return Err(Error::invalid(format!("cluster secret {shown}: more than {MAX_FILE_BYTES} bytes")));
    }
    let text = std::fs::read_to_string(path).map_err(failed)?;
    checked(text.trim_start_matches('\u{feff}').trim())
        .map_err(|error| Error::invalid(format!("cluster secret {shown}: {error}")))
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    let shown = path.display();
    let advice = match error.kind() {
        std::io::ErrorKind::NotFound => format!(
            "; make it once with `cofferctl secret new --to {shown}` and copy it to every machine of the cluster, mode 600, \
             owned by the user that this process runs as"
        ),
        std::io::ErrorKind::PermissionDenied => "; it must belong to the user that this process runs as".to_owned(),
        _ => String::new(),
    };
    format!("cluster secret {shown} (option cluster_secret_file): {error}{advice}")
}

fn checked(text: &str) -> std::result::Result<String, String> {
    let good = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if !LENGTH.contains(&text.len()) || !text.bytes().all(good) {
        return Err(format!("{} to {} letters, digits, - and _ are needed", LENGTH.start(), LENGTH.end()));
    }
    Ok(text.to_owned())
}

/// Whether an address ("host:port") is loopback, and so unreachable from other machines.
pub fn is_loopback(listen: &str) -> bool {
    let host = listen.rsplit_once(':').map_or(listen, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The user agent for channels, which carries the call token. `None` without a secret.
pub(crate) fn user_agent() -> Option<String> {
    KEYS.get().map(|keys| format!("{PREFIX}{}", keys.calls))
}

/// Whether this process has a secret.
pub fn is_known() -> bool {
    KEYS.get().is_some()
}

/// Whether an `Authorization` header carries the cluster's metrics token. Always false without a secret.
pub fn is_metrics_token(authorization: Option<&str>) -> bool {
    KEYS.get().zip(authorization).is_some_and(|(keys, given)| has_bearer_token(given, &keys.metrics))
}

fn has_bearer_token(authorization: &str, token: &str) -> bool {
    match authorization.split_once(' ') {
        Some((scheme, given)) if scheme.eq_ignore_ascii_case("bearer") => constant_time_eq(given.trim(), token),
        _ => false,
    }
}

/// An interceptor that rejects requests without the cluster's call token.
#[derive(Debug, Clone, Copy)]
pub struct Guard;

/// The authentication layer, which must wrap every service of a server.
pub fn guard() -> InterceptorLayer<Guard> {
    InterceptorLayer::new(Guard)
}

impl Interceptor for Guard {
    fn call(&mut self, request: Request<()>) -> std::result::Result<Request<()>, Status> {
        let Some(keys) = KEYS.get().filter(|keys| !keys.lenient) else { return Ok(request) };
        let given = request.metadata().get("user-agent").and_then(|value| value.to_str().ok()).unwrap_or_default();
        if has_call_token(given, &keys.calls) {
            return Ok(request);
        }
        Err(Status::unauthenticated("the caller does not have the secret of this cluster (option cluster_secret_file)"))
    }
}

/// Whether the first word of a user agent is the token.
fn has_call_token(agent: &str, token: &str) -> bool {
    let word = agent.split(' ').next().unwrap_or_default();
    word.strip_prefix(PREFIX).is_some_and(|given| constant_time_eq(given, token))
}

/// Constant-time equality: compares BLAKE3 hashes, whose `==` runs in constant time.
fn constant_time_eq(given: &str, wanted: &str) -> bool {
    blake3::hash(given.as_bytes()) == blake3::hash(wanted.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    fn write(path: &Path, text: &str, mode: u32) {
        std::fs::write(path, text).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn secrets_are_long_plain_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        let long = "x".repeat(32);
        for (text, mode, says) in [
            (long.as_str(), 0o644, "chmod 600"),
            ("short", 0o600, "32 to 512"),
            (&"x y".repeat(20), 0o600, "32 to 512"),
            (&"x".repeat(5_000), 0o600, "4096 bytes"),
        ] {
            write(&path, text, mode);
            let error = read(&path).unwrap_err();
            assert!(error.message().contains(says) && !error.message().contains(text), "{error}");
        }
        let none = read(&dir.path().join("none")).unwrap_err();
        assert!(none.kind() == ErrorKind::Invalid && none.message().contains("cofferctl secret new --to"), "{none}");
        let denied = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
        assert!(unreadable(&path, &denied).contains("must belong to the user"));
        write(&path, &format!("{long}\n"), 0o600);
        assert_eq!(read(&path).unwrap(), long);
        let token = metrics_token_of(&path).unwrap();
        assert!(token.len() == 64 && token != Keys::of(&long, false).calls);
    }

    #[test]
    fn without_a_secret_only_loopback_is_allowed_by_default() {
        let none = |network, certificates, listen| {
            establish(Trust { secret_file: Path::new(""), network, certificates, listen })
        };
        for listen in ["127.0.0.1:9050", "localhost:1", "[::1]:9050", "127.8.0.1:1"] {
            assert_eq!(none(false, false, listen), Ok(()), "{listen}");
        }
        for listen in ["0.0.0.0:9050", "[::]:9050", "10.0.0.7:9050", "db.example.com:1"] {
            let error = none(false, false, listen).unwrap_err();
            assert!(error.message().contains(listen) && error.message().contains("cofferctl secret new"), "{error}");
            assert_eq!((none(true, false, listen), none(false, true, listen)), (Ok(()), Ok(())));
        }
        assert!(user_agent().is_none() && !is_known() && !is_metrics_token(Some("Bearer x")));
    }

    #[test]
    fn only_the_exact_token_is_accepted() {
        let token = "0123456789abcdef0123456789abcdef";
        assert!(has_call_token(&format!("coffer/{token} tonic/0.14"), token));
        for wrong in
            ["", "coffer/", "tonic/0.14", token, &format!("coffer/{token}x"), &format!("coffer/{}", &token[1..])]
        {
            assert!(!has_call_token(wrong, token), "{wrong}");
        }
        assert!(
            has_bearer_token(&format!("Bearer {token}"), token)
                && has_bearer_token(&format!("bearer  {token} "), token)
        );
        for wrong in ["", "Bearer", "Bearer ", token, &format!("Basic {token}"), &format!("Bearer {}", &token[1..])] {
            assert!(!has_bearer_token(wrong, token), "{wrong}");
        }
    }
}
