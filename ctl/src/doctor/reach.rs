//! Checks which of a cluster's ports are reachable from this machine, and measures clock skew.
//!
//! A node's clock is read from the HTTP `Date` header, which has whole seconds, so the reported skew is a lower bound.

use super::finding::Finding;
use crate::http;
use coffer_proto::authority::{self, Authority, Refused};
use coffer_stdx::net::connect_tcp;
use futures::{StreamExt, stream};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_PROBES: usize = 32;
const CLOCK_WARNING_MS: i64 = 2_000;
/// Clock skew at which a problem is reported. S3 signatures fail at 15 minutes.
const CLOCK_PROBLEM_MS: i64 = 60_000;

pub(super) const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 86_400);

#[derive(Debug, Clone)]
pub(crate) struct Port {
    /// The node, such as `backend h:9050`.
    pub(crate) node: String,
    /// The protocol: `MySQL`, `HTTP` or `gRPC`.
    pub(crate) purpose: &'static str,
    /// `host:port`.
    pub(crate) address: String,
}

#[derive(Debug)]
pub(crate) struct Certificates {
    pub(crate) authority: Authority,
    /// Whether the probes present a client certificate.
    pub(crate) own: bool,
}

/// Probe every port and read the clock from the HTTP ports. If a CA is given, also check the certificates.
pub(crate) async fn probe_ports(ports: Vec<Port>, certificates: Option<Certificates>) -> Vec<Finding> {
    let tried = stream::iter(ports).map(|port| probe_port(port, certificates.as_ref())).buffered(CONCURRENT_PROBES);
    tried.collect::<Vec<_>>().await.into_iter().flatten().collect()
}

async fn probe_port(port: Port, certificates: Option<&Certificates>) -> Vec<Finding> {
    let about = format!("{} {} {}", port.node, port.purpose, port.address);
    let open = match connect_tcp(&port.address, CONNECT_TIMEOUT).await {
        Ok(open) => Ok(open),
        Err(error) if error.kind() != std::io::ErrorKind::TimedOut => Err(error.to_string()),
        Err(_) => Err(format!(
            "no answer within {} s: a firewall drops the connection, or the host is down",
            CONNECT_TIMEOUT.as_secs()
        )),
    };
    let open = match open {
        Ok(open) => open,
        Err(error) => {
            let advice = "start the process, open the port, or correct the address with which the node was added";
            return vec![Finding::problem("ports", &about, error, advice)];
        }
    };
    let mut findings = vec![Finding::ok("ports", &about, "is reachable")];
    match (port.purpose, certificates) {
        // Skip the TLS probe: the login already checked the frontend's certificate, and MySQL starts in plaintext.
        ("MySQL", _) => {}
        (_, Some(certificates)) => findings.extend(probe_tls(&port, &about, open, certificates).await),
        ("HTTP", None) => findings.extend(probe_plain_http(&port, &about).await),
        (_, None) => {}
    }
    findings
}

/// Check a port's certificate and, for an HTTP port, the node's clock.
async fn probe_tls(port: &Port, about: &str, open: TcpStream, certificates: &Certificates) -> Vec<Finding> {
    let host = port.address.rsplit_once(':').map_or(port.address.as_str(), |(host, _)| host);
    let greeted = match tokio::time::timeout(CONNECT_TIMEOUT, certificates.authority.handshake(host, open)).await {
        Ok(greeted) => greeted,
        Err(_) => Err(Refused::Other(format!("no TLS handshake within {} s", CONNECT_TIMEOUT.as_secs()))),
    };
    let mut stream = match greeted {
        Ok(stream) => stream,
        Err(Refused::Certificate(error)) => {
            let advice = "run cofferctl certs for the host name that the node was added with, then restart the process";
            return vec![Finding::problem("tls", about, error, advice)];
        }
        Err(Refused::Other(error)) => {
            let advice = "set ca_file, cert_file and key_file in [tls] on every machine, and https = true for HTTP \
                          ports";
            let mut findings = vec![Finding::warning("tls", about, format!("does not use TLS: {error}"), advice)];
            if port.purpose == "HTTP" {
                findings.extend(probe_plain_http(port, about).await);
            }
            return findings;
        }
    };
    let ends = certificates.authority.ends_within(&stream, EXPIRY_WARNING).then(|| expiry_warning(about));
    let mut findings = vec![Finding::ok("tls", about, "presents a certificate signed by the CA")];
    if port.purpose == "HTTP" {
        findings.push(judge_answer(port, about, fetch_clock_skew(&port.address, stream).await));
    } else if certificates.own {
        let went = tokio::time::timeout(CONNECT_TIMEOUT, authority::check_http2(&mut stream)).await;
        findings = vec![judge_handshake(about, went.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into())))];
    }
    findings.extend(ends);
    findings
}

/// Warns about an expiring certificate. Certificates issued together expire together, which disconnects all processes.
pub(super) fn expiry_warning(about: &str) -> Finding {
    let found = format!("the certificate expires within {} days", EXPIRY_WARNING.as_secs() / 86_400);
    Finding::warning(
        "tls",
        about,
        found,
        "run cofferctl certs --renew now, then restart each process with its new certificate",
    )
}

/// Report whether a gRPC port accepted the client certificate.
fn judge_handshake(about: &str, went: std::io::Result<()>) -> Finding {
    let advice = "install certificates from the same CA on every machine (cofferctl certs), then restart the process";
    match went {
        Ok(()) => {
            Finding::ok("tls", about, "presents a certificate signed by the CA, and accepts this machine's certificate")
        }
        Err(error) => {
            Finding::problem("tls", about, format!("refuses the certificate of this machine: {error}"), advice)
        }
    }
}

async fn probe_plain_http(port: &Port, about: &str) -> Option<Finding> {
    let open = connect_tcp(&port.address, CONNECT_TIMEOUT).await.ok()?;
    Some(judge_answer(port, about, fetch_clock_skew(&port.address, open).await))
}

fn judge_answer(port: &Port, about: &str, off_ms: Option<i64>) -> Finding {
    let advice = "pass --ca if the port uses HTTPS; otherwise check the journal of the process";
    off_ms.map_or_else(
        || Finding::warning("clocks", about, "cannot read the clock: /api/health returned no Date header", advice),
        |off_ms| judge_clock(&port.node, off_ms, "this machine"),
    )
}

/// Milliseconds by which the peer's clock is ahead of the local one; 0 if within the measurement error.
async fn fetch_clock_skew<S: AsyncRead + AsyncWrite + Unpin>(address: &str, stream: S) -> Option<i64> {
    let before = now_ms();
    let answer = http::raw_get(stream, address, "/api/health").await?;
    let after = now_ms();
    let shown = httpdate::parse_http_date(header_date(&answer)?).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(minimum_skew(before, after, shown.as_millis().try_into().ok()?))
}

fn header_date(answer: &[u8]) -> Option<&str> {
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n")?;
    let headers = std::str::from_utf8(&answer[..end]).ok()?;
    let mut pairs = headers.lines().filter_map(|line| line.split_once(':'));
    pairs.find(|(name, _)| name.eq_ignore_ascii_case("date")).map(|(_, date)| date.trim())
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The smallest possible clock skew in milliseconds. `shown` is the peer's time rounded down to a whole second, and was
/// read between the local times `before` and `after`.
fn minimum_skew(before: i64, after: i64, shown: i64) -> i64 {
    if shown > after {
        shown - after
    } else if shown + 1_000 < before {
        shown + 1_000 - before
    } else {
        0
    }
}

/// The finding for a node whose clock is `off_ms` milliseconds ahead of the clock of `other`.
pub(super) fn judge_clock(node: &str, off_ms: i64, other: &str) -> Finding {
    let way = if off_ms > 0 { "ahead of" } else { "behind" };
    let found = format!("{:.1} s {way} {other}", off_ms.unsigned_abs() as f64 / 1e3);
    let advice = "run chrony or systemd-timesyncd on every machine";
    match off_ms.saturating_abs() {
        off if off >= CLOCK_PROBLEM_MS => Finding::problem("clocks", node, found, advice),
        off if off >= CLOCK_WARNING_MS => Finding::warning("clocks", node, found, advice),
        _ => Finding::ok("clocks", node, format!("in sync with {other}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn the_date_is_found_among_headers() {
        let answer = b"HTTP/1.1 200 OK\r\nX: date\r\nDATE: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\nDate: x";
        assert_eq!(header_date(answer), Some("Thu, 01 Jan 1970 00:00:00 GMT"));
        for without in [&b"HTTP/1.1 200 OK\r\n\r\nDate: x"[..], b"", b"\x15\x03\x01", b"Date: x"] {
            assert_eq!(header_date(without), None);
        }
    }

    #[test]
    fn clock_skew_is_a_lower_bound() {
        assert_eq!(minimum_skew(10_500, 10_600, 10_000), 0);
        assert_eq!(minimum_skew(10_500, 11_100, 11_000), 0);
        assert_eq!(minimum_skew(10_500, 10_600, 15_000), 4_400);
        assert_eq!(minimum_skew(10_500, 10_600, 5_000), -4_500);
        let level = |off| judge_clock("n", off, "m").level;
        assert_eq!(
            (level(0), level(1_999), level(-2_000), level(60_000)),
            (Level::Ok, Level::Ok, Level::Warning, Level::Problem)
        );
        assert!(judge_clock("n", -4_500, "m").found.contains("4.5 s behind m"));
    }

    #[tokio::test]
    async fn a_closed_port_is_a_problem_and_an_open_one_is_not() {
        let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = |address: String| Port { node: "broker b".to_owned(), purpose: "gRPC", address };
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let findings =
            probe_ports(vec![port(open.local_addr().unwrap().to_string()), port(closed.to_string())], None).await;
        assert_eq!(findings.iter().map(|f| f.level).collect::<Vec<_>>(), [Level::Ok, Level::Problem]);
    }
}
