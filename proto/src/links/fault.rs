//! What is wrong with a link.

use crate::v1;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const MAX_DETAIL_BYTES: usize = 400;

/// The bad links of one process, by the peer's "host:port" or the storage's location.
pub type Faults = BTreeMap<String, Fault>;

/// The step at which a link fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The peer's host name does not resolve.
    Name,
    /// No connection can be opened.
    Connection,
    /// The peer's host refuses connections, usually because the process is not running.
    Refused,
    /// A connection opens, but the peer does not answer.
    NoAnswer,
    /// Small messages are answered, and large ones are not.
    LargePackets,
    /// A storage fails even small requests.
    Storage,
    /// A transfer has stalled, although the storage answers small requests.
    Stalled,
}

impl Cause {
    const ALL: [Cause; 7] = [
        Cause::Name,
        Cause::Connection,
        Cause::Refused,
        Cause::NoAnswer,
        Cause::LargePackets,
        Cause::Storage,
        Cause::Stalled,
    ];

    /// The stable name, for reports and operators.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Name => "NAME",
            Cause::Connection => "CONNECTION",
            Cause::Refused => "REFUSED",
            Cause::NoAnswer => "NO_ANSWER",
            Cause::LargePackets => "LARGE_PACKETS",
            Cause::Storage => "STORAGE",
            Cause::Stalled => "STALLED",
        }
    }
}

/// Why a link is bad.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// The step that fails.
    pub cause: Cause,
    /// The error text.
    pub detail: String,
    /// When the first probe that failed was started.
    pub since: Instant,
}

impl Fault {
    /// A fault that begins now.
    pub fn new(cause: Cause, detail: &str) -> Fault {
        Fault {
            cause,
            detail: detail[..detail.floor_char_boundary(MAX_DETAIL_BYTES)].to_owned(),
            since: Instant::now(),
        }
    }
}

pub(super) fn to_report(faults: Faults) -> v1::LinkReport {
    let link = |(peer, fault): (String, Fault)| v1::BadLink {
        peer,
        cause: fault.cause.name().to_owned(),
        detail: fault.detail,
        age_ms: fault.since.elapsed().as_millis() as u64,
    };
    v1::LinkReport { links: faults.into_iter().map(link).collect() }
}

/// The faults in another process's report.
pub fn from_report(report: v1::LinkReport) -> Faults {
    let fault = |link: v1::BadLink| {
        let cause = Cause::ALL.into_iter().find(|cause| cause.name() == link.cause).unwrap_or(Cause::NoAnswer);
        let mut fault = Fault::new(cause, &link.detail);
        fault.since = fault.since.checked_sub(Duration::from_millis(link.age_ms)).unwrap_or(fault.since);
        (link.peer, fault)
    };
    report.links.into_iter().map(fault).collect()
}
