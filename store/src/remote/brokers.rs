//! Broker selection and fail-over.
//!
//! The broker that served the last call is tried first. If it is unreachable the next one is tried, as long as no body
//! byte has been sent. If all brokers are out of memory, the request queues at the first of them. A broker that cannot
//! reach the storage returns the error, and the retry goes to another broker (`recent_failures`).
//!
//! A slow storage may delay a call, but a broker that is stopped or cut off must not. So a call ends when the link to its
//! broker turns out to be bad ([`links`]), and later calls try that broker last. Without another broker that seems to work,
//! a call waits longer, and an upload in progress longest, because its body would have to be read and sent again.

use super::recent_failures;
use coffer_proto::channel::{MAX_MESSAGE_BYTES, connect_bulk};
use coffer_proto::links;
use coffer_proto::status::{from_status_naming, is_busy, is_transport};
use coffer_proto::v1::broker_client::BrokerClient;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tonic::Status;
use tonic::transport::Channel;

/// How long a transfer in progress waits on a bad link, if no other broker could take it over.
const TRANSFER_PATIENCE: Duration = Duration::from_secs(35);
/// How long a broker may wait for memory while other brokers are untried, in milliseconds.
const MEMORY_WAIT_MS: u32 = 1_000;

#[derive(Clone)]
pub(super) struct Client {
    /// The client for unary calls.
    pub(super) calls: BrokerClient<Channel>,
    /// The channel for streaming object bytes.
    pub(super) channel: Channel,
    /// Whether another broker seems to work.
    pub(super) has_fallback: bool,
}

/// The brokers that serve one location, and which of them to try first.
pub(super) struct Brokers {
    location: String,
    all: Vec<Broker>,
    preferred: AtomicUsize,
}

pub(super) struct Broker {
    /// The broker's name in messages: "broker host:port".
    pub(super) name: String,
    client: Client,
    address: String,
}

/// Why a call moved on to the next broker.
enum FailoverCause {
    Unreachable(Error),
    Busy(Error),
}

impl Brokers {
    /// Creates clients that connect lazily. Must be called within a tokio runtime.
    pub(super) fn open(location: &str, addresses: &[String]) -> Result<Brokers> {
        let all = addresses.iter().map(|address| Broker::open(address)).collect::<Result<Vec<_>>>()?;
        Ok(Brokers { location: location.to_owned(), all, preferred: AtomicUsize::new(0) })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.all.iter().map(|broker| broker.name.as_str()).collect()
    }

    /// Moves the currently preferred broker to the end of the order. Returns false if `tried` covers all brokers.
    pub(super) fn demote_first(&self, tried: usize) -> bool {
        let first = self.in_order().first().copied().filter(|_| tried < self.all.len());
        first.inspect(|at| recent_failures::record_failure(&self.location, &self.all[*at].name)).is_some()
    }

    fn in_order(&self) -> Vec<usize> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut candidates: Vec<usize> = (0..self.all.len()).map(|turn| (first + turn) % self.all.len()).collect();
        candidates.sort_by_cached_key(|at| self.setbacks(&self.all[*at]));
        candidates
    }

    /// Whether the link to a broker is bad, and when it last failed to reach the storage.
    fn setbacks(&self, broker: &Broker) -> (bool, Option<tokio::time::Instant>) {
        (links::fault(&broker.address).is_some(), recent_failures::last_failure(&self.location, &broker.name))
    }

    fn has_fallback(&self, broker: &Broker) -> bool {
        self.all.iter().any(|other| other.address != broker.address && self.setbacks(other) == (false, None))
    }

    /// The rest of a broker's answer, with errors that name it. After an error, the retry goes to another broker.
    pub(super) fn messages<T: Send + 'static>(
        &self,
        broker: &Broker,
        messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        let patience = if self.has_fallback(broker) { Duration::ZERO } else { TRANSFER_PATIENCE };
        let names = Arc::new((self.location.clone(), broker.address.clone(), broker.name.clone()));
        let next = move |mut messages: BoxStream<'static, Result<T, Status>>| {
            let names = Arc::clone(&names);
            async move {
                let (location, address, name) = &*names;
                let next = links::guard(address, patience, messages.try_next()).await.map_err(|status| {
                    let error = from_status_naming(&status, name);
                    if !is_transport(&status) && error.kind().is_transient() {
                        recent_failures::record_failure(location, name);
                    }
                    error
                });
                Ok(next?.map(|message| (message, messages)))
            }
        };
        stream::try_unfold(messages.boxed(), next).boxed()
    }

    /// Makes a call with fail-over. `request` receives a client and the broker's memory wait limit in milliseconds (0:
    /// unlimited). `sent` returns the number of body messages sent; fail-over is possible only while it is 0.
    pub(super) async fn call<T, F>(
        &self,
        sent: impl Fn() -> u64,
        request: impl Fn(Client, u32) -> F,
    ) -> Result<(T, &Broker)>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut candidates = self.in_order();
        let mut wait = if candidates.len() > 1 { MEMORY_WAIT_MS } else { 0 };
        let mut unreachable = Vec::new();
        loop {
            let (mut busy, mut waits_for_memory) = (Vec::new(), Vec::new());
            for at in std::mem::take(&mut candidates) {
                let broker = &self.all[at];
                let has_fallback = self.has_fallback(broker);
                let call = request(Client { has_fallback, ..broker.client.clone() }, wait);
                let outcome = broker.outcome(call, has_fallback, &sent).await;
                if outcome.as_ref().is_err_and(|error| error.kind().is_transient()) {
                    recent_failures::record_failure(&self.location, &broker.name);
                }
                // Prefer this broker after `NotFound` too, so that the next call does not start with an unresponsive
                // broker.
                if outcome.as_ref().map_or_else(|error| error.kind() == ErrorKind::NotFound, Result::is_ok) {
                    self.preferred.store(at, Ordering::Relaxed);
                }
                match outcome? {
                    Ok(answer) => return Ok((answer, broker)),
                    Err(left) if sent() > 0 => return Err(left.cause()),
                    Err(FailoverCause::Unreachable(error)) => unreachable.push(error.message().to_owned()),
                    Err(FailoverCause::Busy(error)) => {
                        busy.push(error.message().to_owned());
                        waits_for_memory.push(at);
                    }
                }
            }
            unreachable.truncate(self.all.len());
            // A broker with no wait limit never reports busy, so the loop terminates.
            if waits_for_memory.is_empty() || wait == 0 {
                let lead = match busy.is_empty() {
                    true => "No broker can be reached; start one, or check the addresses in SHOW BROKER",
                    false => "No broker can take the request now; try again later, or add a broker",
                };
                unreachable.append(&mut busy);
                return Err(Error::unavailable(unreachable.join("; ")).with_lead(lead));
            }
            (candidates, wait) = (waits_for_memory, 0);
        }
    }
}

impl FailoverCause {
    fn cause(self) -> Error {
        match self {
            FailoverCause::Unreachable(error) => Error::unavailable(error.message()),
            FailoverCause::Busy(error) => error,
        }
    }
}

impl Broker {
    fn open(address: &str) -> Result<Broker> {
        let channel = connect_bulk(address)?;
        let calls = BrokerClient::new(channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        Ok(Broker {
            name: format!("broker {address}"),
            client: Client { calls, channel, has_fallback: false },
            address: address.to_owned(),
        })
    }

    /// Runs a call on this broker. Returns the response, an inner error that calls for fail-over, or an outer error
    /// that is passed on to the caller.
    async fn outcome<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
        has_fallback: bool,
        sent: impl Fn() -> u64,
    ) -> Result<Result<T, FailoverCause>> {
        let answer = tokio::select! {
            biased;
            answer = call => answer,
            silent = self.until_unresponsive(has_fallback, sent) => Err(silent),
        };
        match answer {
            Ok(answer) => Ok(Ok(answer)),
            Err(status) if is_busy(&status) => Ok(Err(FailoverCause::Busy(self.error(&status)))),
            Err(status) if is_transport(&status) => {
                let error = self.error(&status);
                tracing::warn!(broker = self.name, %error, "broker not reached");
                links::suspect(&self.address);
                Ok(Err(FailoverCause::Unreachable(error)))
            }
            Err(status) => Err(self.error(&status)),
        }
    }

    /// Completes with an error once the link has been bad for too long, while no message of the body was sent.
    async fn until_unresponsive(&self, has_fallback: bool, sent: impl Fn() -> u64) -> Status {
        loop {
            let before = sent();
            let patience = match (has_fallback, before > 0) {
                (true, false) => Duration::ZERO,
                (true, true) | (false, false) => links::PATIENCE,
                (false, true) => TRANSFER_PATIENCE,
            };
            let fault = links::until_bad(&self.address, patience).await;
            if sent() == before {
                return Status::unavailable(fault.detail);
            }
        }
    }

    /// Converts a status to an error that names this broker, since "permission denied" is useless without the host.
    fn error(&self, status: &Status) -> Error {
        from_status_naming(status, &self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::status::{busy, to_status};
    use std::sync::Mutex;

    fn brokers(count: usize) -> Brokers {
        let addresses: Vec<String> = (1..=count).map(|port| format!("127.0.0.1:{port}")).collect();
        Brokers::open("s3://bucket", &addresses).unwrap()
    }

    /// Scripted responses, in order, and the memory wait limit that each call was given.
    struct Script {
        answers: Mutex<std::vec::IntoIter<Result<u8, Status>>>,
        waits: Mutex<Vec<u32>>,
    }

    impl Script {
        fn new(answers: Vec<Result<u8, Status>>) -> Script {
            Script { answers: Mutex::new(answers.into_iter()), waits: Mutex::default() }
        }

        async fn play(&self, brokers: &Brokers, may_repeat: bool) -> Result<(u8, String)> {
            let asked = brokers.call(
                || u64::from(!may_repeat),
                |_, wait| {
                    self.waits.lock().unwrap().push(wait);
                    std::future::ready(self.answers.lock().unwrap().next().expect("one call too many"))
                },
            );
            asked.await.map(|(answer, broker)| (answer, broker.name.clone()))
        }
    }

    #[tokio::test]
    async fn fail_over_moves_to_the_next_broker_and_keeps_it() {
        let brokers = brokers(3);
        let refused = || Err(Status::unavailable("connection refused"));
        let script = Script::new(vec![refused(), Ok(1), Ok(2)]);
        assert_eq!(script.play(&brokers, true).await.unwrap(), (1, "broker 127.0.0.1:2".to_owned()));
        assert_eq!(script.play(&brokers, true).await.unwrap(), (2, "broker 127.0.0.1:2".to_owned()));
        let script = Script::new(vec![refused(), refused(), refused()]);
        let error = script.play(&brokers, true).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!((1..=3).all(|port| error.message().contains(&format!("127.0.0.1:{port}: connection"))), "{error}");
        let error = Script::new(vec![refused()]).play(&brokers, false).await.unwrap_err();
        assert_eq!(error.message(), "broker 127.0.0.1:2: connection refused");
    }

    #[tokio::test]
    async fn busy_brokers_are_skipped_until_all_are_busy_and_one_queues() {
        let refused = Err(Status::unavailable("refused"));
        let script = Script::new(vec![Err(busy("no memory")), refused, Err(busy("no memory")), Ok(1)]);
        assert_eq!(script.play(&brokers(3), true).await.unwrap(), (1, "broker 127.0.0.1:1".to_owned()));
        assert_eq!(*script.waits.lock().unwrap(), [MEMORY_WAIT_MS, MEMORY_WAIT_MS, MEMORY_WAIT_MS, 0]);
        let alone = Script::new(vec![Ok(1)]);
        alone.play(&brokers(1), true).await.unwrap();
        assert_eq!(*alone.waits.lock().unwrap(), [0]);
    }

    #[tokio::test]
    async fn a_broker_behind_a_bad_link_is_tried_last_by_every_store() {
        let faults = links::check(&["127.0.0.1:7".to_owned()]).await;
        assert_eq!(faults["127.0.0.1:7"].cause, links::Cause::Refused);
        let brokers = Brokers::open("s3://any", &["127.0.0.1:7".to_owned(), "127.0.0.1:8".to_owned()]).unwrap();
        assert_eq!(Script::new(vec![Ok(1)]).play(&brokers, true).await.unwrap().1, "broker 127.0.0.1:8");
        assert!(brokers.has_fallback(&brokers.all[0]) && !brokers.has_fallback(&brokers.all[1]));
    }

    #[tokio::test]
    async fn a_broker_error_is_returned_and_the_retry_uses_another_broker() {
        let recreate = || Brokers { location: "s3://walled-off".to_owned(), ..brokers(2) };
        let down = || Err(to_status(&Error::unavailable("s3 is down")));
        let script = Script::new(vec![down(), Ok(1), Ok(2), down(), Ok(3)]);
        let error = script.play(&recreate(), true).await.unwrap_err();
        assert_eq!((error.kind(), error.message()), (ErrorKind::Unavailable, "broker 127.0.0.1:1: s3 is down"));
        assert_eq!(script.play(&recreate(), true).await.unwrap().1, "broker 127.0.0.1:2");
        assert_eq!(script.play(&brokers(2), true).await.unwrap().1, "broker 127.0.0.1:1", "for another location");
        script.play(&recreate(), true).await.unwrap_err();
        assert_eq!(
            script.play(&recreate(), true).await.unwrap().1,
            "broker 127.0.0.1:1",
            "its setback is the older one"
        );
    }
}
