//! Probes another Coffer process with a message that needs packets of full size in both directions.

use super::fault::{Cause, Fault};
use super::memory::Probe;
use crate::v1::links_client::LinksClient;
use crate::{channel, status, v1};
use coffer_stdx::net::names;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

/// Longer than a connection attempt, so that its error is seen.
pub(super) const TIMEOUT: Duration = Duration::from_secs(4);
/// A slower probe is repeated on a new connection, in steps that show what fails.
const DIAGNOSE_AFTER: Duration = Duration::from_millis(500);
/// More than a jumbo frame.
static PADDING: [u8; 10_000] = [0; _];

pub(super) struct Echo {
    address: String,
    /// The connection of the last probe, if that passed.
    channel: Option<Channel>,
    /// Whether the last probe lost only its large messages.
    lost_large: bool,
}

impl Echo {
    pub(super) fn to(address: &str) -> Box<Echo> {
        Box::new(Echo { address: address.to_owned(), channel: None, lost_large: false })
    }

    fn connect(&self) -> Result<Channel, Fault> {
        channel::connect(&self.address).map_err(|error| Fault::new(Cause::Name, error.message()))
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Channel, Fault> {
        let (host, channel) = (names::host_of(&self.address), self.connect()?);
        let unnamed = |_| Fault::new(Cause::Name, &format!("no answer from the name servers about '{host}'"));
        let resolved = timeout_at(deadline, names::resolve(host)).await.map_err(unnamed)?;
        resolved.map_err(|error| Fault::new(Cause::Name, &error.to_string()))?;
        timeout_at(deadline, send(&channel, &[])).await.map_err(|_| no_answer())??;
        let was_prompt = Instant::now() + TIMEOUT / 2 < deadline;
        match timeout_at(deadline, send(&channel, &PADDING)).await {
            Ok(outcome) => outcome.map(|()| channel),
            Err(_) if was_prompt => Err(Fault::new(
                Cause::LargePackets,
                "the connection passes small packets, but drops large ones; check the MTU along its path",
            )),
            Err(_) => Err(no_answer()),
        }
    }
}

/// A refusal counts as an answer: an older release lacks the service.
async fn send(channel: &Channel, padding: &'static [u8]) -> Result<(), Fault> {
    match LinksClient::new(channel.clone()).echo(v1::LinkEcho { padding: padding.into() }).await {
        Err(error) if status::is_transport(&error) => Err(fault(&error)),
        _ => Ok(()),
    }
}

fn fault(error: &Status) -> Fault {
    let cause = match (status::is_refused(error), status::is_unsent(error)) {
        (true, _) => Cause::Refused,
        (false, true) => Cause::Connection,
        (false, false) => Cause::NoAnswer,
    };
    Fault::new(cause, &status::describe(error))
}

fn no_answer() -> Fault {
    let seconds = TIMEOUT.as_secs();
    Fault::new(
        Cause::NoAnswer,
        &format!(
            "the peer gave no answer to a probe within {seconds} s; is its process stopped or its host overloaded?"
        ),
    )
}

#[tonic::async_trait]
impl Probe for Echo {
    async fn run(&mut self) -> Result<(), Fault> {
        let (deadline, channel) = (Instant::now() + TIMEOUT, self.channel.take().map_or_else(|| self.connect(), Ok)?);
        let diagnosis = async {
            sleep(DIAGNOSE_AFTER).await;
            self.diagnose(deadline).await
        };
        let outcome = tokio::select! {
            biased;
            Ok(()) = send(&channel, &PADDING) => Ok(channel.clone()),
            outcome = diagnosis => outcome,
        };
        let lost_large = outcome.as_ref().is_err_and(|fault| fault.cause == Cause::LargePackets);
        // Once may be chance, such as a pause of the peer between the two messages.
        if !std::mem::replace(&mut self.lost_large, lost_large) && lost_large {
            return Err(Fault::new(Cause::NoAnswer, "no answer to a large probe"));
        }
        self.channel = Some(outcome?);
        Ok(())
    }
}
